//! The properties of a write that survives a power failure.

mod watched_disk;

use std::path::Path;

use platform::disk::durable::{self, DiskError};
use platform::{Disk, disk};
use simio::sim_disk::SimDisk;

use self::watched_disk::{Fault, WatchedDisk};
use crate::property::{Checked, Property, case, ensure, note};

pub const PROPERTIES: &[Property] = &[
    Property {
        name: "the file has the new bytes",
        reason: "Without a fault, a write succeeds, and replaces an older file.",
        check: || each_disk(|run| run.write_without_fault()?.expect_new()),
    },
    Property {
        name: "an acknowledged write survives a power failure",
        reason: "Bytes are durable after a sync of the file. A name is durable after a sync of\n\
            its directory. Neither sync does the work of the other.",
        check: || each_disk(|run| run.write_without_fault()?.lose_power().expect_new()),
    },
    Property {
        name: "a power failure leaves the old state or the whole new file",
        reason: "After a start, a node trusts each file that has a name.",
        check: || each_call(Fault::PowerFailure, is_atomic),
    },
    Property {
        name: "the error says whether the disk can be used further",
        reason: "After `Sync`, the node stops writing to the disk. After `Io`, it goes on, and\n\
            relies on the old state.",
        check: || each_call(Fault::Error, reports_the_error),
    },
];

const PATH: &str = "/chunks/photo";

/// The old and the new content each span two sectors, so that a write can be torn.
const OLD: &[u8] = &[1; 1024];
const NEW: &[u8] = &[2; 1024];

/// Number of seeds to try. The seed decides which unsynced changes a power failure loses.
const SEEDS: u64 = 64;

/// One write, on a disk of its own.
struct Run {
    disk: SimDisk,
    old: Option<&'static [u8]>,
}

/// The result of a write in which a call has failed.
struct Interrupted {
    result: Result<(), DiskError>,
    was_sync: bool,
}

fn is_atomic(run: Run, _: Interrupted) -> Checked {
    run.disk.restart();
    note("The node starts again.");
    let found = run.read();
    ensure!(
        [run.old, Some(NEW)].contains(&found.as_deref()),
        "{}",
        describe(found)
    );
    Ok(())
}

fn reports_the_error(run: Run, write: Interrupted) -> Checked {
    match write.result {
        Ok(()) => return Err("It returns Ok. An error must end the write.".into()),
        Err(DiskError::Sync(_)) => {
            ensure!(write.was_sync, "It returns Sync, but no sync has failed.")
        }
        Err(DiskError::Io(_)) => {
            ensure!(!write.was_sync, "It returns Io, but a sync has failed.");
            let found = run.read();
            ensure!(
                found.as_deref() == run.old,
                "It returns Io, but {}",
                describe(found)
            );
        }
    }
    Ok(())
}

/// Lets the first call to the disk fail, then the second one, and so on.
fn each_call(fault: Fault, check: fn(Run, Interrupted) -> Checked) -> Checked {
    for call in 1.. {
        let mut is_reached = false;
        each_disk(|run| {
            let watched = WatchedDisk::new(&run.disk, Some((call, fault)));
            let result = write(&watched);
            let Some(was_sync) = watched.failed_call_was_sync() else {
                return Ok(());
            };
            is_reached = true;
            check(run, Interrupted { result, was_sync })
        })?;
        if !is_reached {
            break;
        }
    }
    Ok(())
}

fn each_disk(mut check: impl FnMut(Run) -> Checked) -> Checked {
    for old in [None, Some(OLD)] {
        for seed in 0..SEEDS {
            let run = Run::prepare(seed, old).map_err(|error| error.to_string())?;
            case(format!(
                "At first, {} Your code calls:",
                describe(run.read())
            ));
            check(run)?;
        }
    }
    Ok(())
}

impl Run {
    fn prepare(seed: u64, old: Option<&'static [u8]>) -> std::io::Result<Self> {
        let disk = SimDisk::new(seed);
        disk::make_dir(&disk, Path::new("/tmp"))?;
        disk::make_dir(&disk, Path::new("/chunks"))?;
        if let Some(old) = old {
            let file = disk.create(Path::new(PATH))?;
            file.write_at(old, 0)?;
            file.sync_data()?;
            disk.sync_dir(Path::new("/chunks"))?;
        }
        Ok(Self { disk, old })
    }

    fn write_without_fault(self) -> Checked<Self> {
        write(&WatchedDisk::new(&self.disk, None))
            .map_err(|error| format!("It returns {error:?}."))?;
        note("It returns Ok, and the client deletes its own copy.");
        Ok(self)
    }

    fn lose_power(self) -> Self {
        note("The power fails, and the node starts again.");
        self.disk.crash();
        self.disk.restart();
        self
    }

    fn expect_new(self) -> Checked {
        let found = self.read();
        ensure!(found.as_deref() == Some(NEW), "{}", describe(found));
        Ok(())
    }

    fn read(&self) -> Option<Vec<u8>> {
        disk::read(&self.disk, Path::new(PATH)).ok()
    }
}

fn write(disk: &WatchedDisk) -> Result<(), DiskError> {
    durable::write(disk, Path::new("/tmp/1"), Path::new(PATH), NEW)
}

fn describe(found: Option<Vec<u8>>) -> String {
    match found.as_deref() {
        None => format!("{PATH} does not exist."),
        Some(OLD) => format!("{PATH} has the old bytes."),
        Some(NEW) => format!("{PATH} has the new bytes."),
        Some(torn) => {
            let new = torn.iter().filter(|byte| **byte == NEW[0]).count();
            format!(
                "{PATH} has {} bytes, with {new} of the {} new ones.",
                torn.len(),
                NEW.len()
            )
        }
    }
}
