//! Puts the refusals of the state machine into words, and adds the command that helps.

use admin_api::{AdminCode, AdminError};
use domain::member::{Address, DiskNames};
use meta::Blocker;

/// The error message for a backup run whose pin is gone.
pub(crate) const RUN_ENDED_MESSAGE: &str =
    "another `kvfs backup run` with this key, or a recovery, has ended the round";

/// Returns the error that an operator gets for a blocked command.
pub(crate) fn to_admin_error(blocker: &Blocker, names: &DiskNames) -> AdminError {
    let message = describe(blocker, names);
    match blocker {
        Blocker::TooFewNodesForStripes { .. } => {
            AdminError::Coded(AdminCode::StripesTooWide, message)
        }
        _ => AdminError::Conflict(message),
    }
}

/// Returns the command that moves all data away from a disk or a separate data node.
pub(crate) fn drain_command(address: &Address, names: &DiskNames) -> String {
    let name = names.name(address);
    format!("kvfs {} drain {name} --wait", noun(address))
}

/// Says why a command is blocked, and what helps.
pub(crate) fn describe(blocker: &Blocker, names: &DiskNames) -> String {
    let too_few = |address: &Address, remaining: usize, need: String| {
        let (name, noun) = (names.name(address), noun(address));
        let plural = address.server().map_or("data nodes", |_| "disks");
        format!(
            "without {name} there would be {remaining} {plural}, and {need}; add a {noun} first"
        )
    };
    match blocker {
        Blocker::AlreadyFormatted { node } => {
            format!("{node} has been stamped already; use `kvfs node replace` for a new directory")
        }
        Blocker::TooFewNodesForCopies {
            address,
            remaining,
            copies,
        } => too_few(
            address,
            *remaining,
            format!("chunks are wanted in {copies} copies"),
        ),
        Blocker::TooFewNodesForStripes {
            address,
            remaining,
            stripes,
            width,
        } => too_few(
            address,
            *remaining,
            format!("{stripes} stripes have {width} shards"),
        ),
        Blocker::RepairsPending { address, files } => format!(
            "{files} replicas of {} are not created again yet; see `kvfs status`",
            names.name(address)
        ),
        Blocker::NodeNotEmpty { address, files } => format!(
            "{files} files are recorded on {}; empty it with `{}`",
            names.name(address),
            drain_command(address, names)
        ),
        Blocker::BackupExists { name } => format!(
            "the backup {name} exists. For a new key file, first run `kvfs backup remove {name}`, \
             which leaves its target as it is"
        ),
        Blocker::BackupRunEnded => RUN_ENDED_MESSAGE.into(),
        Blocker::UsageNotCounted { bucket } => format!(
            "bucket {bucket} is still being counted after an upgrade: try again when `kvfs usage` \
             shows its size"
        ),
    }
}

/// Returns what operators call the data node at `address`. Their command has the same name.
fn noun(address: &Address) -> &'static str {
    address.server().map_or("node", |_| "disk")
}

#[cfg(test)]
mod tests {
    use domain::DiskId;

    use super::*;

    #[test]
    fn servers_and_separate_roles_get_their_own_words() {
        let names = DiskNames::from_iter([(DiskId::new("a", 2), "a:/mnt/d2".into())]);
        let not_empty = |address| Blocker::NodeNotEmpty {
            address: Address::decode(address),
            files: 7,
        };
        let too_few = |address| Blocker::TooFewNodesForCopies {
            address: Address::decode(address),
            remaining: 2,
            copies: 3,
        };
        #[rustfmt::skip]
        let cases = [
            (not_empty("dn1:8080"), "7 files are recorded on dn1:8080; empty it with `kvfs node \
                drain dn1:8080 --wait`"),
            (not_empty("2.a.kvfs:9002"), "7 files are recorded on a:/mnt/d2; empty it with `kvfs \
                disk drain a:/mnt/d2 --wait`"),
            (too_few("dn1:8080"), "without dn1:8080 there would be 2 data nodes, and chunks are \
                wanted in 3 copies; add a node first"),
            (too_few("2.a.kvfs:9002"), "without a:/mnt/d2 there would be 2 disks, and chunks are \
                wanted in 3 copies; add a disk first"),
        ];
        for (blocker, message) in cases {
            assert_eq!(describe(&blocker, &names), message);
        }
    }
}
