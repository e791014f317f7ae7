//! Registers the keys and the default settings of a starting server in the metadata.
//!
//! All servers do this, in any order, and some with outdated settings. So the rows of
//! [`membership::rows`] record which values the cluster has already seen, which keeps an outdated
//! setting from undoing a later change.

use std::sync::Arc;
use std::time::Duration;

use admin_api::endpoints::requests::{AccessKeySwitch, WhichAccessKey};
use admin_api::endpoints::{
    ACCESS_KEYS, PUT_ACCESS_KEY, REMOVE_ACCESS_KEY, ROTATE_URL_KEY, SWITCH_ACCESS_KEY,
};
use admin_api::keys::NewAccessKey;
use anyhow::{Context, Result};
use api::Query;
use api::reads::Credential;
use bootstrap::client_file::{ClientFile, secret_text};
use bootstrap::{BackupKey, Secret};
use domain::level::COMPRESSION_LEVEL;
use domain::policy;
use domain::sigv4::AccessKey;
use domain::urlkey::UrlKey;
use domain::view::ClusterView;
use iam::ADMIN;
use membership::command_key;
use membership::credentials::url_key;
use membership::defaults::{self, CompressionAction, StoreCompression};
use membership::rows::{
    CommandKey, Compression, DefaultHistory, Mark, Redundancy, SecretConfirmation,
};
use membership::secret::fingerprint;
use platform::sync::watch;

use crate::config::GatewayConfig;
use crate::data_dir::{ACCESS_KEY, add_first_key};
use crate::identity::ServerIdentity;
use crate::identity::keys::{self, Origin};
use crate::peers::leader::ToLeader;
use crate::peers::rows::Row;
use crate::secrets::{Secrets, credentials};

/// Registers all keys except the root key, and completes the client file, which `kvfs` commands
/// read. Can be repeated.
pub async fn register(secrets: &Secrets) -> Result<()> {
    // Decrypt the URL key, which signs URLs, before anything else. That fails if the cluster secret
    // is wrong, so nothing is ever encrypted with a wrong secret.
    primary_url_key(&secrets.leader).await?;
    secrets.identity.change_server_file(|server_file| {
        server_file.secret_fingerprint = Some(fingerprint(&secrets.identity.keys.cluster))
    })?;
    secrets.identity.keys.retire(&secrets.identity.data_dir)?;
    secrets.network.gossiper.report.lock().has_proven_secret = true;

    first_redundancy(secrets).await?;
    compression(secrets).await?;
    mark_generated_secret(&secrets.identity, &secrets.leader).await?;
    default_history(secrets).await?;

    let replaced = replaced_secrets(&secrets.identity);
    replace_derived_url_keys(&secrets.identity, &secrets.leader, &replaced).await?;
    let command_key = command_key(secrets, &replaced).await?;
    if secrets.identity.server_file.lock().is_changing_secret {
        secrets
            .identity
            .change_server_file(|server_file| server_file.is_changing_secret = false)?;
    }
    let url_key = primary_url_key(&secrets.leader).await?;
    secrets.identity.write_client_file(|file| {
        file.secret = secret_text(&url_key.secret);
        file.kid = url_key.kid;
        file.access_secret = command_key;
    })?;
    let rotation = secrets.identity.keys.given.rotation.as_ref();
    secrets.network.gossiper.report.lock().rotation_ms = rotation.map(|rotation| rotation.time_ms);
    Ok(())
}

