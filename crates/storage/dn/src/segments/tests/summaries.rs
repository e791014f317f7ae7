//! The summary of the index files: crashes, damage, its cost, and the start of a full hard disk.

use super::*;

const DIR: &str = "/segments";
const SUMMARY: &str = "/segments/summary";

/// Starts a node that keeps a summary from two segments on.
fn start(disk: &SimDisk, salt: u64) -> Arc<Segments> {
    start_with(disk, salt, 2).unwrap()
}

fn write_file(disk: &SimDisk, path: &Path, bytes: &[u8]) {
    remove(disk, path).unwrap();
    let file = disk.create(path).unwrap();
    file.write_at(bytes, 0).unwrap();
    file.sync_data().unwrap();
}

/// Returns a chunk that fills its blocks well, so that it causes no compaction.
fn dense(nth: u32) -> (ChunkId, Bytes) {
    let bytes = Bytes::from(nth.to_le_bytes().repeat(8000));
    (ChunkId::of(&bytes), bytes)
}

fn put_all(segments: &Arc<Segments>, chunks: std::ops::Range<u32>) {
    for (id, bytes) in chunks.map(dense) {
        segments.put(id, &bytes).unwrap();
    }
}

fn assert_stored(segments: &Segments, chunks: std::ops::Range<u32>) {
    assert_eq!(segments.count().unwrap(), chunks.len());
    for (id, bytes) in chunks.map(dense) {
        assert!(segments.read(id).unwrap() == Some(bytes));
    }
}

/// Between two lives, the summary is damaged, cut off, removed, or set back to an earlier state, as
/// a release that does not know the file would leave it.
#[test]
fn no_state_of_the_summary_changes_the_chunks() {
    /// Starts the node, and compares its index with one that is built without the summary.
    fn start_and_compare(workload: &mut Workload) -> Arc<Segments> {
        let segments = workload.start().unwrap();
        while let Some(removed) = segments.confirm_next().unwrap() {
            assert_eq!(removed, 0);
        }
        let without_summary = on(&workload.disk, 0);
        assert_eq!(
            *segments.index().unwrap(),
            *without_summary.index().unwrap()
        );
        segments
    }

    for seed in 0..2 {
        let mut workload = Workload::new(seed);
        workload.summary_from = 2;
        let (disk, path) = (workload.disk.clone(), Path::new(SUMMARY));
        // The workload writes mostly padding, so compaction removes its segments as soon as they
        // are closed. Only dense chunks keep enough segments for a summary.
        put_all(&start(&disk, 1000), 0..6);
        drop(disk.take_states());

        let mut earlier = Vec::new();
        for life in 0..7 {
            let segments = start_and_compare(&mut workload);
            // This put fills a segment, so the first changes close it and extend the summary.
            put_all(&segments, 6 + life..7 + life);
            workload.crash_everywhere().unwrap();
            for nth in 0..25 {
                workload.is_crashing = nth < 2;
                workload.change(&segments).unwrap();
            }
            workload.is_crashing = true;
            assert!(segments.read_summary().count() > 0, "{seed}, {life}");
            workload.end(segments).unwrap();

            let mut bytes = disk::read(&disk, path).unwrap_or_default();
            let at = workload.next(bytes.len().max(1) as u64) as usize;
            match life {
                0 => earlier.clone_from(&bytes),
                1 | 5 => bytes.clone_from(&earlier),
                2 => bytes.truncate(at),
                3 => bytes
                    .iter_mut()
                    .skip(at)
                    .take(1)
                    .for_each(|byte| *byte ^= 1),
                _ => {}
            }
            write_file(&disk, path, &bytes);
            if life == 4 {
                disk.remove(path).unwrap();
            }
        }
        let segments = start_and_compare(&mut workload);
        for (id, bytes) in (0..13).map(dense) {
            assert!(segments.read(id).unwrap() == Some(bytes));
        }
    }
}

/// The segments are removed by hand, and an earlier release uses their numbers again.
#[test]
pub(super) fn summary_of_other_segments_is_discarded() {
    let (disk, other) = (SimDisk::new(1), SimDisk::new(2));
    put_all(&start(&other, 1), 100..120);
    put_all(&start(&disk, 2000), 0..30);
    let foreign = disk::read(&other, Path::new(SUMMARY)).unwrap();
    write_file(&disk, Path::new(SUMMARY), &foreign);

    for salt in [3000, 4000] {
        assert_stored(&start(&disk, salt), 0..30);
    }
}

#[test]
fn start_needs_no_room_for_the_summary() {
    let disk = SimDisk::new(1);
    let segments = start(&disk, 1);
    put_all(&segments, 0..20);
    segments.close();
    disk.remove(Path::new(SUMMARY)).unwrap();
    // The start would remove the spare segment, and so make room.
    remove(&disk, Path::new("/segments/spare")).unwrap();

    disk.set_capacity(used_bytes(&disk) + 300);
    let segments = start(&disk, 2);
    assert_stored(&segments, 0..20);
    assert!(segments.read_summary().count() < segments.file_count());

    disk.set_capacity(1 << 40);
    let segments = start(&disk, 3);
    assert_stored(&segments, 0..20);
    assert_eq!(segments.read_summary().count(), segments.file_count());
}

#[test]
fn summary_follows_puts_and_shrinks_after_deletes() {
    let disk = SimDisk::new(1);
    let segments = start(&disk, 1);
    put_all(&segments, 0..400);
    assert_eq!(segments.read_summary().count(), segments.file_count() - 1);

    let long = disk.len(Path::new(SUMMARY)).unwrap();
    for (id, _) in (0..390).map(dense) {
        segments.remove(id).unwrap();
    }
    assert!(segments.read_summary().count() <= 2 * segments.file_count());
    assert!(disk.len(Path::new(SUMMARY)).unwrap() < long);
    assert_stored(&start(&disk, 2), 390..400);
}

