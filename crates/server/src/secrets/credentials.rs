//! Replaces the credentials in the client files of all servers. The principle is in
//! [`membership::credentials`].
//!
//! The request only records a rotation in the metadata. Each server that sees the record replaces
//! the keys of the store, unless another server has done so, and then restarts with its new admin
//! token. So neither the command nor any single server has to survive until the end.

use std::collections::BTreeMap;

use admin_api::AdminError;
use admin_api::endpoints::requests::{WhichAccessKey, WhichUrlKey};
use admin_api::endpoints::{
    ACCESS_KEYS, PUT_ACCESS_KEY, REMOVE_ACCESS_KEY, REMOVE_URL_KEY, ROTATE_URL_KEY, URL_KEYS,
};
use admin_api::keys::NewAccessKey;
use admin_api::keys::credentials::Rotated;
use anyhow::{Result, bail, ensure};
use bootstrap::Secret;
use iam::ADMIN;
use membership::command_key;
use membership::credentials::{self, Rotation};
use membership::rows::{CommandKey, RotationRecord};
use membership::secret::fingerprint;

use crate::data_dir::ACCESS_KEY;
use crate::identity::{ServerIdentity, keys};
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::peers::rows::Row;
use crate::secrets::Secrets;

/// Records a new rotation. The caller must have verified the proof of the cluster secret.
pub async fn rotate(secrets: &Secrets) -> Result<Rotated, AdminError> {
    let responses = secrets.network.gossiper.round().await;
    let others = secrets.network.gossiper.report.lock().expects.clone();
    let mut reports = secrets.network.reports_of(&responses);
    reports.retain(|name, _| *name == secrets.identity.name || others.contains(name));
    let absent = others.iter().filter(|name| !reports.contains_key(*name));
    let mut rotated = Rotated {
        servers: reports.keys().cloned().collect(),
        absent_servers: absent.cloned().collect(),
        ..Rotated::default()
    };
    let mut tokens = Vec::new();
    for (name, report) in reports {
        if let Some(token) = report.token_setting {
            rotated.servers_with_token_setting.push(name);
            tokens.push(token);
        }
    }

    let recorded = record(secrets, &tokens, rotated).await;
    recorded.map_err(|error| AdminError::Unavailable(format!("{error:#}")))
}

/// Returns the time of the rotation whose credentials each ready server uses.
pub fn progress(network: &Network) -> BTreeMap<String, u64> {
    let reports = network.reports().into_iter();
    reports
        .filter(|(_, report)| report.unready.is_none())
        .filter_map(|(name, report)| Some((name, report.rotation_ms?)))
        .collect()
}

/// Tells the other servers about the admin token in this server's settings, so that a rotation can
/// revoke it. Warns if one already has. Call this once, at the start.
pub fn report_setting(secrets: &Secrets) {
    let Some(token) = &secrets.process.config.secrets.admin_token else {
        return;
    };
    secrets.network.gossiper.report.lock().token_setting = Some(fingerprint(token));
    if *token != secrets.identity.keys.admin {
        let warning = "KVFS_ADMIN_TOKEN is ignored, because `kvfs cluster rotate-credentials` has \
            revoked its value; remove the setting, or give it a new value";
        tracing::warn!("{warning}");
        secrets.warnings.settings.lock().push(warning.into());
    }
}

/// Brings the metadata and this server up to the newest rotation that either of them knows. Returns
/// successfully only if neither accepts older credentials. If this server has started with an older
/// admin token, it restarts instead.
pub async fn enforce(secrets: &Secrets) -> Result<()> {
    let own = secrets.identity.keys.given.rotation.as_ref();
    let recorded = Row::read(&secrets.leader, RotationRecord::path())
        .await?
        .value;
    let Some(newest) = own.max(recorded.rotation.as_ref()) else {
        return Ok(());
    };
    if recorded.rotation.as_ref() != Some(newest) || !recorded.is_applied {
        replace_keys(&secrets.identity, &secrets.leader, newest).await?;
        mark_applied(&secrets.leader, newest).await?;
    }

    if own != Some(newest) {
        let path = secrets.identity.data_dir.secrets().join(credentials::FILE);
        secrets
            .identity
            .data_dir
            .write(&path, &serde_json::to_vec(newest)?)?;
        tracing::warn!("the credentials were rotated; starting again with the new admin token");
        secrets.process.restart.cancel();
        std::future::pending::<()>().await;
    }
    Ok(())
}

