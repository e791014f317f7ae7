//! Records which buckets are [paired](s3::replicas::pairing) with the users of other sites.
//!
//! A *site* is another store that replicates to this one, with the access key of a user here. A
//! pairing says that this user may write to a bucket, because the bucket is the counterpart of one
//! at that site.
//!
//! A record outlives its bucket. So after the bucket is deleted, this store knows that it must
//! neither create the bucket again for that site, nor accept replicated versions into a new bucket
//! of that name. A restore from a backup sets the records and the buckets back to the same moment,
//! so they stay consistent.

use domain::BucketName;
use serde::{Deserialize, Serialize};

use super::Directory;
use super::rows::{self, Row};
use crate::access::Caller;

/// The table of the records. The path of a record continues with the user's id and the bucket's
/// name.
const TABLE: &str = "pairing";

/// Maximum number of pairings of deleted users that one change cleans up.
const MAX_PRUNED: usize = 100;

/// The pairing of one bucket with one user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pairing {
    /// The creation time of the bucket, which distinguishes it from later buckets of the same name.
    pub created_ms: u64,
    /// The id of the bucket at the other site. `None` until that site has made contact.
    pub source: Option<String>,
    /// Whether the pairing exists because the operator has named the bucket in a policy. That
    /// policy then gives the permissions, so removing the policy revokes them.
    pub is_by_name: bool,
}

impl Directory {
    /// Returns the pairing of a bucket, or of an earlier bucket of this name, with a caller.
    pub fn pairing(&self, caller: &Caller, bucket: &BucketName) -> Option<Pairing> {
        self.document(&path(caller, bucket))
    }

    /// Returns the rows that store a pairing, or remove it. They also remove some of the pairings
    /// whose users no longer exist.
    pub fn pairing_rows(
        &self,
        caller: &Caller,
        bucket: &BucketName,
        pairing: Option<&Pairing>,
    ) -> Vec<Row> {
        let account = caller.account().unwrap_or_default();
        let own = path(caller, bucket);
        let is_orphan = |path: &String| match rows::split(path) {
            Some((_, TABLE, name)) => {
                let (user, _) = name.split_once('/').unwrap_or_default();
                *path != own && !user.is_empty() && self.account(account).with_id(user).is_none()
            }
            _ => false,
        };
        let orphans = self.paths_of(account).into_iter().filter(is_orphan);
        let mut changed: Vec<Row> = orphans.take(MAX_PRUNED).map(rows::removal).collect();
        changed.push(match pairing {
            Some(pairing) => rows::row(own, pairing, None),
            None => rows::removal(own),
        });
        changed
    }
}

/// Returns the path of a pairing. For the keys of an account itself, the id of the user is empty.
fn path(caller: &Caller, bucket: &BucketName) -> String {
    let user = caller.member().map_or("", |member| member.id.as_str());
    let account = caller.account().unwrap_or_default();
    rows::path(account, TABLE, &format!("{user}/{bucket}"))
}