#[test]
fn truncated_segment_is_noticed_before_its_chunk_is_confirmed() {
    let disk = SimDisk::new(1);
    let segments = start(&disk, 1);
    put_all(&segments, 0..20);
    let (lost, intact) = (dense(0).0, dense(10).0);
    let place = segments.place(&lost).unwrap().unwrap();
    let file = disk.open(&path(Path::new(DIR), place.segment)).unwrap();
    file.set_len(u64::from(place.at) + 1).unwrap();

    let segments = start(&disk, 2);
    let listed = |id: ChunkId| {
        let entries = segments.entries(id.as_bytes()[0]).unwrap();
        let found = entries.into_iter().find(|entry| entry.0 == id);
        found.map(|(_, length, _)| length)
    };
    assert_eq!([listed(lost), listed(intact)], [Some(None), Some(None)]);
    assert!(segments.unconfirmed(lost.as_bytes()[0]).contains(&lost));
    assert!(segments.confirm(&lost).unwrap() > 0);
    assert_eq!(segments.confirm(&intact).unwrap(), 0);
    assert_eq!([listed(lost), listed(intact)], [None, Some(Some(32_000))]);
}

#[test]
fn confirming_all_segments_costs_one_step_each_and_finds_the_truncated_one() {
    let disk = SimDisk::new(1);
    let segments = start(&disk, 1);
    put_all(&segments, 0..20);
    let lost = dense(10).0;
    let place = segments.place(&lost).unwrap().unwrap();
    let file = disk.open(&path(Path::new(DIR), place.segment)).unwrap();
    file.set_len(u64::from(place.at) + 1).unwrap();

    let segments = start(&disk, 2);
    let first = segments.confirmed().unwrap();
    let mut removed = 0;
    for done in first.done..first.total {
        assert_eq!(segments.confirmed().unwrap().done, done);
        removed += segments.confirm_next().unwrap().unwrap();
    }
    assert!(segments.confirmed().is_none());
    assert_eq!(segments.confirm_next().unwrap(), None);
    assert_eq!(segments.length(&lost).unwrap(), None);
    assert_eq!(segments.count().unwrap(), 20 - removed);
}

/// Creates a segment with one tiny chunk, and its index file if it `is_closed`.
fn create_segment(disk: &SimDisk, number: u32, is_closed: bool) {
    let (dir, bytes) = (Path::new(DIR), Bytes::from(number.to_le_bytes().to_vec()));
    let change = (
        ChunkId::of(&bytes),
        Some((bytes.clone(), Crc32c::of(&bytes))),
    );
    let (batch, written) = format::encode((number.into(), number.into()), &[change], 0).unwrap();
    let end = batch.data_at as usize + bytes.len();
    write_file(disk, &path(dir, number), &written[..end]);
    if is_closed {
        write_file(
            disk,
            &index_path(dir, number),
            &framed::encode(&vec![batch]),
        );
    }
}

/// Returns the length of the index of a full segment, which has 128 shards of 1 MiB.
fn full_index_bytes() -> usize {
    let bytes = Bytes::from(vec![1; 1 << 20]);
    let change = (
        ChunkId::of(&bytes),
        Some((bytes.clone(), Crc32c::of(&bytes))),
    );
    let (batch, _) = format::encode((u64::MAX, 1 << 24), &[change], 100 << 20).unwrap();
    framed::encode(&vec![batch; 128]).len()
}

/// Models a hard disk with 10 ms for a seek and 150 MB/s, whose cache is empty.
///
/// The simulated disk counts a seek for every 50 names of the directory, for each inode, and for
/// the contents of each file. Its segments are tiny, so the model adds the transfer of the indexes
/// of full segments. It does not count the time of the processor.
#[test]
fn hard_disk_with_100_000_segments_starts_within_a_minute() {
    const SEGMENTS: u32 = 100_000;
    /// The seeks that the simulated disk does not see here: the inodes and the blocks of a node's
    /// 256 other directories, 100 extents of the summary, and 128 tables of the open segment.
    const OTHER_SEEKS: u64 = 2 * 256 + 100 + 128;

    let disk = SimDisk::new(1);
    disk::make_dir(&disk, Path::new(DIR)).unwrap();
    let transfer = f64::from(SEGMENTS) * full_index_bytes() as f64 / 150e6;
    let seconds_after_power_failure = |chunks: u32| {
        disk.sync_dir(Path::new(DIR)).unwrap();
        disk.crash();
        disk.restart();
        let before = disk.seeks();
        let segments = start_with(&disk, 1, summary::MIN_SEGMENTS).unwrap();
        assert_eq!(segments.count().unwrap(), chunks as usize);
        (disk.seeks() - before + OTHER_SEEKS) as f64 * 0.010 + transfer
    };

    (1..=SEGMENTS).for_each(|number| create_segment(&disk, number, true));
    let without = seconds_after_power_failure(SEGMENTS);

    // The kernel writes the summary within half a minute. In that time, the disk can fill 35
    // further segments, whose entries the power failure loses. The last segment is still open.
    let file = disk.open(Path::new(SUMMARY)).unwrap();
    file.sync_data().unwrap();
    let last = SEGMENTS + 35;
    (SEGMENTS + 1..=last).for_each(|number| create_segment(&disk, number, number < last));
    let with = seconds_after_power_failure(last);

    println!("{SEGMENTS} segments: {with:.0} s with the summary, {without:.0} s without it");
    assert!(with < 60.0 && without > 1800.0);
}
