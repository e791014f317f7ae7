//! Estimates how much disk space small and large objects take.

use std::cmp::Reverse;

use admin_api::endpoints::requests::Nothing;
use admin_api::status::space::{Footprint, StoredKind};
use domain::record::{BodyKind, UnitRow};
use domain::redundancy::COPIED_BYTES;
use domain::stripe::SMALL_BODY_BYTES;
use meta::{backups, conversions, query, totals};

use super::routing::Outcome;
use crate::repair::sample;
use crate::service::Coordinator;

/// Number of records that are sampled from each table. If a tenth of the chunks is large, the
/// standard error is 5 %.
const SAMPLE: usize = 4096;

/// Number of copies of a metadata backup in a store with enough disks.
const BACKUP_COPIES: u8 = 3;

pub(super) async fn estimate(
    coordinator: Coordinator,
    _: Nothing,
    _: Nothing,
) -> Outcome<Footprint> {
    let tables = coordinator.core.read().await?;
    let mut found = Footprint::default();
    for (_, row, factor) in &sample::take(&tables, SAMPLE)? {
        let scaled = |bytes: u64| (bytes as f64 * factor) as u64;
        let stored = scaled(u64::from(row.file_bytes) * u64::from(row.copies));
        if row.count == 0 {
            found.garbage_bytes += stored;
            continue;
        }
        if row.scheme.is_none() && row.data_bytes() <= COPIED_BYTES {
            found.small_bytes += scaled(row.data_bytes());
        } else {
            found.large_bytes += scaled(row.data_bytes());
        }
        found.stored_bytes += stored;
        add(&mut found.kinds, row, scaled(row.data_bytes()));
    }

    let listed = backups::list(&tables)?;
    found.backup_bytes = listed.iter().map(|backup| backup.info.bytes).sum();
    if let Some(oldest) = listed.last() {
        found.backup_bytes += backups::log::bytes_after(&tables, &oldest.info)?;
    }

    // In the sample, the chunks of metadata backups look like ordinary replicated objects. So do
    // chunks that were stored as copies because their stripe could not be written. The total sizes
    // of both are known, so subtract them from the replicated objects.
    if let Some(mark) = conversions::marks(&tables, None, 1)?.first()
        && let Some(BodyKind::Stripes(scheme)) =
            query::body(&tables, mark.body)?.map(|body| body.kind)
    {
        let bytes = conversions::unconverted(&tables)?.bytes;
        found
            .kinds
            .sort_by_key(|kind| Reverse(kind.longest_bytes.unwrap_or(u64::MAX)));
        subtract(&mut found.kinds, scheme.small_copies(), bytes);
        found.kinds.push(StoredKind {
            ec: Some(scheme.to_string()),
            copies: Some(scheme.small_copies()),
            longest_bytes: None,
            bytes,
        });
    }
    // Subtract the backups from the smallest size ranges first, because most backups of the log are
    // short chunks.
    found
        .kinds
        .sort_by_key(|kind| kind.longest_bytes.unwrap_or(u64::MAX));
    subtract(&mut found.kinds, BACKUP_COPIES, found.backup_bytes);

    let totals = totals::totals(&tables)?;
    // Do not count the savings of compression as deduplication. Deduplicated bytes are assumed to
    // have compressed like the average of the store.
    let saved = meta::compression::totals(&tables)?.saved_bytes();
    let original = totals.unique_bytes.saturating_add(saved);
    let shared = u128::from(totals.logical_bytes.saturating_sub(original));
    found.shared_bytes =
        (shared * u128::from(totals.unique_bytes) / u128::from(original.max(1))) as u64;
    found.has_store_redundancy = query::store_redundancy(&tables)?.is_some();
    Ok(found)
}

/// Adds `bytes` to the entry of `kinds` that has the redundancy and the size range of `row`.
fn add(kinds: &mut Vec<StoredKind>, row: &UnitRow, bytes: u64) {
    let ec = row.scheme.map(|scheme| scheme.to_string());
    let copies = ec.is_none().then_some(row.copies);
    let mut limits = [SMALL_BODY_BYTES, COPIED_BYTES].into_iter();
    let longest_bytes = limits.find(|limit| ec.is_none() && row.data_bytes() <= *limit);
    let is_alike = |kind: &&mut StoredKind| {
        kind.ec == ec && kind.copies == copies && kind.longest_bytes == longest_bytes
    };
    match kinds.iter_mut().find(is_alike) {
        Some(kind) => kind.bytes += bytes,
        None => kinds.push(StoredKind {
            ec,
            copies,
            longest_bytes,
            bytes,
        }),
    }
}

/// Subtracts `bytes` from the entries of `kinds` that have this number of copies, in their order.
fn subtract(kinds: &mut [StoredKind], copies: u8, mut bytes: u64) {
    for kind in kinds {
        if kind.ec.is_none() && kind.copies == Some(copies) {
            let part = bytes.min(kind.bytes);
            kind.bytes -= part;
            bytes -= part;
        }
    }
}
