//! Each procedure of the manual, followed by the loss of all data directories.

use std::ops::Range;

use admin_api::endpoints::{BACKUP_HISTORY, STATUS};
use admin_api::status::warning::WarningCode;
use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use harness::report::number;
use harness::{Machine, RANDOM_SECRET, Servers, Stopwatch, scenario};

use super::contents::{
    self, BUCKET, METADATA_BYTES, check, lose_data_dirs, printed_command, put, put_and_back_up,
    put_encrypted, recover, warning,
};

/// The size of a cluster.
#[derive(Clone, Copy)]
pub struct Shape {
    servers: usize,
    disks: usize,
}

pub const ONE: Shape = Shape {
    servers: 1,
    disks: 3,
};
pub const THREE: Shape = Shape {
    servers: 3,
    disks: 2,
};
/// With six servers, none has all parts of a metadata backup.
pub const SIX: Shape = Shape {
    servers: 6,
    disks: 1,
};

/// A procedure that changes a secret, a key, a disk or a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Procedure {
    None,
    ChangeSecret,
    /// Adds a master key, and also confirms that the operator has saved the cluster secret.
    MasterKey,
    RotateKeys,
    ReplaceDisk,
    AddAndDrainDisk,
    ReplaceServer,
    AddAndRemoveServer,
}

/// Enough objects for more than 1 MiB of metadata. Below that size, the full backup is repeated
/// anyway, which would hide an outdated backup.
const PLAIN: Range<usize> = 0..(1 << 20) / METADATA_BYTES + 1;
const LATE: usize = PLAIN.end;
const ENCRYPTED: Range<usize> = 1000..1003;

#[test]
#[ignore = "soak test"]
fn store_is_recovered_after_each_procedure_soak() {
    scenario::run(&[], all());
}

#[test]
fn single_server_is_recovered_from_its_disks() {
    scenario::run(&[], cell(ONE, Procedure::None));
}

#[test]
fn three_servers_are_recovered_after_a_secret_change() {
    scenario::run(&[], cell(THREE, Procedure::ChangeSecret));
}

/// Runs the whole table.
async fn all() -> Result<()> {
    use Procedure::*;
    let column = async |shape: Shape| {
        for procedure in [
            None,
            ChangeSecret,
            MasterKey,
            RotateKeys,
            ReplaceDisk,
            AddAndDrainDisk,
            ReplaceServer,
            AddAndRemoveServer,
        ] {
            // A single server cannot be replaced, because no other server has its data.
            if shape.servers > 1 || procedure != ReplaceServer {
                cell(shape, procedure)
                    .await
                    .with_context(|| format!("{} servers, {procedure:?}", shape.servers))?;
            }
        }
        Ok(())
    };
    join_all([ONE, THREE, SIX].map(column))
        .await
        .into_iter()
        .collect()
}

/// Runs a procedure, loses all data directories, and recovers with the cluster secret. If the
/// operator never confirmed that the secret was saved, also recovers without it.
async fn cell(shape: Shape, procedure: Procedure) -> Result<()> {
    let mut servers = Servers::new(shape.servers, shape.disks)?;
    let mut secret = servers.start_from_token().await?;
    put(&servers[0], PLAIN).await?;
    if shape.servers == 1 {
        create_key_in_a_start(&mut servers[0]).await?;
    }
    put_encrypted(&servers[0], ENCRYPTED).await?;
    let user = servers[0]
        .kvfs(&["user", "add", "ann", "--read", BUCKET])
        .await?;
    let [id, key] = ["id", "secret"].map(|field| user[field].as_str().unwrap_or_default());
    until_replaced(&servers[0]).await?;

    follow(procedure, &mut servers, &mut secret).await?;
    let begun = Stopwatch::start();
    put_and_back_up(&servers[0], LATE).await?;
    let lag = begun.elapsed();
    let admin = servers[0].admin()?;
    let backups = admin
        .fetch(&BACKUP_HISTORY)
        .await?
        .on_nodes
        .context("no backups")?
        .history;
    let is_kept = matches!(procedure, Procedure::ChangeSecret | Procedure::MasterKey);
    ensure!(
        backups.iter().all(|backup| backup.encrypted == is_kept),
        "wrong encryption: {backups:?}"
    );
    ensure!(
        backups.iter().all(|backup| backup.size_bytes > 1 << 20),
        "a backup is outdated: {backups:?}"
    );

    servers.set("KVFS_CLUSTER_SECRET", &secret);
    lose_data_dirs(&mut servers).await?;
    let begun = Stopwatch::start();
    let last = servers.len() - 1;
    recover(&servers[last], &[]).await?;
    let took = begun.elapsed();
    servers.start().await?;
    check(&servers[last], 0..LATE + 1).await?;
    check(&servers[0], ENCRYPTED).await?;
    contents::get(&servers[0].s3_with(id, key), 1).await?;
    servers[last].kvfs(&["user", "list"]).await?;
    servers.until_safe().await?;

    if !is_kept {
        without_the_secret(&mut servers, &secret).await?;
        ensure!(
            contents::get(&servers[0].s3_with(id, key), 1)
                .await
                .is_err()
        );
    }
    number(
        &format!("{}×{}, {procedure:?}", shape.servers, shape.disks),
        format!("on the disks after {lag:.1?}, recovered in {took:.1?}"),
    );
    Ok(())
}

/// Gives a single server its first KMS key in the only way that leaves its secret unconfirmed.
async fn create_key_in_a_start(machine: &mut Machine) -> Result<()> {
    let usual = machine.variables.clone();
    machine.stop().await?;
    machine.set("KVFS_ENCRYPT_NEW_BUCKETS", "true");
    machine.set("KVFS_BUCKETS", "encrypted").start().await?;
    machine.variables = usual;
    Ok(())
}

