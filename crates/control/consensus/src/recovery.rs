//! Ways to continue after metadata is lost: restore a backup, continue with a single survivor, or
//! replay the change log, the optional JSON file of all applied entries.

mod merge;
mod recover;
mod replay;
mod restore;

pub use merge::BackupMerge;
pub use recover::recover;
pub use replay::{ReplayReport, replay};
pub use restore::{
    RestoreError, RestoreParams, RestoreReport, restore, restore_and_edit, restore_rows,
    restored_at_ms, temporary_backup_path,
};
