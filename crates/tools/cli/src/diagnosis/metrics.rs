//! `kvfs metrics config`.

use admin_api::endpoints::SCRAPE;
use anyhow::Result;
use clap::Subcommand;
use serde_json::json;

use crate::output::terminal::OneLine;
use crate::session::Session;

/// The verbs of `kvfs metrics`.
#[derive(Subcommand)]
pub enum Metrics {
    /// Print a scrape job for prometheus.yml. Its token can only read the metrics.
    Config,
}

impl Metrics {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let mut job = session.gateway_admin()?.fetch(&SCRAPE).await?;
        if job.targets.is_empty() {
            job.targets.push(session.gateway()?.0);
        }
        for name in &job.unreachable {
            eprintln!(
                "warning: {} does not respond: add it to the targets",
                OneLine(name)
            );
        }
        session.show(&job, |out, job| {
            writeln!(out, "scrape_configs:\n  - job_name: kvfs")?;
            writeln!(
                out,
                "    scheme: {}",
                if job.is_tls { "https" } else { "http" }
            )?;
            if let Some(token) = &job.token {
                writeln!(
                    out,
                    "    authorization:\n      credentials: {}",
                    json!(token)
                )?;
            }
            writeln!(
                out,
                "    static_configs:\n      - targets: {}",
                json!(job.targets)
            )
        })
    }
}
