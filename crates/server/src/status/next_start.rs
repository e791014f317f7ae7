//! Checks whether this server could restart, both periodically and when an operator asks.

use std::sync::Arc;
use std::time::Duration;

use admin_api::status::warning::{Step, Warning, WarningCode};

use crate::start::state::State;

/// Interval between checks. Each check sends a few requests to the key service (such as Vault), if
/// there is one.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Repeats the check and updates this server's warnings, until the future is dropped.
pub async fn watch(state: Arc<State>) {
    loop {
        check_now(&state).await;
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Runs the check now, and returns its warnings.
pub async fn check_now(state: &State) -> Vec<Warning> {
    let Some(check) = &state.process.config.secrets.start_check else {
        return Vec::new();
    };
    let problems = check.problems().await;
    let name = &state.name;
    let warnings = problems.iter().map(|problem| {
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
    let warnings: Vec<_> = warnings.collect();

    let before = std::mem::replace(&mut *state.warnings.next_start.lock(), warnings.clone());
    for warning in warnings.iter().filter(|warning| !before.contains(warning)) {
        tracing::warn!("{}", warning.text);
    }
    let fatal = problems.into_iter().find(|problem| problem.is_fatal);
    state.network.gossiper.report.lock().cannot_start = fatal.map(|problem| problem.text);
    warnings
}
