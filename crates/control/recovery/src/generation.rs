//! Decides what a new generation of the metadata records, and writes that into its tables. No other
//! code edits those tables, apart from [`meta::restore`], which does the same for all of them.
//!
//! [`decide`] is a pure function. Its results differ between the sources and the hosts only in
//! these ways:
//!
//! | Record | Running server | Stopped host |
//! |---|---|---|
//! | cause of the hold | that of `kvfs cluster recover` | that of the command in use |
//! | keys that may have been revoked | are disabled | make the job fail |
//! | keys that cannot be decrypted | are retired | stay, unless no secret can exist |
//! | succession | of each store that it replaces | only of a restore on new machines |
//! | pause and data restore | after each restore | after a restore point |
//! | record of the restore | after each restore | never |
//!
//! Each rule below gives its reasons. A *succession* tells the servers that were absent which
//! generation was replaced, and up to which time its changes were kept or given up.

mod lost_keys;
pub mod restore_record;
pub mod revocations;
pub mod settled_changes;
#[cfg(test)]
mod tests;
pub(crate) mod write;

use std::collections::BTreeSet;

use admin_api::recovery::restore::RestoreRecord;
use domain::backup::Succession;
use domain::hold::{Hold, HoldCause};
use membership::LogEnd;
use meta::offsite::RestoreFacts;

use crate::source::Source;

/// Where a job runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HostKind {
    /// In a server, which has the cluster secret and knows the other servers.
    Running,
    /// In a command, which writes into the directory of a stopped server or coordinator.
    Stopped,
}

/// What the host knows about a recovery or a restore.
#[derive(Clone, Debug)]
pub(crate) struct Facts {
    pub source: Source,
    pub host: HostKind,
    /// The generation that is replaced. It is `None` on new servers, and on a stopped host.
    pub replaced: Option<ReplacedGeneration>,
    /// The options and the plan of a restore into running servers.
    pub restore: Option<RestoreRecord>,
    /// Whether the backup has no later restore point.
    pub is_newest_point: bool,
    /// Whether the store continues with any disk that the source lists.
    pub reuses_original_disks: bool,
    /// Whether the source proves that its store has no cluster secret, so that a file in the
    /// coordinator's directory has encrypted its keys. Only a backup on the disks can prove that,
    /// because it would otherwise be encrypted.
    pub has_no_cluster_secret: bool,
}

/// The generation that a running server replaces.
#[derive(Clone, Debug)]
pub(crate) struct ReplacedGeneration {
    pub generation: u64,
    /// Its cutoff is the end of the recovered changes, or the moment of a rollback.
    pub succession: Succession,
    /// The last log entry of another history of this generation, which the operator gives up. Two
    /// histories arise when the metadata is set back to an older copy, and is then changed.
    pub discarded_history_end: Option<u64>,
    /// The last log entry of each file with saved changes that the recovery settles.
    pub settled: Vec<LogEnd>,
}

/// What the metadata of the source says about itself.
#[derive(Clone, Debug)]
pub(crate) struct SourceMetadata {
    pub generation: u64,
    /// The time of its backup or restore point, in Unix milliseconds.
    pub written_ms: u64,
    pub hold: Option<Hold>,
    /// The generations of which it has a succession.
    pub succeeded_generations: BTreeSet<u64>,
}

/// What a new generation records, besides the rows of its source.
#[derive(Clone, Debug)]
pub(crate) struct Records {
    pub hold: Hold,
    pub lost_keys: LostKeys,
    /// Whether to fail if a missing secret hides which access keys were revoked. Otherwise all keys
    /// in doubt are disabled.
    pub refuses_unknown_revocations: bool,
    /// The successions to add in this order, each with the generation that it has replaced.
    pub successions: Vec<(u64, Succession)>,
    /// The generation and the last entry of a history that counts as dealt with, so that the status
    /// does not offer to restore it.
    pub discarded_history: Option<(u64, u64)>,
    pub settled: Vec<LogEnd>,
    /// If set, the store serves nothing until it has its data, and then pauses replication,
    /// notifications and lifecycle rules until the operator resumes them.
    pub pause: Option<RestoreFacts>,
    pub restore_record: RecordChange,
}

/// What happens to the keys that the host cannot decrypt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LostKeys {
    Keep,
    /// Remove those that a coordinator encrypts with its key file: URL keys and credentials.
    RemoveThoseOfKeyFile,
    /// Remove all access keys and URL keys, and mark the encryption keys as lost.
    Retire,
}

/// What happens to the record by which a repeated command recognizes its restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RecordChange {
    Keep,
    Write(RestoreRecord),
    /// Add that a recovery has happened during the pause after the restore.
    MarkRecovered,
}

