//! Upgraded servers work among those of the last release, and the secrets and keys that release 0.3
//! has stored are migrated.

use std::cell::Cell;
use std::ops::Range;
use std::path::Path;

use admin_api::status::warning::WarningCode;
use anyhow::{Context, Result, ensure};
use client::s3::S3Path;
use client::{NativeError, S3};
use harness::report::number;
use harness::{Machine, Servers, scenario};
use http::{HeaderMap, Method};

use super::contents::{
    BUCKET, blocker, check, get, lose_data_dirs, put, put_and_back_up, put_encrypted, recover,
    warning,
};
use super::rolls::replace;
use crate::releases::{LAST_RELEASE, RELEASE_0_3, Release};
use crate::s3_load::retry::Gateways;

const SECRET: &str = "KVFS_CLUSTER_SECRET";
const FIRST_TEXT: &str = "the first secret that a person has chosen";
const SECOND_TEXT: &str = "the second secret that a person has chosen";

/// The `kvfs.fingerprint` of a new store whose secret is [`SECOND_TEXT`], after key stretching.
const STRETCHED_FINGERPRINT: &str = "999409ed812f5ec8";

const PLAIN: Range<usize> = 0..20;
const ENCRYPTED: Range<usize> = PLAIN.end..25;
const ALL: Range<usize> = 0..ENCRYPTED.end;
const AFTER_UPGRADE: Range<usize> = 30..35;

#[test]
#[ignore = "soak test"]
fn upgraded_servers_can_be_recovered_soak() {
    scenario::run(&[RELEASE_0_3.need()], changed_secret());
}

#[test]
#[ignore = "soak test"]
fn new_servers_become_ready_among_old_ones_soak() {
    scenario::run(&[LAST_RELEASE.need()], old_peers());
}

#[test]
#[ignore = "soak test"]
fn upgraded_server_survives_losing_its_generated_secret_soak() {
    scenario::run(&[RELEASE_0_3.need()], generated_secret());
}

/// Upgrades three servers, changes their secret, and recovers them.
async fn changed_secret() -> Result<()> {
    let mut servers = old_store(RELEASE_0_3, 3, FIRST_TEXT).await?;
    let derived = command_key(&servers[0]).await?;

    upgrade(&mut servers).await?;
    put(&servers[0], AFTER_UPGRADE).await?;
    servers[0]
        .eventually("the derived key still works", || get(&derived, 1))
        .await?;

    change_secret(&mut servers).await?;
    check_keys(&servers[0], &derived).await?;

    servers.stop().await?;
    lose_data_dirs(&mut servers).await?;
    recover(&servers[2], &[]).await?;
    servers.start().await?;
    check(&servers[1], ALL).await?;
    check(&servers[1], AFTER_UPGRADE).await?;
    check_keys(&servers[0], &derived).await
}

/// New servers become ready while two of the three voters are old.
async fn old_peers() -> Result<()> {
    let mut servers = old_store(LAST_RELEASE, 3, FIRST_TEXT).await?;
    servers[2].stop().await?;
    servers[2].binary = harness::binary()?;
    servers[2].start().await.context("an upgraded server")?;

    servers.kill();
    servers.start().await.context("a cold start")?;
    check(&servers[2], ALL).await?;

    servers.until_safe().await?;
    servers[2].exchange()?;
    replace(&mut servers[2])
        .await
        .context("an exchanged machine")?;
    check(&servers[2], ALL).await?;

    // This server knows only the addresses of old servers.
    let old_ones = format!(
        "{},{}",
        servers[0].cluster_address, servers[1].cluster_address
    );
    let joiner = servers.add("d", 1)?.set("KVFS_JOIN", &old_ones);
    joiner.start().await.context("a new server")?;
    check(joiner, ALL).await?;

    servers.kill();
    let peer = servers[0].cluster_address.clone();
    let early = servers.add("e", 1)?.set("KVFS_JOIN", &old_ones);
    early.spawn()?;
    early.until_unready("/readyz", &peer).await?;
    servers
        .start()
        .await
        .context("a new server that starts before its peers")?;
    check(&servers[4], ALL).await
}

/// After one start of this version, the plain objects survive the loss of a generated secret.
async fn generated_secret() -> Result<()> {
    let mut servers = old_store(RELEASE_0_3, 1, "").await?;
    upgrade(&mut servers).await?;
    servers.stop().await?;

    lose_data_dirs(&mut servers).await?;
    blocker(&servers[0], "does not decrypt all keys").await?;
    let plan = recover(&servers[0], &["--force"]).await?;
    number("objects in the recovered metadata", &plan["objects"]);
    servers.start().await?;
    check(&servers[0], PLAIN).await?;
    let encrypted = get(&servers[0].s3(), ENCRYPTED.start).await;
    ensure!(
        encrypted.is_err(),
        "an encrypted object opens without the secret"
    );
    Ok(())
}

