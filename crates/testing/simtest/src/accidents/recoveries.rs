//! Gets a store back after an accident, and compares what the recovery reported with the actual
//! contents.

use admin_api::recovery::RecoveryPlan;
use admin_api::status::warning::WarningCode;
use platform::Disk;
use serde::Deserialize;

use super::ledger::{Change, Excuse};
use super::{Accident, Run, pass};

/// The operator gives up after this number of steps.
const MAX_STEPS: usize = 8;

/// The output of `kvfs cluster recover --json`.
#[derive(Deserialize)]
struct Recovery {
    plan: RecoveryPlan,
}

/// What happened while the operator brought the store back: the recovery that ran, and the loss
/// that the operator accepted.
#[derive(Default)]
struct Outcome {
    /// The recovery plan that has replaced the metadata, if any.
    plan: Option<RecoveryPlan>,
    /// Whether the operator has accepted the loss of the changes that a regression had undone.
    has_accepted_loss: bool,
}

impl Run<'_> {
    /// Starts all servers, and follows the advice of `kvfs status` until the store accepts puts.
    /// Returns `false` if a regression has left no metadata to recover.
    pub(super) async fn get_the_store_back(&mut self) -> Result<bool, String> {
        let mut outcome = Outcome::default();
        for _ in 0..MAX_STEPS {
            self.site.switch_all_on();
            pass(12).await;
            let Some(&server) = self.site.running().first() else {
                continue;
            };
            let Ok(status) = self.site.status(server).await else {
                if !self.recover(server, &mut outcome).await {
                    return Ok(false);
                }
                continue;
            };

            let mut warnings = status.warnings.iter();
            let next = status.verdict.and_then(|verdict| verdict.next?.command);
            if warnings.any(|warning| warning.code == WarningCode::ChangesLost) {
                self.remove_lost_changes();
                outcome.has_accepted_loss = outcome.plan.is_none();
            } else if status.outdated.is_some() || status.hold_deletes.is_some() {
                if !self.recover(server, &mut outcome).await {
                    return Ok(false);
                }
            } else if let Some(line) = next.filter(|_| status.nodes.iter().any(|node| node.lost)) {
                if self.command(server, &line).await.code != 0 {
                    self.command(server, &format!("{line} --force")).await;
                }
            } else if self.ledger.put(&self.site.clients[server], None).await {
                let missing = self.ledger.missing(&self.site, server).await?;
                self.check_choice(&outcome, &missing)?;
                self.check_claim(outcome.plan.as_ref(), &missing)?;
                self.ledger.accept(&missing);
                return Ok(true);
            }
        }
        let status = self.site.run(0, "kvfs status").await;
        Err(format!(
            "the advice does not bring the store back:\n{}{}",
            status.text, status.error
        ))
    }

    /// Runs the recovery, with `--force` if it is refused. Returns `false` if no readable backup of
    /// the metadata is left after a regression.
    async fn recover(&mut self, server: usize, outcome: &mut Outcome) -> bool {
        let mut output = self.command(server, "kvfs cluster recover --json").await;
        if output.code == 4 {
            output = self
                .command(server, "kvfs cluster recover --json --force")
                .await;
        }
        if let Ok(Recovery { plan }) = output.json::<Recovery>() {
            self.note(format!(
                "{:?} at {}, may lack {:?}, blockers {:?}",
                plan.source, plan.entry, plan.possible_loss, plan.blockers
            ));
            if plan.first_index > 0 {
                outcome.plan.get_or_insert(plan);
            }
        }
        let is_beyond_recovery =
            !self.ledger.rolled_back.is_empty() && output.error.contains("no backup");
        self.notes.counts.beyond_recovery += u64::from(is_beyond_recovery);
        !is_beyond_recovery
    }

    fn remove_lost_changes(&mut self) {
        self.note("the operator accepts the loss of the changes".into());
        for server in self.site.machines.keys() {
            let files = self.site.files(*server);
            for path in files.files() {
                if path.ends_with(consensus::LOST_CHANGES_FILE) {
                    files.remove(&path).expect("the file exists");
                    files
                        .sync_dir(path.parent().unwrap_or(&path))
                        .expect("the disk works");
                }
            }
        }
    }

    /// A regression can leave two diverged histories of the metadata. Checks that the store has the
    /// one that the operator has chosen, and not the other one.
    fn check_choice(&mut self, outcome: &Outcome, missing: &[Change]) -> Result<(), String> {
        if !outcome.has_accepted_loss {
            return Ok(());
        }
        self.notes.counts.choices += 1;
        let given_up = &self.ledger.rolled_back;
        for change in self.ledger.changes() {
            let is_missing = missing.iter().any(|other| other.number == change.number);
            let is_given_up = given_up.contains(&change.number);
            if is_missing && !is_given_up {
                return Err(format!(
                    "the history that the operator has kept lacks {change:?}"
                ));
            }
            if is_given_up && change.exists && !is_missing {
                return Err(format!(
                    "the history that was given up is back, with {change:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that a recovery which reports `complete` has lost nothing, and that the mere loss of
    /// a data directory is reported as complete.
    fn check_claim(
        &mut self,
        plan: Option<&RecoveryPlan>,
        missing: &[Change],
    ) -> Result<(), String> {
        let counts = &mut self.notes.counts;
        let Some(plan) = plan else {
            let is_rolled_back = |change: &Change| self.ledger.rolled_back.contains(&change.number);
            if missing.iter().all(is_rolled_back) {
                return Ok(());
            }
            return Err(format!("changes are gone without a recovery: {missing:?}"));
        };

        counts.recoveries += 1;
        if !plan.is_complete {
            if self
                .accidents
                .iter()
                .all(|accident| *accident == Accident::PlainLoss)
            {
                return Err(format!(
                    "a plain loss is not called complete: {:?}",
                    plan.possible_loss
                ));
            }
            return Ok(());
        }
        counts.complete += 1;
        if let Some(change) = missing.iter().find(|change| change.excuse.is_none()) {
            return Err(format!(
                "the recovery says `complete`, and lacks {change:?}"
            ));
        }
        let needs = |excuse| missing.iter().any(|change| change.excuse == Some(excuse));
        counts.without_trace += u64::from(needs(Excuse::NoTrace));
        counts.short_rollbacks += u64::from(needs(Excuse::ShortRollback));
        Ok(())
    }
}
