//! The steps of a recovery from the disks or from a survivor.
//!
//! After the commit, the command brings the disks into the new generation. It ends the hold on
//! deletes once an *inventory check* has compared the files on each disk with the metadata.

mod disks;

use std::time::Duration;

use admin_api::endpoints::requests::Nothing;
use admin_api::endpoints::{AUDIT_HOLD, CHANGE_NAMED_KEYS, HOLD, RECOVER, STATUS};
use admin_api::recovery::meta_admin::{InventoryCheckState, InventoryReport};
use admin_api::recovery::offsite::{ORDER_ROUTE, OperatorRequest, encode};
use admin_api::recovery::{
    RecoveryJob, RecoveryOptions, RecoveryPlan, RecoveryRequest, RecoverySource, RecoveryState,
};
use admin_api::status::NodeInfo;
use admin_api::status::warning::WarningCode;
use admin_api::{AdminError, AdminErrorKind};
use anyhow::{Context, Result, bail, ensure};
use api::key_change::KeyChange;
use api::pass::PassKind;
use client::HttpAdmin;
use client::backups::StoreClient;
use domain::view::Health;

use super::flow::{self, Connection, Outcome, Procedure, Report};
use super::hold::{self, Accepted, Releaser};
use crate::phase::{Change, Phase, PhaseTracker};
use crate::{Plan, Source, Survey};

/// Interval between requests for the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Timeout for the servers to restart with the new metadata and to accept their disks.
const RESTART_TIMEOUT: Duration = Duration::from_secs(300);

/// Maximum number of inventory checks that may disagree with the plan.
const MAX_CHECKS: u32 = 5;

/// Recovers the newest metadata that the servers or their disks have. `review` gets the plan before
/// the metadata is replaced, and can stop the recovery with an error. It can be interrupted at any
/// time, and repeated.
pub async fn recover(
    connection: Connection<'_>,
    options: RecoveryOptions,
    review: impl FnOnce(&Report) -> Result<()>,
) -> Result<Report> {
    let is_dry_run = options.dry_run;
    flow::run(Recovery::new(connection, options), is_dry_run, review).await
}

/// Sends one request of a recovery to a server.
pub async fn call(admin: &HttpAdmin, request: &RecoveryRequest) -> Result<RecoveryState> {
    match admin.call(&RECOVER, &Nothing {}, request).await {
        Err(AdminError::NotFound(_)) => bail!(AdminError::NotFound(
            "this store does not run with `kvfs server`; `kvfs node list` shows its nodes".into()
        )),
        state => Ok(state?),
    }
}

/// One run of a recovery.
pub(super) struct Recovery<'a> {
    connection: Connection<'a>,
    options: RecoveryOptions,
    job: RecoveryJob,
    /// The plan of the job, once it is made.
    pub plan: RecoveryPlan,
}

impl Procedure for Recovery<'_> {
    async fn plan(&mut self) -> Result<Report> {
        self.show(Survey::STEP);
        let state = self.send(RecoveryRequest::Plan(self.options.clone())).await;
        if let Err(error) = &state
            && error.downcast_ref().map(AdminError::kind) == Some(AdminErrorKind::Refused)
        {
            bail!(AdminError::Refused(format!(
                "{error}. Run this on a server, because access keys need the metadata"
            )));
        }
        let mut state = state.context(
            "no server was reached; start `kvfs server` with its disks, leave it running, and \
             name its client.toml with --client",
        )?;
        self.plan = loop {
            if let Some(failure) = state.failure {
                bail!("nothing was changed: {failure}");
            }
            if let Some(plan) = state.plan {
                break plan;
            }
            self.show(&state.step);
            tokio::time::sleep(POLL_INTERVAL).await;
            state = self.send(RecoveryRequest::Show(state.job)).await?;
        };
        self.job = state.job;

        let plan = Plan::Recovery(Box::new(self.plan.clone()));
        let source = Source::of_recovery(self.plan.source);
        let mut report = Report {
            server: Some(self.job.server.clone()),
            lost_objects: self.plan.unreadable_objects,
            lost_names: self.plan.unreadable_names.clone(),
            ..Report::of_plan(plan, source, self.options.force)
        };
        if self.plan.source == RecoverySource::None {
            report.outcome = Outcome::NotNeeded;
        }
        Ok(report)
    }

    async fn commit(&mut self, report: &mut Report) -> Result<()> {
        // Without a first index, the metadata stays in place, as after an interrupted command.
        if self.plan.first_index > 0 {
            self.send(RecoveryRequest::Apply(self.job.clone())).await?;
        }
        report.outcome = Outcome::Unfinished;
        Ok(())
    }

    async fn complete(&mut self, report: &mut Report) -> Result<()> {
        let completed = self.use_disks_and_end_hold(report).await;
        completed.context(
            "the metadata is restored, and deletes are still on hold; run this command again",
        )
    }
}

