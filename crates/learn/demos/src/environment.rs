//! The environment variables with which a demo's processes start.
//!
//! The secrets are constants. A demo's cluster runs for seconds and listens only on loopback, so
//! they need not be random.

use crate::cluster::{GatewaySettings, ProcessId, Shape};

const CLUSTER_SECRET: &str = "the cluster secret of a demo";

/// The admin token of the demos.
pub const ADMIN_TOKEN: &str = "the admin token of a demo";

/// Secret of the key `v1` for signing URLs, which every new cluster has.
pub const URL_SECRET: &str = "the url key of a demo";

/// Environment variables with the secrets that an operator's `kvfs` commands need.
pub const SECRETS: [(&str, &str); 3] = [
    ("KVFS_CLUSTER_SECRET", CLUSTER_SECRET),
    ("KVFS_ADMIN_TOKEN", ADMIN_TOKEN),
    ("EDGE_URLKEY_SECRET", URL_SECRET),
];

/// Short names of gateway settings, and their environment variables without the prefix `EDGE_`.
const OF_GATEWAYS: &[(&str, &str)] = &[
    ("copies", "REPLICAS"),
    ("write-quorum", "QUORUM_WRITE"),
    ("chunk-size", "CHUNK_SIZE"),
    ("chunk-mode", "CHUNK_MODE"),
    ("body-budget", "BODY_BUDGET"),
    ("skip-auth", "SKIP_AUTH"),
];

/// Short names of coordinator settings, and their environment variables without the prefix `EDGE_`
/// or `COORD_`.
const OF_HOSTS: &[(&str, &str)] = &[
    ("gc-delay", "GC_DELAY"),
    ("gc-every", "GC_INTERVAL"),
    ("sweep-every", "SWEEP_INTERVAL"),
    ("sweep-delay", "SWEEP_DELAY"),
    ("repair-after", "REPAIR_AFTER"),
    ("repair-rate", "REPAIR_RATE"),
    ("rebalance-after", "REBALANCE_AFTER"),
    ("backup-every", "SNAPSHOT_INTERVAL"),
    ("backup-keep", "SNAPSHOT_KEEP"),
];

/// Facts about a process and the rest of the cluster, from which its environment is derived.
pub struct ProcessContext<'a> {
    /// Address on which the process listens.
    pub address: String,
    /// The data directory of the process.
    pub home: String,
    /// Addresses of the data nodes.
    pub nodes: Vec<String>,
    /// Addresses of all coordinators. Empty if there is only one.
    pub hosts: Vec<String>,
    /// Settings from the script.
    pub settings: &'a GatewaySettings,
    /// Numbers of processes in the cluster.
    pub shape: Shape,
}

/// Returns the secret of the URL key `kid`.
pub fn url_secret(kid: &str) -> String {
    if kid == "v1" {
        URL_SECRET.into()
    } else {
        format!("the url key {kid} of a demo")
    }
}

/// Returns the subcommand of `kvfs` that runs this process.
pub fn role(who: ProcessId) -> &'static str {
    match who {
        ProcessId::Node(_) => "dn",
        ProcessId::Coord(_) => "coord",
        ProcessId::Gateway(_) => "edge",
    }
}

/// Returns the directory for scheduled backups, relative to the demo's directory.
pub fn backups_of(who: ProcessId) -> String {
    format!("{who}.backups")
}

/// Returns the path of the metadata change log, which has a line for each applied Raft entry. The
/// path is relative to the demo's directory.
pub fn change_log_of(who: ProcessId) -> String {
    format!("{who}.audit.jsonl")
}

/// Returns the environment variables for `who`.
pub fn variables(who: ProcessId, context: &ProcessContext<'_>) -> Vec<(String, String)> {
    let mut variables: Vec<(String, String)> =
        vec![("KVFS_CLUSTER_SECRET".into(), CLUSTER_SECRET.into())];
    let prefix = match who {
        ProcessId::Node(_) => "DN",
        ProcessId::Coord(_) => "COORD",
        ProcessId::Gateway(_) => "EDGE",
    };

    let mut add = |name: &str, value: String| variables.push((format!("{prefix}_{name}"), value));
    add("ADDR", context.address.clone());

    match who {
        ProcessId::Node(_) => {
            add("ID", who.to_string());
            add("DATA_DIR", context.home.clone());
            // Demos write little data and delete it afterwards, so they may run on a nearly full
            // disk.
            add("RESERVE_BYTES", "0".into());
            // Store each chunk in its own file, because demos show and damage these files.
            add("SEGMENTS", "false".into());
            return variables;
        }
        ProcessId::Gateway(_) => {
            for (short, name) in OF_GATEWAYS {
                context
                    .settings
                    .get(*short)
                    .into_iter()
                    .for_each(|value| add(name, value.clone()));
            }
            if context.shape.coordinators > 0 {
                add("COORD_URL", context.hosts.join(","));
            } else {
                host(who, context, &mut add);
            }
        }
        ProcessId::Coord(_) => host(who, context, &mut add),
    }

    variables.push(("KVFS_ADMIN_TOKEN".into(), ADMIN_TOKEN.into()));
    variables.push(("EDGE_URLKEY_SECRET".into(), URL_SECRET.into()));
    variables
}

/// Adds the variables for processes that run a coordinator.
fn host(who: ProcessId, context: &ProcessContext<'_>, add: &mut impl FnMut(&str, String)) {
    add("DATA_DIR", context.home.clone());
    add("DNS", context.nodes.join(","));
    if context.hosts.len() > 1 {
        add("PEERS", context.hosts.join(","));
        add("SELF_URL", format!("http://{}", context.address));
    }

    for (short, name) in OF_HOSTS {
        context
            .settings
            .get(*short)
            .into_iter()
            .for_each(|value| add(name, value.clone()));
    }

    // Switch repairs off by default. Most demos count files, and repairs would change the counts.
    if !context.settings.contains_key("repair-rate") {
        add("REPAIR_RATE", "0".into());
    }
    // Switch off the metadata backups to the data nodes, because they are stored as chunk files and
    // would change the counts too.
    add("NODE_BACKUPS", "0s".into());

    if context.settings.contains_key("backup-every") {
        add("SNAPSHOT_DIR", backups_of(who));
    }
    if context
        .settings
        .get("audit-log")
        .is_some_and(|wanted| wanted == "1")
    {
        add("WAL_PATH", change_log_of(who));
    }
}

/// Returns the environment variables that give these settings to a `kvfs server`.
pub fn of_server(settings: &GatewaySettings) -> Vec<(String, String)> {
    let variable = |(short, name): &(&str, &str)| {
        let value = settings.get(*short)?;
        Some((format!("KVFS_{name}"), value.clone()))
    };
    let names = OF_GATEWAYS.iter().chain(OF_HOSTS);
    names.filter_map(variable).collect()
}

/// Returns the settings in shell syntax, such as `EDGE_REPLICAS=1 `.
pub fn shown(settings: &GatewaySettings) -> String {
    let of = |(short, name): &(&str, &str)| {
        settings
            .get(*short)
            .map(|value| format!("EDGE_{name}={value} "))
    };
    OF_GATEWAYS.iter().chain(OF_HOSTS).filter_map(of).collect()
}
