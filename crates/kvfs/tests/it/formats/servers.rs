//! Golden stores of several `kvfs server`, in `tests/formats/servers`. A golden store was written
//! by an earlier release, and all later ones must open it.
//!
//! Each server has the directories `data` and `disk`. Since 0.5 it also has `disk2`, and the store
//! has stripes and a fork. Since 0.8 the store was rolled back to a backup, and still waits for
//! `kvfs cluster resume`. The TOML files have placeholders for paths and addresses, so that a copy
//! uses only the directories and ports of its own test.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin_api::endpoints::BACKUP_HISTORY;
use admin_api::repair::{DataState, Reason};
use admin_api::status::ClusterStatus;
use admin_api::status::warning::WarningCode;
use anyhow::{Context, Result, ensure};
use bootstrap::{RealDisk, SystemClock};
use bytes::Bytes;
use client::s3::S3Path;
use client::{ErrorCode, S3};
use domain::level::MINIMUM_LEVEL;
use futures_util::future::try_join_all;
use harness::{Machine, ROOT_PASSWORD, ROOT_USER, free_port};
use http::{HeaderMap, Method};
use platform::{Clock, Disk};
use serde_json::Value;
use tempfile::TempDir;

use super::write::remove_prepared_space;
use super::{STORES, copy};
use crate::support::{kvfs, noise};

/// The directory of these stores, below [`STORES`].
pub const DIRECTORY: &str = "servers";

/// The store of the release that has no `kvfs cluster recover`.
const FIRST: &str = "9fb3279";

/// The store of release 0.6, whose backups have level 16.
const OF_RELEASE_0_6: &str = "779b86b8";

/// The store of two servers with one disk each. Its last change of the membership has added a
/// learner, so the tables of its voter have the row that says when the voters last changed.
const WITH_LEARNER: &str = "learner";

/// The first store whose hold on deletes is stored with its cause.
const WITH_TYPED_HOLD: &str = "level-21";

/// The stores that were not rolled back. Most come from releases that cannot restore a backup into
/// running servers.
#[rustfmt::skip]
const WITHOUT_ROLLBACK: [&str; 9] = [
    FIRST, "1db3519", "358636b5", OF_RELEASE_0_6, "9ab94f0d", "level-16", "recovered",
    "succession", WITH_LEARNER,
];

/// The key of an object that the rollback has removed.
const ROLLED_BACK: &str = "rolled-back";

/// The cluster secret. It is a passphrase, so all stores after the first apply key stretching to
/// it.
const SECRET: &str = "the secret that a person has chosen for a golden store";

/// The file with the ids and secrets of the user's key and of the key of `kvfs keys env`.
const KEYS: &str = "keys.json";

const BUCKET: &str = "data";
const FORK: &str = "fork";
const SERVERS: [&str; 3] = ["a", "b", "c"];
const DISKS: [&str; 2] = ["disk", "disk2"];

/// The length of the object `striped`: the minimum for which `auto` writes stripes.
const STRIPED_BYTES: usize = (1 << 20) + 1;

const SSE: &str = "x-amz-server-side-encryption";

/// The key and the length of each object, and whether it has SSE-S3.
#[rustfmt::skip]
const OBJECTS: [(&str, usize, bool); 3] = [
    ("empty",     0,    false),
    ("plain",     5000, false),
    ("encrypted", 3000, true),
];

/// With `KVFS_GOLDEN=NAME`, writes a new store instead.
#[tokio::test]
async fn servers_start_with_their_old_command_line() -> Result<()> {
    if let Some(name) = std::env::var_os("KVFS_GOLDEN") {
        return write(&Path::new(STORES).join(DIRECTORY).join(name)).await;
    }
    for golden in stores()? {
        let mut store = Store::unpack(&golden)?;
        store.start().await?;
        store.check(&golden).await?;
    }
    Ok(())
}

/// The missing voter never says which level it knows, and the store must serve all the same.
#[tokio::test]
async fn servers_start_with_one_voter_missing() -> Result<()> {
    for golden in stores()? {
        if golden.ends_with(WITH_LEARNER) {
            continue;
        }
        let mut store = Store::unpack(&golden)?;
        store.machines.pop();
        store.start().await?;
        store.check_without_a_server(&golden).await?;
    }
    Ok(())
}

