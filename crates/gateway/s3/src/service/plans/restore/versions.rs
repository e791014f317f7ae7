//! Restores from S3 versions: copies the wanted version of each key to a new, current version.
//!
//! The restore only adds versions and delete markers. So it destroys nothing, works under object
//! lock, and can be taken back. Each write is conditional on the entry that the check has seen, so
//! a client that changes a key meanwhile wins.
//!
//! **Limits:** a list of versions has only whole seconds. It has no trace of a version that has
//! expired, was deleted by its id, or was overwritten while versioning was suspended.

use std::time::Duration;

use domain::feed::Growth;
use domain::timestamp::rfc3339;
use futures_util::future::join_all;
use platform::retry::retry;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::plans::restore::{
    Action, Candidate, Earlier, Findings, Goal, Outcome, Planned, Reach, Scanned, Scope, Stage,
    Token, Wanted,
};
use serde::{Deserialize, Serialize};

use super::copy::{Key, is_transient, overtaken};
use super::key_versions::KeyVersions;
use super::listing::{self, Entry, Marker};
use super::series::Recent;
use super::tally::{Tally, batch_length, failure, shown};
use super::token::{self, open, seal};
use crate::model::{VersionId, Versioning};
use crate::service::operations::latest::{Latest, Unchanged};
use crate::service::plans::steps::Steps;

/// Maximum number of keys in a request. Even the longest keys then fit into its document.
pub(super) const BATCH_KEYS: usize = 64;

/// Number of keys that are checked or restored at once. It is a guess that hides the latency of a
/// commit.
const CONCURRENT_KEYS: usize = 16;

/// The attempts of a write while the store is unavailable, and the pause between them. They are a
/// guess that outlasts an election.
const WRITE_ATTEMPTS: u32 = 4;
const WRITE_PAUSE: Duration = Duration::from_secs(1);

/// The number of entries in a page of the list, which is the maximum of S3.
const PAGE_ENTRIES: usize = 1000;

/// The number of series that a client gets to choose from.
const SHOWN_SERIES: usize = 20;

#[derive(Serialize, Deserialize)]
pub(super) struct Versions {
    scope: Scope,
    wanted: Wanted,
    deletes_new: bool,
    next: Option<Marker>,
    /// The key whose entries may continue on the next page.
    open_key: Option<KeyVersions>,
    recent: Recent,
    findings: Findings,
    /// Whether the restore is refused unless versioning is enabled.
    needs_versioning: bool,
    has_begun: bool,
}

/// The state to which a key returns.
#[derive(Serialize, Deserialize)]
struct Past {
    action: Action,
    /// The version that comes back. It is `None` unless the action is a copy.
    source: Option<Entry>,
    replaced_ms: u64,
}

/// The newest entry of a key.
#[derive(Serialize, Deserialize)]
struct Current {
    key: String,
    entry: Entry,
    /// The state in which the key must be. Without it, the check only compares the id of `entry`.
    state: Option<Unchanged>,
}

impl Versions {
    pub fn new(scope: Scope, wanted: Wanted, deletes_new: bool) -> Self {
        Self {
            // A user who chooses one version is warned about a suspension beforehand.
            needs_versioning: !matches!(wanted, Wanted::Previous | Wanted::Version { .. }),
            scope,
            wanted,
            deletes_new,
            next: None,
            open_key: None,
            recent: Recent::default(),
            findings: Findings::default(),
            has_begun: false,
        }
    }

