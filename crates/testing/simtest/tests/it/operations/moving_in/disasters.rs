//! The faults of the store during a move, and the commands that follow them.

use std::time::Duration;

use domain::moving::MoveState;
use offsite::BackupRunReport;
use recovery::command::{Outcome, Report};
use sim::mounts::MountFault;
use sim::process_id::ProcessId::Server;
use simtest::site::{MACHINES, Output, RESERVE_BYTES};

use super::world::{FREES_WITHIN, World};
use crate::operations::backups::other_site::OtherSite;
use crate::operations::lose_data_dirs;
use crate::support::{SECOND, pass};

pub const RECOVER: &str = "kvfs cluster recover";
pub const RECOVER_BY_FORCE: &str = "kvfs cluster recover --force";

/// Ends the hold of a rollback. A store that replicates needs the flag.
pub const RESUME: &str = "kvfs cluster resume --catch-up";

/// The time in which servers find out that none of them has the metadata.
const FIND_NO_METADATA_WITHIN: Duration = Duration::from_secs(15);

impl World {
    /// Ends the process of a server, and starts it again after a pause.
    pub async fn crash(&self, nth: usize, loses_power: bool, pause: Duration) {
        self.note(format!(
            "{} crashes; power lost: {loses_power}",
            Server(nth)
        ));
        if loses_power {
            self.site.cluster.cut(&[Server(nth)]);
        } else {
            self.site.cluster.kill(Server(nth));
        }
        pass(pause).await;
        self.site.switch_on(nth);
        self.until_serving().await;
    }

    /// Waits until all servers are ready.
    pub async fn until_serving(&self) {
        for nth in self.site.machines.keys() {
            let serving = Box::pin(self.site.clients[*nth].until_serving());
            serving.await.unwrap();
        }
        self.note("all servers are ready");
    }

    /// Leaves the disks of a server only their reserve, until [`Self::set_space`] is called.
    pub fn fill_disks(&mut self, nth: usize) {
        self.note(format!("the disks of {} are full", Server(nth)));
        self.has_full_disks = true;
        let full = MountFault::Full(RESERVE_BYTES);
        self.site.mounts(nth).fail("/mnt".as_ref(), full);
    }

    /// Starts all servers again without their data directories.
    pub async fn lose_metadata(&self, loses_power: bool) {
        self.note(format!("the metadata is lost; power lost: {loses_power}"));
        if loses_power {
            let servers = Vec::from_iter(self.site.running().into_iter().map(Server));
            self.site.cluster.cut(&servers);
        }
        Box::pin(lose_data_dirs(&self.site)).await;
        self.site.switch_all_on();
        pass(FIND_NO_METADATA_WITHIN).await;
    }

    /// Recovers the metadata from the disks, and accepts that its last seconds may be missing.
    pub async fn recover(&self) -> Output {
        let output = self.run_on(0, RECOVER).await;
        if output.code == 4 && output.error.contains("nothing was changed") {
            return self.run_on(0, RECOVER_BY_FORCE).await;
        }
        output
    }

    /// Recovers a copy of the first server's disks on another machine, which reaches the source and
    /// has enough space. Returns the moves of that copy after it has had time to free, or nothing
    /// if its recovery has not finished.
    pub async fn drill(&self) -> Vec<MoveState> {
        let copy = MACHINES - 1;
        self.note(format!("a drill begins on {}", Server(copy)));
        self.site.start_copy(0, copy, false);
        pass(FIND_NO_METADATA_WITHIN).await;

        let mut moves = Vec::new();
        if self.run_on(copy, RECOVER_BY_FORCE).await.code == 0 {
            pass(FREES_WITHIN + 5 * SECOND).await;
            moves = Box::pin(self.site.status(copy)).await.unwrap().moves;
        }
        self.site.wipe(copy);
        moves
    }

    /// Returns the machine that backs up the store.
    pub async fn add_backup(&self) -> OtherSite {
        Box::pin(OtherSite::add(&self.site, 1)).await
    }

    /// Adds a restore point.
    pub async fn back_up(&self, far: &OtherSite) -> BackupRunReport {
        let run = Box::pin(far.run_once()).await.unwrap().backup_run.unwrap();
        self.note(format!(
            "the restore point {} has {} remote objects",
            run.point.number, run.remote_objects
        ));
        run
    }

    /// Rolls the store back to a restore point, unless the plan refuses that.
    pub async fn roll_back(&self, far: &OtherSite, to: &BackupRunReport, force: bool) -> Report {
        let number = to.point.number;
        self.note(format!("a rollback to {number} begins; force: {force}"));
        let restoring = Box::pin(far.roll_back(&self.site, to.point, force));
        let report = restoring.await.unwrap();

        let blockers = report.plan.iter().flat_map(recovery::Plan::blockers);
        let blockers = Vec::from_iter(blockers.map(|blocker| blocker.text));
        self.note(format!("{:?}, with {blockers:?}", report.outcome));
        if report.outcome == Outcome::Restored {
            self.until_serving().await;
        }
        report
    }

    /// Does the same, and the plan must allow it.
    pub async fn restore(&self, far: &OtherSite, to: &BackupRunReport, force: bool) {
        let report = self.roll_back(far, to, force).await;
        assert_eq!(report.outcome, Outcome::Restored);
    }

    /// Asserts that deletes are on hold.
    pub async fn check_hold(&self) {
        let hold = self.status().await.hold_deletes;
        assert!(hold.is_some(), "the hold has ended");
    }
}

/// Returns the number of objects that the source has not confirmed, in the report of a rollback
/// that must have been refused.
pub fn missing_at_source(report: &Report) -> u64 {
    assert_eq!(report.outcome, Outcome::Refused);
    let plan = report.plan.as_ref().and_then(recovery::Plan::restore);
    plan.unwrap().remote_missing
}
