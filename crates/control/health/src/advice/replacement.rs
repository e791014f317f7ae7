//! The problems of disks that have failed, are not mounted or are new. Their steps lead through
//! a whole replacement, so that nobody needs the manual for it.
//!
//! A disk on which objects may depend gets none of these steps, but one from [`rescue`].

mod rescue;

use std::collections::BTreeSet;

use admin_api::endpoints::responses::{DiskCondition, DiskHold, DiskSwap, Mount, NeedsReplace};
use admin_api::status::warning::Step;
use admin_api::status::{NodeInfo, WrongDirectory};
use domain::hold::HoldCause;
use domain::member::DiskId;
use domain::view::Health;
use membership::disks::refill::{self, Slot};
use membership::{Report, disk_names};

use super::{Advice, STARTS_WITHIN_SECONDS};
use crate::problem::{DiskContent, Problem};
use crate::remedy::Remedy;

/// Returns the instruction to put a new disk in the place of this one.
pub fn new_disk(server: &str, mount: &Mount) -> String {
    let path = &mount.path;
    let point = mount_point(mount).unwrap_or(path);
    match mount.swap {
        DiskSwap::Live | DiskSwap::Container => {
            let exchange = match unmount(server, mount) {
                Some(unmount) => format!("{unmount}, mount a new disk at {point}"),
                None => format!(
                    "mount a new disk at {path} on {server} in place of the old one{}",
                    common_mount(mount)
                ),
            };
            format!("{exchange}, and {}", read_again(server, mount))
        }
        DiskSwap::Kubernetes => format!(
            "give the pod {server} a new disk for {path}, restart that pod, and read the status \
             again. A running pod cannot change its volumes"
        ),
        DiskSwap::DataDirectory => format!(
            "stop {server}, mount a new disk at {point}, start {server}, and read the status \
             again. This disk needs a restart, because it has the data directory"
        ),
        DiskSwap::Restart => {
            format!("mount a new disk at its path, restart {server}, and read the status again")
        }
    }
}

/// Returns the instruction to unmount a disk while its server runs, if that is possible.
pub fn unmount(server: &str, mount: &Mount) -> Option<String> {
    let point = bootstrap::shell::quote(mount_point(mount).filter(|_| is_live(mount))?);
    // A plain `umount` fails while the server has a file open, or a call hangs.
    let is_idle = mount.is_released && mount.condition != DiskCondition::Hanging;
    let option = if is_idle { "" } else { " -l" };
    let run = format!("run `umount{option} {point}` {}", on_machine(server, mount));
    Some(if mount.shared_mount_point.is_some() {
        format!("make sure that nothing needs the other files on {point}, then {run}")
    } else {
        run
    })
}

/// Returns the words that say where to run a shell command for a disk.
pub fn on_machine(server: &str, mount: &Mount) -> String {
    if matches!(mount.swap, DiskSwap::Container | DiskSwap::Kubernetes) {
        format!("on the host of the container {server} (with the path that the disk has there)")
    } else {
        format!("on {server}")
    }
}

/// Returns the instruction for a directory that a start has left out, because its disk does not
/// seem to be mounted.
pub fn left_out(server: &str, mount: &Mount) -> String {
    let step = format!("mount its disk, and restart {server}");
    if mount.needs_shared_disk {
        format!(
            "{step}. If it never had a disk of its own, set KVFS_ALLOW_SHARED_DISK=true instead"
        )
    } else {
        step
    }
}

