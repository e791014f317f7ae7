//! Checks the tables: compares all counters with a full count.
//!
//! This reads every row, so it is for tests, drills and operators.
//!
//! A *body* is the content of an object version: a list of references to chunks or stripes, which
//! is stored in sections called *extents*. The *trash* holds the bodies that have lost their last
//! reference.

use std::collections::{BTreeMap, BTreeSet};

use domain::record::{BodyKind, BodyRow, BucketRow, HoldingRow};
use domain::stripe::{ClassUnit, Unit};
use domain::usage::{Usage, UsageRow};
use domain::version::PartRow;
use domain::{BucketName, LogPosition, StripeId, repair};

use crate::bucket_settings::owner_in;
use crate::machine::{
    damaged_key, decode, decode_body, decode_units, decode_version, get, scan_prefix,
};
use crate::tables::{StorageError, Table, Tables};
use crate::units::shards;
use crate::{backups, conversions, keys, moving, query, totals};

/// Number of records to read in one scan.
const PAGE: usize = 1024;

/// Returns all contradictions in the tables. The list is empty if the tables are sound.
pub fn check(tables: &dyn Tables) -> Result<Vec<String>, StorageError> {
    let mut problems = Vec::new();
    let bodies = bodies(tables)?;
    check_uses(tables, &bodies, &mut problems)?;
    let mut references = check_extents(tables, &bodies, &mut problems)?;
    check_units(tables, &mut references, &mut problems)?;
    for (_, unit) in references.keys() {
        problems.push(format!("{unit} is referenced and has no record"));
    }
    conversions::check(tables, &bodies, &mut problems)?;
    moving::consistency::check(tables, &bodies, &mut problems)?;
    check_policies(tables, &mut problems)?;
    check_usage(tables, &mut problems)?;
    for (key, _) in tables.scan(Table::Envelopes, &[], &[], usize::MAX)? {
        let id = keys::parse_position(&key).ok_or_else(|| damaged_key(Table::Envelopes))?;
        if !bodies.contains_key(&id) {
            problems.push(format!("body {id} has an envelope and is not there"));
        }
    }
    let said = crate::compression::totals(tables)?;
    let found = crate::compression::count(tables)?;
    if said != found {
        problems.push(format!(
            "the compression totals say {said:?} and are {found:?}"
        ));
    }
    let (said, found) = (totals::totals(tables)?, totals::count(tables)?);
    if said != found {
        problems.push(format!("the totals say {said:?} and are {found:?}"));
    }
    Ok(problems)
}

type Bodies = BTreeMap<LogPosition, BodyRow>;
type References = BTreeMap<ClassUnit, u64>;

fn bodies(tables: &dyn Tables) -> Result<Bodies, StorageError> {
    let rows = tables.scan(Table::Bodies, &[], &[], usize::MAX)?;
    let parse = |(key, value): &(Vec<u8>, Vec<u8>)| {
        let id = keys::parse_position(key).ok_or_else(|| damaged_key(Table::Bodies))?;
        Ok((id, decode_body(value)?.0))
    };
    rows.iter().map(parse).collect()
}

/// Checks that each body's reference count equals the number of versions, parts, other bodies,
/// backups and entries of bucket histories that point at it. An unreferenced body must be under
/// construction or in the trash.
fn check_uses(
    tables: &dyn Tables,
    bodies: &Bodies,
    problems: &mut Vec<String>,
) -> Result<(), StorageError> {
    let mut uses: BTreeMap<LogPosition, u32> = BTreeMap::new();
    for table in [Table::Objects, Table::History] {
        for (_, value) in tables.scan(table, &[], &[], usize::MAX)? {
            let version = decode_version(table, &value)?;
            if !version.info.is_marker {
                *uses.entry(version.object.body).or_default() += 1;
            }
        }
    }
    for (_, value) in tables.scan(Table::Parts, &[], &[], usize::MAX)? {
        let part: PartRow = decode(Table::Parts, &value)?;
        *uses.entry(part.body).or_default() += 1;
    }
    for (id, body) in bodies
        .iter()
        .filter(|(_, body)| body.kind == BodyKind::Parts)
    {
        for part in query::parts_of_body(tables, *id, body)? {
            *uses.entry(part.body).or_default() += 1;
        }
    }

    let kept = crate::feed::consistency::check(tables, problems)?;
    let kept = conversions::kept_copies(tables, usize::MAX)?
        .into_iter()
        .chain(kept);
    for body in backups::bodies(tables)?.into_iter().chain(kept) {
        *uses.entry(body).or_default() += 1;
    }
    let trash = tables.scan(Table::Trash, &[], &[], usize::MAX)?;
    let trash: BTreeSet<_> = trash
        .iter()
        .filter_map(|(key, _)| keys::parse_second(key))
        .collect();
    for (id, body) in bodies {
        let found = uses.remove(id).unwrap_or(0);
        if found != body.uses {
            problems.push(format!("body {id} says {} uses and has {found}", body.uses));
        }
        let trashed = trash.contains(&id.0);
        if (body.uses == 0 && body.builder.is_none()) != trashed {
            problems.push(format!("body {id}: {body:?}, in the trash: {trashed}"));
        }
    }

    problems.extend(
        uses.keys()
            .map(|id| format!("body {id} is pointed at and is not there")),
    );
    Ok(())
}

