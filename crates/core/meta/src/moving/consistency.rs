//! Compares the counters of all moves, and those of their originals, with the remote bodies.

use std::collections::{BTreeMap, BTreeSet};

use domain::LogPosition;
use domain::moving::{Amount, MoveRow, OriginalRow, RemoteRow};
use domain::record::{BodyKind, BodyRow};

use super::all;
use super::bodies::body_in;
use crate::keys;
use crate::machine::{decode, scan_prefix};
use crate::tables::{StorageError, Table, Tables};

/// Appends each inconsistency to `problems`. `bodies` are all bodies of the store.
pub(crate) fn check(
    tables: &dyn Tables,
    bodies: &BTreeMap<LogPosition, BodyRow>,
    problems: &mut Vec<String>,
) -> Result<(), StorageError> {
    let mut listed = BTreeSet::new();
    for (bucket, of) in all(tables)? {
        let mut rows = Vec::new();
        let prefix = keys::remote_bodies_of(of.id);
        for (key, value) in scan_prefix(tables, Table::Cluster, &prefix, usize::MAX)? {
            let id = body_in(&key)?;
            let row: RemoteRow = decode(Table::Cluster, &value)?;
            let fits = |body: &BodyRow| {
                body.kind == BodyKind::Remote(of.id) && body.size == row.version.size
            };
            if !bodies.get(&id).is_some_and(fits) {
                problems.push(format!("body {id} is not the remote body of {row:?}"));
            }
            listed.insert(id);
            rows.push((id, row));
        }
        if !has_counted(tables, &of, &rows)? {
            problems.push(format!(
                "bucket {bucket} has other remote bodies than {of:?}"
            ));
        }
    }

    for (id, body) in bodies {
        if matches!(body.kind, BodyKind::Remote(_)) && !listed.contains(id) {
            problems.push(format!("the remote body {id} belongs to no move"));
        }
    }
    Ok(())
}

/// Returns whether a move, its list of lost bodies and its originals count exactly these bodies.
fn has_counted(
    tables: &dyn Tables,
    of: &MoveRow,
    rows: &[(LogPosition, RemoteRow)],
) -> Result<bool, StorageError> {
    let mut remote = Amount::default();
    let mut lost = Amount::default();
    let mut lost_keys = Vec::new();
    let mut named: BTreeMap<Vec<u8>, u32> = BTreeMap::new();
    for (id, row) in rows {
        remote = remote.plus(Amount::of(row.version.size));
        if row.loss.is_some() {
            lost = lost.plus(Amount::of(row.version.size));
            lost_keys.push(keys::lost_body(of.id, *id));
        }
        *named
            .entry(keys::original(of.id, &row.version))
            .or_default() += 1;
    }

    let scan = |prefix: Vec<u8>| scan_prefix(tables, Table::Cluster, &prefix, usize::MAX);
    let mut counted = BTreeMap::new();
    for (key, value) in scan(keys::originals_of(of.id))? {
        let original: OriginalRow = decode(Table::Cluster, &value)?;
        if original.remote_bodies > 0 {
            counted.insert(key, original.remote_bodies);
        }
    }

    let listed = scan(keys::lost_bodies_of(of.id))?.into_iter();
    Ok(of.remote == remote
        && of.lost == lost
        && counted == named
        && listed.map(|(key, _)| key).eq(lost_keys))
}
