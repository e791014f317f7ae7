//! Where a version comes from, and when this store has committed it.
//!
//! Without replication, the number of a version is the log position of its commit, and its time is
//! the time of that commit. A [clock number](super::number) says nothing about the log, and a
//! *replica*, which is a version from another site, keeps the time of its original. Such versions
//! therefore store these facts in a record of their own.
//!
//! The record is stored at the start of [`VersionInfo::attributes`], because the messages that
//! carry versions have a fixed encoding, and cannot get another field. The record's
//! first byte distinguishes it from the attributes of gateways, which are empty or begin with
//! [`codec::FORMAT`].

use serde::{Deserialize, Serialize};

use super::number::VersionNumber;
use super::{VersionInfo, VersionRow};
use crate::{LogPosition, codec};

/// The byte before a stored [`Origin`]. It differs from every format number with which other
/// records begin.
const MARK: u8 = 0x88;

/// The local facts about a version. They differ between the sites that have the version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The position in this store's log at which the version was added.
    pub written_at: LogPosition,
    /// The position of the version's last change, or else `written_at`. It is not serialized here,
    /// because the version's row already has it.
    #[serde(skip)]
    pub changed_at: LogPosition,
    /// The time from which lifecycle rules count the version's age, in Unix milliseconds.
    pub arrived_ms: u64,
    /// Whether another site has sent the version.
    pub is_replica: bool,
    /// Whether a client of this site has changed the version's tags or its lock.
    pub has_local_change: bool,
    /// The numbers that order the changes of its tags and its legal hold across sites.
    pub clocks: AttributeClocks,
    /// The log position and the time at which another site has last changed the version's
    /// attributes. Lifecycle rules that depend on tags count from then.
    pub last_merge: Option<(LogPosition, u64)>,
}

/// The numbers of the last changes of a version's attributes, at any site. 0 means no change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttributeClocks {
    /// The last change of the tags.
    pub tags: VersionNumber,
    /// The last time that a legal hold was set. Lifting the hold does not raise this number. So
    /// lifting only cancels that hold, and never one that another site has set in the meantime.
    pub legal_hold: VersionNumber,
}

impl VersionRow {
    /// Returns the origin of the version that has the number `at`.
    pub fn origin(&self, at: LogPosition) -> Origin {
        let mut origin = self.info.split_attributes().0.unwrap_or(Origin {
            written_at: at,
            arrived_ms: self.object.created_ms,
            ..Origin::default()
        });
        origin.changed_at = origin.written_at.max(self.info.changed_at);
        origin
    }
}

impl VersionInfo {
    /// Returns the attributes as a gateway has stored them, without the origin.
    pub fn gateway_attributes(&self) -> &[u8] {
        self.split_attributes().1
    }

    /// Stores the origin, in place of an earlier one.
    pub fn set_origin(&mut self, origin: &Origin) {
        let mut bytes = vec![MARK];
        codec::append(origin, &mut bytes);
        bytes.extend_from_slice(self.gateway_attributes());
        self.attributes = bytes;
    }

    fn split_attributes(&self) -> (Option<Origin>, &[u8]) {
        match self
            .attributes
            .strip_prefix(&[MARK])
            .map(codec::decode_first)
        {
            Some(Ok((origin, rest))) => (Some(origin), rest),
            // A damaged record stays in the attributes, and the gateway that reads them reports it.
            Some(Err(_)) | None => (None, &self.attributes),
        }
    }
}
