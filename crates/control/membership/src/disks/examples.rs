//! Example values for the tests of the rules about disks. They belong to the server `a`.

use std::path::PathBuf;

use admin_api::endpoints::responses::DiskCondition;
use api::chunk_store::NodeIdentity;
use domain::member::DiskId;
use domain::registry::NodeState;
use domain::view::{Health, NodeView};
use domain::{ClassId, Incarnation, NodeId};
use platform::disk::file_systems::{DirectoryId, MountEntry};

use super::{Disk, DiskLabels, Drive, Inspection, Inspections, LocalNode};

/// Returns a disk header of node 1 with this incarnation.
pub fn header(incarnation: u64) -> NodeIdentity {
    NodeIdentity {
        cluster_id: 1,
        generation: 1,
        node: NodeId(1),
        incarnation: Incarnation(incarnation),
        boot: 1,
        regression_counter: 0,
    }
}

/// Returns the labels of a disk that has only a disk header.
pub fn labels(disk_header: NodeIdentity) -> DiskLabels {
    DiskLabels {
        unsaved: None,
        disk_header,
        fingerprint: None,
        secret: None,
        is_removed: false,
        backup: None,
    }
}

/// Returns the registered node of a slot, with incarnation 1. The words `suspect`, `down`, `lost`
/// and `draining` change it. `absent` gives `None`.
pub fn node(slot: u32, words: &str) -> Option<NodeView> {
    let health = if words.contains("down") {
        Health::Down
    } else if words.contains("suspect") {
        Health::Suspect
    } else {
        Health::Up
    };
    let state = if words.contains("draining") {
        NodeState::Draining
    } else {
        NodeState::In
    };
    (words != "absent").then(|| NodeView {
        id: NodeId(slot),
        name: DiskId::new("a", slot).address(),
        addr: DiskId::new("a", slot).address(),
        incarnation: (!words.contains("lost")).then_some(Incarnation(1)),
        boot: 1,
        state,
        health,
        generation: 1,
        domain: String::new(),
        class: ClassId(0),
        weight: 100,
    })
}

/// Returns a data node that is `good`, `empty`, `dead`, or has `another` incarnation than 1. A
/// `reopened` node has a higher boot counter than [`node`] has.
pub fn local(word: &str) -> LocalNode {
    let disk_header = NodeIdentity {
        boot: if word == "reopened" { 2 } else { 1 },
        ..header(if word == "another" { 2 } else { 1 })
    };
    LocalNode {
        disk_header: (word != "empty").then_some(disk_header),
        fault: (word == "dead").then_some(DiskCondition::Dead),
    }
}

/// Returns a registered disk that was last seen at a mount point.
pub fn disk(slot: u32, path: &str) -> Disk {
    Disk {
        slot,
        path: Some(path.into()),
        is_registered: true,
        is_mounted: true,
        mount_point: None,
        detached: None,
        incarnation: None,
        weight: None,
        is_used: false,
    }
}

/// Returns an empty, whole file system with this mount point and number, for the disk at `path`.
pub fn drive(path: &str, mount_point: &str, file_system: u64) -> Drive {
    Drive {
        path: path.into(),
        existing: path.into(),
        directory: DirectoryId {
            file_system,
            inode: 1,
        },
        mount: MountEntry {
            point: mount_point.into(),
            id: file_system,
            is_whole: true,
        },
        has_other_files: false,
        has_files_beside: false,
        has_data_dir: false,
        required_owner: None,
    }
}

/// Parses inspections from words of the form `PATH=KIND`. The kinds are:
///
/// - `a1`, `b2`: a drive with the label of that server and slot. `a1'` has an older disk header.
/// - `new`: an empty drive.
/// - `bare`: an empty directory on the system disk.
/// - `bind`: an empty mount point in a container, which shows a directory of the host.
/// - `gone`: a directory that does not exist.
/// - `below`: a directory that does not exist, just below the mount point of an empty drive.
/// - `dead`: a drive that cannot be read.
pub fn inspections(words: &str) -> Inspections {
    let parse = |(file_system, word): (u64, &str)| {
        let (path, kind) = word.split_once('=').unwrap();
        (PathBuf::from(path), inspection(kind, file_system))
    };
    (1..).zip(words.split_whitespace()).map(parse).collect()
}

fn inspection(kind: &str, file_system: u64) -> Inspection {
    let drive = Inspection {
        file_system: Some(file_system),
        is_mount_point: true,
        is_dedicated: true,
        ..Inspection::default()
    };
    match kind {
        "new" => drive,
        "bind" => Inspection {
            is_dedicated: false,
            ..drive
        },
        "bare" => Inspection {
            file_system: Some(0),
            is_on_system_disk: true,
            ..Inspection::default()
        },
        "gone" => Inspection::default(),
        "below" => Inspection {
            drive: Some(self::drive("/mnt/d1/minio", "/mnt/d1", file_system)),
            ..Inspection::default()
        },
        "dead" => Inspection {
            fault: Some(DiskCondition::Dead),
            ..Inspection::default()
        },
        label => Inspection {
            label: Some((label[..1].into(), label[1..2].parse().unwrap())),
            disk_labels: Some(labels(NodeIdentity {
                regression_counter: if label.ends_with('\'') { 1 } else { 2 },
                ..header(file_system)
            })),
            ..drive
        },
    }
}