/// Starts and fills a store with three disks in all. Without a `secret`, it generates one.
async fn old_store(release: Release, count: usize, secret: &str) -> Result<Servers> {
    let mut servers = Servers::new(count, 3 / count)?;
    for machine in servers.iter_mut() {
        machine.binary = release.binary()?;
    }
    servers.set(SECRET, secret);
    servers.start().await?;
    put(&servers[0], PLAIN).await?;
    put_encrypted(&servers[0], ENCRYPTED).await?;
    // The new version must find backups of the old one.
    put_and_back_up(&servers[0], ALL.end).await?;
    servers.until_safe().await?;
    Ok(servers)
}

/// Stops all servers, and starts them with this version.
async fn upgrade(servers: &mut Servers) -> Result<()> {
    servers.stop().await?;
    for machine in servers.iter_mut() {
        machine.binary = harness::binary()?;
    }
    servers.start().await
}

/// Follows the manual. The new secret must be stretched.
async fn change_secret(servers: &mut Servers) -> Result<()> {
    for machine in servers.iter() {
        let path = machine.data_dir().join("server.toml");
        until_contains(machine, &path, "can_stretch = true").await?;
    }
    servers.stop().await?;
    servers.set(SECRET, SECOND_TEXT);
    servers.set("KVFS_OLD_CLUSTER_SECRET", FIRST_TEXT);
    servers.start().await?;
    let tested = servers[0].until("a restore was rehearsed", |status| {
        status.restore_test_age_seconds.is_some()
            && warning(status, WarningCode::BackupOutdated).is_none()
    });
    tested.await?;
    servers.set("KVFS_OLD_CLUSTER_SECRET", "");

    for machine in servers.iter() {
        let path = machine.disks[0].join("kvfs.fingerprint");
        until_contains(machine, &path, STRETCHED_FINGERPRINT).await?;
    }
    Ok(())
}

async fn until_contains(machine: &Machine, path: &Path, text: &str) -> Result<()> {
    let contains = || async {
        let found = std::fs::read_to_string(path)?;
        ensure!(found.contains(text), "{found}");
        Ok(())
    };
    machine
        .eventually(&format!("{path:?} contains {text:?}"), contains)
        .await
}

/// Returns a client with the key of `kvfs keys env`.
pub(super) async fn command_key(machine: &Machine) -> Result<S3> {
    let env = machine.kvfs(&["keys", "env"]).await?;
    let field = |name: &str| env[name].as_str().context("the key lacks a field");
    Ok(machine.s3_with(field("AWS_ACCESS_KEY_ID")?, field("AWS_SECRET_ACCESS_KEY")?))
}

/// Waits until the key of `kvfs keys env` works, and the `derived` one is refused.
async fn check_keys(machine: &Machine, derived: &S3) -> Result<()> {
    let is_replaced = || async {
        get(&command_key(machine).await?, 1).await?;
        let error = get(derived, 1).await.err().context("it still works")?;
        match error.downcast_ref() {
            Some(NativeError::Refused { status, .. }) if *status == 403 => Ok(()),
            _ => Err(error),
        }
    };
    machine
        .eventually("the derived key is replaced", is_replaced)
        .await
}

/// Writes and reads objects with the retries of an SDK. Returns their keys.
pub(super) async fn work(
    gateways: &Gateways,
    writer: usize,
    is_over: &Cell<bool>,
) -> Result<Vec<String>> {
    let mut keys = Vec::new();
    while !is_over.get() {
        let key = format!("load/{writer}/{}", keys.len());
        send(gateways, Method::PUT, &key, &content(&key)).await?;
        keys.push(key);
        read(gateways, &keys[keys.len() / 2]).await?;
    }
    Ok(keys)
}

pub(super) async fn read(gateways: &Gateways, key: &str) -> Result<()> {
    let found = send(gateways, Method::GET, key, "").await?;
    ensure!(found == content(key), "{key} has other bytes");
    Ok(())
}

async fn send(gateways: &Gateways, method: Method, key: &str, body: &str) -> Result<bytes::Bytes> {
    let target = S3Path {
        bucket: BUCKET,
        key: key.as_bytes(),
        query: &[],
    };
    let sent = gateways.retry(|s3| {
        let method = method.clone();
        async move {
            Ok(s3
                .send_request(method, target, HeaderMap::new(), body.to_owned())
                .await?
                .1)
        }
    });
    sent.await.with_context(|| format!("{method} {key}"))
}

/// Every tenth object is too large for the connection that small chunks share, so both protocols of
/// the data nodes are used.
fn content(key: &str) -> String {
    key.repeat(if key.ends_with('0') { 20_000 } else { 100 })
}
