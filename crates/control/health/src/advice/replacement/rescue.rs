//! The steps for a disk on which objects may depend.
//!
//! An operator who is offered a new disk may erase the old one, or send it back. So each of these
//! steps begins with the reason to keep the disk, and names the loss before it offers another.

use admin_api::endpoints::responses::{DiskCondition, DiskHold, Mount};
use admin_api::status::warning::Step;
use admin_api::status::{NodeInfo, WrongDirectory};
use membership::disk_names;

use super::{and_restart, clear_cache, misplaced, pace_of_returns, place, unmount};
use crate::advice::{Advice, LAST_COPIES};
use crate::remedy::Remedy;

const ACCEPT_LOSS: &str = "Only if you accept the loss of those objects";

impl Advice<'_> {
    /// Returns the step for a disk that is not in use, if objects may depend on it.
    pub(super) fn rescue(&self, server: &str, node: &NodeInfo) -> Option<Step> {
        if !self.is_needed(node) {
            return None;
        }
        let disk = self.roster.disk_name(&node.addr)?;
        let argument = disk_names::argument(node);
        let mount = self.mount_of(&node.addr);
        let back = format!("bring {disk} back, because it {LAST_COPIES}");

        Some(if let Some(warning) = &mount.warning {
            let place = place(server, &mount);
            let restart = and_restart(server, &mount);
            let pace = pace_of_returns(self.nodes);
            Step::by_hand(format!(
                "{back}: {warning}, so check the disk's power and cable, and mount it \
                 {place}{restart}{pace}. {ACCEPT_LOSS}, mount a new disk there instead"
            ))
        } else if let Some(directory) = node.directory {
            self.rescue_from_other_directory(server, node, directory, &back)
        } else if mount.hold.is_some_and(|hold| hold != DiskHold::FailedSync) {
            Remedy::AttachDisk(argument).after(format!(
                "{back}: check its power, cable and mount, and use it again with"
            ))
        } else {
            Step::by_hand(format!("{back}: {}", revive(server, &argument, &mount)))
        })
    }

    /// Returns the step for a needed disk whose path has a new disk or an older state. The step
    /// begins with `back`.
    fn rescue_from_other_directory(
        &self,
        server: &str,
        node: &NodeInfo,
        directory: WrongDirectory,
        back: &str,
    ) -> Step {
        let old = self.mount_old_disk(server, &self.mount_of(&node.addr));
        let has_unmounted = self.nodes.iter().any(|other| {
            other.server() == Some(server) && self.mount_of(&other.addr).warning.is_some()
        });
        match (directory, self.is_recovering()) {
            (WrongDirectory::Other, false) => Remedy::ReplaceDisk(disk_names::argument(node))
                .after(format!("{back}: verify its files, and use it again with")),
            (WrongDirectory::Other, true) => Remedy::Recover.after(format!(
                "{back}: complete the recovery, which takes this disk into use, with"
            )),
            // The commands below would fail, or would also accept a bare mount point.
            _ if has_unmounted => Step::by_hand(format!("{back}: {old}")),
            (_, true) => Remedy::Recover.after(format!(
                "{back}: {old}. {ACCEPT_LOSS}, complete the recovery without it, with"
            )),
            (_, false) => Remedy::ForceReplacement(Box::new(self.replace_command(server, node)))
                .after(format!("{back}: {old}. {ACCEPT_LOSS}, run")),
        }
    }
}

/// Returns how to get a failed disk back.
pub(super) fn revive(server: &str, argument: &str, mount: &Mount) -> String {
    if let Some(step) = misplaced(server, mount, "the old disk") {
        return step;
    }
    let read = format!("read from it with `kvfs disk attach {argument}`");
    if mount.hold == Some(DiskHold::FailedSync) {
        let clear = clear_cache(server, argument, mount);
        return if mount.is_released {
            format!("{read}. To write to it too, {clear}")
        } else {
            clear
        };
    }
    let check = "check its power, cable and mount";
    let step = match unmount(server, mount) {
        Some(_) if mount.condition == DiskCondition::NotMounted => return check.into(),
        Some(unmount) => format!("{check}. To mount it again, first {unmount}"),
        None => format!("{check}, and restart {server}"),
    };
    if mount.is_released {
        format!("{step}. If it only refuses writes, {read}")
    } else {
        step
    }
}
