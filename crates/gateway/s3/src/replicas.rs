//! The protocol with which one kvfs store sends versions to another.
//!
//! Stores that replicate to each other are called *sites*. A *replica* is a version that keeps its
//! id, its time and its ETag at another site. Ordinary S3 requests cannot set those fields, and
//! would cost a round trip for each small object. So the sender posts [`Item`]s to
//! `/BUCKET?kvfs-replicas`, and gets one [`Reply`] for each. A request has one of two forms:
//!
//! - A *batch* has up to [`MAX_ITEMS`] items, each followed by its content, if it has any.
//! - A *stream* has one item, whose size is in the parameter `length`. Content of any length
//!   follows, and then its checksum (see [`stream`]).
//!
//! The parameter `digest` has the SHA-256 of the batch, or of the stream's item. That way, the
//! signature of the request covers the items. Each item can be repeated without harm.
//!
//! An *entry* is a version or a delete marker, and its *number* sorts the entries of a key alike at
//! all sites. After a restore from a backup, a site refuses replicas until its operator has chosen
//! between catching up and keeping the rollback.
//!
//! The sites are upgraded separately, so these records follow the format rule of ADR 121: a field
//! never changes, and new variants go to the end. Both sites must support
//! [`MIN_SITE_LEVEL`]. A target states its level, and a sender shows its support by sending
//! [`SITE_HEADER`](comparison::SITE_HEADER) and [`ARRIVALS_HEADER`].

pub mod comparison;
pub mod merge;
pub mod pairing;
pub mod stream;

use std::ops::Range;

use domain::change::replica::Replica;
use domain::feed::sites::Suspension;
use domain::id::hex;
use domain::sha256::Sha256;
use domain::version::VersionId;
use domain::version::number::VersionNumber;
use domain::{ObjectKey, codec};
use iam::access::lock::ObjectLock;
use s3_wire::error::{Code, Result, S3Error};
use serde::{Deserialize, Serialize};

use self::comparison::{EntryPage, KeyState, Offer, Removal};
use crate::model::{ObjectPart, StoredChecksum, Tags};

/// The lowest [level](domain::level) of a site with which this one replicates. That is the level of
/// release 0.9, whose sites know all actions of this protocol.
pub const MIN_SITE_LEVEL: u32 = domain::level::SENT_EXPIRY_LEVEL;

/// The parameter that selects the operations of this protocol.
pub const SUBRESOURCE: &str = "kvfs-replicas";

/// The root element of the XML document with which a receiving bucket describes itself to a sender.
pub const TARGET_ROOT_ELEMENT: &str = "ReplicaTarget";

/// The header of a response that lists the items which were refused for lack of space, as in `0,3`.
pub const NO_SPACE_HEADER: &str = "x-kvfs-full";

/// The header with the number of changes that the receiving bucket has got from other sites. A
/// response has the number after its items. A request has the greatest number that the sender has
/// seen, and is refused if the bucket has fewer, because it was then set back to an older state.
pub const ARRIVALS_HEADER: &str = "x-kvfs-arrivals";

/// Maximum number of items in a batch. The receiver works on all of them at once.
pub const MAX_ITEMS: usize = 64;

/// Maximum size of a batch, in bytes. It stays below the default limit of common proxies.
pub const MAX_BATCH_BYTES: usize = 1_000_000;

/// Maximum size of an item without its content, in bytes. The longest key, headers and tags fit.
pub const MAX_ITEM_BYTES: usize = 64 << 10;

/// An action that the sender asks for, with the object key to which it applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The object key.
    pub key: ObjectKey,
    /// What the receiver should do.
    pub action: Action,
}

