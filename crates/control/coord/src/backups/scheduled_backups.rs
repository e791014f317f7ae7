//! Scheduled backups of the metadata: one at the start of a coordinator, and then one in each
//! interval.
//!
//! Each coordinator backs up its own tables, whether or not it leads, so that a backup does not
//! depend on the others. The file is written under a temporary name, synced, **read back from the
//! disk and verified**, and only then renamed. After that, the oldest backups beyond the number to
//! keep are removed. Files with other names are never touched.
//!
//! If the metadata is lost, so are the changes since the last backup. A backup on the same disk
//! only protects from mistakes, so copy the directory to another machine.

use std::io;
use std::path::Path;
use std::sync::Arc;

use admin_api::AdminError;
use admin_api::recovery::meta_admin::{BackupFile, BackupHistory};
use bootstrap::durations;
use consensus::Group;
use consensus::snapshot::{Reader, SnapshotError, SpooledStream};
use domain::timestamp;
use platform::disk::{self, Disk, DiskFile};

use crate::core::{BackupSchedule, Core};

const PREFIX: &str = "kvfs-meta-snap-";
const SUFFIX: &str = ".kvfs";

/// Bytes read back at a time.
const VERIFY_READ_BYTES: u64 = 256 << 10;

/// Writes backups until it is dropped, if the settings ask for them.
pub(crate) async fn run(core: Arc<Core>) {
    let Some(schedule) = core.settings.backups.clone() else {
        return;
    };
    loop {
        run_one_backup(&core, &schedule).await;
        tokio::time::sleep(schedule.every).await;
    }
}

async fn run_one_backup(core: &Core, schedule: &BackupSchedule) {
    let now_ms = core.clock.wall_ms();
    let written = write(&core.group, schedule, now_ms).await;

    let mut scheduled_stats = core.backups.scheduled_stats.lock();
    scheduled_stats.total += 1;
    scheduled_stats.last_run_ms = Some(now_ms);
    match written {
        Ok((name, bytes)) => {
            tracing::info!(name, bytes, "the metadata is backed up");
            (scheduled_stats.last_bytes, scheduled_stats.last_error) = (Some(bytes), None);
            scheduled_stats.last_good_ms = Some(now_ms);
        }
        Err(error) => {
            tracing::error!(%error, dir = %schedule.dir.display(),
                "the metadata could not be backed up to the backup directory; check that the \
                 directory is writable and has free space");
            scheduled_stats.errors += 1;
            scheduled_stats.last_error = Some(error.to_string());
        }
    }
}

/// Writes and verifies a backup, and removes surplus ones. Returns its name and length.
async fn write(group: &Group, schedule: &BackupSchedule, now_ms: u64) -> io::Result<(String, u64)> {
    let stream = group.spooled_backup(now_ms)?;
    let name = format!(
        "{PREFIX}{}-{}{SUFFIX}",
        timestamp::stamp(now_ms),
        stream.header().index()
    );
    let temporary = schedule.dir.join(format!("{name}.tmp"));
    let begin = {
        let (disk, dir, path) = (
            group.disk().clone(),
            schedule.dir.clone(),
            temporary.clone(),
        );
        move || prepare(&*disk, &dir).and_then(|()| disk.create(&path))
    };
    let file = disk::run(&**group.disk(), begin).await?;
    let write_result = write_stream(&**group.disk(), file.into(), stream).await;

    let (disk, schedule) = (group.disk().clone(), schedule.clone());
    let finish = move || {
        let written = write_result.and_then(|()| verify(&*disk, &temporary));
        if written.is_err() {
            let _ = disk.remove(&temporary); // The next run removes it otherwise.
        }
        let bytes = written?;
        disk.rename(&temporary, &schedule.dir.join(&name))?;
        disk.sync_dir(&schedule.dir)?;
        prune(&*disk, &schedule)?;
        Ok((name, bytes))
    };
    disk::run(&**group.disk(), finish).await
}

/// Creates the directory, and removes unfinished backups.
fn prepare(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    platform::disk::make_dir(disk, dir)?;
    for name in disk.list(dir)? {
        if name.strip_suffix(".tmp").is_some_and(is_backup_name) {
            disk.remove(&dir.join(name))?;
        }
    }
    Ok(())
}

async fn write_stream(
    disk: &dyn Disk,
    file: Arc<dyn DiskFile>,
    mut stream: SpooledStream,
) -> io::Result<()> {
    let mut offset = 0;
    while let Some(block) = stream.next_block().await? {
        let file = file.clone();
        let length = block.len() as u64;
        disk::run(disk, move || file.write_at(&block, offset)).await?;
        offset += length;
    }
    disk::run(disk, move || file.sync_data()).await
}

