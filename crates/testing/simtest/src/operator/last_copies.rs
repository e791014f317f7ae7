//! So many disks are away that objects may be unreadable, and the operator takes the status at its
//! word.
//!
//! The operator reads the steps in any order, and never accepts a loss. But whenever a step offers
//! a new disk without naming a loss, they take that offer, and erase the old disk. All old disks
//! are intact, so the run fails if any object is lost.

use std::path::PathBuf;

use admin_api::status::warning::Step;
use domain::view::Health;
use sim::mounts::MountFault;
use sim::process_id::ProcessId::Server;

use super::swaps::Bay;
use super::{Operator, pass};
use crate::site::REPAIR_AFTER;

/// Maximum number of times that the operator reads the status.
const MAX_ROUNDS: usize = 80;

/// Seconds after which the status has noticed a change of a disk, also after a restart.
const NOTICED_WITHIN: u64 = 16;

/// A bay whose disk has a loose cable, or is unmounted.
struct Outage {
    bay: Bay,
    old: OldDisk,
    has_new_disk: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum OldDisk {
    Disconnected,
    Unmounted(PathBuf),
    Returned,
    Erased,
}

impl Operator<'_> {
    /// Takes disks away, and follows the advice until the store is in its best state.
    pub(super) async fn rescue_last_copies(&mut self) -> Result<(), String> {
        let mut outages = self.take_disks_away().await;
        for _ in 0..MAX_ROUNDS {
            pass(4).await;
            let reader = self.any_running()?;
            let Ok(status) = self.site.status(reader).await else {
                continue;
            };
            let mut nodes = status.nodes.iter();
            if nodes.all(|node| node.health == Health::Up && !node.lost) {
                return self.follow_advice().await;
            }

            let step_of = |(nth, outage): (usize, &Outage)| {
                let mut nodes = status.nodes.iter();
                let node = nodes.find(|node| node.disk == Some(outage.bay.name()))?;
                let mut warnings = status.warnings.iter();
                let warning = warnings.find(|warning| warning.subject == node.addr)?;
                Some((nth, warning.next.as_ref()?))
            };
            let steps = Vec::from_iter(outages.iter().enumerate().filter_map(step_of));
            if !steps.is_empty() {
                let (nth, step) = *self.random.pick(&steps);
                self.obey(reader, &mut outages[nth], step).await?;
            }
        }
        Err("the advice does not bring all disks into use".into())
    }

    async fn take_disks_away(&mut self) -> Vec<Outage> {
        let mut bays = Vec::new();
        for (machine, hardware) in &self.site.machines {
            bays.extend(hardware.disks.iter().map(|point| Bay::new(*machine, point)));
        }
        let count = bays.len().min(3 + self.random.below(2) as usize);

        let mut outages = Vec::new();
        for _ in 0..count {
            let bay = bays.remove(self.random.below(bays.len() as u64) as usize);
            // The store may give the first disks up, and rebuild their data, before the next fails.
            pass(
                *self
                    .random
                    .pick(&[0, 0, 3, 12, REPAIR_AFTER.as_secs() + 10]),
            )
            .await;
            let old = if self.random.chance(700) {
                self.note(format!("{} is unmounted", bay.name()));
                OldDisk::Unmounted(self.unmount(&bay))
            } else {
                self.note(format!("{} is disconnected", bay.name()));
                self.site
                    .mounts(bay.machine)
                    .fail(&bay.point, MountFault::Dead);
                OldDisk::Disconnected
            };
            outages.push(Outage {
                bay,
                old,
                has_new_disk: false,
            });
        }
        pass(NOTICED_WITHIN).await;

        for outage in &mut outages {
            if outage.old != OldDisk::Disconnected && self.random.chance(250) {
                self.mount_new_disk(outage);
            }
        }
        if self.random.chance(300) {
            let machine = outages[0].bay.machine;
            self.note(format!("restarts {}", Server(machine)));
            self.site.restart(machine).await;
        }
        pass(NOTICED_WITHIN).await;
        outages
    }

    /// Does what a step says, up to the words that name a loss.
    async fn obey(
        &mut self,
        reader: usize,
        outage: &mut Outage,
        step: &Step,
    ) -> Result<(), String> {
        self.note(format!("reads about {}: {}", outage.bay.name(), step.text));
        let (text, command) = match step.text.split_once("Only if you accept the loss") {
            Some((harmless, _)) => (harmless, None),
            None => (step.text.as_str(), step.command.as_deref()),
        };
        let offers_new_disk = text.contains("new disk") || text.contains("is new");

        match (outage.old.clone(), offers_new_disk) {
            (OldDisk::Returned, _) => {
                if text.contains("check its file system") {
                    self.mount_again(&outage.bay).await;
                } else if let Some(line) = command.filter(|_| !step.gives_up_data) {
                    self.command(reader, line).await?;
                }
            }
            (old, true) => {
                self.note(format!("erases the old disk of {}", outage.bay.name()));
                outage.old = OldDisk::Erased;
                if old == OldDisk::Disconnected {
                    self.unmount(&outage.bay);
                }
                if !outage.has_new_disk {
                    self.mount_new_disk(outage);
                } else if let Some(line) = command.filter(|_| !text.starts_with("wait")) {
                    self.command(reader, line).await?;
                }
            }
            (OldDisk::Erased, false) => {
                // The status now asks for a disk that is gone.
                if text.contains(&outage.bay.name()) || text.starts_with("mount the old disk") {
                    return Err(format!(
                        "{} was erased, but had last copies",
                        outage.bay.name()
                    ));
                }
            }
            (OldDisk::Disconnected, false) => {
                self.site
                    .mounts(outage.bay.machine)
                    .mend_at(&outage.bay.point);
                self.mount_again(&outage.bay).await;
                outage.old = OldDisk::Returned;
            }
            (OldDisk::Unmounted(away), false) => {
                if std::mem::take(&mut outage.has_new_disk) {
                    self.unmount(&outage.bay);
                }
                let power = self.site.cluster.power();
                power.mount(Server(outage.bay.machine), &outage.bay.point, &away);
                outage.old = OldDisk::Returned;
            }
        }
        Ok(())
    }

    fn unmount(&self, bay: &Bay) -> PathBuf {
        let power = self.site.cluster.power();
        power.unmount_lazily(Server(bay.machine), &bay.point)
    }

    async fn mount_again(&self, bay: &Bay) {
        let away = self.unmount(bay);
        pass(3).await;
        let power = self.site.cluster.power();
        power.mount(Server(bay.machine), &bay.point, &away);
    }

    fn mount_new_disk(&mut self, outage: &mut Outage) {
        self.note(format!("mounts a new disk in {}", outage.bay.name()));
        let power = self.site.cluster.power();
        power.mount_new(Server(outage.bay.machine), &outage.bay.point);
        outage.has_new_disk = true;
    }
}
