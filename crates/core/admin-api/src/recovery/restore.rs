//! The messages with which `kvfs cluster recover --from` restores a backup into running servers,
//! and with which `kvfs cluster resume` ends the pause afterwards (ADR 194).
//!
//! The command uploads the metadata of a *restore point* in a backup target, or a backup file, to
//! one server. A background *job* on that server makes a *plan*. When the command applies the plan,
//! all servers stop serving, and switch to the uploaded metadata.
//!
//! These routes are not in the table of endpoints, because a gateway adds the admin token to the
//! routes of that table on behalf of an access key. All of them need the admin token itself.
//! [`DESCRIBE`], [`RESTORE`] and [`UPLOAD`] also need a [`Proof`] of the cluster secret.

use std::time::Duration;

use domain::feed::sites::{RollbackChoice, RollbackRow};
use http::Method;
use serde::{Deserialize, Serialize};

use crate::caller::AdminPermission;
use crate::recovery::offsite::SpaceNeeded;
use crate::route::{Route, ServedBy};

/// Returns a challenge for one [`Proof`], as a JSON string.
pub static CHALLENGE: Route = route("/v1/admin/servers/challenge");

/// Takes [`RestoreOptions`], and returns the [`RestoreSituation`].
pub static DESCRIBE: Route = route("/v1/admin/servers/restore-situation");

/// Takes a [`RestoreRequest`], and returns a [`RestoreState`].
pub static RESTORE: Route = route("/v1/admin/servers/restore");

/// Takes a message of [`crate::recovery::offsite::encode`]: the id of a job and an offset, followed
/// by the bytes of the metadata at that offset. A repeated message does no harm.
pub static UPLOAD: Route = route("/v1/admin/servers/restore-metadata");

/// Takes a [`Resume`], and returns a [`Resumed`].
pub static RESUME: Route = route("/v1/admin/servers/resume");

/// Maximum number of bytes of metadata in one message to [`UPLOAD`]. It is half of the limit for
/// the body of an admin request.
pub const UPLOAD_BYTES: usize = 1 << 20;

/// Maximum length of each text that a [`RestoreRecord`] takes from a request.
pub const MAX_TEXT_BYTES: usize = 256;

const fn route(path: &'static str) -> Route {
    Route {
        name: "RESTORE",
        summary: "",
        method: Method::POST,
        path,
        by: ServedBy::Gateway,
        needs: AdminPermission::Root,
        example: "a message",
        timeout: Duration::from_secs(120),
    }
}

/// The query of a request that proves the cluster secret without containing it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Proof {
    /// A response of [`CHALLENGE`]. The server accepts it once.
    pub challenge: String,
    /// A keyed hash of the challenge, the path and the body.
    pub proof: String,
}

/// The arguments of the command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RestoreOptions {
    /// Identifies the target, however the operator has spelled its location.
    pub target: String,
    /// Whether the backup is a file with only metadata, and not a target that also has the data.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_file: bool,
    /// The text of `--at`, as the operator has typed it.
    pub at: Option<String>,
    /// Allows the restore to replace an existing store.
    pub rollback: bool,
    /// The absent servers that are gone for good.
    pub lost: Vec<String>,
    /// Accepts the blockers that have [`Blocker::is_forceable`].
    pub force: bool,
    /// Makes a plan that cannot be applied.
    pub dry_run: bool,
}

/// The restore point that the command has chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoint {
    /// The name by which the command finds the point in the target again.
    pub name: String,
    /// Its time, in Unix milliseconds.
    pub time_ms: u64,
    /// Whether the target has no later point.
    pub is_newest: bool,
}

/// The store's record of its last restore. It is part of the restored metadata, so it exists
/// exactly if the servers have switched. The row [`domain::config::LAST_RESTORE`] stores it as
/// JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreRecord {
    /// The [`RestoreOptions::target`] of the command.
    pub target: String,
    /// Its [`RestoreOptions::is_file`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_file: bool,
    /// Its [`RestoreOptions::at`].
    pub at: Option<String>,
    /// The point that was restored.
    pub point: RestorePoint,
    /// Whether the restore has replaced an existing store.
    pub is_rollback: bool,
    /// The servers that the plan has named. The disks of any other server are gone.
    pub servers: Vec<String>,
    /// Whether the operator has accepted a plan with [`RestorePlan::lacks_master_key`].
    pub lacks_master_key: bool,
}

impl RestoreRecord {
    /// Returns whether a command with these options repeats the one that began this restore.
    pub fn is_repeated_by(&self, options: &RestoreOptions) -> bool {
        self.target == options.target && self.at == options.at
    }

    /// Returns the command that continues this restore, with a placeholder for the target. A file
    /// is no longer needed.
    pub fn command(&self) -> String {
        match &self.at {
            _ if self.is_file => "kvfs cluster recover".into(),
            Some(at) => format!("kvfs cluster recover --from TARGET --at '{at}'"),
            None => "kvfs cluster recover --from TARGET".into(),
        }
    }
}

/// What a command has to do with its options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "situation", rename_all = "lowercase")]
pub enum RestoreSituation {
    /// Begin a restore.
    New {
        /// The id of the store that the restore would replace, in hex. `None` on new servers.
        cluster_id: Option<String>,
    },
    /// Ask again until a server has switched to restored metadata. The time that this takes grows
    /// with the metadata, so it has no limit.
    Switching {
        /// The name of that server, which is responding.
        server: String,
    },
    /// Ask again in a moment, because the servers are starting.
    Wait {
        /// What the servers wait for, and what the operator can do if that lasts.
        reason: String,
    },
    /// Copy the missing data, because the servers have the metadata of this restore.
    Incomplete(RestoreRecord),
    /// Change nothing, because the store has the metadata and the data of this restore.
    Complete(RestoreRecord),
}

