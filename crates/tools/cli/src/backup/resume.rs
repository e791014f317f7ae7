//! `kvfs backup resume`: resumes events, replication and lifecycle rules, which a restore pauses.
//! After a restore to an earlier state, the operator must also choose whether to take the later
//! changes from the other sites. `kvfs cluster resume` shares that choice.

use std::io::{self, Write};

use anyhow::{Result, ensure};
use api::AdminError;
use api::offsite::OperatorRequest;
use clap::Args;
use domain::feed::sites::{RollbackChoice, RollbackRow};
use offsite::StoreClient;
use serde_json::json;

use crate::session::Session;

/// The advice that follows a restore, for a store that may have other sites.
pub(crate) const ROLLBACK_CHOICE_ADVICE: &str = "If another site replicates to this store, add \
    --keep-rollback to return that site to the restore point too, or --catch-up to take its later \
    changes and deletes";

/// The arguments of `resume`.
#[derive(Args)]
#[command(after_help = "\
After a restore, the store accepts no changes from other sites until you run this command. \
If it was rolled back and has another site, you must pass --catch-up or --keep-rollback. \
It leaves deletes on hold, whereas `kvfs cluster resume` also ends that hold.")]
pub struct Resume {
    #[command(flatten)]
    choice: RollbackFlags,
}

// The flags that choose what the other sites do after a rollback.
#[derive(Args)]
pub(crate) struct RollbackFlags {
    /// Take the later changes from the other sites.
    #[arg(long)]
    catch_up: bool,
    /// Return the other sites to the restore point too. They get new versions and delete markers,
    /// and lose no version. Keys that their own clients have written are spared.
    #[arg(long, conflicts_with = "catch_up")]
    keep_rollback: bool,
}

impl Resume {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let store = StoreClient(session.admin()?);
        let pending = offsite::pending_rollback(&store).await?;
        let chosen = self.choice.chosen();
        self.choice.check(&store, false).await?;
        api::restore::ensure_chosen(pending.as_ref(), chosen)?;
        if self
            .choice
            .is_default_catch_up(&store, pending.as_ref())
            .await?
        {
            eprintln!("warning: this store now takes the later changes of the other sites");
        }

        let cancels_rollback = offsite::cancels_kept_rollback(&store, chosen).await?;
        store
            .order::<()>(&chosen.map_or(OperatorRequest::Resume, OperatorRequest::ResumeWithChoice))
            .await?;
        let choice = chosen.filter(|_| pending.is_some() || cancels_rollback);
        let value = json!({ "resumed": true, "rollback": choice.map(choice_name) });
        session.show(&value, |out, _| {
            writeln!(out, "replication, notifications and lifecycle rules run")?;
            show_choice(out, choice)
        })
    }
}

impl RollbackFlags {
    pub fn chosen(&self) -> Option<RollbackChoice> {
        if self.keep_rollback {
            Some(RollbackChoice::Keep)
        } else {
            self.catch_up.then_some(RollbackChoice::CatchUp)
        }
    }

    /// Returns whether the store would take the changes of other sites, although no option says so.
    pub async fn is_default_catch_up(
        &self,
        store: &StoreClient,
        pending: Option<&RollbackRow>,
    ) -> Result<bool> {
        if self.chosen().is_some() || pending.is_none() {
            return Ok(false);
        }
        Ok(store.has_other_sites().await?)
    }

    /// Fails if some buckets would catch up although the choice is to keep the rollback. With
    /// `force`, it only warns.
    pub async fn check(&self, store: &StoreClient, force: bool) -> Result<()> {
        if !self.keep_rollback {
            return Ok(());
        }
        let buckets = store.receiving_only_buckets().await?;
        if buckets.is_empty() {
            return Ok(());
        }
        let problem = format!(
            "these buckets receive changes from a site for which they have no rule, so they would \
             catch up: {}",
            buckets.join(", ")
        );
        ensure!(
            force,
            AdminError::Conflict(format!(
                "{problem}. Nothing was changed. If the later changes of that site are bad, first \
                 take them back there, with `kvfs restore BUCKET/ --to TIME` and the time of the \
                 restore point. Then run `kvfs cluster resume --keep-rollback --force` here"
            ))
        );
        eprintln!("warning: {problem}");
        Ok(())
    }
}

/// Returns the name of a choice in JSON.
pub(crate) fn choice_name(choice: RollbackChoice) -> &'static str {
    match choice {
        RollbackChoice::CatchUp => "catch-up",
        RollbackChoice::Keep => "keep",
    }
}

/// Says what the sites do next.
pub(crate) fn show_choice(out: &mut dyn Write, choice: Option<RollbackChoice>) -> io::Result<()> {
    match choice {
        Some(RollbackChoice::CatchUp) => writeln!(
            out,
            "the other sites begin to send their later changes within a minute. To wait for them, \
             run `kvfs bucket replicate --wait 24h` at each other site"
        ),
        Some(RollbackChoice::Keep) => writeln!(
            out,
            "each replication rule now returns its target to the restore point. To wait for that, \
             and to list the spared keys, run `kvfs bucket replicate BUCKET --wait 24h`"
        ),
        None => Ok(()),
    }
}
