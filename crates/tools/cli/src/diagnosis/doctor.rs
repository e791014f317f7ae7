//! `kvfs doctor`.

use anyhow::{Result, ensure};
use api::endpoints::DOCTOR;
use clap::Args;

use crate::output::manual;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// The arguments of `kvfs doctor`.
#[derive(Args)]
#[command(after_help = "\
It looks for ignored settings, expiring certificates and keys, clock skew, public buckets, and \
buckets that cannot be restored. A \"note\" may be what you intend. A \"warning\" needs \
attention.")]
pub struct Doctor {
    /// Exit with 1 if there is a warning.
    #[arg(long)]
    check: bool,
}

impl Doctor {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let found = session.gateway_admin()?.fetch(&DOCTOR).await?;
        session.show(&found, |out, found| {
            if found.findings.is_empty() {
                writeln!(out, "nothing was found")?;
            }
            for it in &found.findings {
                let kind = if it.is_warning { "warning" } else { "note" };
                writeln!(out, "{kind:<10}{}", OneLine(&it.text))?;
                if let Some(fix) = &it.fix {
                    writeln!(out, "          {}", OneLine(&fix.text))?;
                }
                manual::link(out, &it.code)?;
            }
            Ok(())
        })?;
        ensure!(
            !self.check || found.findings.iter().all(|finding| !finding.is_warning),
            "there are warnings"
        );
        Ok(())
    }
}
