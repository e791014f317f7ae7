//! Power failures during the commands that write into the directory of a stopped server, and during
//! the commands that follow them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use bootstrap::BackupKey;
use bootstrap::seal::Sealer;
use client::backups::StoreClient;
use consensus::Snapshot;
use domain::secret::CredentialState;
use meta::{Table, Tables, query};
use platform::Disk;
use platform::sync::Mutex;
use recovery::Phase::{Committed, Planned, Promised, Staged};
use recovery::stopped::StoppedHost;
use recovery::{BackupSource, Backups, Workspace};
use simio::clock::SimClock;
use simio::sim_disk::SimDisk;
use simtest::stopped_host;

use super::*;
use crate::operations::backups::backed_up::REVOKED_KEY;
use crate::operations::backups::other_site::fill;

#[test]
fn recovery_from_the_disks_survives_a_crash_at_each_write() {
    crash_at_each_write(1, Source::Disks, false);
}

#[test]
fn recovery_from_a_survivor_survives_a_crash_at_each_write() {
    crash_at_each_write(1, Source::Survivor, false);
}

#[test]
fn restore_of_a_point_survives_a_crash_at_each_write_and_keeps_revocations() {
    crash_at_each_write(1, Source::RestorePoint, false);
}

#[test]
fn restore_of_a_file_survives_a_crash_at_each_write_and_keeps_revocations() {
    crash_at_each_write(1, Source::File, false);
}

#[test]
#[ignore = "soak test"]
fn server_starts_after_a_crash_at_each_write_soak() {
    use Source::{Disks, File, RestorePoint, Survivor};
    for seed in crate::support::seeds(1) {
        for source in [Disks, Survivor, RestorePoint, File] {
            crash_at_each_write(seed, source, true);
        }
    }
}

#[test]
fn restore_with_a_slow_clock_begins_above_the_generation_that_it_replaces() {
    for source in [Source::File, Source::RestorePoint] {
        on_one_thread(Box::pin(async move {
            let store = prepare(1, source).await;
            let site = &store.site;
            // The first restore begins a generation that is made from the right time.
            run_command(&store, &host(&store), source).await.unwrap();
            let replaced = stored_generation(site);
            if source == Source::File {
                site.switch_on(0);
                store.assert_at(Moment::Earlier, [0]).await;
                site.cluster.stop(Server(0)).await;
            }

            let mut slow = host(&store);
            let yesterday_ms = site.cluster.clock().wall_ms() - 86_400_000;
            slow.environment.clock = Arc::new(SimClock::new(yesterday_ms));
            run_command(&store, &slow, source).await.unwrap();
            assert!(stored_generation(site) > replaced, "{source:?}");
            finish(&store, source).await;
        }))
    }
}

/// Crashes the command at each change of the disk and at each change of phase, repeats it, and
/// checks the metadata. Starts the server after the last crash in each phase, or after every crash.
fn crash_at_each_write(seed: u64, source: Source, starts_after_every_crash: bool) {
    on_one_thread(Box::pin(async move {
        let store = prepare(seed, source).await;
        let site = &store.site;
        let host = || StoppedHost {
            force: source != Source::Disks,
            ..host(&store)
        };
        let states = record_states(&store, &host(), source).await;

        let mut hit_phases = BTreeSet::new();
        for (nth, (phase, state)) in states.into_iter().enumerate().rev() {
            // The old log is moved before the tables, and the new one begins after their sync.
            let is_moving_files = phase > Planned && !state.exists(&meta_dir().join("log"));
            state.crash();
            state.restart();
            site.restore(0, &state);
            let mut paths = state.files();
            paths.retain(|path| path.starts_with(meta_dir()));
            println!("seed {seed}: crash {nth} in {phase:?} has left {paths:?}");
            // Unlike a journaling file system, the simulated disk can lose both names of a file
            // that is moved to another directory. Then nothing can tell which keys were revoked.
            let has_old_tables = paths.iter().any(|path| path.ends_with("tables.redb"));
            let keeps_revocations = source.is_restore() && has_old_tables;
            assert!(keeps_revocations || is_moving_files || !source.is_restore());

            pass(5 * SECOND).await;
            if keeps_revocations && phase >= Staged {
                assert_refused_without_secret(&store, source).await;
            }
            if let Err(error) = run_command(&store, &host(), source).await {
                // Without `--force`, the command keeps the result of one that was complete.
                let is_complete = !host().force && phase >= Staged;
                let text = format!("{error:#}");
                assert!(is_complete && text.contains("holds metadata"), "{text}");
            }
            let key = check_metadata(site);
            if keeps_revocations {
                assert_eq!(key, Some(CredentialState::Disabled));
            } else {
                assert_eq!(key.is_some(), source.is_restore());
            }
            if hit_phases.insert(phase) || starts_after_every_crash {
                finish(&store, source).await;
            }
        }
        let mut phases = BTreeSet::from([Planned, Staged, Committed]);
        phases.extend(source.is_restore().then_some(Promised));
        assert_eq!(hit_phases, phases);
    }))
}

