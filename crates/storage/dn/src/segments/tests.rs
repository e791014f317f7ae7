//! Crashes before every change of the disk, in random workloads.

use std::collections::BTreeMap;
use std::sync::mpsc::Receiver;

use testkit::entropy::split_mix;
use testkit::sim_disk::SimDisk;

use super::*;

mod summaries;

/// Small segments, so that a few chunks fill them.
const SMALL: SegmentSizes = SegmentSizes {
    first: 16 << 10,
    largest: 64 << 10,
};

/// Number of different chunks in a workload.
const CHUNKS: u64 = 24;

/// The state in which a chunk must be after a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Stored,
    Absent,
    /// The last change was not acknowledged.
    Either,
}

fn start(disk: &SimDisk, salt: u64) -> Result<Arc<Segments>, String> {
    start_with(disk, salt, summary::MIN_SEGMENTS)
}

/// Starts a node that keeps a summary once it has `summary_from` segments.
fn start_with(disk: &SimDisk, salt: u64, summary_from: usize) -> Result<Arc<Segments>, String> {
    let segments = Arc::new(Segments {
        summary_from,
        ..on(disk, salt)
    });
    let started = segments.start().map(|()| segments);
    started.map_err(|error| format!("start failed: {error:?}"))
}

fn on(disk: &SimDisk, salt: u64) -> Segments {
    Segments::new(Arc::new(disk.clone()), "/segments".into(), salt, SMALL)
}

fn chunk(n: u64) -> (ChunkId, Bytes) {
    let length = [0, 1, 100, 2000, 4096, 5000, 9000, 20_000][n as usize % 8];
    let bytes = Bytes::from(vec![n as u8; length + n as usize]);
    (ChunkId::of(&bytes), bytes)
}

/// Compares all chunks with what is expected. Later restarts must find the same.
fn check(segments: &Segments, expected: &mut BTreeMap<u64, Expected>) -> Result<(), String> {
    for (n, expected) in expected {
        let (id, bytes) = chunk(*n);
        let confirmed = segments.confirm(&id);
        let found = confirmed.and_then(|_| segments.read(id));
        let found = found.map_err(|error| format!("chunk {n}: {error}"))?;
        if found.as_ref().is_some_and(|found| *found != bytes) {
            return Err(format!("chunk {n} has wrong bytes"));
        }

        let state = if found.is_some() {
            Expected::Stored
        } else {
            Expected::Absent
        };
        if *expected != Expected::Either && *expected != state {
            return Err(format!("chunk {n}: {state:?}, expected {expected:?}"));
        }
        *expected = state;
    }
    Ok(())
}

/// A node that changes chunks at random, and what it has acknowledged.
struct Workload {
    disk: SimDisk,
    random: u64,
    expected: BTreeMap<u64, Expected>,
    /// Number of crashes so far.
    crashes: u64,
    /// Number of segments from which the node keeps a summary.
    summary_from: usize,
    /// Whether crashes are tried, which takes most of the time.
    is_crashing: bool,
}

impl Workload {
    fn new(seed: u64) -> Self {
        let disk = SimDisk::new(seed);
        disk.record_states();
        Self {
            disk,
            random: seed,
            expected: (0..CHUNKS).map(|n| (n, Expected::Absent)).collect(),
            crashes: 0,
            summary_from: summary::MIN_SEGMENTS,
            is_crashing: true,
        }
    }

    fn next(&mut self, below: u64) -> u64 {
        split_mix(&mut self.random) % below
    }

    fn start_on(&self, disk: &SimDisk) -> Result<Arc<Segments>, String> {
        start_with(disk, self.random, self.summary_from)
    }

    /// Starts the node, and compares all chunks with what was acknowledged.
    fn start(&mut self) -> Result<Arc<Segments>, String> {
        let segments = self.start_on(&self.disk)?;
        self.crash_everywhere()?;
        check(&segments, &mut self.expected)?;
        Ok(segments)
    }