/// The restored metadata has the level of its backup, and a single voter.
#[tokio::test]
async fn old_backup_is_restored_while_a_server_is_down() -> Result<()> {
    let golden = Path::new(STORES).join(DIRECTORY).join(OF_RELEASE_0_6);
    let mut store = Store::unpack(&golden)?;
    store.machines.pop();
    store.recover_with(&["--lost", "c"]).await?;
    store.check_without_a_server(&golden).await
}

#[tokio::test]
async fn wrong_secret_is_refused() -> Result<()> {
    for golden in stores()? {
        let mut store = Store::unpack(&golden)?;
        for machine in &mut store.machines {
            let before = files(&machine.dir)?;
            machine.set("KVFS_CLUSTER_SECRET", "the secret of another store");
            let output = machine.refused_start().await?;
            ensure!(
                output.contains("is not the secret of this store"),
                "{output}"
            );
            ensure!(files(&machine.dir)? == before, "files have changed");
        }
    }
    Ok(())
}

#[tokio::test]
async fn disks_and_secret_are_enough_to_recover() -> Result<()> {
    for golden in stores()? {
        let mut store = Store::unpack(&golden)?;
        store.recover().await?;
        store.check(&golden).await?;
    }
    Ok(())
}

fn stores() -> Result<Vec<PathBuf>> {
    let dir = Path::new(STORES).join(DIRECTORY);
    for name in [FIRST, WITH_TYPED_HOLD] {
        ensure!(dir.join(name).exists(), "the store {name} is missing");
    }
    fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
}

/// Writes a store to the new directory `to`.
async fn write(to: &Path) -> Result<()> {
    ensure!(!to.exists(), "{to:?} exists, and must never change");
    let mut store = if to.ends_with(WITH_LEARNER) {
        Store::new(&SERVERS[..2], &DISKS[..1])?
    } else {
        Store::new(&SERVERS, &DISKS)?
    };
    store.start().await?;
    let first = &store.machines[0];
    put(first, "", 0, false).await?;
    for (key, length, is_encrypted) in OBJECTS {
        put(first, key, length, is_encrypted).await?;
    }
    if first.disks.len() > 1 {
        write_stripes_and_fork(first).await?;
    }
    let user = first
        .kvfs(&["user", "add", "ann", "--read", BUCKET])
        .await?;
    let env = first.kvfs(&["keys", "env"]).await?;
    let keys = serde_json::json!([
        [user["id"], user["secret"]],
        [env["AWS_ACCESS_KEY_ID"], env["AWS_SECRET_ACCESS_KEY"]],
    ]);
    until_backed_up(first).await?;

    // Recover the store once, so that it contains the metadata row `ancestors`, which only a
    // recovery adds.
    if !to.ends_with(FIRST) {
        store.recover().await?;
        until_backed_up(&store.machines[0]).await?;
    }
    if has_rollback(to) {
        store.roll_back().await?;
        until_backed_up(&store.machines[0]).await?;
    }
    try_join_all(store.machines.iter_mut().map(Machine::stop)).await?;

    for machine in &store.machines {
        for (placeholder, text) in store.placeholders() {
            replace_in_toml(machine, &text, &placeholder)?;
        }
        copy(&machine.data_dir(), &to.join(machine.name()).join("data"));
        for (disk, name) in machine.disks.iter().zip(DISKS) {
            copy(disk, &to.join(machine.name()).join(name));
        }
    }
    remove_prepared_space(to);
    Ok(fs::write(to.join(KEYS), format!("{keys:#}\n"))?)
}

async fn write_stripes_and_fork(machine: &Machine) -> Result<()> {
    machine
        .until("the store uses stripes", |status| {
            status.nodes.len() == 6 && status.data.state == DataState::Safe
        })
        .await?;
    put(machine, "striped", STRIPED_BYTES, false).await?;
    put(machine, "changed", 10, false).await?;
    machine.kvfs(&["bucket", "fork", BUCKET, FORK]).await?;
    put(machine, "changed", 20, false).await
}

