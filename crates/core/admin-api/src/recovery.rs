//! The messages of `kvfs cluster recover`, which rebuilds the metadata after the loss of its Raft
//! majority. A background *job* first makes a *plan*, which the operator reviews and then applies.

pub mod meta_admin;
pub mod offsite;
pub mod restore;

use serde::{Deserialize, Serialize};

/// One step of a recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(tag = "action", rename_all = "lowercase")]
pub enum RecoveryRequest {
    /// Starts a job that makes a plan. The job runs on the server with the newest metadata.
    Plan(RecoveryOptions),
    /// Returns the state of a job.
    Show(RecoveryJob),
    /// Replaces the metadata with the metadata of the job's plan. The server then restarts.
    Apply(RecoveryJob),
    /// Ends a split brain, in which two *generations* of the metadata have both accepted changes.
    /// Each recovery begins a new generation.
    #[serde(rename = "choose")]
    ChooseGeneration {
        /// The generation with which the stopped servers continue.
        generation: u64,
    },
    /// Does the same as `choose` for the generation of one side. It fails unless a server is
    /// waiting for this choice.
    #[serde(rename = "keep")]
    KeepSide {
        /// The side with which the stopped servers continue.
        side: Side,
    },
}

/// One side of a split brain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Side {
    /// The servers that were absent during the recovery, and have stopped.
    Original,
    /// The store that the recovery has created.
    Recovered,
}

/// The decisions of the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct RecoveryOptions {
    /// Makes a plan that cannot be applied.
    pub dry_run: bool,
    /// Applies the plan in spite of its `blockers`.
    pub force: bool,
    /// Recovers from the backup that ends at this log index, instead of the newest metadata.
    pub entry: Option<u64>,
    /// The history to keep, if a rollback has left two. The other one is given up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<HistoryName>,
    /// The absent disks that are gone for good, each as `SERVER:PATH`. The name of a server stands
    /// for all of its absent disks.
    pub lost: Vec<String>,
}

/// One of two *histories*: states of the metadata that have diverged after a server was set back to
/// an old copy of itself, so that each has changes which the other lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum HistoryName {
    /// The history with which the store has continued since the rollback.
    Current,
    /// The history from before the rollback.
    Earlier,
}

impl HistoryName {
    /// Returns the name of the competing history.
    pub fn other(self) -> Self {
        match self {
            Self::Current => Self::Earlier,
            Self::Earlier => Self::Current,
        }
    }
}

impl std::fmt::Display for HistoryName {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(match self {
            Self::Current => "current",
            Self::Earlier => "earlier",
        })
    }
}

impl std::str::FromStr for HistoryName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "current" => Ok(Self::Current),
            "earlier" => Ok(Self::Earlier),
            _ => Err("expected current or earlier"),
        }
    }
}

/// One of the two histories between which a plan chooses.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct PlannedHistory {
    /// The value of the option `history` that keeps it.
    pub name: HistoryName,
    /// Whether the plan keeps it. This is false for both histories until one is chosen.
    pub is_kept: bool,
    /// Number of objects and versions that only this history has.
    #[serde(rename = "own_objects")]
    pub exclusive_objects: u64,
    /// The first hundred of those objects and versions.
    #[serde(rename = "own_names")]
    pub exclusive_names: Vec<String>,
    /// The value of the option `entry` that keeps it, if there is one.
    pub entry: Option<u64>,
}

/// Identifies the job that makes one recovery plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct RecoveryJob {
    /// The server that runs the job.
    pub server: String,
    /// A random id.
    pub id: String,
}

/// The state of a job. It runs until it has a plan or an error.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RecoveryState {
    /// The job, for further requests.
    pub job: RecoveryJob,
    /// Its current step, for people.
    pub step: String,
    /// Bytes of metadata that it has read.
    pub bytes: u64,
    /// Its result.
    pub plan: Option<RecoveryPlan>,
    /// Why there is no plan.
    pub failure: Option<String>,
    /// The generation that a choice has kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
}