impl Advice<'_> {
    /// Warns if a slot has another disk than the registered one, such as an empty disk or an old
    /// copy.
    pub(super) fn changed_disk(&self, node: &NodeInfo) -> Option<Problem> {
        let name = node
            .server()
            .filter(|server| self.roster.up.contains_key(*server))?;
        let mount = self.mount_of(&node.addr);
        let content = if node.directory? == WrongDirectory::Other {
            DiskContent::Stale
        } else if mount.condition == DiskCondition::NotMounted {
            DiskContent::NotMounted
        } else {
            DiskContent::Empty
        };
        let disk = node.disk_id()?;
        let step = self
            .mount_step(name, node)
            .or_else(|| self.unmounted(name))
            .unwrap_or_else(|| self.acceptance(name, node, content != DiskContent::Stale));
        Some(Problem::DiskChanged {
            disk,
            content,
            step,
        })
    }

    /// Returns the step that takes a mounted disk into use in the place of the registered one.
    fn acceptance(&self, name: &str, node: &NodeInfo, is_empty: bool) -> Step {
        let mount = self.mount_of(&node.addr);
        let command = self.replace_command(name, node);
        let old = self.mount_old_disk(name, &mount);
        if self.is_recovering() {
            let complete = "complete the recovery, which takes this disk into use, run";
            let text = if is_empty {
                format!("{old}. Otherwise, to {complete}")
            } else {
                format!("to {complete}")
            };
            Remedy::Recover.after(text)
        } else if !is_empty {
            command.after("to verify its files and use it again, run")
        } else if let Some(chown) = change_owner(name, &mount) {
            Step::by_hand(chown)
        } else if self.is_accepted_by_itself(node, &mount) {
            command.after(format!(
                "wait a minute, because {name} accepts a new disk by itself. If the disk is still \
                 unused then, let kvfs rebuild the data on it with"
            ))
        } else {
            let why = why_not_accepted(&mount);
            command.after(format!(
                "{old}. {why}If the disk is new, let kvfs rebuild the data on it with"
            ))
        }
    }

    fn mount_old_disk(&self, server: &str, mount: &Mount) -> String {
        let restart = and_restart(server, mount);
        let pace = pace_of_returns(self.nodes);
        format!("mount the old disk if you still have it{restart}{pace}")
    }

    /// Returns whether a recovery was interrupted. It has to be completed anyway, and then accepts
    /// the disks itself.
    fn is_recovering(&self) -> bool {
        let hold = self.status.hold().map(|hold| hold.cause);
        hold == Some(HoldCause::ClusterRecovery)
    }

    /// Returns whether the server of an empty disk accepts it without a command.
    fn is_accepted_by_itself(&self, node: &NodeInfo, mount: &Mount) -> bool {
        let slot = Slot {
            condition: DiskCondition::Empty,
            state: node.state,
            directory: node.directory,
            is_store_recovering: self.status.outdated.is_some()
                || self.status.hold_deletes.is_some(),
        };
        mount.needs_replace.is_none()
            && mount.swap != DiskSwap::Restart
            && refill::classify(slot).is_some()
    }

    /// Warns of a disk that does not work, although its server is up.
    pub(super) fn failed_disk(&self, node: &NodeInfo) -> Option<Problem> {
        let name = node.server()?;
        let id = node.disk_id()?;
        let report = &self.roster.up.get(name)?.report;
        let is_failed = node.health == Health::Down && node.directory.is_none();
        if !is_failed || report.uptime_seconds < STARTS_WITHIN_SECONDS {
            return None;
        }

        let disk = self.roster.disk_name(&node.addr)?;
        let argument = disk_names::argument(node);
        let mount = self.mount_of(&node.addr);
        let (condition, remedy) = if report.slots.contains(&id.slot) {
            let condition = match mount.condition {
                DiskCondition::Good | DiskCondition::Empty => DiskCondition::Dead,
                other => other,
            };
            (Some(condition), remedy(name, &disk, &argument, &mount))
        } else {
            let start = format!(
                "start {name} with the disk {disk}, or with a new one. Once {name} has the new \
                 disk, give up the old one with `kvfs cluster replace {name}`"
            );
            (None, start)
        };
        let problem = |step: Step| Problem::DiskFailed {
            disk: id,
            condition,
            error: mount.error.clone(),
            step,
        };
        if let Some(step) = self.rescue(name, node) {
            return Some(problem(step));
        }

        let is_this = |other: &NodeInfo| other.id == node.id;
        let has_another = self
            .nodes
            .iter()
            .any(|other| !is_this(other) && other.server() == Some(name));
        let remove = Remedy::RemoveDisk(argument.clone());
        let offer = (has_another && self.may_remove(is_this))
            .then(|| self.offer_removal("this disk", is_this));
        let without_disk = match &offer {
            Some(offer) => format!(". {offer} `{remove}`"),
            None => self.way_to_shrink(is_this),
        };
        let step = if let Some(step) = attach(name, &argument, &mount, &without_disk) {
            step
        } else if let Some(offer) = offer {
            remove.after(format!("{remedy}. {offer}"))
        } else {
            Step::by_hand(remedy + &without_disk)
        };
        Some(problem(step))
    }

    /// Warns of new disks at the paths of removed ones.
    pub(super) fn unregistered_disks(&self, name: &str, report: &Report) -> Vec<Problem> {
        let new = report.mounts.iter().filter(|mount| {
            mount.is_replaced && mount.warning.is_none() && !mount.condition.is_faulty()
        });
        let problems = new.filter_map(|mount| {
            let disk = DiskId::new(name, mount.slot);
            let accept = Remedy::ReplaceDisk(disk_names::of_mount(name, mount));
            let step = self.unmounted(name).unwrap_or(accept.after(format!(
                "start {name} without this path. If you want to use the disk instead, run"
            )));
            let address = disk.address();
            let is_unused = self.nodes.iter().all(|node| node.addr != address);
            is_unused.then(|| Problem::DiskUnregistered {
                disk,
                path: mount.path.clone(),
                step,
            })
        });
        problems.collect()
    }

    /// Returns the step for a server with a registered disk that does not seem to be mounted.
    fn unmounted(&self, name: &str) -> Option<Step> {
        let own = self.nodes.iter().filter(|node| node.server() == Some(name));
        own.filter(|node| node.directory.is_some() && self.mount_of(&node.addr).warning.is_some())
            .find_map(|node| self.mount_step(name, node))
    }

    /// Returns the step for a disk that is needed, or does not seem to be mounted.
    fn mount_step(&self, name: &str, node: &NodeInfo) -> Option<Step> {
        self.rescue(name, node)
            .or_else(|| mount_again(name, &self.mount_of(&node.addr)).map(Step::by_hand))
    }

    /// Returns the command that accepts the disk of `node`. If further disks of its server are new
    /// or missing, as on a new machine, one command handles them all.
    fn replace_command(&self, name: &str, node: &NodeInfo) -> Remedy {
        let slots = self.roster.up.get(name).map(|peer| &peer.report.slots);
        let is_missing = |other: &NodeInfo| {
            let slot = slots.zip(other.disk_id());
            slot.is_some_and(|(slots, disk)| !slots.contains(&disk.slot))
        };
        let has_further = self.nodes.iter().any(|other| {
            other.id != node.id
                && other.server() == Some(name)
                && (other.directory.is_some() || is_missing(other))
        });
        if has_further {
            Remedy::ReplaceServer(name.into())
        } else {
            Remedy::ReplaceDisk(disk_names::argument(node))
        }
    }

    /// Returns a disk as its server has last described it.
    fn mount_of(&self, address: &str) -> Mount {
        self.roster.mount(address).cloned().unwrap_or_default()
    }
}