    pub async fn scan(&mut self, steps: &Steps<'_>, scanned: &mut Scanned) -> Result<()> {
        if matches!(self.wanted, Wanted::Replaced) {
            return self.refuse_suspended(steps).await;
        }
        let prefix = &self.scope.prefix;
        let page = listing::read(steps, prefix, self.next.as_ref(), PAGE_ENTRIES).await?;
        scanned.read = page.entries.len();
        self.next = page.next;
        if matches!(self.scope.reach, Reach::Name) {
            scanned.left_out = page.unnamed;
        } else if page.entries.last().is_none_or(|(key, _)| key != prefix) {
            // A single key sorts before the other keys that begin with it.
            self.next = None;
        }

        for (key, entry) in page.entries {
            if self.scope.contains(&key) {
                self.add(key, entry, scanned);
            }
        }
        scanned.more = self.next.is_some();
        if !scanned.more {
            self.end_pass(scanned);
        }
        scanned.findings = self.findings.clone();
        self.refuse_suspended(steps).await
    }

    pub async fn check(
        &self,
        steps: &Steps<'_>,
        keys: &[(Token, Token)],
        tally: &mut Tally,
    ) -> Result<Vec<Option<Planned>>> {
        // The check reads the newest entry of each key, which needs the permission to list it.
        listing::read(steps, &self.scope.prefix, None, 0).await?;
        let parse = |(first, last): &(Token, Token)| Ok((open(first)?, open(last)?));
        let mut batch: Vec<(Past, Current)> = keys.iter().map(parse).collect::<Result<_>>()?;
        let compared = batch.iter().map(|(past, current)| {
            let may_be_equal = past.size() == current.entry.size;
            (Action::Keep, if may_be_equal { past.size() } else { 0 })
        });
        batch.truncate(batch_length(compared));

        let mut checked = Vec::new();
        for keys in batch.chunks(CONCURRENT_KEYS) {
            let checks = keys.iter().map(|key| self.check_key(steps, &key.0, &key.1));
            for planned in join_all(Vec::from_iter(checks)).await {
                checked.push(planned?);
            }
        }
        for planned in checked.iter_mut().flatten() {
            tally.add(planned, Growth::default());
        }
        Ok(checked)
    }

