//! The tasks of the operator. Each begins with the store in its best state.

use std::path::{Path, PathBuf};

use admin_api::status::warning::WarningCode;
use api::routes::SERVING;
use sim::configs::SERVER_DIR;
use sim::process_id::ProcessId::Server;

use super::swaps::Bay;
use super::{Operator, pass};
use crate::site::{MACHINES, Machine, REPAIR_AFTER};

/// Maximum number of two-second steps for which a task waits for a condition.
const MAX_STEPS: usize = 150;

/// A change or a failure that the operator deals with.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs)]
pub enum Task {
    Stop,
    StopRack,
    LongOutage,
    LoseServer,
    LoseDataDirectory,
    ReplaceDisk,
    LoseDisk,
    Unmount,
    RollBack,
    ExchangeAll,
    AddServer,
    AddDisk,
    RemoveServer,
    RemoveDisk,
    Clone,
    ChangeSecret,
    Mistype,
    LoseMetadata,
    FailDisk,
    RecoverWithBadDisk,
    FillDisk,
    FillStore,
    FailLinks,
    SealVault,
    MistakeKey,
    Drill,
    SwapDisk,
    DisableBuiltInKey,
    RemoveBuiltInKey,
}

/// The tasks of a random run. Those with the built-in key do not depend on the hardware, so they
/// have tests of their own.
const TASKS: [Task; 27] = {
    use Task::*;
    [
        Stop,
        StopRack,
        LongOutage,
        LoseServer,
        LoseDataDirectory,
        ReplaceDisk,
        LoseDisk,
        Unmount,
        RollBack,
        ExchangeAll,
        AddServer,
        AddDisk,
        RemoveServer,
        RemoveDisk,
        Clone,
        ChangeSecret,
        Mistype,
        LoseMetadata,
        FailDisk,
        RecoverWithBadDisk,
        FillDisk,
        FillStore,
        FailLinks,
        SealVault,
        MistakeKey,
        Drill,
        SwapDisk,
    ]
};

