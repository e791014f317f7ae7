//! The commands that the status tells an operator to run.

use std::fmt::{self, Display};

use admin_api::recovery::restore::RestoreRecord;
use admin_api::status::warning::Step;
use domain::version::VersionId;
use membership::command_key;

/// A command that solves a problem. It is displayed as a complete command line.
///
/// A `disk` is written as the commands accept it, and is safe to paste into a shell.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant explains its fields")]
#[rustfmt::skip]
pub enum Remedy {
    /// Uses a disk again that is detached or has failed.
    AttachDisk(String),
    /// Accepts the new or changed disk in a slot.
    ReplaceDisk(String),
    /// Accepts all new or changed disks of a server.
    ReplaceServer(String),
    /// Runs a replacement even though objects depend on the old disk.
    ForceReplacement(Box<Remedy>),
    /// Removes a disk for good.
    RemoveDisk(String),
    /// Removes a server for good.
    RemoveServer(String),
    /// Moves a server's disk to another failure domain.
    RelabelDisk { disk: String, domain: String },
    /// Moves a separate data node to another failure domain.
    RelabelNode { address: String, domain: String },
    /// Continues paused repairs.
    ResumeRepairs,
    /// Sets the redundancy of new objects.
    SetRedundancy(String),
    /// Stores all objects again with the current redundancy.
    RewriteBuckets,
    /// Rebuilds the metadata, or completes an interrupted recovery.
    Recover,
    /// Shows what a recovery would lose.
    PlanRecovery,
    /// Recovers the backup that ends with this log entry.
    RecoverEntry(u64),
    /// Recovers the store without these servers and disks.
    RecoverWithout(Vec<String>),
    /// Gives up the changes that the metadata lacks.
    ForceRecovery,
    /// Continues the restore of a backup.
    ContinueRestore(Box<RestoreRecord>),
    /// Copies the chunks back after a restore into a stopped store.
    FillFromBackup,
    /// Ends the pause after a restore. After a rollback, that deletes all later data.
    ResumeStore { is_rollback: bool },
    /// Ends the pause after a restore, and returns the other sites to the restore point too.
    KeepRollback,
    /// Ends the pause after a restore, and takes the later changes of the other sites.
    CatchUp,
    /// Keeps this generation of the metadata, and gives up the other one.
    ChooseGeneration(u64),
    /// Explains how to set up a backup.
    ShowBackupHelp,
    /// Prints the cluster secret.
    ShowSecret,
    /// Shows the status.
    ShowStatus,
    /// Replaces the built-in access key, the admin token and the URL keys.
    RotateCredentials,
    /// Enables the access key with this id.
    EnableKey(String),
    /// Creates an access key for this user.
    CreateUserKey(String),
    /// Gives up the KMS keys whose master key is lost.
    GiveUpMasterKey,
    /// Lets this bucket keep its replaced objects for a week.
    KeepHistory(String),
    /// Deletes a version for good. The `object` is safe to paste into a shell.
    DeleteVersion { object: String, id: VersionId },
}

impl Remedy {
    /// Returns a step whose text is `introduction` followed by the command.
    pub fn after(&self, introduction: impl Display) -> Step {
        if self.gives_up_data() {
            Step::give_up(introduction, self)
        } else {
            Step::run(introduction, self)
        }
    }

    /// Returns whether the command gives up data or redundancy, so that nobody should run it
    /// without reading its step.
    fn gives_up_data(&self) -> bool {
        matches!(
            self,
            Self::ForceReplacement(_)
                | Self::RemoveDisk(_)
                | Self::RemoveServer(_)
                | Self::RecoverWithout(_)
                | Self::ForceRecovery
                | Self::ResumeStore { is_rollback: true }
                | Self::KeepRollback
                | Self::CatchUp
                | Self::ChooseGeneration(_)
                | Self::GiveUpMasterKey
                | Self::DeleteVersion { .. }
        )
    }
}

impl Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AttachDisk(disk) => write!(f, "kvfs disk attach {disk}"),
            Self::ReplaceDisk(disk) => write!(f, "kvfs disk replace {disk}"),
            Self::ReplaceServer(server) => write!(f, "kvfs cluster replace {server}"),
            Self::ForceReplacement(replacement) => write!(f, "{replacement} --force"),
            Self::RemoveDisk(disk) => write!(f, "kvfs disk remove {disk}"),
            Self::RemoveServer(server) => write!(f, "kvfs cluster remove {server}"),
            Self::RelabelDisk { disk, domain } => {
                write!(f, "kvfs disk relabel {disk} --domain {domain}")
            }
            Self::RelabelNode { address, domain } => {
                write!(f, "kvfs node relabel {address} --domain {domain}")
            }
            Self::ResumeRepairs => f.write_str("kvfs repair resume"),
            Self::SetRedundancy(setting) => write!(f, "kvfs cluster redundancy {setting}"),
            Self::RewriteBuckets => f.write_str("kvfs bucket rewrite --all --wait"),
            Self::Recover => f.write_str("kvfs cluster recover"),
            Self::PlanRecovery => f.write_str("kvfs cluster recover --dry-run"),
            Self::RecoverEntry(index) => write!(f, "kvfs cluster recover --entry {index}"),
            Self::RecoverWithout(lost) => {
                write!(f, "kvfs cluster recover --lost {}", lost.join(","))
            }
            Self::ForceRecovery => f.write_str("kvfs cluster recover --force"),
            Self::ContinueRestore(record) => f.write_str(&record.command()),
            Self::FillFromBackup => f.write_str("kvfs backup fill TARGET"),
            Self::ResumeStore { .. } => f.write_str("kvfs cluster resume"),
            Self::KeepRollback => f.write_str("kvfs cluster resume --keep-rollback"),
            Self::CatchUp => f.write_str("kvfs cluster resume --catch-up"),
            Self::ChooseGeneration(generation) => write!(f, "kvfs cluster choose {generation}"),
            Self::ShowBackupHelp => f.write_str("kvfs backup --help"),
            Self::ShowSecret => f.write_str("kvfs cluster secret"),
            Self::ShowStatus => f.write_str("kvfs status"),
            Self::RotateCredentials => f.write_str(command_key::ROTATE),
            Self::EnableKey(id) => write!(f, "kvfs keys enable {id}"),
            Self::CreateUserKey(user) => write!(f, "kvfs user key {user}"),
            Self::GiveUpMasterKey => f.write_str("kvfs kms give-up"),
            Self::KeepHistory(bucket) => write!(f, "kvfs bucket history {bucket} --keep 7d"),
            Self::DeleteVersion { object, id } => write!(f, "kvfs rm {object} --version {id}"),
        }
    }
}