    /// Stores or removes a chunk, sometimes in the same batch as another one. Returns whether that
    /// was acknowledged.
    fn change(&mut self, segments: &Arc<Segments>) -> Result<bool, String> {
        let n = self.next(CHUNKS);
        let others = (self.next(3) == 0).then(|| (n + 1 + self.next(CHUNKS - 1)) % CHUNKS);
        let others: Vec<_> = others
            .into_iter()
            .map(|other| (other, self.enqueue(segments, other)))
            .collect();

        let (id, bytes) = chunk(n);
        let wanted = self.choose(n);
        let done = match wanted {
            Expected::Stored => segments.put(id, &bytes),
            _ => segments.remove(id),
        };
        // A delete of an absent chunk writes nothing, so the other change may still wait.
        segments.write_waiting();
        self.crash_everywhere()?;

        if done.is_ok() {
            self.expected.insert(n, wanted);
        }
        for (other, (wanted, result)) in others {
            if matches!(result.try_recv(), Ok(Ok(()))) {
                self.expected.insert(other, wanted);
            }
        }
        Ok(done.is_ok())
    }

    /// Chooses the next state of a chunk. Until the change is acknowledged, the old state is also
    /// valid.
    fn choose(&mut self, n: u64) -> Expected {
        let wanted = if self.next(5) < 3 {
            Expected::Stored
        } else {
            Expected::Absent
        };
        if self.expected.get(&n) != Some(&wanted) {
            self.expected.insert(n, Expected::Either);
        }
        wanted
    }

    /// Adds a put or delete to the waiting changes.
    fn enqueue(
        &mut self,
        segments: &Segments,
        n: u64,
    ) -> (Expected, Receiver<Result<(), DiskError>>) {
        let (id, bytes) = chunk(n);
        let wanted = self.choose(n);
        let data = (wanted == Expected::Stored).then(|| (bytes.clone(), Crc32c::of(&bytes)));
        let (done, result) = mpsc::sync_channel(1);
        let done = move |written| drop(done.send(written));
        segments.queue.add((id, data), Box::new(done));
        (wanted, result)
    }

    /// Crashes the disk as it was before each change since the last call, and checks two restarts.
    fn crash_everywhere(&mut self) -> Result<(), String> {
        let states = self.disk.take_states();
        if !self.is_crashing {
            return Ok(());
        }
        for disk in states {
            self.crashes += 1;
            // Sometimes only the process ends. Then the next one also sees what was not synced.
            if self.next(4) > 0 {
                disk.crash();
                disk.restart();
            }

            let mut expected = self.expected.clone();
            for _ in 0..2 {
                check(&*self.start_on(&disk)?, &mut expected)?;
                disk.crash();
                disk.restart();
            }
        }
        Ok(())
    }

    /// Ends the process in one of several ways.
    fn end(&mut self, segments: Arc<Segments>) -> Result<(), String> {
        match self.next(4) {
            0 => {
                self.disk.crash();
                self.disk.restart();
            }
            1 => {
                // The next process must not rely on what this one could not sync.
                self.disk.fail_sync(1);
                while self.change(&segments)? {}
                segments.close();
            }
            2 => {
                // A request can still arrive while the process stops.
                segments.close();
                self.crash_everywhere()?;
                self.change(&segments)?;
            }
            _ => {}
        }
        Ok(())
    }
}

/// Runs a workload with several restarts, and crashes it before each change of the disk. Returns
/// the number of crashes, or the first contradiction.
fn run(seed: u64, lies: bool) -> Result<u64, String> {
    let mut workload = Workload::new(seed);
    workload.disk.lie_about_sync(lies);
    for _ in 0..4 {
        let segments = workload.start()?;
        for _ in 0..40 {
            workload.change(&segments)?;
        }
        workload.end(segments)?;
    }
    workload.start()?;
    Ok(workload.crashes)
}

/// `KVFS_CRASHES` is the number of crashes. More find rarer mistakes.
#[test]
fn acknowledged_changes_survive_crashes() {
    let wanted = std::env::var("KVFS_CRASHES");
    let wanted = wanted.map_or(1500, |wanted| wanted.parse().unwrap());
    let (mut seed, mut crashes) = (0, 0);
    while crashes < wanted {
        crashes += run(seed, false).unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));
        seed += 1;
    }
    println!("{crashes} crashes");
}

