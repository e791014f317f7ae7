//! Ways to continue after metadata is lost: restore a backup, continue with a single survivor, or
//! replay the change log, the optional JSON file of all applied entries.

mod merge;
mod recover;
mod replay;
mod restore;

pub use merge::BackupMerge;
pub use recover::save_survivor;
pub use replay::{ReplayReport, replay};
pub use restore::{
    KEY_FILE, RestoreError, RestoreParams, RestoreReport, StagedRestore, restored_at_ms,
    stage_restore,
};
