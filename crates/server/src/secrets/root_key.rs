//! Registers the *root key*, the administrator's access key from the settings, in the metadata. The
//! rules are in [`membership::root_key`].

use std::sync::Arc;

use admin_api::AdminError;
use admin_api::endpoints::requests::{SecretOrigin, WhichAccessKey};
use admin_api::endpoints::{PUT_ACCESS_KEY, REMOVE_ACCESS_KEY, STATUS};
use admin_api::keys::NewAccessKey;
use anyhow::{Context, Result};
use api::reads::Credential;
use domain::config::root_key_hash;
use domain::secret::refuse_placeholder;
use iam::ADMIN;
use membership::gossip;
use membership::root_key::{self, Configured, RootKeyAction};
use membership::rows::RootKeyHistory;
use membership::support::Support;
use objects::Objects;

use crate::identity::ServerIdentity;
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::peers::rows::Row;
use crate::process::warnings::Warnings;
use crate::secrets::Secrets;
use crate::secrets::seed::credentials;

const OUTDATED: &str = "its root key is ignored, because that was changed, disabled or removed \
    since: give it the current KVFS_ROOT_USER and KVFS_ROOT_PASSWORD, or a new password";

const OUTVOTED: &str = "its root key differs from the root key of the cluster, and takes effect \
    only when more than half of the servers have it. If the key is mistyped, correct \
    MINIO_ROOT_USER and MINIO_ROOT_PASSWORD on this server. To change the key, restart the other \
    servers with the same values";

const PLACEHOLDER: &str = "its root key is ignored, because the new password is a placeholder \
    such as ${NAME}: put the password itself into KVFS_ROOT_PASSWORD or MINIO_ROOT_PASSWORD";

/// Returns the root key of the store, unless it was disabled or removed.
pub async fn current(leader: &ToLeader) -> Result<Option<Credential>> {
    let history = Row::read(leader, RootKeyHistory::path()).await?.value;
    let is_root = |key: &Credential| {
        key.user == ADMIN && history.is_newest(&root_key_hash(&key.id, &key.secret))
    };
    Ok(credentials(leader).await?.into_iter().find(is_root))
}

/// Registers the root key of this server if it is new, or warns that it is not in effect.
pub async fn register(secrets: &Secrets) -> Result<()> {
    let Some(key) = &secrets.settings.root else {
        return Ok(());
    };
    let last_setting = secrets.identity.server_file.lock().root_key_hash.clone();
    let is_alone = secrets.network.address_book.others().is_empty();
    let configured = Configured {
        hash: root_key::hash(key),
        has_changed: root_key::has_changed(
            key,
            last_setting.as_deref(),
            secrets.identity.keys.all(),
            is_alone,
        ),
        is_listed: secrets.settings.list.is_some(),
    };
    let history = Row::read(&secrets.leader, RootKeyHistory::path())
        .await?
        .value;

    // A password that the store has had, or that comes with MinIO's data, is not a new one.
    let is_taken_over = secrets.takes_over_store && history.is_empty();
    if refuse_placeholder(&key.secret).is_err()
        && !is_taken_over
        && !history.contains(&configured.hash)
        && !root_key::is_in_effect(key, &credentials(&secrets.leader).await?)
    {
        set_warning(&secrets.identity, &secrets.warnings, Some(PLACEHOLDER));
        return Ok(());
    }

    match root_key::decide(&configured, &history) {
        RootKeyAction::Keep => {}
        RootKeyAction::Replace => replace(secrets, key).await?,
        RootKeyAction::ReplaceWithSupport => {
            if !root_key::has_support(&support(&secrets.network, &secrets.leader).await?, &history)
            {
                // Return without saving the key's hash. The key then still counts as changed, so a
                // later call registers it once a majority of the servers has it.
                set_warning(&secrets.identity, &secrets.warnings, Some(OUTVOTED));
                return Ok(());
            }
            replace(secrets, key).await?;
        }
    }

    let is_in_effect = root_key::is_in_effect(key, &credentials(&secrets.leader).await?);
    set_warning(
        &secrets.identity,
        &secrets.warnings,
        (!is_in_effect).then_some(OUTDATED),
    );

    let setting = Some(root_key::keyed_hash(&secrets.identity.keys.cluster, key));
    if setting == last_setting {
        return Ok(());
    }
    secrets.identity.change_server_file(|server_file| {
        server_file.root_key = Some(key.id.clone());
        server_file.root_key_hash = setting;
    })
}

/// Repeats [`register`] whenever a stored key, the number of disks, or the root key that a server
/// reports changes. Runs until the future is dropped.
pub async fn follow(secrets: Arc<Secrets>, objects: Objects) {
    let mut handled = None;
    loop {
        tokio::time::sleep(gossip::EVERY).await;
        let view = objects.view();
        let inputs = Some((
            view.keys_revision,
            view.nodes.len(),
            reported(&secrets.network),
        ));
        if inputs == handled {
            continue;
        }
        match register(&secrets).await {
            Ok(()) => handled = inputs,
            Err(error) => tracing::debug!("failed to compare the root keys, will retry: {error:#}"),
        }
    }
}

/// Returns the keyed hashes of the root keys of all servers that respond, including this one.
fn reported(network: &Network) -> Vec<String> {
    let reports = network.reports().into_values();
    reports.filter_map(|report| report.root_key).collect()
}

/// Counts the servers that have the root key of this server.
async fn support(network: &Network, leader: &ToLeader) -> Result<Support> {
    let nodes = leader.admin().fetch(&STATUS).await?.nodes;
    let own = network.gossiper.report.lock().root_key.clone();
    Ok(Support::count(
        own.as_deref(),
        &network.reports(),
        |report| report.root_key.clone(),
        nodes.iter().map(|node| node.addr.as_str()),
    ))
}

/// Makes `key` the root key, and removes the earlier one if that has another id.
async fn replace(secrets: &Secrets, key: &NewAccessKey) -> Result<()> {
    let mut earlier = Vec::from_iter(secrets.identity.server_file.lock().root_key.clone());
    if secrets.settings.list.is_some() {
        // Also remove the store's current root key. The server that completes the majority may be
        // new, and then has no earlier key in `server.toml`.
        earlier.extend(current(&secrets.leader).await?.map(|current| current.id));
    }

    let admin = secrets.leader.admin();
    // `register` has checked the password, and knows whether it is new.
    admin
        .call(&PUT_ACCESS_KEY, &SecretOrigin::IMPORT, key)
        .await?;
    for id in root_key::obsolete_ids(key, earlier) {
        match admin
            .query(&REMOVE_ACCESS_KEY, &WhichAccessKey::new(&id))
            .await
        {
            Ok(_) | Err(AdminError::NotFound(_)) => {}
            Err(error) => return Err(error).context("removing the earlier root key"),
        }
    }

    // Record the hash last, so that an interrupted start registers the key again.
    let mut row = Row::read(&secrets.leader, RootKeyHistory::path()).await?;
    row.value.push(&root_key::hash(key));
    row.write(&secrets.leader).await
}

/// Sets or clears the root key warning of `kvfs status`, and logs the warning if it is new.
fn set_warning(identity: &ServerIdentity, warnings: &Warnings, problem: Option<&'static str>) {
    let before = std::mem::replace(&mut *warnings.root_key.lock(), problem);
    if let Some(problem) = problem.filter(|_| before != problem) {
        tracing::warn!("server {}: {problem}", identity.name);
    }
}
