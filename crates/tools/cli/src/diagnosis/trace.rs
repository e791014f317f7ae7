//! `kvfs trace`, which shows recent requests, and `kvfs why`, which explains why one was refused.

mod summary;

use std::io::{self, Write};
use std::time::Duration;

use admin_api::AdminError;
use admin_api::endpoints::{TRACE, WHY};
use admin_api::trace::{MAX_REQUESTS, TraceQuery, TracedRequest, WhichRequest};
use anyhow::Result;
use bootstrap::durations;
use clap::Args;
use domain::plural::{counted, counted_as};
use tokio::time::Instant;

use self::summary::Summary;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// The time between two polls. Each poll returns at most `MAX_REQUESTS` requests, so `--follow`
/// keeps up with 4,000 matching requests a second.
const POLL_EVERY: Duration = Duration::from_millis(250);

/// The time between two summaries with `--follow`. It also limits the requests that wait for their
/// summary, to 40,000.
const SUMMARY_EVERY: Duration = Duration::from_secs(10);

/// The arguments of `kvfs trace`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs trace --errors --since 10m
  kvfs trace --follow --bucket photos --slower 200ms
  kvfs trace --summary --follow

Each server remembers its last 4,096 successes, 1,024 responses with 404, and 2,048 other \
failures, until it restarts. JSON has one request or summary in each line.")]
pub struct Trace {
    /// Keep showing new requests.
    #[arg(short, long)]
    follow: bool,
    /// Show only requests that have failed.
    #[arg(long)]
    errors: bool,
    /// Show only requests from this recent period, such as 10m.
    #[arg(long, value_parser = durations::parse, value_name = "TIME")]
    since: Option<Duration>,
    /// Show only this bucket.
    #[arg(long)]
    bucket: Option<String>,
    /// Show only this user, role or access key id.
    #[arg(long)]
    user: Option<String>,
    /// Show only this status, such as 403.
    #[arg(long, value_parser = clap::value_parser!(u16).range(100..600))]
    status: Option<u16>,
    /// Show only requests that took at least this long, such as 200ms.
    #[arg(long, value_parser = durations::parse, value_name = "TIME")]
    slower: Option<Duration>,
    /// Add the requests up by user and by bucket. With --follow, do so every 10 seconds.
    #[arg(long)]
    summary: bool,
    /// Show at most this many of the past requests. With --summary, the default is 1000.
    #[arg(
        long,
        default_value_t = 100,
        default_value_if("summary", "true", "1000")
    )]
    #[arg(value_parser = clap::value_parser!(u16).range(0..=MAX_REQUESTS as i64))]
    limit: u16,
}

impl Trace {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let admin = session.gateway_admin()?;
        let mut query = TraceQuery {
            errors: self.errors,
            since_seconds: self.since.map(|duration| duration.as_secs().max(1)),
            bucket: self.bucket,
            user: self.user,
            status: self.status,
            slower_ms: self.slower.map(|duration| duration.as_millis() as u64),
            limit: Some(self.limit.into()),
            ..TraceQuery::default()
        };
        let mut missing = Vec::new();
        let mut unsummarized = Vec::new();
        let mut summary_due = Instant::now();
        loop {
            let trace = match (admin.query(&TRACE, &query).await, &query.after) {
                (Err(AdminError::Unavailable(_)), Some(cursor)) => admin_api::trace::Trace {
                    cursor: cursor.clone(),
                    unreachable: vec!["the store".into()],
                    ..Default::default()
                },
                (trace, _) => trace?,
            };
            for name in trace
                .unreachable
                .iter()
                .filter(|name| !missing.contains(*name))
            {
                eprintln!(
                    "warning: {} does not respond, so its requests are missing",
                    OneLine(name)
                );
            }
            let verb = if self.summary { "counted" } else { "shown" };
            if trace.lost > 0 && query.after.is_some() {
                eprintln!(
                    "warning: {} arrived too fast to be {verb}",
                    counted(trace.lost, "request")
                );
            } else if trace.lost > 0 {
                let earlier = counted_as(trace.lost, "earlier request is", "earlier requests are");
                let option = if self.summary { "--follow" } else { "--limit" };
                eprintln!("{earlier} not {verb}; see {option}");
            } else if trace.requests.is_empty() && !self.follow {
                eprintln!("no server remembers such a request; --follow waits for new ones");
            }
            if self.summary {
                unsummarized.extend(trace.requests);
                if Instant::now() >= summary_due {
                    let summary = Summary::of(&std::mem::take(&mut unsummarized));
                    session.show_line(&summary, |out, summary| {
                        summary.write(out)?;
                        if self.follow { writeln!(out) } else { Ok(()) }
                    })?;
                    summary_due = Instant::now() + SUMMARY_EVERY;
                }
            } else {
                for request in &trace.requests {
                    session.show_line(request, line)?;
                }
            }
            if !self.follow {
                return Ok(());
            }
            missing = trace.unreachable;
            query.after = Some(trace.cursor);
            query.limit = Some(MAX_REQUESTS);
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}

/// The arguments of `kvfs why`.
#[derive(Args)]
pub struct Why {
    /// The request id from an error or from `kvfs trace`, or its beginning. Default: the last
    /// request that got 403.
    id: Option<String>,
}

impl Why {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let found = session
            .as_caller()?
            .query(&WHY, &WhichRequest { id: self.id })
            .await?;
        session.show(&found, |out, found| {
            write!(out, "request   ")?;
            line(
                out,
                &TracedRequest {
                    reason: None,
                    ..found.request.clone()
                },
            )?;
            writeln!(out, "reason    {}", OneLine(&found.text))?;
            if let Some(statement) = found
                .request
                .denial
                .as_ref()
                .and_then(|denial| denial.statement.as_ref())
            {
                writeln!(out, "statement {}", OneLine(statement))?;
            }
            found
                .fix
                .iter()
                .try_for_each(|fix| writeln!(out, "fix       {}", OneLine(&fix.text)))
        })
    }
}

fn line(out: &mut dyn Write, it: &TracedRequest) -> io::Result<()> {
    let time = jiff::Timestamp::from_millisecond(it.time_ms as i64).unwrap_or_default();
    let zone = jiff::tz::TimeZone::system();
    let time = zone.to_datetime(time);
    let is_today = time.date() == zone.to_datetime(jiff::Timestamp::now()).date();
    let time = time.strftime(if is_today { "%T" } else { "%F %T" });
    let caller = it.caller();
    let who = [&*caller, &it.access_key]
        .into_iter()
        .find(|name| !name.is_empty())
        .unwrap_or("-");
    let text = format!(
        "{time}  {}  {}  {:>7.1} ms  {who}  {}  {}/{}  {}  {}",
        it.id,
        it.status,
        it.duration_ms,
        it.operation,
        it.bucket,
        it.key,
        it.client,
        it.reason.as_deref().unwrap_or_default()
    );
    writeln!(out, "{}", OneLine(text.trim_end()))
}