/// Returns a store whose only server is stopped, and is ready for the command.
async fn prepare(seed: u64, source: Source) -> BackedUp {
    let store = Box::pin(BackedUp::with_files(seed, ONE)).await;
    let site = &store.site;
    site.cluster.stop(Server(0)).await;
    match source {
        Source::Disks => drop(site.take_away(0, &meta_dir())),
        Source::Survivor => {}
        // Only a new machine takes a restore point. The command will replace the later one there.
        Source::RestorePoint => {
            site.wipe(0);
            let (far, host) = (&store.far, host(&store));
            far.restore_on(&host, store.later).await.unwrap();
        }
        Source::File => {
            let path = Moment::Earlier.file();
            let bytes = platform::disk::read(&store.far.disk, path).unwrap();
            platform::disk::replace(site.files(0), path, &bytes).unwrap();
        }
    }
    pass(5 * SECOND).await;
    store
}

/// Returns the first machine as the host of a command that has the cluster secret and `--force`.
pub(super) fn host(store: &BackedUp) -> StoppedHost {
    let site = &store.site;
    let secrets = membership::secret::forms(&store.secret);
    StoppedHost {
        sealer: Sealer::new(secrets.iter().map(bootstrap::Secret::expose)),
        force: true,
        ..stopped_host::host(site.files(0), meta_dir(), site.cluster.clock().clone())
    }
}

/// Runs `kvfs coord members recover` for a survivor, and otherwise `kvfs meta restore`.
pub(super) async fn run_command(
    store: &BackedUp,
    host: &StoppedHost,
    source: Source,
) -> Result<()> {
    match source {
        Source::Disks => Box::pin(restore_from_nodes(store, host)).await,
        Source::Survivor => {
            let member = StoppedHost {
                own_address: Some(domain::member::server_address(&Server(0).to_string())),
                ..self::host(store)
            };
            Box::pin(member.recover_from_survivor()).await.map(drop)
        }
        Source::RestorePoint => store.far.restore_on(host, store.earlier).await.map(drop),
        Source::File => {
            let restore = host.restore_file(Moment::Earlier.file().into());
            Box::pin(restore).await.map(drop)
        }
    }
}

async fn restore_from_nodes(store: &BackedUp, host: &StoppedHost) -> Result<()> {
    let (disk, path) = (&host.environment.disk, "/mnt/d1/kvfs");
    let directory = dn::directory::open(disk.clone(), path.as_ref())?;
    let backups = Backups::find(vec![BackupSource::Directory(&*directory, path.into())]).await?;
    let workspace = Workspace {
        disk: disk.clone(),
        dir: &host.settings.dir,
        progress: &(),
        buffer_bytes: Workspace::DEFAULT_BUFFER_BYTES,
    };
    let secrets = membership::secret::forms(&store.secret);
    let keys = Vec::from_iter(secrets.iter().map(BackupKey::derive));
    let loaded = backups.read(&keys, &workspace).await?;
    let recovery = host.recover_from_disks(loaded.candidate, &loaded.info, &[]);
    recovery.await.map(drop)
}

