//! The restore points and check records in a backup target.
//!
//! A *check record* holds the result of a check or a decision to delete something. Chunks are
//! stored in files called *packs*. Each point has *lists* of the chunks that it needs, and can
//! continue the lists of an earlier point, its *base*. A point is *forgotten* once an operator has
//! given it up.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use admin_api::AdminError;
use anyhow::{Result, ensure};
use domain::ChunkId;
use domain::level::LEVEL;
use futures_util::{StreamExt, TryStreamExt, stream};
use platform::retry::retry;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cache::Cache;
use crate::calendar::Calendar;
use crate::context::Context;
use crate::format::{
    CHECK_RECORDS_FOLDER, CheckRecord, DOCUMENT_AAD, FileName, MAX_RECORD_BYTES, PACKS_FOLDER,
    POINTS_FOLDER, Point, listed_ids,
};
use crate::keys::{self, TargetKey};
use crate::numbers::NumberSet;
use crate::packs::{self, CONCURRENT_SMALL_READS, PackFiles, Packs};
use crate::reserve;
use crate::target::TargetLock;
use crate::write_turns::WriteTurns;

/// Maximum wait for the lock of the target. A backup run holds the lock only while it writes one
/// small file.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_PAUSE: Duration = Duration::from_millis(100);

/// Upper limit for a point number that the store reports. One point a minute reaches it after 1,900
/// years.
const MAX_REPORTED_POINT_NUMBER: u64 = 1_000_000_000;

/// Maximum number of ranges of missing files that are named.
const MAX_NAMED_GAPS: usize = 100;

/// Number of restore points from which on a cache saves enough requests to be worth its files.
const MIN_POINTS_FOR_CACHE: usize = 32;

/// Maximum size of the cache. It holds a month with one restore point a minute.
const CACHE_BYTES: u64 = 1 << 30;

/// A target counts as large from this many times [`Context::buffer_bytes`] on, which is usually 512
/// MiB. The indexes of a smaller target take less than a second to read.
const LARGE_TARGET_FACTOR: u64 = 32;

/// An open target.
pub struct Repository {
    pub(crate) context: Context,
    pub(crate) key: TargetKey,
    cache: Option<Arc<Cache>>,
    /// The points that have not expired. Their large field `metadata_backup_hex` is left empty.
    pub points: BTreeMap<FileName, Point>,
    /// The forgotten points whose files still exist. Other points may continue their lists.
    pub(crate) forgotten: BTreeMap<FileName, Point>,
    pub(crate) records: BTreeMap<FileName, CheckRecord>,
    /// All files of restore points and check records with their sizes, including damaged files.
    pub(crate) point_files: BTreeMap<FileName, u64>,
    pub(crate) check_record_files: BTreeMap<FileName, u64>,
    /// The number of the newest point, according to the store.
    last_point_seen_by_store: u64,
    /// A maintenance shares this with the backup runs beside it. Otherwise it has no effect.
    pub(crate) turns: Arc<WriteTurns>,
}

/// The file with this path cannot be read, although the target is reachable.
#[derive(Debug, thiserror::Error)]
#[error("{0} is missing or damaged")]
pub(crate) struct DamagedFile(String);

/// The state of the chunks that a point and its bases list, from good to bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChunkListState {
    Intact,
    /// Some chunks are only in packs that are damaged or marked for deletion, but can still be
    /// read.
    AtRisk,
    Lost,
    /// A list or a base is lost.
    Unknown,
    /// A list or a base is lost, and so are chunks of the remaining lists.
    UnknownAndLost,
}

impl ChunkListState {
    /// Returns whether all lists could be read.
    pub fn is_known(self) -> bool {
        self < Self::Unknown
    }

    pub fn has_losses(self) -> bool {
        matches!(self, Self::Lost | Self::UnknownAndLost)
    }

    /// Returns the state of two sets of lists together.
    fn and(self, other: Self) -> Self {
        match (self.min(other), self.max(other)) {
            (Self::Lost, Self::Unknown) => Self::UnknownAndLost,
            (_, worse) => worse,
        }
    }
}

impl Repository {
    /// Reads the points of an existing target.
    pub async fn open(context: Context) -> Result<Self> {
        Self::open_with_cache(context, None).await
    }

