//! The file `server.toml`, which keeps the name of a server and the slots of its disks.
//!
//! A *slot* is the number of a disk within its server; see [`membership::disks::slots`].

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use admin_api::endpoints::responses::Mount;
use anyhow::{Context, Result, ensure};
use domain::member::{DiskId, is_server_name};
use membership::disks::slots::{Slots, Start};
use membership::disks::{Disk, Inspections, mounts};
use membership::generation_rules::Decisions;
use serde::{Deserialize, Serialize};

use crate::config::ClusterConfig;
use crate::data_dir::{DataDir, node_name};
use crate::identity::disk_labels::LABEL;
use crate::identity::inspection::{BESIDE_MINIO, NODE_DIR};
use crate::process::data_nodes::Location;

/// The contents of `server.toml`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerFile {
    /// The name of the server.
    pub name: String,
    /// The id of its cluster.
    pub cluster: Option<String>,
    /// The id of the root key that the last start took from the settings.
    pub root_key: Option<String>,
    /// A keyed hash of that root key, which shows whether the setting has changed since then.
    pub root_key_hash: Option<String>,
    /// The fingerprint of the cluster secret as the store uses it: plain, or after key stretching.
    pub secret_fingerprint: Option<String>,
    /// Whether a change of the cluster secret has begun, and the keys that were derived from the
    /// old secret may still exist.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_changing_secret: bool,
    /// Whether all servers of the cluster have been seen to support key stretching of the secret.
    pub can_stretch: bool,
    /// The address of another cluster that expects a server with this name.
    pub other_cluster: Option<String>,
    /// The last addresses of the other servers.
    pub servers: BTreeMap<String, String>,
    /// The disks that the server has, or had.
    pub disks: Vec<Disk>,
    /// Directories without a slot whose disks seem not to be mounted. They stay unused.
    pub unmounted: BTreeSet<PathBuf>,
    /// What the server has decided about recovered or restored copies of the store.
    pub generations: Decisions,
    /// Maps the path of each disk that this start leaves out to the path of the disk that has its
    /// slot now.
    #[serde(skip)]
    pub replaced: BTreeMap<PathBuf, PathBuf>,
}

/// Returns the directory of a disk's data node.
pub fn node_directory(disk: &Disk, data_dir: &DataDir) -> PathBuf {
    match &disk.path {
        Some(path) => path.join(NODE_DIR),
        None => data_dir.node(&node_name(disk.slot)),
    }
}

/// Says how to get the objects from a drive of MinIO. The drive may be one of several in a cluster,
/// so the advice must not depend on reading it.
fn advice_on_minio(data_dir: &DataDir, drive: &Path) -> String {
    let folder = drive.join(BESIDE_MINIO);
    let exists = data_dir.disk.exists(&folder);
    let folder = folder.display();
    if exists {
        return format!(
            "If you have started kvfs in {folder}, name that folder. If the image kvfs:minio has \
             copied the drive there, use that image until it has served clients, and you have \
             removed MinIO's directories"
        );
    }
    format!(
        "To share the drive, create the folder {folder}, which MinIO ignores, and name that \
         instead. Then move the buckets from the running MinIO with `kvfs import --lazy`, as \
         docs/operations/start/move-a-cluster-or-a-full-server.md describes"
    )
}

