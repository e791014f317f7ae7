//! A server whose settings disagree with its data directory, its disks or its cluster refuses to
//! start, and changes nothing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use admin_api::status::warning::WarningCode;
use anyhow::{Result, ensure};
use domain::ChunkId;
use harness::{Machine, RANDOM_SECRET, ROOT_USER, Servers, scenario};

use super::contents::{check, get, put, put_encrypted, warning};
use crate::files::copy_dir;

const SECRET: &str = "KVFS_CLUSTER_SECRET";

#[test]
fn misconfigured_start_changes_no_file() {
    scenario::run(&[], wrong_starts());
}

#[test]
#[ignore = "soak test"]
fn second_store_in_place_of_a_server_is_detected_soak() {
    scenario::run(&[], second_store());
}

#[test]
#[ignore = "soak test"]
fn duplicate_server_name_is_detected_soak() {
    scenario::run(&[], one_name());
}

#[test]
fn chosen_secret_and_outdated_root_password_are_handled() {
    scenario::run(&[], passwords());
}

/// Each mistake follows a crash, after which an ordinary start would repair files.
async fn wrong_starts() -> Result<()> {
    let mut servers = Servers::new(1, 2)?;
    let secret = servers.start_from_token().await?;
    let mut other = Servers::new(1, 3)?;
    other[0].set(SECRET, &secret).spawn()?;
    let own = &mut servers[0];
    put(own, 0..3).await?;
    own.kvfs(&["cluster", "secret", "--confirm"]).await?;
    put_encrypted(own, 3..6).await?;
    own.kill();

    let not_its_secret = "is not the secret of this store";
    refused(own, &[(SECRET, RANDOM_SECRET)], not_its_secret).await?;
    refused(
        own,
        &[
            (SECRET, &secret[1..]),
            ("KVFS_OLD_CLUSTER_SECRET", RANDOM_SECRET),
        ],
        not_its_secret,
    )
    .await?;
    refused(own, &[("KVFS_NAME", "b")], "KVFS_NAME cannot change it").await?;
    other.start().await?;
    refused(
        own,
        &[("KVFS_JOIN", &other.join_list())],
        "of another cluster",
    )
    .await?;
    other.stop().await?;
    let foreign = own.dir.join("foreign");
    std::fs::rename(&other[0].disks[2], &foreign)?;
    own.disks.push(foreign);
    refused(own, &[], "belongs to the cluster").await?;
    own.disks.pop();

    own.start().await?;
    check(own, 0..6).await?;
    own.stop().await?;
    own.lose_data_dir()?;
    refused(own, &[], "set KVFS_CLUSTER_SECRET").await?;
    refused(own, &[(SECRET, RANDOM_SECRET)], not_its_secret).await
}

/// The first server has no `--join`, and starts empty while the others are off.
async fn second_store() -> Result<()> {
    let mut servers = Servers::started(3, 1).await?;
    put(&servers[0], 0..5).await?;
    servers[0].stop().await?;
    servers[0].set("KVFS_JOIN", "").start().await?;
    servers[1]
        .until("the missing --join is named", |status| {
            warning(status, WarningCode::ServerSettings)
                .is_some_and(|text| text.contains("server a: it has no --join"))
        })
        .await?;
    servers.kill();
    servers[0].exchange()?;
    servers[0].start().await?;

    servers.spawn()?;
    check(&servers[1], 0..5).await?;
    let first = &mut servers[0];
    first
        .eventually("the second store ends", || async {
            ensure!(
                first.log().contains("would be a second store")
                    && first.probe("/healthz").await.is_err()
            );
            Ok(())
        })
        .await?;
    first.kill();
    refused(first, &[], "would be a second store").await
}

