//! Warnings: problems that do not affect the data yet, but reduce the margin of safety against a
//! loss.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

/// The reminder to save the cluster secret. A starting server prints it instead of the warning
/// [`WarningCode::SecretUnconfirmed`].
pub const KEEP_THE_SECRET: &str = "keep a copy of the cluster secret on another machine: a restore \
    needs it for access keys and encrypted objects. `kvfs cluster secret` prints it. Then run \
    `kvfs cluster secret --confirm`, which also encrypts the names of objects on the disks";

/// A problem that needs an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Warning {
    /// Its kind.
    pub code: WarningCode,
    /// The address of the coordinator or node, or the name of the server or bucket. Empty if it
    /// concerns none.
    pub subject: String,
    /// A full sentence for people. It ends with the text of `next`.
    pub text: String,
    /// The next step, if one is known.
    #[serde(default)]
    pub next: Option<Step>,
}

/// The next step of an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Step {
    /// The instruction, with the condition under which the command is right.
    pub text: String,
    /// A complete command line, which can be run on any server. `None` if no command helps.
    pub command: Option<String>,
    /// The introduction of `text`, and then each of its numbered actions without the number. Empty
    /// if the step has only one action.
    #[serde(default)]
    pub parts: Vec<String>,
    /// Whether `command` gives up data or redundancy, so that nobody should run it without reading
    /// `text`.
    #[serde(default)]
    pub gives_up_data: bool,
}

impl Step {
    /// Returns a step without a command, such as mounting a disk.
    pub fn by_hand(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            command: None,
            parts: Vec::new(),
            gives_up_data: false,
        }
    }

    /// Returns a step whose text is `text` followed by the command, as in "If it is new, run `kvfs
    /// …`".
    pub fn run(text: impl Display, command: impl Display) -> Self {
        Self {
            text: format!("{text} `{command}`"),
            command: Some(command.to_string()),
            parts: Vec::new(),
            gives_up_data: false,
        }
    }

    /// Returns a step like [`Step::run`], for a command that gives up data or redundancy.
    pub fn give_up(text: impl Display, command: impl Display) -> Self {
        Self {
            gives_up_data: true,
            ..Self::run(text, command)
        }
    }

    /// Returns a step with several numbered actions. `command` is the command of the first action.
    pub fn in_parts(introduction: &str, actions: &[&str], command: &str) -> Self {
        let parts = [introduction].into_iter().chain(actions.iter().copied());
        let mut step = Self {
            text: String::new(),
            command: Some(command.into()),
            parts: parts.map(String::from).collect(),
            gives_up_data: false,
        };
        step.text = step.numbered_parts().join(" ");
        step
    }

    /// Returns the introduction and then each action with its number, or only `text` if the step
    /// has no parts.
    pub fn numbered_parts(&self) -> Vec<String> {
        let Some((introduction, actions)) = self.parts.split_first() else {
            return vec![self.text.clone()];
        };
        let numbered = actions
            .iter()
            .enumerate()
            .map(|(nth, action)| format!("({}) {action}", nth + 1));
        [introduction.clone()].into_iter().chain(numbered).collect()
    }
}

impl Warning {
    /// Returns a warning without a next step.
    pub fn new(code: WarningCode, subject: impl Display, problem: impl Into<String>) -> Self {
        Self {
            code,
            subject: subject.to_string(),
            text: problem.into(),
            next: None,
        }
    }

    /// Returns the text without the next step.
    pub fn problem(&self) -> &str {
        let step = self.next.as_ref();
        step.and_then(|step| self.text.strip_suffix(&step.text)?.strip_suffix(": "))
            .unwrap_or(&self.text)
    }

    /// Adds the next step.
    pub fn then(self, step: Step) -> Self {
        Self {
            text: format!("{}: {}", self.text, step.text),
            next: Some(step),
            ..self
        }
    }
}

/// The lines that servers add to `kvfs status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Notices {
    /// Problems that need an operator.
    pub warnings: Vec<Warning>,
    /// Facts that an operator should know.
    pub notes: Vec<String>,
}

