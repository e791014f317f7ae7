//! Errors, separated by what the caller should do.

use std::io;
use std::path::PathBuf;

/// The reason why a group could not be opened, checkpointed or shut down. The process should exit.
#[derive(Debug, thiserror::Error)]
pub enum ConsensusError {
    /// A file could not be read, written or synced, or its contents are invalid.
    #[error("{doing}: {source}")]
    Storage {
        /// The failed operation.
        doing: String,
        /// The error of the disk.
        source: io::Error,
    },
    /// A write or sync failed in an earlier process, so the contents of the disk cannot be trusted.
    #[error(
        "a write failed here before ({reason}), so the page cache may show data that never \
         reached the disk. Check the disk, and reboot the machine or unmount the disk to clear \
         that cache. Then remove {} and start again",
        marker.display()
    )]
    Poisoned {
        /// The first error.
        reason: String,
        /// The file that records the failure, and keeps the group from starting.
        marker: PathBuf,
    },
    /// The tables are damaged, or differ from those of the other members.
    #[error("the metadata in {} is damaged: {reason}", dir.display())]
    Damaged {
        /// The description of the damage.
        reason: String,
        /// The directory of the group.
        dir: PathBuf,
    },
    /// Openraft stopped or refused a request.
    #[error("consensus stopped while {doing}: {why}")]
    Raft {
        /// The failed operation.
        doing: &'static str,
        /// The error of openraft.
        why: String,
    },
}

impl ConsensusError {
    pub(crate) fn storage(doing: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let doing = doing.into();
        |source| Self::Storage { doing, source }
    }

    pub(crate) fn raft<E: std::fmt::Display>(doing: &'static str) -> impl FnOnce(E) -> Self {
        move |why| Self::Raft {
            doing,
            why: why.to_string(),
        }
    }
}

/// A state of the files that only an operator can correct. It is the payload of an [`io::Error`],
/// in which the caller finds it to add the command that helps.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs)]
pub enum FileError {
    /// A restore into the directory was interrupted.
    #[error("a restore into this directory was not finished")]
    UnfinishedRestore,
    /// The conversion of the directory from format 1 was interrupted.
    #[error("its conversion was not finished")]
    UnfinishedMigration { dir: PathBuf },
    /// The log in the directory is damaged.
    #[error("{reason}")]
    DamagedLog { dir: PathBuf, reason: String },
    /// A line of a change log has commands that this format does not have.
    #[error("line {line}: {reason}")]
    UnknownCommands { line: u64, reason: String },
}

impl From<FileError> for io::Error {
    fn from(error: FileError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// The reason why a proposal returned no replies.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Another process is the leader, or there is no leader. Nothing was done. The caller can ask
    /// the leader or try again later.
    #[error("this process is not the leader: {0}; nothing was done, try the leader")]
    Unavailable(String),
    /// The commands are too large for one entry. Nothing was done. The caller should split them.
    #[error(
        "an entry of {found} bytes is over the limit of {limit}; nothing was done, propose fewer \
        commands at a time"
    )]
    TooLarge {
        /// Size of the entry in bytes.
        found: usize,
        /// Maximum size of an entry in bytes.
        limit: usize,
    },
    /// There are too many commands for one entry. Nothing was done. The caller should split them.
    #[error(
        "{found} commands are over the limit of {limit} for an entry; nothing was done, propose \
        fewer at a time"
    )]
    TooMany {
        /// Number of commands.
        found: usize,
        /// Maximum number of commands in an entry.
        limit: usize,
    },
    /// A voter runs an older version, which does not know one of the commands. Nothing was done.
    #[error(
        "coordinator {0} runs an older version that does not know this command; nothing was done, \
        upgrade it first"
    )]
    OldVoter(u64),
    /// The commands may or may not be executed. The caller should propose them again with the same
    /// session and request number, so that they are executed only once.
    #[error(
        "no response to the proposal: {0}; it may have been executed, ask again under the same \
        session"
    )]
    OutcomeUnknown(String),
    /// Storage failed, for example because the disk is full. The group has stopped, and the process
    /// must exit. The commands may survive the restart.
    #[error(
        "storage failed and the group stopped: {0}; check the disk of the data directory, and \
         start this process again to see the recovery steps"
    )]
    Failed(String),
}

/// The reason why a read failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Another process is the leader, or there is no leader. The caller can ask the leader or try
    /// again later.
    #[error("this process cannot serve reads now: {0}; try the leader")]
    Unavailable(String),
    /// Storage failed. The group has stopped, and the process must exit.
    #[error(
        "storage failed and the group stopped: {0}; check the disk of the data directory, and \
         start this process again to see the recovery steps"
    )]
    Failed(String),
}
