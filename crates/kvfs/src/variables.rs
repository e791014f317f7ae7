//! The environment variables that kvfs knows, and a warning for misspelled ones.
//!
//! Several kinds of server process (*roles*) and the client commands often share one environment.
//! So a variable is only unknown if none of them reads it. Values are never logged, because a
//! misspelled name can hold a secret. `kvfs server` runs without other roles, and has a stricter
//! check of its own.

pub mod ignored;
pub mod padded;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::sync::mpsc;

use bootstrap::settings::Sources;
use clap::{Command, CommandFactory};

use crate::args::Cli;
use crate::roles;
use crate::settings::server;

/// Set if this command runs inside a network namespace that was created for it.
pub const INSIDE: &str = "KVFS_DEMO_INSIDE";

/// Variables with other prefixes belong to other programs.
const PREFIXES: [&str; 5] = ["KVFS_", "UP_", "DN_", "COORD_", "EDGE_"];

/// Variables that are read directly, and are neither a setting of a role nor that of a flag.
const OTHERS: [&str; 6] = [
    "KVFS_ACCESS_KEY_ID",
    "KVFS_SECRET_ACCESS_KEY",
    "KVFS_SESSION_TOKEN",
    "KVFS_BIN",
    bootstrap::shutdown::SUPERVISED,
    INSIDE,
];

/// Logs a warning with the nearest known name for each unknown variable that has one of our
/// prefixes.
pub fn warn_about_unknown() {
    let known = known();
    for (name, _) in present(of_process()) {
        let name = &*name;
        if !has_our_prefix(name) || known.contains(name) {
            continue;
        }

        if let Some(nearest) = nearest(name, &known) {
            tracing::warn!(
                name,
                "unknown setting is ignored; the nearest name is {nearest}"
            );
        }
    }
}

/// Warns the user of a command if only one half of an access key is set, and about unknown `KVFS_`
/// variables. In both cases, the command may act as a different user than intended. A variable that
/// is named in the arguments `words` counts as known.
pub fn warn_client(words: &[String]) {
    let names: BTreeSet<_> = present(of_process()).map(|(name, _)| name).collect();
    if names.contains("KVFS_ACCESS_KEY_ID") && !names.contains("KVFS_SECRET_ACCESS_KEY") {
        eprintln!(
            "warning: KVFS_ACCESS_KEY_ID is set without KVFS_SECRET_ACCESS_KEY; `kvfs whoami` \
             shows which key is used"
        );
    }

    // Compute the known names lazily. That runs the settings code of all roles, and most commands
    // have only the usual variables.
    let known = std::cell::LazyCell::new(known);
    for name in names.iter().filter(|name| name.starts_with("KVFS_")) {
        let is_used = OTHERS.contains(&name.as_str())
            || name == "KVFS_ENDPOINT"
            || words.iter().any(|word| word.ends_with(name));
        if !is_used
            && !known.contains(name)
            && let Some(nearest) = nearest(name, &known)
        {
            let name = name.escape_debug();
            eprintln!(
                "warning: {name} is not a setting of kvfs, and is ignored; the nearest name is \
                 {nearest}"
            );
        }
    }
}

/// Returns the variables of this process.
pub fn of_process() -> BTreeMap<String, String> {
    let text = |value: OsString| value.to_string_lossy().into_owned();
    std::env::vars_os()
        .map(|(name, value)| (text(name), text(value)))
        .collect()
}

/// Returns the variables, without the empty ones and without those that Kubernetes adds for each
/// service, such as `KVFS_PORT`.
pub fn present(all: BTreeMap<String, String>) -> impl Iterator<Item = (String, String)> {
    all.into_iter()
        .filter(|(name, value)| !value.is_empty() && !is_service_link(name, value))
}

/// Returns whether a variable is meant for kvfs.
pub fn has_our_prefix(name: &str) -> bool {
    PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns the names of all variables that a role or a command reads.
pub fn known() -> BTreeSet<String> {
    read_by(|sources| {
        server::read(sources()).ok();
        roles::config::up(sources()).ok();
        roles::config::dn(sources()).ok();
        roles::config::coord(sources()).ok();
        roles::config::edge(sources()).ok();
    })
}

/// Returns the names of the variables of `kvfs server`, and of the commands for it.
pub fn of_server() -> BTreeSet<String> {
    let mut names = read_by(|sources| drop(server::read(sources())));
    names.insert("KVFS_TLS_CA".into());
    names
}

/// Returns the names of the variables that the client commands read, and of those that the function
/// `roles` looks up.
fn read_by(roles: impl Fn(&dyn Fn() -> Sources)) -> BTreeSet<String> {
    // Let each role read an empty environment, and record the names that it looks up.
    let (record, names) = mpsc::channel();
    let sources = || {
        let record = record.clone();
        let env = move |name: &str| {
            // The receiver lives until all roles are done.
            record.send(name.to_owned()).ok();
            None
        };
        Sources {
            env: Box::new(env),
            ..Sources::new()
        }
    };

    // A role looks up all of its settings, even if required ones are missing.
    roles(&sources);

    let mut known: BTreeSet<String> = names.try_iter().collect();
    known.extend(OTHERS.map(String::from));
    add_variables_of_flags(&Cli::command(), &mut known);
    known
}

fn add_variables_of_flags(command: &Command, known: &mut BTreeSet<String>) {
    let names = command.get_arguments().filter_map(|flag| flag.get_env());
    known.extend(names.map(|name| name.to_string_lossy().into_owned()));
    for subcommand in command.get_subcommands() {
        add_variables_of_flags(subcommand, known);
    }
}

/// Returns whether Kubernetes sets this variable for a service with a name such as `coord`:
/// `COORD_SERVICE_HOST`, `COORD_SERVICE_PORT_HTTP`, `COORD_PORT`, `COORD_PORT_9000_TCP_ADDR`.
fn is_service_link(name: &str, value: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    let is_service = |pair: &[&str]| matches!(pair, ["SERVICE", "HOST" | "PORT"]);
    let is_port = |three: &[&str]| matches!(three, ["PORT", _, "TCP" | "UDP" | "SCTP"]);

    // Kubernetes sets `COORD_PORT=tcp://10.0.0.7:9000`, whereas `COORD_PORT=9000` is a user's
    // mistake.
    words.windows(2).any(is_service)
        || words.windows(3).any(is_port)
        || (name.ends_with("_PORT") && value.contains("://"))
}

/// Returns the known name that differs least from `name`.
pub fn nearest<'a>(name: &str, known: &'a BTreeSet<String>) -> Option<&'a String> {
    let name = name.to_uppercase();
    known
        .iter()
        .min_by_key(|other| strsim::osa_distance(&name, other))
}
