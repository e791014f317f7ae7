//! Commands that read and write metadata backups, or work on the directory of a stopped
//! coordinator.

use std::fs::{File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin_api::AdminError;
use anyhow::{Context, Result};
use bootstrap::{RealDisk, SystemClock, SystemEntropy, os, temporary};
use consensus::snapshot::{Block, Reader, SnapshotError, StateHash, Summary};
use domain::id::hex;
use domain::member::server_of;
use domain::timestamp;
use objects::encryption::MasterKeys;
use platform::{Clock, Disk};
use recovery::stopped::StoppedHost;
use serde_json::json;

use crate::confirmation::{Ask, Loss};
use crate::output::human;
use crate::output::progress::Progress;
use crate::recovery::encrypted_backup::{DecryptingReader, Writer};
use crate::recovery::stopped;
use crate::secrets::read_master_keys;
use crate::session::Session;

/// Number of bytes that are read at once.
const READ_BYTES: usize = 1 << 20;

/// Writes a backup of a running cluster to `file`. An existing file is replaced only when the
/// backup is complete, verified and synced.
pub async fn backup(
    session: &mut Session<'_>,
    file: Option<PathBuf>,
    key_file: Option<&Path>,
) -> Result<()> {
    let keys = key_file.map(read_master_keys).transpose()?;
    if let Some(keys) = &keys {
        keys.check_first().map_err(anyhow::Error::msg)?;
    }
    let now = timestamp::stamp(SystemClock::new().wall_ms());
    let file = file.unwrap_or_else(|| format!("kvfs-meta-snapshot-{now}.kvfs").into());
    let mut stream = session.admin()?.backup().await?;
    let truncation_message = "the coordinator ended the backup early: run the command again, and \
        see the coordinator's log for the cause";
    let next = async || Ok(stream.next().await?);
    let (summary, hash) = save(&file, keys.as_ref(), next, truncation_message).await?;
    show(session, &file, &summary, hash)
}

/// Decrypts a backup into `out`. An existing file is replaced only when the backup is complete,
/// verified and synced.
pub async fn decrypt(
    session: &mut Session<'_>,
    file: &Path,
    key_file: &Path,
    out: &Path,
) -> Result<()> {
    let keys = read_master_keys(key_file)?;
    let reading = || format!("reading {}", file.display());
    let opened = File::open(file).with_context(reading)?;
    let mut plain = DecryptingReader::open(opened, &keys).with_context(reading)?;
    let next = async || Ok(plain.next().with_context(reading)?.map(Into::into));
    let (summary, hash) = save(out, None, next, "the encrypted backup is truncated").await?;
    show(session, out, &summary, hash)
}

/// Writes a backup to a temporary file while verifying it, and then renames that file to `file`.
/// `truncation_message` is the error message for a truncated backup.
async fn save(
    file: &Path,
    keys: Option<&MasterKeys>,
    mut next: impl AsyncFnMut() -> Result<Option<bytes::Bytes>>,
    truncation_message: &'static str,
) -> Result<(Summary, [u8; 32])> {
    let writing = || format!("writing {}", file.display());
    let created = temporary::beside(file).and_then(|created| Writer::new(created, keys));
    let mut out = created.with_context(writing)?;
    let mut reader = Reader::new();
    let mut hash = StateHash::new();
    let progress = Progress::of_one(None);
    while let Some(buffer) = next().await? {
        reader.push(&buffer, &mut |block| hash_block(&mut hash, &block))?;
        out.push(&buffer).with_context(writing)?;
        progress.moved(buffer.len() as u64);
    }

    progress.end();
    let summary = reader.finish().context(truncation_message)?;
    let written = out.finish().with_context(writing)?;
    os::sync_all(written.as_file()).with_context(writing)?;
    let renamed = written.persist(file).map_err(io::Error::from);
    renamed
        .and_then(|_| temporary::sync_name(file))
        .with_context(|| format!("putting {} in place", file.display()))?;
    Ok((summary, hash.finish()))
}

fn hash_block(hash: &mut StateHash, block: &Block<'_>) -> io::Result<()> {
    hash.block(block);
    Ok(())
}

/// Verifies a backup. The error names the first damage.
pub fn verify(session: &mut Session<'_>, file: &Path) -> Result<()> {
    let (summary, hash) = read(file)?;
    show(session, file, &summary, hash)
}

/// Shows the hash of a backup.
pub fn hash(session: &mut Session<'_>, file: &Path) -> Result<()> {
    let (summary, hash) = read(file)?;
    let (index, hash) = (summary.header.index(), hex(&hash));
    session.show(&json!({ "index": index, "hash": hash }), |out, _| {
        writeln!(out, "{hash}  entry {index}")
    })
}

/// Applies a metadata change log to tables in a temporary directory.
pub fn replay(session: &mut Session<'_>, file: &Path, from: Option<&Path>) -> Result<()> {
    let scratch = tempfile::Builder::new()
        .prefix("kvfs-replay-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .context("failed to create a temporary directory; set TMPDIR to a writable directory")?;
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let replayed = consensus::replay(file, from, scratch.path(), &disk);
    let replayed = replayed.with_context(|| format!("replaying {}", file.display()))?;
    scratch.close().context("removing the temporary tables")?;
    let (index, entries, hash) = (replayed.index, replayed.entries, hex(&replayed.hash));
    let value = json!({ "index": index, "entries": entries, "hash": hash });
    session.show(&value, |out, _| {
        writeln!(out, "{hash}  entry {index}, after {entries} entries")
    })
}

/// Prepares a directory so that its coordinator starts a new Raft group as the only member.
pub fn init(session: &mut Session<'_>, dir: &Path, own_address: &str) -> Result<()> {
    set_private_umask();
    let key = consensus::init(dir, &RealDisk, own_address, &SystemEntropy)?;
    let value = json!({
        "data_dir": dir,
        "self_url": own_address,
        "cluster_id": format!("{:032x}", key.cluster),
    });
    session.show(&value, |out, _| {
        writeln!(
            out,
            "{} is ready for cluster {:032x}: start the coordinator on it as {own_address}",
            dir.display(),
            key.cluster
        )
    })
}

/// Turns the directory of one surviving coordinator into a new Raft group with only that member.
pub async fn recover(
    session: &mut Session<'_>,
    dir: &Path,
    own_address: Option<String>,
    is_loss_accepted: bool,
) -> Result<()> {
    if !is_loss_accepted {
        let loss_warning = "acknowledged changes that did not reach this coordinator are lost, and \
            so are those after damage in its log";
        return Err(
            AdminError::Invalid(format!("{loss_warning}; pass --accept-loss to confirm")).into(),
        );
    }
    let mut loss = Loss::of("give up the changes that this coordinator lacks".into());
    loss.store = Some(dir.display().to_string());
    loss.confirm(session, Ask::Never)?;

    set_private_umask();
    let progress = Progress::of_text().delayed();
    let host = StoppedHost {
        force: true,
        ..stopped::host(dir, own_address.clone(), &progress)
    };
    let installed = host.recover_from_survivor().await;
    progress.end();
    let recovered = installed?.restored;
    let cluster = &recovered.new_generation.cluster;
    let value = json!({
        "data_dir": dir,
        "cluster_id": format!("{:032x}", cluster.cluster_id),
        "generation": cluster.generation,
        "index": recovered.index,
        "kept": recovered.old_files_dir,
        "hold_deletes": cluster.hold_deletes.as_ref().map(ToString::to_string),
    });

    session.show(&value, |out, _| {
        writeln!(
            out,
            "{} is the only coordinator now, of generation {}",
            dir.display(),
            cluster.generation
        )?;
        if let Some(kept) = &recovered.old_files_dir {
            writeln!(out, "the former metadata was moved to {}", kept.display())?;
        }
        if own_address.as_deref().and_then(server_of).is_some() {
            writeln!(
                out,
                "next: start all servers as they are, and run `kvfs cluster recover`"
            )?;
        } else if own_address.is_some() {
            writeln!(
                out,
                "next: start it, move the others' metadata directories away, and add them: \
                kvfs coord members add ADDR --promote"
            )?;
        }
        writeln!(
            out,
            "no chunk is deleted from any disk until `{}` has finished",
            stopped::release_command(&recovered)
        )
    })
}

/// Makes the files that this process creates from now on unreadable for other users.
pub(crate) fn set_private_umask() {
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
}

/// Returns an address without its scheme.
pub(crate) fn host_port(endpoint: &str) -> String {
    endpoint
        .split_once("://")
        .map_or(endpoint, |(_, rest)| rest)
        .trim_end_matches('/')
        .to_string()
}

/// Verifies a backup. Returns its summary and the hash of its rows.
pub(crate) fn read(path: &Path) -> Result<(Summary, [u8; 32])> {
    let mut file = File::open(path).with_context(|| format!("opening {}", path.display()))?;
    let bytes = file.metadata().map(|metadata| metadata.len()).ok();
    let (mut reader, mut hash, progress) =
        (Reader::new(), StateHash::new(), Progress::of_one(bytes));
    let mut buffer = vec![0; READ_BYTES];
    let ended: Result<(), SnapshotError> = loop {
        match file
            .read(&mut buffer)
            .with_context(|| format!("reading {}", path.display()))?
        {
            0 => break Ok(()),
            bytes => {
                match reader.push(&buffer[..bytes], &mut |block| hash_block(&mut hash, &block)) {
                    Ok(()) => progress.moved(bytes as u64),
                    Err(error) => break Err(error),
                }
            }
        }
    };

    progress.end();
    let summary = ended
        .and_then(|()| reader.finish())
        .with_context(|| format!("{} is not a backup", path.display()))?;
    Ok((summary, hash.finish()))
}

fn show(session: &mut Session<'_>, file: &Path, summary: &Summary, hash: [u8; 32]) -> Result<()> {
    let header = &summary.header;
    let rows: serde_json::Map<_, _> = summary
        .rows
        .iter()
        .map(|(table, n)| (table.name().into(), json!(n)))
        .collect();
    let members: Vec<_> = header.members();
    let members = members
        .iter()
        .map(|(id, addr, votes)| json!({ "id": id, "address": addr, "voter": votes }));
    let value = json!({
        "file": file, "bytes": summary.bytes, "written": timestamp::rfc3339(header.written_ms),
        "cluster_id": format!("{:032x}", header.cluster_id), "generation": header.generation,
        "term": header.term(), "index": header.index(), "members": members.collect::<Vec<_>>(),
        "rows": rows, "sha256": hex(&summary.digest), "state_hash": hex(&hash),
    });

    session.show(&value, |out, _| {
        writeln!(out, "{}: whole, {}", file.display(), human(summary.bytes))?;
        writeln!(out, "written    {}", timestamp::rfc3339(header.written_ms))?;
        writeln!(
            out,
            "cluster    {:032x}, generation {}",
            header.cluster_id, header.generation
        )?;
        writeln!(
            out,
            "log        term {}, entry {}",
            header.term(),
            header.index()
        )?;
        let counts = summary.rows.iter().filter(|(_, count)| **count > 0);
        let counts: Vec<_> = counts
            .map(|(table, count)| format!("{} {count}", table.name()))
            .collect();
        writeln!(out, "rows       {}", counts.join(", "))?;
        writeln!(out, "sha256     {}", hex(&summary.digest))?;
        writeln!(out, "state      {}", hex(&hash))
    })
}
