//! The accidents of devices: stalls, regressions to a snapshot, damaged bytes, and a data directory
//! that moves. Log replicas are copies of the recent Raft log on the data disks.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use sim::configs::SERVER_DIR;
use sim::mounts::MountFault;
use sim::process_id::ProcessId::Server;

use super::ledger::Excuse;
use super::{Run, pass};

/// A regression of this many seconds is long enough to be detected. The leader detects regressions
/// with a counter that it regularly increments in the metadata and on each disk, and this time
/// spans at least two of the counter's values.
const LONG_ROLLBACK_SECONDS: u64 = 35;

/// A server and one of its mount points.
type Device = (usize, PathBuf);

impl Run<'_> {
    /// Kills the first server, or cuts the power of all, and empties the data directory.
    pub(super) fn lose_data_dir(&mut self) {
        if self.random.chance(300) {
            self.site.cluster.power_cut();
        }
        self.site.take_away(0, &self.data_dir);
        self.note("the data directory is lost".into());
    }

    /// Lets disks hang during some changes, and usually makes more changes once they respond.
    pub(super) async fn stall_disks(&mut self) {
        let mut disks = self.data_disks();
        disks.retain(|(server, path)| *server != 0 || !self.data_dir.starts_with(path));
        let count = disks.len();
        if self.random.chance(400) {
            disks.retain(|_| self.random.chance(600));
        }
        self.note(format!("these disks stall: {disks:?}"));
        for (server, path) in &disks {
            self.site.mounts(*server).fail(path, MountFault::Hanging);
        }

        let first = self.ledger.len();
        let excuse = (disks.len() == count).then_some(Excuse::NoTrace);
        self.ledger
            .change_metadata(&self.site.clients[0], &mut self.random, excuse)
            .await;
        pass(*self.random.pick(&[0, 0, 2, 20])).await;

        // Sometimes the server dies before its disks respond again.
        if self.random.chance(150) {
            self.site.cluster.kill(Server(0));
        }
        for server in self.site.machines.keys() {
            self.site.mounts(*server).mend();
        }
        if self.site.runs(0) && self.ledger.put(&self.site.clients[0], None).await {
            // The disks have stored a chunk since the stall, so they have had a chance to record
            // that the earlier changes exist. From now on, a recovery that lacks those changes must
            // not report `complete`.
            self.ledger.set_excuse(first..self.ledger.len(), None);
            self.make_changes(None).await;
        }
    }

    /// Takes a snapshot, makes changes, and sets some devices back to the snapshot. The servers of
    /// those devices may then accept other changes before the remaining servers return.
    pub(super) async fn roll_back(&mut self) {
        let devices = self.choose_devices().await;
        let servers = Vec::from_iter(self.site.machines.keys().copied());
        let images = Vec::from_iter(servers.iter().map(|nth| self.site.files(*nth).image()));
        let seconds = *self
            .random
            .pick(&[3, LONG_ROLLBACK_SECONDS, LONG_ROLLBACK_SECONDS, 70]);
        let excuse = if self.data_disks().is_subset(&devices) {
            Some(Excuse::NoTrace)
        } else {
            (seconds < LONG_ROLLBACK_SECONDS).then_some(Excuse::ShortRollback)
        };

        let first = self.ledger.len();
        for _ in 0..2 {
            if self.random.chance(600) {
                self.make_changes(excuse).await;
            }
            pass(seconds.div_ceil(2)).await;
        }
        self.make_changes(excuse).await;
        self.ledger.rolled_back = first..self.ledger.len();

        self.note(format!("these devices go back by {seconds} s: {devices:?}"));
        for server in &servers {
            self.site.cluster.kill(Server(*server));
        }
        for (server, path) in &devices {
            self.site.set_back(*server, path, &images[*server]);
        }

        let affected = BTreeSet::from_iter(devices.iter().map(|(server, _)| *server));
        if affected.len() < servers.len() && self.random.chance(700) {
            for server in affected {
                self.site.switch_on(server);
            }
            pass(10).await;
            self.make_changes(None).await;
            pass(*self.random.pick(&[0, 15, 100])).await;
        }
        if self.has_one_voter() && self.random.chance(300) {
            self.lose_data_dir();
        }
    }

    /// Flips a bit in files of the log replicas, or makes one of their sectors unreadable.
    pub(super) fn damage_log_replicas(&mut self) {
        for (server, disk) in self.data_disks() {
            let files = self.site.files(server).clone();
            if files.is_down() {
                files.restart();
            }
            for path in files.files() {
                if !path.starts_with(disk.join("kvfs/tail")) {
                    continue;
                }
                let per_mille = if path.ends_with("marker") { 100 } else { 800 };
                let content = platform::disk::read(&files, &path).unwrap_or_default();
                let used = content.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64;
                if used == 0 || !self.random.chance(per_mille) {
                    continue;
                }

                // Often choose a byte near the end, because damage in the last record is the
                // hardest to tell from an interrupted write.
                let within = *self.random.pick(&[used, used.min(200)]);
                let offset = used - self.random.below(within);
                if self.random.chance(750) {
                    files.flip(&path, offset as usize, self.random.below(8) as u8);
                } else {
                    files.make_unreadable(&path, offset);
                }
                self.note(format!(
                    "byte {offset} of {used} in {} is damaged",
                    path.display()
                ));
            }
        }
    }

    /// Moves the data directory of the first server onto its first disk, and makes changes.
    pub(super) async fn move_data_dir(&mut self) -> Result<(), String> {
        self.data_dir = self.site.machines[&0].disks[0].join(".kvfs");
        self.site.cluster.stop(Server(0)).await;
        self.site.move_data_dir(0, &self.data_dir);
        self.site.switch_on(0);
        self.site.clients[0].until_serving().await?;
        if self.random.chance(700) {
            self.site.restart(0).await;
            self.site.clients[0].until_serving().await?;
        }
        self.make_changes(None).await;
        Ok(())
    }

    /// Chooses the devices to roll back. Groups that would share a snapshot in practice are the
    /// most likely.
    async fn choose_devices(&mut self) -> BTreeSet<Device> {
        let mut devices = self.data_disks();
        let has_moved = self.data_dir != Path::new(SERVER_DIR);
        let servers = self.site.machines.keys().skip(usize::from(has_moved));
        devices.extend(servers.map(|server| (*server, SERVER_DIR.into())));

        match self.random.below(3) {
            // Whole virtual machines, enough for a majority of the voters.
            0 => {
                let count = if self.has_one_voter() { 1 } else { 2 };
                devices.retain(|(server, _)| *server < count);
            }
            // The system disk, and the small disks that have the log replicas.
            1 => {
                let status = self.site.status(0).await.ok();
                let names = status
                    .and_then(|status| status.log_replicas)
                    .unwrap_or_default()
                    .disks;
                devices.retain(|(server, path)| {
                    names.contains(&format!("{}:{}", Server(*server), path.display()))
                        || (*server == 0 && self.data_dir.starts_with(path))
                });
            }
            _ => devices.retain(|_| self.random.chance(500)),
        }
        devices
    }

    fn data_disks(&self) -> BTreeSet<Device> {
        let mut disks = BTreeSet::new();
        for (server, machine) in &self.site.machines {
            disks.extend(machine.disks.iter().map(|path| (*server, path.clone())));
        }
        disks
    }
}
