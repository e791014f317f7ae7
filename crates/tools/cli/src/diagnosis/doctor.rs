//! `kvfs doctor`: lists risky settings of a store, with the fix for each.

use std::io::{self, Write};

use admin_api::endpoints::{DOCTOR, LOCAL_STATUS};
use admin_api::status::data_health::HealthCode;
use admin_api::status::doctor::Finding;
use anyhow::{Result, ensure};
use clap::Args;

use crate::cluster::health;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// If there are more notes of one kind than this, they are merged into one entry.
const SHOWN_NOTES: usize = 3;

/// The arguments of `kvfs doctor`.
#[derive(Args)]
#[command(after_help = "\
It looks for ignored settings, expiring certificates and keys, clock skew, public buckets, \
buckets that cannot be restored, the default password, and policies and rules that do less than \
they seem to. Run it after each upgrade. A \"note\" may be what you intend. A \"warning\" needs \
attention.")]
pub struct Doctor {
    /// Exit with 1 if there is a warning.
    #[arg(long)]
    check: bool,
}

impl Doctor {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let gateway = session.gateway_admin()?;
        let mut found = gateway.fetch(&DOCTOR).await?;
        // The health summary is missing if there is no leader. Ask the server for its local status
        // instead, which gives the reason. Ignore a failure, because the findings are useful
        // without it.
        if found.health.is_none()
            && let Ok(local) = gateway.fetch(&LOCAL_STATUS).await
        {
            found.health = ::health::describe_local(&local);
        }
        session.show(&found, |out, found| {
            let mut findings = found.findings.clone();
            if let Some(summary) = &found.health {
                // Avoid printing things twice. The summary already has the note about the data, and
                // its next step is dropped if a finding has the same fix.
                findings.retain(|finding| finding.code != "data" || finding.is_warning);
                let mut summary = summary.clone();
                summary.next.take_if(|next| {
                    findings
                        .iter()
                        .any(|finding| finding.fix.as_ref() == Some(&*next))
                });
                // Drop the advice of a safe store if there are findings, because they may call for
                // action even though the data is safe.
                if summary.code == HealthCode::Safe && !findings.is_empty() {
                    summary.advice = None;
                }
                health::summary(out, &summary, None)?;
                writeln!(out)?;
            }
            if found.findings.is_empty() {
                writeln!(out, "nothing was found")?;
            }
            for group in findings.chunk_by(are_alike) {
                if group.len() > SHOWN_NOTES {
                    show(out, &group[0], &group[1..])?;
                } else {
                    group
                        .iter()
                        .try_for_each(|finding| show(out, finding, &[]))?;
                }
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

fn are_alike(one: &Finding, other: &Finding) -> bool {
    let is_named_note = |finding: &Finding| !finding.is_warning && !finding.subject.is_empty();
    one.code == other.code && is_named_note(one) && is_named_note(other)
}

fn show(out: &mut dyn Write, finding: &Finding, alike: &[Finding]) -> io::Result<()> {
    let kind = if finding.is_warning {
        "warning"
    } else {
        "note"
    };
    writeln!(out, "{kind:<10}{}", OneLine(&finding.text))?;
    if let Some(fix) = &finding.fix {
        health::step(out, "", fix)?;
    }
    if !alike.is_empty() {
        let first = alike.iter().take(SHOWN_NOTES);
        let names: Vec<_> = first.map(|other| other.subject.as_str()).collect();
        writeln!(
            out,
            "          the same applies to {} others, such as {}; see --output json",
            alike.len(),
            OneLine(names.join(", "))
        )?;
    }
    Ok(())
}
