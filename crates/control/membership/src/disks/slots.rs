//! Assigns a *slot* to each disk of a starting server. The slot is the number of the disk within
//! that server.
//!
//! The server's name and the slot are written to a label on the disk. So disks can change their
//! paths, and a server that has lost its data directory can still find its name. The first matching
//! row applies:
//!
//! | The directory | Result |
//! |---|---|
//! | has the same label as a newer disk | it is left out as *replaced* |
//! | has the label of another server, or of a slot in use | the start fails |
//! | has a label | it gets the slot in the label |
//! | is the last path of a known slot | it keeps that slot, as its disk is new or not mounted |
//! | cannot be read | it is left out as *unreadable*, but a server without a name fails |
//! | seems to lack its disk | it is left out as *unmounted* |
//! | does not exist, or shares a file system | the start fails |
//! | is none of these | it is a new disk, and gets a new slot or that of its position |
//!
//! If `server.toml` is lost, a new disk takes the place of the old one if all labelled disks have
//! the slots of their positions in the settings, and no other path lacks a label. Otherwise, it
//! could take the slot of a disk that is merely unmounted.
//!
//! Device letters can shift when a disk dies, so that the other disks appear at each other's paths.
//! One path is then left without a label. It gets the slot of the missing disk, whose own path
//! another disk has taken.
//!
//! A slot alone does not make a disk's files count. For that, the registry must accept the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use admin_api::endpoints::responses::DiskCondition;

use super::{Disk, Inspection, Inspections};

/// The slots of a server, and the directories that have none.
#[derive(Clone, Debug, Default)]
pub struct Slots {
    /// The name of the server. It is empty if neither `server.toml` nor a label has one.
    pub server: String,
    /// The disks that the server has, or had.
    pub disks: Vec<Disk>,
    /// Directories whose disks seem not to be mounted.
    pub unmounted: BTreeSet<PathBuf>,
    /// Directories whose slots are unknown, because they cannot be read.
    pub unreadable: BTreeSet<PathBuf>,
    /// Maps the path of each replaced disk to the path of the disk that has its slot now.
    pub replaced: BTreeMap<PathBuf, PathBuf>,
}

/// The settings of a start, and what it has found.
pub struct Start<'a> {
    /// The disks in the settings, in their order. They may include the data directory.
    pub given: &'a [PathBuf],
    /// The inspections of the given disks and of all known disks, except the data directory.
    pub found: &'a Inspections,
    /// The path of the data directory.
    pub data_dir: &'a Path,
    /// The number of data nodes that exist in the data directory, as after `kvfs up`.
    pub nodes_in_data_dir: u32,
    /// Whether two new disks may be on the same file system.
    pub allows_shared_disk: bool,
    /// Whether the disks are MinIO's drives. These keep their order, so a new drive always takes
    /// the slot of its position if that slot is free. They may always share a file system, so
    /// `allows_shared_disk` says nothing about the operator's intention.
    pub has_minio_drives: bool,
}

/// The reason why a server must not start with its disks.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs)]
pub enum SlotError {
    #[error(
        "{path} belongs to the server {owner}, and this is {server}; check that the right disk is \
         mounted there"
    )]
    OtherServer {
        path: PathBuf,
        owner: String,
        server: String,
    },
    #[error(
        "{path} is disk {slot} of this server, and so is another of the given paths; name each \
         disk once"
    )]
    SlotInUse { path: PathBuf, slot: u32 },
    #[error(
        "the disk {path} {}, and may belong to a store: repair it, or start without it. Nothing \
         was changed",
        .fault.phrase()
    )]
    Unreadable { path: PathBuf, fault: DiskCondition },
    #[error("the disk {path} must be an existing directory; {}", advice_for_absent(.path))]
    NoDirectory { path: PathBuf },
    #[error(
        "{other} and {path} are on the same file system, so their copies would be lost together: \
         mount both disks, or set KVFS_ALLOW_SHARED_DISK=true"
    )]
    SharedFileSystem { path: PathBuf, other: PathBuf },
}

