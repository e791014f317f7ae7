//! Estimates what small and large objects take on the disks.
//!
//! Ids are hashes, so the first records of a table are a random sample, and are on few pages.

use api::endpoints::requests::Nothing;
use api::space::Footprint;
use domain::redundancy::COPIED_BYTES;
use domain::stripe::Unit;
use domain::{ClassId, StripeId};
use meta::{Table, Tables, backups, query, totals};

use super::routing::Outcome;
use crate::service::Coordinator;

/// Records of each table. If a tenth of the chunks is large, the standard error is 5 %.
const SAMPLE: usize = 4096;

pub(super) async fn estimate(
    coordinator: Coordinator,
    _: Nothing,
    _: Nothing,
) -> Outcome<Footprint> {
    let tables = coordinator.core.read().await?;
    let first_stripe = Unit::Stripe(StripeId::from_bytes([0; 32]));
    let stripes = query::unit_position((ClassId::default(), first_stripe));
    let mut found = Footprint::default();
    for (table, after) in [(Table::Chunks, None), (Table::Stripes, Some(stripes))] {
        let rows = query::unit_page(&tables, after.as_deref(), SAMPLE)?.rows;
        let factor = tables.count(table)? as f64 / rows.len().max(1) as f64;
        let scaled = |bytes: u64| (bytes as f64 * factor) as u64;
        for (_, row) in rows.iter().filter(|(_, row)| row.count > 0) {
            if row.scheme.is_none() && row.data_bytes() <= COPIED_BYTES {
                found.small_bytes += scaled(row.data_bytes());
            } else {
                found.large_bytes += scaled(row.data_bytes());
            }
            found.stored_bytes += scaled(u64::from(row.file_bytes) * u64::from(row.copies));
        }
    }

    let listed = backups::list(&tables)?;
    found.backup_bytes = listed.iter().map(|backup| backup.info.bytes).sum();
    if let Some(oldest) = listed.last() {
        found.backup_bytes += backups::log::bytes_after(&tables, &oldest.info)?;
    }
    let totals = totals::totals(&tables)?;
    found.shared_bytes = totals.logical_bytes.saturating_sub(totals.unique_bytes);
    found.has_store_redundancy = query::store_redundancy(&tables)?.is_some();
    Ok(found)
}
