//! Versions that keep the time which they had in another store.
//!
//! Lifecycle rules count from that time, and clients compare it. It is only shown: the order of
//! versions, locks and the feed use the commit, as for any other version. A time in the future is
//! replaced by that of the commit.

use serde::{Deserialize, Serialize};

use super::guarded::BucketChange;
use super::{Change, PutVersion};
use crate::LogPosition;

/// The changes that [`Change::Dated`] can contain. Like [`BucketChange`], it cannot be nested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DatedChange {
    /// Writes a version.
    Put(Box<PutVersion>),
    /// Writes delete markers, with the position of the settings that have allowed it.
    Delete(Option<LogPosition>, Box<BucketChange>),
}

impl DatedChange {
    /// Returns the same change with the time of its commit.
    pub fn undated(&self) -> Change {
        self.clone().at(None)
    }

    /// Returns the change for versions with this time. With `None`, they get that of the commit.
    pub fn at(self, created_ms: Option<u64>) -> Change {
        match (created_ms, self) {
            (Some(created_ms), change) => Change::Dated { created_ms, change },
            (None, Self::Put(put)) => Change::PutVersion(*put),
            (None, Self::Delete(settings, change)) => change.guarded_by(settings),
        }
    }
}
