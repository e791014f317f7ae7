//! Finds out how a bucket keeps deleted objects, and which command brings them back. A bucket can
//! keep them as S3 versions, or in its *history*, a log of changes with the earlier objects.

use anyhow::Result;
use bootstrap::shell;
use domain::timestamp::rfc3339;
use jiff::Timestamp;
use s3_wire::changes::ChangesPage;
use transfer::files::Objects;

use super::{Keys, is_delete};
use crate::moment::{Moment, unix_ms};
use crate::remotes::own_store;
use crate::session::{ClientOptions, Session};

/// The largest difference between two clocks with which S3 accepts a signature.
const MAX_SKEW_MS: i64 = 15 * 60_000;

/// The ways in which the deleted objects of a folder are kept.
pub(crate) struct Protection {
    pub folder: Keys,
    /// A page of the history's changes, kept for its end position and the store's time. `None` if
    /// the bucket has no history that the caller may read.
    pub history: Option<ChangesPage>,
    /// Whether the bucket may have old versions, so that listing them is worthwhile.
    pub has_versions: bool,
    /// Whether versioning is enabled, so that a delete keeps its object.
    keeps_versions: bool,
}

impl Protection {
    /// Reads the state of the bucket. If that fails, the bucket is assumed to have versions, so
    /// that the caller goes on to list them. That request then reports the cause, such as a missing
    /// bucket or a missing permission.
    pub async fn of(session: &Session<'_>, bucket: &str, prefix: &str) -> Self {
        let folder = Keys {
            bucket: bucket.into(),
            prefix: prefix.into(),
        };
        let mut found = Self {
            folder,
            history: None,
            has_versions: true,
            keeps_versions: false,
        };
        let Ok(summary) = session.summary(bucket).await else {
            return found;
        };
        let bucket = summary.brief;
        if bucket.has_history
            && let Ok(s3) = session.s3()
        {
            found.history = found.folder.page(&s3, &[("history", "true")]).await.ok();
        }
        let is_unknown = bucket.has_history && found.history.is_none();
        found.has_versions = bucket.versioning != "never" || is_unknown;
        found.keeps_versions = bucket.versioning == "enabled";
        found
    }

    /// Returns the command that takes back the deletes since [`Self::of`], if there is one.
    /// `first_keys` are the keys that were deleted first, in order.
    pub async fn undo_command(
        &self,
        session: &Session<'_>,
        first_keys: &[String],
    ) -> Result<Option<String>> {
        // The time comes from the deletes themselves, because this machine's clock may be wrong.
        let time = match &self.history {
            Some(before) => self.first_delete(session, before.end.clone()).await?,
            None if self.keeps_versions => self.first_marker(session, first_keys).await?,
            None => None,
        };
        let path = shell::quote(&self.path());
        let store = store_flags(session.store);
        Ok(time.map(|time| format!("kvfs undo -r {path} --since {time} --no-clobber{store}")))
    }

    /// Returns whether only the versions can show the state at `moment`, because the bucket has no
    /// history, or because its history begins later.
    pub fn needs_versions(&self, moment: &Moment) -> Result<bool> {
        let page = self.history.as_ref();
        let begins = page.and_then(|page| page.restorable_since.as_deref());
        let begins_ms = begins.map(unix_ms).transpose()?;
        Ok(self.has_versions && begins_ms.is_none_or(|begins_ms| moment.ms < begins_ms))
    }

    /// Parses a time. A relative time such as `2h ago` counts back from the store's clock, if that
    /// is known.
    pub fn moment(&self, text: &str) -> Result<Moment> {
        // A time in the future is normally refused. Accept one that is slightly ahead, because it
        // may have been printed by a store whose clock is ahead of this machine's.
        let exact = text.parse::<Timestamp>().ok().filter(|time| {
            (1..=MAX_SKEW_MS).contains(&(time.as_millisecond() - Timestamp::now().as_millisecond()))
        });
        match &self.history {
            Some(page) => Moment::parse(text, &page.now),
            None => Moment::parse(text, &exact.unwrap_or_else(Timestamp::now).to_string()),
        }
    }

    pub fn path(&self) -> String {
        format!("{}/{}", self.folder.bucket, self.folder.prefix)
    }

    async fn first_delete(
        &self,
        session: &Session<'_>,
        mut cursor: String,
    ) -> Result<Option<String>> {
        let s3 = session.s3()?;
        loop {
            let page = self
                .folder
                .page(&s3, &[("history", "true"), ("after", &cursor)])
                .await?;
            let first = page.changes.into_iter().find(is_delete);
            if first.is_some() || !page.more {
                return Ok(first.map(|change| change.time));
            }
            cursor = page.cursor;
        }
    }

    async fn first_marker(&self, session: &Session<'_>, keys: &[String]) -> Result<Option<String>> {
        let Keys { bucket, prefix } = &self.folder;
        let mut versions = Objects::versions(&own_store(session)?, bucket, prefix);
        let mut times_ms = Vec::new();
        while let Some(version) = versions.read().await? {
            if Some(&version.key) > keys.last() {
                break;
            }
            if version.is_latest && version.is_marker && keys.binary_search(&version.key).is_ok() {
                times_ms.push(version.modified_ms);
            }
        }
        Ok(times_ms.into_iter().min().map(rfc3339))
    }
}

/// Returns the flags with which another command reaches the same store.
fn store_flags(options: &ClientOptions) -> String {
    let client = options
        .client
        .as_ref()
        .map(|path| path.display().to_string());
    let mut flags = String::new();
    for (name, value) in [
        ("store", &options.profile),
        ("endpoint", &options.endpoint),
        ("client", &client),
    ] {
        if let Some(value) = value {
            flags += &format!(" --{name} {}", shell::quote(value));
        }
    }
    flags
}
