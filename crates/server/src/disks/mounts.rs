//! The current state of this server's disks. The rules are in [`membership::disks::mounts`].

use std::io;
use std::path::{Path, PathBuf};

use admin_api::endpoints::responses::{DiskCondition, DiskSwap, Mount, NeedsReplace};
use api::chunk_store::NodeIdentity;
use domain::capacity;
use domain::member::DiskId;
use health::Problem;
use membership::disks::drives::drive_of;
use membership::disks::new_drive::{self, Place};
use membership::disks::slots::{Slots, Start};
use membership::disks::{Disk, Drive, Inspections, LocalNode, mounts};

use crate::config::ClusterConfig;
use crate::data_dir::DataDir;
use crate::disks::LocalDisks;
use crate::identity::server_file::ServerFile;
use crate::identity::{ServerIdentity, inspection};
use crate::peers::network::Network;
use crate::process::environment::Platform;

/// Returns the disks in their current conditions.
pub fn current(local_disks: &LocalDisks) -> Vec<Mount> {
    let mut disks = Vec::from_iter(local_disks.identity.server_file.lock().used().cloned());
    for disk in &mut disks {
        // A disk that this start has added does not replace an earlier one.
        disk.is_registered = local_disks.slots.facts(disk.slot).was_registered;
        if disk.mount_point.is_none() && disk_header(local_disks, disk.slot).is_none() {
            disk.mount_point = mount_point_of_peers(
                &local_disks.settings,
                &local_disks.network,
                path_of(&local_disks.identity, disk),
            );
        }
    }
    let slots = Slots {
        disks,
        ..Slots::default()
    };
    let found = local_disks.slots.found.lock().clone();
    let start = Start {
        given: &[],
        found: &found,
        data_dir: &local_disks.identity.data_dir.path,
        nodes_in_data_dir: 0,
        allows_shared_disk: local_disks.settings.allows_shared_disk,
        has_minio_drives: local_disks.settings.refills_drives,
    };

    let described = mounts::without_headers(&slots, &start).into_iter();
    let used = described
        .zip(&slots.disks)
        .map(|(mount, disk)| complete(local_disks, mount, disk, &slots.disks, &found));
    let left_out = local_disks
        .at_start
        .mounts
        .iter()
        .filter(|mount| mount.slot == 0);
    used.chain(left_out.cloned()).collect()
}

/// Returns the mount point to record for a disk that the cluster has accepted.
pub fn own_mount_point(local_disks: &LocalDisks, disk: &Disk) -> Option<PathBuf> {
    let disks = Vec::from_iter(local_disks.identity.server_file.lock().used().cloned());
    let found = local_disks.slots.found.lock().clone();
    let own = found.get(path_of(&local_disks.identity, disk))?;
    let is_own = match disk.path {
        Some(_) => !own.is_on_system_disk || has_data_dir(local_disks, disk),
        // Only MinIO's command line says that the data directory is on a drive of its own.
        None => local_disks.settings.refills_drives,
    };
    let place = Place {
        drive: own.drive.as_ref().filter(|_| is_own)?,
        others: &other_drives(&local_disks.identity, disk, &disks, &found),
    };
    new_drive::own_mount_point(place)
}

/// Runs a job in the directory of the open data node of a slot. Whatever the job writes goes to
/// that node's disk, even if another disk is mounted at its path meanwhile.
pub async fn in_node_directory<T: Send + 'static>(
    local_disks: &LocalDisks,
    slot: u32,
    job: impl FnOnce(&DataDir) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let directory = local_disks
        .nodes
        .directory(&DiskId::new(&local_disks.identity.name, slot).address());
    let directory = directory.ok_or_else(|| io::Error::other("the disk is not open"))?;
    inspection::in_directory(directory, job).await
}

/// Finds the disks that this start has left out, because others have replaced them.
pub fn superseded(identity: &ServerIdentity) -> Vec<Problem> {
    let problem = |(path, successor): (&PathBuf, &PathBuf)| Problem::DiskSuperseded {
        server: identity.name.clone(),
        path: path.display().to_string(),
        successor: successor.display().to_string(),
    };
    identity
        .server_file
        .lock()
        .replaced
        .iter()
        .map(problem)
        .collect()
}

