//! The operator exchanges a disk while its server runs, and knows only what the status says.
//!
//! The disk fails, hangs or is detached. Before the operator finds it, they sometimes pull a
//! working disk, and even try a new disk in that bay. The task fails if a server restarts, if the
//! advised `umount` does not work, or if a disk needs a command that its state does not justify.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin_api::status::NodeInfo;
use admin_api::status::warning::Step;
use domain::view::Health;
use sim::mounts::MountFault;
use sim::process_id::ProcessId::Server;

use super::{DISK_FAULTS, Operator, pass};

/// Seconds in which the store must notice a change of a disk, or act on it.
const REACTS_WITHIN: u64 = 90;

/// The place of a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Bay {
    pub machine: usize,
    pub point: PathBuf,
}

/// The state of the disk that the operator inserts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NewDisk {
    Empty,
    OwnedByRoot,
    WithOtherFiles,
}

/// What the status says about a bay.
#[derive(Debug)]
struct BayStatus {
    node: NodeInfo,
    step: Option<Step>,
}

impl Operator<'_> {
    /// Takes the disk in `bay` out of service, and replaces it.
    pub(super) async fn swap_disk(&mut self, bay: &Bay) -> Result<(), String> {
        let power = self.site.cluster.power().clone();
        let servers = self.site.running().into_iter().map(Server);
        let processes = Vec::from_iter(servers.map(|who| (who, power.process(who))));
        let old = self.until(bay, "it is in use", BayStatus::is_used).await?;

        self.take_out_of_service(bay).await?;
        let says_umount = |status: &BayStatus| status.shell_command("umount").is_some();
        self.until(bay, "it advises `umount`", says_umount).await?;
        if self.random.chance(400) {
            self.pull_the_wrong_disk(bay).await?;
        }
        let away = self.unmount_as_advised(bay).await?;
        pass(self.random.below(6)).await;

        // A hanging disk can wake up at any time, and then executes its late operations.
        let wakes_early = self.random.chance(300);
        let new = self.insert_new_disk(bay)?;
        if wakes_early {
            self.site.mounts(bay.machine).mend_at(&away);
        }
        self.put_into_service(bay, new, &old.node).await?;
        self.site.mounts(bay.machine).mend_at(&away);

        for (who, process) in processes {
            if process.is_over() || !Arc::ptr_eq(&process, &power.process(who)) {
                return Err(format!("{who} has restarted during the swap"));
            }
        }
        Ok(())
    }

    async fn take_out_of_service(&mut self, bay: &Bay) -> Result<(), String> {
        if self.random.chance(750) {
            let fault = *self.random.pick(&DISK_FAULTS);
            self.note(format!("{} is {fault:?}", bay.name()));
            self.site.mounts(bay.machine).fail(&bay.point, fault);
            return Ok(());
        }
        self.run_until_available(&format!("kvfs disk detach {}", bay.name()))
            .await
    }

    /// Pulls a working disk, notices the mistake, and puts the disk back.
    async fn pull_the_wrong_disk(&mut self, right: &Bay) -> Result<(), String> {
        let mut others = Vec::new();
        for (machine, hardware) in &self.site.machines {
            others.extend(hardware.disks.iter().map(|point| Bay::new(*machine, point)));
        }
        others.retain(|other| other != right);
        let wrong = self.random.pick(&others).clone();
        let who = Server(wrong.machine);
        let power = self.site.cluster.power().clone();

        self.note(format!("pulls {} by mistake", wrong.name()));
        let away = power.unmount_lazily(who, &wrong.point);
        pass(*self.random.pick(&[0, 1, 4, 12])).await;
        if self.random.chance(400) {
            self.note(format!("tries a new disk in {}", wrong.name()));
            power.mount_new(who, &wrong.point);
            pass(*self.random.pick(&[0, 2, 12])).await;
            power.unmount_lazily(who, &wrong.point);
            pass(self.random.below(3)).await;
        }
        self.note(format!("puts {} back", wrong.name()));
        power.mount(who, &wrong.point, &away);

        // Let the status catch up, because it may still show the disk from before the mistake.
        pass(4).await;
        self.until(&wrong, "it is used again", BayStatus::is_used)
            .await?;
        Ok(())
    }

    /// Runs the `umount` that the status prints. Returns where the disk is then.
    async fn unmount_as_advised(&mut self, bay: &Bay) -> Result<PathBuf, String> {
        // An operator who comes later finds the advice for a disk that the server has released.
        pass(*self.random.pick(&[0, 0, 15])).await;
        let says_umount = |status: &BayStatus| status.shell_command("umount").is_some();
        let status = self.until(bay, "it advises `umount`", says_umount).await?;
        let line = status.shell_command("umount").unwrap_or_default();
        self.note(format!("{}# {line}", Server(bay.machine)));

        let who = Server(bay.machine);
        let power = self.site.cluster.power().clone();
        let point = bay.point.display();
        if line == format!("umount -l {point}") {
            return Ok(power.unmount_lazily(who, &bay.point));
        }
        if line != format!("umount {point}") {
            return Err(format!("`{line}` does not unmount {point}"));
        }
        // The server checks a released disk now and then, which makes it busy for a moment.
        for _ in 0..3 {
            if let Ok(away) = power.unmount(who, &bay.point) {
                return Ok(away);
            }
            pass(2).await;
        }
        Err(format!("`{line}` fails, because the disk stays busy"))
    }

    fn insert_new_disk(&mut self, bay: &Bay) -> Result<NewDisk, String> {
        use NewDisk::{Empty, OwnedByRoot, WithOtherFiles};
        let choices = [Empty, Empty, OwnedByRoot, WithOtherFiles];
        let new = *self.random.pick(&choices);
        self.note(format!("mounts a new disk in {}: {new:?}", bay.name()));
        let power = self.site.cluster.power();
        power.mount_new(Server(bay.machine), &bay.point);
        match new {
            Empty => {}
            OwnedByRoot => {
                let mounts = self.site.mounts(bay.machine);
                mounts.fail(&bay.point, MountFault::NotOwned);
            }
            WithOtherFiles => {
                let path = bay.point.join("notes.txt");
                platform::disk::replace(self.site.files(bay.machine), &path, b"notes")
                    .map_err(|error| error.to_string())?;
            }
        }
        Ok(new)
    }

    /// Takes the one step that the new disk needs, if any, and waits until that disk is in use.
    async fn put_into_service(
        &mut self,
        bay: &Bay,
        new: NewDisk,
        old: &NodeInfo,
    ) -> Result<(), String> {
        match new {
            NewDisk::Empty => {}
            NewDisk::OwnedByRoot => {
                let point = format!(" {}", bay.point.display());
                let says_chown = |status: &BayStatus| {
                    let line = status.shell_command("chown");
                    line.is_some_and(|line| line.ends_with(&point))
                };
                self.until(bay, "it advises `chown`", says_chown).await?;
                self.site.mounts(bay.machine).mend_at(&bay.point);
            }
            NewDisk::WithOtherFiles => {
                let replace = format!("kvfs disk replace {}", bay.name());
                let says_replace = |status: &BayStatus| status.command() == Some(replace.as_str());
                self.until(bay, "it advises `disk replace`", says_replace)
                    .await?;
                self.run_until_available(&replace).await?;
            }
        }
        let is_new =
            |status: &BayStatus| status.is_used() && status.node.incarnation != old.incarnation;
        self.until(bay, "the new disk is in use", is_new).await?;
        Ok(())
    }

    /// Runs a command on any server, and repeats it while it says "try again".
    async fn run_until_available(&mut self, line: &str) -> Result<(), String> {
        for _ in 0..REACTS_WITHIN / 2 {
            let nth = self.any_running()?;
            if self.command(nth, line).await? {
                return Ok(());
            }
            pass(2).await;
        }
        Err(format!("`{line}` stays unavailable"))
    }

    /// Reads the status until it meets a condition for `bay`.
    async fn until(
        &self,
        bay: &Bay,
        expected: &str,
        holds: impl Fn(&BayStatus) -> bool,
    ) -> Result<BayStatus, String> {
        let mut last = None;
        for _ in 0..REACTS_WITHIN / 2 {
            last = self.status_of(bay).await;
            if let Some(status) = last.take_if(|status| holds(status)) {
                return Ok(status);
            }
            pass(2).await;
        }
        let name = bay.name();
        Err(format!("{name}: expected that {expected}, found {last:?}"))
    }

    async fn status_of(&self, bay: &Bay) -> Option<BayStatus> {
        // The caller repeats a request that has failed.
        let status = self.site.status(bay.machine).await.ok()?;
        let mut nodes = status.nodes.into_iter();
        let node = nodes.find(|node| node.disk == Some(bay.name()))?;
        let mut warnings = status.warnings.into_iter();
        let warning = warnings.find(|warning| warning.subject == node.addr);
        let step = warning.and_then(|warning| warning.next);
        Some(BayStatus { node, step })
    }
}

impl Bay {
    pub fn new(machine: usize, point: &Path) -> Self {
        Self {
            machine,
            point: point.into(),
        }
    }

    /// Returns the `SERVER:PATH` that the status prints.
    pub fn name(&self) -> String {
        format!("{}:{}", Server(self.machine), self.point.display())
    }
}

impl BayStatus {
    fn is_used(&self) -> bool {
        self.node.health == Health::Up && !self.node.lost
    }

    fn command(&self) -> Option<&str> {
        self.step.as_ref()?.command.as_deref()
    }

    /// Returns the command of the advice that runs `program`.
    fn shell_command(&self, program: &str) -> Option<&str> {
        let mut quoted = self.step.as_ref()?.text.split('`').skip(1).step_by(2);
        quoted.find(|line| line.split(' ').next() == Some(program))
    }
}