    pub async fn apply(
        &mut self,
        steps: &Steps<'_>,
        tokens: &[Token],
        tally: &mut Tally,
    ) -> Result<(Vec<Outcome>, Goal)> {
        let mut batch: Vec<(Past, Current)> = tokens.iter().map(open).collect::<Result<_>>()?;
        batch.truncate(batch_length(
            batch.iter().map(|key| (key.0.action, key.0.size())),
        ));
        let undo = Goal::Versions {
            wanted: Wanted::Replaced,
            deletes_new: true,
        };
        if let Some(cancelled) = tally.cancel(batch[0].0.action, batch.len()) {
            return Ok((cancelled, undo));
        }
        if matches!(self.wanted, Wanted::At(_)) && !self.has_begun {
            // Let the second of the newest version end. Otherwise no time would separate the state
            // before this restore from its writes, and the restore could not be taken back.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        self.has_begun = true;
        // A prompt can have waited for long, and a write without versioning destroys data.
        self.refuse_suspended(steps).await?;

        let mut results = Vec::new();
        for keys in batch.chunks(CONCURRENT_KEYS) {
            let writes = keys.iter().map(|key| write(steps, &key.0, &key.1));
            results.extend(join_all(Vec::from_iter(writes)).await);
        }
        // End the restore if the store is unavailable, but never hide a key that has changed.
        if results
            .iter()
            .all(|result| result.as_ref().is_err_and(is_transient))
        {
            results.remove(0)?;
        }
        let outcome = |(result, (past, _)): (Result<Outcome>, &(Past, Current))| {
            let outcome = result.unwrap_or_else(|error| failure(shown(error)));
            tally.record(past.action, &outcome);
            outcome
        };
        Ok((results.into_iter().zip(&batch).map(outcome).collect(), undo))
    }

    fn add(&mut self, key: String, entry: Entry, scanned: &mut Scanned) {
        // Name the end of that second, because a history has more exact times than versions.
        self.findings.undo_ms = self.findings.undo_ms.max(entry.time_ms + 999);
        if let Some(done) = self.open_key.take_if(|open| open.key != key) {
            self.close(done, scanned);
        }
        let open = self
            .open_key
            .get_or_insert_with(|| KeyVersions::new(key, entry.clone()));
        if let Some((time_ms, is_delete)) = open.loss(&entry, &self.wanted) {
            self.recent.add(time_ms, is_delete);
        }
        open.add(entry, &self.wanted);
    }

    /// Adds a key to the page, once all its entries are known.
    fn close(&mut self, mut key: KeyVersions, scanned: &mut Scanned) {
        let action = key.action(&self.wanted);
        match &self.wanted {
            Wanted::At(time_ms) => {
                let is_in_second = |source: &Entry| source.time_ms / 1000 == time_ms / 1000;
                let counts = key.has_older && key.source.as_ref().is_some_and(is_in_second);
                let count = &mut self.findings.in_same_second;
                *count = count.saturating_add(counts.into());
            }
            Wanted::Before(_) if action.is_none() && key.latest.is_marker => {
                let later = key.has_later_version.then(|| key.key.clone());
                scanned.stay_deleted.extend(later);
            }
            // While versioning is suspended, a write replaces the version `null` for good.
            Wanted::Previous if action == Some(Action::Revert) => {
                self.needs_versioning |= key.latest.id == VersionId::Null;
            }
            _ => {}
        }
        let Some(action) = action else { return };
        let past = Past {
            action,
            source: key.source.take().filter(|source| !source.is_marker),
            replaced_ms: key.replaced_ms,
        };
        let current = Current {
            key: key.key,
            entry: key.latest,
            state: None,
        };
        scanned.candidates.push(candidate(&past, &current));
    }

    fn end_pass(&mut self, scanned: &mut Scanned) {
        if let Some(done) = self.open_key.take() {
            self.close(done, scanned);
        }
        let mut series = std::mem::take(&mut self.recent).0;
        if let (Wanted::LastDeletion, Some(last)) = (&self.wanted, series.first()) {
            self.findings.deletion_ms = Some(last.first_ms);
            self.wanted = Wanted::DeletedSince(last.first_ms);
            scanned.left_out.clear();
            scanned.more = true;
        } else {
            series.truncate(SHOWN_SERIES);
            self.findings.series = series;
        }
    }

    /// Returns `None` if the key needs no change. Fails only if the store is unavailable.
    async fn check_key(
        &self,
        steps: &Steps<'_>,
        past: &Past,
        current: &Current,
    ) -> Result<Option<Planned>> {
        if !self.scope.contains(&current.key) {
            return Err(token::invalid());
        }
        let mut planned = Planned {
            action: past.action,
            error: None,
            hidden_by: None,
            earlier: past.source.as_ref().map(|source| Earlier {
                size: source.size,
                etag: source.etag.clone(),
                changed_at: rfc3339(past.replaced_ms),
            }),
            current_size: (!current.entry.is_marker).then_some(current.entry.size),
            copied_bytes: 0,
            stage: Stage::Shrink,
            step: Token::default(),
        };
        if past.action == Action::Delete && !self.deletes_new {
            planned.action = Action::Keep;
            return Ok(Some(planned));
        }
        match self.state_to_replace(steps, past, current).await {
            Ok(None) => return Ok(None),
            Ok(state) => {
                let key = current.key.clone();
                let entry = current.entry.clone();
                planned.step = seal(&(past, Current { key, entry, state }));
            }
            Err(error) if is_transient(&error) => return Err(error),
            Err(error) => {
                let is_hidden = error.code == Code::InvalidRequest && current.entry.is_marker;
                planned.hidden_by = is_hidden.then(|| current.entry.id.to_string());
                planned.error = Some(shown(error));
            }
        }
        Ok(Some(planned))
    }

    /// Returns the condition for the write, or `None` if the key is already in the wanted state, as
    /// after an interrupted restore.
    async fn state_to_replace(
        &self,
        steps: &Steps<'_>,
        past: &Past,
        current: &Current,
    ) -> Result<Option<Unchanged>> {
        if past.action == Action::Forgotten {
            let message = "its oldest entry is a later delete marker, so any version that it had \
                at that time has expired or was deleted for good";
            return Err(S3Error::new(Code::NoSuchVersion, message));
        }
        let key = Key::new(steps, &current.key, &current.entry)?;
        let latest = Latest::of(steps.call.store(), &key.name).await?;
        let latest = latest.ok_or_else(overtaken)?;

        // Whoever asks for one version gets a copy of it, even if it equals the current one.
        let is_chosen = matches!(self.wanted, Wanted::Previous | Wanted::Version { .. });
        let is_done = match &past.source {
            None => latest.is_marker,
            Some(source) => {
                key.head(source.id).await?;
                !is_chosen && !latest.is_marker && key.is_copy(latest.state.version, source).await?
            }
        };
        if is_done {
            return Ok(None);
        }

        let id = latest.state.version;
        let is_seen = match &self.wanted {
            Wanted::Version { latest, .. } => id.to_string() == *latest,
            _ => current.state.is_none_or(|state| state == latest.state),
        };
        if id != current.entry.id || !is_seen {
            return Err(overtaken());
        }
        Ok(Some(latest.state))
    }

    async fn refuse_suspended(&self, steps: &Steps<'_>) -> Result<()> {
        if !self.needs_versioning {
            return Ok(());
        }
        let bucket = steps.call.any_bucket().await?;
        if bucket.versioning != Versioning::Suspended {
            return Ok(());
        }
        // Only a caller that may list the versions learns of the suspension.
        listing::read(steps, &self.scope.prefix, None, 0).await?;
        let name = steps.call.bucket_name()?;
        let message = format!(
            "Versioning is suspended, and {name} keeps no new versions, so a restore could destroy \
             its current objects. Run `kvfs bucket versions {name} on` first."
        );
        Err(S3Error::new(Code::InvalidBucketState, message))
    }
}

impl Past {
    fn size(&self) -> u64 {
        self.source.as_ref().map_or(0, |source| source.size)
    }
}

fn candidate(past: &Past, current: &Current) -> Candidate {
    Candidate {
        key: current.key.clone(),
        key_hex: None,
        bytes: past.size(),
        first: Some(seal(past)),
        last: seal(current),
    }
}

/// Changes one key, unless a client has changed it since the check. That condition makes it safe
/// to try again.
async fn write(steps: &Steps<'_>, past: &Past, current: &Current) -> Result<Outcome> {
    retry(
        || write_once(steps, past, current),
        |error: S3Error, failures| {
            if is_transient(&error) && failures.count < WRITE_ATTEMPTS {
                Ok(WRITE_PAUSE)
            } else {
                Err(error)
            }
        },
    )
    .await
}

async fn write_once(steps: &Steps<'_>, past: &Past, current: &Current) -> Result<Outcome> {
    let key = Key::new(steps, &current.key, &current.entry)?;
    let state = current.state.ok_or_else(token::invalid)?;
    let (written, gaps) = match (&past.source, past.action) {
        (Some(source), _) => key.restore(source, state).await?,
        (None, Action::Delete) => (key.hide(state).await?, Vec::new()),
        (None, _) => return Err(token::invalid()),
    };

    // Without versioning, the write may have replaced a version for good.
    let can_undo = written.id != VersionId::Null;
    let replaced = Past {
        action: match (current.entry.is_marker, written.is_marker) {
            (true, _) => Action::Delete,
            (false, true) => Action::Undelete,
            (false, false) => Action::Revert,
        },
        source: Some(current.entry.clone()).filter(|entry| !entry.is_marker),
        replaced_ms: written.time_ms,
    };
    let written = Current {
        key: current.key.clone(),
        state: Some(Unchanged {
            version: written.id,
            changed_at: None,
        }),
        entry: written,
    };
    Ok(Outcome {
        error: None,
        gaps,
        undo: can_undo.then(|| candidate(&replaced, &written)),
    })
}
