//! Checks whether this server could restart, both periodically and when an operator asks.

use std::sync::Arc;
use std::time::Duration;

use admin_api::status::warning::{Step, Warning, WarningCode};

use crate::peers::network::Network;
use crate::process::Process;
use crate::process::warnings::Warnings;

/// Interval between checks. Each check sends a few requests to the key service (such as Vault), if
/// there is one.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Repeats the check and updates this server's warnings, until the future is dropped.
pub async fn watch(process: Arc<Process>, network: Arc<Network>, warnings: Arc<Warnings>) {
    loop {
        check_now(&process, &network, &warnings).await;
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Runs the check now, and returns its warnings.
pub async fn check_now(process: &Process, network: &Network, warnings: &Warnings) -> Vec<Warning> {
    let Some(check) = &process.config.secrets.start_check else {
        return Vec::new();
    };
    let problems = check.problems().await;
    let name = &network.name;
    let found = problems.iter().map(|problem| {
        let (verdict, remedy) = if problem.is_fatal {
            (
                "could not start again",
                format!("correct this before {name} stops"),
            )
        } else {
            (
                "needs attention",
                "correct this soon, or a later start of the server will fail".into(),
            )
        };
        let text = format!("server {name} {verdict} ({})", problem.text);
        Warning::new(WarningCode::StartWouldFail, name, text).then(Step::by_hand(remedy))
    });
    let found: Vec<_> = found.collect();

    let before = std::mem::replace(&mut *warnings.next_start.lock(), found.clone());
    for warning in found.iter().filter(|warning| !before.contains(warning)) {
        tracing::warn!("{}", warning.text);
    }
    let fatal = problems.into_iter().find(|problem| problem.is_fatal);
    network.gossiper.report.lock().cannot_start = fatal.map(|problem| problem.text);
    found
}