impl Slots {
    /// Returns the slots of this start. `self` has the slots that `server.toml` records.
    pub fn assign(mut self, start: &Start<'_>) -> Result<Self, SlotError> {
        // A data directory that `kvfs up` has created contains data nodes, which are already
        // registered in the cluster.
        for slot in 1..=start.nodes_in_data_dir {
            self.use_slot(slot, None, true);
        }
        let paths = self.paths_to_use(start);
        let expected = Expected::take_from(&mut self, start.found);
        self.replaced = self.find_replaced(start.found, &paths);

        // Labels come first, because only they prove which disk is at a path.
        let mut unlabelled = Vec::new();
        let mut is_in_order = self.replaced.is_empty();
        for (position, path) in (1u32..).zip(paths) {
            if self.replaced.contains_key(&path) {
                continue;
            }
            match &start.found[&path].label {
                Some((owner, slot)) => {
                    is_in_order &= *slot == position;
                    self.add_labelled(path, owner, *slot)?;
                }
                None => unlabelled.push((position, path)),
            }
        }
        let has_one_gap = is_in_order && unlabelled.len() == 1;
        for (position, path) in unlabelled {
            let is_certain = start.has_minio_drives || (has_one_gap && expected.may_lack(&path));
            self.add_unlabelled(path, is_certain.then_some(position), start, &expected)?;
        }

        self.add_data_dir(start);
        self.record_mount_points(start.found);
        Ok(self)
    }

    /// Returns the disks of this start.
    pub fn used(&self) -> impl Iterator<Item = &Disk> {
        self.disks.iter().filter(|disk| disk.is_used)
    }

    /// Returns the given disks, and then the known disks that the settings omit. Those stay in use,
    /// because they may have the only copies of some chunks.
    fn paths_to_use(&self, start: &Start<'_>) -> Vec<PathBuf> {
        let label_on = |path: &PathBuf| start.found[path].label.as_ref();
        let given = start.given.iter().filter(|path| **path != start.data_dir);
        let mut paths: Vec<PathBuf> = given.cloned().collect();
        let labels: Vec<_> = paths.iter().filter_map(label_on).collect();

        let known = self.disks.iter().filter_map(|disk| disk.path.clone());
        paths.extend(
            known.filter(|path| label_on(path).is_some_and(|label| !labels.contains(&label))),
        );
        let mut seen = BTreeSet::new();
        paths.retain(|path| seen.insert(path.clone()));
        paths
    }

    /// Finds disks that have the same label as a newer disk. Maps the path of each to the path of
    /// the newer disk.
    fn find_replaced(&self, found: &Inspections, paths: &[PathBuf]) -> BTreeMap<PathBuf, PathBuf> {
        let header_at = |path: &PathBuf| Some(found[path].disk_labels.as_ref()?.disk_header);
        let newer = |path: &PathBuf| {
            let own = &found[path];
            let (_, slot) = own.label.as_ref()?;
            let known = self.disks.iter().find(|disk| disk.slot == *slot);
            let accepted = known.and_then(|disk| disk.incarnation.clone());

            // Prefer the disk that the cluster has accepted, then the newer disk header, and then
            // the disk at the recorded path.
            let rank = |other: &&PathBuf| {
                let header = header_at(other);
                (
                    header.is_some_and(|header| Some(header.incarnation.to_string()) == accepted),
                    header.map(|header| (header.generation, header.regression_counter)),
                    known.is_some_and(|disk| disk.is_at(other)),
                )
            };
            let rivals = paths
                .iter()
                .filter(|other| found[*other].label == own.label);
            let newest = rivals.max_by_key(rank)?;

            // Two paths of the same directory, or a disk of another store, are configuration errors
            // and not replacements.
            let is_same = found[newest].file_system == own.file_system
                && header_at(newest) == header_at(path);
            let headers = header_at(newest).zip(header_at(path));
            let is_foreign = headers.is_some_and(|(one, other)| one.cluster_id != other.cluster_id);
            (!is_same && !is_foreign).then(|| (path.clone(), newest.clone()))
        };
        paths.iter().filter_map(newer).collect()
    }

    /// Gives a disk the slot in its label. A server without a name takes the name in the label.
    fn add_labelled(&mut self, path: PathBuf, owner: &str, slot: u32) -> Result<(), SlotError> {
        if self.server.is_empty() {
            self.server = owner.into();
        }
        if owner != self.server {
            return Err(SlotError::OtherServer {
                path,
                owner: owner.into(),
                server: self.server.clone(),
            });
        }
        let has_slot = |disk: &Disk| disk.slot == slot && (disk.is_used || disk.path.is_none());
        if self.disks.iter().any(has_slot) {
            return Err(SlotError::SlotInUse { path, slot });
        }
        self.use_slot(slot, Some(path), true);
        Ok(())
    }

