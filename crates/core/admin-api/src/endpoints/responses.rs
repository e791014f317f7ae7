//! Responses that only the admin API uses. Many repeat fields under the names of the *Go version*,
//! an older implementation of kvfs.

use serde::{Deserialize, Serialize};

use crate::keys::UrlKeyInfo;
use crate::status::{CoordInfo, MetaInfo, NodeInfo};

/// All data nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NodeList {
    /// The addresses of all nodes.
    pub dns: Vec<String>,
    /// Their details.
    pub nodes: Vec<NodeInfo>,
}

/// A node that was added.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NodeAdded {
    /// The node.
    #[serde(flatten)]
    pub node: NodeInfo,
    /// Always `add`.
    pub action: String,
    /// The addresses of all nodes.
    pub dns: Vec<String>,
}

/// A node that was removed.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NodeRemoved {
    /// Always `remove`.
    pub action: String,
    /// The address of the node, as `host:port`.
    pub addr: String,
    /// The addresses of all nodes.
    pub dns: Vec<String>,
}

/// A node in the list of the Go version.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum ListedNode {
    /// Its address.
    Address(String),
    /// Its address and its failure domain.
    Detailed(super::requests::NodeDomain),
}

/// Confirms an addition.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Added {
    /// The address of the node.
    pub added: String,
}

/// Confirms a removal.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Removed {
    /// The address of the node, or the name of the key.
    pub removed: String,
}

/// Confirms that a node was declared lost, so that its copies are created again elsewhere.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Lost {
    /// Its address.
    pub lost: String,
}

/// Row counts.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Counts {
    /// The counts.
    #[serde(flatten)]
    pub info: MetaInfo,
    /// Always `null`, because the number of erasure-coded objects is not known without reading the
    /// metadata of every object.
    pub ec_objects: Option<u64>,
    /// The same as `chunks`.
    pub chunk_count: u64,
    /// The same as `stripes`.
    pub stripe_count: u64,
    /// The same as `shards`.
    pub shard_count: u64,
    /// The same as `nodes`.
    pub dns: u64,
    /// The same as `nodes`.
    pub runtime_dns: u64,
    /// The same as `file_bytes`.
    pub bbolt_size_bytes: u64,
}

impl From<MetaInfo> for Counts {
    fn from(info: MetaInfo) -> Self {
        Self {
            ec_objects: None,
            chunk_count: info.chunks,
            stripe_count: info.stripes,
            shard_count: info.shards,
            dns: info.nodes,
            runtime_dns: info.nodes,
            bbolt_size_bytes: info.file_bytes,
            info,
        }
    }
}

/// All URL keys. These sign the URLs of the native API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct UrlKeyList {
    /// The keys, without their secrets.
    pub kids: Vec<UrlKeyInfo>,
    /// The name of the key that signs new URLs.
    #[serde(default)]
    pub primary: String,
}

/// The URL keys after a change.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct UrlKeysChanged {
    /// `rotate` or `remove`.
    pub action: String,
    /// After a rotation, the name of the key that signs new URLs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary: Option<String>,
    /// After a removal, the name of the removed key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kid: Option<String>,
    /// The names of all keys.
    pub kids: Vec<String>,
    /// All keys, without their secrets.
    pub keys: Vec<UrlKeyInfo>,
}

/// A URL key that was added.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct UrlKeyAdded {
    /// Its name.
    pub kid: String,
    /// Whether it signs new URLs.
    pub is_primary: bool,
}

/// The permissions of a user.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename = "Rights")]
pub struct Permissions {
    /// The buckets that belong to the user, or that name the user in their policy or ACL.
    pub buckets: Vec<String>,
}

/// The servers of a cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Listing {
    /// The address of the responding server, which a new server passes to `--join`.
    pub join: String,
    /// The servers that have a disk or a coordinator in the cluster, by name.
    pub servers: Vec<Server>,
}

/// A server.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Server {
    /// Its name.
    pub name: String,
    /// The address at which it was last seen.
    pub address: Option<String>,
    /// Whether it responds.
    pub is_up: bool,
    /// Its coordinator, if that belongs to the group.
    pub coordinator: Option<CoordInfo>,
    /// Its data nodes.
    pub disks: Vec<NodeInfo>,
    /// The numbers of the disks that the server currently uses. Each server numbers its own disks.
    /// `None` if the server is down.
    pub slots: Option<Vec<u32>>,
    /// The same disks, with their mount points.
    pub mounts: Vec<Mount>,
    /// The server's version and feature level. `None` if the server is down, or has not reported
    /// them.
    pub version: Option<String>,
}

impl Listing {
    /// Returns the server with this name.
    pub fn server(&self, name: &str) -> Result<&Server, crate::AdminError> {
        let found = self.servers.iter().find(|server| server.name == name);
        found.ok_or_else(|| {
            crate::AdminError::NotFound(format!(
                "there is no server {name:?}; see `kvfs cluster list`"
            ))
        })
    }
}