impl<'a> Recovery<'a> {
    pub fn new(connection: Connection<'a>, options: RecoveryOptions) -> Self {
        Self {
            connection,
            options,
            job: RecoveryJob::default(),
            plan: RecoveryPlan::default(),
        }
    }

    async fn use_disks_and_end_hold(&mut self, report: &mut Report) -> Result<()> {
        // Both sources of a recovery have the same phases.
        let source = report.source.unwrap_or(Source::Disks);
        let mut tracker = PhaseTracker::new(source, Phase::Committed);
        self.show("waiting for the servers");
        let working_disks = self.accept_disks().await?;
        if self.plan.lacks_master_key {
            let give_up = KeyChange::GiveUp {};
            self.admin()?.send(&CHANGE_NAMED_KEYS, &give_up).await?;
        }

        let working_disks = self.wait_for_listings(working_disks).await?;
        let inventory = self.compare_disks(working_disks).await?;
        let admin = self.admin()?;
        if self.plan.finishes_restore {
            let restored = encode(&OperatorRequest::DataRestored, &[]);
            let store = StoreClient(admin.clone());
            store
                .send_with_retries::<()>(&ORDER_ROUTE, restored)
                .await?;
        }
        tracker.advance(Change::Hold { lacks_data: false })?;
        report.failed_disks = disks::give_up_failed_disks(&admin, &self.plan).await?;
        self.plan.faulty_disks.extend(report.failed_disks.clone());
        report.plan = Some(Plan::Recovery(Box::new(self.plan.clone())));
        report.has_lost_objects = inventory.objects_hurt > 0;
        report.is_paused =
            inventory.hold.is_some() && !Releaser::Recovery.may_end_hold_in(&inventory);

        let awaits_choice = self.plan.awaits_choice();
        if !report.is_paused && !awaits_choice {
            let finish = Change::Finish {
                has_compared_disks: inventory.state == InventoryCheckState::Done,
                awaits_choice,
            };
            tracker.check(finish)?;
            report.source_refusal = self.end_hold(&admin, &inventory).await?;
            if report.source_refusal.is_none() {
                tracker.advance(finish)?;
            }
        }
        if report.is_paused {
            let warnings = admin.fetch(&STATUS).await?.warnings;
            let mut codes = warnings.iter().map(|warning| warning.code);
            report.lacks_data = codes.any(|code| code == WarningCode::DataRestoreNeeded);
        }
        report.outcome = Outcome::Recovered;
        Ok(())
    }

    /// Ends the hold, or returns why it must stay for the objects of a move.
    async fn end_hold(
        &self,
        admin: &HttpAdmin,
        inventory: &InventoryReport,
    ) -> Result<Option<String>> {
        // The leader would refuse if any chunk is lost, but the operator has already accepted the
        // losses in the plan. Even `--force` accepts no loss at a source that the plan has not
        // shown, because operators pass it for other reasons.
        let accepted = Accepted {
            on_disks: true,
            at_sources: if self.options.force {
                self.plan.remote_missing
            } else {
                0
            },
        };
        if self.plan.remote_objects > 0 {
            let store = StoreClient(admin.clone());
            let show_progress = self.connection.show_progress;
            let compared = hold::wait_for_sources(&store, accepted, show_progress).await?;
            let refusal = hold::source_refusal(&compared, Releaser::Recovery, accepted);
            if refusal.is_some() && compared.hold.is_some() {
                return Ok(refusal);
            }
        }

        let released = hold::release(admin, Releaser::Recovery, inventory, accepted).await;
        // Ignore the error if the hold is gone, because another operator may have completed the
        // same recovery.
        if released.is_err() && admin.fetch(&HOLD).await?.hold.is_some() {
            released?;
        }
        Ok(None)
    }

