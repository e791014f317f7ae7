//! Compares the failures that `kvfs status` says the data survives with those that it really
//! survives, according to the files on the simulated disks.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::repair::DataState;
use admin_api::status::ClusterStatus;
use admin_api::status::warning::WarningCode;
use domain::ChunkId;
use sim::mounts::used_bytes;
use sim::process_id::ProcessId::Server;

use super::oracle::{self, Truth, Unit, path};
use super::{LARGE, Outcome, Place, Run, SMALL, body};

const LOOK_EVERY: Duration = Duration::from_secs(7);

/// Number of polls without progress after which repairs and moves count as blocked. The polls span
/// more than a minute, the time within which a failed repair is retried.
const QUIET_LOOKS: usize = 10;

impl Run<'_> {
    /// Returns the failures that the objects really survive.
    pub(super) fn truth(&self) -> Truth {
        Truth::of(&self.object_units(), &self.site)
    }

    /// Returns the status. Fails if it violates a property that must hold at all times, even while
    /// data moves.
    pub(super) async fn observe(&self) -> Outcome<ClusterStatus> {
        crate::health::check(&self.site, 0).await?;
        let status = self.status().await?;
        let truth = self.truth();
        let said = self.promise(&status);
        let offers_new_disk = |text: &str| text.contains("mount a new disk");
        let problem = if said.disks_may_fail > truth.disks_may_fail
            || !said.fatal_servers.is_superset(&truth.fatal_servers)
        {
            format!("the status promises too much: {said:?}")
        } else if let Some(baseline) = &self.baseline
            && (truth.disks_may_fail < baseline.disks_may_fail
                || !truth.fatal_servers.is_subset(&baseline.fatal_servers))
        {
            format!("a move has lowered the protection from {baseline:?}")
        } else if truth.disks_may_fail.is_none()
            && status
                .verdict
                .iter()
                .flat_map(|verdict| &verdict.next)
                .any(|step| offers_new_disk(&step.text))
        {
            "the advice gives up the last shards".into()
        } else {
            return Ok(status);
        };
        Err(self
            .with_status(format!("{problem}; it is {truth:?}"))
            .await)
    }

    /// Waits until all repairs and moves are done or blocked, and the status reports exactly the
    /// failures that the data survives.
    pub(super) async fn settle(&self) -> Outcome<ClusterStatus> {
        let mut last = Vec::new();
        let mut quiet = 0;
        for _ in 0..30 * QUIET_LOOKS {
            tokio::time::sleep(LOOK_EVERY).await;
            let status = self.observe().await?;
            let files: Vec<_> = self
                .object_units()
                .into_iter()
                .map(|unit| unit.files)
                .collect();
            quiet = if files == last { quiet + 1 } else { 0 };
            last = files;

            let data = &status.data;
            let is_done = data.state == DataState::Safe && data.misplaced + data.unconverted == 0;
            if !is_done && quiet < QUIET_LOOKS {
                continue;
            }
            if self.hides_poor_spread(&status) {
                return Err(self
                    .with_status("a fatal server has no warning".into())
                    .await);
            }
            if let Some(server) = self.fatal_server_outside_of_headline(&status) {
                let problem = format!("the first line does not say that {server} is needed");
                return Err(self.with_status(problem).await);
            }
            let said = self.promise(&status);
            let truth = Truth::of(&self.units(), &self.site);
            if said.disks_may_fail >= truth.disks_may_fail
                && said.fatal_servers.is_subset(&truth.fatal_servers)
            {
                return Ok(status);
            }
            if quiet > QUIET_LOOKS + 2 {
                let problem = format!("the status promises too little: {said:?}; it is {truth:?}");
                return Err(self.with_status(problem).await);
            }
        }
        Err(self.with_status("the moves do not end".into()).await)
    }

    /// Checks that objects which fell back to full copies have been converted to stripes. A put
    /// falls back if it cannot write a stripe. The conversion is only required if every disk has
    /// free space for it, or would gain space from it. Only the objects from number `first` on are
    /// considered, because older ones may have been stored as copies on purpose.
    pub(super) fn check_conversions(&self, status: &ClusterStatus, first: u64) -> Outcome {
        let new = self.objects.range(first..);
        let new: Vec<_> = new
            .map(|(number, length)| ChunkId::of(&body(*number, *length)))
            .collect();
        let units = self.object_units();
        let has_way = |(place, free_space): (&Place, &u64)| {
            let copies = units
                .iter()
                .filter(|unit| new.contains(&unit.id) && unit.files[0].contains(place));
            let used = used_bytes(self.site.files(place.0), &path(*place));
            copies.count() > 1 || used + LARGE as u64 <= free_space << 20
        };
        let left = status.data.unconverted;
        if left > 0 && status.nodes.len() == self.disks.len() && self.disks.iter().all(has_way) {
            return Err(format!(
                "{left} objects stay copies, although stripes would free room"
            ));
        }
        Ok(())
    }

    /// Returns whether, without the disk `gone`, each chunk and stripe can still be placed so that
    /// it survives as many failures as now.
    pub(super) fn can_spread_without(&self, gone: Place) -> bool {
        let mut servers = BTreeMap::<usize, usize>::new();
        for (server, _) in self.disks.keys().filter(|place| **place != gone) {
            *servers.entry(*server).or_default() += 1;
        }
        self.object_units().iter().all(|unit| {
            let most = if servers.len() > 1 {
                unit.width - unit.needed
            } else {
                unit.width
            };
            servers
                .values()
                .map(|disks| most.min(*disks))
                .sum::<usize>()
                >= unit.width
        })
    }

    /// Returns a server whose loss would make data unreadable, although the first line of the
    /// status calls the data safe and does not name that server.
    fn fatal_server_outside_of_headline(&self, status: &ClusterStatus) -> Option<String> {
        let reassures = status.data.state == DataState::Safe
            && status.data.disks_may_fail > Some(0)
            && self.site.machines.len() > 1;
        let headline = &status.health.as_ref().filter(|_| reassures)?.data[0];
        let mut fatal = self
            .truth()
            .fatal_servers
            .into_iter()
            .map(|nth| Server(nth).to_string());
        fatal.find(|name| !headline.contains(name))
    }

    fn hides_poor_spread(&self, status: &ClusterStatus) -> bool {
        let codes = [
            WarningCode::PoorSpread,
            WarningCode::SchemeMisfit,
            WarningCode::DiskFailed,
        ];
        status.data.state == DataState::Safe
            && status
                .space
                .as_ref()
                .is_some_and(|space| space.domains_may_fail > 0)
            && !status
                .warnings
                .iter()
                .any(|warning| codes.contains(&warning.code))
            && !self.truth().fatal_servers.is_empty()
    }

    fn promise(&self, status: &ClusterStatus) -> Truth {
        let is_fatal = |server: &usize| {
            let name = Server(*server).to_string();
            let mut losses = status.losses.iter();
            !losses.any(|loss| loss.name == name && loss.failure_forecast.has_all_data)
        };
        let is_readable = status.data.state != DataState::Unreadable;
        Truth {
            disks_may_fail: is_readable.then(|| status.data.disks_may_fail.unwrap_or(0) as usize),
            fatal_servers: self
                .site
                .machines
                .keys()
                .copied()
                .filter(is_fatal)
                .collect(),
        }
    }

    pub(super) fn units(&self) -> Vec<Unit> {
        oracle::units(&self.site, self.disks.keys().copied())
    }

    /// Returns the chunks and stripes of objects. It leaves out the backups of the metadata, which
    /// are written all the time.
    fn object_units(&self) -> Vec<Unit> {
        let mut units = self.units();
        units.retain(|unit| unit.needed > 1 || [SMALL, LARGE].contains(&unit.file_bytes));
        units
    }
}
