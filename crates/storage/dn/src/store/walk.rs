//! Walks: passes over a node's files that update its *inventory*, the list of chunks in memory.
//!
//! The first walk after a start is the *listing*. Later *checks* look for lost files. A walk
//! proceeds by *buckets*, the 256 sets of chunks whose ids have the same first byte.
//!
//! A full hard disk has millions of files. Their names take half an hour to read, and their lengths
//! can take a day. So a walk consists of operations of about one seek each, and its caller decides
//! how many run at a time.
//!
//! A large store serves requests during its listing, because a read finds a file by its name. Until
//! a bucket is listed, puts and touches check the disk, and deletes and inventory requests fail
//! with [`ChunkError::Starting`]. The listing only adds missing entries. Overwriting an entry would
//! reset the chunk's *token*, the value that each put changes so that a delete which was planned
//! earlier fails.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::time::Duration;

use api::ChunkError;
use api::pass::{PassKind, Progress};
use domain::ChunkId;
use domain::merkle::BUCKETS;

use super::{FilesStore, Length, OwnFile};
use crate::layout::FileIds;

/// Names that one operation reads.
const NAMES: usize = 64;

/// Maximum number of files in each bucket whose lengths a check reads again. That makes 8,192 for
/// the whole disk.
const MEASURED_FILES: usize = 32;

/// Maximum number of names that checks read per second on average, no matter how often the leader
/// requests an inventory check.
const NAMES_PER_S: usize = 10_000;

/// What a walk reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// All names, to build the inventory.
    Listing,
    /// The lengths that were not read since the start, including those of segments.
    UnreadLengths,
    /// All lengths.
    AllLengths,
    /// All names and the lengths of all segments, to detect lost files. Each check also reads the
    /// lengths of a different subset of the other files.
    Check { turn: usize },
}

/// The position of a walk.
pub(crate) struct Walk {
    pub goal: Goal,
    /// The buckets that are left, including the current one.
    buckets: Range<usize>,
    /// The segments (files that small chunks share) that are left, with their expected lengths.
    segments: Vec<(u32, u64)>,
    stage: Stage,
    /// Whether this is the background walk, whose progress and errors are recorded in `Walks`.
    is_reported: bool,
}

/// The position in a bucket.
#[derive(Default)]
enum Stage {
    #[default]
    Begin,
    Names(FileIds, BTreeSet<ChunkId>),
    Lengths(Vec<ChunkId>),
}

/// What a store remembers of its walks.
#[derive(Default)]
pub(super) struct Walks {
    /// The walk that runs in the background, and its first incomplete bucket.
    running: Option<(Goal, usize)>,
    /// Monotonic time at which that walk, or the last one, has begun.
    begun: Duration,
    /// The error that keeps the walk from completing that bucket.
    failure: Option<ChunkError>,
    checks: usize,
}

impl Walk {
    fn new(goal: Goal, buckets: Range<usize>) -> Self {
        Self {
            goal,
            buckets,
            segments: Vec::new(),
            stage: Stage::Begin,
            is_reported: false,
        }
    }

    pub fn of_bucket(goal: Goal, bucket: u8) -> Self {
        Self::new(goal, bucket.into()..usize::from(bucket) + 1)
    }
}

impl FilesStore {
    /// Returns whether the store has so few files that a request can wait for a whole walk.
    pub(crate) fn is_small(&self) -> bool {
        let state = self.state.lock();
        let files = state.files.len() + self.layout.segments().file_count();
        state.walks.running.is_none() && files < self.small_files
    }

    /// Begins the listing, and continues as long as the store looks small. Ids are hashes, so the
    /// first buckets predict the total number of files.
    pub(super) fn list_if_small(&self) -> Result<(), ChunkError> {
        let mut walk = Walk::new(Goal::Listing, 0..BUCKETS);
        while self.state.lock().files.len() < self.small_files / BUCKETS * (walk.buckets.start + 4)
        {
            if !self.advance(&mut walk)? {
                if self.confirmed_segments().is_some() {
                    self.begin_background_walk(Goal::UnreadLengths, 0);
                }
                return Ok(());
            }
        }
        self.begin_background_walk(Goal::Listing, walk.buckets.start);
        Ok(())
    }

    fn begin_background_walk(&self, goal: Goal, bucket: usize) {
        let walks = &mut self.state.lock().walks;
        walks.running = Some((goal, bucket));
        walks.begun = self.clock.monotonic();
    }