/// Checks that every extent has a body, and every body all its extents. Returns the references to
/// each chunk and stripe.
fn check_extents(
    tables: &dyn Tables,
    bodies: &Bodies,
    problems: &mut Vec<String>,
) -> Result<References, StorageError> {
    let mut references = BTreeMap::new();
    let mut extents: BTreeMap<LogPosition, u32> = BTreeMap::new();
    let mut rows = tables.scan(Table::Extents, &[], &[], usize::MAX)?;
    for (key, value) in tables.scan(Table::Bodies, &[], &[], usize::MAX)? {
        let (_, inline) = decode_body(&value)?;
        rows.extend((!inline.is_empty()).then(|| (key, inline.to_vec())));
    }
    for (key, value) in rows {
        let body = key
            .get(..8)
            .and_then(keys::parse_position)
            .ok_or_else(|| damaged_key(Table::Extents))?;
        *extents.entry(body).or_default() += 1;
        let Some(row) = bodies.get(&body) else {
            continue;
        };
        for unit in decode_units(row.kind, &value)? {
            *references.entry((row.class, unit)).or_default() += 1;
        }
    }

    for (id, body) in bodies {
        let found = extents.remove(id).unwrap_or(0);
        if found != body.extents {
            problems.push(format!(
                "body {id} says {} extents and has {found}",
                body.extents
            ));
        }
    }

    problems.extend(
        extents
            .keys()
            .map(|id| format!("extents of body {id} are there, and it is not")),
    );
    Ok(references)
}

/// Checks that a chunk or stripe has the right reference count, and is marked as garbage only if
/// that count is 0. Removes its entry from `references`.
fn check_count(
    tables: &dyn Tables,
    references: &mut References,
    (class, unit): ClassUnit,
    (count, zero_at): (u64, Option<LogPosition>),
    problems: &mut Vec<String>,
) -> Result<(), StorageError> {
    let found = references.remove(&(class, unit)).unwrap_or(0);
    if found != count {
        problems.push(format!("{unit} counts {count} references and has {found}"));
    }

    let listed = match zero_at {
        Some(since) => tables
            .get(Table::Garbage, &keys::garbage(since, class, &unit))?
            .is_some(),
        None => false,
    };
    if listed != (count == 0) {
        problems.push(format!(
            "{unit} with {count} references, listed as garbage: {listed}"
        ));
    }
    Ok(())
}

/// Checks the record of each chunk and stripe, and everything that is derived from it: its entry in
/// the repair queue, the files of each node, and the list of shards.
fn check_units(
    tables: &dyn Tables,
    references: &mut References,
    problems: &mut Vec<String>,
) -> Result<(), StorageError> {
    let mut queued = BTreeSet::new();
    let mut files = BTreeMap::new();
    let mut listed_shards = BTreeSet::new();
    let layout = query::layout(tables)?;
    let is_reviewed = query::placement_scan(tables)?.is_complete(layout.epoch);
    let mut after = None;
    loop {
        let page = query::unit_page(tables, after.as_deref(), PAGE)?;
        for (at, row) in &page.rows {
            let (class, unit) = *at;
            check_count(tables, references, *at, (row.count, row.zero_at), problems)?;
            if let (Unit::Stripe(id), Some(scheme)) = (unit, row.scheme) {
                if StripeId::of(scheme, row.files.iter().map(|file| &file.id)) != id {
                    problems.push(format!("stripe {id} has not the id of its shards"));
                }
                let shards = shards(Some(row));
                let key = |(node, file): &(_, _)| keys::shard(*node, file, class, &id);
                listed_shards.extend(shards.iter().map(key));
            }
            queued.extend(
                row.chunk_health
                    .rank
                    .map(|rank| keys::repair(rank, class, &unit)),
            );
            let planned = repair::plan(class, &unit, row, &layout).chunk_health();
            if is_reviewed && row.count > 0 && planned != row.chunk_health {
                problems.push(format!(
                    "{unit} has {:?} and should have {planned:?}",
                    row.chunk_health
                ));
            }
            for (_, id, copy) in row.replicas() {
                files.insert((copy.node, copy.incarnation, id), u64::from(row.file_bytes));
            }
        }
        after = page.next;
        if after.is_none() {
            break;
        }
    }

    let mut holdings: BTreeMap<Vec<u8>, HoldingRow> = BTreeMap::new();
    for ((node, incarnation, id), bytes) in files {
        let key = keys::holding(node, incarnation, id.as_bytes()[0]);
        holdings.entry(key).or_default().add(&id, bytes);
    }
    for (key, value) in tables.scan(Table::Holdings, &[], &[], usize::MAX)? {
        let said: HoldingRow = decode(Table::Holdings, &value)?;
        let found = holdings.remove(&key).unwrap_or_default();
        if said != found {
            problems.push(format!("a node should have {said:?} and has {found:?}"));
        }
    }
    if !holdings.is_empty() {
        problems.push(format!(
            "{} parts of directories are not counted",
            holdings.len()
        ));
    }
    compare(tables, Table::Repair, &queued, problems)?;
    compare(tables, Table::Shards, &listed_shards, problems)
}