    /// Waits until the new generation uses all working disks of the plan, and returns these disks.
    async fn accept_disks(&self) -> Result<Vec<String>> {
        retry(async || {
            let accepted = async { disks::accept_disks(&self.admin()?, &self.plan).await }.await;
            accepted.inspect_err(|why| self.show(&format!("waiting for the servers: {why:#}")))
        })
        .await
    }

    /// Waits until all disks have listed their files, which can take many minutes on full disks. An
    /// inventory check that started now would have to wait as well, and one missed health probe
    /// during that time would abort it. Returns the disks that still work.
    async fn wait_for_listings(&self, mut working_disks: Vec<String>) -> Result<Vec<String>> {
        loop {
            let status = retry(async || Ok(self.admin()?.fetch(&STATUS).await?)).await?;
            let passes = status.data.passes.iter();
            let listings = passes.filter(|pass| pass.kind == PassKind::Listing);
            let is_silent =
                |node: &NodeInfo| node.health != Health::Up && working_disks.contains(&node.addr);
            match listings.map(|pass| pass.percent).min() {
                Some(percent) => self.show(&format!("listing the files of the disks: {percent} %")),
                None if status.nodes.iter().any(is_silent) => {
                    working_disks = self.accept_disks().await?;
                }
                None => return Ok(working_disks),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs inventory checks until one agrees with the plan. A check also records where the copies
    /// are that have moved since the backup. An election aborts it.
    async fn compare_disks(&self, mut working_disks: Vec<String>) -> Result<InventoryReport> {
        let begin_check = || retry(async || Ok(self.admin()?.fetch(&AUDIT_HOLD).await?));
        let mut inventory = begin_check().await?;
        let mut attempts = 0;
        loop {
            let is_silent = |disk: &String| {
                let mut silent_nodes = inventory.silent_nodes.iter();
                silent_nodes.any(|silent| domain::sentences::is_about_node(silent, disk))
            };
            let agrees = !working_disks.iter().any(is_silent)
                && inventory.objects_hurt <= self.plan.unreadable_objects;
            match inventory.state {
                InventoryCheckState::Running => {}
                InventoryCheckState::Done if agrees || (self.options.force && attempts > 0) => {
                    return Ok(inventory);
                }
                _ => {
                    attempts += 1;
                    ensure!(
                        attempts < MAX_CHECKS,
                        "the audit disagrees with the plan; `kvfs meta release-hold` shows how, \
                         and `kvfs cluster recover --force` accepts that loss"
                    );
                    // The check can disagree with the plan because a disk has begun to hang
                    // meanwhile. So find the working disks again, and repeat the check.
                    working_disks = self.accept_disks().await?;
                    begin_check().await?;
                }
            }
            self.show(&hold::describe_progress(&inventory));
            tokio::time::sleep(POLL_INTERVAL).await;
            inventory = retry(async || Ok(self.admin()?.fetch(&HOLD).await?)).await?;
        }
    }

    async fn send(&self, request: RecoveryRequest) -> Result<RecoveryState> {
        call(&self.admin()?, &request).await
    }

    fn admin(&self) -> Result<HttpAdmin> {
        (self.connection.connect)()
    }

    fn show(&self, step: &str) {
        (self.connection.show_progress)(step);
    }
}

/// Repeats a request while the servers are starting.
async fn retry<T, F: Future<Output = Result<T>>>(attempt: impl Fn() -> F) -> Result<T> {
    platform::retry::retry(attempt, |error, failures| {
        let is_before_timeout = failures.elapsed < RESTART_TIMEOUT;
        if is_before_timeout {
            Ok(POLL_INTERVAL)
        } else {
            Err(error)
        }
    })
    .await
}