fn has_rollback(golden: &Path) -> bool {
    !WITHOUT_ROLLBACK.iter().any(|name| golden.ends_with(name))
}

/// Waits until the disks have all earlier changes, and all copies.
async fn until_backed_up(machine: &Machine) -> Result<()> {
    let now = domain::timestamp::rfc3339(SystemClock::new().wall_ms());
    let has_all = || async {
        // Make a change, because an idle store does not send its log to the backup on the disks.
        put(machine, "pulse", 0, false).await?;
        let backups = machine.admin()?.fetch(&BACKUP_HISTORY).await?.on_nodes;
        let time = backups.and_then(|backups| backups.log_time);
        ensure!(time.as_ref() > Some(&now), "the log ends at {time:?}");
        Ok(())
    };
    machine
        .eventually("the disks have all changes", has_all)
        .await?;
    let complete = machine.until("all copies exist", |status| {
        // A store whose deletes are on hold never counts as safe.
        status.data.state == DataState::Safe || status.data.reason_codes == [Reason::OnHold]
    });
    complete.await.map(drop)
}

/// The machines of a store.
struct Store {
    machines: Vec<Machine>,
    home: TempDir,
}

impl Store {
    /// Creates empty machines. Their settings are those of the golden stores, and never change.
    fn new(servers: &[&str], disks: &[&str]) -> Result<Self> {
        let home = tempfile::tempdir()?;
        let address = || anyhow::Ok(format!("127.0.0.1:{}", free_port()?));
        let peers: Vec<_> = servers.iter().map(|_| address()).collect::<Result<_>>()?;
        let mut machines = Vec::new();
        for (&name, cluster_address) in servers.iter().zip(peers.clone()) {
            let dir = home.path().join(name);
            let disks: Vec<_> = disks.iter().map(|name| dir.join(name)).collect();
            disks.iter().try_for_each(fs::create_dir_all)?;
            let variables = [
                ("KVFS_NAME", name),
                ("KVFS_JOIN", &peers.join(",")),
                ("KVFS_CLUSTER_SECRET", SECRET),
                ("KVFS_ROOT_USER", ROOT_USER),
                ("KVFS_ROOT_PASSWORD", ROOT_PASSWORD),
            ];
            machines.push(Machine {
                disks,
                dir,
                address: address()?,
                cluster_address,
                binary: kvfs(home.path()).get_program().into(),
                process: None,
                network: None,
                variables: variables
                    .map(|(name, value)| (name.into(), value.into()))
                    .into(),
            });
        }
        if disks.len() > 1 {
            for machine in &mut machines {
                machine.set("KVFS_ALLOW_SHARED_DISK", "true");
            }
        }
        Ok(Self { machines, home })
    }

    fn unpack(golden: &Path) -> Result<Self> {
        println!("the store {}", golden.display());
        let disks = DISKS
            .into_iter()
            .filter(|name| golden.join("a").join(name).exists());
        let servers = SERVERS
            .into_iter()
            .filter(|name| golden.join(name).exists());
        let store = Self::new(&Vec::from_iter(servers), &Vec::from_iter(disks))?;
        for machine in &store.machines {
            let from = golden.join(machine.name());
            copy(&from.join("data"), &machine.data_dir());
            for (disk, name) in machine.disks.iter().zip(DISKS) {
                copy(&from.join(name), disk);
            }
            for (placeholder, text) in store.placeholders() {
                replace_in_toml(machine, &placeholder, &text)?;
            }
        }
        Ok(store)
    }

    /// Returns each placeholder with the text that it stands for.
    fn placeholders(&self) -> Vec<(String, String)> {
        let mut all = vec![("{home}".into(), self.home.path().display().to_string())];
        for machine in &self.machines {
            let name = machine.name();
            all.push((format!("{{{name}-s3}}"), machine.address.clone()));
            all.push((format!("{{{name}}}"), machine.cluster_address.clone()));
        }
        all
    }

    async fn start(&mut self) -> Result<()> {
        try_join_all(self.machines.iter_mut().map(Machine::start)).await?;
        Ok(())
    }

    /// Removes all data directories, and recovers without `--force`.
    async fn recover(&mut self) -> Result<()> {
        self.recover_with(&[]).await
    }