/// Neither a clone nor a new machine can take the name of a server, not even while that server is
/// off.
async fn one_name() -> Result<()> {
    let mut servers = Servers::started(2, 2).await?;
    put(&servers[0], 0..5).await?;
    servers[1].stop().await?;
    let mut clone = Machine::new(servers.home.path(), "clone", 2)?;
    clone.variables.clone_from(&servers[1].variables);
    copy_dir(&servers[1].dir, &clone.dir)?;
    servers.start().await?;

    let files = hashes(&clone.dir)?;
    clone.spawn()?;
    clone.until_unready("/readyz", "had it first").await?;
    servers[0]
        .until("the clone is named", |status| {
            warning(status, WarningCode::ServerConflict).is_some()
        })
        .await?;
    servers[1].kill();
    servers[0]
        .until("b is down", |status| {
            status
                .nodes
                .iter()
                .any(|node| node.health == domain::view::Health::Down)
        })
        .await?;
    servers.start().await?;
    ensure!(
        hashes(&clone.dir)? == files,
        "the clone has changed its files"
    );
    clone.kill();

    // A new machine gets a wrong secret, and then the name of another one.
    let new = servers.add("c", 1)?;
    new.set(SECRET, "not the secret of this cluster")
        .set("KVFS_NAME", "b")
        .spawn()?;
    new.until_unready("/readyz", SECRET).await?;
    new.stop().await?;
    new.set(SECRET, RANDOM_SECRET).spawn()?;
    new.until_unready("/readyz", "KVFS_NAME").await?;
    new.stop().await?;
    ensure!(
        hashes(&new.dir)?.is_empty(),
        "a server that has not joined has written files"
    );
    new.set("KVFS_NAME", "c").start().await?;
    new.kvfs(&["user", "list"]).await?;
    check(new, 0..5).await
}

/// Two stores with one chosen secret share no access key. An old root password stays invalid.
async fn passwords() -> Result<()> {
    let mut servers = Servers::new(2, 1)?;
    let mut other = Servers::new(1, 1)?;
    servers.set(SECRET, "changemechangeme");
    other.set(SECRET, "changemechangeme");
    tokio::try_join!(servers.start(), other.start())?;
    put(&servers[0], 0..1).await?;
    let key =
        |machine: &Machine| std::fs::read_to_string(machine.data_dir().join("secrets/access-key"));
    ensure!(key(&servers[0])? == key(&servers[1])?);
    ensure!(
        key(&servers[0])? != key(&other[0])?,
        "the access key is derived"
    );
    let warns = |text| {
        move |status: &admin_api::status::ClusterStatus| {
            status
                .warnings
                .iter()
                .any(|warning| warning.text.contains::<&str>(text))
        }
    };
    servers[0]
        .until("the secret is called weak", warns("easy to guess"))
        .await?;

    servers[0].stop().await?;
    servers[0]
        .set("KVFS_ROOT_PASSWORD", "a new password")
        .start()
        .await?;
    for keeps_data_dir in [true, false] {
        servers[1].stop().await?;
        if !keeps_data_dir {
            servers[1].lose_data_dir()?;
        }
        servers.start().await?;
        get(&servers[1].s3_with(ROOT_USER, "a new password"), 0).await?;
        ensure!(
            get(&servers[1].s3(), 0).await.is_err(),
            "the old password works"
        );
    }
    servers[0]
        .until(
            "the old password is named",
            warns("server b: its root key is ignored"),
        )
        .await
        .map(drop)
}

/// Starts a server with these variables. It must say `why` it refuses, and change no file.
async fn refused(machine: &mut Machine, variables: &[(&str, &str)], why: &str) -> Result<()> {
    let usual = machine.variables.clone();
    for (name, value) in variables {
        machine.set(name, value);
    }
    let before = hashes(&machine.dir)?;
    let output = machine.refused_start().await?;
    ensure!(output.contains(why), "expected {why:?} in: {output}");
    ensure!(
        hashes(&machine.dir)? == before,
        "files have changed: {output}"
    );
    machine.variables = usual;
    Ok(())
}

/// Returns the SHA-256 of each file below a directory.
fn hashes(dir: &Path) -> Result<BTreeMap<PathBuf, ChunkId>> {
    let mut all = BTreeMap::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            all.extend(hashes(&path)?);
        } else {
            all.insert(path.clone(), ChunkId::of(&std::fs::read(&path)?));
        }
    }
    Ok(all)
}
