//! Measures the raw write throughput of the disk.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use bootstrap::RealDisk;
use platform::disk::durable;
use platform::{Disk, pages};

/// Bytes of a write, as in a large chunk.
const CHUNK: usize = 4 << 20;

/// Size of each file in bytes. At the end of its file, a writer starts again at the beginning.
const FILE_BYTES: u64 = 512 << 20;

/// Runs three concurrent writers, which simulate three data nodes on one disk, and returns their
/// mean rate in MiB per second. They sync after each write.
pub fn three_writers(dir: &Path) -> Result<f64> {
    let length = Duration::from_millis(3000);
    let written = std::thread::scope(|scope| {
        let writers = [0, 1, 2].map(|nth| {
            let path = dir.join(format!("writer{nth}"));
            scope.spawn(move || write(&path, length))
        });
        let written = writers.map(|writer| writer.join());
        written
            .into_iter()
            .map(|written| match written {
                Ok(written) => written,
                Err(panic) => std::panic::resume_unwind(panic),
            })
            .sum::<Result<f64>>()
    })?;
    Ok(written / 3.0)
}

/// Returns MiB per second.
fn write(path: &Path, length: Duration) -> Result<f64> {
    let file = std::fs::File::create(path)?;
    rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, FILE_BYTES)?;
    file.sync_all()?;
    let file = RealDisk.open_for_blocks(path)?;
    let chunk = pages::aligned(CHUNK, |bytes| {
        bytes.fill(7);
        Ok(())
    })?;
    let (begun, mut written) = (Instant::now(), 0);
    while begun.elapsed() < length {
        file.write_at(&chunk, written % FILE_BYTES)?;
        file.sync_data()?;
        written += CHUNK as u64;
    }
    let seconds = begun.elapsed().as_secs_f64();
    std::fs::remove_file(path)?;
    Ok(written as f64 / f64::from(1 << 20) / seconds)
}

/// Returns the write rate and the read rate of the disk in MiB per second. Eight threads write 1
/// GiB as durable chunks, and then read them back, bypassing the page cache.
pub fn bare_rates() -> Result<(f64, f64)> {
    let home = tempfile::tempdir()?;
    let path = |name: &str, nth: usize| home.path().join(format!("{name}{nth}"));
    let chunk = pages::aligned(CHUNK, |bytes| {
        bytes.fill(7);
        Ok(())
    })?;
    let write = rate_of(|nth| {
        durable::write(&RealDisk, &path("new", nth), &path("chunk", nth), &chunk)
            .map_err(|error| anyhow!("{error:?}"))
    })?;
    let read = rate_of(|nth| {
        let file = RealDisk.open(&path("chunk", nth))?;
        pages::aligned(CHUNK, |bytes| file.read_uncached_at(bytes, 0))?;
        Ok(())
    })?;
    Ok((write, read))
}

fn rate_of(with_chunk: impl Fn(usize) -> Result<()> + Sync) -> Result<f64> {
    const THREADS: usize = 8;
    let (begun, with_chunk) = (Instant::now(), &with_chunk);
    std::thread::scope(|scope| {
        let threads: [_; THREADS] = std::array::from_fn(|first| {
            let mut chunks = (first..(1 << 30) / CHUNK).step_by(THREADS);
            scope.spawn(move || chunks.try_for_each(with_chunk))
        });
        let mut ends = threads.into_iter().map(|thread| thread.join());
        ends.try_for_each(|end| end.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })?;
    Ok(1024.0 / begun.elapsed().as_secs_f64())
}
