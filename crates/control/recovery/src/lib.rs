//! Replaces the metadata of a store, after it was lost or when an operator wants an earlier state.
//!
//! The new metadata comes from a [`Source`], and becomes a new *generation* of the store: a higher
//! number, by which servers and disks tell it from the metadata that it replaces.
//!
//! - A *recovery* takes the newest metadata that the store itself has left: the copy that it keeps
//!   on its data disks, or the log of a surviving member of its Raft group. It normally loses
//!   nothing.
//! - A *restore* takes older metadata, from a restore point of a backup or from a backup file. A
//!   restore that replaces an existing store is a *rollback*.
//!
//! The operator runs `kvfs cluster recover` for both. The one server that gets the new metadata is
//! the *host*, and the other servers fetch that metadata from it.
//!
//! # The phases
//!
//! ```text
//! recovery  Planned ─► Staged ─────────────► Committed ────────────► Held ─► Done
//! restore   Planned ─► Staged ─► Promised ─► Committed ─► Filling ─► Held ─► Done
//! ```
//!
//! | Phase | What is true | After a crash of the host |
//! |---|---|---|
//! | `Planned` | The [`Plan`] names all losses, and nothing is written. | The store is unchanged. |
//! | `Staged` | The new generation is written beside the current one. | The store is unchanged. |
//! | `Promised` | All servers but the host have stopped serving. | They wait for its return. |
//! | `Committed` | The host restarts with the new generation. | The other servers join it. |
//! | `Filling` | The disks get the data that only the backup has. | No server is ready. |
//! | `Held` | Clients are served, but the disks delete nothing. | The hold stays. |
//! | `Done` | The disks delete what the new metadata does not know. | Nothing is left to do. |
//!
//! The commit is one rename on the host, so a crash leaves either generation, and never a mix. Any
//! failure before the commit ends in the phase `Abandoned`, and the host removes its files.
//! The operator runs the same command again after any interruption. Before the commit, that command
//! begins anew. After the commit, it continues, because the new metadata records how far it is.
//!
//! A restore needs the *promises* of the other servers, because they could otherwise go on serving
//! the state that the operator gives up. New servers promise too, which makes them join. A promise
//! is durable, and ends when the host says whether it has committed, or when the operator declares
//! the host lost. A recovery needs no promises, because it gives up nothing on purpose. A server
//! that has changes which the recovery lacks stops when it meets the new generation, and lets the
//! operator choose.
//!
//! Every new generation begins with a *hold* on deletes, because the disks may have data that its
//! metadata does not know. A recovery ends that hold itself, once it has compared the disks with
//! the metadata. The hold of a restore lasts until `kvfs cluster resume`, so that the operator can
//! still choose another restore point. Until then, a restore also pauses replication, notifications
//! and lifecycle rules. Either hold also waits until the source of a move has confirmed the objects
//! that only it should have (see [`command::hold`]).
//!
//! # Who does what
//!
//! A *job* on the host runs the phases up to the commit. The operator's command runs the phases
//! after the commit, through the admin API of the restarted store.
//!
//! The host is normally a running server, as described above. It can also be the directory of a
//! [`stopped`] server or coordinator, into which `kvfs meta restore` and `kvfs coord members
//! recover` write. The operator then stops the other servers in place of their promises.
//!
//! Each module uses only those before it:
//!
//! | Module | Contents |
//! |---|---|
//! | `source` | finds the metadata, and reads it into temporary tables |
//! | `phase` | the one function that checks each change of phase |
//! | [`generation`] | the one function that decides what a new generation records |
//! | [`server`], [`restore_rules`] | what a running server provides, and how servers agree |
//! | [`plan`] | finds what would be lost, and the reasons to refuse |
//! | `job` | stages and commits a new generation on any host |
//! | [`running`], [`stopped`] | the two hosts |
//! | [`command`] | the operator's side: has a plan made and applied, and runs the later phases |
//!
//! `kvfs fsck` and the leader's daily restore test read the copy on the disks with the same
//! [`Backups`], so a restore test that passes shows that a recovery would work.

pub mod command;
pub mod generation;
mod job;
mod phase;
pub mod plan;
pub mod restore_rules;
pub mod running;
pub mod server;
mod source;
pub mod stopped;

pub use phase::Phase;
pub use plan::Plan;
pub use source::backups::{Archive, BackupSource, Backups, LoadedBackup, describe_backup};
pub use source::candidate::{Candidate, CandidateTables, Environment, Progress, Workspace};
pub use source::choice::SurvivingCoordinator;
pub use source::file::BackupFile;
pub use source::proof::PossibleLoss;
pub use source::restore_point::{DataRestoreReport, DataSource, LoadedPoint, RestoreSource};
pub use source::survey::Survey;
pub use source::{Source, changes};

/// Why the metadata cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The operator must name other nodes, or give a secret.
    #[error(transparent)]
    Request(#[from] admin_api::AdminError),
    /// A backup lacks one of its chunks, or cannot be decrypted.
    #[error("{0}")]
    Unreadable(String),
    /// A backup is damaged, or the temporary tables cannot be written.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// A row is damaged.
    #[error(transparent)]
    Tables(#[from] meta::StorageError),
}

type Result<T, E = RecoveryError> = std::result::Result<T, E>;

/// Returns a function that puts `what` in front of an error.
fn error_context<E: std::fmt::Display>(
    what: impl std::fmt::Display,
) -> impl FnOnce(E) -> RecoveryError {
    move |error| RecoveryError::Unreadable(format!("{what}: {error}"))
}
