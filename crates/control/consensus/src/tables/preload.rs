//! Reads a file of tables into the page cache, because random reads would take minutes to bring it
//! there.
//!
//! The kernel's read-ahead is switched off for this. Linux caches what it reads ahead in large
//! *folios*, often of 512 KiB. It then treats a whole folio as dirty when a checkpoint writes one
//! page of 4 KiB in it. On ext4, that write takes four times the processor time, and counts as a
//! hundred times its size in `/proc/PID/io`.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::try_join_all;
use platform::disk::{self, Disk, DiskFile};
use platform::pages;

/// Bytes in one read.
const STEP_BYTES: usize = 512 << 10;

/// Number of reads at a time. They keep the disk busy, as the read-ahead would.
const READS: u64 = 4;

/// Reads the file at `path`, unless it is longer than `max_bytes`.
pub(crate) async fn preload(disk: &Arc<dyn Disk>, path: PathBuf, max_bytes: u64) -> io::Result<()> {
    if max_bytes == 0 {
        return Ok(());
    }
    let files = disk.clone();
    let open = move || {
        let file: Arc<dyn DiskFile> = files.open(&path)?.into();
        file.read_nothing_ahead();
        Ok((file.len()?, file))
    };
    let (length, file) = disk::run(&**disk, open).await?;
    if length > max_bytes {
        return Ok(());
    }

    let steps = length / STEP_BYTES as u64;
    let readers = (0..READS).map(|first| {
        let file = file.clone();
        async move {
            for nth in (first..steps).step_by(READS as usize) {
                let file = file.clone();
                let offset = nth * STEP_BYTES as u64;
                let step = move || {
                    pages::allocate_with(STEP_BYTES, |out| file.read_at(out, offset)).map(drop)
                };
                disk::run(&**disk, step).await?;
            }
            Ok::<(), io::Error>(())
        }
    });
    try_join_all(Vec::from_iter(readers)).await.map(drop)
}