impl Facts {
    /// Returns the facts for a store that keeps its disks, and of which nothing else is known.
    pub fn new(source: Source, host: HostKind) -> Self {
        Self {
            source,
            host,
            replaced: None,
            restore: None,
            is_newest_point: false,
            reuses_original_disks: true,
            has_no_cluster_secret: false,
        }
    }
}

/// Returns what the generation records that begins at `now_ms`.
pub(crate) fn decide(facts: &Facts, found: &SourceMetadata, now_ms: u64) -> Records {
    // A recovery during the pause after a restore keeps the hold of that restore, because the
    // operator may still want another restore point, whose data that hold protects.
    let is_kept = |hold: &Hold| hold.cause.is_cluster_restore() && !facts.source.is_restore();
    let kept_hold = found.hold.clone().filter(is_kept);
    let replaced = facts.replaced.as_ref();
    Records {
        restore_record: match (&facts.restore, &kept_hold) {
            (Some(record), _) => RecordChange::Write(record.clone()),
            (None, Some(_)) => RecordChange::MarkRecovered,
            (None, None) => RecordChange::Keep,
        },
        hold: kept_hold.unwrap_or_else(|| Hold::new(hold_cause(facts, found), now_ms)),
        lost_keys: lost_keys(facts),
        // The plan of a running server has shown the keys in doubt. A stopped host shows no plan.
        refuses_unknown_revocations: facts.host == HostKind::Stopped,
        successions: successions(facts, found),
        discarded_history: replaced
            .and_then(|old| Some((old.generation, old.discarded_history_end?))),
        settled: replaced.map_or_else(Vec::new, |old| old.settled.clone()),
        pause: pause(facts, found),
    }
}

/// Returns the cause of a new hold. The causes differ because each names the command that continues
/// this procedure, and that alone may end the hold without being told to.
fn hold_cause(facts: &Facts, found: &SourceMetadata) -> HoldCause {
    let point_ms = found.written_ms;
    match (facts.host, facts.source) {
        (HostKind::Running, Source::Disks | Source::Survivor) => HoldCause::ClusterRecovery,
        (HostKind::Running, Source::RestorePoint | Source::File) => {
            HoldCause::ClusterRestore { point_ms }
        }
        (HostKind::Stopped, Source::RestorePoint) => HoldCause::BackupRestore { point_ms },
        (HostKind::Stopped, Source::Survivor) => HoldCause::SurvivorRecovery,
        (HostKind::Stopped, Source::Disks | Source::File) => HoldCause::MetadataRestore {
            backup_ms: found.written_ms,
        },
    }
}

fn lost_keys(facts: &Facts) -> LostKeys {
    match facts.host {
        // The server continues with the secrets that it has now, and its plan has named the keys.
        HostKind::Running => LostKeys::Retire,
        // No secret can turn up later, and a coordinator only registers a new URL key if it has
        // none.
        HostKind::Stopped if facts.has_no_cluster_secret => LostKeys::RemoveThoseOfKeyFile,
        // The command may merely lack the secret with which the server will start.
        HostKind::Stopped => LostKeys::Keep,
    }
}

/// Returns the successions. A stopped host knows neither the disks of its server nor the end of the
/// replaced generation, so absent servers take the time of the new generation as their cutoff.
fn successions(facts: &Facts, found: &SourceMetadata) -> Vec<(u64, Succession)> {
    let mut successions = Vec::new();
    if let Some(replaced) = &facts.replaced {
        // A restore point may descend from this generation by a restore on new machines, and that
        // record must stay. A recovery has read the generation's newest state, and knows best.
        let is_recorded = found.succeeded_generations.contains(&replaced.generation);
        if !(is_recorded && facts.source.is_restore()) {
            successions.push((replaced.generation, replaced.succession.clone()));
        }
    }
    if !facts.reuses_original_disks {
        // The original servers may still exist, as in a drill. This record tells them to ignore the
        // restored store. It comes last, because it must replace any other of its generation.
        successions.push((found.generation, Succession::ON_NEW_MACHINES));
    }
    successions
}

/// Returns the pause. A recovery needs none, because it continues where the store has stopped. A
/// file on a stopped host has none either, because that procedure ends with `kvfs meta
/// release-hold`, which would leave the rules paused.
fn pause(facts: &Facts, found: &SourceMetadata) -> Option<RestoreFacts> {
    let pauses = match facts.source {
        Source::Disks | Source::Survivor => false,
        Source::RestorePoint => true,
        Source::File => facts.host == HostKind::Running,
    };
    pauses.then_some(RestoreFacts {
        point_ms: found.written_ms,
        is_newest: facts.is_newest_point,
        is_in_place: facts.replaced.is_some(),
        reuses_original_disks: facts.reuses_original_disks,
    })
}
