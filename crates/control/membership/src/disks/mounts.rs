//! Determines the condition of each disk that a server reports.
//!
//! The first matching row applies:
//!
//! | The directory | Condition |
//! |---|---|
//! | has no disk header, and seems to lack its disk | `NotMounted` |
//! | has a data node that reports a fault | `Dead`, `Hanging` or `ReadOnly` |
//! | has a disk header | `Good` |
//! | could not be read | `Dead` or `Hanging` |
//! | is none of these | `Empty` |

use std::path::{Path, PathBuf};

use admin_api::endpoints::responses::{DiskCondition, Mount};

use super::slots::{Slots, Start};
use super::{Disk, LocalNode};

/// Describes the disks of a server as if none had a disk header, the file that a data node writes
/// when it formats a disk. [`current`] corrects the result for the disks that have a header.
pub fn without_headers(slots: &Slots, start: &Start<'_>) -> Vec<Mount> {
    let mount = |path: &Path, warning: Option<String>| {
        let inspection = start.found.get(path);
        let fault = inspection.and_then(|disk| disk.fault);
        let unmounted = warning.is_some().then_some(DiskCondition::NotMounted);
        Mount {
            path: path.display().to_string(),
            condition: fault.or(unmounted).unwrap_or(DiskCondition::Empty),
            warning: warning.filter(|_| fault.is_none()),
            is_on_system_disk: inspection.is_some_and(|disk| disk.is_on_system_disk),
            error: inspection.and_then(|disk| disk.error.clone()),
            ..Mount::default()
        }
    };
    let used = slots.used().map(|disk| {
        let path = disk.path.as_deref().unwrap_or(start.data_dir);
        let recorded = disk.mount_point.as_ref();
        let mount = mount(path, why_unmounted(disk, slots, start));
        Mount {
            slot: disk.slot,
            mount_point: recorded.map(|point| point.display().to_string()),
            is_replaced: disk.is_registered && !mount.condition.is_faulty(),
            ..mount
        }
    });
    let not_mounted = |path: &PathBuf| Some(format!("{} is not mounted", path.display()));
    let unmounted = slots.unmounted.iter();
    let unmounted = unmounted.map(|path| {
        let own = &start.found[path];
        let is_on_other_disk = own.file_system.is_some() && !own.is_on_system_disk;
        Mount {
            needs_shared_disk: is_on_other_disk && !start.has_minio_drives,
            ..mount(path, not_mounted(path))
        }
    });
    let unreadable = slots.unreadable.iter().map(|path| mount(path, None));
    used.chain(unmounted).chain(unreadable).collect()
}

/// Updates a result of [`without_headers`] with the current state of the disk's data node.
pub fn current(mut mount: Mount, node: LocalNode) -> Mount {
    if node.disk_header.is_some() {
        mount.is_replaced = false;
        mount.warning = None;
        mount.condition = DiskCondition::Good;
    }
    // The data node of an unmounted disk may fail too, but the missing mount is the cause.
    if let Some(fault) = node.fault.filter(|_| mount.warning.is_none()) {
        mount.condition = fault;
    }
    mount
}

/// Returns why the directory of a registered disk seems to lack that disk, if so.
fn why_unmounted(disk: &Disk, slots: &Slots, start: &Start<'_>) -> Option<String> {
    let path = disk.path.as_deref().filter(|_| disk.is_registered)?;
    let shown = path.display();
    let own = &start.found[path];
    if let Some((point, drive)) = disk.mount_point.as_ref().zip(own.drive.as_ref())
        && drive.path.starts_with(point)
        && !drive.mount.point.starts_with(point)
    {
        return Some(format!("{} is no longer a mount point", point.display()));
    }
    if !own.has_place_for(disk) {
        // A symbolic link has led to the recorded mount point. The server does not create its
        // target, as it creates the missing directory of a plain path.
        if let Some((point, drive)) = disk.mount_point.as_ref().zip(own.drive.as_ref())
            && !drive.path.starts_with(point)
        {
            return Some(format!(
                "{shown} no longer leads to a directory on {} (on a new disk, create the directory \
                 that it links to)",
                point.display()
            ));
        }
        return Some(format!("{shown} cannot be read"));
    }
    if disk.is_mounted && !own.is_mount_point {
        return Some(format!("{shown} is no longer a mount point"));
    }
    if start.allows_shared_disk || own.file_system.is_none() {
        return None;
    }

    let shares =
        |other: &&Path| *other != path && start.found[*other].file_system == own.file_system;
    let mut others = slots.used().filter_map(|other| other.path.as_deref());
    let other = others.find(shares)?.display();
    Some(format!("{shown} is on the same file system as {other}"))
}

#[cfg(test)]
mod tests {
    use DiskCondition::{Dead, Empty, Good, NotMounted};

