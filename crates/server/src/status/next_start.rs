//! Checks whether this server could restart, both periodically and when an operator asks.

use std::sync::Arc;
use std::time::Duration;

use admin_api::status::warning::Warning;
use health::Problem;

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
    let found = problems.iter().map(|problem| Problem::StartWouldFail {
        server: network.name.clone(),
        error: problem.text.clone(),
        is_fatal: problem.is_fatal,
    });
    let found: Vec<_> = found.collect();

    let before = std::mem::replace(&mut *warnings.next_start.lock(), found.clone());
    for problem in found.iter().filter(|problem| !before.contains(problem)) {
        tracing::warn!("{problem}");
    }
    let fatal = problems.into_iter().find(|problem| problem.is_fatal);
    network.gossiper.report.lock().cannot_start = fatal.map(|problem| problem.text);
    health::warnings(found)
}