/// One step of a restore. All steps of a job go to the same server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "lowercase")]
#[expect(missing_docs)]
pub enum RestoreRequest {
    /// Begins a job, which takes the metadata at [`UPLOAD`]. It replaces an abandoned job.
    Begin {
        options: RestoreOptions,
        point: RestorePoint,
    },
    /// Ends the upload, and starts to make the plan.
    Plan { job: String },
    /// Returns the state of the job.
    Show { job: String },
    /// Starts the switch to the metadata of the plan. It goes on if the command ends, and the
    /// server restarts at its end.
    Apply { job: String },
}

/// The state of a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreState {
    /// The id of the job, for further requests.
    pub job: String,
    /// Its current step, for people.
    pub step: String,
    /// The plan, once it is made.
    pub plan: Option<RestorePlan>,
    /// Why the job has ended without changing the store.
    pub failure: Option<String>,
    /// Whether the cause of that failure may pass by itself, such as the restart of a server.
    pub may_repeat: bool,
}

/// What a restore would do, and what it would give up.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RestorePlan {
    /// Whether the restore replaces an existing store. Otherwise all its servers are new.
    pub is_rollback: bool,
    /// The servers that will run the restored store.
    pub servers: Vec<String>,
    /// The servers of the store that do not respond.
    pub absent_servers: Vec<String>,
    /// The running servers that the restore leaves alone, such as the real servers during a drill,
    /// each as `NAME at ADDRESS`.
    pub other_servers: Vec<String>,
    /// Number of objects in the restore point.
    pub objects: u64,
    /// Number of objects and versions in a file whose chunks the disks lack.
    pub unreadable_objects: u64,
    /// The names of the first hundred of them.
    pub unreadable_names: Vec<String>,
    /// Number of contents in the restore point whose bytes are only at the source of a move.
    pub remote_objects: u64,
    /// Number of these that the source lacks, or could not be asked for.
    pub remote_missing: u64,
    /// The names of the first hundred of them.
    pub remote_missing_names: Vec<String>,
    /// The bytes that must be copied from the target, without copies and parity.
    pub missing_bytes: u64,
    /// The space that those bytes take on the disks.
    pub space: SpaceNeeded,
    /// The free bytes of all disks.
    pub free_bytes: u64,
    /// Whether the store's current metadata could be read. If not, the following losses are
    /// unknown.
    pub knows_losses: bool,
    /// Number of objects and versions that were written after the restore point, and are lost.
    pub later_objects: u64,
    /// The names of the first hundred of them.
    pub later_names: Vec<String>,
    /// The access keys that were revoked after the restore point, and that the restore disables.
    pub disabled_keys: Vec<String>,
    /// The root key and the built-in key, if they were revoked after the restore point. They work
    /// again.
    pub returning_keys: Vec<String>,
    /// The keys in the restore point that the secrets of the server cannot decrypt.
    pub lost_keys: Vec<String>,
    /// Whether the master key of any of the `lost_keys` is missing. `kvfs kms give-up` must then
    /// follow the switch.
    pub lacks_master_key: bool,
    /// The reasons against the plan.
    pub blockers: Vec<Blocker>,
}

impl RestorePlan {
    /// Returns whether the blockers allow the plan, with or without `--force`.
    pub fn is_allowed(&self, force: bool) -> bool {
        let is_accepted = |blocker: &Blocker| force && blocker.is_forceable;
        self.blockers.iter().all(is_accepted)
    }
}

/// A reason against a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocker {
    /// The problem, and how to avoid it.
    pub text: String,
    /// Whether `--force` accepts the problem.
    pub is_forceable: bool,
}

/// Fails if `pending` is a rollback of a store with another site, and the operator has named no
/// `choice`. Catching up would undo the rollback, so it is never the default.
pub fn ensure_chosen(
    pending: Option<&RollbackRow>,
    choice: Option<RollbackChoice>,
) -> Result<(), crate::AdminError> {
    if choice.is_some() || !pending.is_some_and(|rollback| rollback.has_sites) {
        return Ok(());
    }
    Err(crate::AdminError::Conflict(
        "this store was rolled back, and has another site, so nothing was changed. To return the \
         other site to the restore point too, pass --keep-rollback. To take its later changes \
         instead, pass --catch-up"
            .into(),
    ))
}

/// The request that ends the pause after a restore. It resumes events, replication and lifecycle
/// rules, and releases the hold on deletes, which gives up the data that was written after the
/// restore point. A hold needs a finished [comparison of the disks](crate::endpoints::AUDIT_HOLD).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Resume {
    /// What the other sites do. A store that was rolled back and has another site needs it.
    pub choice: Option<RollbackChoice>,
    /// Releases the hold even if objects lack chunks, if disks could not be compared, or if the
    /// source of a move does not confirm its objects.
    pub force: bool,
}

/// What a [`Resume`] has changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resumed {
    /// Whether it has resumed the rules.
    pub rules_resumed: bool,
    /// Whether it has released the hold of a restore.
    pub hold_released: bool,
    /// Number of files on the disks that belong to no object, and will be deleted.
    pub later_copies: u64,
}