    use super::*;
    use crate::disks::examples::{disk, drive, inspections, local};

    /// Describes the registered disk `x` of a server that also has the disk `y`.
    fn describe(found: &str, was_mounted: bool, allows_shared_disk: bool) -> Mount {
        let used = |disk| Disk {
            is_used: true,
            is_mounted: was_mounted,
            ..disk
        };
        let slots = Slots {
            disks: vec![used(disk(1, "x")), used(disk(2, "y"))],
            ..Slots::default()
        };
        let start = Start {
            given: &[],
            found: &inspections(found),
            data_dir: Path::new("data"),
            nodes_in_data_dir: 0,
            allows_shared_disk,
            has_minio_drives: false,
        };
        without_headers(&slots, &start).remove(0)
    }

    #[test]
    fn an_empty_directory_is_a_new_disk_only_if_nothing_suggests_a_missing_mount() {
        #[rustfmt::skip]
        let table = [
            // case                      found            mounted  shared  condition
            ("a new disk",               "x=new y=a2",    true,    false,  Empty),
            ("no longer a mount point",  "x=bare y=a2",   true,    true,   NotMounted),
            ("never a mount point",      "x=bare y=a2",   false,   false,  Empty),
            ("a missing directory",      "x=gone y=a2",   false,   true,   NotMounted),
            ("a shared file system",     "x=bare y=bare", false,   false,  NotMounted),
            ("the same, if allowed",     "x=bare y=bare", false,   true,   Empty),
            ("a dead disk",              "x=dead y=a2",   true,    false,  Dead),
        ];
        for (case, found, was_mounted, allows_shared, expected) in table {
            let mount = describe(found, was_mounted, allows_shared);
            assert_eq!(mount.condition, expected, "{case}");
            assert_eq!(mount.warning.is_some(), expected == NotMounted, "{case}");
            assert_eq!(mount.is_replaced, expected != Dead, "{case}");
        }
    }

    #[test]
    fn a_recorded_mount_point_above_the_directory_must_be_mounted() {
        #[rustfmt::skip]
        let table = [
            // case                               directory  mounted    condition
            ("a new disk",                        "gone",    "/mnt/d1", Empty),
            ("no disk",                           "gone",    "/",       NotMounted),
            ("a directory on the bare mount point", "bare",  "/mnt",    NotMounted),
        ];
        for (case, kind, mounted, expected) in table {
            let slots = Slots {
                disks: vec![Disk {
                    is_used: true,
                    is_mounted: false,
                    mount_point: Some("/mnt/d1".into()),
                    ..disk(1, "x")
                }],
                ..Slots::default()
            };
            let mut found = inspections(&format!("x={kind}"));
            found.get_mut(Path::new("x")).unwrap().drive = Some(drive("/mnt/d1/minio", mounted, 1));
            let start = Start {
                given: &[],
                found: &found,
                data_dir: Path::new("data"),
                nodes_in_data_dir: 0,
                allows_shared_disk: false,
                has_minio_drives: false,
            };
            let mount = without_headers(&slots, &start).remove(0);
            assert_eq!(mount.condition, expected, "{case}");
        }
    }

    #[test]
    fn a_dangling_link_names_its_missing_directory() {
        let linked = Disk {
            mount_point: Some("/mnt/d1".into()),
            ..disk(1, "x")
        };
        let mut found = inspections("x=gone");
        found.get_mut(Path::new("x")).unwrap().drive = Some(drive("/srv/x", "/", 1));
        let start = Start {
            given: &[],
            found: &found,
            data_dir: Path::new("data"),
            nodes_in_data_dir: 0,
            allows_shared_disk: false,
            has_minio_drives: false,
        };
        let why = why_unmounted(&linked, &Slots::default(), &start).unwrap();
        assert!(why.contains("create the directory"), "{why}");
    }

    #[test]
    fn the_data_node_updates_the_condition() {
        let unopened = LocalNode {
            disk_header: None,
            fault: Some(Dead),
        };
        #[rustfmt::skip]
        let table = [
            // case                        found          data node       condition   replaced
            ("a usual disk",               "x=a1 y=a2",   local("good"),  Good,       false),
            ("it fails later",             "x=a1 y=a2",   local("dead"),  Dead,       false),
            ("a new disk",                 "x=new y=a2",  local("empty"), Empty,      true),
            ("it responds late",           "x=dead y=a2", local("good"),  Good,       false),
            ("a new disk fails",           "x=new y=a2",  unopened,       Dead,       true),
            ("an unmounted disk fails",    "x=gone y=a2", unopened,       NotMounted, true),
        ];
        for (case, found, node, condition, is_replaced) in table {
            let mount = current(describe(found, true, false), node);
            assert_eq!(mount.condition, condition, "{case}");
            assert_eq!(mount.is_replaced, is_replaced, "{case}");
        }
    }
}
