//! The state of the servers of a cluster, and what their loss would do.

use domain::failure_forecast::FailureForecast;
use serde::{Deserialize, Serialize};

use crate::status::data_health::DataHealth;

/// The state of a server, as seen by the server that responds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct ServerState {
    /// Its name.
    pub name: String,
    /// The address at which it was last seen.
    pub address: Option<String>,
    /// Whether it responds.
    pub is_up: bool,
    /// The server's role in the Raft group of the metadata.
    pub role: ServerRole,
    /// Why `kvfs ready` fails on that server, if the server reports a reason.
    pub waits_for: Option<String>,
    /// The server's version and feature level, such as `0.9.0 (level 20)`. `None` if the server is
    /// down, or has not reported them.
    #[serde(default)]
    pub version: Option<String>,
}

/// A change of the redundancy of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NewRedundancy {
    /// `auto`, `copies`, or `EC:N`.
    pub setting: String,
    /// Whether the setting is only needed while a disk is being removed. The store then reports the
    /// setting that it replaces as `usual_setting`, until the next change without this field.
    #[serde(default)]
    pub is_interim: bool,
}

impl NewRedundancy {
    /// Returns the request for a setting that is meant to stay.
    pub fn lasting(setting: String) -> Self {
        Self {
            setting,
            is_interim: false,
        }
    }
}

/// The redundancy of new S3 objects in buckets without a policy, on the server that responds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct RedundancyReport {
    /// The setting of the store: `auto`, `copies`, or `EC:N`.
    pub setting: String,
    /// The scheme of large objects, such as `4+2`. `None` if they get copies.
    pub ec: Option<String>,
    /// The number of copies of all other objects.
    pub copies: u8,
    /// Whether this server's own settings override the scheme that the store has chosen.
    pub is_overridden: bool,
    /// The setting to which `kvfs disk remove` returns, if that command has changed the setting for
    /// a conversion and has not finished yet.
    #[serde(default)]
    pub usual_setting: Option<String>,
}

/// The role of a server in the Raft group of the metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ServerRole {
    /// The server is the Raft leader.
    Leader,
    /// The server votes, but does not lead.
    Voter,
    /// The server has a copy of the metadata, but no vote.
    Learner,
    /// The server has no copy of the metadata.
    #[default]
    #[serde(other)]
    None,
}

/// The status as far as one server knows it. It is also available without a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct LocalStatus {
    /// The name of the server that responds.
    pub server: String,
    /// The leader, if this server reaches one.
    pub leader: Option<String>,
    /// The state `unavailable`, with its cause. `None` if the server works. The state of the data
    /// must then be read from the cluster status.
    pub verdict: Option<DataHealth>,
    /// The health summary, if `verdict` is set.
    #[serde(default)]
    pub health: Option<crate::status::health::HealthSummary>,
    /// The servers that it reaches or expects.
    pub servers: Vec<ServerState>,
}

/// The effect of the loss of one server or failure domain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Loss {
    /// Its name.
    pub name: String,
    /// Whether this is a failure domain with several servers.
    pub is_domain: bool,
    /// Whether reads, writes and elections would work without this server or domain.
    #[serde(rename = "outlook")]
    pub failure_forecast: FailureForecast,
}

/// Names the servers that are about to stop.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Without {
    /// Names of servers or failure domains, separated by commas.
    pub without: String,
}

/// The answer to "may these servers stop now?".
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Check {
    /// The servers in question.
    pub without: Vec<String>,
    /// Whether reads and writes work without these servers. If no server was named, whether they
    /// work without any one server.
    pub may_stop: bool,
    /// The failure forecast without these servers, and without the servers that are down.
    #[serde(rename = "outlook")]
    pub failure_forecast: FailureForecast,
    /// The servers that are down or stopping already.
    pub down: Vec<String>,
    /// The reason why a good forecast is not certain yet, if there is one. No server may stop in
    /// that case.
    pub pending: Option<String>,
    /// Blockers that forbid the stop in spite of a good forecast, such as a restart that would
    /// fail.
    #[serde(default)]
    #[serde(rename = "obstacles")]
    pub blockers: Vec<String>,
    /// If no server was named, the failure forecast for each server and failure domain that is up.
    pub losses: Vec<Loss>,
}