#[test]
fn each_injected_bug_is_found() {
    use InjectedBug::*;
    let crashes = || (0..20).for_each(|seed| _ = run(seed, false).unwrap());
    #[rustfmt::skip]
    let table: [(InjectedBug, fn()); 12] = [
        (BatchIsNotSynced,        crashes),
        (NameIsNotSynced,         crashes),
        (RemovalIsNotSynced,      crashes),
        (StartDoesNotSync,        crashes),
        (StartReadsTheCache,      start_ignores_cached_bytes_of_a_failed_sync),
        (TornChunkCounts,         crashes),
        (SaltIsIgnored,           bytes_of_a_chunk_are_not_mistaken_for_a_batch),
        (DeletesAreForgotten,     crashes),
        (OldRecordsAreNotCounted, crashes),
        (NumbersBeginAgain,       batch_numbers_grow_across_restarts),
        (FailedSyncIsForgotten,   nothing_is_written_after_a_failed_sync),
        (SummaryIsTrusted,        summaries::summary_of_other_segments_is_discarded),
    ];
    let mut missed = Vec::new();
    for (bug, test) in table {
        injected_bug::INJECTED.set(Some(bug));
        missed.extend(std::panic::catch_unwind(test).map(|()| bug));
    }
    injected_bug::INJECTED.set(None);
    assert_eq!(missed, []);
}

#[test]
fn missing_syncs_are_found() {
    assert!((0..20).any(|seed| run(seed, true).is_err()));
}

#[test]
fn index_is_the_same_after_a_restart() {
    let mut workload = Workload::new(7);
    for life in 0..5 {
        let segments = workload.start().unwrap();
        for _ in 0..50 {
            workload.change(&segments).unwrap();
        }
        let again = on(&workload.disk, life);
        assert_eq!(*segments.index().unwrap(), *again.index().unwrap());
    }
}

#[test]
fn restart_removes_an_unfinished_spare() {
    let disk = SimDisk::new(1);
    drop(start(&disk, 1).unwrap());
    let unfinished = Path::new("/segments/spare.new");
    drop(disk.create(unfinished).unwrap());

    start(&disk, 2).unwrap();
    assert!(!disk.exists(unfinished));
}

#[test]
fn restart_prepares_little_space() {
    let disk = SimDisk::new(1);
    let segments = start(&disk, 1).unwrap();
    for n in 0..40 {
        let (id, bytes) = chunk(n);
        segments.put(id, &bytes).unwrap();
    }
    assert_eq!(segments.next_size(), SMALL.largest);
    drop(segments);

    let segments = start(&disk, 2).unwrap();
    segments.prepare_spare().unwrap();
    let spare = disk.len("/segments/spare".as_ref()).unwrap();
    assert_eq!(spare, SMALL.first);
}

/// Stores one chunk after the other, and damages the block at `at` of the only segment.
fn with_damage(at: usize) -> Vec<bool> {
    let disk = SimDisk::new(1);
    let segments = start(&disk, 1).unwrap();
    for n in 1..4 {
        let (id, bytes) = chunk(n);
        segments.put(id, &bytes).unwrap();
    }
    drop(segments);
    assert!(disk.corrupt(Path::new("/segments/00000001"), at));

    let segments = start(&disk, 2).unwrap();
    let is_there = |n| {
        let (id, bytes) = chunk(n);
        let found = segments.read(id).unwrap();
        found.is_some_and(|found| found == bytes)
    };
    (1..4).map(is_there).collect()
}

#[test]
fn damage_costs_only_the_chunks_in_its_batch() {
    let block = format::BLOCK as usize;
    assert_eq!(with_damage(9), [true; 3], "the empty first batch");
    assert_eq!(with_damage(block + 9), [false, true, true], "a table");
    assert_eq!(with_damage(3 * block - 1), [true; 3], "unused space");
    let bytes = with_damage(3 * block + 100);
    assert_eq!(bytes, [true, true, false], "the bytes of a chunk");
}

/// Regression test: `kvfs fsck` reported such a chunk as missing, but not as damaged.
#[test]
fn damage_in_the_last_batch_is_visible_after_a_stop() {
    let disk = SimDisk::new(1);
    let segments = start(&disk, 1).unwrap();
    let (id, bytes) = chunk(3);
    segments.put(id, &bytes).unwrap();
    segments.close();

    let damaged = vec![9; bytes.len()];
    segments.damage(id, &damaged).unwrap();
    assert_eq!(on(&disk, 2).read(id).unwrap(), Some(damaged.into()));
}

/// A chunk that fills its segment well. Otherwise compaction would write it again, and so undo a
/// forged delete.
fn victim() -> (ChunkId, Bytes) {
    let bytes = Bytes::from(vec![3; 60_000]);
    (ChunkId::of(&bytes), bytes)
}

