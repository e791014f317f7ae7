//! Advice for errors about the files of a coordinator, a data node or a backup.

use std::error::Error;
use std::io;

use admin_api::advice::DAMAGED_METADATA;
use bootstrap::shell;
use consensus::snapshot::SnapshotError;
use consensus::{ConsensusError, FileError, RestoreError};
use domain::codec::CodecError;

/// Returns the advice for the first cause of `error` that has any.
pub(super) fn hint(error: &anyhow::Error) -> Option<String> {
    error.chain().map(unwrap).find_map(advice)
}

/// Returns the error inside a wrapper that does not report it as its source.
fn unwrap<'a>(cause: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    if let Some(payload) = cause.downcast_ref().and_then(io::Error::get_ref) {
        return unwrap(payload);
    }
    if let Some(RestoreError::Directory(inner)) = cause.downcast_ref() {
        return inner;
    }
    cause
}

fn advice(cause: &(dyn Error + 'static)) -> Option<String> {
    if let Some(error) = cause.downcast_ref() {
        return Some(for_coordinator(error));
    }
    if let Some(error) = cause.downcast_ref() {
        return for_data_node(error);
    }
    let advice = if let Some(ConsensusError::Damaged { .. }) = cause.downcast_ref() {
        DAMAGED_METADATA
    } else if let Some(CodecError::NeedsMigration) = cause.downcast_ref() {
        "stop that version, and convert its directories and backups with `kvfs migrate PATH`"
    } else {
        match cause.downcast_ref()? {
            SnapshotError::Encrypted => "run `kvfs meta decrypt FILE --key-file KEY --out PLAIN`",
            SnapshotError::NeedsMigration => "convert it with `kvfs migrate FILE`",
            _ => return None,
        }
    };
    Some(advice.into())
}

fn for_coordinator(error: &FileError) -> String {
    match error {
        FileError::UnfinishedRestore => "run `kvfs meta restore` again".into(),
        FileError::UnfinishedMigration { dir } => {
            format!(
                "run `kvfs migrate {}` again",
                shell::quote(&dir.to_string_lossy())
            )
        }
        FileError::DamagedLog { dir, .. } => format!(
            "for `kvfs server`, move the folder `meta` of the data directory aside and start \
             again; if no other server has the metadata, then run `kvfs cluster recover`. For the \
             separate roles: if other coordinators work, replace this one with `kvfs coord members \
             replace`. Otherwise `kvfs coord members recover --data-dir {} --accept-loss` \
             continues with its tables and the log up to the damage. Later changes are lost, \
             unless the tables have them",
            shell::quote(&dir.to_string_lossy())
        ),
        FileError::UnknownCommands { .. } => {
            "if that line was written before `kvfs migrate`, begin with a later backup (--from)"
                .into()
        }
    }
}

fn for_data_node(error: &dn::OpenError) -> Option<String> {
    match error {
        dn::OpenError::Disk { .. } => None,
        dn::OpenError::NeedsMigration { path } => Some(format!(
            "convert it with `kvfs migrate {}`",
            shell::quote(&path.to_string_lossy())
        )),
        dn::OpenError::DiskHeader { .. } => Some(
            "if the disk is damaged, keep this directory until `kvfs status` says safe, and add a \
             node with another address and a new directory with `kvfs node add`"
                .into(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_is_found_inside_other_errors() {
        let opening = |source: io::Error| ConsensusError::Storage {
            doing: "opening".into(),
            source,
        };
        let damaged = ConsensusError::Damaged {
            reason: "a checksum differs".into(),
            dir: "meta".into(),
        };
        let unfinished = FileError::UnfinishedMigration { dir: "meta".into() };
        let old_node = dn::OpenError::NeedsMigration { path: "d1".into() };
        let log = FileError::DamagedLog {
            dir: "meta".into(),
            reason: "a frame differs".into(),
        };
        #[rustfmt::skip]
        let cases: [(anyhow::Error, _); 6] = [
            (opening(log.into()).into(),                         "--data-dir meta --accept-loss`"),
            (opening(unfinished.into()).into(),                  "`kvfs migrate meta`"),
            (opening(FileError::UnfinishedRestore.into()).into(), "`kvfs meta restore`"),
            (RestoreError::Directory(damaged).into(),            "`kvfs cluster recover`"),
            (io::Error::other(old_node).into(),                  "`kvfs migrate d1`"),
            (io::Error::from(SnapshotError::Encrypted).into(),   "`kvfs meta decrypt "),
        ];
        for (error, command) in cases {
            let advice = hint(&error.context("starting"));
            assert!(
                advice.is_some_and(|text| text.contains(command)),
                "{command}"
            );
        }
        assert_eq!(hint(&opening(io::Error::other("no space")).into()), None);
    }
}
