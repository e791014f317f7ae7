//! The options that can accompany any change.

use super::guarded::BucketChange;
use super::site::{SiteChange, SiteStep};
use super::{Change, FeedChange};
use crate::author::Author;
use crate::feed::Step;
use crate::keys_version::KeysVersion;
use crate::optional::optional_fields;

optional_fields! {
    /// What a gateway knows about the request that has caused a change.
    pub struct ChangeOptions {
        /// The version of the access keys and identities with which the gateway has authorized the
        /// request. The change is refused if there is a newer one.
        Keys => keys: KeysVersion,
        /// Who makes the change.
        Author => author: Author,
    }
}

impl ChangeOptions {
    /// Returns options that have only the version of the keys.
    pub fn with_keys(keys: KeysVersion) -> Self {
        Self {
            keys: Some(keys),
            ..Self::default()
        }
    }

    /// Returns the version of the keys, if that is the only option. Such a change has a message and
    /// a command that every supported release knows.
    pub fn only_keys(&self) -> Option<KeysVersion> {
        let Self { keys, author } = self;
        keys.filter(|_| author.is_none())
    }
}

impl Change {
    /// Returns whether the change can write a version, a delete marker or an entry of a feed, which
    /// record its author.
    pub fn records_author(&self) -> bool {
        match self {
            Change::Put(_)
            | Change::PutObject(_)
            | Change::PutVersion(_)
            | Change::CopyOntoItself { .. }
            | Change::DeleteObject { .. }
            | Change::DeleteVersions { .. }
            | Change::SetVersion(_)
            | Change::Replica(_)
            | Change::Guarded {
                change: BucketChange::SetVersion(_) | BucketChange::DeleteVersions { .. },
                ..
            }
            | Change::Dated { .. }
            | Change::Feed(
                FeedChange::Put(..)
                | FeedChange::Set { .. }
                | FeedChange::RevertAs { .. }
                | FeedChange::Step {
                    step: Step::Revert { .. },
                    ..
                },
            ) => true,
            _ => self.implied_author().is_some(),
        }
    }

    /// Returns the author of a change that no S3 client of this site can request.
    pub fn implied_author(&self) -> Option<Author> {
        match self {
            Change::DeleteObject { .. } => Some(Author::NativeApi),
            Change::Put(put) if put.options.details.is_none() => Some(Author::NativeApi),
            Change::Put(put) => put.options.replica.map(|_| Author::OtherSite),
            Change::Replica(_) => Some(Author::OtherSite),
            Change::Site(SiteChange { step, .. }) => match step {
                SiteStep::Expire { .. } => Some(Author::Lifecycle),
                SiteStep::Supersede { .. } => Some(Author::Rollback),
                SiteStep::Reinstate { .. } => Some(Author::OtherSite),
                SiteStep::Readmit(..)
                | SiteStep::CatchUp
                | SiteStep::NoteOutdatedSender
                | SiteStep::NoteSender(_) => None,
            },
            _ => None,
        }
    }
}