/// Stores the victim. Then stores a chunk that contains `forged` at the beginning of a block, in a
/// new segment. The table of that chunk is damaged, so the next start searches the chunk's bytes
/// for batches. Returns whether that start finds the victim.
fn victim_survives(forged: &[u8]) -> bool {
    let (id, bytes) = victim();
    let block = format::BLOCK as usize;
    let with_gap = |gap| Bytes::from([&vec![1; gap], forged].concat());
    let data = |bytes: Bytes| Some((bytes.clone(), Crc32c::of(&bytes)));
    let (table, _) = format::encode((1, 2), &[(id, data(with_gap(block)))], 0).unwrap();
    // The length of a table depends a little on the checksum in it.
    let gaps = block - table.data_at as usize - 2..;

    let (disk, place) = gaps
        .take(5)
        .find_map(|gap| {
            let disk = SimDisk::new(1);
            start(&disk, 1).unwrap().put(id, &bytes).unwrap();
            let segments = start(&disk, 2).unwrap();
            let malicious = ChunkId::of(&with_gap(gap));
            segments.put(malicious, &with_gap(gap)).unwrap();
            let place = segments.place(&malicious).unwrap().unwrap();
            (place.at as usize + gap)
                .is_multiple_of(block)
                .then_some((disk, place))
        })
        .expect("one gap aligns the forged bytes");
    let table_at = place.at as usize / block * block;
    assert!(disk.corrupt(Path::new("/segments/00000002"), table_at + 9));

    start(&disk, 3).unwrap().read(id).unwrap() == Some(bytes.clone())
}

/// Regression test: in the first batch of a segment, a forged delete was accepted.
#[test]
fn bytes_of_a_chunk_are_not_mistaken_for_a_batch() {
    let (_, delete) = format::encode((7, 1000), &[(victim().0, None)], 0).unwrap();
    assert!(victim_survives(&delete));
}

/// Regression test: the node took these bytes for a segment of a later version, and did not start.
#[test]
fn bytes_of_a_chunk_are_not_mistaken_for_another_format() {
    let length_and_format = [1, 0, 0, 0, 0xee];
    let checksum = Crc32c::of(&length_and_format).0.to_le_bytes();
    let record = [&checksum[..], &length_and_format].concat();
    assert!(victim_survives(&record));
}

/// Regression test: compaction tried the same segment again and again, and freed no space.
#[test]
fn unreadable_chunk_does_not_stop_compaction() {
    let disk = SimDisk::new(1);
    let segments = start(&disk, 1).unwrap();
    let (id, bytes) = chunk(1);
    segments.put(id, &bytes).unwrap();
    let place = segments.place(&id).unwrap().unwrap();
    assert!(disk.make_unreadable(Path::new("/segments/00000001"), place.at.into()));

    force_compactions(&disk, &segments);
    assert!(segments.read(id).is_err(), "the damage stays visible");
}

#[test]
fn compaction_does_not_make_a_wrong_read_permanent() {
    for is_only_in_cache in [false, true] {
        let disk = SimDisk::new(1);
        let segments = start(&disk, 1).unwrap();
        let (id, bytes) = chunk(2);
        segments.put(id, &bytes).unwrap();
        segments.close();
        disk.write_back();
        let path = Path::new("/segments/00000001");
        let at = segments.place(&id).unwrap().unwrap().at as usize;
        assert!(disk.corrupt(path, at));
        // A second flip undoes the first.
        if is_only_in_cache {
            assert!(disk.rot(path, at, 0));
        }

        force_compactions(&disk, &segments);
        let is_kept = disk.corrupt(path, at);
        assert_eq!(segments.read(id).unwrap(), Some(bytes));
        assert_eq!(is_kept, !is_only_in_cache);
    }
}

#[test]
fn disk_that_is_short_of_room_frees_a_few_deleted_chunks() {
    let disk = SimDisk::new(1);
    let segments = start(&disk, 1).unwrap();
    let chunk = |nth: u32| Bytes::from(nth.to_le_bytes().repeat(7000));
    for bytes in (0..100).map(chunk) {
        segments.put(ChunkId::of(&bytes), &bytes).unwrap();
    }
    for bytes in (10..16).map(chunk) {
        segments.remove(ChunkId::of(&bytes)).unwrap();
    }
    segments.watch_space();
    let before = used_bytes(&disk);

    segments.set_reserve(u64::MAX / 4);
    segments.watch_space();
    assert!(used_bytes(&disk) < before - 100_000);
}

