//! `kvfs cluster check`: asks whether some servers can stop now without disrupting reads and
//! writes.

use std::io::{self, Write};
use std::time::Duration;

use admin_api::AdminError;
use admin_api::endpoints::CHECK_SERVERS;
use admin_api::status::servers::{Check, Without};
use anyhow::Result;
use bootstrap::durations;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use client::HttpAdmin;
use domain::failure_forecast::FailureForecast;

use super::{list, servers};
use crate::errors::MustNotStop;
use crate::output::Column::Left;
use crate::output::Table;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Pause between two checks of `--wait`.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// The arguments.
#[derive(Args)]
#[command(after_help = "\
Example: kvfs cluster check --without b --wait 10m && ssh b systemctl restart kvfs@server

The exit code is 0 if reads and writes continue, 10 if writes would fail, 11 if reads would, and \
12 if that is not known yet, or a server could not start again or is not ready. \
Without --without, it says whether any one server may stop.")]
pub struct CheckArgs {
    /// The servers or failure domains that would stop together.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    without: Vec<String>,
    /// Retry for up to this long, until they may stop.
    #[arg(long, default_value = "0s", value_name = "DURATION", value_parser = durations::parse)]
    wait: Duration,
}

impl CheckArgs {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let check = self.ask(&session.admin()?).await;
        let check = servers::or_local_status(session, check).await?;
        session.show(&check, |out, check| show(out, check))?;
        objection(&check).map_or(Ok(()), |objection| Err(objection.into()))
    }

    async fn ask(&self, admin: &HttpAdmin) -> Result<Check, AdminError> {
        let query = Without {
            without: self.without.join(","),
        };
        let progress = Progress::of_text().delayed();
        let begun = tokio::time::Instant::now();
        loop {
            let check = admin.query(&CHECK_SERVERS, &query).await;
            let reason = match &check {
                Ok(check) => check
                    .blockers
                    .first()
                    .cloned()
                    .or(objection(check).map(|objection| objection.to_string())),
                Err(AdminError::Unavailable(reason)) => Some(reason.clone()),
                // This error can mean an unknown server name, or a store that does not run with
                // `kvfs server`. In the second case, listing the servers fails too, with a clearer
                // message.
                Err(_) => list(admin).await.map(|_| None)?,
            };
            match reason.filter(|_| begun.elapsed() < self.wait) {
                Some(reason) => progress.show(format!("waiting   {reason}")),
                None => return check,
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }
}

fn objection(check: &Check) -> Option<MustNotStop> {
    let servers = check.losses.iter().filter(|loss| !loss.is_domain);
    let forecasts = || {
        servers
            .clone()
            .map(|loss| &loss.failure_forecast)
            .chain([&check.failure_forecast])
    };
    if forecasts().any(|failure_forecast| !failure_forecast.can_read) {
        Some(MustNotStop::Reads)
    } else if forecasts().any(|failure_forecast| !failure_forecast.can_write) {
        Some(MustNotStop::Writes)
    } else {
        (!check.may_stop).then_some(MustNotStop::Unknown)
    }
}

fn show(out: &mut dyn Write, check: &Check) -> io::Result<()> {
    let named = check.without.join(", ");
    match (named.is_empty(), check.may_stop) {
        (true, true) => writeln!(out, "any one server may stop")?,
        (true, false) => writeln!(out, "not every server may stop now")?,
        (false, true) => writeln!(out, "{named} may stop")?,
        (false, false) => writeln!(out, "{named} must not stop now")?,
    }
    if !check.down.is_empty() {
        writeln!(out, "down already: {}", check.down.join(", "))?;
    }
    if let Some(reason) = &check.pending {
        writeln!(out, "not certain yet: {}", OneLine(reason))?;
    }
    for blocker in &check.blockers {
        writeln!(out, "{}", OneLine(blocker))?;
    }
    writeln!(out)?;

    let mut table = Table::new(&[
        Left("WITHOUT"),
        Left("READS"),
        Left("WRITES"),
        Left("VOTES"),
    ]);
    row(
        &mut table,
        if named.is_empty() { "-" } else { &named },
        &check.failure_forecast,
    );
    for loss in &check.losses {
        row(
            &mut table,
            &servers::loss_name(loss),
            &loss.failure_forecast,
        );
    }
    table.write(out)
}

fn row(table: &mut Table, name: &str, failure_forecast: &FailureForecast) {
    let [reads, writes] = [failure_forecast.can_read, failure_forecast.can_write]
        .map(|works| if works { "work" } else { "fail" });
    let votes = failure_forecast
        .spare_votes
        .map_or("no majority".into(), |votes| format!("{votes} to spare"));
    table.row(&[&name, &reads, &writes, &votes]);
    for reason in &failure_forecast.reasons {
        table.note(reason);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::Router;
    use axum::routing::get;
    use bootstrap::SystemClock;
    use bootstrap::server::{ServerOptions, serve_stream};
    use client::{Connector, Http, Stream};
    use http::StatusCode;

    use super::*;

    struct InMemory(Router);

    #[async_trait::async_trait]
    impl Connector for InMemory {
        async fn connect(&self, _: &str) -> io::Result<Box<dyn Stream>> {
            let (near, far) = tokio::io::duplex(4096);
            let options = ServerOptions::default();
            tokio::spawn(serve_stream(
                far,
                self.0.clone(),
                options,
                Default::default(),
            ));
            Ok(Box::new(near))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn status_replaces_only_a_check_that_does_not_exist() {
        const FALLBACK: &str = "the status was requested";
        for (status, text, expected) in [
            (404, "there is no such admin path", FALLBACK),
            (503, "the survey timed out", "timed out"),
            (500, "the handler panicked", "panicked"),
            (403, "no permission", "no permission"),
        ] {
            let response = (StatusCode::from_u16(status).unwrap(), text);
            let router = Router::new()
                .route(
                    CHECK_SERVERS.route.path,
                    get(move || async move { response }),
                )
                .fallback(|| async { (StatusCode::CONFLICT, FALLBACK) });
            let clock = Arc::new(SystemClock::new());
            let http = Http::new(Arc::new(InMemory(router)), clock, None);
            let admin = HttpAdmin::new(http, vec!["a:9000".into()], "token");

            let error = admin.has_all_data().await.unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
