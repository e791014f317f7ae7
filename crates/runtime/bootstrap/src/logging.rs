//! Logging to stderr, filtered by `KVFS_LOG`.
//!
//! Stdout is for the output of commands. The filter uses the syntax of the `tracing` crate, such as
//! `info` or `info,dn=debug`. For programs, the log can be written as JSON: one object per line,
//! with time, level, target, message and fields.

mod journal;
mod plain;

use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};

use api::http_client::NewClient;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};

use crate::log_queue;

/// Target of the spans of requests. They are used for traces, and add the request id to log lines.
pub const REQUESTS: &str = "request";

/// Environment variable that contains the filter.
pub const LOG_VARIABLE: &str = "KVFS_LOG";

/// Default levels of verbose libraries. The user's filter can override them.
const QUIET: &str = "openraft=error,raft_log=warn,chunked_wal=warn";

/// Former and current paths of modules. Existing log filters of operators still use the former
/// paths.
const MOVED: [(&str, &str); 11] = [
    ("kvfs::processes", "kvfs::roles::processes"),
    ("kvfs::commands::processes", "kvfs::roles::processes"),
    ("kvfs::commands::up", "kvfs::roles::up"),
    ("kvfs::settings::go_settings", "kvfs::roles::go_settings"),
    ("server::fixed", "server::roles"),
    ("consensus::log::old", "consensus::migration::old_log"),
    ("kvfs::gateway_admin", "admin"),
    ("server::gateway", "admin"),
    ("kvfs::tls", "kvfs::settings::tls"),
    ("servers", "membership"),
    ("membership::book", "membership::address_book"),
];

/// Former and current paths of modules that have a new name, but the same parent and submodules.
const RENAMED: [(&str, &str); 13] = [
    ("consensus::legacy", "consensus::migration"),
    ("consensus::raft::rollback", "consensus::raft::regression"),
    (
        "consensus::tables::audit_log",
        "consensus::tables::change_log",
    ),
    ("coord::backups::rehearsal", "coord::backups::restore_test"),
    ("coord::tails", "coord::log_replicas"),
    ("coord::repair::audit", "coord::repair::inventory_check"),
    ("dn::stamp", "dn::disk_header"),
    ("dn::tail", "dn::log_replica"),
    ("kvfs::legacy", "kvfs::roles"),
    ("objects::put::room", "objects::put::reservation"),
    ("s3::front", "s3::service"),
    ("server::cluster::rollback", "server::cluster::regression"),
    ("server::legacy", "server::roles"),
];

/// Each role once had a module of its own, such as `kvfs::dn_role`, and these shared modules have
/// replaced them. A log filter that names the old module also applies to these.
const OF_ALL_ROLES: [&str; 4] = [
    "server::",
    "kvfs::roles",
    "kvfs::commands",
    "kvfs::settings",
];

/// Whether requests need spans: for traces, for a log filter, or to show request ids in the formats
/// of `tracing-subscriber`.
pub(crate) static HAS_SPANS: AtomicBool = AtomicBool::new(true);

/// Starts logging for this process, as text or as JSON. `role` is the name of the service in
/// traces. Further calls have no effect, so tests may call it too.
///
/// `new_client` creates the client that sends the traces.
///
/// Returns an error if the filter is invalid. The default is `info`.
pub fn start(
    filter: Option<&str>,
    json: bool,
    role: &str,
    new_client: NewClient,
) -> Result<Logging, String> {
    let text = filter
        .filter(|text| !text.trim().is_empty())
        .unwrap_or("info");
    let parsed = EnvFilter::try_new(directives(text, role)).map_err(|error| {
        format!(
            "invalid log filter {LOG_VARIABLE}={text:?}: \
             expected one such as \"info\" or \"info,dn=debug\": {error}"
        )
    })?;
    log_queue::start().map_err(|error| format!("failed to start the log: {error}"))?;
    // Use colours only on terminals, and not if NO_COLOR is set.
    let colours = std::io::stderr().is_terminal()
        && std::env::var_os("NO_COLOR").is_none_or(|set| set.is_empty());
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(journal::Lines::new())
        .with_ansi(colours)
        .with_target(true);
    #[cfg(feature = "otlp")]
    let (layer, traces) = crate::traces::layer(role, new_client)?.unzip();
    #[cfg(not(feature = "otlp"))]
    let traces = None::<()>;
    let has_spans = json || colours || text.contains('[') || traces.is_some();
    HAS_SPANS.store(has_spans, Ordering::Relaxed);
    let lines = if json {
        lines.json().flatten_event(true).boxed()
    } else if has_spans {
        lines.boxed()
    } else {
        lines.event_format(plain::Plain).boxed()
    };

    let registry = tracing_subscriber::registry().with(lines.with_filter(parsed));
    // `try_init` fails if logging was started before: in a test, or by another role of this
    // process.
    #[cfg(feature = "otlp")]
    {
        let requests =
            tracing_subscriber::filter::Targets::new().with_target(REQUESTS, tracing::Level::INFO);
        registry.with(layer.with_filter(requests)).try_init().ok();
        crate::traces::warn_about_protocol();
        Ok(Logging { traces })
    }
    #[cfg(not(feature = "otlp"))]
    {
        let _ = (role, new_client);
        registry.try_init().ok();
        Ok(Logging {})
    }
}