/// Returns what to do about a disk that does not work, and on which no object depends.
fn remedy(server: &str, disk: &str, argument: &str, mount: &Mount) -> String {
    if let Some(step) = mount_again(server, mount)
        .or_else(|| misplaced(server, mount, "the old disk or a new disk"))
    {
        return step;
    }
    let replace = format!(
        "check the cable of {disk} and the kernel log. If the disk is broken, {}",
        new_disk(server, mount)
    );
    if mount.hold == Some(DiskHold::FailedSync) {
        let keep = clear_cache(server, argument, mount);
        format!("{replace}. To keep the disk after its failed sync, {keep}")
    } else {
        replace
    }
}

/// Returns the step for a disk that waits for `kvfs disk attach`. Such a disk may be dead, so the
/// step includes `without_disk`, which says how the store can go on without a replacement.
fn attach(server: &str, argument: &str, mount: &Mount, without_disk: &str) -> Option<Step> {
    let condition = match mount.hold? {
        DiskHold::FailedSync => return None,
        DiskHold::Detached => "To use the disk again",
        DiskHold::Remounted => {
            "A sync has failed on the disk. If its file system has passed a check"
        }
        DiskHold::FailedAgain => "The disk has failed twice. If you have removed the cause",
    };
    let replace = new_disk(server, mount);
    let text = format!("to replace the disk, {replace}{without_disk}. {condition}, run");
    Some(Remedy::AttachDisk(argument.into()).after(text))
}

/// Returns how to drop the cached pages that a failed sync has made untrustworthy.
fn clear_cache(server: &str, argument: &str, mount: &Mount) -> String {
    let caution = if mount.is_released {
        ""
    } else {
        " (the page cache stays while any program has a file open there, so close those first)"
    };
    match unmount(server, mount) {
        Some(unmount) => format!(
            "{unmount}{caution}, check its file system, mount it again, and run `kvfs disk attach \
             {argument}`"
        ),
        None => format!(
            "check its file system, reboot the machine of {server} to clear the page cache, and \
             run `kvfs disk attach {argument} --force`"
        ),
    }
}

