//! Handles a server start after the drive with the data directory (the metadata and secrets) was
//! lost, and after that drive has returned.

use bootstrap::RealDisk;
use consensus::Identity;
use minio::launch::ON_DISK;
use platform::Clock;
use server::Peers;
use server::data_dir::DataDir;

use crate::runtime;
use crate::settings::Settings;
use crate::settings::places::has_label;

/// Runs `kvfs cluster recover` automatically for a server that replaces MinIO, provided that the
/// recovery loses nothing. `recovery::command::automatic` has the rules that need the running
/// server.
pub fn recover(settings: &Settings) {
    let config = &settings.config;
    let data_dir = DataDir::real(&config.data_dir);
    let is_alone = matches!(&config.peers, Peers::Gossip(cluster) if cluster.join.is_empty());
    // Recover only if the data directory is on a drive that has kvfs's label file, and so is known
    // to be mounted. Any other directory may be an empty mount point or may vanish with the
    // container, and the recovered metadata would be lost again.
    let is_on_drive = settings
        .responding_disks
        .iter()
        .any(|disk| has_label(disk) && places_on(disk).any(|place| place.path == data_dir.path));
    // A metadata backup on a disk proves that the store has had metadata. Label files do not,
    // because an interrupted first start also leaves them.
    let mut disks = settings.responding_disks.iter();
    let has_backup = disks.any(|disk| disk.join("kvfs/backups").exists());
    // The directory of the metadata alone says nothing, because a server creates it while it waits
    // to join its cluster.
    let is_lost = matches!(Identity::read(&RealDisk, &data_dir.meta()), Ok(None));
    if !(settings.is_minio && is_on_drive && has_backup && is_lost) {
        return;
    }

    tracing::warn!(
        "no drive has the metadata; recovering it, if no leader can send it and nothing would be \
         lost"
    );
    // Use a separate thread and runtime, because the server restarts with a new runtime during the
    // recovery.
    std::thread::spawn(move || {
        let store = cli::ClientOptions {
            client: Some(data_dir.client_file()),
            ..cli::ClientOptions::default()
        };
        let report = |why: &str| {
            tracing::error!(
                "the store does not recover by itself: {why}. Mount all drives and start all \
                 servers again, or run `kvfs cluster recover`"
            );
        };
        match runtime::block_on(cli::recover_if_complete(&store, is_alone, report)) {
            Ok(true) => tracing::info!("recovered the metadata, with every acknowledged change"),
            Ok(false) => {}
            Err(error) => report(&format!("{error:#}")),
        }
    });
}

/// Looks on the disks for data directories that a lossless recovery has replaced, as when a lost
/// drive returns. Moves their metadata aside, so that no start uses it again.
pub fn retire_former(settings: &Settings) {
    let current = DataDir::real(&settings.config.data_dir);
    let places = settings
        .responding_disks
        .iter()
        .flat_map(|disk| places_on(disk));
    for former in places.filter(|place| place.is_replaced_by(&current)) {
        match former.retire(bootstrap::SystemClock::default().wall_ms()) {
            Ok(kept) => tracing::info!(
                path = %kept.display(),
                "a drive is back with the metadata from before the recovery, which is not needed"
            ),
            Err(error) => tracing::warn!("failed to put former metadata aside: {error:#}"),
        }
    }
}

/// Returns the places on a disk that can hold a data directory: a subdirectory of `disk`, and on a
/// drive that is shared with MinIO also the parent of `disk`.
fn places_on(disk: &std::path::Path) -> impl Iterator<Item = DataDir> {
    let around = disk.parent().filter(|parent| parent.ends_with(ON_DISK));
    let paths = [disk.join(ON_DISK)]
        .into_iter()
        .chain(around.map(Into::into));
    paths.map(DataDir::real)
}
