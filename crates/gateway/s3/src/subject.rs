//! Finds out what callers may do in one bucket, for its summary and for plans that change it.

use admin_api::buckets::summary::{Folder, Holder, Reach};
use iam::access::survey::{Survey, exceeds};
use iam::access::{Budget, Caller};

use crate::model::Bucket;

/// An account name that no policy and no ACL can name. It stands for any signed-in stranger.
pub(crate) const ANY_ACCOUNT: &str = "*";

/// The bucket whose permissions are surveyed.
pub struct Subject<'a> {
    pub(crate) name: &'a str,
    pub(crate) bucket: &'a Bucket,
    pub(crate) budget: Budget,
}

impl<'a> Subject<'a> {
    /// Creates the subject. All permission checks for it share one request's limit on the work of
    /// evaluating policies.
    pub fn new(name: &'a str, bucket: &'a Bucket) -> Self {
        Self {
            name,
            bucket,
            budget: Budget::default(),
        }
    }

    /// Returns the permissions of a caller.
    pub fn holder(&self, caller: &Caller) -> Holder {
        self.survey(caller).holder()
    }

    /// Returns the permissions of callers without a key, if they have any.
    pub fn public(&self) -> Option<Holder> {
        Some(self.holder(&Caller::Anonymous)).filter(|holder| !holder.text.is_empty())
    }

    /// Returns where callers without a key have permissions.
    pub fn public_folders(&self) -> Vec<Folder> {
        self.survey(&Caller::Anonymous).places()
    }

    /// Returns whether a caller may take an action on all, some or none of the keys with a prefix.
    pub fn reach(&self, caller: &Caller, action: &str, prefix: &str) -> Reach {
        self.survey(caller).reach(action, prefix)
    }

    /// Returns the permissions of an account or a user, if they go beyond those of any stranger.
    pub fn beyond_strangers(&self, caller: &Caller) -> Option<Holder> {
        let stranger = match caller.member() {
            Some(_) => Caller::Anonymous,
            None => Caller::Account(ANY_ACCOUNT.into()),
        };
        Some(self.holder(caller)).filter(|holder| has_more(holder, &self.holder(&stranger)))
    }

    pub(crate) fn survey<'s>(&'s self, caller: &'s Caller) -> Survey<'s> {
        Survey {
            bucket: self.name,
            rules: self.bucket.rules(),
            caller,
            budget: &self.budget,
        }
    }
}

/// Returns whether `holder` can have a permission that `other` lacks.
pub(crate) fn has_more(holder: &Holder, other: &Holder) -> bool {
    has_more_reach(holder, other)
        || holder
            .because
            .iter()
            .any(|reason| !other.because.contains(reason))
}

pub(crate) fn has_more_reach(holder: &Holder, other: &Holder) -> bool {
    let of_other = |prefix: &str| {
        let parent = other
            .folders
            .iter()
            .rfind(|folder| prefix.starts_with(&folder.prefix));
        parent.map_or(other.permissions, |parent| parent.permissions)
    };
    exceeds(holder.permissions, other.permissions)
        || holder
            .folders
            .iter()
            .any(|folder| exceeds(folder.permissions, of_other(&folder.prefix)))
}
