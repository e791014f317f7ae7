//! The messages with which `kvfs cluster rotate-credentials` replaces the credentials in the client
//! files of all servers.
//!
//! Like those of [`crate::recovery::restore`], these routes need the admin token itself, and so are
//! not in the table of endpoints.

use std::time::Duration;

use http::Method;
use serde::{Deserialize, Serialize};

use crate::caller::AdminPermission;
use crate::route::{Route, ServedBy};

/// Begins a rotation, and returns a [`Rotated`]. The request needs a
/// [proof](crate::recovery::restore::Proof) of the cluster secret, because the admin token may have
/// leaked.
pub static ROTATE: Route = route("/v1/admin/servers/rotate-credentials");

/// Returns a JSON object with the time of the rotation whose credentials each ready server uses, in
/// milliseconds, by the server's name.
pub static PROGRESS: Route = route("/v1/admin/servers/credentials");

const fn route(path: &'static str) -> Route {
    Route {
        name: "ROTATE_CREDENTIALS",
        summary: "",
        method: Method::POST,
        path,
        by: ServedBy::Gateway,
        needs: AdminPermission::Root,
        example: "{}",
        timeout: Duration::from_secs(30),
    }
}

/// A rotation that the store has recorded. The servers complete it by themselves.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Rotated {
    /// The time of the rotation, in milliseconds.
    pub time_ms: u64,
    /// The servers that are running.
    pub servers: Vec<String>,
    /// The servers that have not responded. They change their credentials when they return.
    pub absent_servers: Vec<String>,
    /// The running servers whose `KVFS_ADMIN_TOKEN` is revoked.
    pub servers_with_token_setting: Vec<String>,
    /// The id of the access key that is revoked, if commands had one.
    pub revoked_access_key: Option<String>,
    /// The names of the URL keys that are revoked.
    pub revoked_url_keys: Vec<String>,
}
