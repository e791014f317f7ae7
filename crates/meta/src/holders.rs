//! Goes through everything that has a body with data of users: objects, old versions, and the parts
//! of uploads.

use domain::LogPosition;
use domain::record::ObjectName;
use domain::version::{VersionId, VersionRow};

use crate::machine::damaged_key;
use crate::tables::{StorageError, Table, Tables};
use crate::{keys, uploads};

/// The tables that [`page`] reads.
pub const TABLES: [Table; 3] = [Table::Objects, Table::History, Table::Multiparts];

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

/// Returns the name of an old version, for people.
pub fn old_version(name: &ObjectName, id: VersionId) -> String {
    format!("{name} (version {id})")
}
