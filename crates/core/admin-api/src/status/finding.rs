//! Problems that the leader reports in the status as typed values, and that no other field of the
//! status covers.

use serde::{Deserialize, Serialize};

/// A problem that the leader or its server has found, in a machine-readable form.
///
/// Problems of the stored data are in `data.reason_codes`, and those that need an operator are in
/// `warnings`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum StatusFinding {
    /// Fewer disks are up than an upload needs.
    TooFewDisksForUploads {
        /// The write quorum.
        needed: usize,
        /// The number of disks that are up and accept data.
        available: usize,
    },
    /// Enough disks are up for an upload, but too few of them have free space.
    DisksFull,
    /// The data directory of every working voter is full, so uploads are refused.
    MetadataFull,
    /// The data could be read, but no server is ready for clients.
    NoServerReady,
    /// Some of the servers that should vote have not become voters yet, as in a new cluster.
    TooFewVoters {
        /// The current number of voters.
        voters: usize,
        /// The number of voters that the cluster should have.
        wanted: usize,
    },
    /// A server with data does not respond, although the probes of its disks have not failed yet.
    ServerSilent {
        /// The name of the server.
        server: String,
    },
    /// The last backup of the metadata has failed, and too few disks are up for the next one.
    TooFewDisksForBackups,
    /// A finding that only a later version knows.
    #[serde(other)]
    Unknown,
}
