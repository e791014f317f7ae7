//! Finds the names of objects that cannot be read, because one of their *units* (chunks and
//! stripes) has lost all its replicas or too many shards.
//!
//! The records of chunks do not say which objects contain them, so this reads all objects, old
//! versions and parts of uploads. It runs only while something is unreadable, and uses at most half
//! of one core.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use admin_api::recovery::meta_admin::DamagedObject;
use api::MetaError;
use domain::feed::replication::FailureQuery;
use domain::repair::Rank;
use domain::stripe::ClassUnit;
use domain::{BucketName, LogPosition};
use meta::{Table, Tables, backups, feed, holders, query};

use crate::core::{Core, Damaged};

/// Objects in one page.
const PAGE: usize = 256;

/// Maximum number of names of damaged objects that are kept.
const MAX_NAMES: usize = 1000;

/// Maximum number of buckets for which `kvfs status` suggests a resync, which fetches the lost
/// content from another site.
const MAX_HEALABLE: usize = 100;

/// Maximum number of unreadable units that are kept in memory: 34 MiB.
pub(crate) const MAX_UNITS: usize = 1 << 20;

/// Interval between two checks of the repair queue for unreadable units.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Keeps the list in `core.damaged` up to date, until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    let mut known = BTreeSet::new();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let found = async {
            let units = unreadable(&core).await?;
            if units == known {
                return Ok(None);
            }
            *core.backups.damaged.lock() = in_backups(&core, &units).await?;
            let damaged = find(&core, &units).await?;
            Ok::<_, MetaError>(Some((units, damaged)))
        };
        match found.await {
            Ok(Some((units, damaged))) => {
                known = units;
                *core.damaged.lock() = Some(damaged);
            }
            Ok(None) => {}
            Err(error) => tracing::debug!(%error, "the search for damaged objects was interrupted"),
        }
    }
}

/// Returns the chunks and stripes that cannot be read.
pub(crate) async fn unreadable(core: &Core) -> Result<BTreeSet<ClassUnit>, MetaError> {
    let (mut units, mut after) = (BTreeSet::new(), None);
    while units.len() < MAX_UNITS {
        let page = query::repair_page(&core.read().await?, after.as_deref(), PAGE)?;
        for entry in page.rows {
            if entry.rank != Rank::Unreadable {
                return Ok(units);
            }
            units.insert(entry.at);
        }
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    Ok(units)
}

/// Returns the ids of the metadata backups that contain one of these units.
async fn in_backups(
    core: &Core,
    units: &BTreeSet<ClassUnit>,
) -> Result<BTreeSet<LogPosition>, MetaError> {
    let (tables, mut found) = (core.read().await?, BTreeSet::new());
    for body in backups::bodies(&tables)?
        .into_iter()
        .filter(|_| !units.is_empty())
    {
        let is_damaged = query::units_of_body(&tables, body)?
            .iter()
            .any(|unit| units.contains(unit));
        found.extend(is_damaged.then_some(body));
        tokio::task::coop::consume_budget().await;
    }
    Ok(found)
}

/// Returns the objects that contain one of these units.
pub(crate) async fn find(core: &Core, units: &BTreeSet<ClassUnit>) -> Result<Damaged, MetaError> {
    let mut damaged = Damaged {
        units: units.len() as u64,
        ..Damaged::default()
    };
    if !units.is_empty() {
        visit_holders(core, |tables, _, name, body| {
            damaged.add(tables, units, name, body)
        })
        .await?;
    }
    Ok(damaged)
}

/// Calls `visit` with the table, the name and the body of each row that refers to user data. It
/// pauses for as long as it works.
pub(crate) async fn visit_holders(
    core: &Core,
    mut visit: impl FnMut(&dyn Tables, Table, String, LogPosition) -> Result<(), MetaError> + Send,
) -> Result<(), MetaError> {
    for table in holders::TABLES {
        let mut after = None;
        loop {
            let begun = core.clock.monotonic();
            let tables = core.read().await?;
            let (page, next) = holders::page(&tables, table, after.as_deref(), PAGE)?;
            for (name, body) in page {
                visit(&tables, table, name, body)?;
            }
            drop(tables);
            after = next;
            if after.is_none() {
                break;
            }
            tokio::time::sleep(core.clock.monotonic().saturating_sub(begun)).await;
        }
    }
    Ok(())
}

/// Returns the damaged buckets whose content another site may have: those that have a replication
/// rule, or have received objects from another site. If `damaged` is `None`, the search for damage
/// has not ended, so all buckets are considered.
pub(crate) fn healable(
    tables: &dyn Tables,
    damaged: Option<BTreeSet<BucketName>>,
) -> Result<Vec<String>, MetaError> {
    let candidates = if let Some(damaged) = damaged {
        damaged
    } else {
        let all = query::buckets(tables, None, usize::MAX)?;
        all.into_iter().map(|(name, _)| name).collect()
    };
    let mut buckets = Vec::new();
    for bucket in &candidates {
        if query::arrivals(tables, bucket)? > 0
            || !feed::rule_states(tables, Some(bucket), &FailureQuery::Nothing)?.is_empty()
        {
            buckets.push(bucket.to_string());
        }
        if buckets.len() == MAX_HEALABLE {
            break;
        }
    }
    Ok(buckets)
}

impl Damaged {
    /// Adds an object if it contains one of these units.
    fn add(
        &mut self,
        tables: &dyn Tables,
        units: &BTreeSet<ClassUnit>,
        name: String,
        body: LogPosition,
    ) -> Result<(), MetaError> {
        let (mut first, mut missing) = (None, 0);
        for at in query::units_of_body(tables, body)? {
            if units.contains(&at) {
                missing += 1;
                first.get_or_insert(at.1);
            }
        }

        let Some(unit) = first else { return Ok(()) };
        self.count += 1;
        if self.buckets.len() < MAX_NAMES
            && let Some((bucket, _)) = name.split_once('/')
            && let Ok(bucket) = BucketName::parse(bucket)
        {
            self.buckets.insert(bucket);
        }
        if self.names.len() < MAX_NAMES {
            self.names.push(DamagedObject {
                name,
                chunks_missing: missing,
                chunk: unit.key(),
            });
        }
        Ok(())
    }
}