    /// Like [`Self::open`], but keeps copies of small records in the directory `cache`, and reads
    /// them from there. A copy hides later damage to its original, so this only suits a
    /// [`Catalog`](crate::Catalog).
    pub async fn open_with_cache(context: Context, cache: Option<PathBuf>) -> Result<Self> {
        let empty = || AdminError::NotFound("the target has no backup; is it mounted?".into());
        let key = TargetKey::find(&context).await?.ok_or_else(empty)?;
        let mut opened_cache = None;
        if let Some(dir) = cache
            && context.list(POINTS_FOLDER).await?.len() >= MIN_POINTS_FOR_CACHE
        {
            // Without the cache, the command only takes longer.
            opened_cache = Cache::open(context.disk.clone(), dir, CACHE_BYTES)
                .ok()
                .map(Arc::new);
        }
        Self::load(context, key, opened_cache).await
    }

    pub(crate) async fn with_key(context: Context, key: TargetKey) -> Result<Self> {
        Self::load(context, key, None).await
    }

    async fn load(context: Context, key: TargetKey, cache: Option<Arc<Cache>>) -> Result<Self> {
        let mut repository = Self {
            context,
            key,
            cache,
            points: BTreeMap::new(),
            forgotten: BTreeMap::new(),
            records: BTreeMap::new(),
            point_files: BTreeMap::new(),
            check_record_files: BTreeMap::new(),
            last_point_seen_by_store: 0,
            turns: Arc::default(),
        };
        repository.refresh().await?;
        Ok(repository)
    }

    /// Returns a second view of the target, for which the keys and all points and records are read
    /// again.
    pub(crate) fn open_again(&self) -> impl Future<Output = Result<Self>> + use<> {
        let context = self.context.clone();
        let last_point_seen_by_store = self.last_point_seen_by_store;
        async move {
            Ok(Self {
                last_point_seen_by_store,
                ..Self::open(context).await?
            })
        }
    }

    /// Lists the points and records, and reads the new ones. Returns whether there were any.
    pub(crate) async fn refresh(&mut self) -> Result<bool> {
        // List the records before the points, so that each point that a record names is in the list
        // of points.
        let check_record_files = packs::list(&self.context, CHECK_RECORDS_FOLDER).await?;
        let point_files = packs::list(&self.context, POINTS_FOLDER).await?;

        let mut new_check_records = check_record_files.clone();
        new_check_records.retain(|name, _| !self.check_record_files.contains_key(name));
        let records = self
            .read_all(
                CHECK_RECORDS_FOLDER,
                &new_check_records,
                |record: CheckRecord| record,
            )
            .await?;
        self.records.extend(records);
        self.records
            .retain(|name, _| check_record_files.contains_key(name));
        self.check_record_files = check_record_files;

        let decisions = self.next_check_record();
        let mut new_points = point_files.clone();
        new_points.retain(|name, _| {
            !self.point_files.contains_key(name) && !decisions.has_expired(name.number)
        });
        let without_backup = |point| Point {
            metadata_backup_hex: String::new(),
            ..point
        };
        let points = self
            .read_all(POINTS_FOLDER, &new_points, without_backup)
            .await?;
        self.points.extend(points);
        self.point_files = point_files;
        self.remove_unavailable_points();
        Ok(!new_check_records.is_empty() || !new_points.is_empty())
    }

    /// Removes the points from [`Self::points`] that have expired, were forgotten or have no file.
    fn remove_unavailable_points(&mut self) {
        let decisions = self.next_check_record();
        for name in &decisions.forgotten_points {
            self.forgotten.extend(self.points.remove_entry(name));
        }
        for points in [&mut self.points, &mut self.forgotten] {
            points.retain(|name, _| {
                !decisions.has_expired(name.number) && self.point_files.contains_key(name)
            });
        }
    }

    /// Records that the store has seen a point with this number. Returns `true` if the target has
    /// no trace of that point. The point then counts as missing, and its number is not used again.
    pub(crate) fn expect_point(&mut self, number: u64) -> bool {
        let is_unknown = number >= self.next_point_number();
        // A compromised store must not be able to exhaust the point numbers.
        self.last_point_seen_by_store = number.min(MAX_REPORTED_POINT_NUMBER);
        is_unknown
    }

