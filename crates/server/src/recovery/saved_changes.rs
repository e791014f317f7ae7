//! The files in which a server saves the changes that the cluster has lost in a *regression*, when
//! another server was set back to an old copy of itself.
//!
//! While such a file exists, the status warns, deletes are on hold, and `kvfs cluster recover`
//! offers its content as the earlier history. Once a recovery has brought the changes back or has
//! given them up, the server renames the file. It never deletes one.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use consensus::LOST_CHANGES_FILE;
use consensus::snapshot::{Header, Reader};
use domain::member::server_of;
use health::Problem;
use membership::{LogEnd, Report, gossip};
use platform::workers::blocking;
use recovery::generation::settled_changes;
use recovery::server::SavedChanges;

use crate::data_dir::DataDir;
use crate::identity::ServerIdentity;
use crate::peers::calls::{self, Request};
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;

/// The name of the file after a recovery has dealt with it.
const SETTLED_CHANGES: &str = "settled-changes.kvfs";

/// The bytes at the start of a file that contain its header, even with hundreds of members.
const HEADER_BYTES: u64 = 64 << 10;

/// Maximum length of the part of a file that one call returns.
const PART_BYTES: u64 = 512 << 10;

/// Maximum number of gossip rounds for which [`give_up`] waits. A server rejoins after five.
const MAX_ROUNDS: usize = 30;

/// The files with saved changes that this server has.
pub struct SavedChangeFiles {
    identity: Arc<ServerIdentity>,
    leader: ToLeader,
    /// The files that the start has found in the directories of former coordinators.
    of_former_coordinators: Vec<PathBuf>,
}

impl SavedChangeFiles {
    pub fn new(identity: Arc<ServerIdentity>, leader: ToLeader) -> Self {
        Self {
            of_former_coordinators: of_former_coordinators(&identity.data_dir),
            identity,
            leader,
        }
    }
}

/// Returns the backup files in which excluded coordinators of this server have saved the changes
/// that the regression has lost.
fn of_former_coordinators(data_dir: &DataDir) -> Vec<PathBuf> {
    // A new server has no data directory yet.
    let names = data_dir
        .disk
        .list(&data_dir.path)
        .unwrap_or_default()
        .into_iter();
    names
        .filter(|name| name.starts_with("meta.before-"))
        .map(|name| data_dir.path.join(name).join(LOST_CHANGES_FILE))
        .filter(|path| data_dir.disk.exists(path))
        .collect()
}

/// Returns the last log entry of each file whose header can be read.
pub fn last_entries(saved_files: &SavedChangeFiles) -> Vec<LogEnd> {
    let paths = paths(saved_files);
    let ends = paths
        .iter()
        .filter_map(|path| end_of(&saved_files.identity, path));
    ends.collect()
}

/// Returns a problem for each file.
pub fn problems(saved_files: &SavedChangeFiles) -> Vec<Problem> {
    let problem = |path: PathBuf| {
        let header = header_of(&saved_files.identity, &path);
        let was_only_voter = header
            .as_ref()
            .is_some_and(|header| was_only_voter(&saved_files.identity, header));
        Problem::ChangesLost {
            server: saved_files.identity.name.clone(),
            file: path.display().to_string(),
            is_readable: header.is_some(),
            was_only_voter,
        }
    };
    paths(saved_files).into_iter().map(problem).collect()
}

/// Returns whether this server was the only voter in the saved metadata with this header.
fn was_only_voter(identity: &ServerIdentity, header: &Header) -> bool {
    let mut voters = header.members().into_iter().filter(|(.., votes)| *votes);
    let is_own = |address: &str| server_of(address) == Some(&identity.name);
    matches!((voters.next(), voters.next()), (Some((_, address, _)), None) if is_own(&address))
}

/// Returns whether this server's coordinator has left the group, because it has lost changes.
pub fn has_diverged(leader: &ToLeader) -> bool {
    leader
        .local_coordinator()
        .is_some_and(|own| own.group().has_saved_lost_changes())
}

/// Returns whether this server's coordinator has lost changes, and the operator has accepted their
/// loss, so that their file is gone.
pub fn has_given_up(identity: &ServerIdentity, leader: &ToLeader) -> bool {
    has_diverged(leader)
        && !identity
            .data_dir
            .exists(&identity.data_dir.meta().join(LOST_CHANGES_FILE))
}

