//! Names the objects that a *move* has lost: the other store, its *source*, lacks their bytes, and
//! this store has not fetched them. The operator needs the names to give such objects up.
//!
//! The version with the lost *body* (its content) is usually at the key that it has in the source.
//! Copies, forks and histories can share the body, and only a scan of all objects finds those. So
//! the status asks for that scan, which then runs in the background.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::MetaError;
use domain::LogPosition;
use domain::moving::RemoteBody;
use domain::version::{Entry, ListRequest, Listed, VersionId};
use health::{LostHolders, LostObject};
use meta::{Table, Tables, moving, query};
use platform::sync::Mutex;

use crate::core::{Core, HolderSearches};
use crate::repair::damaged_objects::visit_holders;

/// Maximum number of moves that get an example, as many as the status has warnings about.
const MAX_EXAMPLES: usize = 10;

/// Number of lost bodies that are read for one example. Some may have been deleted a moment ago.
const CANDIDATES: usize = 16;

/// Number of the newest versions of a key among which a lost body is looked for without a scan.
const NEWEST_VERSIONS: usize = 100;

/// Maximum number of names that a scan keeps for one body.
const MAX_NAMES: usize = 3;

/// Interval at which the leader looks for requests for a scan.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Returns an example for each of the first moves that have lost objects. Replaces `searches` by
/// the scans that these examples need.
pub(crate) fn lost_objects(
    searches: &Mutex<HolderSearches>,
    tables: &dyn Tables,
) -> Result<Vec<LostObject>, MetaError> {
    let mut moves = moving::all(tables)?;
    moves.retain(|(_, row)| row.lost.count > 0);

    let mut examples = Vec::new();
    let mut wanted = Vec::new();
    for (bucket, _) in moves.iter().take(MAX_EXAMPLES) {
        let candidates = moving::lost_bodies(tables, bucket, CANDIDATES)?;
        let Some(body) = candidates.into_iter().next() else {
            continue;
        };
        let holders = if let Some(id) = version_at_own_key(tables, &body)? {
            LostHolders::Version(id)
        } else {
            // The reference count is part of the key, so that each delete begins a new scan.
            let uses = query::body(tables, body.id)?.map_or(0, |row| row.uses);
            let search = (body.id, uses);
            wanted.push(search);
            let names = searches.lock().entry(search).or_default().clone();
            let names = names.filter(|names| !names.is_empty());
            names.map_or(LostHolders::Unknown, LostHolders::Others)
        };
        examples.push(LostObject {
            bucket: bucket.to_string(),
            key: body.version.key,
            holders,
        });
    }
    searches.lock().retain(|search, _| wanted.contains(search));
    Ok(examples)
}

/// Runs the scans that the status has asked for, until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        if let Err(error) = scan(&core).await {
            tracing::debug!(%error, "the search for lost objects was interrupted, will retry");
        }
    }
}

async fn scan(core: &Core) -> Result<(), MetaError> {
    let mut open = core.lost_holders.lock().clone();
    open.retain(|_, names| names.is_none());
    if open.is_empty() {
        return Ok(());
    }

    let mut found: BTreeMap<LogPosition, Vec<String>> =
        open.keys().map(|(body, _)| (*body, Vec::new())).collect();
    visit_holders(core, |_, table, name, body| {
        if let Some(names) = found.get_mut(&body).filter(|names| names.len() < MAX_NAMES) {
            let place = if table == Table::Changes {
                " in the history"
            } else {
                ""
            };
            names.push(format!("{name}{place}"));
        }
        Ok(())
    })
    .await?;

    let mut searches = core.lost_holders.lock();
    for search in open.into_keys() {
        if let Some(names) = searches.get_mut(&search) {
            *names = found.get(&search.0).cloned();
        }
    }
    Ok(())
}

/// Returns the version that has `body` under the name that the body has in the source.
fn version_at_own_key(
    tables: &dyn Tables,
    body: &RemoteBody,
) -> Result<Option<VersionId>, MetaError> {
    let own_key = body.version.key.as_bytes();
    let request = ListRequest {
        what: Listed::Versions,
        prefix: own_key.into(),
        delimiter: Vec::new(),
        after: Vec::new(),
        after_place: None,
        limit: NEWEST_VERSIONS,
    };
    let entries = query::browse(tables, &body.bucket, &request)?.entries;
    Ok(entries.into_iter().find_map(|entry| match entry {
        Entry::Version { key, at, row, .. }
            if key == own_key && !row.info.is_marker && row.object.body == body.id =>
        {
            Some(row.id(at))
        }
        _ => None,
    }))
}

#[cfg(test)]
mod tests {
    use domain::change::NewBody;
    use testkit::moving::MovingStore;

    use super::*;

    #[test]
    fn a_lost_body_is_found_at_its_own_key_or_else_by_a_scan() {
        let searches: Mutex<HolderSearches> = Mutex::default();
        let holders = |store: &MovingStore| {
            let examples = lost_objects(&searches, &store.tables).unwrap();
            Vec::from_iter(examples.into_iter().map(|lost| lost.holders))
        };
        let mut store = MovingStore::begin();
        let body = store.import("cat");
        store.put("cat copy", NewBody::Share(body));
        assert!(holders(&store).is_empty());

        store.lose(body);
        assert_eq!(holders(&store), [LostHolders::Version(VersionId::Null)]);
        assert!(searches.lock().is_empty());

        store.delete("cat");
        assert_eq!(holders(&store), [LostHolders::Unknown]);
        let names = vec!["photos/cat copy".to_string()];
        let asked = searches.lock().insert((body, 1), Some(names.clone()));
        assert_eq!(asked, Some(None), "the status has asked for a scan");
        assert_eq!(holders(&store), [LostHolders::Others(names)]);

        store.delete("cat copy");
        assert!(holders(&store).is_empty());
        assert!(searches.lock().is_empty());
    }
}