    /// Takes the lock of the target, if it has one.
    pub(crate) async fn lock(&self) -> Result<Option<TargetLock>> {
        let attempt = || self.context.target.lock();
        retry(attempt, |error, failures| {
            let is_within_timeout = failures.elapsed < LOCK_TIMEOUT;
            if is_within_timeout {
                Ok(LOCK_PAUSE)
            } else {
                Err(error)
            }
        })
        .await
    }

    /// Returns whether the last check of a point has passed. `None` if it had none.
    pub(crate) fn has_passed_check(&self, point: FileName) -> Option<bool> {
        let last = self
            .records
            .values()
            .rfind(|record| record.checked_point == Some(point));
        last.map(|record| record.failure.is_none())
    }

    pub(crate) fn last_check(&self) -> Option<&CheckRecord> {
        self.records
            .values()
            .rfind(|record| record.checked_point.is_some())
    }

    /// Returns the damage that the last check has found.
    pub fn last_damage(&self) -> Option<&str> {
        self.last_check()?.problem.as_deref()
    }

    /// Returns the bytes of all packs.
    pub async fn size(&self) -> Result<u64> {
        Ok(packs::list(&self.context, PACKS_FOLDER)
            .await?
            .values()
            .sum())
    }

    /// Names the files of keys, points and check records that are damaged or missing.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = self.describe_newly_lost_check_records();
        let used_key_ids: BTreeSet<_> = self.points.values().map(|point| &point.key_id).collect();
        let given_key_ids: BTreeSet<_> = self.context.keys.iter().map(|key| key.id()).collect();
        let bad_key_ids = given_key_ids
            .iter()
            .filter(|id| used_key_ids.contains(id) && !self.key.stored_key_ids.contains(id));
        problems.extend(bad_key_ids.map(|id| format!("{} is missing or damaged", keys::path(id))));
        problems.extend(self.describe_lost_points());
        problems
    }

    /// Names the check records that were lost since the last check. Each record repeats the
    /// decisions of the earlier ones, so such a loss needs no action, and is reported only once.
    fn describe_newly_lost_check_records(&self) -> Vec<String> {
        let reported = self
            .last_check()
            .map(|record| record.lost_check_records.clone())
            .unwrap_or_default();
        let lost = self.lost_check_records();
        let new = lost.ranges().flat_map(|range| reported.gaps(range));
        new.take(MAX_NAMED_GAPS)
            .map(|gap| describe_gap(CHECK_RECORDS_FOLDER, &gap) + " or damaged")
            .collect()
    }

    /// Returns the numbers of the records that are damaged or missing.
    pub(crate) fn lost_check_records(&self) -> NumberSet {
        let intact = NumberSet::of(self.records.keys().map(|name| name.number));
        NumberSet::from_iter(
            intact
                .gaps(self.next_check_record().first_check_record..self.next_check_record_number()),
        )
    }

    /// Names the points whose files are damaged or missing.
    pub(crate) fn describe_lost_points(&self) -> Vec<String> {
        let mut damaged = self.expected_point_files();
        damaged.retain(|name| !self.points.contains_key(name));
        let damaged = damaged.iter().map(|name| {
            (
                format!("{} is damaged", name.path(POINTS_FOLDER)),
                name.id(),
            )
        });
        let missing = self.missing_points().into_iter().take(MAX_NAMED_GAPS);
        let missing =
            missing.map(|gap| (describe_gap(POINTS_FOLDER, &gap), format!("p{}", gap.start)));
        let lost = damaged.chain(missing);
        lost.map(|(text, id)| format!("{text}. {}", forget_advice(&id)))
            .collect()
    }

    /// Returns the files of the points that have neither expired nor been forgotten.
    pub(crate) fn expected_point_files(&self) -> Vec<FileName> {
        let decisions = self.next_check_record();
        let mut names = Vec::from_iter(self.point_files.keys().copied());
        names.retain(|name| {
            !decisions.has_expired(name.number) && !decisions.forgotten_points.contains(name)
        });
        names
    }

    /// Returns the numbers of the points whose files have vanished.
    pub(crate) fn missing_points(&self) -> Vec<Range<u64>> {
        let decisions = self.next_check_record();
        let known = self.point_files.keys().chain(&decisions.forgotten_points);
        let known =
            NumberSet::of(known.map(|name| name.number)).with(decisions.expired_points.ranges());
        known.gaps(decisions.first_point..self.next_point_number())
    }

    /// Returns the packs that are marked for deletion, each with the time of its mark.
    pub(crate) fn marked_for_deletion(&self) -> BTreeMap<FileName, u64> {
        let records = self.records.values();
        records
            .flat_map(|record| {
                record
                    .marked_for_deletion
                    .iter()
                    .map(|name| (*name, record.time_ms))
            })
            .collect()
    }

    pub(crate) async fn packs(&self) -> Result<Packs> {
        Packs::load(self.pack_files(), &self.marked_for_deletion()).await
    }

    /// Returns the packs of a large target without their indexes, if the newest point and its bases
    /// have exactly the packs that they had when that point was added.
    pub(crate) async fn unchanged_packs(&self) -> Result<Option<Packs>> {
        let Some((&name, newest)) = self.points.last_key_value() else {
            return Ok(None);
        };
        let oldest = self.point_or_forgotten(&self.chain(name)[0]);
        if oldest.is_none_or(|point| point.base.is_some()) {
            return Ok(None);
        }
        let packs = Packs::unindexed(self.pack_files(), &self.marked_for_deletion()).await?;
        let is_large =
            packs.total_bytes() >= LARGE_TARGET_FACTOR * self.context.buffer_bytes as u64;
        let is_unchanged = newest.packs_checksum == Some(packs.checksum());
        Ok((is_large && is_unchanged).then_some(packs))
    }

    fn pack_files(&self) -> PackFiles {
        PackFiles::new(self.context.clone(), self.key.clone(), self.cache.clone())
    }

    /// Returns `false` if another process has added a point, checked or pruned, or if the target's
    /// path now leads to another target.
    pub(crate) async fn is_current(&self) -> Result<bool> {
        if !self.is_same_target().await? {
            return Ok(false);
        }
        let next = format!("{:010}-", self.next_point_number());
        let foreign = self.context.target.find(POINTS_FOLDER, &next).await?;
        let has_foreign = foreign.iter().any(|path| FileName::of_path(path).is_some());
        Ok(!has_foreign && self.has_same_check_records().await?)
    }

    /// Returns whether the target's path still leads to the known keys and the newest known point.
    pub(crate) async fn is_same_target(&self) -> Result<bool> {
        let newest = self
            .points
            .keys()
            .next_back()
            .map(|name| name.path(POINTS_FOLDER));
        for path in self
            .key
            .stored_key_ids
            .iter()
            .map(|id| keys::path(id))
            .chain(newest)
        {
            if self.context.target.get(&path, 0..1).await?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns `false` if another process has checked, pruned or forgotten something.
    pub(crate) async fn has_same_check_records(&self) -> Result<bool> {
        Ok(packs::list(&self.context, CHECK_RECORDS_FOLDER).await? == self.check_record_files)
    }

    pub(crate) fn next_point_number(&self) -> u64 {
        let recorded = self.records.values().flat_map(|record| {
            let checked = record.checked_point.map_or(0, |name| name.number);
            [
                checked,
                record.last_point,
                record.first_point.saturating_sub(1),
            ]
        });
        let listed = self.point_files.keys().next_back().map(|name| name.number);
        recorded
            .chain(listed)
            .fold(self.last_point_seen_by_store, u64::max)
            .saturating_add(1)
    }

    pub(crate) fn next_check_record_number(&self) -> u64 {
        let named = self.points.values().map(|point| point.last_check_record);
        let last = self
            .check_record_files
            .keys()
            .map(|name| name.number)
            .chain(named)
            .max();
        last.unwrap_or(0).saturating_add(1)
    }

    /// Returns a new check record that repeats all earlier expiry decisions, so that older records
    /// can be deleted.
    pub(crate) fn next_check_record(&self) -> CheckRecord {
        let highest = |field: fn(&CheckRecord) -> u64| self.records.values().map(field).max();
        let records = || self.records.values();
        let newest = self.points.values().next_back();
        let copied = newest.map(|point| (point.calendar, point.calendar_changes));
        let calendars = copied
            .into_iter()
            .chain(records().map(|record| (record.calendar, record.calendar_changes)));
        let (calendar, calendar_changes) = calendars
            .max_by_key(|(_, changes)| *changes)
            .unwrap_or_default();
        let mut next = CheckRecord {
            time_ms: self.context.clock.wall_ms(),
            retention_boundary: highest(|record| record.retention_boundary).unwrap_or(0),
            first_point: highest(|record| record.first_point).unwrap_or(1),
            first_check_record: highest(|record| record.first_check_record).unwrap_or(1),
            last_point: self.next_point_number() - 1,
            expired_points: records()
                .flat_map(|record| record.expired_points.ranges())
                .collect(),
            calendar,
            calendar_changes,
            ..CheckRecord::default()
        };
        let forgotten = records()
            .flat_map(|record| &record.forgotten_points)
            .copied();
        next.forgotten_points = forgotten
            .filter(|name| !next.has_expired(name.number))
            .collect();
        next
    }

    pub(crate) async fn add_check_record(&mut self, record: CheckRecord) -> Result<()> {
        let turns = self.turns.clone();
        let _turn = turns.take().await;
        let (name, size) = self
            .write(
                CHECK_RECORDS_FOLDER,
                self.next_check_record_number(),
                &record,
            )
            .await?;
        self.check_record_files.insert(name, size);
        self.records.insert(name, record);
        self.remove_unavailable_points();
        Ok(())
    }

    /// Records how many daily, weekly and monthly points the target keeps, if that has changed.
    pub(crate) async fn set_calendar(&mut self, calendar: Calendar) -> Result<()> {
        let mut record = self.next_check_record();
        if record.calendar == calendar {
            return Ok(());
        }
        record.calendar = calendar;
        record.calendar_changes += 1;
        self.add_check_record(record).await
    }

    pub(crate) async fn add_point(&mut self, mut point: Point) -> Result<FileName> {
        let (name, size) = self
            .write(POINTS_FOLDER, self.next_point_number(), &point)
            .await?;
        point.metadata_backup_hex = String::new();
        self.point_files.insert(name, size);
        self.points.insert(name, point);
        Ok(name)
    }

    /// Reads all fields of a point.
    pub(crate) async fn read_full_point(&self, name: FileName) -> Result<Point> {
        let size = self.point_files.get(&name).copied().unwrap_or(0);
        let point = self.read::<Point>(&name.path(POINTS_FOLDER), size).await?;
        let point = point.ok_or_else(|| DamagedFile(name.path(POINTS_FOLDER)))?;
        ensure!(
            point.level <= LEVEL && point.backup().is_some(),
            newer_release_error(&name.path(POINTS_FOLDER))
        );
        Ok(point)
    }

    /// Returns a point, also if it is forgotten and only serves as a base.
    fn point_or_forgotten(&self, name: &FileName) -> Option<&Point> {
        self.points.get(name).or_else(|| self.forgotten.get(name))
    }

    /// Returns a point and its bases as far as they exist, oldest first.
    pub(crate) fn chain(&self, newest: FileName) -> Vec<FileName> {
        self.points_with_bases(&[newest]).into_keys().collect()
    }

    pub(crate) fn points_with_bases(&self, names: &[FileName]) -> BTreeMap<FileName, &Point> {
        let mut points = BTreeMap::new();
        let mut pending = names.to_vec();
        while let Some(name) = pending.pop() {
            if let Some(point) = self.point_or_forgotten(&name)
                && points.insert(name, point).is_none()
            {
                pending.extend(point.base);
            }
        }
        points
    }

    /// Marks as needed exactly those chunks that these points and their bases list.
    pub(crate) async fn mark_listed_chunks(
        &self,
        packs: &Packs,
        names: &[FileName],
    ) -> Result<BTreeMap<FileName, ChunkListState>> {
        packs.index.clear_marks();
        let points = self.points_with_bases(names);
        let own_states = stream::iter(points.values()).map(|point| mark_lists(packs, point));
        let mut own_states = own_states
            .buffered(CONCURRENT_SMALL_READS)
            .zip(stream::iter(&points));
        let mut states = BTreeMap::new();
        while let Some((state, (name, point))) = own_states.next().await {
            let of_base = |base| {
                states
                    .get(&base)
                    .copied()
                    .unwrap_or(ChunkListState::Unknown)
            };
            let inherited = point.base.map_or(ChunkListState::Intact, of_base);
            states.insert(*name, inherited.and(state?));
            self.context.show_progress(format!(
                "reading lists: {} of {}",
                states.len(),
                points.len()
            ));
        }
        Ok(states)
    }

    async fn write(
        &self,
        folder: &str,
        number: u64,
        value: &impl Serialize,
    ) -> Result<(FileName, u64)> {
        let name = FileName {
            number,
            random: self.context.entropy.u128(),
        };
        let path = name.path(folder);
        let file = self.key.cipher(&path).seal_document(value);
        let size = file.len() as u64;
        let is_valid = size <= MAX_RECORD_BYTES && FileName::of_path(&path).is_some();
        ensure!(is_valid, "{path} would exceed the limits of the format");
        if folder == CHECK_RECORDS_FOLDER {
            reserve::put_record(&self.context, &path, file).await?;
        } else {
            self.context.target.put(&path, file).await?;
        }
        Ok((name, size))
    }

    async fn read<T: DeserializeOwned>(&self, path: &str, size: u64) -> Result<Option<T>> {
        if !(1..=MAX_RECORD_BYTES).contains(&size) {
            return Ok(None);
        }
        let cipher = self.key.cipher(path);
        let cached = self.cache.as_ref().and_then(|cache| cache.get(path, size));
        let mut json = cached.and_then(|file| cipher.open(DOCUMENT_AAD, 0, &file));
        if json.is_none()
            && let Some(file) = self.context.read(path, 0..size).await?
        {
            json = cipher.open(DOCUMENT_AAD, 0, &file);
            if let Some(cache) = self.cache.as_ref().filter(|_| json.is_some()) {
                cache.put(path, size, &file);
            }
        }
        // The content has passed authentication. So a parse error does not mean damage, but a newer
        // format.
        let parsed = json.map(|json| serde_json::from_slice(&json)).transpose();
        Ok(parsed.map_err(|_| newer_release_error(path))?)
    }

    async fn read_all<T: DeserializeOwned>(
        &self,
        folder: &str,
        files: &BTreeMap<FileName, u64>,
        trim_fields: fn(T) -> T,
    ) -> Result<BTreeMap<FileName, T>> {
        let reads = stream::iter(files.iter().enumerate()).map(async |(nth, (name, size))| {
            self.context
                .show_progress(format!("reading {folder}: {nth} of {}", files.len()));
            let read = self.read(&name.path(folder), *size).await?;
            anyhow::Ok(read.map(|value| (*name, trim_fields(value))))
        });
        let all: Vec<_> = reads.buffered(CONCURRENT_SMALL_READS).try_collect().await?;
        Ok(all.into_iter().flatten().collect())
    }
}

/// Returns the sentence that tells the operator how to end the warning about a damaged point.
pub(crate) fn forget_advice(id: &str) -> String {
    format!("To give it up, run `kvfs backup forget TARGET --at {id}`")
}

/// Returns the error for a file or a point that this program is too old to read.
pub(crate) fn newer_release_error(path: &str) -> AdminError {
    AdminError::Refused(format!(
        "{path} is intact, but comes from a newer release of kvfs: upgrade this program"
    ))
}

async fn mark_lists(packs: &Packs, point: &Point) -> Result<ChunkListState> {
    let mut state = ChunkListState::Intact;
    for text in &point.chunk_lists {
        let list_id: ChunkId = text.parse()?;
        let Some(list) = packs.read_list(&list_id).await? else {
            state = state.and(ChunkListState::Unknown);
            continue;
        };
        for id in listed_ids(&list).chain([list_id]) {
            packs.index.mark_needed(&id)?;
            if !state.has_losses() && !packs.has_usable_copy(&id)? {
                let is_readable = packs.is_restorable(&id).await?;
                state = state.and(if is_readable {
                    ChunkListState::AtRisk
                } else {
                    ChunkListState::Lost
                });
            }
        }
    }
    Ok(state)
}

fn describe_gap(folder: &str, gap: &Range<u64>) -> String {
    match gap.end - gap.start {
        1 => format!("{folder}/{:010}-* is missing", gap.start),
        count => format!(
            "a series of {count} files from {folder}/{:010}-* on is missing",
            gap.start
        ),
    }
}
