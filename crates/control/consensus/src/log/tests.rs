//! Tests the log on a simulated disk, with crashes. A *frame* is everything that the log writes
//! with one sync.

use std::path::PathBuf;
use testkit::entropy::split_mix;
use testkit::sim_disk::SimDisk;

use super::*;
use crate::record::{Kind, Presence};

/// Small files and little memory, so that entries are read from files.
fn settings() -> Settings {
    Settings {
        log_file_bytes: 8000,
        log_cache_bytes: 500,
        ..Settings::simulated("/")
    }
}

fn open(disk: &SimDisk) -> Arc<Log> {
    open_with(disk, settings())
}

fn open_with(disk: &SimDisk, settings: Settings) -> Arc<Log> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    super::open(&settings, &disk).unwrap()
}

fn at(index: u64) -> EntryId {
    EntryId { term: 1, index }
}

fn entry(index: u64, bytes: usize) -> LogEntry {
    LogEntry {
        at: at(index),
        kind: Kind::Commands,
        body: vec![7; bytes].into(),
    }
}

/// Returns the files of the log, without the spare one.
fn files(disk: &SimDisk) -> Vec<PathBuf> {
    let names = disk.list(Path::new("/log")).unwrap().into_iter();
    let names = names.filter(|name| name.ends_with(".log"));
    names.map(|name| Path::new("/log").join(name)).collect()
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct LogContents {
    vote: Option<StoredVote>,
    bounds: Bounds,
    entries: Vec<LogEntry>,
}

fn contents(log: &Log) -> LogContents {
    LogContents {
        vote: log.vote(),
        bounds: log.bounds(),
        entries: log.read(0, u64::MAX, usize::MAX).unwrap(),
    }
}

/// Changes the log at random.
fn change(log: &Arc<Log>, random: &mut u64, done: Done) {
    let mut next = |below| split_mix(random) % below;
    let Bounds { purged, last } = log.bounds();
    let first = purged.map_or(0, |purged| purged.index + 1);
    let end = last.map_or(0, |last| last.index + 1);
    match next(8) {
        0 => {
            let vote = StoredVote {
                term: next(100),
                granted: false,
                node: 1,
            };
            log.save_vote(vote, done);
        }
        1 if end > first => log.truncate_after(Some(at(first + next(end - first))), done),
        2 if end > first => log.purge(at(first + next(end - first)), done),
        _ => {
            let entries = (end..=end + next(3)).map(|index| entry(index, 1 + next(1500) as usize));
            log.append(entries.collect(), done);
        }
    }
}

/// After a crash, each frame has survived completely or not at all, all acknowledged writes have
/// survived, and the log accepts new writes.
#[test]
fn log_survives_a_crash_before_every_change_of_the_disk() {
    let mut crashes = 0;
    for seed in 0..12 {
        let (disk, mut random) = (SimDisk::new(seed), seed);
        disk.record_states();
        let log = open(&disk);
        let mut before = contents(&log);
        for _ in 0..40 {
            // While the disk hangs, changes wait for the same frame.
            let (tell, told) = mpsc::channel();
            let changes = 1 + split_mix(&mut random) % 3;
            disk.hang();
            for _ in 0..changes {
                let tell = tell.clone();
                change(
                    &log,
                    &mut random,
                    Box::new(move |result| tell.send(result).unwrap()),
                );
            }
            disk.respond();
            drop(tell);
            assert_eq!(told.iter().map(Result::unwrap).count() as u64, changes);

            let after = contents(&log);
            for disk in disk.take_states() {
                crashes += 1;
                // Sometimes only the process crashes, and not the machine. The next process then
                // also sees unsynced writes.
                if !split_mix(&mut random).is_multiple_of(4) {
                    disk.crash();
                    disk.restart();
                }
                let mut expected = vec![before.clone(), after.clone()];
                for _ in 0..2 {
                    let log = open(&disk);
                    let found = contents(&log);
                    assert!(expected.contains(&found), "seed {seed}: {found:?}");
                    let next = found.bounds.last.map_or(0, |last| last.index + 1);
                    durably(|done| log.append(vec![entry(next, 700)], done)).unwrap();
                    expected = vec![contents(&log)];
                    disk.crash();
                    disk.restart();
                }
            }
            before = after;
        }
    }
    assert!(crashes > 1000, "only {crashes} crashes");
}

/// A commit costs one write and one sync, and does not change the length of the file.
#[test]
fn files_are_filled_with_zeros_before_use() {
    let disk = SimDisk::new(1);
    let large_files = Settings {
        log_file_bytes: 1 << 20,
        ..settings()
    };
    let log = open_with(&disk, large_files);
    durably(|done| log.append(vec![entry(0, 100)], done)).unwrap();
    let (bytes, before) = (disk.len(&files(&disk)[0]).unwrap(), disk.counters());
    for index in 1..=50 {
        durably(|done| log.append(vec![entry(index, 100)], done)).unwrap();
    }
    assert_eq!(disk.len(&files(&disk)[0]).unwrap(), bytes);
    assert_eq!(disk.counters().writes - before.writes, 50);
    assert_eq!(disk.counters().syncs - before.syncs, 50);
    assert!(log.file_bytes() < bytes);
}

#[test]
fn writes_that_wait_share_a_sync() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    let (tell, told) = mpsc::channel();
    let syncs = disk.counters().syncs;
    disk.hang();
    for index in 0..100 {
        let tell = tell.clone();
        let done: Done = Box::new(move |result| tell.send(result).unwrap());
        log.append(vec![entry(index, 10)], done);
    }
    assert_eq!(log.read(0, 200, usize::MAX).unwrap().len(), 100);
    assert!(told.try_recv().is_err(), "nothing is durable yet");
    disk.respond();
    drop(tell);
    assert_eq!(told.iter().map(Result::unwrap).count(), 100);
    assert_eq!(log.commits().last_batch, 100);
    assert!(disk.counters().syncs - syncs <= 3);
}

