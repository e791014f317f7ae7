//! Buckets *move* in from another store, the *source*, while servers and that source fail.
//!
//! A lazy import creates each version without its bytes, which stay in its *original* at the
//! source. The servers then *fetch* the bytes, and may *free* the original, which is to delete it.
//!
//! | Module | Contents |
//! |---|---|
//! | [`source`], [`oracle`] | a stand-in for MinIO, and the judge of each request that it gets |
//! | [`model`], [`clients`] | the versions that the store must have, and requests that check them |
//! | [`world`], [`disasters`] | the steps of the operator, and the faults of the store |
//! | [`fetching`], [`freeing`], [`losses`] | one test for each guarantee of a move |
//! | [`random`], [`planted`] | random runs, and bugs that the oracle must find |

mod clients;
mod disasters;
mod fetching;
mod freeing;
mod journal;
mod losses;
mod model;
mod oracle;
mod planted;
mod random;
mod source;
mod world;

use sim::cluster::on_one_thread;
use simtest::panics;
use simtest::site::Shape;

use self::journal::Journal;
use self::world::World;
use crate::support::logging;

/// The bucket without versioning.
const PLAIN: &str = "plain";

/// The bucket with versioning.
const VERSIONED: &str = "versioned";

/// The buckets that move.
const BUCKETS: [&str; 2] = [PLAIN, VERSIONED];

/// The lengths of two objects, and a space for the fetch into which only the first one fits.
const SMALL: usize = 100;
const LARGE: usize = 20_000;
const SPACE_FOR_SMALL: Option<u64> = Some(1000);

/// The cheapest hardware on which each chunk has three copies.
const THREE_DISKS: Shape = Shape::of(&[3]);

/// Runs a test with one server, whose fetch has no space at first.
fn simulate(test: impl AsyncFnOnce(&mut World)) {
    if let Err(failure) = simulate_on(THREE_DISKS, test) {
        panic!("{failure}");
    }
}

/// Does the same on other hardware, and returns the failure.
fn simulate_on(shape: Shape, test: impl AsyncFnOnce(&mut World)) -> Result<(), String> {
    journaled(async move |journal: Journal| {
        let mut world = Box::pin(World::start(journal, 1, shape, true)).await;
        Box::pin(test(&mut world)).await;
        world.check_metadata();
    })
}

/// Runs a simulation. Its failure is the first panic of any task, followed by the journal.
fn journaled<T>(scenario: impl AsyncFnOnce(Journal) -> T) -> Result<T, String> {
    let _logging = logging();
    let journal = Journal::default();
    let scenario = Box::pin(scenario(journal.clone()));
    let ended = panics::caught(move || on_one_thread(scenario));
    ended.map_err(|panic| format!("{panic}\n{}", journal.text()))
}
