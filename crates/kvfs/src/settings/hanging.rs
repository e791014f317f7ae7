//! Finds the disks that hang. The code that reads the settings can then avoid them, instead of
//! blocking for ever.

use std::path::PathBuf;
use std::sync::mpsc;
use std::time::Instant;

use minio::launch::ON_DISK;
use platform::disk::SPIN_UP;

/// Returns the disks that do not respond in time. Each disk is probed in its own thread, which
/// stays blocked for as long as the disk hangs.
pub fn among(disks: &[PathBuf]) -> Vec<PathBuf> {
    let (sender, responses) = mpsc::channel();
    for disk in disks {
        let sender = sender.clone();
        let disk = disk.clone();
        std::thread::spawn(move || {
            // Ignore all errors. A failed read also shows that the disk responds, and the receiver
            // may already have timed out.
            std::fs::read(disk.join("kvfs.label")).ok();
            for directory in [disk.join("kvfs"), disk.join(ON_DISK), disk.clone()] {
                directory.read_dir().map(|mut names| names.next()).ok();
            }
            sender.send(disk).ok();
        });
    }

    let begun = Instant::now();
    let mut silent = disks.to_vec();
    while !silent.is_empty()
        && let Ok(disk) = responses.recv_timeout(SPIN_UP.saturating_sub(begun.elapsed()))
    {
        silent.retain(|other| *other != disk);
    }
    silent
}