/// Reads the whole file from the disk and verifies it. Returns its length.
fn verify(disk: &dyn Disk, path: &Path) -> io::Result<u64> {
    disk.drop_cache(path)?;
    let (file, mut reader) = (disk.open(path)?, Reader::new());
    let (length, mut piece) = (file.len()?, Vec::new());
    let mut offset = 0;
    while offset < length {
        piece.resize(VERIFY_READ_BYTES.min(length - offset) as usize, 0);
        file.read_at(&mut piece, offset)?;
        reader.push(&piece, &mut |_| Ok(()))?;
        offset += piece.len() as u64;
    }
    let verification_error = |error: SnapshotError| {
        io::Error::other(format!("verification after writing failed: {error}"))
    };
    reader
        .finish()
        .map(|summary| summary.bytes)
        .map_err(verification_error)
}

fn prune(disk: &dyn Disk, schedule: &BackupSchedule) -> io::Result<()> {
    for old in list_backup_names(disk, &schedule.dir)?
        .into_iter()
        .skip(schedule.keep.max(1) as usize)
    {
        disk.remove(&schedule.dir.join(old))?;
    }
    disk.sync_dir(&schedule.dir)
}

/// Returns the names of backups in `dir`, newest first: by log index, since clocks may jump.
fn list_backup_names(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<String>> {
    let mut names: Vec<_> = disk
        .list(dir)?
        .into_iter()
        .filter(|name| is_backup_name(name))
        .collect();
    names.sort_unstable_by_key(|name| {
        std::cmp::Reverse(parse_backup_name(name).map(|(time, index)| (index, time.to_string())))
    });
    Ok(names)
}

fn is_backup_name(name: &str) -> bool {
    parse_backup_name(name).is_some()
}

/// Returns the time and the log index in the name of a backup.
fn parse_backup_name(name: &str) -> Option<(&str, u64)> {
    let (time, index) = name
        .strip_prefix(PREFIX)?
        .strip_suffix(SUFFIX)?
        .split_once('-')?;
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let (date, clock) = time.strip_suffix('Z')?.split_once('T')?;
    (date.len() == 8 && clock.len() == 6 && digits(date) && digits(clock) && digits(index))
        .then(|| index.parse().ok().map(|index| (time, index)))
        .flatten()
}

/// Returns the known backups and the results of the last ones.
pub(crate) async fn history(core: &Core) -> Result<BackupHistory, AdminError> {
    let Some(schedule) = core.settings.backups.clone() else {
        return Ok(BackupHistory::default());
    };
    let scheduled_stats = core.backups.scheduled_stats.lock().clone();
    let (disk, dir) = (core.group.disk().clone(), schedule.dir.clone());
    let files = disk::run(&**core.group.disk(), move || files(&*disk, &dir)).await;
    let files = files
        .map_err(|error| AdminError::Unavailable(format!("{}: {error}", schedule.dir.display())))?;
    Ok(BackupHistory {
        enabled: true,
        dir: Some(schedule.dir.display().to_string()),
        interval: Some(durations::show(schedule.every)),
        keep: Some(schedule.keep),
        last_run: scheduled_stats.last_run_ms.map(timestamp::rfc3339),
        last_size_bytes: scheduled_stats.last_bytes,
        last_err: scheduled_stats.last_error,
        total_runs: scheduled_stats.total,
        total_errors: scheduled_stats.errors,
        history: files,
        on_nodes: None,
    })
}

fn files(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<BackupFile>> {
    let names = match list_backup_names(disk, dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        names => names?,
    };

    names
        .into_iter()
        .filter_map(|name| file(disk, dir, name).transpose())
        .collect()
}

/// Describes one backup. Returns `None` if it was removed since the directory was listed, because a
/// newer backup has taken its place.
fn file(disk: &dyn Disk, dir: &Path, name: String) -> io::Result<Option<BackupFile>> {
    let path = dir.join(&name);
    let size_bytes = match disk.len(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        length => length?,
    };

    let time = parse_backup_name(&name).map_or("", |(time, _)| time);
    let digits = |from: usize, to: usize| time.get(from..to).unwrap_or_default();
    let mod_time = format!(
        "{}-{}-{}T{}:{}:{}Z",
        digits(0, 4),
        digits(4, 6),
        digits(6, 8),
        digits(9, 11),
        digits(11, 13),
        digits(13, 15)
    );
    Ok(Some(BackupFile {
        path: path.display().to_string(),
        name,
        size_bytes,
        mod_time,
    }))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use consensus::Settings;
    use meta::Command;
    use testkit::clock::SimClock;
    use testkit::sim_disk::SimDisk;

    use super::*;

    fn plan(keep: u32) -> BackupSchedule {
        BackupSchedule {
            dir: "/backups/here".into(),
            every: Duration::from_secs(3600),
            keep,
        }
    }

    async fn group(disk: &SimDisk) -> Group {
        disk.create_dir_all(Path::new("/kvfs")).unwrap();
        let shared_disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let group = Group::open(
            Settings::simulated("/kvfs/group"),
            shared_disk,
            Arc::new(SimClock::new(1)),
        )
        .await
        .unwrap();
        group
            .propose(vec![Command::InitCluster { cluster_id: 7 }])
            .await
            .unwrap();
        group
    }

    #[test]
    fn names_are_ours_or_not() {
        #[rustfmt::skip]
        let table = [
            ("kvfs-meta-snap-20260102T030405Z-4711.kvfs", Some(("20260102T030405Z", 4711))),
            ("kvfs-meta-snap-20260102T030405Z.kvfs", None),
            ("kvfs-meta-snap-2026O102T030405Z-1.kvfs", None),
            ("kvfs-meta-snap-20260102T030405Z-1.kvfs.tmp", None),
            ("kvfs-meta-snap-20260102T030405Z--1.kvfs", None),
            ("kvfs-meta-snap-20260102T030405Z-99999999999999999999.kvfs", None),
            ("my-kvfs-meta-snap-20260102T030405Z-1.kvfs", None),
            ("notes.txt", None),
        ];
        for (name, expected) in table {
            assert_eq!(parse_backup_name(name), expected, "{name}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn new_backups_stay_after_the_clock_was_ahead() {
        let disk = SimDisk::new(1);
        let group = group(&disk).await;
        for hour in [10, 11, 12, 1, 2] {
            group.propose(vec![Command::Barrier]).await.unwrap();
            write(&group, &plan(3), hour * 3_600_000).await.unwrap();
        }
        let names = list_backup_names(&disk, &plan(3).dir).unwrap();
        let hours = names
            .iter()
            .map(|name| &name[PREFIX.len() + 9..PREFIX.len() + 11]);
        assert_eq!(hours.collect::<Vec<_>>(), ["02", "01", "12"]);
    }

    /// The newest backups stay, and a file gets its name only after it was verified.
    #[tokio::test(start_paused = true)]
    async fn backups_are_verified_and_pruned() {
        let disk = SimDisk::new(1);
        let group = group(&disk).await;
        for hour in 0..5 {
            write(&group, &plan(3), hour * 3_600_000).await.unwrap();
        }

        let names = list_backup_names(&disk, &plan(3).dir).unwrap();
        let hours: Vec<_> = names
            .iter()
            .map(|name| &name[PREFIX.len() + 9..PREFIX.len() + 11])
            .collect();
        assert_eq!(hours, ["04", "03", "02"]);
        let files = files(&disk, &plan(3).dir).unwrap();
        assert_eq!(
            (files[0].mod_time.as_str(), files.len()),
            ("1970-01-01T04:00:00Z", 3)
        );
        let pruned = format!("{PREFIX}19700101T000000Z-1{SUFFIX}");
        let described = file(&disk, &plan(3).dir, pruned).unwrap();
        assert!(
            described.is_none(),
            "removed after the directory was listed"
        );

        // The files are synced and renamed, so a power cut loses none of them.
        disk.crash();
        disk.restart();
        assert_eq!(list_backup_names(&disk, &plan(3).dir).unwrap(), names);
        for name in &names {
            verify(&disk, &plan(3).dir.join(name)).unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_backup_that_fails_leaves_the_others() {
        let disk = SimDisk::new(1);
        let group = group(&disk).await;
        write(&group, &plan(3), 0).await.unwrap();
        let used = (1 << 40) - disk.space(Path::new("/")).unwrap().free;
        disk.set_capacity(used + 100);
        write(&group, &plan(3), 3_600_000).await.unwrap_err();
        assert_eq!(
            disk.list(&plan(3).dir).unwrap().len(),
            1,
            "nothing half-written is left"
        );
        disk.set_capacity(1 << 40);
        disk.fail_sync(1);
        write(&group, &plan(3), 3_600_000).await.unwrap_err();
        assert_eq!(disk.list(&plan(3).dir).unwrap().len(), 1);
        write(&group, &plan(3), 7_200_000).await.unwrap();
        assert_eq!(list_backup_names(&disk, &plan(3).dir).unwrap().len(), 2);
    }
}