/// Without space for a spare file, the log uses an empty one.
#[test]
fn log_continues_without_prepared_files() {
    let disk = SimDisk::new(1);
    let little_space = Settings {
        reserve_bytes: u64::MAX,
        ..settings()
    };
    let log = open_with(&disk, little_space);
    for index in 0..8 {
        durably(|done| log.append(vec![entry(index, 700)], done)).unwrap();
    }
    assert!(files(&disk).len() > 1);
    assert!(disk.len(Path::new("/log/spare")).is_err());
    let before = contents(&log);
    disk.crash();
    disk.restart();
    assert_eq!(contents(&open(&disk)), before);
}

/// A write that succeeded after a failed write could leave a gap in the log.
#[test]
fn nothing_is_written_after_a_failed_sync() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    durably(|done| log.append(vec![entry(0, 10)], done)).unwrap();
    disk.fail_sync(1);
    assert!(durably(|done| log.append(vec![entry(1, 10)], done)).is_err());
    let before = disk.counters();
    assert!(durably(|done| log.append(vec![entry(2, 10)], done)).is_err());
    assert_eq!(disk.counters(), before);
}

/// Regression test, found by random crashes: the first remaining file begins with a purge up to 3,
/// and a later purge removed entries 4 to 6. Reading reported the step from 3 to 7 as damage.
#[test]
fn older_purge_before_a_gap_is_valid() {
    let disk = SimDisk::new(1);
    let open = || {
        let log_file_bytes = 200;
        open_with(
            &disk,
            Settings {
                log_file_bytes,
                ..settings()
            },
        )
    };
    let log = open();
    let entries = |indexes: std::ops::RangeInclusive<u64>| -> Vec<_> {
        indexes.map(|index| entry(index, 100)).collect()
    };
    durably(|done| log.append(entries(1..=3), done)).unwrap();
    durably(|done| log.append(entries(4..=6), done)).unwrap();
    durably(|done| log.purge(at(3), done)).unwrap();
    durably(|done| log.append(entries(7..=7), done)).unwrap();
    durably(|done| log.purge(at(6), done)).unwrap();
    let log = open();
    let bounds = Bounds {
        purged: Some(at(6)),
        last: Some(at(7)),
    };
    assert_eq!(log.bounds(), bounds);
    assert_eq!(log.read(0, 9, usize::MAX).unwrap(), entries(7..=7));
}