impl Operator<'_> {
    /// Executes `wanted`, or else a random task. Tries again if the state of the store or the
    /// hardware does not allow the task.
    pub(super) async fn do_task(&mut self, wanted: Option<Task>) -> Result<(), String> {
        for _ in 0..MAX_STEPS {
            let task = wanted.unwrap_or(*self.random.pick(&TASKS));
            let nth = self.any_running()?;
            self.note(format!("{task:?} {}", Server(nth)));
            if Box::pin(self.attempt(task, nth)).await? {
                self.notes.counts.faults += 1;
                return Ok(());
            }
        }
        Err("no task is possible".into())
    }

    /// Stops a random server, if `kvfs cluster check` allows that in the current state.
    pub(super) async fn stop_another(&mut self) -> Result<(), String> {
        if let Ok(nth) = self.any_running() {
            self.stop_if_allowed(&[nth]).await?;
        }
        Ok(())
    }

    /// Returns whether the task was possible.
    pub(super) async fn attempt(&mut self, task: Task, nth: usize) -> Result<bool, String> {
        let machine = self.site.machines[&nth].clone();
        let disk = self.random.pick(&machine.disks).clone();
        let may_shrink = machine.disks.len() > 1 && self.keeps_stripes(1);
        match task {
            Task::Stop => return self.stop_if_allowed(&[nth]).await,
            Task::StopRack if machine.rack.is_some() => {
                let mut rack = self.site.running();
                rack.retain(|other| self.site.machines[other].rack == machine.rack);
                return self.stop_if_allowed(&rack).await;
            }
            Task::LongOutage if self.stop_if_allowed(&[nth]).await? => {
                self.stay_without_a_server().await?
            }
            Task::LoseServer if self.stop_if_allowed(&[nth]).await? => {
                self.site.wipe(nth);
                self.dead.insert(nth);
                // `kvfs status` advises removing a server only after the delay before repairs has
                // passed. So sometimes wait that long. Otherwise the operator replaces the machine.
                if self.random.chance(500) {
                    pass(REPAIR_AFTER.as_secs() + 20).await;
                }
            }
            Task::LoseDataDirectory if self.stop_if_allowed(&[nth]).await? => {
                self.restart_without(nth, SERVER_DIR.as_ref())
            }
            Task::ReplaceDisk if self.may_disk_fail(nth).await => self.restart_without(nth, &disk),
            Task::SwapDisk if self.may_disk_fail(nth).await => {
                self.swap_disk(&Bay::new(nth, &disk)).await?
            }
            Task::LoseDisk if may_shrink && self.may_disk_fail(nth).await => {
                self.disks_of(nth).retain(|other| *other != disk);
                self.restart_without(nth, &disk);
            }
            Task::Unmount => {
                self.unmounted = Some((nth, self.site.take_away(nth, &disk)));
                self.site.files(nth).unmount(&disk);
                self.site.switch_on(nth);
            }
            Task::RollBack => return self.roll_back(nth).await,
            Task::ExchangeAll
                if self
                    .site
                    .check(nth, &[])
                    .await
                    .is_ok_and(|check| check.may_stop) =>
            {
                self.exchange_all().await?
            }
            Task::AddServer if self.site.machines.len() < MACHINES - 2 => {
                let new = self.empty_machine();
                self.site.machines.insert(
                    new,
                    Machine::new(1 + self.random.below(2) as usize, machine.rack),
                );
                self.site.switch_on(new);
            }
            Task::AddDisk => {
                let path = format!("/mnt/new{}", self.notes.counts.faults);
                self.disks_of(nth).push(path.into());
                self.site.restart(nth).await;
            }
            Task::RemoveServer
                if self.site.machines.len() > 1 && self.keeps_stripes(machine.disks.len()) =>
            {
                self.remove("cluster", &Server(nth).to_string()).await?;
                self.site.wipe(nth);
                self.site.machines.remove(&nth);
            }
            Task::RemoveDisk if may_shrink => {
                self.remove("disk", &format!("{}:{}", Server(nth), disk.display()))
                    .await?;
                self.disks_of(nth).retain(|other| *other != disk);
                self.restart_without(nth, &disk);
            }
            Task::Clone => self.start_clone(nth, &machine).await,
            Task::ChangeSecret => self.change_secret().await?,
            Task::DisableBuiltInKey => self.revoke_built_in_key(nth, "disable").await?,
            Task::RemoveBuiltInKey => self.revoke_built_in_key(nth, "remove").await?,
            Task::Mistype => self.mistype(nth, machine).await,
            Task::LoseMetadata => self.lose_metadata(nth).await,
            _ => return self.attempt_gray(task, nth, &disk).await,
        }
        Ok(true)
    }

    /// Ends these servers if `kvfs cluster check` allows it, and verifies its prediction.
    async fn stop_if_allowed(&mut self, machines: &[usize]) -> Result<bool, String> {
        let asked = self.any_running()?;
        let Some(check) = self
            .site
            .check(asked, machines)
            .await
            .ok()
            .filter(|check| check.may_stop)
        else {
            return Ok(false);
        };

        let who: Vec<_> = machines.iter().map(|nth| Server(*nth)).collect();
        let how = *self.random.pick(&["stops", "kills", "cuts the power of"]);
        self.note(format!("{how} {}", check.without.join(" and ")));
        match how {
            "stops" => drop(
                futures_util::future::join_all(
                    who.iter().map(|server| self.site.cluster.stop(*server)),
                )
                .await,
            ),
            "kills" => who
                .iter()
                .for_each(|server| self.site.cluster.kill(*server)),
            _ => self.site.cluster.cut(&who),
        }
        self.verify(&check.failure_forecast).await?;
        Ok(true)
    }

    pub(super) async fn may_disk_fail(&self, nth: usize) -> bool {
        self.site
            .status(nth)
            .await
            .is_ok_and(|status| status.data.disks_may_fail > Some(0))
    }

    /// Returns whether enough disks for a stripe remain if `leaving` disks are removed.
    pub(super) fn keeps_stripes(&self, leaving: usize) -> bool {
        let disks: usize = self
            .site
            .machines
            .values()
            .map(|machine| machine.disks.len())
            .sum();
        self.shape.scheme.is_none() || disks - leaving >= 6
    }

    /// Leaves a server off. After the repair delay, the data must survive another failure, if
    /// enough servers remain.
    async fn stay_without_a_server(&mut self) -> Result<(), String> {
        pass(REPAIR_AFTER.as_secs() + 20).await;
        let nth = self.any_running()?;
        let status = self.site.status(nth).await?;
        let is_repaired =
            status.data.state == admin_api::repair::DataState::Safe && self.shape.scheme.is_none();
        self.weak_point(&status)
            .filter(|_| is_repaired)
            .map_or(Ok(()), Err)
    }

    pub(super) fn restart_without(&self, nth: usize, directory: &Path) {
        self.site.take_away(nth, directory);
        self.site.switch_on(nth);
    }

    async fn roll_back(&mut self, nth: usize) -> Result<bool, String> {
        if !self
            .site
            .check(nth, &[nth])
            .await
            .is_ok_and(|check| check.may_stop)
        {
            return Ok(false);
        }
        let image = self.site.files(nth).image();
        pass(*self.random.pick(&[3, 25])).await;
        if self.stop_if_allowed(&[nth]).await? {
            self.site.restore(nth, &image);
            self.site.switch_on(nth);
        }
        Ok(true)
    }

    /// Replaces up to three machines with empty ones, as the rolling upgrade of a node pool does.
    /// Each is replaced once the previous replacement is ready.
    async fn exchange_all(&mut self) -> Result<(), String> {
        for nth in self.site.running().into_iter().take(3) {
            self.note(format!("exchanges {}", Server(nth)));
            self.site.wipe(nth);
            self.site.switch_on(nth);
            pass(10).await;
            if self
                .site
                .check(nth, &[])
                .await
                .is_ok_and(|check| !check.failure_forecast.has_all_data)
            {
                break;
            }

            let mut steps = 0..MAX_STEPS;
            while let Err(reason) = self.site.clients[nth]
                .probe("/readyz")
                .await
                .and(self.site.clients[nth].probe(SERVING).await)
            {
                steps
                    .next()
                    .ok_or(format!("{} does not become ready: {reason}", Server(nth)))?;
                self.take_step().await?;
            }
        }
        let nth = self.any_running()?;
        self.load
            .read_all(nth)
            .await
            .map_err(|error| format!("the roll has destroyed data: {error}"))
    }

    /// Removes a server or a disk with the `remove` command of this `group` of commands.
    async fn remove(&mut self, group: &str, what: &str) -> Result<(), String> {
        let nth = self.any_running()?;
        let is_done = self
            .command(nth, &format!("kvfs {group} remove {what}"))
            .await?;
        is_done
            .then_some(())
            .ok_or(format!("{what} was not removed"))
    }

    async fn start_clone(&mut self, nth: usize, machine: &Machine) {
        let clone = self.empty_machine();
        self.site.files(clone).restore(self.site.files(nth));
        pass(self.random.below(15)).await;
        self.site.switch_on_with(clone, machine, |_| {});
        self.clone = Some(clone);
        pass(6).await;
    }

    /// Changes the cluster secret in the four steps that the manual describes.
    async fn change_secret(&mut self) -> Result<(), String> {
        self.stop_all().await;
        let new = self.draw_secret();
        for nth in 0..MACHINES {
            self.site.cluster.configure(Server(nth), |config| {
                config.secrets.old = std::mem::replace(&mut config.secrets.cluster, new.clone())
            });
        }
        self.site.switch_all_on();

        for _ in 0..MAX_STEPS {
            pass(2).await;
            let nth = self.any_running()?;
            if let Ok(status) = self.site.status(nth).await
                && status.restore_test_age_seconds.is_some()
                && status
                    .warnings
                    .iter()
                    .all(|warning| warning.code != WarningCode::BackupOutdated)
            {
                (0..MACHINES).for_each(|nth| {
                    self.site
                        .cluster
                        .configure(Server(nth), |config| config.secrets.old = None)
                });
                return Ok(());
            }
        }
        Err("no restore is rehearsed with the new secret".into())
    }

    /// Runs a server for a while with a wrong setting, and then with the right one.
    async fn mistype(&mut self, nth: usize, mut machine: Machine) {
        let setting = *self
            .random
            .pick(&["secret", "name", "join", "voters", "domain", "disks"]);
        self.note(format!("mistypes the {setting}"));
        let mut secret = self.draw_secret();
        let mut swap_secret = || {
            self.site.cluster.configure(Server(nth), |config| {
                if setting == "secret" {
                    std::mem::swap(&mut config.secrets.cluster, &mut secret);
                }
            })
        };
        if setting == "disks" {
            machine.disks.remove(0);
        }

        self.site.cluster.stop(Server(nth)).await;
        swap_secret();
        self.site
            .switch_on_with(nth, &machine, |config| match setting {
                "name" => config.name = Some("typo".into()),
                "join" => config.join = vec!["nowhere:9002".into()],
                "voters" => config.voters = 1,
                "domain" => config.domain = Some("typo".into()),
                _ => {}
            });
        swap_secret();
        pass(10).await;
        self.site.restart(nth).await;
    }

    /// Empties the data directories of the servers, as if their disks had moved into new machines.
    /// With three or more servers, server `nth` sometimes keeps its directory.
    pub(super) async fn lose_metadata(&mut self, nth: usize) {
        let mut machines = self.site.running();
        if machines.len() >= 3 && self.random.chance(500) {
            machines.retain(|other| *other != nth);
        }
        self.stop_all().await;
        for nth in machines {
            self.site.take_away(nth, SERVER_DIR.as_ref());
        }
        self.site.switch_all_on();
        self.needs_recovery = true;
    }

    pub(super) async fn stop_all(&self) {
        for nth in self.site.running() {
            self.site.cluster.stop(Server(nth)).await;
        }
    }

    pub(super) fn disks_of(&mut self, nth: usize) -> &mut Vec<PathBuf> {
        &mut self
            .site
            .machines
            .get_mut(&nth)
            .expect("the machine is in use")
            .disks
    }

    pub(super) fn empty_machine(&self) -> usize {
        (0..MACHINES)
            .find(|nth| !self.site.machines.contains_key(nth))
            .expect("two machines stay free")
    }
}
