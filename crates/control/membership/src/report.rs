//! The state that a server tells the others in each gossip message.
//!
//! A *generation* numbers the metadata of a store, and changes with each recovery. A *slot* is the
//! number of a disk within its server.

use std::collections::BTreeSet;

use admin_api::endpoints::responses::Mount;
use admin_api::status::CoordInfo;
use admin_api::status::warning::{Notices, Step};
use api::log_replica::ReplicaSetId;
use domain::passes::RestoreTestNews;
use domain::sentences::waits_for_new_disks;
use serde::{Deserialize, Serialize};

use crate::generations::{Lineage, Promise};
use crate::latency::LatencyReport;

/// The state of a server. Unlike its name and address, it is not passed on to third servers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The server's release, and its level, a number that says which commands it knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The level that its metadata has recorded, if its coordinator runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recorded_level: Option<u32>,
    /// The end of its log, if its coordinator runs.
    pub log: Option<LogEnd>,
    /// The generation that the server has found in its data directory at the start. It is available
    /// earlier than `log`, while the metadata is still being opened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// The server's generation and the recoveries that have led to it, once they are known.
    pub lineage: Option<Lineage>,
    /// The log index of a change that could not be added to the metadata backup, as noted in a file
    /// on the server's disks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unsaved: Option<u64>,
    /// Whether its metadata has changes that a regression has lost, and the operator has accepted
    /// that loss. A recovery must then not bring these changes back.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_given_up_changes: bool,
    /// Whether its coordinator has left the group, because it has changes that a regression has
    /// lost.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_diverged: bool,
    /// The last entry of each file in which the server has saved such changes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub saved_changes: Vec<LogEnd>,
    /// The replica set record which has proved that the recovery that began the server's generation
    /// has every acknowledged change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proven_replica_set: Option<ReplicaSetId>,
    /// Whether the server can make a [`Promise`]. Every server can, but one of release 0.9
    /// refuses a restore unless all others say so.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub can_restore: bool,
    /// The job of this server that is switching the store to restored metadata, and may commit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub switching: Option<String>,
    /// The promise because of which this process has not served clients since its start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped_for: Option<Promise>,
    /// The fingerprints of the server's master keys, which encrypt the KMS keys, once it has them.
    /// New KMS keys are encrypted with the first.
    pub master_keys: Option<Vec<String>>,
    /// Why its next start would fail, if so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cannot_start: Option<String>,
    /// The servers whose gossip messages keep timing out.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub timed_out: BTreeSet<String>,
    /// The recent latency of its disks, and of its requests to other servers. A server of release
    /// 0.9 sends none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency: Option<LatencyReport>,
    /// The restore test that its coordinator has begun as the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_test: Option<RestoreTestNews>,
    /// Whether a majority follows its coordinator.
    pub leads: bool,
    /// The number of voters that the server's `--voters` asks for.
    pub voters: usize,
    /// The slots of the disks with which it was started.
    pub slots: Vec<u32>,
    /// The slots whose disks were formatted for this cluster, and were not removed.
    #[serde(rename = "stamped")]
    pub formatted: Vec<u32>,
    /// The highest regression counter on the server's disks. The leader keeps advancing these
    /// counters, so a clone has a lower one than its original.
    #[serde(rename = "witness")]
    pub regression_counter: u64,
    /// Whether the starting server has found its cluster, or has decided to create one.
    pub has_started: bool,
    /// Whether this server is a clone that must not serve. It has met another server with the same
    /// name, which has newer disks or has started first.
    pub is_clone: bool,
    /// Whether the server's cluster secret is known to decrypt the keys of the store.
    pub has_proven_secret: bool,
    /// Whether its secret comes from `KVFS_CLUSTER_SECRET`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_secret_set: bool,
    /// A keyed hash of the root key in its settings, if it was started from a MinIO command line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root_key: Option<String>,
    /// The fingerprint of `KVFS_ADMIN_TOKEN`, if its settings have one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_setting: Option<String>,
    /// The time of the rotation whose credentials are in its client file, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rotation_ms: Option<u64>,
    /// A keyed hash of its other settings that apply to the whole store, such as OpenID logins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_settings: Option<String>,
    /// The names of the other servers that belong to its cluster, whether or not they are up.
    pub expects: BTreeSet<String>,
    /// The paths and conditions of its disks.
    pub mounts: Vec<Mount>,
    /// The members of the group, as its own log has them.
    pub members: Vec<CoordInfo>,
    /// Its wall clock at its last round of gossip, in milliseconds.
    pub wall_ms: Option<u64>,
    /// The time since its start.
    pub uptime_seconds: u64,
    /// Why the server serves no clients, if so.
    pub unready: Option<String>,
    /// The operator's step that would end `unready`, if the server knows one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<Step>,
    /// What the server still lacks to pass the readiness check, such as its copies or its vote.
    /// Unlike with `unready`, it may already serve clients.
    pub lacks: Option<String>,
    /// Whether that is an operator's acceptance of its new disks. A server of release 0.9 says so
    /// only in the words of `lacks`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lacks_acceptance: Option<bool>,
    /// Whether the server was told to stop.
    pub is_stopping: bool,
    /// The server's own lines for `kvfs status`.
    pub notices: Notices,
}

impl Report {
    /// Returns whether the server becomes ready only if an operator accepts its new disks.
    pub fn awaits_acceptance(&self) -> bool {
        let from_words = || self.lacks.as_deref().is_some_and(waits_for_new_disks);
        self.unready.is_none() && self.lacks_acceptance.unwrap_or_else(from_words)
    }
}

/// The last entry of a log. Of two logs, the one with the greater end has all committed entries of
/// the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs)]
pub struct LogEnd {
    pub generation: u64,
    pub term: u64,
    pub index: u64,
}