/// Regression test: a purge in a later term removes a file whose last entries were truncated.
/// Reading reported them as missing, so the coordinator did not start.
#[test]
fn truncated_entries_of_a_removed_file_are_not_missing() {
    let disk = SimDisk::new(1);
    let small_files = || Settings {
        log_file_bytes: 200,
        ..settings()
    };
    let in_term = |term, indexes: std::ops::RangeInclusive<u64>| -> Vec<_> {
        let entry = |index| LogEntry {
            at: EntryId { term, index },
            ..entry(index, 100)
        };
        indexes.map(entry).collect()
    };
    let log = open_with(&disk, small_files());
    durably(|done| log.append(in_term(1, 1..=9), done)).unwrap();
    durably(|done| log.purge(at(1), done)).unwrap();
    durably(|done| log.append(in_term(1, 10..=10), done)).unwrap();

    // A new leader replaces the entries from 4 on.
    durably(|done| log.truncate_after(Some(at(3)), done)).unwrap();
    durably(|done| log.append(in_term(2, 4..=6), done)).unwrap();
    durably(|done| log.purge(EntryId { term: 2, index: 5 }, done)).unwrap();

    let log = open_with(&disk, small_files());
    assert_eq!(log.read(0, 11, usize::MAX).unwrap(), in_term(2, 6..=6));
}

/// If this counted as a disk error, a shutdown under load would mark the disk as untrustworthy, and
/// the next start would fail.
#[test]
fn write_that_waits_at_the_close_is_no_error_of_the_disk() {
    let log = open(&SimDisk::new(1));
    log.pause();
    let written = durably(|done| {
        log.append(vec![entry(0, 10)], done);
        log.close();
        log.resume();
    });
    let error = written.unwrap_err();
    assert!(NotAttempted::of(&error).is_some(), "{error}");
}

/// Opens a log whose entries share one file. If a purge removes the file with the last purged
/// entry, the fingerprint of that entry does not outlast a restart.
fn open_single_file(disk: &SimDisk) -> Arc<Log> {
    let settings = Settings {
        log_file_bytes: 1 << 18,
        ..settings()
    };
    open_with(disk, settings)
}

/// Returns a log with an entry for each of these bodies. An empty body stands for a blank entry.
fn log_with(disk: &SimDisk, bodies: &[&str]) -> Arc<Log> {
    let log = open_single_file(disk);
    for (index, body) in (0..).zip(bodies) {
        let entry = LogEntry {
            at: at(index),
            kind: if body.is_empty() {
                Kind::Blank
            } else {
                Kind::Commands
            },
            // Long entries do not stay in memory.
            body: body.repeat(300).into(),
        };
        durably(|done| log.append(vec![entry], done)).unwrap();
    }
    log
}

#[test]
fn fingerprints_tell_histories_with_equal_ids_apart() {
    let own = log_with(&SimDisk::new(1), &["a", "b", "", "", "", "c", "d"]);
    #[rustfmt::skip]
    let cases: [(&str, &[&str], Presence); 6] = [
        ("a prefix",                       &["a", "b"],                            Presence::Present),
        ("a prefix that ends blank",       &["a", "b", "", "", ""],                Presence::Present),
        ("other commands",                 &["a", "x"],                            Presence::Missing),
        ("blanks after other commands",    &["a", "x", "", "", ""],                Presence::Missing),
        ("a blank in place of commands",   &["a", ""],                             Presence::Missing),
        ("a longer log",                   &["a", "b", "", "", "", "c", "d", "e"], Presence::Missing),
    ];
    for (case, bodies, expected) in cases {
        let other = log_with(&SimDisk::new(2), bodies);
        let last = other.fingerprint(at(bodies.len() as u64 - 1));
        assert_eq!(own.look_for(last), expected, "{case}");
    }
}

#[test]
fn last_purged_entry_keeps_its_fingerprint_but_earlier_ones_prove_nothing() {
    let disk = SimDisk::new(1);
    let mut own = log_with(&disk, &["a", "b", "", "c"]);
    let same = log_with(&SimDisk::new(2), &["a", "b", ""]);
    let other = log_with(&SimDisk::new(3), &["y", "x", ""]);
    durably(|done| own.purge(at(1), done)).unwrap();

    for start in ["first", "second"] {
        let look_for = |log: &Log, index| own.look_for(log.fingerprint(at(index)));
        assert_eq!(look_for(&other, 0), Presence::Unknown, "{start} start");
        for index in [1, 2] {
            assert_eq!(look_for(&same, index), Presence::Present, "{start} start");
            assert_eq!(look_for(&other, index), Presence::Missing, "{start} start");
        }
        own.close();
        own = open_single_file(&disk);
    }
}
