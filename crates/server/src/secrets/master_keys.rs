//! Compares the master keys of this server with those of the other servers, and with the metadata.
//! A master key encrypts the KMS keys of server-side encryption.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin_api::status::warning::Step;
use anyhow::Result;
use domain::config::{Config, Value};
use health::Problem;
use health::advice::unready;
use membership::master_keys::{has_more, lacks_first};
use membership::secret::fingerprint;
use membership::trust::derive;
use meta::Tables;
use objects::encryption::{Keyring, MasterKeys, PeerKeys, Version};
use platform::sync::Mutex;

use crate::identity::ServerIdentity;
use crate::peers::calls;
use crate::peers::network::Network;
use crate::process::Process;

/// The master keys of this server, and what it knows about those of the others.
pub struct KnownMasterKeys {
    process: Arc<Process>,
    identity: Arc<ServerIdentity>,
    network: Arc<Network>,
    /// The fingerprints of the master keys that each other server has last reported.
    of_peers: Mutex<BTreeMap<String, Vec<String>>>,
}

impl KnownMasterKeys {
    pub fn new(
        process: Arc<Process>,
        identity: Arc<ServerIdentity>,
        network: Arc<Network>,
    ) -> Self {
        Self {
            process,
            identity,
            network,
            of_peers: Mutex::default(),
        }
    }
}

/// Returns the fingerprints of this server's master keys, or `None` until the keys are loaded. Each
/// fingerprint is a keyed hash that uses the cluster secret.
pub fn fingerprints(process: &Process, identity: &ServerIdentity) -> Option<Vec<String>> {
    let of_key = |key| {
        let purpose = format!("master key {}", domain::id::hex(key));
        fingerprint(&derive(&identity.keys.cluster, &purpose))
    };
    Some(current(process)?.all().map(of_key).collect())
}

/// Tells the object service which servers have different master keys. For a server that is down,
/// the keys that it last reported are used.
pub fn compare(known_keys: &KnownMasterKeys) {
    let roster = known_keys.network.roster();
    let expected = known_keys.network.gossiper.report.lock().expects.clone();
    let mut known = known_keys.of_peers.lock();
    known.retain(|name, _| expected.contains(name) && !roster.up.contains_key(name));
    for (name, peer) in roster
        .up
        .into_iter()
        .filter(|(name, _)| expected.contains(name))
    {
        known.extend(peer.report.master_keys.map(|keys| (name, keys)));
    }
    drop(known);
    if let Some(objects) = known_keys.process.objects.get() {
        objects.set_peer_keys(differences(known_keys));
    }
}

/// Returns the next step for the operator if this server cannot decrypt a KMS key.
pub fn remedy(known_keys: &KnownMasterKeys) -> Option<Step> {
    versions(&known_keys.process, Version::lacks_master_key).first()?;
    let name = &known_keys.identity.name;
    let holder = differences(known_keys).has_more;
    Some(unready::missing_master_key(name, holder.as_deref()))
}

/// Finds master keys that differ between servers, and master keys that an operator has declared
/// lost.
pub fn problems(known_keys: &KnownMasterKeys) -> Vec<Problem> {
    let name = &known_keys.identity.name;
    let lacking = differences(known_keys).lacks_first;
    let differs = lacking.map(|server| Problem::MasterKeyDiffers {
        server,
        owner: name.clone(),
    });
    let lost = versions(&known_keys.process, Version::is_given_up);
    let lost = lost.first().map(|first| Problem::MasterKeyGivenUp {
        server: name.clone(),
        versions: lost.len(),
        example: first.clone(),
    });
    differs.into_iter().chain(lost).collect()
}

/// Returns the versions of KMS keys in `tables` whose master key this server lacks. Returns none
/// while the key service (such as Vault) fails, because an outage does not prove that a key is
/// lost.
pub async fn missing_in(process: &Process, tables: &(dyn Tables + Sync)) -> Result<Vec<String>> {
    let masters = match (current(process), &process.config.secrets.key_service) {
        (None, Some(service)) => {
            match tokio::time::timeout(calls::SHORT_TIMEOUT, service.master_keys()).await {
                Ok(Ok(keys)) => keys,
                _ => return Ok(Vec::new()),
            }
        }
        (keys, _) => keys.cloned().unwrap_or_default(),
    };
    let rows = meta::query::plain_config(tables)?
        .into_iter()
        .map(|(path, row)| {
            let value = Value {
                document: row.value.document,
                secret: None,
            };
            (path, row.created_ms, value)
        });
    let config = Config {
        revision: 0,
        rows: rows.collect(),
    };
    Ok(Keyring::open(config, &masters).versions_where(Version::lacks_master_key))
}

fn current(process: &Process) -> Option<&MasterKeys> {
    let config = &process.config;
    let settings = match process.objects.get() {
        Some(objects) => objects.settings(),
        None if config.secrets.key_service.is_some() => return None,
        None => config.objects.as_ref()?,
    };
    Some(&settings.keys.as_ref()?.master_keys)
}

fn versions(process: &Process, holds: fn(&Version) -> bool) -> Vec<String> {
    let keyring = process
        .objects
        .get()
        .and_then(|objects| objects.known_keyring());
    keyring.map_or(Vec::new(), |keyring| keyring.versions_where(holds))
}

fn differences(known_keys: &KnownMasterKeys) -> PeerKeys {
    let own = fingerprints(&known_keys.process, &known_keys.identity).unwrap_or_default();
    let known = known_keys.of_peers.lock();
    PeerKeys {
        lacks_first: lacks_first(&own, &known).cloned(),
        has_more: has_more(&own, &known).cloned(),
    }
}