/// The metadata with which a store would continue, and what that metadata lacks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RecoveryPlan {
    /// The source of the metadata.
    pub source: RecoverySource,
    /// The time of a backup's last change, in RFC 3339.
    pub time: Option<String>,
    /// The last log entry in the metadata.
    pub entry: u64,
    /// Whether the disks prove that the metadata has each acknowledged change.
    pub is_complete: bool,
    /// If the metadata is not proven complete, a description of the changes that it may lack.
    #[serde(rename = "may_lack")]
    pub possible_loss: Option<String>,
    /// Whether the metadata has a hold on deletes that the recovery ends. `None` if there is
    /// nothing to recover.
    #[serde(rename = "has_hold")]
    pub ends_delete_hold: Option<bool>,
    /// Whether the metadata comes from a backup file whose restore was interrupted, so that the
    /// recovery finishes that restore.
    pub finishes_restore: bool,
    /// The log index at which the recovered store begins. 0 if nothing will be replaced.
    pub first_index: u64,
    /// Number of objects in the metadata.
    pub objects: u64,
    /// The disks of this store that have responded.
    pub disks: Vec<String>,
    /// Empty disks that are mounted where registered disks were. The store will use them as new
    /// disks.
    pub new_disks: Vec<String>,
    /// Registered disks that have not responded. Their copies will be created again.
    pub missing_disks: Vec<String>,
    /// A sentence about each disk that is read-only, has failed or hangs.
    pub faulty_disks: Vec<String>,
    /// The empty disks of `new_disks` by their servers and paths, as in `a:/mnt/d2`.
    pub new_disk_names: Vec<String>,
    /// Whether the master key of any of the `lost_keys` is missing. `kvfs kms give-up` must then
    /// follow the recovery.
    pub lacks_master_key: bool,
    /// Number of objects and versions that lack chunks.
    pub unreadable_objects: u64,
    /// The names of the first hundred unreadable objects and versions.
    pub unreadable_names: Vec<String>,
    /// Number of contents whose bytes are only at the source of a move.
    pub remote_objects: u64,
    /// Number of these that the source is known to lack, or that it does not confirm. With `force`,
    /// the recovery ends its hold although this many are unconfirmed.
    pub remote_missing: u64,
    /// Number of objects and versions that would be dropped, because only the other of two diverged
    /// generations has them.
    pub dropped_objects: u64,
    /// The first hundred of those objects and versions.
    pub dropped_names: Vec<String>,
    /// Both histories, if a rollback has left two.
    pub histories: Vec<PlannedHistory>,
    /// The server whose saved changes are the source of the metadata, in place of the disks.
    #[serde(rename = "saved_by")]
    pub saved_changes_server: Option<String>,
    /// The KMS keys that the given secrets cannot decrypt.
    pub lost_keys: Vec<String>,
    /// The access keys that the recovery disables, because the metadata that it gives up has
    /// revoked them.
    pub disabled_keys: Vec<String>,
    /// Number of chunks on the disks that this metadata does not know, from later writes or
    /// interrupted uploads. They will be deleted.
    pub unknown_chunks: u64,
    /// The reasons why the plan is refused without `force`, each with advice on how to avoid it.
    #[serde(rename = "obstacles")]
    pub blockers: Vec<String>,
}

impl RecoveryPlan {
    /// Returns whether both histories remain after this plan. The hold on deletes then protects the
    /// chunks of the earlier one, and must not end even for a moment.
    pub fn awaits_choice(&self) -> bool {
        !self.histories.is_empty() && !self.histories.iter().any(|history| history.is_kept)
    }
}

/// The origin of recovered metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum RecoverySource {
    /// The metadata works, so there is nothing to recover.
    #[default]
    None,
    /// The metadata was already restored, and deletes on the disks are still blocked.
    #[serde(rename = "restored")]
    AlreadyRestored,
    /// The log of a server that has lost its majority.
    Survivor,
    /// The backup on the disks.
    Backup,
}