    async fn recover_with(&mut self, options: &[&str]) -> Result<()> {
        let machines = &mut self.machines;
        machines.iter_mut().try_for_each(Machine::lose_data_dir)?;
        machines.iter_mut().try_for_each(Machine::spawn)?;
        for machine in machines.iter() {
            machine
                .until_unready("/readyz", "`kvfs cluster recover`")
                .await?;
        }
        let done = machines[1]
            .kvfs(&[&["cluster", "recover"], options].concat())
            .await?;
        ensure!(
            done["recovered"] == true && done["plan"]["source"] == "backup",
            "{done}"
        );
        try_join_all(machines.iter_mut().map(Machine::until_ready)).await?;
        Ok(())
    }

    /// Makes a backup, writes an object, and rolls the running servers back to the backup.
    async fn roll_back(&mut self) -> Result<()> {
        let first = &self.machines[0];
        let key = first.kvfs(&["backup", "add", "other"]).await?;
        fs::write(first.dir.join("other.key"), key.to_string())?;
        let from = format!("http://{}", first.address);
        #[rustfmt::skip]
        let run = ["backup", "run", "other", "--key", "other.key", "--from", &from, "--once"];
        first.kvfs(&run).await?;
        put(first, ROLLED_BACK, 30, false).await?;
        // Since 0.10, a rollback records each key that it drops.
        first.kvfs(&["user", "add", "dropped"]).await?;

        let mut restore = tokio::process::Command::from(kvfs(&first.dir));
        restore
            .args(["cluster", "recover", "--from", "other", "--rollback"])
            .env("KVFS_CLUSTER_SECRET", SECRET);
        let output = restore.output().await?;
        ensure!(output.status.success(), "{output:?}");
        try_join_all(self.machines.iter_mut().map(Machine::until_ready)).await?;
        Ok(())
    }

    /// Checks the contents, and resumes a store that was rolled back.
    async fn check(&self, golden: &Path) -> Result<()> {
        self.check_contents(golden).await?;
        if has_rollback(golden) {
            check_rollback(&self.machines[0], golden).await?;
        }
        Ok(())
    }

    /// Checks the contents, and that the store has reached the minimum level. Stops a server.
    async fn check_without_a_server(&mut self, golden: &Path) -> Result<()> {
        self.check_contents(golden).await?;
        self.machines[0].kill();
        let level = recorded_level(&self.machines[0])?;
        ensure!(level >= MINIMUM_LEVEL, "the store has level {level}");
        Ok(())
    }

    /// Reads each object with each key at each server, and writes a new one.
    async fn check_contents(&self, golden: &Path) -> Result<()> {
        let mut keys: Vec<(String, String)> =
            serde_json::from_slice(&fs::read(golden.join(KEYS))?)?;
        keys.push((ROOT_USER.into(), ROOT_PASSWORD.into()));
        for machine in &self.machines {
            for (id, secret) in &keys {
                let s3 = machine.s3_with(id, secret);
                machine
                    .eventually(&format!("{id} reads"), || read_all(&s3))
                    .await?;
            }
            let list = || machine.kvfs(&["user", "list"]);
            let users: Value = machine.eventually("the users are listed", list).await?;
            ensure!(users.to_string().contains("\"ann\""), "{users}");
            put(machine, "new", 100, true).await?;
        }
        let first = &self.machines[0];
        if first.disks.len() > 1 {
            first
                .eventually("the fork is read", || check_stripes_and_fork(first))
                .await?;
        }
        if [FIRST, "1db3519"].iter().any(|name| golden.ends_with(name)) {
            let redundancy = self.machines[0].kvfs(&["cluster", "redundancy"]).await?;
            ensure!(redundancy["setting"] == "copies", "{redundancy}");
        }
        Ok(())
    }
}

