//! Writes the steps that move a MinIO cluster or a full server onto its own drives, with the
//! addresses and paths of that installation.
//!
//! A server of a cluster has only some shards of each object, and a full server has no space for a
//! second copy, so neither can copy its drives in place. A new store starts beside MinIO instead,
//! whose drives are the hidden folders [`ON_DISK`] of MinIO's drives. It imports the objects
//! through S3, and deletes them in MinIO as it goes.

use std::path::Path;

use anyhow::{Result, bail};
use bootstrap::shell::quote;
use domain::redundancy::StoreRedundancy;

use super::Variables;
use super::arguments::Arguments;
use super::disks::{ON_DISK, ON_DRIVE};
use super::distributed::{Cluster, own_address};
use super::drive_list::DriveList;
use super::ranges::expand;
use crate::folders::has_plain_store;
use crate::parity::Parity;
use crate::volume::Volume;

/// The distance from MinIO's ports to the ports that the steps suggest for kvfs. It is arbitrary,
/// but avoids 9100, where Prometheus's node exporter listens.
const PORT_OFFSET: u16 = 500;

/// The settings with which MinIO runs.
pub(super) struct Installation<'a> {
    /// `None` for a single server.
    pub cluster: Option<&'a Cluster>,
    pub list: &'a DriveList,
    pub arguments: &'a Arguments,
    pub variables: &'a Variables,
    /// The settings that would keep the new servers from starting.
    pub blockers: &'a [String],
    pub parity: Option<Parity>,
}

impl Installation<'_> {
    /// Fails with advice if the drives belong to a MinIO cluster, or if the steps have already put
    /// a store on them. Otherwise returns the steps, in case a copy in place does not fit.
    pub fn check_drives(&self) -> Result<String> {
        let has_minio = self.any_drive(Volume::is_in);
        // A start on MinIO's own paths would create an empty store around the real one.
        if self.any_drive(has_store_beside) && !self.any_drive(has_store_in_place) {
            if has_minio && self.arguments.only_checks {
                bail!(
                    "kvfs has already been started beside MinIO.\n{}",
                    self.steps()?
                );
            }
            let folders = self.list.patterns.iter().map(|pattern| folder(pattern));
            bail!(
                "the store on these drives is in their folders {ON_DISK}, because it was started \
                 beside MinIO. To start it, replace the drives in {} by {}",
                self.list.setting(),
                Vec::from_iter(folders).join(" ")
            );
        }

        match self.cluster {
            Some(cluster) if has_minio => bail!(
                "these drives belong to a MinIO cluster of {} servers, whose data kvfs cannot copy \
                 in place.\n{}",
                cluster.addresses().len(),
                self.steps()?
            ),
            None if self.arguments.only_checks => self.steps(),
            _ => Ok(String::new()),
        }
    }

    fn any_drive(&self, test: fn(&Path) -> bool) -> bool {
        let mut drives = self.arguments.directories.iter();
        drives.any(|drive| test(Path::new(drive)))
    }

    fn steps(&self) -> Result<String> {
        let (host, port) = own_address(self.variables, self.arguments)?;
        let new_port = moved_port(port);
        let new_list = self.list.patterns.iter().map(|old| moved(old, port));
        let import = format!("kvfs import --from {}", self.source(&host, port));
        let user = self.variables.peek("MINIO_ROOT_USER");
        let user = user.or(self.variables.peek("MINIO_ACCESS_KEY"));
        let first_drive = folder(&self.arguments.directories[0]);
        let cluster_port = self.cluster.map(|cluster| {
            let port = cluster.port_for(new_port);
            format!("\n   Do that on all servers, which must reach each other on port {port}.")
        });

        let mut text = format!(
            "Do not change MinIO's image. Move the data on the same drives, while MinIO runs:

1. Start kvfs beside MinIO, with MinIO's variables and `--address {host}:{new_port}`.
   Leave out the console's address, and replace the drives in {setting} by
     {new_list}{cluster_port}
2. On this server, import the users, and the objects without their bytes, which kvfs then fetches.
   Exit code 10 is normal while clients write. The address after --from must lead to MinIO until
   the end, so it must not be a name that you will point to kvfs.
     export KVFS_CLIENT={client}
     export AWS_ACCESS_KEY_ID={user} AWS_SECRET_ACCESS_KEY=\"$MINIO_ROOT_PASSWORD\"
     {import} --keep-times --lazy s3://
3. Stop the applications that write, import the last changes, and compare the stores.
   Never use --delete or --overwrite after an application has written to kvfs.
     {import} --keep-times --lazy --delete --overwrite s3://
     {import} --lazy --compare s3://
4. If the comparison exits with 0, point all applications or their load balancer to kvfs, which has
   port {new_port} on this server. Keep MinIO running.
   Store the output of `kvfs cluster secret` on another machine, and repeat it with --confirm.
5. In MinIO, disable the keys of the applications, and remove the expiration, notification and
   replication rules. Then let kvfs delete there what it has fetched. This ends the way back.
     {import} --free-source s3://
6. Wait until `kvfs status` says that the source had nothing that this store lacks. Then end the
   move, and stop MinIO. Never remove the folders {ON_DISK}, which are the new store.
     kvfs target remove source

",
            setting = self.list.setting(),
            new_list = Vec::from_iter(new_list).join(" "),
            cluster_port = cluster_port.unwrap_or_default(),
            client = quote(&format!("{first_drive}/{ON_DISK}/client.toml")),
            user = quote(user.as_deref().unwrap_or("ROOT_USER")),
        );
        for note in self.notes() {
            text += &format!("{note}.\n");
        }
        Ok(text + "docs/operations/start/move-a-cluster-or-a-full-server.md explains each step.")
    }

    /// Returns the URL at which the new servers reach MinIO, which listens on `host` and `port`.
    fn source(&self, host: &str, port: u16) -> String {
        let scheme = if self.has_tls() { "https" } else { "http" };
        let (host, port) = match self.cluster {
            Some(cluster) => cluster.first_server(),
            None if self.has_tls() => ("NAME-IN-CERTIFICATE", port),
            None if ["", "0.0.0.0", "[::]"].contains(&host) => ("127.0.0.1", port),
            None => (host, port),
        };
        format!("{scheme}://{host}:{port}")
    }

    fn has_tls(&self) -> bool {
        self.list.needs_tls() || (self.cluster.is_none() && self.variables.has("KVFS_TLS_DIR"))
    }

    /// Returns the sentences that follow the steps.
    fn notes(&self) -> Vec<String> {
        let mut notes = about_parity(self.parity);
        if self.has_tls() {
            notes.push(
                "If MinIO's certificate comes from a private CA, add `--ca FILE` to each import"
                    .into(),
            );
        }
        if self.any_drive(has_store_in_place) {
            notes.push(format!(
                "Before step 1: the folders {ON_DISK} of the drives have an earlier copy. If that \
                 has never served clients, as after --prepare or a refused start, remove them"
            ));
        }
        if self.blockers.is_empty() {
            notes.push("The check has found no further variable that you must change".into());
        }
        let blockers = self.blockers.iter();
        notes.extend(blockers.map(|blocker| format!("Before step 1: {blocker}")));
        notes
    }
}