/// Keeps the client file valid when its credentials are rotated through another server, and warns
/// if its access key no longer works.
pub async fn follow_keys(secrets: Arc<Secrets>, mut views: watch::Receiver<Arc<ClusterView>>) {
    let mut known = None;
    let revision = |view: &ClusterView| Some((view.generation, view.keys_revision));
    while views.wait_for(|view| revision(view) != known).await.is_ok() {
        let current = revision(&views.get());
        let update = async {
            credentials::enforce(&secrets).await?;
            follow_command_key(&secrets).await?;
            replace_removed_url_key(&secrets.identity, &secrets.leader).await
        };
        match update.await {
            Ok(()) => known = current,
            Err(error) => tracing::debug!(%error, "failed to update client.toml, will retry"),
        }
        // Limit the rate of this loop, because each change of a user or role also increases the
        // revision number of the keys, and so wakes the loop.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn primary_url_key(leader: &ToLeader) -> Result<UrlKey> {
    let mut keys = leader.meta().url_keys().await?.into_iter();
    keys.find(|key| key.primary).context(keys::OTHER_SECRET)
}

/// Returns the forms of the old cluster secret if this start changes the secret. An old secret that
/// has merely stayed in the settings does not count, so that clients keep their keys.
fn replaced_secrets(identity: &ServerIdentity) -> Vec<Secret> {
    let is_changing = identity.server_file.lock().is_changing_secret;
    let old = identity.keys.given.old.iter();
    old.filter(|old| is_changing && **old != identity.keys.cluster)
        .cloned()
        .collect()
}

/// Gives each URL key that was derived from a `replaced` secret a value from the current secret.
/// All servers compute the same value, so they can run this at the same time.
async fn replace_derived_url_keys(
    identity: &ServerIdentity,
    leader: &ToLeader,
    replaced: &[Secret],
) -> Result<()> {
    let rotation = identity.keys.given.rotation.as_ref();
    let derivable = replaced
        .iter()
        .flat_map(|old| [url_key(old, None), url_key(old, rotation)]);
    let derivable = Vec::from_iter(derivable);
    if derivable.is_empty() {
        return Ok(());
    }
    for key in leader.meta().url_keys().await? {
        if derivable.iter().any(|old| old.expose() == key.secret) {
            let new = admin_api::keys::Rotation {
                kid: key.kid,
                secret_hex: domain::id::hex(url_key(&identity.keys.cluster, rotation).expose()),
                is_primary: Some(key.primary),
            };
            leader.admin().send(&ROTATE_URL_KEY, &new).await?;
            tracing::warn!(
                kid = new.kid,
                "replaced the URL key that was derived from the old secret; give its clients the \
                 new key, which is in client.toml"
            );
        }
    }
    Ok(())
}

/// Warns if the built-in key does not work, and puts it into the client file if another server has
/// replaced it.
async fn follow_command_key(secrets: &Secrets) -> Result<()> {
    let key = Row::read(&secrets.leader, CommandKey::path())
        .await?
        .value
        .secret;
    let registered = secrets.leader.admin().fetch(&ACCESS_KEYS).await?;
    let id = key.as_ref().map(command_key::id);
    let problem = id.and_then(|id| health::built_in_key_problem(&id, &registered));
    let working = key.filter(|_| problem.is_none());
    *secrets.warnings.built_in_key.lock() = problem;

    if let Some(key) = working
        && keys::read(&secrets.identity.data_dir, ACCESS_KEY)?.as_ref() != Some(&key)
    {
        secrets
            .identity
            .write_client_file(|file| file.access_secret = Some(key.expose_text()))?;
        keys::write(&secrets.identity.data_dir, ACCESS_KEY, &key)?;
    }
    Ok(())
}

async fn replace_removed_url_key(identity: &ServerIdentity, leader: &ToLeader) -> Result<()> {
    let file = ClientFile::parse(&identity.data_dir.read(&identity.data_dir.client_file())?)?;
    let keys = leader.meta().url_keys().await?;
    let secret = file.secret_bytes()?;
    if keys
        .iter()
        .any(|key| key.kid == file.kid && key.secret == secret)
    {
        return Ok(());
    }
    let key = keys
        .into_iter()
        .find(|key| key.primary)
        .context("there is no primary URL key")?;
    identity.write_client_file(|file| {
        file.secret = secret_text(&key.secret);
        file.kid = key.kid;
    })
}

/// Returns an enabled key of the account `admin`.
pub async fn admin_key(gateway: &GatewayConfig, leader: &ToLeader) -> Result<Option<AccessKey>> {
    let found = credentials(leader)
        .await?
        .into_iter()
        .find(|key| key.user == ADMIN);
    let region = gateway.s3_service.own_region().into();
    Ok(found.map(|key| AccessKey {
        id: key.id,
        secret: key.secret,
        region,
    }))
}

/// Returns whether the operator has yet to confirm having saved the cluster secret; see
/// [`confirm_secret`].
pub async fn is_secret_unconfirmed(identity: &ServerIdentity, leader: &ToLeader) -> Result<bool> {
    let row = Row::read(leader, SecretConfirmation::path()).await?;
    Ok(row.value == pending_confirmation(identity))
}

/// Records that the operator has a copy of the secret. Returns whether that is new.
pub async fn confirm_secret(identity: &ServerIdentity, leader: &ToLeader) -> Result<bool> {
    let mut row = Row::read(leader, SecretConfirmation::path()).await?;
    let is_new = row.value == pending_confirmation(identity);
    if is_new {
        row.value = SecretConfirmation::Confirmed;
        row.write(leader).await?;
        tracing::info!("a copy of the cluster secret was confirmed");
    }
    Ok(is_new)
}

/// Returns the text that any server has given to [`set_mark`] for this name.
pub async fn mark(leader: &ToLeader, name: &str) -> Result<Option<String>> {
    Ok(Row::read(leader, Mark::path(name)).await?.value.text)
}

/// Records that a one-time step is done. Does nothing if the step is already recorded. For example,
/// the name `public/BUCKET` says that the setting `BUCKET:public` was applied.
pub async fn set_mark(leader: &ToLeader, name: &str, text: &str) -> Result<()> {
    let mut row = Row::read(leader, Mark::path(name)).await?;
    if row.exists() {
        return Ok(());
    }
    row.value.text = Some(text.into());
    row.write(leader).await
}

/// Records the initial redundancy of a new store, unless this server's settings override the
/// store's redundancy.
async fn first_redundancy(secrets: &Secrets) -> Result<()> {
    let objects = secrets.process.config.objects.as_ref();
    if objects.is_some_and(|objects| objects.keep != policy::Redundancy::AsConfigured) {
        return Ok(());
    }
    let mut row = Row::read(&secrets.leader, Redundancy::path()).await?;
    if !row.exists() && is_new_store(&secrets.leader).await? {
        row.value = Redundancy::new(secrets.settings.first_redundancy);
        row.write(&secrets.leader).await?;
    }
    Ok(())
}

/// Switches compression on in a new store, and applies the setting of this server if it has one.
async fn compression(secrets: &Secrets) -> Result<()> {
    // A simulation can create a store of a low level, which this row would raise.
    if secrets.process.coordinator_config()?.group.level < COMPRESSION_LEVEL {
        return Ok(());
    }
    let mut row = Row::read(&secrets.leader, Compression::path()).await?;
    let store = if row.exists() {
        StoreCompression::Stored(row.value.mode.as_deref())
    } else if is_new_store(&secrets.leader).await? {
        StoreCompression::New
    } else {
        StoreCompression::Upgraded
    };

    match defaults::compression(store, secrets.gateway.compression) {
        CompressionAction::Keep => {}
        CompressionAction::Advise(mode) => tracing::warn!(
            "the settings ask for compression, but this store was created without it. To \
             switch it on, run `kvfs cluster compression {mode}`"
        ),
        CompressionAction::Set(mode) => {
            let before = row.value.mode.replace(mode.to_string());
            row.write(&secrets.leader).await?;
            if let Some(before) = before {
                tracing::warn!(
                    "the settings of this server have changed the compression of the store from \
                    `{before}` to `{mode}`"
                );
            }
        }
    }
    Ok(())
}

/// Returns whether the store is new, which means that it has no access key yet. So the defaults of
/// a new store must be recorded before its first key. Otherwise a start that is interrupted between
/// the two steps would never record them.
async fn is_new_store(leader: &ToLeader) -> Result<bool> {
    // Stores of the first release have buckets and no keys.
    Ok(!Row::read(leader, CommandKey::path()).await?.exists()
        && credentials(leader).await?.is_empty()
        && leader.meta().buckets(None, 1).await?.is_empty())
}

/// Stores how long new buckets keep replaced and deleted objects, if this server has that setting.
/// A server without the setting changes nothing, so it cannot switch the protection off by
/// accident.
async fn default_history(secrets: &Secrets) -> Result<()> {
    let Some(keep) = &secrets.gateway.default_history else {
        return Ok(());
    };
    let setting = DefaultHistory::new(keep.duration);
    let mut row = Row::read(&secrets.leader, DefaultHistory::path()).await?;
    if row.value == setting {
        return Ok(());
    }
    // Only a new store refuses to start with such a value. An existing one keeps serving.
    if let Err(why) = keep.check(None) {
        let warning = format!("the store keeps its earlier KVFS_DEFAULT_HISTORY, because {why}");
        tracing::warn!("{warning}");
        secrets.warnings.settings.lock().push(warning);
        return Ok(());
    }
    row.value = setting;
    row.write(&secrets.leader).await
}

/// Marks a generated cluster secret as unconfirmed, so that the operator is told to save a copy.
/// Does nothing if the operator has ever confirmed having a copy.
async fn mark_generated_secret(identity: &ServerIdentity, leader: &ToLeader) -> Result<()> {
    let mut row = Row::read(leader, SecretConfirmation::path()).await?;
    let pending = pending_confirmation(identity);
    let is_recorded = row.value == SecretConfirmation::Confirmed || row.value == pending;
    if identity.keys.given.origin == Origin::Settings || is_recorded {
        return Ok(());
    }
    row.value = pending;
    row.write(leader).await
}

/// Returns the row which says that this server's cluster secret is not confirmed.
fn pending_confirmation(identity: &ServerIdentity) -> SecretConfirmation {
    SecretConfirmation::Pending(BackupKey::derive(&identity.keys.cluster).id())
}

/// Returns the access key that local `kvfs` commands use, unless an operator has removed it.
async fn command_key(secrets: &Secrets, replaced: &[Secret]) -> Result<Option<String>> {
    let admin = secrets.leader.admin();
    // Read the keys before the row. The row is written before its key is registered, so in this
    // order every listed key already has its row.
    let registered = admin.fetch(&ACCESS_KEYS).await?;
    let mut row = Row::read(&secrets.leader, CommandKey::path()).await?;
    let has_root = secrets.settings.root.is_some();
    let random = has_root.then(|| Secret::generate(&*secrets.platform.entropy));
    let stored = keys::read(&secrets.identity.data_dir, ACCESS_KEY)?;
    let cluster_secrets = Vec::from_iter(secrets.identity.keys.all().cloned());
    let chosen = command_key::choose(&command_key::Facts {
        row: &row.value,
        registered: &registered,
        stored: stored.as_ref(),
        secrets: &cluster_secrets,
        replaced,
        rotation: secrets.identity.keys.given.rotation.as_ref(),
        random: random.as_ref(),
    });
    let Some(key) = chosen.secret.clone() else {
        return Ok(None);
    };
    if chosen.secret != row.value.secret {
        row.value = chosen.clone();
        row.write(&secrets.leader).await?;
    }

    if let Some(replaced) = chosen.replaces
        && let Some(old) = registered.iter().find(|key| key.id == replaced)
    {
        let new = NewAccessKey {
            id: command_key::id(&key),
            secret: key.expose_text(),
            user: ADMIN.into(),
        };
        admin.send(&PUT_ACCESS_KEY, &new).await?;
        if !old.is_enabled {
            let switch = AccessKeySwitch {
                id: new.id,
                enabled: false,
            };
            admin.query(&SWITCH_ACCESS_KEY, &switch).await?;
        }
        admin
            .query(&REMOVE_ACCESS_KEY, &WhichAccessKey::new(&replaced))
            .await?;
        tracing::warn!(
            replaced,
            "replaced the access key that was derived from the old secret; give its clients the \
             new key, which `kvfs keys env` prints"
        );
    }
    if stored.as_ref() != Some(&key) {
        keys::write(&secrets.identity.data_dir, ACCESS_KEY, &key)?;
    }
    add_first_key(&admin, &secrets.identity.data_dir, &key).await
}

/// Returns the enabled access keys of all accounts.
pub async fn credentials(leader: &ToLeader) -> Result<Vec<Credential>> {
    Ok(Query::credentials().send(&*leader.meta()).await?)
}
