//! Keeps a server from starting with an empty store while restored metadata waits elsewhere.
//!
//! In a container, the data directory depends on the image, the mounts and the disks, so a restore
//! into a stopped server can have written to the wrong place. A server that is about to begin
//! without metadata therefore first looks for restored metadata in its other usual places.

use std::path::PathBuf;

use admin_api::AdminError;
use anyhow::{Result, bail};
use bootstrap::text::variable;
use minio::launch::ON_DISK;
use server::data_dir::DataDir;

use crate::settings::{Settings, declared, places};

/// Fails if a server has no metadata, while a restore has left some in another usual place.
pub fn ensure_not_missed(settings: &Settings) -> Result<()> {
    let own = &settings.config.data_dir;
    if DataDir::real(own).meta().exists() {
        return Ok(());
    }
    let drive = own.parent().filter(|_| own.ends_with(ON_DISK));
    let mut volumes = settings.responding_disks.clone();
    volumes.push(own.clone());
    volumes.extend(drive.map(PathBuf::from));
    volumes.extend(variable("KVFS_IMAGE_VOLUME").map(PathBuf::from));
    // If the data directory is on a drive, also look in the default directory. A restore outside of
    // a container image may have written there.
    volumes.extend(drive.map(|_| declared::SERVER.default("DATA_DIR").into()));

    let mut candidates = volumes
        .into_iter()
        .flat_map(|path| [path.join(ON_DISK), path]);
    if let Some(other) = candidates.find(|path| places::is_newly_restored(path)) {
        bail!(AdminError::Conflict(format!(
            "{} has restored metadata, but the data directory of this server is {own}, so it would \
             start without any objects. Move that directory into {own}",
            DataDir::real(other).meta().display(),
            own = own.display()
        )));
    }
    Ok(())
}