/// Returns the step for a disk that is not broken, but is the wrong one or has the wrong owner.
/// `right_disk` names what to mount in the place of a wrong disk.
fn misplaced(server: &str, mount: &Mount, right_disk: &str) -> Option<String> {
    if mount.condition != DiskCondition::Foreign {
        return change_owner(server, mount);
    }
    let unmount = unmount(server, mount).unwrap_or("unmount it".into());
    Some(format!(
        "the disk has data of another cluster, another server or another path, so {unmount}, and \
         mount {right_disk} in its place. If disks of {server} have exchanged their \
         paths, restart {server} instead"
    ))
}

/// Returns the step for a disk that does not seem to be mounted.
fn mount_again(server: &str, mount: &Mount) -> Option<String> {
    let warning = mount.warning.as_ref()?;
    if !is_live(mount) {
        return Some(format!(
            "{warning}, so mount its disk, and restart {server}"
        ));
    }
    Some(format!(
        "{warning}, so mount its disk or a new disk {}, and {}",
        place(server, mount),
        read_again(server, mount)
    ))
}

/// Returns the words that say where a disk is to be mounted.
fn place(server: &str, mount: &Mount) -> String {
    let path = &mount.path;
    match (&mount.mount_point, &mount.shared_mount_point) {
        (Some(point), _) => format!("at {point} on {server}"),
        (None, Some(point)) => format!("at {point} on {server}, with the directory {path}"),
        (None, None) => format!(
            "on {server}, with the directory {path}{}",
            common_mount(mount)
        ),
    }
}

/// Returns a remark that names the mount point of a disk that shares it with others, or nothing.
fn common_mount(mount: &Mount) -> String {
    let remark = |point| {
        format!(
            " (the old file system is mounted at {point}, and other disks depend on that mount)"
        )
    };
    let point = mount.common_mount_point.as_ref();
    point.map(remark).unwrap_or_default()
}

fn mount_point(mount: &Mount) -> Option<&String> {
    mount
        .shared_mount_point
        .as_ref()
        .or(mount.mount_point.as_ref())
}

fn change_owner(server: &str, mount: &Mount) -> Option<String> {
    Some(format!(
        "the server may not write to the disk, so run `{}` {}, and read the status again",
        mount.chown.as_ref()?,
        on_machine(server, mount)
    ))
}

fn read_again(server: &str, mount: &Mount) -> String {
    if mount.swap == DiskSwap::Container {
        format!(
            "read the status again. {server} runs in a container, so change the mounts on its \
             host, and restart the container if the status stays the same"
        )
    } else {
        "read the status again".into()
    }
}

/// Returns a sentence that says why an empty disk needs a command, or nothing if that is unknown.
fn why_not_accepted(mount: &Mount) -> &'static str {
    match mount.needs_replace {
        Some(NeedsReplace::OtherFiles) => "The mounted disk has other files. ",
        Some(NeedsReplace::SharedFileSystem | NeedsReplace::OtherMountPoint) | None => "",
    }
}

fn and_restart(server: &str, mount: &Mount) -> String {
    if is_live(mount) {
        String::new()
    } else {
        format!(", and restart {server}")
    }
}

fn is_live(mount: &Mount) -> bool {
    matches!(mount.swap, DiskSwap::Live | DiskSwap::Container)
}

/// Returns the words that follow the advice to put an old disk back, if several servers get that
/// advice. An old disk can bring back an old data directory, whose Raft vote has moved since. If
/// several servers did that together, the cluster could lose its majority.
fn pace_of_returns(nodes: &[NodeInfo]) -> &'static str {
    let is_empty = |node: &&NodeInfo| {
        node.directory
            .is_some_and(|found| found != WrongDirectory::Other)
    };
    let empty = nodes.iter().filter(is_empty);
    let servers = BTreeSet::from_iter(empty.filter_map(|node| node.server()));
    if servers.len() > 1 {
        " (one server at a time, each after the disks of the previous one are up)"
    } else {
        ""
    }
}