fn force_compactions(disk: &SimDisk, segments: &Arc<Segments>) {
    // Half of these chunks stay, so that the first segment is the emptiest.
    let mut live_bytes = 0;
    for nth in 0..200_u32 {
        let bytes = Bytes::from(nth.to_le_bytes().repeat(5000));
        let id = ChunkId::of(&bytes);
        segments.put(id, &bytes).unwrap();
        if nth % 2 == 0 {
            segments.remove(id).unwrap();
        } else {
            live_bytes += bytes.len() as u64;
        }
    }

    assert!(used_bytes(disk) < live_bytes * 3 / 2);
}

#[test]
fn failed_write_does_not_count_later() {
    let disk = SimDisk::new(1);
    let segments = start(&disk, 1).unwrap();
    let (id, bytes) = chunk(4);
    segments.put(id, &bytes).unwrap();
    disk.set_capacity(0);
    let (other, more) = chunk(5);
    assert!(matches!(segments.put(other, &more), Err(DiskError::Io(_))));
    disk.set_capacity(1 << 40);
    drop(segments);

    let segments = start(&disk, 2).unwrap();
    assert_eq!(segments.read(id).unwrap(), Some(bytes.clone()));
    assert_eq!(segments.read(other).unwrap(), None);
}

#[test]
fn many_callers_share_batches() {
    let disk = SimDisk::new(1);
    let segments = start(&disk, 1).unwrap();
    std::thread::scope(|scope| {
        for caller in 0..8 {
            let segments = &segments;
            scope.spawn(move || {
                for n in 0..200_u32 {
                    let bytes = Bytes::from(format!("{caller} {n}"));
                    let id = ChunkId::of(&bytes);
                    segments.put(id, &bytes).unwrap();
                    if n % 3 > 0 {
                        segments.remove(id).unwrap();
                    }
                    let expected = (n % 3 == 0).then(|| bytes.to_vec());
                    assert_eq!(segments.read(id).unwrap(), expected.map(Bytes::from));
                }
            });
        }
    });

    let again = on(&disk, 2);
    assert_eq!(*segments.index().unwrap(), *again.index().unwrap());
    let count: usize = (0..=255)
        .map(|bucket| again.ids(bucket).unwrap().len())
        .sum();
    assert_eq!(count, 8 * 67);
}

#[test]
fn nothing_is_written_after_a_failed_sync() {
    let disk = SimDisk::new(1);
    let segments = start(&disk, 1).unwrap();
    let (id, bytes) = chunk(4);
    segments.put(id, &bytes).unwrap();
    disk.fail_sync(1);
    let (other, more) = chunk(5);
    for _ in 0..2 {
        assert!(matches!(
            segments.put(other, &more),
            Err(DiskError::Sync(_))
        ));
    }
    assert_eq!(segments.read(id).unwrap(), Some(bytes.clone()));
}

/// After a failed sync, the page cache has bytes that the disk does not have. If the next process
/// used them, it would report a chunk that a power failure destroys.
#[test]
fn start_ignores_cached_bytes_of_a_failed_sync() {
    for seed in 0..20 {
        let disk = SimDisk::new(seed);
        let segments = start(&disk, 1).unwrap();
        let (id, bytes) = chunk(1);
        segments.put(id, &bytes).unwrap();
        disk.fail_sync(1);
        let (id, bytes) = chunk(3);
        segments.put(id, &bytes).unwrap_err();
        drop(segments);

        let mut expected = BTreeMap::from([(1, Expected::Stored), (3, Expected::Either)]);
        check(&start(&disk, 2).unwrap(), &mut expected).unwrap();
        disk.crash();
        disk.restart();
        check(&start(&disk, 3).unwrap(), &mut expected).unwrap();
    }
}

#[test]
fn uncached_read_sees_the_disk_and_keeps_the_cache() {
    let disk = SimDisk::new(1);
    let segments = start(&disk, 1).unwrap();
    let (id, bytes) = chunk(1);
    segments.put(id, &bytes).unwrap();

    // After a failed sync, the cache and the disk have different bytes.
    let cached = vec![9; bytes.len()];
    segments.damage(id, &cached).unwrap();
    disk.fail_sync(1);
    segments.file(1).unwrap().sync_data().unwrap_err();

    assert_eq!(segments.read_uncached(id).unwrap().unwrap(), bytes);
    assert_eq!(segments.read(id).unwrap().unwrap(), cached);
}