/// Handle for the running log. Call [`Logging::close`] before the process ends, or the last spans
/// are lost.
pub struct Logging {
    #[cfg(feature = "otlp")]
    traces: Option<crate::traces::Traces>,
}

impl Logging {
    /// Sends the remaining spans. Takes at most two seconds.
    pub async fn close(self) {
        #[cfg(feature = "otlp")]
        if let Some(traces) = self.traces {
            // If this fails, only spans are lost.
            tokio::task::spawn_blocking(move || traces.close())
                .await
                .ok();
        }
    }
}

/// Adds the defaults to a filter, and repeats its directives for the modules that have moved.
fn directives(filter: &str, role: &str) -> String {
    let own = match role {
        "server" | "up" => format!("kvfs::{role}"),
        _ => format!("kvfs::{role}_role"),
    };
    let of_role = OF_ALL_ROLES.map(|current| (&*own, current));

    let mut all = QUIET.to_string();
    for directive in filter
        .split(',')
        .map(str::trim)
        .filter(|directive| !directive.is_empty())
    {
        let (target, level) = directive.split_once('=').unwrap_or((directive, "trace"));
        for (former, current) in of_role.into_iter().chain(MOVED) {
            if former.starts_with(target) || target.starts_with(former) {
                all += &format!(",{current}={level}");
            }
        }
        // A directive for the parent still covers a renamed module, so it needs no repetition.
        for (former, current) in RENAMED {
            if let Some(submodule) = target.strip_prefix(former) {
                all += &format!(",{current}{submodule}={level}");
            }
        }
    }

    // Put the user's filter last, because the later of two directives for one target wins.
    format!("{all},{filter}")
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled, subscriber};

    use super::*;

    #[test]
    fn filters_with_former_names_keep_their_effect() {
        for (filter, expected) in [
            ("info", false),
            ("info,coord=debug", false),
            ("info,kvfs=debug", true),
            ("kvfs::server::seed=debug", true),
            ("debug,kvfs=warn", false),
            ("kvfs::server=debug,kvfs::edge_role=warn", true),
            ("kvfs::dn_role=debug", false),
        ] {
            let logger =
                tracing_subscriber::registry().with(EnvFilter::new(directives(filter, "server")));
            let _guard = subscriber::set_default(logger);
            let is_logged = enabled!(target: "server::cluster::seed", Level::DEBUG);
            assert_eq!(is_logged, expected, "{filter}");
        }
    }

    #[test]
    fn most_specific_filter_wins_for_a_renamed_module() {
        for (filter, expected) in [
            ("coord::tails=debug,coord=warn", true),
            ("coord::tails::writer=debug", true),
            ("debug,coord::tails::disks=off", true),
            ("coord::tails=off,coord=debug", false),
            ("coord::tails::disks=debug", false),
        ] {
            let logger =
                tracing_subscriber::registry().with(EnvFilter::new(directives(filter, "server")));
            let _guard = subscriber::set_default(logger);
            let is_logged = enabled!(target: "coord::log_replicas::writer", Level::DEBUG);
            assert_eq!(is_logged, expected, "{filter}");
        }
    }
}