/// Runs the command, and returns a copy of the disk from before each of its changes, with the phase
/// of that moment. Some phases have no change, so there is also a copy from the start of each.
async fn record_states(
    store: &BackedUp,
    host: &StoppedHost,
    source: Source,
) -> Vec<(Phase, SimDisk)> {
    let files = store.site.files(0).clone();
    let states = Arc::new(Mutex::new(vec![(Planned, files.image())]));
    files.record_states();
    let recorded = states.clone();
    let _listening = listen(move |line| {
        let Some(next) = line.phase() else { return };
        assert!(line.has("source", source));
        let mut recorded = recorded.lock();
        let phase = recorded[recorded.len() - 1].0;
        recorded.extend(files.take_states().into_iter().map(|state| (phase, state)));
        recorded.push((next, files.image()));
    });
    run_command(store, host, source).await.unwrap();
    let last_states = store.site.files(0).take_states().into_iter();
    let mut states = std::mem::take(&mut *states.lock());
    states.extend(last_states.map(|state| (Committed, state)));
    states
}

/// Makes an attempt that fails after it has begun to write. It is refused only if it has found the
/// revocation in the replaced metadata, and it must leave that for the next attempt.
async fn assert_refused_without_secret(store: &BackedUp, source: Source) {
    let host = StoppedHost {
        sealer: Sealer::default(),
        ..host(store)
    };
    let error = run_command(store, &host, source).await.unwrap_err();
    let text = format!("{error:#}");
    assert!(text.contains("KVFS_CLUSTER_SECRET"), "{text}");
}

/// Asserts that the directory has the objects of the source and a hold. Returns the state of the
/// key that was revoked between the two moments, if it exists.
fn check_metadata(site: &Site) -> Option<CredentialState> {
    let (objects, cluster, keys) = peek(site, |tables| {
        let keys = query::credentials(tables, None, usize::MAX)?;
        Ok((tables.count(Table::Objects)?, query::cluster(tables)?, keys))
    });
    assert_eq!(objects, 5);
    assert!(cluster.unwrap().hold().is_some());
    let key = keys.into_iter().find(|(id, _)| id == REVOKED_KEY);
    key.map(|(_, row)| row.state)
}

/// Starts the server, and runs the remaining commands of the procedure. Each of them is first
/// interrupted by a power failure, which covers the phases `Filling` and `Held`.
async fn finish(store: &BackedUp, source: Source) {
    let site = &store.site;
    site.switch_on(0);
    pass(15 * SECOND).await;
    let mut last_command = "kvfs meta release-hold --force";
    if source == Source::RestorePoint {
        let client = StoreClient(site.clients[0].admin());
        let repository = store.far.open().await;
        interrupt(site, fill(&repository, &client)).await;
        let filled = fill(&repository, &client).await.unwrap();
        assert!(filled.completes_restore && !filled.has_lost_objects);
        last_command = RESUME;
    }
    store.assert_at(moment_of(source), [0]).await;
    put(site, 0, 10..11).await;

    interrupt(site, site.run(0, last_command)).await;
    assert!(store.is_on_hold().await || store.is_paused().await);
    expect(site, 0, last_command, 0, "").await;
    assert_done(store, moment_of(source)).await;
    read(site, 0, 10..11).await;
}

/// Cuts the power at the first write during a command, and starts the server again.
async fn interrupt(site: &Site, command: impl Future) {
    let process = site.cluster.power().process(Server(0));
    site.cluster.power().cut_at_change(&[Server(0)], 1);
    tokio::select! {
        biased;
        () = process.ended() => {}
        _ = Box::pin(command) => {}
    }
    assert!(site.files(0).is_down());
    site.switch_on(0);
    pass(10 * SECOND).await;
}

fn stored_generation(site: &Site) -> u64 {
    peek(site, |tables| query::cluster(tables))
        .unwrap()
        .generation
}

fn peek<T>(site: &Site, read: impl FnOnce(&Snapshot) -> Result<T, meta::StorageError>) -> T {
    let files: Arc<dyn Disk> = Arc::new(site.files(0).clone());
    consensus::peek_newest(&meta_dir(), &files, read).unwrap()
}

fn meta_dir() -> PathBuf {
    Path::new(SERVER_DIR).join("meta")
}