/// Returns whether the folder [`ON_DISK`] of a drive is itself the drive of a store.
fn has_store_beside(drive: &Path) -> bool {
    drive.join(ON_DISK).join(ON_DISK).is_dir()
}

/// Returns whether a store has been started on the drive itself.
fn has_store_in_place(drive: &Path) -> bool {
    has_plain_store(drive)
        || drive.join(ON_DISK).join("meta").exists()
        || drive.join(ON_DRIVE).exists()
}

/// Compares the losses that the two stores survive, and the space that they need.
fn about_parity(parity: Option<Parity>) -> Vec<String> {
    let Some(parity) = parity else {
        let text = "Your variables replace MinIO's parity. After step 1, check in `kvfs status` \
                    which losses kvfs survives";
        return vec![text.into()];
    };
    let of_minio = parity.of_minio.disks;
    if of_minio == 0 {
        return Vec::new();
    }

    let mut notes = vec![
        format!("With its parity EC:{of_minio}, MinIO survives that many lost drives in each set"),
        format!(
            "kvfs gets the redundancy {}, and survives the loss of {} of its drives, or {} of its \
             servers",
            parity.setting, parity.of_kvfs.disks, parity.of_kvfs.domains
        ),
    ];
    if parity.setting == StoreRedundancy::Auto {
        notes.push(format!(
            "That can take more space. To keep MinIO's parity, set \
             MINIO_STORAGE_CLASS_STANDARD=EC:{of_minio} in step 1"
        ));
    }
    notes.push(
        "If `mc admin config` has set another parity, put it into MINIO_STORAGE_CLASS_STANDARD in \
         step 1"
            .into(),
    );
    notes
}

fn moved_port(port: u16) -> u16 {
    port.checked_add(PORT_OFFSET)
        .unwrap_or_else(|| port - PORT_OFFSET)
}

/// Returns the hidden folder in a directory or a URL of MinIO.
fn folder(drive: &str) -> String {
    format!("{}/{ON_DISK}", drive.trim_end_matches('/'))
}

/// Returns a URL or a directory of MinIO with the port and the path of the new store.
fn moved(pattern: &str, usual_port: u16) -> String {
    let Some((scheme, rest)) = pattern.split_once("://") else {
        return folder(pattern);
    };
    let (address, path) = rest.split_once('/').unwrap_or((rest, ""));
    let usual = usual_port.to_string();
    let with_port = address.rsplit_once(':').filter(|_| !address.ends_with(']'));
    let (host, ports) = with_port.unwrap_or((address, usual.as_str()));
    // The port can be a range too. The URLs were parsed before, so each port is a number.
    let urls = expand(ports).unwrap_or_default().into_iter().map(|port| {
        let port = moved_port(port.parse().unwrap_or(usual_port));
        folder(&format!("{scheme}://{host}:{port}/{path}"))
    });
    Vec::from_iter(urls).join(" ")
}