/// The kind of a [`Warning`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum WarningCode {
    /// A coordinator does not respond to the leader, or is not participating.
    CoordinatorDown,
    /// The disk of a coordinator is nearly full.
    CoordinatorFull,
    /// The tables of a coordinator differ from those of another one.
    CoordinatorDiffers,
    /// Backups of the metadata fail or are overdue.
    BackupFails,
    /// A data node accepts no more chunks.
    NodeFull,
    /// The drain of a node, which moves its data to other nodes, cannot proceed.
    DrainWaits,
    /// Missing copies cannot be created.
    RepairWaits,
    /// The nodes of one machine are not in one failure domain, so that machine can get several
    /// copies of a chunk.
    SharedHost,
    /// The store is close to the largest supported size.
    NearLimit,
    /// The history in which a bucket keeps its replaced objects is close to a limit, fills the
    /// disks, or has lost a snapshot.
    HistoryFull,
    /// A consumer of a bucket's changes, such as a webhook or a mirror, is far behind or has missed
    /// changes.
    ReaderBehind,
    /// Replication rules copy several buckets into the same bucket at another site.
    BucketsMerged,
    /// A metadata backup on the data nodes was made before a secret or key was changed.
    BackupOutdated,
    /// The store has generated its cluster secret, and no operator has confirmed a copy of it.
    SecretUnconfirmed,
    /// The last restore test of the metadata backups on the data nodes has failed.
    RestoreFails,
    /// A metadata backup on the data nodes has changes that the last restore has left out.
    ChangesLeftOut,
    /// A setting of a server is unsafe, or has no effect.
    ServerSettings,
    /// A second process claims the name of a server, or a server of another cluster responds in its
    /// place.
    ServerConflict,
    /// A recovery has continued without an encryption key, so the objects that need it cannot be
    /// read.
    KeyLost,
    /// A server does not respond.
    ServerDown,
    /// A server responds to the others, but serves no clients.
    ServerUnready,
    /// A disk of a running server has failed or is missing.
    DiskFailed,
    /// A running server has an empty or changed disk that the cluster does not use.
    DiskUnused,
    /// The clock of a server differs from those of the others.
    ClockSkew,
    /// An erasure coding scheme needs more disks or failure domains than the store has.
    SchemeMisfit,
    /// A server has a backup with acknowledged changes that the cluster has lost in a regression.
    ChangesLost,
    /// A server could not start again, now or soon: a key, a secret or a certificate would fail.
    StartWouldFail,
    /// A server lacks the master key with which another server would encrypt new keys.
    MasterKeyDiffers,
    /// Some objects have all their copies or shards, but so many of them in one failure domain that
    /// they would not survive its loss.
    PoorSpread,
    /// The store has one voter, and acknowledges new changes before a second device or the second
    /// server has a copy of them.
    #[serde(rename = "tail-lapsed")]
    LogReplicaDegraded,
    /// A backup at another site fails, or its newest restore point or check is overdue.
    OffsiteBehind,
    /// The metadata was restored from another site, and the chunks have not been copied back yet.
    #[serde(rename = "fill-needed")]
    DataRestoreNeeded,
    /// Notifications and lifecycle rules are paused since a restore from another site.
    RulesPaused,
    /// The access key with which commands on the servers sign their S3 requests was removed or
    /// disabled.
    BuiltInKey,
    /// A move from another store does not advance, because of its source or a lack of space.
    MoveWaits,
    /// The source of a move lacks objects whose bytes have not been fetched.
    SourceLacksData,
    /// A lifecycle rule at the source of a move can delete objects before they are fetched.
    SourceExpires,
    /// The store has stopped deleting at the source of a move, until the operator allows it again.
    FreeingStopped,
    /// All bytes of a move are fetched, but switching its source off would lose something.
    MoveIncomplete,
    /// A kind that only a later version knows.
    #[serde(other)]
    Unknown,
}

impl WarningCode {
    /// All kinds that this version reports, with their names in JSON and metrics.
    pub const ALL: [(Self, &str); 39] = [
        (Self::CoordinatorDown, "coordinator-down"),
        (Self::CoordinatorFull, "coordinator-full"),
        (Self::CoordinatorDiffers, "coordinator-differs"),
        (Self::BackupFails, "backup-fails"),
        (Self::NodeFull, "node-full"),
        (Self::DrainWaits, "drain-waits"),
        (Self::RepairWaits, "repair-waits"),
        (Self::SharedHost, "shared-host"),
        (Self::NearLimit, "near-limit"),
        (Self::HistoryFull, "history-full"),
        (Self::ReaderBehind, "reader-behind"),
        (Self::BucketsMerged, "buckets-merged"),
        (Self::BackupOutdated, "backup-outdated"),
        (Self::SecretUnconfirmed, "secret-unconfirmed"),
        (Self::RestoreFails, "restore-fails"),
        (Self::ChangesLeftOut, "changes-left-out"),
        (Self::ServerSettings, "server-settings"),
        (Self::ServerConflict, "server-conflict"),
        (Self::KeyLost, "key-lost"),
        (Self::ServerDown, "server-down"),
        (Self::ServerUnready, "server-unready"),
        (Self::DiskFailed, "disk-failed"),
        (Self::DiskUnused, "disk-unused"),
        (Self::ClockSkew, "clock-skew"),
        (Self::SchemeMisfit, "scheme-misfit"),
        (Self::ChangesLost, "changes-lost"),
        (Self::StartWouldFail, "start-would-fail"),
        (Self::MasterKeyDiffers, "master-key-differs"),
        (Self::PoorSpread, "poor-spread"),
        (Self::LogReplicaDegraded, "tail-lapsed"),
        (Self::OffsiteBehind, "offsite-behind"),
        (Self::DataRestoreNeeded, "fill-needed"),
        (Self::RulesPaused, "rules-paused"),
        (Self::BuiltInKey, "built-in-key"),
        (Self::MoveWaits, "move-waits"),
        (Self::SourceLacksData, "source-lacks-data"),
        (Self::SourceExpires, "source-expires"),
        (Self::FreeingStopped, "freeing-stopped"),
        (Self::MoveIncomplete, "move-incomplete"),
    ];

    /// Returns its name in JSON and metrics.
    pub fn name(self) -> &'static str {
        let known = Self::ALL.into_iter().find(|(code, _)| *code == self);
        known.map_or("unknown", |(_, name)| name)
    }
}
