//! Reads the records of all chunks and stripes, one page for each request of `kvfs backup`.

use std::collections::BTreeMap;

use admin_api::recovery::offsite::Page;
use api::MetaError;
use consensus::Snapshot;
use domain::record::UnitRow;
use meta::{ClassUnit, query};

/// Records that are read before other tasks get their turn.
const RECORDS_PER_YIELD: usize = 512;

/// A page ends after the records of this many chunks and data shards.
const FILES_PER_PAGE: usize = 16 << 10;

/// Does the same as [`page`], but may skip the records that no entry from the log index `since` on
/// has written. The positions of both functions can be mixed.
pub(super) async fn page_since<T>(
    tables: &Snapshot,
    since: u64,
    after: Vec<u8>,
    add: impl Fn(ClassUnit, UnitRow, &mut Vec<T>),
) -> Result<Page<T>, MetaError> {
    let Some(written) = tables.units_written_since(since) else {
        return page(tables, after, add).await;
    };
    let mut sorted = BTreeMap::new();
    for at in written {
        sorted.insert(query::unit_position(at), at);
    }
    sorted.retain(|position, _| *position > after);

    let mut items = Vec::new();
    let mut files = 0;
    for (position, at) in sorted {
        if let Some(row) = query::unit(tables, at)? {
            files += row.data();
            add(at, row, &mut items);
        }
        if files >= FILES_PER_PAGE {
            let next = Some(position);
            return Ok(Page { items, next });
        }
        tokio::task::consume_budget().await;
    }
    Ok(Page { items, next: None })
}

/// Calls `add` for one page of records, starting after the position `after`. Returns the items that
/// `add` has collected, and the position of the next page.
pub(super) async fn page<T>(
    tables: &Snapshot,
    after: Vec<u8>,
    add: impl Fn(ClassUnit, UnitRow, &mut Vec<T>),
) -> Result<Page<T>, MetaError> {
    let mut items = Vec::new();
    let mut next = Some(after);
    let mut files = 0;
    while next.is_some() && files < FILES_PER_PAGE {
        let step = query::unit_page(tables, next.as_deref(), RECORDS_PER_YIELD)?;
        for (at, row) in step.rows {
            files += row.data();
            add(at, row, &mut items);
        }
        next = step.next;
        tokio::task::yield_now().await;
    }
    Ok(Page { items, next })
}
