//! Forks. A fork is a new bucket with the objects that a source bucket had at an earlier point. It
//! relies on the source's *history*: its numbered list of changes (its *feed*), together with the
//! objects that they have replaced.
//!
//! Each object of the fork only adds a reference to the stored content of an existing object, so no
//! data moves, and neither bucket depends on the other. The source accepts writes during all three
//! steps:
//!
//! 1. *Share* the source's current objects, some keys in each command. Because of concurrent
//!    writes, the result is not yet a consistent snapshot.
//! 2. *Undo* in the fork each change between the *fork point* (the earlier point that was asked
//!    for) and the end of step 1, newest first. Each changed key ends with the state before its
//!    first change.
//! 3. *Open* the fork. Only now does the bucket exist. Until then, its name is reserved.
//!
//! Example: `a` is 1 at the fork point, and clients then write 2 and 3. Step 1 may find any of
//! these values. The first change has replaced 1, so step 2 ends with 1.
//!
//! A fork costs one new row for each object, and one read for each change. If it cannot reproduce
//! the fork point exactly, for example because a change has expired, it fails and removes its rows.
//! All progress is in the tables, so any leader can continue.

mod private;
mod steps;

use domain::change::Refusal;
use domain::feed::{Cursor, Problem, Start};
use domain::level::FORK_LEVEL;
use domain::usage::Usage;
use domain::{BucketName, LogPosition};
use serde::{Deserialize, Serialize};

pub use self::private::{private_attributes, private_settings};
use crate::command::{ForkStep, Reply};
use crate::machine::{self, CommandError, Machine, decode};
use crate::tables::{StorageError, Table, Tables};
use crate::{feed, keys};

/// Maximum number of forks with a row, which includes ended forks whose result is still kept. The
/// limit exists because the leader reads all rows for each step.
const MAX_FORKS: usize = 256;

/// The progress or the result of a fork.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForkRow {
    /// The log position at which the fork began.
    pub id: LogPosition,
    /// The bucket that is forked.
    pub source: BucketName,
    /// The new bucket.
    pub target: BucketName,
    /// The fork point as the request has specified it.
    pub start: Option<Start>,
    /// The fork point as a position in the source's feed.
    pub place: Cursor,
    /// Whether the source has a feed only because of forks.
    pub owns_feed: bool,
    /// The usage of the objects that the target has so far.
    pub usage: Usage,
    /// The next step.
    pub phase: Phase,
}

/// The state of a fork.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Step 1 continues at this key of the source's rows in the table `objects`.
    Sharing(Vec<u8>),
    /// The changes up to this number are not undone yet.
    Undoing(u64),
    /// The fork is complete, and the new bucket exists.
    Done,
    /// The fork has failed for this reason, and its rows are being removed.
    Removing(String),
    /// The fork has failed for this reason, and the target's name is free again.
    Failed(String),
}

impl ForkRow {
    /// Returns whether the fork needs no further step.
    pub fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Done | Phase::Failed(_))
    }

    /// Returns whether the fork still reads its source.
    pub fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Sharing(_) | Phase::Undoing(_))
    }
}

/// Returns the last fork with this target, if its result is still kept.
pub fn of_target(
    tables: &dyn Tables,
    target: &BucketName,
) -> Result<Option<ForkRow>, StorageError> {
    machine::get(tables, Table::Cluster, &keys::fork(target))
}

/// Returns all forks, by target.
pub fn all(tables: &dyn Tables) -> Result<Vec<ForkRow>, StorageError> {
    let rows = machine::scan_prefix(tables, Table::Cluster, keys::FORKS, usize::MAX)?;
    rows.iter()
        .map(|(_, value)| decode(Table::Cluster, value))
        .collect()
}

/// Returns whether a name belongs to an unfinished fork, whose objects no client may see.
pub fn is_reserved(tables: &dyn Tables, bucket: &BucketName) -> Result<bool, StorageError> {
    Ok(of_target(tables, bucket)?.is_some_and(|fork| !fork.has_ended()))
}

