//! Iterates over all rows that refer to user data: objects, old versions, parts of multipart
//! uploads, and the replaced versions that a bucket's change history keeps. Each such row points at
//! a *body*, which is its stored content.

use domain::feed::Cursor;
use domain::record::ObjectName;
use domain::version::{VersionId, VersionRow};
use domain::{BucketName, LogPosition};

use crate::machine::{damaged_key, decode_change};
use crate::tables::{StorageError, Table, Tables};
use crate::versions::FoundRow;
use crate::{keys, uploads};

/// The tables that [`page`] reads.
pub const TABLES: [Table; 4] = [
    Table::Objects,
    Table::History,
    Table::Multiparts,
    Table::Changes,
];

/// The names and bodies of some rows, and the key of the last row if more may follow.
pub type Page = (Vec<(String, LogPosition)>, Option<Vec<u8>>);

/// Returns the names and bodies in at most `limit` rows of one of [`TABLES`], after the key
/// `after`.
pub fn page(
    tables: &dyn Tables,
    table: Table,
    after: Option<&[u8]>,
    limit: usize,
) -> Result<Page, StorageError> {
    let from = after.map_or_else(Vec::new, |after| [after, &[0]].concat());
    let rows = tables.scan(table, &from, &[], limit)?;
    let mut found = Vec::new();
    for (key, value) in &rows {
        if table == Table::Changes {
            found.extend(
                in_history(key, value)?.map(|(name, id, body)| (old_version(&name, id), body)),
            );
            continue;
        }
        let (name, at) = keys::parse_name(key).ok_or_else(|| damaged_key(table))?;
        if table == Table::Multiparts {
            let upload = LogPosition(!at.0);
            let parts = uploads::parts(tables, upload)?.into_iter();
            found.extend(parts.map(|(number, part)| {
                (
                    format!("{name} (part {number} of an unfinished upload)"),
                    part.body,
                )
            }));
            continue;
        }
        let row = VersionRow::decode(value).map_err(|error| StorageError(error.to_string()))?;
        match table {
            _ if row.info.is_marker => {}
            Table::History => found.push((old_version(&name, row.id(at)), row.object.body)),
            _ => found.push((name.to_string(), row.object.body)),
        }
    }
    let last = rows.last().filter(|_| rows.len() == limit);
    Ok((found, last.map(|(key, _)| key.clone())))
}

/// Returns the name, an id and the body of the version that a row of `Changes` keeps, if any.
pub fn in_history(
    key: &[u8],
    value: &[u8],
) -> Result<Option<(ObjectName, VersionId, LogPosition)>, StorageError> {
    let (bucket, _) = keys::parse_bucket(key).ok_or_else(|| damaged_key(Table::Changes))?;
    let row = decode_change(value)?;
    let kept = crate::feed::kept(&row)?.zip(row.before);
    Ok(kept.map(|(version, before)| {
        let name = ObjectName {
            bucket,
            key: row.key,
        };
        (name, VersionId::Number(before.state.0), version.object.body)
    }))
}

/// Returns a human-readable name of an old version.
pub fn old_version(name: &ObjectName, id: VersionId) -> String {
    format!("{name} (version {id})")
}

/// Returns the replaced version that is kept by the change directly before a cursor (a position in
/// a bucket's change history), if any.
pub fn kept_version(
    tables: &dyn Tables,
    bucket: &BucketName,
    place: Cursor,
) -> Result<Option<FoundRow>, StorageError> {
    let found = crate::feed::rows_before(tables, bucket, &[place])?
        .pop()
        .flatten();
    Ok(found.and_then(|kept| {
        Some(FoundRow {
            table: Table::Changes,
            at: kept.row.at,
            row: kept.version?,
        })
    }))
}
