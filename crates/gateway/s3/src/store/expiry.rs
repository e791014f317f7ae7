//! Deletes the versions and uploads that lifecycle rules expire.
//!
//! One gateway does this in a *pass* over all buckets, several times a day, and lists only the
//! prefixes of the rules. The metadata leader chooses that gateway by giving it the *turn*. Another
//! gateway takes over when the chosen gateway's lease ends or its pass fails.
//!
//! After an election, two gateways can find the same object. So each delete
//! names the version that was seen, and changes nothing if there is a newer one. A delete also
//! fails if the bucket's settings have changed since they were read, so a pass ends when the rules
//! are changed.
//!
//! If all versions of a key expire, the current one goes last, and only if the others are gone.
//! Otherwise, an older version that is locked would become the current one.
//!
//! Rules count only the time that is confirmed by *ticks*, the leader's monotonic clock (see
//! [`domain::clock_history`]). So a wrong wall clock, whether of a gateway or of the leader, cannot
//! make them delete early.
//!
//! A *replica* is a version that another site has replicated to this one. Its age counts from its
//! arrival, and not from its creation time. That time comes from the other site, which could use it
//! to make this site delete early.
//!
//! A version that a replication rule has not copied yet is spared until a later pass. The metadata
//! marks the deletes of lifecycle rules as expiries, which replication leaves out, because each
//! site decides for itself how long it keeps its objects.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::Query;
use api::pass::Share;
use api::reads::FoundBucket;
use axum::http::StatusCode;
use bootstrap::audit::{Action, Audit, LogSlot, NamedKey};
use domain::change::site::{SiteChange, SiteStep};
use domain::change::{Change, Outcome};
use domain::clock_history::ClockHistory;
use domain::record::ObjectName;
use domain::version::{Deletion, ListRequest, Listed, MAX_DELETIONS, Origin, VersionId};
use domain::{BucketName, LogPosition, ObjectKey};
use s3_wire::error::{Code, Result};
use s3_wire::settings::lifecycle::{self, Due, Now, Rule, Seen};
use tokio::time::Instant;

use super::attributes::{self, Outline};
use super::{Store, refused, unexpected};
use crate::model::{Bucket, Deleted, Entry, NewMarker, Tags};

/// The number of passes in a day. An object can thus outlive its expiry by up to an hour.
const PASSES: u32 = 24;

/// Maximum number of entries in a page of a list.
const PAGE: usize = 1000;

/// A delete marker from another site stays for this many days, even if it hides nothing. The marker
/// can arrive before an older version whose transfer is slow or has failed, and without the marker
/// that version would become current. The value is a guess at the time that an operator needs to
/// repair a failure.
const LONE_MARKER_DAYS: u64 = 7;

/// Delay before the first pass. It is short, so that a gateway which restarts every hour still
/// applies the rules.
const FIRST_PASS_AFTER: Duration = Duration::from_secs(60);

/// The share of its time that a pass may spend on listing versions and uploads. It sleeps for the
/// rest, to limit the load on the metadata.
const SHARE: Share = Share::percent(20);

/// The result of a pass over all buckets.
#[derive(Debug, Default)]
pub struct RulesApplied {
    /// Number of versions, delete markers and uploads that were read.
    pub listed: usize,
    /// Whether the rules of a bucket have failed.
    pub has_failed: bool,
}

/// A pass over one bucket: the time at which it applies the rules, and its counts of listed and
/// deleted entries.
struct Pass {
    now_ms: u64,
    clock: ClockHistory,
    day_ms: u64,
    audit: Option<Audit>,
    listed: usize,
    versions: usize,
    uploads: usize,
}

impl Pass {
    /// Returns whether the version came from another site in the last [`LONE_MARKER_DAYS`] days.
    fn is_recent_replica(&self, origin: &Origin) -> bool {
        let arrived_ms = self.confirmed(origin.written_at, origin.arrived_ms);
        origin.is_replica && self.now_ms.saturating_sub(arrived_ms) < LONE_MARKER_DAYS * self.day_ms
    }

    /// Returns the time of the commit at `at`, moved later by the part of its age that the ticks do
    /// not confirm. So a jump of the wall clock does not make the commit look older.
    fn confirmed(&self, at: LogPosition, wall_ms: u64) -> u64 {
        wall_ms.saturating_add(self.clock.unconfirmed_ms(at, self.now_ms))
    }
}

