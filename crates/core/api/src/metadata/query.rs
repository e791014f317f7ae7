//! Pairs each [`Read`] with the type of its response.
//!
//! A *body* is the stored content of an object version. A *feed* is the ordered list of a bucket's
//! changes, and a *cursor* is a position in it. A *level* is a number that says which features a
//! release knows.
//!
//! On the wire, all responses are variants of [`ReadResponse`]. Only this file matches on the
//! variant, so no caller needs code for a response of the wrong kind.

use domain::author::Author;
use domain::change::rewrite::RewriteRow;
use domain::change::{Forecast, Refusal};
use domain::compression::Encoding;
use domain::config::Config;
use domain::encryption::{BucketEncryption, Envelope};
use domain::feed::replication::{FailureQuery, RuleState};
use domain::feed::sites::{Inbound, RuleDetails};
use domain::feed::{Cursor, KeptChange, Page, PageQuery, Reversal, Waiting};
use domain::moving::freeing::{VerdictQuery, Verdicts};
use domain::moving::space::FetchSpace;
use domain::moving::{MoveState, RemoteBody, RemotePage};
use domain::record::ObjectName;
use domain::usage::{Destination, UsageRow};
use domain::version::number::VersionNumber;
use domain::version::tombstone::{RemovedKeys, Tombstone};
use domain::version::{ListRequest, Listing, PartRef, PartRow, UploadRow, VersionId};
use domain::{BucketName, LogPosition, ObjectKey};

use super::{MetaError, Metadata};
use crate::damage::{Damage, DamageQuery};
use crate::moving::{MovingRead, MovingResponse};
use crate::reads::{
    BodyRedundancy, ClusterFacts, Credential, FoundBucket, FoundContent, FoundObject, MAX_BUCKETS,
    Read, ReadResponse,
};

/// A read of the metadata whose result is a `T`.
pub struct Query<T> {
    read: Read,
    unpack: fn(ReadResponse) -> Option<T>,
}

impl<T> Query<T> {
    /// Sends the request once, and returns its result.
    pub async fn send(&self, meta: &(impl Metadata + ?Sized)) -> Result<T, MetaError> {
        self.result(meta.read(&self.read).await?)
    }

    /// Returns the request, for a caller that sends it by itself.
    pub fn request(&self) -> &Read {
        &self.read
    }

    /// Returns the result in the response to [`Self::request`].
    pub fn result(&self, response: ReadResponse) -> Result<T, MetaError> {
        // The error does not show the response, which can contain secrets.
        (self.unpack)(response).ok_or_else(|| MetaError::Failed {
            reason: format!(
                "the response does not belong to the request {:?}",
                self.read
            ),
        })
    }
}

