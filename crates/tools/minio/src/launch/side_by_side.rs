//! Writes the instructions for migrating a MinIO cluster, with the addresses and paths of that
//! installation.
//!
//! A server of a cluster has only some shards of each object, so it cannot copy its drives by
//! itself. A second cluster starts beside MinIO instead, and imports the objects through S3.

use super::Variables;
use super::distributed::Cluster;
use super::drive_list::DriveList;
use super::ranges::expand;
use crate::parity::Parity;

/// The distance from MinIO's ports to the ports that the steps suggest for kvfs. It is arbitrary,
/// but avoids 9100, where Prometheus's node exporter listens.
const PORT_OFFSET: u16 = 500;

/// The directory below which the steps mount the new drives.
const NEW_ROOT: &str = "/kvfs";

/// Returns the instructions. `blockers` describes the settings that would keep the new servers from
/// starting.
pub(super) fn steps(
    cluster: &Cluster,
    list: &DriveList,
    own_drives: &[String],
    variables: &Variables,
    blockers: &[String],
    parity: Option<Parity>,
) -> String {
    let scheme = if list.needs_tls() { "https" } else { "http" };
    let (host, port) = cluster.first_server();
    let import = format!("kvfs import --from {scheme}://{host}:{port}");
    let new_url = format!("{scheme}://{host}:{}", moved_port(port));
    let new_port = moved_port(cluster.own_port());
    let patterns = list.patterns.iter();
    let new_list = Vec::from_iter(patterns.map(|pattern| moved(pattern, cluster.own_port())));
    let new_drives = Vec::from_iter(own_drives.iter().map(|drive| format!("{NEW_ROOT}{drive}")));
    let user = variables
        .peek("MINIO_ROOT_USER")
        .or(variables.peek("MINIO_ACCESS_KEY"));

    let mut text = format!(
        "these drives belong to a MinIO cluster of {servers} servers, whose data kvfs cannot \
         copy in place.
Do not change the image of these servers. Move the data side by side instead:

1. Give each server new, empty drives that are as large as MinIO's. On this server, mount them at
     {drives}
2. Start kvfs beside MinIO on each server, with MinIO's variables and `--address :{new_port}`.
   Leave out the console's address, and replace the drives in {source} by
     {new_list}
   The servers must reach each other on port {cluster_port}.
3. On this server, copy the objects, users and policies while MinIO is in use. Repeat the import
   until a run is short enough for a pause. Exit code 10 is normal while clients write.
     export KVFS_CLIENT={first_drive}/.kvfs/client.toml
     export AWS_ACCESS_KEY_ID={user} AWS_SECRET_ACCESS_KEY=\"$MINIO_ROOT_PASSWORD\"
     {import} --keep-times s3://
4. Stop the applications that write, copy the last changes, and compare the stores.
     {import} --keep-times --delete --overwrite s3://
     {import} --compare s3://
5. If the comparison exits with 0, point the applications or their load balancer to the new
   servers, such as {new_url}.
",
        servers = cluster.addresses().len(),
        drives = new_drives.join(" "),
        source = list.source,
        new_list = new_list.join(" "),
        cluster_port = cluster.port_for(new_port),
        first_drive = new_drives[0],
        user = bootstrap::shell::quote(user.as_deref().unwrap_or("ROOT_USER")),
    );
    text += &about_parity(parity);
    if list.needs_tls() {
        text += "\nIf MinIO's certificate comes from a private CA, add `--ca FILE` to each import.";
    }
    for blocker in blockers {
        text += &format!("\nBefore step 2: {blocker}.");
    }
    text + "\ndocs/operations/start/replace-minio.md#move-a-minio-cluster explains each step."
}

/// Compares the losses that the two clusters survive.
fn about_parity(parity: Option<Parity>) -> String {
    let Some(parity) = parity else {
        return "\nYour variables replace MinIO's parity. After step 2, check in `kvfs status` \
                which losses the\nnew cluster survives."
            .into();
    };
    format!(
        "\nWith MinIO's parity EC:{}, the old cluster survives the loss of that many drives in \
         each set.\nThe new cluster gets the redundancy {}, and survives the loss of {} of its \
         drives, or {} of its servers.\nIf `mc admin config` has set another parity, put it into \
         MINIO_STORAGE_CLASS_STANDARD in step 2.",
        parity.of_minio.disks, parity.setting, parity.of_kvfs.disks, parity.of_kvfs.domains
    )
}

fn moved_port(port: u16) -> u16 {
    port.checked_add(PORT_OFFSET)
        .unwrap_or_else(|| port - PORT_OFFSET)
}

/// Returns a URL or a directory of MinIO with the port and the path of the new cluster.
fn moved(pattern: &str, usual_port: u16) -> String {
    let Some((scheme, rest)) = pattern.split_once("://") else {
        return format!("{NEW_ROOT}{pattern}");
    };
    let (address, path) = rest.split_once('/').unwrap_or((rest, ""));
    let usual = usual_port.to_string();
    let with_port = address.rsplit_once(':').filter(|_| !address.ends_with(']'));
    let (host, ports) = with_port.unwrap_or((address, usual.as_str()));
    // The port can be a range too. The cluster was parsed before, so each port is a number.
    let urls = expand(ports).unwrap_or_default().into_iter().map(|port| {
        let port = moved_port(port.parse().unwrap_or(usual_port));
        format!("{scheme}://{host}:{port}{NEW_ROOT}/{path}")
    });
    Vec::from_iter(urls).join(" ")
}
