//! Keeps a server's directories out of the visible folders on MinIO's drives.
//!
//! MinIO lists such a folder as an empty bucket, which `mc rb` deletes without `--force`. It
//! ignores a folder whose name begins with a dot.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use membership::disks::Inspections;

use crate::data_dir::DataDir;
use crate::identity::inspection::{BESIDE_MINIO, visible_folder};
use crate::identity::server_file::ServerFile;
use crate::process::environment::Platform;

/// Fails if the data directory or one of the `disks` is new, and in a visible folder. Returns a
/// warning for each such folder that the server already uses. `recorded` must not have the slots of
/// this start yet.
pub fn check(
    platform: &Platform,
    data_dir: &DataDir,
    disks: &[PathBuf],
    recorded: &ServerFile,
    found: &Inspections,
) -> Result<Vec<String>> {
    let has_data = |path: &PathBuf| {
        let disk = found.get(path);
        disk.is_some_and(|disk| disk.label.is_some() || disk.disk_labels.is_some())
    };
    let has_record = !recorded.name.is_empty();
    let has_store =
        has_record || data_dir.disk.exists(&data_dir.meta()) || disks.iter().any(has_data);
    // Without `server.toml`, any directory of an existing store may have been in use.
    let is_known = |path: &PathBuf| {
        let mut slots = recorded.disks.iter();
        (has_store && !has_record)
            || has_data(path)
            || recorded.unmounted.contains(path)
            || slots.any(|disk| disk.path.as_ref() == Some(path))
    };

    let of_disks = disks.iter().filter_map(|path| {
        let folder = found.get(path)?.minio_folder.clone()?;
        Some((folder, is_known(path)))
    });
    let of_data_dir = platform::workers::blocking(|| {
        let path = platform.file_systems.resolve(&data_dir.path);
        visible_folder(&*data_dir.disk, &path)
    });

    let mut warnings = Vec::new();
    for (folder, is_used) in of_disks.chain(of_data_dir.map(|folder| (folder, has_store))) {
        let hidden = folder.with_file_name(BESIDE_MINIO);
        let (folder, hidden) = (folder.display(), hidden.display());
        let problem = format!(
            "{folder} is on a drive of MinIO, which lists that folder as an empty bucket, so `mc \
             rb` would delete it with all its data"
        );
        ensure!(
            is_used,
            "{problem}. Use {hidden} instead, which MinIO ignores"
        );
        let warning = format!(
            "{problem}. Stop the server, run `mv -T {} {}`, and start it with the new path",
            bootstrap::shell::quote(&folder.to_string()),
            bootstrap::shell::quote(&hidden.to_string())
        );
        if !warnings.contains(&warning) {
            tracing::warn!("{warning}");
            warnings.push(warning);
        }
    }
    Ok(warnings)
}
