//! Random moves, with faults of both stores and with clients that use all features meanwhile.
//!
//! A run imports about twenty versions, and then takes random steps. The fetch gets its space
//! little by little, so that each step meets objects that are remote, fetched and freed. At the
//! end, the operator follows the advice of the status, and switches the source off.
//!
//! **Guarantee:** no version is ever missing from both stores. The oracle judges each delete at the
//! source, and all versions are read after each step that has freed one.

mod run;

use std::collections::BTreeMap;
use std::num::NonZero;
use std::sync::atomic::{AtomicU64, Ordering};

use harness::Scale;

use self::run::run;
use super::journal::Journal;
use super::journaled;
use crate::support::seeds;

/// From this number of seeds on, each kind of event must have occurred.
const SEEDS_FOR_ALL_EVENTS: u64 = 200;

/// The number of failures that are printed with their journals. Further ones get only their cause.
const FULL_REPORTS: u64 = 5;

/// The stack of a thread that runs seeds. Unoptimized futures need much of it.
const STACK_BYTES: usize = 16 << 20;

macro_rules! events {
    ($($name:ident)*) => {
        /// Something that has happened during a move.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        enum Event { $($name,)* }

        const EVENTS: &[Event] = &[$(Event::$name,)*];
    };
}

events! {
    ServerCrash PowerFailure CrashDuringImport SourceCrash SlowSource DamagedDownload FullDisks
    Recovery RecoveryWithoutSource Rollback RollbackPastFreeing Drill
    ChangeAtSource Overwrite Delete DeleteOfVersion Copy Undo History Fork Replication
    Encryption Multipart Lock Freed FreedDuringFetch
}

type Counts = BTreeMap<Event, u64>;

#[test]
fn no_version_is_ever_missing_from_both_stores() {
    run_seeds(Scale::Test);
}

#[test]
#[ignore = "soak test"]
fn no_version_is_ever_missing_from_both_stores_soak() {
    run_seeds(Scale::Soak);
}

/// Runs all seeds on all cores, even if some fail, so that one run shows each kind of fault.
fn run_seeds(scale: Scale) {
    let seeds = seeds(if scale.is_small() { 2 } else { 500 });
    let next = AtomicU64::new(seeds.start);
    let failures = AtomicU64::new(0);
    let work = || {
        let mut results = Vec::new();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return results;
            }
            let result = journaled(async |journal: Journal| run(seed, journal).await);
            match &result {
                Ok(_) => println!("seed {seed} has passed"),
                Err(failure) => report(seed, failure, failures.fetch_add(1, Ordering::Relaxed)),
            }
            results.push((seed, result.ok()));
        }
    };
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    let mut results = Vec::new();
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for _ in 0..cores {
            let builder = std::thread::Builder::new().stack_size(STACK_BYTES);
            threads.push(builder.spawn_scoped(scope, work).unwrap());
        }
        for thread in threads {
            results.extend(thread.join().unwrap());
        }
    });

    let mut counts = Counts::new();
    let mut failed = Vec::new();
    for (seed, result) in results {
        failed.extend(result.is_none().then_some(seed));
        for (event, count) in result.unwrap_or_default() {
            *counts.entry(event).or_default() += count;
        }
    }
    failed.sort_unstable();
    println!("seeds {seeds:?}: {counts:?}");
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");

    let is_long = seeds.end - seeds.start >= SEEDS_FOR_ALL_EVENTS;
    let mut absent = Vec::from(if is_long { EVENTS } else { &[Event::Freed] });
    absent.retain(|event| counts.get(event).is_none_or(|count| *count == 0));
    assert!(absent.is_empty(), "no run had these events: {absent:?}");
}

fn report(seed: u64, failure: &str, earlier_failures: u64) {
    let lines = if earlier_failures < FULL_REPORTS {
        usize::MAX
    } else {
        2
    };
    let text = Vec::from_iter(failure.lines().take(lines)).join("\n");
    println!(
        "seed {seed} has failed: {text}\n\
         KVFS_SEED={seed} KVFS_SEEDS=1 repeats it, and KVFS_LOG=info,moving=debug adds the logs\n"
    );
}
