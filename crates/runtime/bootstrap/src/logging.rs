//! Logging to stderr, filtered by `KVFS_LOG`.
//!
//! Stdout is for the output of commands. The filter uses the syntax of the `tracing` crate, such as
//! `info` or `info,dn=debug`. For programs, the log can be written as JSON: one object per line,
//! with time, level, target, message and fields.

mod journal;
mod moved;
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
///
/// lapin logs an error for each failed attempt, with the broker's text as it is. The status of the
/// target already shows that reason, in a form that is safe to print.
const QUIET: &str = "openraft=error,raft_log=warn,chunked_wal=warn,lapin=off";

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
    let mut all = vec![QUIET.to_string()];
    all.extend(moved::directives(filter, role));
    // Put the user's filter last, because the later of two directives for one target wins.
    all.push(filter.into());
    all.join(",")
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
            let is_logged = enabled!(target: "server::secrets::seed", Level::DEBUG);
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

    /// Asserts for each filter whether it shows the debug lines of a module. A macro is needed,
    /// because the target of a line must be a constant.
    macro_rules! assert_selects {
        ($module:literal, $cases:expr) => {
            for (filter, expected) in $cases {
                let parsed = EnvFilter::try_new(directives(filter, "server")).unwrap();
                let _guard = subscriber::set_default(tracing_subscriber::registry().with(parsed));
                let is_logged = enabled!(target: $module, Level::DEBUG);
                assert_eq!(is_logged, expected, "{filter} for {}", $module);
            }
        };
    }

    #[test]
    fn former_parents_cover_a_moved_module() {
        assert_selects!(
            "server::recovery::regression",
            [
                ("server::cluster::regression=debug", true),
                ("server::cluster=debug", true),
                ("server::cluster", true),
                ("server=debug", true),
                ("server::cluster::rollback=debug,server::cluster=warn", true),
                (
                    "server::cluster::regression=warn,server::cluster=debug",
                    false
                ),
                ("debug,server::cluster=warn", false),
                ("server::cluster::recovery=debug", false),
            ]
        );
        assert_selects!(
            "recovery::running::host",
            [("server::cluster::recovery=debug", true)]
        );
        assert_selects!(
            "iam::oidc::sign_on",
            [
                ("info,s3=debug", true),
                ("s3::iam=debug,s3=off", true),
                ("debug,s3=warn", false),
                ("s3::iam::oidc=debug", false),
            ]
        );
        assert_selects!(
            "s3::store::expiry",
            [
                ("s3::cluster=debug", true),
                ("s3::cluster::expiry=debug,s3=warn", true),
                ("s3::cluster::notify=debug", false),
            ]
        );
        assert_selects!(
            "replication::versions::rollback",
            [
                ("transfer=debug", true),
                ("transfer::replication::versions=debug,transfer=off", true),
                ("transfer=debug,transfer::replication=info", false),
            ]
        );
        assert_selects!(
            "platform::invariant",
            [("api=debug", true), ("debug,api=off", false)]
        );
    }

    #[test]
    fn current_names_select_a_moved_module() {
        assert_selects!(
            "iam::oidc::sign_on",
            [
                ("iam=debug", true),
                ("iam::oidc=debug", true),
                ("s3=debug,iam=warn", false),
            ]
        );
        assert_selects!(
            "server::disks::watcher",
            [
                ("server::disks::watcher=debug", true),
                ("server::disks::=debug", true),
            ]
        );
    }

    #[test]
    fn reused_path_selects_the_same_lines_as_before() {
        assert_selects!(
            "server::process::data_nodes",
            [
                ("server::disks=debug", true),
                ("server::process=debug", false),
                ("server::cluster=debug", false),
            ]
        );
        assert_selects!(
            "server::disks::watcher",
            [
                ("server::disks=debug", false),
                ("debug,server::disks=off", true),
            ]
        );
    }

    #[test]
    fn usual_filters_get_no_further_directives() {
        for filter in ["info", "debug", "info,access=warn"] {
            assert_eq!(directives(filter, "server"), format!("{QUIET},{filter}"));
        }
    }
}