    /// Decides about a directory without a label. `position` is its position among the paths, if
    /// that shows which slot the path had.
    fn add_unlabelled(
        &mut self,
        path: PathBuf,
        position: Option<u32>,
        start: &Start<'_>,
        expected: &Expected,
    ) -> Result<(), SlotError> {
        let found = &start.found[&path];
        if let Some(former) = expected.disk_at(&path) {
            self.follow_shift(former, &path);
        }

        let own_slot = position.filter(|slot| self.disks.iter().all(|disk| disk.slot != *slot));

        // Keep the slot of a known path. The exception is a faulty disk that was never registered,
        // which has no data and can be left out.
        let mut unused = self.disks.iter().filter(|disk| !disk.is_used);
        let known = unused.find(|disk| disk.is_at(&path));
        if let Some(known) = known.filter(|known| known.is_registered || found.fault.is_none()) {
            self.use_slot(known.slot, Some(path), false);
        } else if let Some(fault) = found.fault {
            // A server without a name has found no label on any disk. Only this disk may show that
            // it belongs to a store, so starting without the disk could create a second store.
            if self.server.is_empty() {
                return Err(SlotError::Unreadable { path, fault });
            }
            self.unreadable.insert(path);
        } else if let Some(slot) = own_slot
            && found.file_system.is_none()
            && expected.may_lack(&path)
        {
            // In a layout such as `/mnt/disk1/minio`, the directory goes away with its drive.
            if found.drive.as_ref().is_some_and(|drive| drive.seems_new()) {
                self.use_slot(slot, Some(path), false);
            } else {
                self.unmounted.insert(path);
            }
        } else if expected.lacks_disk(&path, found, start) {
            self.unmounted.insert(path);
        } else {
            self.check_new_disk(&path, start)?;
            let slot = own_slot.unwrap_or(self.next_slot());
            self.use_slot(slot, Some(path), false);
        }
        Ok(())
    }

    /// Handles shifted device letters. The disk `former` was at `path`, and has moved to another
    /// path. This looks for a slot whose disk is missing and whose path another disk has taken, and
    /// records `path` for that slot.
    fn follow_shift(&mut self, former: &Disk, path: &Path) {
        if self.disks.iter().any(|disk| disk.is_at(path)) {
            return;
        }
        let is_displaced = |disk: &Disk| {
            !disk.is_used
                && disk.path.is_some()
                && disk.is_registered
                && self.used().any(|other| other.path == disk.path)
        };
        if let Some(nth) = self.disks.iter().position(is_displaced) {
            self.disks[nth].path = Some(path.into());
            self.disks[nth].is_mounted = former.is_mounted;
            self.disks[nth].mount_point = None;
        }
    }

    /// Fails if the directory of a new disk is missing, or if it shares a file system with another
    /// disk and that is not allowed.
    fn check_new_disk(&self, path: &Path, start: &Start<'_>) -> Result<(), SlotError> {
        let Some(file_system) = start.found[path].file_system else {
            return Err(SlotError::NoDirectory { path: path.into() });
        };
        let mut used = self.used().filter_map(|disk| disk.path.as_ref());
        match used.find(|other| start.found[*other].file_system == Some(file_system)) {
            Some(other) if !start.allows_shared_disk => Err(SlotError::SharedFileSystem {
                path: path.into(),
                other: other.clone(),
            }),
            _ => Ok(()),
        }
    }

    /// Uses all data nodes in the data directory. Creates one if the settings name that directory
    /// as a disk, or if the server has never had a disk.
    fn add_data_dir(&mut self, start: &Start<'_>) {
        let is_given = start.given.iter().any(|path| path == start.data_dir);
        let has_node = self.disks.iter().any(|disk| disk.path.is_none());
        if (is_given || self.disks.is_empty()) && !has_node {
            self.use_slot(self.next_slot(), None, false);
        }
        for disk in &mut self.disks {
            disk.is_used |= disk.path.is_none();
        }
    }

    /// Records which disks are at mount points. The flag stays unchanged for a registered disk
    /// whose label is missing. That disk may be unmounted, and only the old flag shows that its
    /// path used to be a mount point.
    fn record_mount_points(&mut self, found: &Inspections) {
        for disk in self.disks.iter_mut().filter(|disk| disk.is_used) {
            let Some(path) = &disk.path else { continue };
            if !disk.is_registered || found[path].label.is_some() {
                disk.is_mounted = found[path].is_mount_point;
            }
        }
    }

