//! The operator's choice after a restore to an earlier state: whether to take the later changes
//! from the other sites, or to return those sites to the restore point too.

use std::io::{self, Write};

use admin_api::AdminError;
use admin_api::recovery::offsite::OperatorRequest;
use anyhow::{Result, ensure};
use clap::Args;
use client::backups::StoreClient;
use domain::feed::sites::{RollbackChoice, RollbackRow};

// The flags that choose what the other sites do after a rollback.
#[derive(Args)]
pub(super) struct RollbackFlags {
    /// Take the later changes from the other sites.
    #[arg(long)]
    catch_up: bool,
    /// Return the other sites to the restore point too. They get new versions and delete markers,
    /// and lose no version. Keys that their own clients have written are spared.
    #[arg(long, conflicts_with = "catch_up")]
    keep_rollback: bool,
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
        Ok(store.order(&OperatorRequest::HasOtherSites).await?)
    }

    /// Fails if some buckets would catch up although the choice is to keep the rollback. With
    /// `force`, it only warns.
    pub async fn check(&self, store: &StoreClient, force: bool) -> Result<()> {
        if !self.keep_rollback {
            return Ok(());
        }
        let buckets: Vec<String> = store.order(&OperatorRequest::ListReceivingOnly).await?;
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
pub(super) fn choice_name(choice: RollbackChoice) -> &'static str {
    match choice {
        RollbackChoice::CatchUp => "catch-up",
        RollbackChoice::Keep => "keep",
    }
}

/// Says what the sites do next.
pub(super) fn show_choice(out: &mut dyn Write, choice: Option<RollbackChoice>) -> io::Result<()> {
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