/// Returns whether the metadata of this server shows that a recovery has dealt with the saved
/// changes that end at `end`. Tables that cannot be read show nothing.
pub fn is_settled(leader: &ToLeader, end: LogEnd) -> bool {
    let Some(Ok(tables)) = leader
        .local_coordinator()
        .map(|own| own.group().stale_read())
    else {
        return false;
    };
    settled_changes::contains(&tables, end).unwrap_or(false)
}

/// Renames the files whose last entry `is_done` accepts, which ends their warnings.
pub fn rename_settled(
    saved_files: &SavedChangeFiles,
    is_done: impl Fn(LogEnd) -> bool,
) -> Result<()> {
    let disk = &saved_files.identity.data_dir.disk;
    for path in paths(saved_files) {
        if !end_of(&saved_files.identity, &path).is_some_and(&is_done) {
            continue;
        }
        let settled = path.with_file_name(SETTLED_CHANGES);
        blocking(|| {
            disk.rename(&path, &settled)?;
            disk.sync_dir(path.parent().unwrap_or(&path))
        })
        .with_context(|| format!("renaming {}", path.display()))?;
        tracing::warn!(path = %settled.display(),
            "a recovery has brought the saved changes back or has given them up, so their file was \
             renamed");
    }
    Ok(())
}

/// Returns a part of the file that ends at `end`, in hexadecimal.
pub fn read_part(saved_files: &SavedChangeFiles, end: LogEnd, offset: u64) -> Result<String> {
    let path = paths(saved_files)
        .into_iter()
        .find(|path| end_of(&saved_files.identity, path) == Some(end))
        .context("the file with the saved changes is gone")?;
    let bytes = read_at(&saved_files.identity, &path, offset, PART_BYTES)
        .with_context(|| format!("reading {}", path.display()))?;
    Ok(domain::id::hex(&bytes))
}

/// Tells the servers to give up these saved changes, and waits until their reports show that.
/// Otherwise the leader would put deletes on hold again after the recovery has allowed them.
pub async fn give_up(network: &Network, files: &[SavedChanges]) -> Result<()> {
    for file in files {
        let request = Request::GiveUpSavedChanges(file.end);
        calls::send::<()>(network, &file.server, request).await?;
    }
    let is_done = |report: &Report| report.saved_changes.is_empty() && !report.has_diverged;
    for _ in 0..MAX_ROUNDS {
        if files.is_empty() || network.reports().values().all(is_done) {
            break;
        }
        tokio::time::sleep(gossip::EVERY).await;
    }
    Ok(())
}

/// Returns a part of the saved changes of any server.
pub async fn fetch_part(network: &Network, file: &SavedChanges, offset: u64) -> Result<Vec<u8>> {
    let request = Request::ReadSavedChanges(file.end, offset);
    let text = calls::send::<String>(network, &file.server, request).await?;
    domain::id::unhex_to_vec(&text).context("its response is not hexadecimal")
}

fn paths(saved_files: &SavedChangeFiles) -> Vec<PathBuf> {
    // A coordinator that was not replaced yet still has its file in `meta`.
    let own = has_diverged(&saved_files.leader)
        .then(|| saved_files.identity.data_dir.meta().join(LOST_CHANGES_FILE));
    let former = saved_files.of_former_coordinators.iter().cloned();
    former
        .chain(own)
        .filter(|path| saved_files.identity.data_dir.exists(path))
        .collect()
}

/// Returns the last log entry of a file, or `None` if its header cannot be read.
fn end_of(identity: &ServerIdentity, path: &Path) -> Option<LogEnd> {
    header_of(identity, path).map(|header| LogEnd {
        generation: header.generation,
        term: header.term(),
        index: header.index(),
    })
}

fn header_of(identity: &ServerIdentity, path: &Path) -> Option<Header> {
    let bytes = read_at(identity, path, 0, HEADER_BYTES).ok()?;
    let mut reader = Reader::new();
    // Damage after the header does not matter here. A recovery verifies the whole file.
    reader.push(&bytes, &mut |_| Ok(())).ok();
    reader.header().cloned()
}

fn read_at(
    identity: &ServerIdentity,
    path: &Path,
    offset: u64,
    max_bytes: u64,
) -> io::Result<Vec<u8>> {
    blocking(|| {
        let file = identity.data_dir.disk.open_read_only(path)?;
        let length = file.len()?.saturating_sub(offset).min(max_bytes);
        let mut bytes = vec![0; length as usize];
        if length > 0 {
            file.read_at(&mut bytes, offset)?;
        }
        Ok(bytes)
    })
}