    /// Returns the walk for the next check.
    pub(crate) fn check(&self) -> Result<Walk, ChunkError> {
        let turn = {
            let walks = &mut self.state.lock().walks;
            walks.checks += 1;
            walks.checks
        };
        self.walk_from(Goal::Check { turn }, 0)
    }

    /// Schedules a check as the background walk, unless a walk is running or the last one began too
    /// recently. Returns whether a check was scheduled.
    pub(crate) fn begin_check(&self) -> bool {
        let (now, mut state) = (self.clock.monotonic(), self.state.lock());
        let pause = Duration::from_secs((state.files.len() / NAMES_PER_S) as u64);
        let walks = &mut state.walks;
        let is_due = walks.running.is_none() && now >= walks.begun + pause;
        if is_due {
            walks.checks += 1;
            walks.running = Some((Goal::Check { turn: walks.checks }, 0));
            walks.begun = now;
        }
        is_due
    }

    /// Returns the rest of the walk that should run in the background.
    pub(crate) fn running_walk(&self) -> Option<Walk> {
        let (goal, bucket) = self.state.lock().walks.running?;
        // This cannot fail, because it only reads the index of the segments, which has been in
        // memory since the start.
        let walk = self.walk_from(goal, bucket).ok()?;
        Some(Walk {
            is_reported: true,
            ..walk
        })
    }

    fn walk_from(&self, goal: Goal, bucket: usize) -> Result<Walk, ChunkError> {
        let mut walk = Walk::new(goal, bucket..BUCKETS);
        if let (Goal::Check { .. }, 0) = (goal, bucket) {
            let expected = self.layout.segments().expected_lengths();
            walk.segments = expected.map_err(|error| self.failed(error))?;
        }
        Ok(walk)
    }

    /// Returns the progress of the background walk.
    pub(crate) fn pass(&self) -> Option<(PassKind, Progress)> {
        let walks = &self.state.lock().walks;
        let (goal, bucket) = walks.running?;
        let kind = match goal {
            Goal::Listing => PassKind::Listing,
            Goal::UnreadLengths | Goal::AllLengths => PassKind::Lengths,
            Goal::Check { .. } => PassKind::InventoryCheck,
        };
        let progress = Progress {
            done: bucket as u64,
            total: BUCKETS as u64,
            elapsed_ms: self
                .clock
                .monotonic()
                .saturating_sub(walks.begun)
                .as_millis() as u64,
        };
        Some((kind, progress))
    }

    /// Returns the error that blocks the background walk, if there is one.
    pub(super) fn check_walk(&self) -> Result<(), ChunkError> {
        self.state.lock().walks.failure.clone().map_or(Ok(()), Err)
    }

    /// Fails unless the inventory is complete up to this bucket.
    pub(crate) fn check_listed(&self, bucket: u8) -> Result<(), ChunkError> {
        self.identity()?;
        match self.pass() {
            Some((PassKind::Listing, progress)) if progress.done <= bucket.into() => {
                Err(ChunkError::Starting { progress })
            }
            _ => Ok(()),
        }
    }

    /// Runs one operation of a walk. Returns whether there are more.
    pub(crate) fn advance(&self, walk: &mut Walk) -> Result<bool, ChunkError> {
        let is_complete = self.operate(walk).inspect_err(|error| {
            if walk.is_reported {
                self.state.lock().walks.failure = Some(error.clone());
            }
        })?;
        walk.buckets.start += usize::from(is_complete);

        if is_complete && walk.is_reported {
            let walks = &mut self.state.lock().walks;
            walks.failure = None;
            walks.running = match walk.goal {
                goal if !walk.buckets.is_empty() => Some((goal, walk.buckets.start)),
                Goal::Listing => {
                    walks.begun = self.clock.monotonic();
                    Some((Goal::UnreadLengths, 0))
                }
                _ => None,
            };
        }
        Ok(!walk.buckets.is_empty())
    }