/// A version or delete marker, as rules see it.
struct Listing {
    id: VersionId,
    at: LogPosition,
    origin: Origin,
    /// Whether a replication rule has yet to copy the version.
    is_unreplicated: bool,
    /// `None` for a delete marker.
    size: Option<u64>,
    tags: Tags,
}

impl Listing {
    fn deletion(&self, key: &ObjectKey, version: Option<VersionId>) -> Deletion {
        Deletion {
            key: key.clone(),
            version,
            when: Default::default(),
            seen: Some(self.at),
            bypass: false,
        }
    }
}

/// The key whose versions are being listed.
#[derive(Default)]
struct ListedKey {
    name: Vec<u8>,
    /// At most one page of the key's versions.
    versions: Vec<Listing>,
    /// The number of newer versions that were listed before `versions`.
    newer: usize,
    /// If all versions of the key expire, the deletions of the current version, which must come
    /// last.
    last: Vec<Deletion>,
    /// Whether any version listed so far waits for replication.
    has_unreplicated: bool,
}

/// The deletions that a pass has found, and not yet made.
#[derive(Default)]
struct Found {
    first: Vec<Deletion>,
    /// The deletions of current versions. Each must follow all other deletions of its key.
    last: Vec<Deletion>,
    /// The keys that still have a version because its deletion was refused.
    kept: BTreeSet<ObjectKey>,
}