/// Checks that the store still waits for the operator's choice after its rollback, and makes it.
async fn check_rollback(machine: &Machine, golden: &Path) -> Result<()> {
    let s3 = machine.s3();
    let found = s3.send_request(Method::GET, target(ROLLED_BACK), HeaderMap::new(), "");
    let error = found.await.err().context("the rollback was undone")?;
    ensure!(error.code() == Some(&ErrorCode::NoSuchKey), "{error}");

    let is_paused = |status: &ClusterStatus| {
        let mut codes = status.warnings.iter().map(|warning| warning.code);
        codes.any(|code| code == WarningCode::RulesPaused)
    };
    let status = machine.until("the rules are paused", is_paused).await?;
    let hold = status.hold().context("deletes are not on hold")?;
    ensure!(hold.cause.is_cluster_restore(), "{hold:?}");
    // The sentence of this hold does not say when it began.
    ensure!(
        hold.since_ms.is_some() || !golden.ends_with(WITH_TYPED_HOLD),
        "{hold:?}"
    );

    // Only a store that has the record of a rollback can keep that rollback.
    let keep = || machine.kvfs(&["cluster", "resume", "--keep-rollback"]);
    let resumed = machine.eventually("the store resumes", keep).await?;
    ensure!(resumed["rollback"] == "keep", "{resumed}");
    let works = machine.until("the pause and the hold have ended", |status| {
        !is_paused(status) && status.hold_deletes.is_none()
    });
    works.await.map(drop)
}

async fn check_stripes_and_fork(machine: &Machine) -> Result<()> {
    let redundancy = machine.kvfs(&["cluster", "redundancy"]).await?;
    ensure!(redundancy["setting"] == "auto", "{redundancy}");
    let counts = machine.kvfs(&["meta", "info"]).await?;
    ensure!(counts["stripes"].as_u64() > Some(0), "{counts}");

    let s3 = machine.s3();
    for (bucket, key, length) in [
        (BUCKET, "striped", STRIPED_BYTES),
        (FORK, "striped", STRIPED_BYTES),
        (BUCKET, "changed", 20),
        (FORK, "changed", 10),
    ] {
        let path = S3Path {
            bucket,
            ..target(key)
        };
        let (_, bytes) = s3
            .send_request(Method::GET, path, HeaderMap::new(), "")
            .await?;
        ensure!(bytes == content(length), "{bucket}/{key} has other bytes");
    }
    Ok(())
}

async fn read_all(s3: &S3) -> Result<()> {
    for (key, length, is_encrypted) in OBJECTS {
        let found = s3
            .send_request(Method::GET, target(key), HeaderMap::new(), "")
            .await;
        let (headers, bytes) = found.context(key)?;
        ensure!(bytes == content(length), "{key} has other bytes");
        ensure!(
            headers.contains_key(SSE) == is_encrypted,
            "{key}: {headers:?}"
        );
    }
    Ok(())
}

/// Writes an object. The empty key creates the bucket.
async fn put(machine: &Machine, key: &str, length: usize, is_encrypted: bool) -> Result<()> {
    let mut headers = HeaderMap::new();
    if is_encrypted {
        headers.insert(SSE, "AES256".parse()?);
    }
    let s3 = machine.s3();
    let put = || async {
        s3.send_request(Method::PUT, target(key), headers.clone(), content(length))
            .await?;
        Ok(())
    };
    machine.eventually("a put succeeds", put).await
}

fn target(key: &str) -> S3Path<'_> {
    S3Path {
        bucket: BUCKET,
        key: key.as_bytes(),
        query: &[],
    }
}

fn content(length: usize) -> Bytes {
    noise(length, length as u64).into()
}

fn replace_in_toml(machine: &Machine, from: &str, to: &str) -> Result<()> {
    for name in ["server.toml", "client.toml"] {
        let path = machine.data_dir().join(name);
        fs::write(&path, fs::read_to_string(&path)?.replace(from, to))?;
    }
    Ok(())
}

/// Returns the level that the metadata of a stopped server has recorded.
pub fn recorded_level(machine: &Machine) -> Result<u32> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let dir = machine.data_dir().join("meta");
    Ok(consensus::peek_newest(&dir, &disk, |tables| {
        meta::query::level(tables)
    })?)
}

/// Returns the path and the content of each file below a directory.
pub fn files(dir: &Path) -> Result<Vec<(PathBuf, Vec<u8>)>> {
    let mut all = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            all.extend(files(&path)?);
        } else {
            all.push((path.clone(), fs::read(path)?));
        }
    }
    all.sort();
    Ok(all)
}