async fn record(secrets: &Secrets, tokens: &[String], mut rotated: Rotated) -> Result<Rotated> {
    let url_keys = secrets.leader.admin().fetch(&URL_KEYS).await?.kids;
    rotated.revoked_url_keys = url_keys.into_iter().map(|key| key.kid).collect();
    let key = Row::read(&secrets.leader, CommandKey::path())
        .await?
        .value
        .secret;
    rotated.revoked_access_key = key.as_ref().map(command_key::id);

    let mut row = Row::read(&secrets.leader, RotationRecord::path()).await?;
    let own = secrets.identity.keys.given.rotation.as_ref();
    let previous = own.max(row.value.rotation.as_ref());
    let salt = Secret::generate(&*secrets.platform.entropy);
    let rotation = Rotation::after(previous, secrets.platform.clock.wall_ms(), &salt, tokens);
    rotated.time_ms = rotation.time_ms;
    row.value = RotationRecord {
        rotation: Some(rotation),
        is_applied: false,
    };
    row.write(&secrets.leader).await?;
    Ok(rotated)
}

/// Registers the keys of a rotation, and removes the earlier ones. It can be repeated, and several
/// servers can run it at the same time.
async fn replace_keys(
    identity: &ServerIdentity,
    leader: &ToLeader,
    rotation: &Rotation,
) -> Result<()> {
    // Nothing must ever be encrypted with a wrong secret.
    let readable = leader.meta().url_keys().await?;
    ensure!(readable.iter().any(|key| key.primary), keys::OTHER_SECRET);
    let admin = leader.admin();

    // Remove all other URL keys, because the client file of a server can have any of them.
    let (kid, secret) = rotation.url_key(&identity.keys.cluster);
    let url_keys = admin.fetch(&URL_KEYS).await?.kids;
    if !url_keys.iter().any(|key| key.kid == kid && key.is_primary) {
        let new = admin_api::keys::Rotation {
            kid: kid.clone(),
            secret_hex: domain::id::hex(secret.expose()),
            is_primary: Some(true),
        };
        admin.send(&ROTATE_URL_KEY, &new).await?;
    }
    for key in url_keys {
        if key.kid != kid {
            let which = WhichUrlKey { kid: key.kid };
            admin.query(&REMOVE_URL_KEY, &which).await?;
        }
    }

    let secret = rotation.access_key(&identity.keys.cluster);
    let id = command_key::id(&secret);
    let registered = admin.fetch(&ACCESS_KEYS).await?;
    if !command_key::is_enabled(&id, &registered) {
        let new = NewAccessKey {
            id: id.clone(),
            secret: secret.expose_text(),
            user: ADMIN.into(),
        };
        admin.send(&PUT_ACCESS_KEY, &new).await?;
    }
    // Remove the old key before its row changes, so that an interruption cannot lose track of it.
    let old = Row::read(leader, CommandKey::path()).await?.value;
    let stored = keys::read(&identity.data_dir, ACCESS_KEY)?;
    let old_secrets = old.secret.iter().chain(&stored);
    let mut old_ids = Vec::from_iter(old_secrets.map(command_key::id));
    old_ids.extend(old.replaces);
    for key in registered {
        if key.id != id && old_ids.contains(&key.id) {
            let which = WhichAccessKey::new(&key.id);
            admin.query(&REMOVE_ACCESS_KEY, &which).await?;
        }
    }

    let mut row = Row::read(leader, CommandKey::path()).await?;
    let new = CommandKey {
        secret: Some(secret),
        replaces: None,
    };
    if row.value != new {
        row.value = new;
        row.write(leader).await?;
    }
    Ok(())
}

async fn mark_applied(leader: &ToLeader, rotation: &Rotation) -> Result<()> {
    let mut row = Row::read(leader, RotationRecord::path()).await?;
    if row.value.rotation.as_ref() > Some(rotation) {
        // This server may just have replaced the keys of the newer rotation with older ones.
        row.value.is_applied = false;
        row.write(leader).await?;
        bail!("another rotation of the credentials has begun");
    }

    let applied = RotationRecord {
        rotation: Some(rotation.clone()),
        is_applied: true,
    };
    if row.value != applied {
        row.value = applied;
        row.write(leader).await?;
    }
    Ok(())
}
