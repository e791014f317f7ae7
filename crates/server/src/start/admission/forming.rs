//! Forms a new cluster from the servers that a MinIO command line lists. The first listed server
//! generates the cluster secret and distributes it:
//!
//! 1. It waits until all listed servers are empty, are waiting for the secret, and have the same
//!    list and root key. So a first server that has lost its data never creates a second store
//!    beside the real one.
//! 2. It stores the secret as an *offer*, and hands the offer to the others.
//! 3. When all others run with the offer, it takes the offer as its own secret, and starts too.
//!
//! A restart in any step continues with the same secret. Nothing that is stored derives from the
//! root key.

use anyhow::Result;
use bootstrap::Secret;
use membership::admission::rules::{self, Blocker, Presence};
use membership::admission::{Authentication, Description, Newcomer, Refusal, RootKey};
use platform::workers::blocking;

use crate::config::ServerList;
use crate::data_dir::DataDir;
use crate::identity::keys;
use crate::process::environment::Platform;

/// Name of the file in `secrets` that stores the offered secret.
pub const OFFER: &str = "cluster.offered";

/// Returns why the servers cannot form a new cluster yet. `found` says what runs at each listed
/// address. Root keys are not compared here, because only the first server exchanges keys with the
/// others.
pub fn blocker(list: &ServerList, own: &Description, found: &[Presence]) -> Option<String> {
    let lost_secret = |server: &str| {
        format!(
            "{server} has drives of an existing store, but no running server has the cluster \
             secret. Start the other servers with all their drives mounted, or set \
             KVFS_CLUSTER_SECRET to your copy of the secret"
        )
    };
    debug_assert_eq!(
        found.len(),
        list.servers.len(),
        "each listed server was asked"
    );
    let address = |position: usize| list.servers[position].address.as_str();
    Some(match rules::blocker(own, list.own, found)? {
        Blocker::OwnData => lost_secret("this server"),
        Blocker::Data(position) => lost_secret(address(position)),
        Blocker::OtherList(position) => format!(
            "{} has another list of servers. Give all servers the same URLs",
            address(position)
        ),
        Blocker::Absent(positions) => format!(
            "waiting for {} to respond. A new cluster forms only when all listed servers are \
             running and can reach each other's cluster ports",
            Vec::from_iter(positions.into_iter().map(address)).join(", ")
        ),
    })
}

/// The first server of the list, which distributes the secret once there is no [`blocker`].
pub struct FirstServer<'a> {
    pub machine: &'a Platform,
    pub data_dir: &'a DataDir,
    pub list: &'a ServerList,
    pub root: &'a RootKey,
}

impl FirstServer<'_> {
    /// Takes the next step of forming the cluster. Returns what this server is waiting for, or
    /// `None` once it has adopted the offer as its own secret.
    pub async fn advance(&self, offer: &Secret, found: &[Presence]) -> Result<Option<String>> {
        debug_assert!(
            found.iter().skip(1).all(|presence| match presence {
                Presence::Waiting(other) => !other.has_data,
                other => other.has_same_secret(),
            }),
            "a cluster forms only if all listed servers respond and are empty"
        );
        let http = self.machine.http_to_coords(None);
        let mut proven = Vec::new();
        for (server, presence) in self.list.servers.iter().zip(found).skip(1) {
            if presence.has_same_secret() {
                continue;
            }
            let address = server.address.as_str();
            let newcomer = Newcomer {
                http: &http,
                address,
                entropy: &*self.machine.entropy,
            };
            match newcomer.authenticate(self.root).await {
                Authentication::Proven(key) => proven.push((newcomer, key)),
                Authentication::NoResponse => return Ok(Some(format!("waiting for {address}"))),
                Authentication::Failed => {
                    newcomer.refuse(Refusal::WrongRootKey).await;
                    return Ok(Some(other_root_key(address)));
                }
            }
        }

        // The offer must be durable before another server depends on it.
        blocking(|| self.data_dir.create())?;
        keys::write(self.data_dir, OFFER, offer)?;
        if proven.is_empty() {
            let directory = self.data_dir.secrets();
            let disk = &self.data_dir.disk;
            blocking(|| {
                disk.rename(&directory.join(OFFER), &directory.join(keys::GENERATED))?;
                disk.sync_dir(&directory)
            })?;
            return Ok(None);
        }
        for (newcomer, key) in &proven {
            newcomer.admit(key, offer).await;
        }
        Ok(Some(
            "waiting for the other servers to start with the new cluster secret".into(),
        ))
    }
}

/// Returns the message that both servers show when their key exchange fails because their root keys
/// differ.
pub fn other_root_key(address: &str) -> String {
    format!(
        "the cluster cannot form, because this server and {address} have different root keys. \
         Give all servers the same MINIO_ROOT_USER and MINIO_ROOT_PASSWORD"
    )
}