/// Finds the empty disks whose automatic acceptance fails, for example on a read-only mount.
pub fn refusals(local_disks: &LocalDisks) -> Vec<Problem> {
    let name = &local_disks.identity.name;
    let disks = Vec::from_iter(local_disks.identity.server_file.lock().used().cloned());
    let found = local_disks.slots.found.lock().clone();
    let problem = |disk: &Disk| {
        let path = disk.path.as_ref()?;
        let drive = found.get(path)?.drive.as_ref()?;
        let facts = local_disks.slots.facts(disk.slot);
        let reason = facts.refusal_of(drive, tokio::time::Instant::now())?;
        let is_empty = disk_header(local_disks, disk.slot).is_none();
        is_empty.then(|| Problem::DiskRefused {
            server: name.clone(),
            path: path.display().to_string(),
            error: reason.to_string(),
        })
    };
    disks.iter().filter_map(problem).collect()
}

/// Returns the identity in a disk's header. The disk need not be open.
pub fn disk_header(local_disks: &LocalDisks, slot: u32) -> Option<NodeIdentity> {
    let open = local_disks
        .nodes
        .disk_header(&DiskId::new(&local_disks.identity.name, slot).address());
    open.or_else(|| local_disks.slots.facts(slot).header())
}

/// Returns the placement weight of a disk, which is its size in GiB. Data nodes that share the data
/// directory each get an equal part of its file system's size.
pub async fn weight(
    machine: &Platform,
    identity: &ServerIdentity,
    server_file: &ServerFile,
    disk: &Disk,
) -> Option<u32> {
    let sharing = server_file
        .used()
        .filter(|other| other.path == disk.path)
        .count() as u64;
    let path = path_of(identity, disk);
    let space = inspection::on_disk(machine, path, |mount| mount.disk.space(&mount.path));
    Some(capacity::weight(space.await.ok()?.total / sharing))
}

/// Adds what the data node and the watcher know to the description of one of the `disks`.
fn complete(
    local_disks: &LocalDisks,
    mount: Mount,
    disk: &Disk,
    disks: &[Disk],
    found: &Inspections,
) -> Mount {
    let address = DiskId::new(&local_disks.identity.name, disk.slot).address();
    let node = LocalNode {
        disk_header: disk_header(local_disks, disk.slot),
        fault: local_disks.nodes.fault(&address),
    };
    let mut mount = mounts::current(mount, node);
    let facts = local_disks.slots.facts(disk.slot);
    let error = if facts.is_watched {
        facts.error.clone()
    } else {
        Some(local_disks.nodes.failure(&address))
    };
    let has_failed = matches!(
        mount.condition,
        DiskCondition::Dead | DiskCondition::ReadOnly
    );
    mount.error = error.filter(|error| has_failed && !error.is_empty());
    mount.is_released = facts.is_released;
    let is_good = mount.condition == DiskCondition::Good;
    mount.hold = facts.held_for().filter(|_| !is_good);
    mount.swap = if has_data_dir(local_disks, disk) {
        DiskSwap::DataDirectory
    } else {
        local_disks.machine.swap
    };

    let own = found.get(path_of(&local_disks.identity, disk));
    let drive = own.and_then(|own| own.drive.as_ref());
    let is_vacant = matches!(
        mount.condition,
        DiskCondition::Empty | DiskCondition::NotMounted
    );
    if is_vacant && own.is_some_and(|own| facts.has_left_data_dir(own)) {
        mount.condition = DiskCondition::NotMounted;
        mount.warning.get_or_insert(format!(
            "the data directory is on the disk that was at {} when the server started",
            mount.path
        ));
    }
    let is_empty = mount.condition == DiskCondition::Empty;
    if is_empty {
        mount.needs_replace = drive.map_or(Some(NeedsReplace::OtherMountPoint), |drive| {
            let others = &other_drives(&local_disks.identity, disk, disks, found);
            let recorded = disk.mount_point.as_deref();
            let may_infer = local_disks.settings.refills_drives;
            new_drive::needs_replace(Place { drive, others }, recorded, may_infer)
        });
    }
    let is_unreadable =
        !is_good && own.is_some_and(|own| own.fault.is_some() || own.disk_labels.is_some());
    // The server may own the directory, and still be denied a file in it.
    let of_files = facts
        .is_denied
        .then(|| local_disks.machine.file_systems.process_owner());
    if let Some(drive) = drive.filter(|_| is_empty || is_unreadable || facts.is_denied)
        && let Some(owner) = drive.required_owner.clone().or(of_files.flatten())
    {
        let directory = bootstrap::shell::quote(&drive.existing.to_string_lossy());
        // A used disk has files of its former owner. A directory above it may have those of others.
        let is_used = !is_empty && drive.existing == path_of(&local_disks.identity, disk);
        let option = if is_used { " -R" } else { "" };
        mount.chown = Some(format!("chown{option} {owner} {directory}"));
    }
    name_mount_point(local_disks, &mut mount, disk, disks, found);
    mount
}