/// A step that the sender asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Stores a delete marker.
    Marker(Replica),
    /// Offers a version without its content. If the receiver has the version, it merges the tags
    /// and the lock into its own. Otherwise it replies [`Reply::Missing`].
    Offer(Version),
    /// Stores a version. Its content follows the item.
    Put(Version),
    /// Begins the multipart upload of a version, or finds the one that an earlier attempt began.
    BeginUpload(Version),
    /// Stores a part. Its content follows the item.
    Part {
        /// The id from [`Reply::Upload`].
        upload: String,
        /// The number of the part, from 1.
        number: u16,
        /// Its length and its checksum.
        part: ObjectPart,
    },
    /// Stores a version whose content is all parts of the upload with this id.
    Complete(Version, String),
    /// Deletes a version or a delete marker permanently.
    Delete(VersionId),
    /// Removes the version with this id only if it is a delete marker.
    Undelete(VersionId),
    /// Aborts the unfinished upload of a version that the sender no longer has, if there is one.
    #[serde(rename = "Abandon")]
    AbortUpload(VersionId),
    /// Like `Marker` or `Offer`, but replies [`Reply::Removed`] if the receiver has removed the
    /// entry.
    Compare(Box<Offer>),
    /// Makes the receiver forget that it has removed this version or delete marker, so that it
    /// accepts the entry again.
    #[serde(rename = "Readmit")]
    ClearTombstone(VersionNumber),
    /// Replies [`Reply::KeyState`], which also tells whether the entry with this number was
    /// removed.
    Inspect(Option<VersionNumber>),
    /// Replies [`Reply::Keys`] with the next page of keys for which the receiver has entries from
    /// this sender. The key of the item only serves to check the permission.
    ListReceived {
        /// The last key of the previous page.
        after: Option<ObjectKey>,
        /// A time in Unix milliseconds. A version number contains the time of its creation, and
        /// entries from before this time are ignored.
        since_ms: u64,
    },
    /// Changes nothing, and is refused while the receiver awaits its operator's choice after a
    /// restore. Senders of release 0.9 begin a resync with it.
    CatchUp,
    /// Restores lost content of a version. The bytes that [`Reply::ContentLost`] has named follow
    /// the item.
    Heal(VersionId, Range<u64>),
    /// Replies [`Reply::Entries`] with the next entries of the key below this number.
    ListEarlier(VersionNumber),
    /// Makes a copy of an old version or delete marker current, because the sender has rolled back
    /// all newer entries. It is refused if one of them comes from another site.
    #[serde(rename = "Reinstate")]
    MakeCurrentAgain(VersionId),
    /// Stores the delete marker of a lifecycle rule as an expiry, unless the receiver already has
    /// something of the key. The versions that it hides follow.
    Expiry(Replica),
    /// Like `Expiry`, but only if a lifecycle rule of the receiver would also have expired this
    /// version by now. The version is the one that the marker hides.
    ExpiryIfDue(Replica, Box<Version>),
    /// Removes a delete marker that has arrived as an expiry. Replies [`Reply::Missing`] if there
    /// is none. A marker of the receiver's own lifecycle rule can have the same id, and stays.
    UndoExpiry(VersionId),
}

/// Everything about a version that is the same at all sites, apart from its bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The version's number, its time, and the logical clocks of its attributes.
    pub replica: Replica,
    /// Length in bytes.
    pub size: u64,
    /// ETag, without quotes.
    pub etag: String,
    /// The checksum that its client has sent.
    pub checksum: Option<StoredChecksum>,
    /// The headers that readers get back.
    pub headers: Vec<(String, String)>,
    /// Its tags.
    pub tags: Tags,
    /// Its retention and its legal hold.
    pub lock: ObjectLock,
    /// Whether the receiver must encrypt the content. An `Offer` carries no content, so it may
    /// leave this unset.
    pub is_encrypted: bool,
    /// Whether the receiver may lift its legal hold if the sender has lifted it. The sender's
    /// replication rule decides that.
    pub lifts_hold: bool,
}

/// The result of an item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The step is committed, or was not necessary.
    Done,
    /// The receiver lacks the version that was offered.
    Missing,
    /// The id of an upload, and the numbers of the parts that it has already.
    Upload(String, Vec<u16>),
    /// The step was refused, for this reason.
    Refused(String),
    /// The receiver has removed the entry that was compared.
    Removed(Removal),
    /// The state of a key.
    #[serde(rename = "State")]
    KeyState(KeyState),
    /// A page of keys, and the key after which the list continues.
    Keys(Vec<ObjectKey>, Option<ObjectKey>),
    /// The receiver has the version, but has lost content in this range of its bytes.
    #[serde(rename = "Lost")]
    ContentLost(Range<u64>),
    /// The receiver has the version, but cannot read it for this reason. Sending the content again
    /// would not help.
    Unreadable(String),
    /// A page of the entries of a key.
    Entries(EntryPage),
}

