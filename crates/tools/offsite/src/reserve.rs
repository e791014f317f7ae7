//! Sets space aside, so that a full backup target can still be pruned.
//!
//! Freeing space takes space. Pruning must store a *record* of its decisions before it deletes
//! anything, and it must copy the needed chunks out of a *pack* (a file with many chunks) before
//! that pack can go. So the folder `reserve` holds filler files, which are deleted when one of
//! those writes finds the target full. Backup runs put the files back before they add data.

use anyhow::{Context as _, Result};

use crate::context::Context;
use crate::format::PACK_BYTES;
use crate::target::{DeleteOutcome, TargetFull};

const RESERVE_FOLDER: &str = "reserve";

/// The filler file that is deleted only to make space for records, never for packs. Its space is
/// enough for about 60 records on a disk with blocks of 4 KiB.
const RECORDS_FILLER: &str = "reserve/records";
const RECORDS_FILLER_BYTES: u64 = 256 << 10;

/// The reserve is the total size of all packs divided by this number, within a minimum and a
/// maximum.
const RESERVE_DIVISOR: u64 = 32;

/// Writes the missing files of the reserve, for a target whose packs have `pack_bytes`.
pub async fn fill(context: &Context, pack_bytes: u64) -> Result<()> {
    fill_to(
        context,
        (pack_bytes / RESERVE_DIVISOR).clamp(2 * RECORDS_FILLER_BYTES, PACK_BYTES),
    )
    .await
}

/// Sets only the space for records aside.
pub async fn fill_for_records(context: &Context) -> Result<()> {
    fill_to(context, RECORDS_FILLER_BYTES).await
}

async fn fill_to(context: &Context, limit: u64) -> Result<()> {
    // Each file doubles the total size. So the reserve can grow with the target by adding files,
    // and no file has to be replaced.
    let mut filler_files = vec![(RECORDS_FILLER.to_string(), RECORDS_FILLER_BYTES)];
    let mut size = RECORDS_FILLER_BYTES;
    while 2 * size <= limit {
        filler_files.push((format!("{RESERVE_FOLDER}/{size}"), size));
        size *= 2;
    }

    let present = context.target.list(RESERVE_FOLDER).await?;
    for (path, size) in filler_files.iter().filter(|file| !present.contains(file)) {
        // Fill the file with random bytes, because zeros would take no space on a file system that
        // compresses.
        let mut bytes = vec![0; *size as usize];
        context.entropy.fill(&mut bytes);
        context.target.put(path, bytes.into()).await?;
    }
    Ok(())
}

/// Deletes all filler files except the one for records, so that packs can use their space. Returns
/// whether any file was deleted.
pub async fn release_for_packs(context: &Context) -> Result<bool> {
    let mut has_freed = false;
    for (path, _) in context.target.list(RESERVE_FOLDER).await? {
        let name = path.rsplit('/').next().unwrap_or_default();
        if name.parse::<u64>().is_ok() {
            has_freed |= context.target.delete(&path).await? == DeleteOutcome::Done;
        }
    }
    Ok(has_freed)
}

/// Stores a small file that pruning depends on. If the target is full, this may use up the whole
/// reserve.
pub async fn put_record(context: &Context, path: &str, bytes: bytes::Bytes) -> Result<()> {
    match context.target.put(path, bytes.clone()).await {
        Err(error) if error.is::<TargetFull>() => {
            release_for_packs(context).await?;
            if !context.target.list(RESERVE_FOLDER).await?.is_empty() {
                context.target.delete(RECORDS_FILLER).await?;
            }
            let stored = TargetFull::none_if_full(context.target.put(path, bytes).await)?;
            stored.context(
                "the target is full and has no reserve left, so nothing can be recorded or pruned. \
                 Free 1 MiB by enlarging it, or by deleting files that are not part of the backup",
            )
        }
        stored => stored,
    }
}