impl Machine<'_> {
    /// Begins, advances or cancels the fork that creates the bucket `target`.
    pub(crate) fn fork(
        &mut self,
        target: &BucketName,
        step: &ForkStep,
    ) -> Result<Reply, CommandError> {
        match (step, of_target(&*self.tables, target)?) {
            (ForkStep::Begin { source, start }, Some(fork))
                if fork.is_running() && fork.source == *source && fork.start == *start =>
            {
                Ok(Reply::Done)
            }
            (ForkStep::Begin { source, start }, _) => {
                feed::reply_to_operator(self.begin_fork(source, target, start.as_ref()))
            }
            (ForkStep::Advance { rows }, Some(mut fork)) if !fork.has_ended() => {
                let next = match self.advance_fork(&mut fork, *rows) {
                    Err(CommandError::Refused(refusal)) => Phase::Removing(refusal.to_string()),
                    next => next?,
                };
                self.save_fork(fork, next)
            }
            (ForkStep::Advance { .. }, _) => Ok(Reply::Done),
            (ForkStep::Cancel { reason }, Some(fork)) if fork.is_running() => {
                self.save_fork(fork, Phase::Removing(reason.clone()))
            }
            (ForkStep::Cancel { .. }, _) => {
                Ok(Reply::NoSuch(format!("no fork to {target} is running")))
            }
        }
    }

    /// Refuses a change of a bucket whose name a fork has reserved.
    pub(crate) fn check_not_reserved(&self, bucket: &BucketName) -> Result<(), CommandError> {
        if is_reserved(&*self.tables, bucket)? {
            let why = format!("bucket {bucket} is the target of an unfinished fork");
            return Err(Problem::Invalid.because(why).into());
        }
        Ok(())
    }

    fn begin_fork(
        &mut self,
        source: &BucketName,
        target: &BucketName,
        start: Option<&Start>,
    ) -> Result<(), CommandError> {
        if let Some(reason) = &self.cluster.outdated {
            return Err(Problem::Invalid.because(reason.to_string()).into());
        }
        // Refuse an invalid name, because the name becomes part of row keys, and scans fail on a
        // key that they cannot parse.
        BucketName::parse(target.as_str())
            .map_err(|error| Problem::Invalid.because(error.to_string()))?;
        self.must_exist(source)?;
        if self.bucket_exists(target)? {
            let bucket = target.clone();
            return Err(Refusal::BucketExists { bucket }.into());
        }
        self.check_space_for_fork(source, target)?;
        let past = start.map(|start| self.place_in_history(source, start));
        let past = past.transpose()?;

        let others = all(&*self.tables)?;
        let is_full = others.len() >= MAX_FORKS;
        let ended = others.iter().filter(|other| other.has_ended());
        let oldest = ended.min_by_key(|other| other.id);
        if is_full && oldest.is_none() {
            let why = format!("{MAX_FORKS} forks are running: try again when one is done");
            return Err(Problem::Full.because(why).into());
        }
        // Refuse leases to older gateways from now on. They do not know that a fork is private, and
        // would open it to every user whose policy covers all buckets.
        if let Reply::Refused(why) = self.require_gateways(FORK_LEVEL)? {
            return Err(Problem::OldGateway.because(why).into());
        }

        if let Some(oldest) = oldest.filter(|_| is_full) {
            self.delete(Table::Cluster, &keys::fork(&oldest.target))?;
        }
        let owns_feed = feed::of_bucket(&*self.tables, source)?.is_none()
            || others
                .iter()
                .any(|other| other.is_running() && other.source == *source && other.owns_feed);
        let place = match past {
            Some(place) => place,
            None => self.begin_temporary_history(source)?,
        };
        self.hold_for_fork(source, place)?;
        let fork = ForkRow {
            id: self.at,
            source: source.clone(),
            target: target.clone(),
            start: start.cloned(),
            place,
            owns_feed,
            usage: Usage::default(),
            phase: Phase::Sharing(keys::objects_of(source)),
        };
        self.put(Table::Cluster, &keys::fork(target), &fork)
    }

    /// Stores the fork's next phase. If the source got a history only for forks, ends that history
    /// once no fork reads it.
    fn save_fork(&mut self, mut fork: ForkRow, next: Phase) -> Result<Reply, CommandError> {
        let was_running = fork.is_running();
        fork.phase = next;
        self.put(Table::Cluster, &keys::fork(&fork.target), &fork)?;

        let reads_source = |other: &ForkRow| other.is_running() && other.source == fork.source;
        if was_running && !fork.is_running() && !all(&*self.tables)?.iter().any(reads_source) {
            self.end_temporary_history(&fork.source, fork.owns_feed)?;
        }
        Ok(if fork.has_ended() {
            Reply::Done
        } else {
            Reply::More
        })
    }
}
