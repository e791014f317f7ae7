//! `kvfs cluster remove` and `kvfs disk remove`: drain a server or a disk, which moves its data to
//! the other disks, and then remove it.
//!
//! The server plans the removal and executes its steps. All progress is stored in the cluster, so
//! a repeated command continues an interrupted one.

use std::time::Duration;

use admin_api::AdminError;
use admin_api::endpoints::{ADVANCE_REMOVAL, PLAN_REMOVAL};
use admin_api::removal::{ConversionOffer, RemovalProgress, RemovalStep, RemovalTarget};
use anyhow::{Result, bail};
use clap::Args;
use client::HttpAdmin;
use membership::disk_names;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::disk_name::DiskName;
use super::{list, named, of_plan};
use crate::bucket::rewrite::NEW_BACKUP;
use crate::confirmation::{Ask, Loss};
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Interval between the attempts of a step while the store is unavailable.
const RETRY_EVERY: Duration = Duration::from_secs(1);

/// The arguments of `kvfs cluster remove`.
#[derive(Args)]
#[command(
    after_help = "Waits until that is done, and can be interrupted and repeated. \
With fewer than three disks left, each chunk has as many copies as there are disks. \
Chunks of deleted objects are collected at once, if the server has any."
)]
pub struct Remove {
    /// The name of the server.
    name: String,
    /// Remove without asking. The question only appears on a terminal, and only if the removal
    /// lowers the protection of the store.
    #[arg(short, long)]
    yes: bool,
}

/// The arguments of `kvfs disk remove`.
#[derive(Args)]
#[command(after_help = "\
Waits until that is done, and can be interrupted and repeated. The disk may be down. \
If the erasure code needs more disks than would remain, the command shows how it can convert the \
objects first, and asks before it does so. \
With fewer than three disks left, each chunk has as many copies as there are disks. \
Chunks of deleted objects are collected at once, if the removal needs that.

Example: kvfs disk remove a:/mnt/d2")]
pub struct RemoveDisk {
    /// The disk, as `kvfs disk list` shows it.
    #[arg(value_name = "SERVER:PATH", value_parser = DiskName::parse)]
    disk: DiskName,
    /// Remove without asking, even if that lowers the protection of the store, and convert the
    /// objects if the removal needs that. Without a terminal, a conversion requires this option.
    #[arg(short, long)]
    yes: bool,
}

/// The removal of a server, or of one of its disks.
struct Removal {
    target: RemovalTarget,
    /// The disk, as an argument of a command. `None` for a whole server.
    disk: Option<String>,
    has_agreed: bool,
}

impl Remove {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let server = named(list(&session.admin()?).await?, &self.name)?;
        let removal = Removal {
            target: RemovalTarget {
                addr: None,
                server: Some(server.name),
            },
            disk: None,
            has_agreed: self.yes,
        };
        removal.run(session).await
    }
}

impl RemoveDisk {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let disk = self.disk.fetch(&session.admin()?).await?;
        let removal = Removal {
            disk: Some(disk_names::argument(&disk)),
            target: RemovalTarget {
                addr: Some(disk.addr),
                server: None,
            },
            has_agreed: self.yes,
        };
        removal.run(session).await
    }
}

impl Removal {
    async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let admin = session.admin()?;
        let plan = admin.query(&PLAN_REMOVAL, &self.target).await;
        let plan = plan.map_err(of_plan)?;
        let name = &plan.name;
        let (what, advice) = match self.disk {
            Some(_) => (
                format!("remove the disk {name}"),
                "leave it out at the next start of its server",
            ),
            None => (
                format!("remove the server {name} and its disks"),
                "it can be switched off",
            ),
        };
        let mut loss = Loss::of(what);
        loss.warnings = plan.warnings;
        loss.confirm(session, Ask::IfWarned.unless(self.has_agreed))?;

        let rewritten = self.drive(session, &admin, plan.first).await?;
        let mut result = json!({ "removed": name });
        if self.disk.is_some() {
            result["rewritten"] = rewritten.into();
        }
        session.show(&result, |out, _| {
            writeln!(out, "removed {}; {advice}", OneLine(name))?;
            if rewritten > 0 {
                writeln!(out, "{NEW_BACKUP}")?;
            }
            let mut costs = plan.cost.iter();
            costs.try_for_each(|cost| writeln!(out, "now {cost}"))
        })
    }

    /// Sends the steps until the removal is complete. Returns the number of rewritten objects.
    async fn drive(
        &self,
        session: &Session<'_>,
        admin: &HttpAdmin,
        first: RemovalStep,
    ) -> Result<u64> {
        let mut progress = Progress::of_text();
        let mut last = RemovalProgress {
            next: Some(first),
            ..RemovalProgress::default()
        };
        while let Some(step) = last.next.take() {
            sleep(Duration::from_millis(last.pause_ms)).await;
            let retry_for = Duration::from_secs(last.retry_seconds.into());
            last = match send(admin, &step, retry_for, &progress).await {
                // The remaining steps only wait, so their failure does not undo the removal.
                Err(_) if last.is_removed => break,
                response => response?,
            };

            if let Some(warning) = &last.warning {
                progress.suspend(|| eprintln!("warning: {}", OneLine(warning)));
            }
            if let Some(text) = &last.text {
                progress.show(text);
            }
            if let Some(summary) = &last.summary {
                std::mem::replace(&mut progress, Progress::of_text()).finish(summary);
            }
            if let Some(offer) = &last.offer {
                self.ask_to_convert(session, offer)?;
            }
        }
        Ok(last.rewritten)
    }

    /// Fails unless the user agrees to the conversion.
    fn ask_to_convert(&self, session: &Session<'_>, offer: &ConversionOffer) -> Result<()> {
        let mut loss = Loss::of("convert the objects, and then remove the disk".into());
        loss.warnings.push(offer.description.clone());
        if !loss.offer(session, self.has_agreed)? {
            bail!(AdminError::Conflict(format!(
                "{}. Or convert the objects: {}. To do that, run `kvfs disk remove {} --yes`",
                offer.refusal,
                OneLine(&offer.description),
                self.disk.as_deref().unwrap_or_default()
            )));
        }
        Ok(())
    }
}

/// Sends a step, and repeats it for the time `retry_for` while the store is unavailable.
async fn send(
    admin: &HttpAdmin,
    step: &RemovalStep,
    retry_for: Duration,
    progress: &Progress,
) -> Result<RemovalProgress, AdminError> {
    let begun = Instant::now();
    loop {
        match admin.send(&ADVANCE_REMOVAL, step).await {
            Err(AdminError::Unavailable(reason)) if begun.elapsed() < retry_for => {
                progress.show(format!("waiting   {reason}"));
                sleep(RETRY_EVERY).await;
            }
            Err(AdminError::NotFound(_)) => {
                let why = "this step has reached a server that is too old for it; run the command \
                    again with an upgraded server";
                return Err(AdminError::Conflict(why.into()));
            }
            response => return response.map_err(of_plan),
        }
    }
}