impl ServerFile {
    /// Reads `server.toml`, if it exists.
    pub fn read(data_dir: &DataDir) -> Result<Self> {
        let path = data_dir.server_file();
        match data_dir.read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            read => toml::from_str(&read?).with_context(|| format!("reading {}", path.display())),
        }
    }

    /// Assigns slots to the `disks` of the settings, and returns the conditions of the disks.
    /// `found` has the inspections of these disks and of all known disks. Writes nothing.
    pub fn assign_slots(
        &mut self,
        data_dir: &DataDir,
        disks: &[PathBuf],
        found: &Inspections,
        settings: &ClusterConfig,
    ) -> Result<Vec<Mount>> {
        let has_minio = |path: &PathBuf| match found.get(path) {
            Some(disk) => disk.has_minio,
            None => data_dir.disk.exists(&path.join(".minio.sys")),
        };
        for path in disks.iter().chain([&data_dir.path]) {
            ensure!(
                !has_minio(path),
                "{} has the data of MinIO, which `kvfs server` cannot serve directly. {}",
                path.display(),
                advice_on_minio(data_dir, path)
            );
        }

        let start = Start {
            given: disks,
            found,
            data_dir: &data_dir.path,
            nodes_in_data_dir: data_dir.nodes(),
            allows_shared_disk: settings.allows_shared_disk,
            has_minio_drives: settings.refills_drives,
        };
        let recorded = Slots {
            server: self.name.clone(),
            disks: self.disks.clone(),
            unmounted: self.unmounted.clone(),
            ..Slots::default()
        };
        let slots = recorded.assign(&start)?;
        let mounts = mounts::without_headers(&slots, &start);

        self.name = slots.server;
        self.disks = slots.disks;
        self.unmounted = slots.unmounted;
        self.replaced = slots.replaced;
        Ok(mounts)
    }

    /// Returns the disks that the server uses in this run.
    pub fn used(&self) -> impl Iterator<Item = &Disk> {
        self.disks.iter().filter(|disk| disk.is_used)
    }

    /// Returns the addresses and directories of the data nodes that this start uses.
    pub fn locations(&self, data_dir: &DataDir) -> Vec<Location> {
        let locate = |disk: &Disk| Location {
            address: DiskId::new(&self.name, disk.slot).address(),
            directory: node_directory(disk, data_dir),
        };
        self.used().map(locate).collect()
    }

    /// Writes `server.toml`, and then the label files of new disks. Disks that the metadata already
    /// lists get their labels later, once their data nodes are running.
    pub fn save_with_labels(&self, data_dir: &DataDir, has_formatted_disk: bool) -> Result<()> {
        self.save(data_dir)?;
        for disk in self.new_disks(has_formatted_disk) {
            // A missing directory is created when the leader formats the disk.
            let path = disk.path.as_ref().filter(|path| data_dir.disk.exists(path));
            let label = path.map(|path| path.join(LABEL));
            if let Some(label) = label.filter(|label| !data_dir.disk.exists(label)) {
                data_dir.write(&label, disk.label(&self.name).as_bytes())?;
            }
        }
        Ok(())
    }

    /// Returns the disks that are known to be new to the cluster. A server that has a formatted
    /// disk, but no record of its cluster, has lost `server.toml`. Each of its empty directories
    /// may then be the mount point of a registered disk, or a replacement that is not accepted yet.
    fn new_disks(&self, has_formatted_disk: bool) -> impl Iterator<Item = &Disk> {
        let has_lost_record = has_formatted_disk && self.cluster.is_none();
        self.used()
            .filter(move |disk| !disk.is_registered && !has_lost_record)
    }

    /// Writes `server.toml`.
    pub fn save(&self, data_dir: &DataDir) -> Result<()> {
        data_dir.write(&data_dir.server_file(), toml::to_string(self)?.as_bytes())
    }

    /// Gives a new server its name. Fails if the server already has a name, and the settings have a
    /// different name.
    pub fn name_itself(&mut self, settings: &ClusterConfig, host_name: &str) -> Result<()> {
        if self.name.is_empty() {
            let host = host_name.to_ascii_lowercase().replace('_', "-");
            let first = || host.split('.').next().unwrap_or_default().to_string();
            self.name = settings.name.clone().unwrap_or_else(first);
        }
        let name = &self.name;
        ensure!(
            is_server_name(name),
            "{name:?} cannot be the name of a server; set KVFS_NAME to a name of up to 63 \
             letters, digits and dashes"
        );
        ensure!(
            settings.name.as_ref().is_none_or(|wanted| wanted == name),
            "this server has the name {name}, and KVFS_NAME cannot change it; remove that \
             setting, or the flag --name"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_has_lost_its_record_labels_no_empty_directory() {
        #[rustfmt::skip]
        let table = [
            // case               cluster     formatted  labelled
            ("a first start",     None,       false,     1),
            ("an added disk",     Some("c1"), true,      1),
            ("a lost record",     None,       true,      0),
        ];
        for (case, cluster, has_formatted_disk, expected) in table {
            let text = "[[disks]]\nslot = 2\npath = '/d2'\nis_registered = false\n";
            let mut server_file: ServerFile = toml::from_str(text).unwrap();
            server_file.disks[0].is_used = true;
            server_file.cluster = cluster.map(String::from);
            let labelled = server_file.new_disks(has_formatted_disk).count();
            assert_eq!(labelled, expected, "{case}");
        }
    }
}