/// Sets the mount point that the advice names for one of the `disks`.
fn name_mount_point(
    local_disks: &LocalDisks,
    mount: &mut Mount,
    disk: &Disk,
    disks: &[Disk],
    found: &Inspections,
) {
    // The last inspection describes the parent's file system once the disk is unmounted. That of a
    // dead disk cannot tell whether there are other files, so it is the last resort.
    let last = local_disks.slots.facts(disk.slot).last_drive;
    let is_unknown = last.is_none() && disk.mount_point.is_none();
    let own = found.get(path_of(&local_disks.identity, disk));
    let own = own.filter(|own| own.disk_labels.is_some() || (own.fault.is_some() && is_unknown));
    let drive = own.and_then(|own| own.drive.as_ref()).or(last.as_ref());
    let shared = drive.filter(|drive| drive.has_files_beside && !drive.has_data_dir);

    let others = Vec::from_iter(disks.iter().filter(|other| other.slot != disk.slot).map(
        |other| {
            let path = path_of(&local_disks.identity, other);
            (path, found.get(path).and_then(|found| found.drive.as_ref()))
        },
    ));
    let may_unmount = |drive: &&Drive| {
        let file_system = Some(drive.directory.file_system);
        new_drive::may_unmount(&drive.mount.point, file_system, &others)
    };
    let point_of = |drive: &Drive| drive.mount.point.display().to_string();
    mount.shared_mount_point = shared.filter(may_unmount).map(point_of);
    mount.common_mount_point = drive
        .filter(|drive| !may_unmount(drive) && drive.mount.point != Path::new("/"))
        .filter(|drive| !drive.has_data_dir)
        .map(point_of);
    // A recorded file system has no other disk, but another disk can be mounted below it.
    mount
        .mount_point
        .take_if(|point| !new_drive::may_unmount(Path::new(point), None, &others));
}

/// Returns the mount point that another server has recorded for a disk with this path. The servers
/// of a MinIO command line have the same drives, so this replaces a record that was lost together
/// with the data directory.
fn mount_point_of_peers(
    settings: &ClusterConfig,
    network: &Network,
    path: &Path,
) -> Option<PathBuf> {
    settings.list.as_ref()?;
    let known = network.known_mounts.lock();
    let others = known.iter().filter(|(name, _)| **name != network.name);
    others
        .flat_map(|(_, mounts)| mounts)
        .filter(|mount| mount.condition == DiskCondition::Good && Path::new(&mount.path) == path)
        .find_map(|mount| mount.mount_point.as_ref().map(PathBuf::from))
}

fn other_drives<'a>(
    identity: &ServerIdentity,
    own: &Disk,
    disks: &[Disk],
    found: &'a Inspections,
) -> Vec<&'a Drive> {
    let others = disks.iter().filter(|disk| disk.slot != own.slot);
    others
        .filter_map(|disk| found.get(path_of(identity, disk))?.drive.as_ref())
        .collect()
}

fn has_data_dir(local_disks: &LocalDisks, disk: &Disk) -> bool {
    let drive = drive_of(path_of(&local_disks.identity, disk));
    local_disks.identity.data_dir.path.starts_with(drive)
        || local_disks
            .slots
            .facts(disk.slot)
            .data_file_system
            .is_some()
}

fn path_of<'a>(identity: &'a ServerIdentity, disk: &'a Disk) -> &'a Path {
    disk.path.as_ref().unwrap_or(&identity.data_dir.path)
}