    fn next_slot(&self) -> u32 {
        self.disks.iter().map(|disk| disk.slot).max().unwrap_or(0) + 1
    }

    /// Marks a slot as used by this start. `is_registered` applies only if the slot is new.
    fn use_slot(&mut self, slot: u32, path: Option<PathBuf>, is_registered: bool) {
        match self.disks.iter_mut().find(|disk| disk.slot == slot) {
            Some(known) if known.path.is_some() && path.is_none() => {}
            Some(known) => {
                // The mount point of a former path must not be taken for that of the new path.
                if known.path != path {
                    known.mount_point = None;
                }
                known.path = path;
                known.is_used = true;
            }
            None => self.disks.push(Disk {
                slot,
                path,
                is_registered,
                is_mounted: false,
                mount_point: None,
                detached: None,
                incarnation: None,
                weight: None,
                is_used: true,
            }),
        }
    }
}

/// The evidence that a directory without a label should have a disk.
struct Expected {
    /// The disks at their paths of the last start.
    disks: Vec<Disk>,
    /// The directories that lacked their disks at the last start.
    unmounted: BTreeSet<PathBuf>,
    /// Whether `server.toml` is lost, although there are labelled disks.
    has_lost_record: bool,
    /// Whether all disks are expected to be mount points, although `server.toml` with its records
    /// is lost. This is inferred if there are labelled disks, and none of them is on the system
    /// disk.
    mount_points: bool,
    /// Whether each labelled disk is a whole file system of its own. A directory that is not then
    /// probably lacks its drive. In a container, this is the only sign, because the directory is a
    /// mount point even without the drive.
    dedicated_drives: bool,
}

impl Expected {
    /// Collects the evidence. Clears the unmounted directories, as each start finds them anew.
    fn take_from(slots: &mut Slots, found: &Inspections) -> Self {
        let labelled = Vec::from_iter(found.values().filter(|disk| disk.label.is_some()));
        let has_labels = !labelled.is_empty();
        let has_lost_record = slots.server.is_empty() && has_labels;
        Self {
            disks: slots.disks.clone(),
            unmounted: std::mem::take(&mut slots.unmounted),
            has_lost_record,
            mount_points: has_lost_record && labelled.iter().all(|disk| !disk.is_on_system_disk),
            dedicated_drives: has_labels && labelled.iter().all(|disk| disk.is_dedicated),
        }
    }

    fn disk_at(&self, path: &Path) -> Option<&Disk> {
        self.disks.iter().find(|disk| disk.is_at(path))
    }

    /// Returns whether the path may have had a disk whose record is lost.
    fn may_lack(&self, path: &Path) -> bool {
        self.has_lost_record || self.unmounted.contains(path)
    }

    /// Returns whether the directory seems to be a mount point whose disk is not mounted.
    fn lacks_disk(&self, path: &Path, found: &Inspection, start: &Start<'_>) -> bool {
        let was_unmounted = self.unmounted.contains(path);
        let had_disk = was_unmounted || self.disk_at(path).is_some();
        if found.file_system.is_none() && had_disk {
            return true;
        }

        let allows_shared_disk = start.allows_shared_disk;
        let is_strict = start.has_minio_drives || (self.may_lack(path) && !allows_shared_disk);
        let needs_drive = is_strict && self.dedicated_drives;
        let is_plain = found.is_on_system_disk || (needs_drive && !found.is_dedicated);
        let is_bare = is_plain && found.disk_labels.is_none();
        // If disks may share a file system, a plain directory at a known path can be intended.
        is_bare && (self.mount_points || was_unmounted || (had_disk && !allows_shared_disk))
    }
}

/// Returns what to do about a path that is not a directory. It may be a pattern that nothing has
/// expanded, such as MinIO's `/mnt/d{1...4}`, or a shell's `/mnt/d*` in a settings file.
fn advice_for_absent(path: &Path) -> &'static str {
    let text = path.to_string_lossy();
    let in_braces = text
        .split_once('{')
        .and_then(|(_, rest)| rest.rsplit_once('}'));
    match in_braces {
        Some((inner, _)) if inner.contains("...") => {
            "`kvfs server` needs the path of each disk, because kvfs expands such a range only \
             when it is started under the name `minio`"
        }
        _ if in_braces.is_some() || text.contains(['*', '?', '[']) => {
            "name the path of each disk, because kvfs does not expand the patterns of a shell"
        }
        _ => "mount the disk, or create the directory",
    }
}

#[cfg(test)]
mod tests;