/// Declares the constructors of `Query`. Each entry has the form `name(arguments) -> result type:
/// request, ResponseVariant(fields) => result;`.
macro_rules! queries {
    ($(
        $(#[doc = $doc:literal])+
        $name:ident($($argument:ident: $type:ty),*) -> $result:ty:
        $read:expr, $($variant:ident($($field:pat),+) => $value:expr),+;
    )*) => {$(
        impl Query<$result> {
            $(#[doc = $doc])+
            pub fn $name($($argument: $type),*) -> Self {
                Self {
                    read: $read,
                    unpack: |response| match response {
                        $(ReadResponse::$variant($($field),+) => Some($value),)+
                        _ => None,
                    },
                }
            }
        }
    )*};
}

queries! {
    /// Reads a bucket with its settings.
    bucket(name: BucketName) -> Option<FoundBucket>:
        Read::Bucket(name), Bucket(found) => found;

    /// Reads the next [`MAX_BUCKETS`] buckets with their settings.
    buckets(after: Option<String>) -> Vec<FoundBucket>:
        Read::Buckets { after, limit: MAX_BUCKETS }, Buckets(found) => found;

    /// Reads a bucket and a version in it.
    version(name: ObjectName, id: Option<VersionId>, known: Option<LogPosition>) -> FoundObject:
        Read::Version { name, id, known },
        Version(found) => *found,
        RemoteVersion(found, remote) => with_original(*found, remote),
        EncryptedVersion(found, envelope) => with_encoding(*found, encrypted(envelope)),
        CompressedVersion(found, encoding) => with_encoding(*found, encoding);

    /// Reads a bucket and a version in it, without the locations of the version's chunks.
    head(name: ObjectName, id: Option<VersionId>, known: Option<LogPosition>) -> FoundObject:
        Read::Head(name, id, known),
        Version(found) => *found,
        EncryptedVersion(found, envelope) => with_encoding(*found, encrypted(envelope)),
        CompressedVersion(found, encoding) => with_encoding(*found, encoding);

    /// Reads a page of a list.
    browse(bucket: BucketName, browse: ListRequest) -> Listing:
        Read::List(bucket, browse), List(found) => found;

    /// Reads a multipart upload.
    upload(name: ObjectName, id: LogPosition) -> Option<UploadRow>:
        Read::Upload(name, id), Upload(found) => found;

    /// Reads the parts of an upload, with their numbers.
    parts(upload: LogPosition) -> Vec<(u16, PartRow)>:
        Read::Parts(upload), Parts(found) => found;

    /// Reads the bodies that a body consists of.
    parts_of_body(body: LogPosition) -> Vec<PartRef>:
        Read::PartsOfBody(body),
        PartsOfBody(parts) => parts,
        EncryptedParts(parts) => parts.into_iter().map(|(part, _)| part).collect(),
        CompressedParts(parts) => parts.into_iter().map(|(part, _)| part).collect();

    /// Reads the bodies that a body consists of, each with its compression and its encryption.
    encoded_parts(body: LogPosition) -> Vec<(PartRef, Encoding)>:
        Read::PartsOfBody(body),
        PartsOfBody(parts) => parts.into_iter().map(|part| (part, Encoding::default())).collect(),
        EncryptedParts(parts) =>
            parts.into_iter().map(|(part, envelope)| (part, encrypted(envelope))).collect(),
        CompressedParts(parts) => parts;

    /// Reads the enabled access keys with their secrets.
    credentials() -> Vec<Credential>:
        Read::Credentials, Credentials(found) => found;

    /// Reads the feature levels and the clock of the cluster.
    cluster() -> ClusterFacts:
        Read::Cluster, Cluster(found) => found;

    /// Reads a body's redundancy.
    redundancy(body: LogPosition) -> BodyRedundancy:
        Read::Redundancy(body), Redundancy(found) => found;

    /// Reads whether a body is lost, or needs nodes that are down.
    damage(wanted: DamageQuery) -> Damage:
        Read::Damage(wanted), Damage(found) => found;

    /// Reads the configuration without identities.
    config() -> Config:
        Read::Config, Config(found) => found;

    /// Reads the default encryption of a bucket. The outer `None` means that there is no bucket.
    bucket_encryption(bucket: BucketName) -> Option<Option<BucketEncryption>>:
        Read::BucketEncryption(bucket), BucketEncryption(found) => found;

    /// Reads whether the quota would allow a write now.
    admission(to: Destination, bytes: u64) -> Result<(), Refusal>:
        Read::Admission(to, bytes), Admission(found) => found;

    /// Reads the usage of the next buckets.
    usage(after: Option<String>) -> Vec<(BucketName, UsageRow)>:
        Read::Usage(after), Usage(found) => found;

    /// Reads the rows of users, roles and policies, with the number of the metadata's generation,
    /// which each restore raises. `None` if the caller's copy is current.
    identities(known: Option<(u64, u64)>) -> Option<(u64, Config)>:
        Read::Identities(known), Identities(found) => found;

    /// Reads the unfinished rewrites, which change the redundancy of a bucket's existing objects.
    rewrites() -> Vec<(BucketName, RewriteRow)>:
        Read::Rewrites, Rewrites(found) => found;

    /// Reads the ids of the rewrites that also compress.
    compressing_rewrites() -> Vec<LogPosition>:
        Read::CompressingRewrites, CompressingRewrites(found) => found;

    /// Reads a page of the feed of a bucket.
    changes(bucket: BucketName, page: PageQuery) -> Result<Page, Refusal>:
        Read::Changes(bucket, page), Changes(found) => found;

    /// Reads the change just before each of these cursors, with the replaced version that it keeps.
    kept(bucket: BucketName, places: Vec<Cursor>) -> Vec<Option<KeptChange>>:
        Read::Kept(bucket, places), Kept(found) => found;

    /// Reads the webhooks, brokers and replication targets that have undelivered changes.
    waiting() -> Vec<Waiting>:
        Read::Waiting, Waiting(found) => found;

    /// Reads the progress of the replication rules of one bucket, or of all buckets.
    replication(bucket: Option<BucketName>, failures: FailureQuery) -> Vec<RuleState>:
        Read::Replication(bucket, failures), Replication(found) => found;

    /// Reads the effect that a restore of these keys would have.
    forecast(bucket: BucketName, keys: Vec<Reversal>) -> Forecast:
        Read::Forecast(bucket, keys), Forecast(found) => found;

    /// Reads the version that the change just before `place` has replaced. Omits the bucket.
    kept_version(bucket: BucketName, place: Cursor) -> FoundObject:
        Read::KeptVersion(bucket, place),
        Version(found) => *found,
        RemoteVersion(found, remote) => with_original(*found, remote),
        EncryptedVersion(found, envelope) => with_encoding(*found, encrypted(envelope)),
        CompressedVersion(found, encoding) => with_encoding(*found, encoding);

    /// Reads since when the feed of a bucket has recorded changes.
    feed_began(bucket: BucketName) -> u64:
        Read::FeedBegan(bucket), FeedBegan(found) => found;

    /// Reads the number of changes that a bucket has received from other sites.
    arrivals(bucket: BucketName) -> u64:
        Read::Arrivals(bucket), Arrivals(found) => found;

    /// Reads whether a bucket accepts versions that other sites replicate to it.
    inbound(bucket: BucketName) -> Inbound:
        Read::Inbound(bucket), Inbound(found) => found;

    /// Reads the details of a bucket's replication rules, each with the name of its target.
    rule_details(bucket: BucketName) -> Vec<(String, RuleDetails)>:
        Read::RuleDetails(bucket), RuleDetails(found) => found;

    /// Reads which versions of a key were removed, from this version number downwards.
    tombstones(name: ObjectName, from: VersionNumber) -> Vec<Tombstone>:
        Read::Tombstones(name, from), Tombstones(found) => found;

    /// Reads the next object keys from which clients have removed a version or a delete marker.
    removed_keys(bucket: BucketName, prefix: Vec<u8>, after: Option<ObjectKey>) -> RemovedKeys:
        Read::RemovedKeys(bucket, prefix, after), RemovedKeys(found) => found;

    /// Reads the authors of versions and delete markers, each given by its key and its number.
    version_authors(bucket: BucketName, of: Vec<(ObjectKey, LogPosition)>) -> Vec<Option<Author>>:
        Read::VersionAuthors(bucket, of), Authors(found) => found;

    /// Reads the authors of the changes just before these cursors.
    change_authors(bucket: BucketName, of: Vec<Cursor>) -> Vec<Option<Author>>:
        Read::ChangeAuthors(bucket, of), Authors(found) => found;

    /// Acquires or releases the exclusive turn to apply lifecycle rules. Returns whether the
    /// gateway with this lease (its session with the coordinators) has the turn.
    lifecycle_turn(lease: LogPosition, is_wanted: bool) -> bool:
        Read::LifecycleTurn(lease, is_wanted), LifecycleTurn(found) => found;

    /// Reads what is needed to read a body. `None` if the body is gone.
    content(body: LogPosition) -> Option<FoundContent>:
        Read::Content(body), Content(found) => found.map(|found| *found);

    /// Reads the states of all moves from other stores.
    moves() -> Vec<MoveState>:
        Read::Moving(MovingRead::States), Moving(MovingResponse::States(found)) => found;

    /// Reads the next remote bodies of a move. With `for_lease`, it leaves out those whose fetch
    /// another lease has claimed.
    remote_bodies(bucket: BucketName, after: Option<LogPosition>, for_lease: Option<LogPosition>)
        -> RemotePage:
        Read::Moving(MovingRead::Bodies { bucket, after, for_lease }),
        Moving(MovingResponse::Bodies(found)) => found;

    /// Reads what this store has of some versions of a move's source.
    verdicts(wanted: VerdictQuery) -> Verdicts:
        Read::Moving(MovingRead::Verdicts(wanted)),
        Moving(MovingResponse::Verdicts(found)) => found;

    /// Reads the space that fetches may use.
    fetch_space() -> FetchSpace:
        Read::Moving(MovingRead::Space), Moving(MovingResponse::Space(found)) => found;
}

fn encrypted(envelope: Envelope) -> Encoding {
    Encoding {
        compressed: None,
        envelope: Some(envelope),
    }
}

fn with_original(mut found: FoundObject, remote: Box<RemoteBody>) -> FoundObject {
    if let Some(version) = &mut found.version {
        version.envelope.clone_from(&remote.envelope);
        version.remote = Some(remote);
    }
    found
}

fn with_encoding(mut found: FoundObject, encoding: Encoding) -> FoundObject {
    if let Some(version) = &mut found.version {
        version.envelope = encoding.envelope;
        version.compressed = encoding.compressed;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_response_to_another_request_is_an_error() {
        let response = ReadResponse::Waiting(Vec::new());
        assert_eq!(Query::waiting().result(response.clone()), Ok(Vec::new()));
        let wrong = Query::rewrites().result(response);
        assert!(matches!(wrong, Err(MetaError::Failed { .. })), "{wrong:?}");
    }
}