#[cfg(test)]
mod tests {
    use DiskCondition::{Dead, Hanging};
    use DiskSwap::{Container, DataDirectory, Kubernetes, Live, Restart};

    use super::rescue::revive;
    use super::*;

    fn mount(swap: DiskSwap, condition: DiskCondition, is_released: bool) -> Mount {
        Mount {
            path: "/mnt/d2/minio".into(),
            mount_point: Some("/mnt/d2".into()),
            swap,
            condition,
            is_released,
            ..Mount::default()
        }
    }

    #[test]
    fn the_advice_for_a_new_disk_names_the_mount_point_or_the_restart() {
        let plain = "run `umount /mnt/d2` on a, mount a new disk at /mnt/d2, and read";
        #[rustfmt::skip]
        let table = [
            // swap         condition  released  advice
            (Live,          Dead,      true,     plain),
            (Live,          Dead,      false,    "`umount -l /mnt/d2`"),
            (Live,          Hanging,   true,     "`umount -l /mnt/d2`"),
            (Container,     Dead,      true,     "restart the container if"),
            (Kubernetes,    Dead,      true,     "restart that pod"),
            (DataDirectory, Dead,      false,    "stop a, mount a new disk at /mnt/d2, start a"),
            (Restart,       Dead,      false,    "restart a"),
        ];
        for (swap, condition, is_released, part) in table {
            let advice = new_disk("a", &mount(swap, condition, is_released));
            assert!(advice.contains(part), "{swap:?}: {advice}");
            assert_eq!(advice.contains("restart"), swap != Live, "{advice}");
        }
    }

    #[test]
    fn unmount_is_lazy_only_while_files_are_open_and_follows_a_warning_of_other_files() {
        let warned =
            "make sure that nothing needs the other files on /d, then run `umount /d` on a";
        #[rustfmt::skip]
        let table = [
            // own point    shared      released  instruction
            (Some("/d"),    None,       true,     Some("run `umount /d` on a")),
            (Some("/d 2"),  None,       false,    Some("run `umount -l '/d 2'` on a")),
            (None,          Some("/d"), true,     Some(warned)),
            (Some("/d"),    Some("/d"), true,     Some(warned)),
            (None,          None,       true,     None),
        ];
        for (own, shared, is_released, expected) in table {
            let mount = Mount {
                mount_point: own.map(String::from),
                shared_mount_point: shared.map(String::from),
                ..mount(Live, Dead, is_released)
            };
            assert_eq!(unmount("a", &mount).as_deref(), expected);
        }
    }

    #[test]
    fn mount_point_of_several_disks_is_named_but_not_unmounted() {
        let mount = Mount {
            mount_point: None,
            common_mount_point: Some("/pool".into()),
            ..mount(Live, Dead, true)
        };
        let advice = remedy("a", "a:2", "a:2", &mount);
        assert!(advice.contains("is mounted at /pool"), "{advice}");
        assert!(!advice.contains("umount"), "{advice}");
    }

    #[test]
    fn shell_commands_for_a_container_belong_on_its_host() {
        for swap in [Live, Container] {
            let mount = Mount {
                chown: Some("chown 1:1 /mnt/d2".into()),
                ..mount(swap, Dead, true)
            };
            for step in [change_owner("a", &mount), unmount("a", &mount)] {
                let step = step.unwrap();
                let names_host = step.contains("` on the host of the container a (with the path");
                assert_eq!(names_host, swap == Container, "{step}");
            }
        }
    }

    #[test]
    fn a_failed_sync_gets_its_command_only_after_an_unmount() {
        let held = |hold| Mount {
            hold: Some(hold),
            ..mount(Live, Dead, true)
        };
        let mounted = held(DiskHold::FailedSync);
        assert!(attach("a", "a:2", &mounted, "").is_none());
        let advice = remedy("a", "a:2", "a:2", &mounted);
        assert!(advice.contains("on a, check its file system"), "{advice}");

        let advice = revive("a", "a:2", &mounted);
        assert!(advice.starts_with("read from it with"), "{advice}");
        let open = Mount {
            is_released: false,
            ..mounted
        };
        let advice = revive("a", "a:2", &open);
        assert!(advice.contains("the page cache stays"), "{advice}");

        let step = attach("a", "a:2", &held(DiskHold::Remounted), "").unwrap();
        assert_eq!(step.command.as_deref(), Some("kvfs disk attach a:2"));
    }
}