/// The format promises this order, although a start only needs the order of the segments.
#[test]
fn batch_numbers_grow_across_restarts() {
    let disk = SimDisk::new(1);
    let (id, bytes) = chunk(1);
    let mut last = 0;
    for salt in 0..3 {
        let segments = start(&disk, salt).unwrap();
        segments.put(id, &bytes).unwrap();

        let (_, number) = segments.read_index().unwrap();
        assert!(number > last, "batch {number} follows batch {last}");
        last = number;
    }
}

/// Counts all files, also the open segment, the spare one and the index files.
#[test]
fn overwriting_takes_little_more_space_than_the_data() {
    const LIVE: usize = 2000;
    const CHUNK_BYTES: usize = 4000;

    let disk = SimDisk::new(1);
    let segments = start(&disk, 1).unwrap();
    let mut random = 1;
    let mut live = Vec::new();
    let mut peak_bytes = 0;
    for nth in 0..6000_u32 {
        let mut bytes = vec![0; CHUNK_BYTES];
        bytes[..4].copy_from_slice(&nth.to_le_bytes());
        let id = ChunkId::of(&bytes);
        segments.put(id, &bytes.into()).unwrap();
        live.push(id);
        if live.len() > LIVE {
            let old = live.swap_remove(split_mix(&mut random) as usize % live.len());
            segments.remove(old).unwrap();
        }
        if nth % 50 == 0 {
            peak_bytes = peak_bytes.max(used_bytes(&disk));
        }
    }

    let ratio = peak_bytes as f64 / (LIVE * CHUNK_BYTES) as f64;
    println!("{ratio:.3} times the live data");
    assert!(ratio <= 1.3);
}

fn used_bytes(disk: &SimDisk) -> u64 {
    let dir = Path::new("/segments");
    let length = |name: &String| disk.len(&dir.join(name)).unwrap();
    disk.list(dir).unwrap().iter().map(length).sum()
}

#[test]
fn compaction_keeps_the_token_of_a_chunk() {
    let segments = start(&SimDisk::new(1), 1).unwrap();
    let (kept, bytes) = chunk(2);
    segments.put(kept, &bytes).unwrap();
    assert!(segments.set_draw(&kept, 7));
    let before = segments.place(&kept).unwrap();
    for (id, bytes) in (3..CHUNKS).map(chunk) {
        segments.put(id, &bytes).unwrap();
        segments.remove(id).unwrap();
    }
    assert_ne!(segments.place(&kept).unwrap(), before);
    assert_eq!(segments.draw(&kept), Some(7));
}

#[test]
fn only_short_batches_get_zeros_and_both_survive_a_crash() {
    for (length, has_spare) in [(64 << 10, true), (1 << 20, false)] {
        let disk = SimDisk::new(1);
        let start = |salt| {
            let sizes = SegmentSizes::default();
            let segments = Segments::new(Arc::new(disk.clone()), "/s".into(), salt, sizes);
            segments.start().unwrap();
            Arc::new(segments)
        };
        let chunks = (0..(6 << 20) / length).map(|nth| Bytes::from(vec![nth as u8; length]));
        let segments = start(1);
        assert!(length <= segments.max_chunk_bytes());
        for bytes in chunks.clone() {
            segments.put(ChunkId::of(&bytes), &bytes).unwrap();
        }
        assert_eq!(disk.exists(Path::new("/s/spare")), has_spare);

        disk.crash();
        disk.restart();
        let segments = start(2);
        for bytes in chunks {
            assert!(segments.read(ChunkId::of(&bytes)).unwrap() == Some(bytes));
        }
    }
}

#[test]
fn open_segments_stay_within_their_limit() {
    let segments = start(&SimDisk::new(1), 1).unwrap();
    segments.limit_open_files(2);
    for (id, bytes) in (0..100).map(chunk) {
        segments.put(id, &bytes).unwrap();
    }
    for (id, bytes) in (0..100).map(chunk) {
        assert_eq!(segments.read(id).unwrap(), Some(bytes));
    }
    assert_eq!(segments.files.lock().len(), 2);
}
