//! `kvfs backup`: a copy of a whole store at another site (ADR 175).
//!
//! Chunks never change, and metadata backups are stored as chunks too. So a *restore point*
//! (*point* for short) is only a reference to one such backup. All chunks are stored in encrypted
//! files called *packs*, in a directory or bucket called the *target*.
//!
//! | Module | Job |
//! |---|---|
//! | `format`, `keys` | the files of a target; see `docs/internals/backup-format.md` |
//! | `target`, `read_retries`, `reserve` | access to those files, also on a failing or full target |
//! | `packs`, `repository`, `selection` | what a target contains |
//! | `index`, `cache` | where each chunk is; local copies of small records |
//! | `identity`, `backup_run` | a backup run, which adds one restore point |
//! | `check`, `restore_test` | find out which points can be restored |
//! | `schedule`, `retention`, `compaction` | pure decisions: what is due, and what stays |
//! | `expiry`, `prune` | delete points and packs |
//! | `maintenance`, `write_turns` | the check and the pruning beside the backup runs of a service |
//! | `runner`, `manual_prune` | combine these steps for `run`, and for `prune` and `forget` |
//! | `restore`, `data_restore` | supply the metadata and the chunks to the crate `recovery` |
//! | `catalog` | lists and reads the objects of a point, without a store |

mod backup_run;
mod cache;
mod calendar;
mod catalog;
mod chain;
mod check;
mod compaction;
mod context;
mod data_restore;
mod expiry;
mod format;
mod identity;
mod index;
mod keys;
mod maintenance;
mod manual_prune;
mod numbers;
mod packs;
mod prune;
mod read_retries;
mod repository;
mod reserve;
mod restore;
mod restore_test;
mod retention;
mod runner;
mod schedule;
mod selection;
mod target;
mod write_turns;

pub use backup_run::BackupRunReport;
pub use calendar::Calendar;
pub use catalog::{Catalog, Change, Difference, Item, ListMode, UnreadableObject, Version};
pub use check::{CheckDepth, CheckReport, check, check_point, newest_complete};
pub use context::Context;
pub use expiry::RetentionPolicy;
pub use format::{FileName, KEYS_FOLDER, Point};
pub use manual_prune::{PointToForget, PrunePlan, RetainedPoint, RetentionDecision};
pub use prune::PruneReport;
pub use repository::Repository;
pub use restore::ChosenPoint;
pub use retention::Reason;
pub use runner::{Runner, RunnerOptions, StepReport};
pub use selection::{PointId, PointSelector, PointState};
pub use target::{
    BackupTarget, DeleteOutcome, DirectoryTarget, TargetFull, TargetLock, UnreadableFile,
};
