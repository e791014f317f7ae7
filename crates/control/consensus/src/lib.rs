//! The replicated log of commands: openraft with our own types, log and tables.
//!
//! # The idea
//!
//! A command is *committed* once its entry is durable in the logs of a majority. It is *applied*
//! when the state machine (the crate `meta`) has carried it out. All members apply the same entries
//! in the same order with a deterministic function, so their tables are equal. A group of one works
//! in the same way, with a majority of one.
//!
//! ```text
//! propose(commands) ─► openraft ─► log: append, one fdatasync for all that wait ─► committed
//!                         ▲                                                            │
//!            replies ─────┴───────── tables: one redb transaction per apply call ◄─────┘
//!                                        │ every 32 MiB or 2 s
//!                                        └──► checkpoint: one durable redb transaction
//! ```
//!
//! # Guarantees
//!
//! | Guarantee | Reason |
//! |---|---|
//! | acknowledged proposals survive a power failure | the log is synced before a commit (`log`) |
//! | a log id is never used twice | opening syncs the log; a restarted leader needs an election |
//! | no member follows another history | members compare the contents of entries (`raft::divergence`) |
//! | the tables match the log | every transaction contains its log index (`tables`) |
//! | reads see all acknowledged proposals | they await a majority's read index ([`Group::read`]) |
//! | a restore repeats no log index | it skips far ahead and starts a new generation (`recovery`) |
//! | a failed disk acknowledges nothing | the first failure stops all writes (`failure`) |
//!
//! # Real and simulated processes
//!
//! The log and redb use [`platform::Disk`] for their files, and also to run blocking jobs. A real
//! disk runs these jobs on a thread pool, and the simulated disk runs them on the simulation's only
//! thread. This crate never reads the system clock or starts a thread. It uses tokio's timers and
//! [`platform::Clock`].
//!
//! # Several members
//!
//! A group of three keeps working when one member fails. `formation` describes how a group is
//! initialized, and `wire` the messages. A group of one uses [`Alone`] as its [`Transport`].
//!
//! # Modules
//!
//! Each module uses only the modules that are listed before it:
//!
//! | Module | Contents |
//! |---|---|
//! | `record`, `wire` | what is stored and sent, independent of openraft |
//! | `log`, `tables` | the files |
//! | `snapshot` | all tables as a stream, for backups and for members that are far behind |
//! | `raft` | for openraft: state machine, network, transfer of snapshots, detection of faults |
//! | `group` | the handle: proposals, reads, members, status |
//! | `formation` | how coordinators become members of one group |
//! | `recovery` | restore, recovery from a single survivor, replay of the JSON change log |
//! | `migration` | converts directories and backups of format 1, and logs of `raft-log` |
//!
//! Source: Ongaro & Ousterhout, "In Search of an Understandable Consensus Algorithm", ATC 2014;
//! read index: Ongaro's dissertation, §6.4.

mod ballast;
mod discovery;
mod error;
mod failure;
mod failure_tracking_disk;
mod formation;
#[cfg(test)]
mod fuzz;
mod group;
mod growth;
mod identity;
mod log;
pub mod migration;
pub mod passes;
mod progress;
mod raft;
mod record;
mod recovery;
mod runtime;
mod settings;
pub mod snapshot;
mod tables;
mod types;
mod wire;

pub use domain::sentences::regression::LOST_CHANGES_FILE;
pub use error::{ConsensusError, FileError, ProposeError, ReadError};
pub use formation::{Formation, FormationConfig, NonMember, init};
pub use group::{FileSizes, Group, MemberStatus, MembersError, Proposed, ReportedLog, Status};
pub use growth::grow;
pub use identity::Identity;
pub use log::Commits;
pub use log::holds::LogHold;
pub use raft::{Alone, Leadership, RegressionCause, Transport, Unreachable};
pub use recovery::{
    BackupMerge, KEY_FILE, ReplayReport, RestoreError, RestoreParams, RestoreReport, StagedRestore,
    replay, restored_at_ms, save_survivor, stage_restore,
};
pub use runtime::seed_elections;
pub use settings::{Settings, Timers};
pub use tables::Snapshot;
pub use tables::offline::OfflineTables;
pub use tables::peek::{peek, peek_newest};
pub use wire::{ClusterKey, MemberState, name_of};

/// The largest log entry, in bytes. The limit of 4 MiB keeps one entry from delaying the others for
/// long.
pub const MAX_ENTRY_BYTES: usize = 4 << 20;