/// Checks that a table has exactly these keys.
fn compare(
    tables: &dyn Tables,
    table: Table,
    expected: &BTreeSet<Vec<u8>>,
    problems: &mut Vec<String>,
) -> Result<(), StorageError> {
    let rows = tables.scan(table, &[], &[], usize::MAX)?;
    let found: BTreeSet<_> = rows.into_iter().map(|(key, _)| key).collect();
    let more = found.difference(expected).count();
    let less = expected.difference(&found).count();
    if more + less > 0 {
        let name = table.name();
        problems.push(format!(
            "table {name} has {more} rows too many and lacks {less}"
        ));
    }
    Ok(())
}

fn check_policies(tables: &dyn Tables, problems: &mut Vec<String>) -> Result<(), StorageError> {
    let mut have = BTreeSet::new();
    for (key, value) in tables.scan(Table::Buckets, &[], &[], usize::MAX)? {
        let row: BucketRow = decode(Table::Buckets, &value)?;
        if row.policy.is_some() {
            have.insert(key);
        }
    }

    let listed: BTreeSet<_> = tables
        .scan(Table::Policies, &[], &[], usize::MAX)?
        .into_iter()
        .map(|(key, _)| key)
        .collect();
    if listed != have {
        problems.push(format!(
            "{} buckets have a policy and {} are listed",
            have.len(),
            listed.len()
        ));
    }

    Ok(())
}

/// Checks the stored usage of each bucket, and the number of buckets of each account.
fn check_usage(tables: &dyn Tables, problems: &mut Vec<String>) -> Result<(), StorageError> {
    let mut accounts: BTreeMap<String, u64> = BTreeMap::new();
    for (key, value) in tables.scan(Table::Usage, &[], &[], usize::MAX)? {
        let row: UsageRow = decode(Table::Usage, &value)?;
        *accounts.entry(row.owner.clone()).or_default() += 1;
        let name = String::from_utf8_lossy(&key);
        if tables.get(Table::Buckets, &key)?.is_none() {
            problems.push(format!("bucket {name} has a usage and is not there"));
        }
        // Gateways check the names of buckets, but the state machine accepts any, so a name may not
        // parse.
        let Ok(bucket) = BucketName::parse(&name) else {
            continue;
        };
        let (said, found) = (row.usage, count_usage(tables, &bucket, &row)?);
        if said != found {
            problems.push(format!("bucket {bucket} says {said:?} and has {found:?}"));
        }
        let owner = owner_in(&query::bucket_attributes(tables, &bucket)?);
        if owner != row.owner {
            problems.push(format!(
                "bucket {bucket} of {owner} is counted for {}",
                row.owner
            ));
        }
    }

    for (owner, found) in &accounts {
        let said: u64 = get(tables, Table::Accounts, owner.as_bytes())?.unwrap_or(0);
        if said != *found {
            problems.push(format!(
                "account {owner} says {said} buckets and has {found}"
            ));
        }
    }
    let owners = accounts.into_keys().map(String::into_bytes).collect();
    compare(tables, Table::Accounts, &owners, problems)
}

/// Adds up the bucket's versions and parts. A bucket from before usage was tracked is counted in
/// steps, so this includes only the rows that the count in `row` has already reached.
fn count_usage(
    tables: &dyn Tables,
    bucket: &BucketName,
    row: &UsageRow,
) -> Result<Usage, StorageError> {
    let prefix = keys::objects_of(bucket);
    let mut found = Usage::default();
    for table in [Table::Objects, Table::History] {
        for (key, value) in scan_prefix(tables, table, &prefix, usize::MAX)? {
            let version = decode_version(table, &value)?;
            if row.progress.has_version(&key) && !version.info.is_marker {
                found = found.plus(Usage::of_version(version.object.size));
            }
        }
    }

    let uploads = scan_prefix(tables, Table::Multiparts, &prefix, usize::MAX)?;
    for (key, _) in uploads
        .iter()
        .filter(|(key, _)| row.progress.has_upload(key))
    {
        let (_, id) = keys::parse_upload(&key[prefix.len()..])
            .ok_or_else(|| damaged_key(Table::Multiparts))?;
        for (_, part) in query::parts(tables, id)? {
            found = found.plus(Usage::of_parts(part.size));
        }
    }
    Ok(found)
}