    /// Returns whether the operation has completed a bucket.
    fn operate(&self, walk: &mut Walk) -> Result<bool, ChunkError> {
        let failed = |error| self.failed(error);
        if let Some((segment, expected)) = walk.segments.pop() {
            let lost = self.layout.segments().forget_cut_off(segment, expected);
            self.note_lost(lost.map_err(failed)?);
            return Ok(false);
        }

        let (goal, bucket) = (walk.goal, walk.buckets.start as u8);
        walk.stage = match (std::mem::take(&mut walk.stage), goal) {
            (Stage::Begin, Goal::Listing | Goal::Check { .. }) => {
                let names = self.layout.files(bucket).map_err(failed)?;
                if walk.is_reported {
                    self.layout.check_mounted().map_err(failed)?;
                }
                Stage::Names(names, BTreeSet::new())
            }
            (Stage::Begin, _) => Stage::Lengths(self.to_measure(goal, bucket, &BTreeSet::new())),
            (Stage::Names(mut names, mut found), _) => {
                let ids: io::Result<Vec<_>> = names.by_ref().take(NAMES).collect();
                let ids = ids.map_err(failed)?;
                // Only the listing adds files to the inventory, because the start has synced them.
                // A file that a check finds may belong to an unfinished put, and may not be durable
                // yet.
                match goal {
                    Goal::Listing => self.merge(&ids),
                    _ => found.extend(&ids),
                }
                match ids.len() {
                    NAMES => Stage::Names(names, found),
                    _ => Stage::Lengths(self.to_measure(goal, bucket, &found)),
                }
            }
            (Stage::Lengths(mut ids), _) => {
                let Some(id) = ids.pop() else {
                    return Ok(true);
                };
                self.measure(id)?;
                Stage::Lengths(ids)
            }
        };
        Ok(false)
    }

    /// Returns how many segments had their lengths read since the start. `None` once all had.
    pub(crate) fn confirmed_segments(&self) -> Option<Progress> {
        self.layout.segments().confirmed()
    }

    /// Reads the length of a segment that the start has left unread. Returns `false` if there is
    /// none.
    pub(crate) fn confirm_next_segment(&self) -> Result<bool, ChunkError> {
        let lost = self.layout.segments().confirm_next();
        let lost = lost.map_err(|error| self.failed(error))?;
        self.note_lost(lost.unwrap_or(0));
        Ok(lost.is_some())
    }

    /// Invalidates the Merkle tree if the index of the segments has lost chunks.
    fn note_lost(&self, chunks: usize) {
        if chunks > 0 {
            self.state.lock().buckets.fill(None);
        }
    }

    /// Adds the files in `ids` that the inventory does not have yet.
    pub(super) fn merge(&self, ids: &[ChunkId]) {
        let mut state = self.state.lock();
        for id in ids {
            // Skip a stale file whose chunk has since been written to a segment.
            if state.files.get(id).is_none() && !self.is_in_segment(id) {
                state.files.insert(*id, OwnFile::default());
            }
        }
    }

    /// Returns the files of a bucket whose lengths a walk must read. `found` has the names that a
    /// check has read from the directory.
    fn to_measure(&self, goal: Goal, bucket: u8, found: &BTreeSet<ChunkId>) -> Vec<ChunkId> {
        let files: Vec<_> = self.state.lock().files.bucket(bucket).copied().collect();
        let turns = files.len().div_ceil(MEASURED_FILES);
        let is_due = |(nth, (id, file)): &(usize, (ChunkId, OwnFile))| match (goal, file.length) {
            (Goal::Listing, _) => false,
            (Goal::AllLengths, _) | (_, Length::Unread) => true,
            (Goal::UnreadLengths, _) => false,
            (Goal::Check { .. }, Length::Absent) => found.contains(id),
            // A file that was not found may have been created after the directory was read, so look
            // at it again.
            (Goal::Check { turn }, _) => {
                !found.contains(id) || nth / MEASURED_FILES == turn % turns
            }
        };
        let due = files.into_iter().enumerate().filter(is_due);
        let mut ids: Vec<_> = due.map(|(_, (id, _))| id).collect();
        if goal != Goal::Listing {
            ids.extend(self.layout.segments().unconfirmed(bucket));
        }
        ids
    }

    /// Returns the length of a chunk as it is on the disk, and remembers it.
    pub(super) fn measure(&self, id: ChunkId) -> Result<Option<u64>, ChunkError> {
        let lost = self.layout.segments().confirm(&id);
        self.note_lost(lost.map_err(|error| self.failed(error))?);
        let draws = self.state.lock().draws;
        let length = self.layout.length(id).map_err(|error| self.failed(error))?;
        // If a put has run in the meantime, keep its length, which is newer.
        if let Some(file) = self.state.lock().files.get_mut(&id)
            && file.draw <= draws
        {
            file.length = length.map_or(Length::Absent, Length::of);
        }
        Ok(length)
    }
}