impl Store {
    /// Applies the rules of all buckets until the store is dropped. `day` is the length of a day.
    pub async fn apply_rules(store: Weak<Self>, day: Duration, audit: Option<Audit>) {
        if let Some(store) = store.upgrade() {
            store.set_day(day);
        }
        let ask_every = FIRST_PASS_AFTER.min(day / PASSES);
        let mut pause = ask_every;
        loop {
            tokio::time::sleep(pause).await;
            let Some(store) = store.upgrade() else {
                return;
            };
            // Ask for the turn before each pass, because only the leader's response shows whether a
            // restore of the store has paused the rules.
            if !store.lifecycle_turn(true).await.unwrap_or(false) {
                pause = ask_every;
                continue;
            }

            pause = day / PASSES;
            match store.apply_rules_once(day, &audit).await {
                Ok(applied) if !applied.has_failed => continue,
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(%error, "lifecycle rules were not applied, will retry")
                }
            }
            // Give up the turn, because the cause may be local to this gateway, such as an
            // unwritable audit log. If this request fails, the next failed pass repeats it.
            store.lifecycle_turn(false).await.ok();
        }
    }

    /// Asks for the turn to apply the rules, or gives it up. Returns whether this gateway has it.
    pub async fn lifecycle_turn(&self, is_wanted: bool) -> Result<bool> {
        match self.objects.lease() {
            Some(lease) => self.query(Query::lifecycle_turn(lease, is_wanted)).await,
            None => Ok(false),
        }
    }

    /// Applies the rules of each bucket. An error in one does not affect the others.
    pub async fn apply_rules_once(
        &self,
        day: Duration,
        audit: &Option<Audit>,
    ) -> Result<RulesApplied> {
        self.set_day(day);
        let mut applied = RulesApplied::default();
        let mut page = self.buckets_after(None).await?;
        while !page.is_empty() {
            for found in page
                .iter()
                .filter(|bucket| !Outline::of(bucket).lifecycle.is_empty())
            {
                let mut pass = Pass {
                    clock: self.query(Query::cluster()).await?.clock,
                    now_ms: self.clock.wall_ms(),
                    day_ms: day.as_millis() as u64,
                    audit: audit.clone(),
                    listed: 0,
                    versions: 0,
                    uploads: 0,
                };
                let outcome = self.apply_rules_of(found, &mut pass).await;
                applied.listed += pass.listed;
                applied.has_failed |= outcome.is_err();
                let (bucket, versions, uploads) =
                    (found.name.as_str(), pass.versions, pass.uploads);
                if versions + uploads > 0 {
                    tracing::info!(bucket, versions, uploads, "lifecycle rules deleted objects");
                }
                if let Err(error) = outcome {
                    tracing::warn!(bucket, %error, "lifecycle rules failed, will retry");
                }
            }
            page = self.buckets_after(page.last()).await?;
        }
        Ok(applied)
    }

    /// Returns the current time, for a forecast of what the rules would do.
    pub(crate) fn lifecycle_now(&self) -> Now {
        let ms = self.clock.wall_ms();
        Now {
            ms,
            date_ms: ms,
            day_ms: self.day_ms.load(Ordering::Relaxed),
        }
    }

    fn set_day(&self, day: Duration) {
        self.day_ms.store(day.as_millis() as u64, Ordering::Relaxed);
    }

    /// Commits deletes, and marks them as expiries by a lifecycle rule. Returns a result for each.
    async fn commit_expiry(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        deletions: Vec<Deletion>,
    ) -> Result<Vec<Result<Deleted>>> {
        let change = Change::Site(SiteChange {
            bucket: name.clone(),
            settings: bucket.changed_at,
            step: SiteStep::Expire {
                deletions,
                attributes: attributes::of_marker(NewMarker::default()),
            },
        });
        match self.objects.commit(change).await.map_err(refused)? {
            Outcome::Deleted(results) => Ok(results
                .into_iter()
                .map(|result| result.map_err(|refusal| refused(refusal.into())))
                .collect()),
            other => Err(unexpected(&other)),
        }
    }

    async fn apply_rules_of(&self, found: &FoundBucket, pass: &mut Pass) -> Result<()> {
        let bucket = attributes::bucket(found)?;
        for prefix in prefixes(&bucket.lifecycle, Rule::deletes_versions) {
            self.expire_versions(&found.name, &bucket, prefix, pass)
                .await?;
        }
        for prefix in prefixes(&bucket.lifecycle, |rule| rule.uploads.is_some()) {
            self.expire_uploads(&found.name, &bucket, prefix, pass)
                .await?;
        }
        Ok(())
    }

    async fn expire_versions(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        prefix: &str,
        pass: &mut Pass,
    ) -> Result<()> {
        let mut key = ListedKey::default();
        let mut found = Found::default();
        let mut pages = Pages::new(Listed::Versions, prefix);
        while let Some(entry) = pages.next(self, name).await? {
            pass.listed += 1;
            if entry.name() != key.name {
                found.first.extend(Self::expired(bucket, &mut key, pass));
                found.last.append(&mut key.last);
                key = ListedKey {
                    name: entry.name().to_vec(),
                    ..ListedKey::default()
                };
            } else if key.versions.len() >= PAGE {
                // Keep the last version of the page. Its creation is the moment at which the first
                // version of the next page stopped being current, and that version's age counts
                // from then.
                found.first.extend(Self::expired(bucket, &mut key, pass));
                key.newer += key.versions.drain(..key.versions.len() - 1).count();
            }
            if let Some(mut version) = listing(entry) {
                let changed_at = version.origin.changed_at;
                version.is_unreplicated = self
                    .is_unreplicated(name, bucket, &key.name, changed_at)
                    .await;
                key.has_unreplicated |= version.is_unreplicated;
                key.versions.push(version);
            }
            if found.first.len() + found.last.len() >= PAGE {
                self.delete_found(name, bucket, &mut found, pass).await?;
                found.kept.retain(|kept| kept.as_bytes() == key.name);
            }
        }
        found.first.extend(Self::expired(bucket, &mut key, pass));
        found.last.append(&mut key.last);
        self.delete_found(name, bucket, &mut found, pass).await
    }

    /// Returns the deletions that are due now among the listed versions of a key. Deletions that
    /// must wait for the key's remaining versions go into [`ListedKey::last`].
    fn expired(bucket: &Bucket, listed: &mut ListedKey, pass: &Pass) -> Vec<Deletion> {
        let Ok(key) = ObjectKey::parse(&listed.name) else {
            return Vec::new();
        };
        let versions = &listed.versions;
        let mut due = Self::due(bucket, listed, pass);
        due.retain(|due| match *due {
            Due::Object => !versions[0].is_unreplicated,
            Due::Version(0) if pass.is_recent_replica(&versions[0].origin) => false,
            Due::Version(at) => !versions[at].is_unreplicated,
            Due::AllVersions => !listed.has_unreplicated,
        });
        if listed.has_unreplicated {
            // An earlier page of this key may have decided that all versions expire. Undo that,
            // because one of them still waits for replication.
            listed.last.clear();
        }

        let removal = |version: &Listing| version.deletion(&key, Some(version.id));
        let deletion = |due: &Due| match *due {
            Due::Object => versions[0].deletion(&key, None),
            Due::Version(at) => removal(&versions[at]),
            Due::AllVersions => removal(&versions[0]),
        };
        if due.contains(&Due::AllVersions) {
            // Queue the ordinary expiry of the current version too. If a locked older version
            // prevents the removal, that expiry can still hide the current version behind a delete
            // marker.
            let of_current = due.iter().filter(|due| !matches!(due, Due::Version(_)));
            listed.last = of_current.map(deletion).collect();
        }
        debug_assert!(
            listed.last.is_empty() || !listed.has_unreplicated,
            "a key keeps its versions while one of them waits for replication"
        );
        if listed.last.is_empty() {
            due.iter().map(deletion).collect()
        } else {
            versions.iter().skip(1).map(removal).collect()
        }
    }

    fn due(bucket: &Bucket, listed: &ListedKey, pass: &Pass) -> Vec<Due> {
        let versions = &listed.versions;
        // The age of an old version counts from the creation of the next newer version. But a
        // replica can arrive long after that newer version was created, and would then expire at
        // once. So date each version no earlier than the arrival of any older replica.
        let mut last_arrival_ms = 0;
        let mut rules = bucket.lifecycle.iter();
        let uses_tags = rules.any(|rule| rule.is_enabled && !rule.filter.tags.is_empty());
        let mut seen = Vec::with_capacity(versions.len());
        for version in versions.iter().rev() {
            let own_ms = pass.confirmed(version.origin.written_at, version.origin.arrived_ms);
            if version.origin.is_replica {
                last_arrival_ms = own_ms.max(last_arrival_ms);
            }
            // If a rule filters by tags, a change that another site has made to the version
            // restarts its age too. Otherwise, that site could have the version deleted at once by
            // giving it a tag that the rule matches.
            if let Some((at, merged_ms)) = version.origin.last_merge.filter(|_| uses_tags) {
                last_arrival_ms = pass.confirmed(at, merged_ms).max(last_arrival_ms);
            }
            seen.push(Seen {
                modified_ms: own_ms.max(last_arrival_ms),
                size: version.size,
                tags: &version.tags,
            });
        }
        seen.reverse();

        // A rule's fixed date counts as reached only if the ticks confirm the time since the rule
        // was stored, and the time since the version was stored. Either of the two may have been
        // stored under a wrong clock.
        let stored_at = [
            bucket.lifecycle_at.or(bucket.changed_at),
            versions.first().map(|version| version.origin.written_at),
        ];
        let unconfirmed = stored_at
            .into_iter()
            .flatten()
            .map(|at| pass.clock.unconfirmed_ms(at, pass.now_ms));
        let now = Now {
            ms: pass.now_ms,
            date_ms: pass.now_ms.saturating_sub(unconfirmed.max().unwrap_or(0)),
            day_ms: pass.day_ms,
        };
        lifecycle::due(&bucket.lifecycle, &listed.name, &seen, listed.newer, now)
    }

    async fn delete_found(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        found: &mut Found,
        pass: &mut Pass,
    ) -> Result<()> {
        let Found { first, last, kept } = found;
        kept.extend(self.delete_expired(name, bucket, first, pass).await?);
        debug_assert!(
            first.is_empty(),
            "a current version is deleted only after the older ones"
        );
        last.retain(|deletion| deletion.version.is_none() || !kept.contains(&deletion.key));
        self.delete_expired(name, bucket, last, pass)
            .await
            .map(drop)
    }

    /// Commits the deletions. Returns the keys for which a deletion was refused.
    async fn delete_expired(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        found: &mut Vec<Deletion>,
        pass: &mut Pass,
    ) -> Result<Vec<ObjectKey>> {
        let mut kept = Vec::new();
        debug_assert!(
            found
                .iter()
                .all(|deletion| deletion.seen.is_some() && !deletion.bypass),
            "an expiry names the version that it has seen, and bypasses no lock"
        );
        while !found.is_empty() {
            let first: Vec<Deletion> = found.drain(..found.len().min(MAX_DELETIONS)).collect();
            let keys = first.iter().map(|deletion| NamedKey {
                key: deletion.key.to_string(),
                version: deletion.version.map(|id| id.to_string()),
                error: None,
            });
            let mut keys: Vec<NamedKey> = keys.collect();
            let line = super::reserve_audit_line(pass.audit.as_ref(), &self.clock)?;
            let outcome = self.commit_expiry(name, bucket, first.clone()).await;
            if let Ok(results) = &outcome {
                // A deletion is refused if the version is locked, or if the key has got a newer
                // version since it was listed. Leave such keys to a later pass.
                let refused = first
                    .into_iter()
                    .zip(results)
                    .filter(|outcome| outcome.1.is_err());
                kept.extend(refused.map(|(deletion, _)| deletion.key));
                let mut results = results.iter();
                keys.retain(|_| results.next().is_some_and(Result::is_ok));
                pass.versions += keys.len();
            }
            let action = Action {
                operation: "lifecycle.DeleteObjects",
                bucket: Some(name.to_string()),
                keys,
                ..Action::default()
            };
            record(line.filter(|_| !action.keys.is_empty()), action, outcome)?;
        }
        Ok(kept)
    }

    async fn expire_uploads(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        prefix: &str,
        pass: &mut Pass,
    ) -> Result<()> {
        let mut pages = Pages::new(Listed::Uploads, prefix);
        while let Some(entry) = pages.next(self, name).await? {
            pass.listed += 1;
            let Entry::Upload { key, upload } = entry else {
                continue;
            };
            let at = super::uploads::position(&upload.id)?;
            let (begun_ms, now_ms) = (pass.confirmed(at, upload.begun_ms), pass.now_ms);
            if !lifecycle::aborts(&bucket.lifecycle, &key, begun_ms, now_ms, pass.day_ms) {
                continue;
            }
            let key = ObjectKey::parse(&key).map_err(|_| Code::InternalError)?;
            let name = ObjectName {
                bucket: name.clone(),
                key,
            };
            let action = Action {
                operation: "lifecycle.AbortMultipartUpload",
                bucket: Some(name.bucket.to_string()),
                key: Some(name.key.to_string()),
                ..Action::default()
            };
            let line = super::reserve_audit_line(pass.audit.as_ref(), &self.clock)?;
            let outcome = self.abort(&name, &upload.id, bucket.changed_at).await;
            match record(line, action, outcome) {
                Ok(()) => pass.uploads += 1,
                Err(error) if error.code == Code::NoSuchUpload => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Returns the prefixes of the enabled rules of one kind, except those that a shorter prefix
/// covers.
fn prefixes(rules: &[Rule], is_of_kind: fn(&Rule) -> bool) -> Vec<&str> {
    let rules = rules
        .iter()
        .filter(|rule| rule.is_enabled && is_of_kind(rule));
    let mut prefixes: Vec<_> = rules.map(|rule| rule.filter.prefix.as_str()).collect();
    prefixes.sort_unstable();
    prefixes.dedup_by(|later, kept| later.starts_with(*kept));
    prefixes
}

/// Writes the outcome of a change to its line in the audit log, and returns that outcome.
fn record<T>(line: Option<LogSlot>, mut action: Action, outcome: Result<T>) -> Result<T> {
    if let Some(line) = line {
        let error = outcome.as_ref().err().map(|error| error.code);
        action.error = error.map(Code::name);
        line.write(action, error.map_or(StatusCode::OK, Code::status));
    }
    outcome
}

fn listing(entry: Entry) -> Option<Listing> {
    match entry {
        Entry::Object { object, .. } => Some(Listing {
            id: object.version,
            at: LogPosition(object.number),
            origin: object.origin,
            is_unreplicated: false,
            size: Some(object.size),
            tags: object.attributes.tags,
        }),
        Entry::Marker {
            version,
            number,
            origin,
            ..
        } => Some(Listing {
            id: version,
            at: LogPosition(number),
            origin,
            is_unreplicated: false,
            size: None,
            tags: Vec::new(),
        }),
        Entry::Upload { .. } | Entry::CommonPrefix(_) => None,
    }
}

/// Reads a list page by page.
struct Pages {
    query: ListRequest,
    entries: VecDeque<Entry>,
    more: bool,
}

impl Pages {
    fn new(what: Listed, prefix: &str) -> Self {
        Self {
            query: ListRequest {
                what,
                prefix: prefix.into(),
                delimiter: Vec::new(),
                after: Vec::new(),
                after_place: None,
                limit: PAGE,
            },
            entries: VecDeque::new(),
            more: true,
        }
    }

    async fn next(&mut self, store: &Store, bucket: &BucketName) -> Result<Option<Entry>> {
        if self.entries.is_empty() && self.more {
            let begun = Instant::now();
            let page = store.browse(bucket, &self.query).await?;
            if let Some(last) = page.entries.last() {
                self.query.after = last.name().to_vec();
                self.query.after_place = last.place();
            }
            (self.entries, self.more) = (page.entries.into(), page.more);
            if self.more {
                tokio::time::sleep(SHARE.rest_after(begun.elapsed())).await;
            }
        }
        Ok(self.entries.pop_front())
    }
}