async fn without_the_secret(servers: &mut Servers, lost: &str) -> Result<()> {
    put_and_back_up(&servers[0], LATE + 1).await?;
    // Several servers need a common secret, so they get a new one.
    servers.set(
        "KVFS_CLUSTER_SECRET",
        if servers.len() > 1 { RANDOM_SECRET } else { "" },
    );
    if servers.len() == 1 {
        servers.set("KVFS_JOIN", "");
    }
    lose_data_dirs(servers).await?;
    contents::blocker(&servers[0], "does not decrypt all keys").await?;
    recover(&servers[0], &["--force"]).await?;
    servers.start().await?;
    let first = &servers[0];
    check(first, 0..LATE + 2).await?;
    ensure!(contents::get(&first.s3(), ENCRYPTED.start).await.is_err());
    ensure!(warning(&first.admin()?.fetch(&STATUS).await?, WarningCode::KeyLost).is_some());
    put_encrypted(first, ENCRYPTED.end..ENCRYPTED.end + 1).await?;

    // The secret is found again.
    servers.stop().await?;
    servers.set("KVFS_OLD_CLUSTER_SECRET", lost);
    servers.start().await?;
    check(&servers[0], ENCRYPTED.start..ENCRYPTED.end + 1).await
}

async fn follow(procedure: Procedure, servers: &mut Servers, secret: &mut String) -> Result<()> {
    let last = servers.len() - 1;
    match procedure {
        Procedure::None => {}
        Procedure::ChangeSecret => {
            servers.stop().await?;
            servers.set("KVFS_OLD_CLUSTER_SECRET", secret);
            *secret = "a secret that a person has chosen".into();
            servers.set("KVFS_CLUSTER_SECRET", secret);
            servers.start().await?;
            until_replaced(&servers[0]).await?;
            servers.set("KVFS_OLD_CLUSTER_SECRET", "");
        }
        Procedure::MasterKey => {
            let status = servers[last].admin()?.fetch(&STATUS).await?;
            let advice = warning(&status, WarningCode::SecretUnconfirmed).context("no warning")?;
            let (first_step, _) = advice.split_once("(2)").context("no second step")?;
            // Only the server that has generated the secret keeps it in its data directory.
            servers[0].kvfs(&printed_command(first_step)?).await?;
            servers[0].kvfs(&printed_command(advice)?).await?;

            let file = servers.home.path().join("master.key");
            std::fs::write(&file, RANDOM_SECRET)?;
            servers.stop().await?;
            servers.set("KVFS_MASTER_KEY_FILE", &file.display().to_string());
            servers.start().await?;
            let before = until_replaced(&servers[0]).await?;
            servers[0]
                .kvfs(&["kms", "rewrap", "--root", "file"])
                .await?;
            until_replaced(&servers[0]).await?;
            // Earlier backups would open without the master key.
            let history = servers[0]
                .admin()?
                .fetch(&BACKUP_HISTORY)
                .await?
                .on_nodes
                .context("no backups")?;
            ensure!(
                history.history.iter().all(|backup| backup.index > before),
                "{history:?}"
            );
        }
        Procedure::RotateKeys => {
            servers[0].kvfs(&["kms", "rotate", "default"]).await?;
            servers[0]
                .kvfs(&["urlkey", "rotate", "--kid", "v2"])
                .await?;
            servers[0].kvfs(&["keys", "create", "admin"]).await?;
            put_encrypted(&servers[0], ENCRYPTED.start..ENCRYPTED.start + 1).await?;
        }
        Procedure::ReplaceDisk => {
            servers.until_safe().await?;
            servers[last].stop().await?;
            super::rolls::empty(&servers[last].disks[0])?;
            super::rolls::replace(&mut servers[last]).await?;
        }
        Procedure::AddAndDrainDisk => {
            let machine = &mut servers[last];
            machine.stop().await?;
            std::fs::create_dir(machine.dir.join("new"))?;
            machine.disks.push(machine.dir.join("new"));
            machine.start().await?;
            let address = format!("1.{}.kvfs:9002", machine.name());
            machine.kvfs(&["node", "drain", &address]).await?;
            let remove = ["node", "remove", &address];
            machine
                .eventually("the disk is removed", || async {
                    // Without garbage collection, the chunks of replaced backups would stay on the
                    // disk for an hour.
                    if machine.admin()?.fetch(&STATUS).await?.data.misplaced == 0 {
                        machine.kvfs(&["gc", "--apply"]).await?;
                    }
                    machine.kvfs(&remove).await
                })
                .await?;
        }
        Procedure::ReplaceServer => {
            servers.until_safe().await?;
            servers[last].exchange()?;
            super::rolls::replace(&mut servers[last]).await?;
        }
        Procedure::AddAndRemoveServer => {
            servers
                .add("new", 3)?
                .set("KVFS_CLUSTER_SECRET", secret)
                .start()
                .await?;
            servers[last + 1]
                .kvfs(&["cluster", "remove", &servers[last].name()])
                .await?;
            servers.remove(last);
        }
    }
    Ok(())
}

/// Waits until the backups have the current keys. Returns the log index.
async fn until_replaced(machine: &Machine) -> Result<u64> {
    let status = machine.until("the backups are replaced", |status| {
        let codes = [WarningCode::BackupOutdated, WarningCode::RestoreFails];
        codes.iter().all(|code| warning(status, *code).is_none())
    });
    Ok(status.await?.consensus.applied)
}
