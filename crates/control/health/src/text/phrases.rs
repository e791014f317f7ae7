//! The parts of the sentences for problems that have cases of their own, or that several share.

use std::fmt;

use admin_api::endpoints::responses::DiskCondition;
use bootstrap::sizes::human;
use domain::member::Address;

use super::deployment::Deployment;
use crate::problem::{Conflict, DiskBlocker, MoveBlocker, ReaderFault};

pub(super) fn coordinator(address: &Address) -> String {
    match address {
        Address::Role(address) if address.is_empty() => "the coordinator".into(),
        Address::Role(address) => format!("coordinator {address}"),
        Address::Server(_) | Address::Disk(_) => format!("server {address}"),
    }
}

/// Names a server, or a separate gateway if the name is empty.
pub(super) fn process(server: &str) -> String {
    if server.is_empty() {
        "this gateway".into()
    } else {
        format!("server {server}")
    }
}

pub(super) fn reader_fault(fault: ReaderFault) -> String {
    match fault {
        ReaderFault::SnapshotLost => {
            "is lost, because the history was full: remove it with `kvfs snapshot remove`".into()
        }
        ReaderFault::PositionLost => "has lost its place in the feed".into(),
        ReaderFault::Comparing(minutes) => format!("has compared for {minutes} min"),
        ReaderFault::Behind(minutes) => format!("is behind by {minutes} min"),
        ReaderFault::NotCopied(objects) => format!("could not copy {objects} of its objects"),
        ReaderFault::Incomplete => "is incomplete".into(),
        ReaderFault::Missed(changes) => format!("has left out {changes} changes"),
        ReaderFault::Failing(minutes) => format!("has failed for {minutes} min"),
    }
}

pub(super) fn move_blocker(blocker: &MoveBlocker, deployment: &Deployment) -> String {
    match blocker {
        MoveBlocker::Hold => "deletes are on hold".into(),
        MoveBlocker::Paused => "repairs are paused".into(),
        MoveBlocker::SwitchedOff => "repairs are switched off by the settings".into(),
        MoveBlocker::TooFewDisks => "there are fewer disks than copies".into(),
        MoveBlocker::Disks(disks) => awaited_disks(disks, deployment),
    }
}

pub(super) fn awaited_disks(disks: &[(Address, DiskBlocker)], deployment: &Deployment) -> String {
    let states = disks
        .iter()
        .map(|(disk, blocker)| format!("{} {blocker}", deployment.name(&disk.encode())));
    format!(
        "{}, and no other disk can take the copies with the same protection. The work continues \
         when these disks can take data again, or when you add a disk",
        Vec::from_iter(states).join(", ")
    )
}

/// Writes the end of a sentence about the disk.
impl fmt::Display for DiskBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Down => "is not up",
            Self::Full => "is full",
            Self::Refused => "has refused a file",
        })
    }
}

/// Returns the end of a sentence about a disk in this condition.
pub(super) fn disk_fault(condition: DiskCondition, error: Option<&str>) -> String {
    let phrase = condition.phrase();
    match (condition, error) {
        (DiskCondition::Dead | DiskCondition::ReadOnly, Some(error)) => {
            format!("{phrase}, with the error {error:?}")
        }
        _ => phrase.into(),
    }
}

pub(super) fn server_conflict(server: &str, address: &str, conflict: &Conflict) -> String {
    let state = match conflict {
        Conflict::Clone => {
            return format!(
                "the machine at {address} is a clone of the server {server}, or has its name"
            );
        }
        Conflict::OtherCluster => "has this secret, but belongs to another cluster",
        Conflict::AwaitsRestore => "waits for a restore, and is ignored",
        Conflict::Restored(_) => "was restored from a backup of this store, and is ignored",
        Conflict::Recovered => "has recovered a copy of this store, and is ignored",
        Conflict::IgnoresRecovery(_) => {
            "continues the store from before the recovery, and ignores this one"
        }
        Conflict::Stopped(_) => "has stopped, and may have changes that the recovery lacks",
    };
    format!("the server {server} at {address} {state}")
}

pub(super) fn built_in_key(state: &str) -> String {
    format!(
        "the built-in access key {state}, so commands such as `kvfs user` and `kvfs share` fail on \
         the servers"
    )
}

pub(super) fn rewrite_gain(freed_bytes: u64, stored_bytes: u64, growth_bytes: u64) -> String {
    let mut text = format!(
        "a rewrite would free about {} of the {} that objects take on the disks",
        human(freed_bytes),
        human(stored_bytes)
    );
    if growth_bytes > freed_bytes / 100 {
        text += &format!(
            ". Objects that share only some of their chunks can grow by up to {}",
            human(growth_bytes)
        );
    }
    text
}