/// Returns the sentence that tells a sender why its target accepts no replicas.
pub fn describe_suspension(suspension: Suspension) -> &'static str {
    match suspension {
        Suspension::Undecided => {
            "the target was rolled back or restored, and accepts no changes until you run `kvfs \
             cluster resume` there, with --keep-rollback or --catch-up"
        }
        Suspension::Keeping => {
            "the target keeps its rollback, and accepts changes again once its rules have compared \
             all keys"
        }
    }
}

impl Action {
    /// Returns the length of the content that follows the item.
    pub fn content_bytes(&self) -> u64 {
        match self {
            Self::Put(version) => version.size,
            Self::Part { part, .. } => part.size,
            Self::Heal(_, range) => range.end.saturating_sub(range.start),
            _ => 0,
        }
    }

    /// Returns the id of the version that the step concerns. A part does not name it.
    pub fn version_id(&self) -> Option<VersionId> {
        match self {
            Self::Marker(replica) | Self::Expiry(replica) | Self::ExpiryIfDue(replica, _) => {
                Some(replica.id())
            }
            Self::Offer(version)
            | Self::Put(version)
            | Self::BeginUpload(version)
            | Self::Complete(version, _) => Some(version.replica.id()),
            Self::Delete(id)
            | Self::Undelete(id)
            | Self::UndoExpiry(id)
            | Self::AbortUpload(id)
            | Self::Heal(id, _)
            | Self::MakeCurrentAgain(id) => Some(*id),
            Self::Compare(offer) => Some(offer.entry.replica().id()),
            Self::Part { .. }
            | Self::ClearTombstone(_)
            | Self::Inspect(_)
            | Self::ListReceived { .. }
            | Self::ListEarlier(_)
            | Self::CatchUp => None,
        }
    }

    /// Returns whether the step must wait while the receiver refuses replicas after a rollback.
    /// That applies to steps that can change a version.
    pub fn is_blocked_by(&self, suspension: Suspension) -> bool {
        match self {
            Self::Inspect(_) | Self::ListReceived { .. } | Self::ListEarlier(_) => false,
            // Allow this step while the receiver keeps its rollback. Otherwise two sites that both
            // keep a rollback would wait for each other. The step only copies a version that the
            // receiver already has, so it cannot undo the receiver's rollback.
            Self::MakeCurrentAgain(_) => suspension == Suspension::Undecided,
            _ => true,
        }
    }
}

/// Returns the value of the parameter `digest` for these bytes.
pub fn digest(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes))
}

/// Returns the items of a batch, each with its content.
pub fn parse_batch(mut bytes: &[u8]) -> Result<Vec<(Item, &[u8])>> {
    let mut items = Vec::new();
    while !bytes.is_empty() {
        if items.len() == MAX_ITEMS {
            let message = format!("A batch can have at most {MAX_ITEMS} replicas.");
            return Err(S3Error::new(Code::InvalidRequest, message));
        }
        let (item, rest) = parse_item(bytes)?;
        let length = usize::try_from(item.action.content_bytes()).unwrap_or(usize::MAX);
        let (content, rest) = rest.split_at_checked(length).ok_or(Code::IncompleteBody)?;
        items.push((item, content));
        bytes = rest;
    }
    Ok(items)
}

/// Returns the first item in `bytes`, and the bytes that follow it.
pub fn parse_item(bytes: &[u8]) -> Result<(Item, &[u8])> {
    let invalid = |why: String| {
        let message = format!("The description of a replica cannot be read: {why}.");
        S3Error::new(Code::InvalidRequest, message)
    };
    let item_window = &bytes[..bytes.len().min(MAX_ITEM_BYTES)];
    let (item, rest) =
        codec::decode_first::<Item>(item_window).map_err(|error| invalid(error.to_string()))?;
    // Decoding does not check the length of a key.
    ObjectKey::parse(item.key.as_bytes()).map_err(|error| invalid(error.to_string()))?;
    Ok((item, &bytes[item_window.len() - rest.len()..]))
}