/// A disk, as its server sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Mount {
    /// The disk's number in its server. 0 if the server runs without this disk, and cannot tell
    /// which disk it is.
    pub slot: u32,
    /// Its mount point, or the data directory.
    pub path: String,
    /// Whether the disk seems to replace an earlier one: it is not formatted for this cluster, but
    /// the server had a disk with this number before.
    pub is_replaced: bool,
    /// The reason to suspect that the disk is not mounted, if there is one.
    #[serde(rename = "doubt")]
    pub warning: Option<String>,
    /// Whether the disk works. Older versions always say `good`.
    pub condition: DiskCondition,
    /// Whether it is on the root file system, or on that of the data directory.
    pub is_on_system_disk: bool,
    /// The mount point of the disk that the cluster has last accepted here. It can be above `path`.
    /// `None` if it is unknown, or if the disk has no file system of its own.
    pub mount_point: Option<String>,
    /// Whether the server has no file open on the disk, so that `umount` succeeds.
    pub is_released: bool,
    /// The reason why the disk waits for `kvfs disk attach`, if it does.
    pub hold: Option<DiskHold>,
    /// The reason why an empty disk waits for `kvfs disk replace`, if its server knows one.
    pub needs_replace: Option<NeedsReplace>,
    /// The `chown` command that lets the server use the disk, if one is needed.
    pub chown: Option<String>,
    /// How the server gets to see another disk at this path.
    pub swap: DiskSwap,
    /// The mount point of the disk's file system, if that may also have other files, but has
    /// neither another disk nor the data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_mount_point: Option<String>,
    /// The mount point of the disk's file system, if unmounting it would take another disk away.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub common_mount_point: Option<String>,
    /// The error with which the disk has failed, if the server knows one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether the server runs without this directory only because `KVFS_ALLOW_SHARED_DISK` is not
    /// set.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_shared_disk: bool,
}

/// The reason why a server does not use a disk again by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DiskHold {
    /// An operator has detached the disk.
    Detached,
    /// A sync has failed, and the disk has not been unmounted since then. The page cache may hold
    /// data that the disk lacks.
    FailedSync,
    /// A sync has failed, and the disk has been unmounted since then.
    Remounted,
    /// The disk has failed again after its return.
    #[serde(other)]
    FailedAgain,
}

/// The reason why a server does not accept an empty disk by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum NeedsReplace {
    /// The file system has other files.
    OtherFiles,
    /// The directory is not on a whole file system of its own.
    SharedFileSystem,
    /// The file system is not mounted where the old disk was, or that place is unknown.
    #[serde(other)]
    OtherMountPoint,
}

/// How a server gets to see another disk at the path of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DiskSwap {
    /// The running server notices a new mount.
    Live,
    /// The running server notices a new mount if the host passes it on to the server's container.
    Container,
    /// The disk is a volume of Kubernetes, so the pod must start again.
    Kubernetes,
    /// The disk has the data directory, so the server must start again.
    DataDirectory,
    /// The server must start again. Older versions always need that.
    #[default]
    #[serde(other)]
    Restart,
}

/// The result of detaching or attaching a disk.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DiskChange {
    /// The disk after the change.
    pub disk: Mount,
    /// `false` if the disk was already detached, or already in use.
    pub changed: bool,
    /// Whether uploads fail for as long as the disk is detached.
    pub stops_uploads: bool,
}

/// The condition of a disk. The start of a server, `kvfs status`, the replacement of a disk and a
/// recovery all act on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DiskCondition {
    /// The disk is formatted for this cluster, and works.
    #[default]
    Good,
    /// The disk serves reads, but accepts no writes.
    ReadOnly,
    /// System calls on the disk do not return.
    Hanging,
    /// The disk is not formatted for kvfs.
    Empty,
    /// The disk is not formatted for kvfs, and the path seems to be a mount point with nothing
    /// mounted.
    NotMounted,
    /// An operator has taken the disk out of service.
    Detached,
    /// The disk at this path belongs to another cluster, to another server, or at another path.
    Foreign,
    /// System calls on the disk fail.
    #[serde(other)]
    Dead,
}

impl DiskCondition {
    /// Returns whether the disk must be repaired, exchanged or attached before it can store data.
    pub fn is_faulty(self) -> bool {
        !matches!(self, Self::Good | Self::Empty | Self::NotMounted)
    }

    /// Returns the end of a sentence about the disk, such as "is read-only".
    pub fn phrase(self) -> &'static str {
        match self {
            Self::Good => "works",
            Self::ReadOnly => "is read-only",
            Self::Hanging => "hangs",
            Self::Empty => "is empty",
            Self::NotMounted => "is not mounted",
            Self::Detached => "is detached",
            Self::Foreign => "belongs elsewhere",
            Self::Dead => "has failed",
        }
    }
}

/// The settings of a server, which only a holder of the cluster secret can read.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct SealedSettings {
    /// The settings, encrypted with the cluster secret, in hex. `kvfs cluster token` reads them.
    pub sealed: String,
}

/// The result of confirming that the operator has saved a copy of the cluster secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Confirmed {
    /// `false` if no confirmation was needed, because the operator had supplied the secret or had
    /// already confirmed it.
    pub changed: bool,
}

/// The body of each error.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Failure {
    /// What is wrong.
    pub error: String,
    /// Names the situation for programs. Most errors have no code, and later releases add codes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<crate::AdminCode>,
}

/// A response that is a stream of bytes instead of JSON.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Stream;
