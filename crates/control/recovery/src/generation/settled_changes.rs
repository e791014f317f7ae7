//! Reads and writes the record of the saved changes that a recovery has *settled*: it has brought
//! them back, or the operator has given them up with `--history`. Each file is identified by its
//! last log entry. A file that the record does not name keeps its warning and the hold on deletes.

use domain::codec;
use domain::config::{ConfigRow, SETTLED_CHANGES, SealedValue};
use membership::LogEnd;
use meta::{StorageError, Table, Tables, TablesMut};

/// Maximum number of files in the record, which keeps it within the size of a row. A server renames
/// a settled file as soon as it sees the record, so only the newest entries matter.
const MAX_FILES: usize = 32;

/// Returns whether a recovery has settled the saved changes that end at `end`.
pub fn contains(tables: &dyn Tables, end: LogEnd) -> Result<bool, StorageError> {
    Ok(read(tables)?.contains(&end))
}

/// Adds files to the record in tables that are being recovered.
pub(super) fn add(
    tables: &mut dyn TablesMut,
    ends: &[LogEnd],
    now_ms: u64,
) -> Result<(), StorageError> {
    if ends.is_empty() {
        return Ok(());
    }
    let mut settled_ends = ends.to_vec();
    settled_ends.extend(read(&*tables)?);
    settled_ends.truncate(MAX_FILES);
    let row = ConfigRow {
        created_ms: now_ms,
        value: SealedValue {
            document: serde_json::to_vec(&settled_ends).map_err(damaged_record_error)?,
            secret: None,
        },
    };
    tables.put(
        Table::Config,
        SETTLED_CHANGES.as_bytes(),
        &codec::encode(&row),
    )?;
    Ok(())
}

fn read(tables: &dyn Tables) -> Result<Vec<LogEnd>, StorageError> {
    let Some(bytes) = tables.get(Table::Config, SETTLED_CHANGES.as_bytes())? else {
        return Ok(Vec::new());
    };
    let row: ConfigRow = codec::decode(&bytes).map_err(damaged_record_error)?;
    serde_json::from_slice(&row.value.document).map_err(damaged_record_error)
}

fn damaged_record_error(error: impl std::fmt::Display) -> StorageError {
    StorageError(format!("the record of the settled changes: {error}"))
}
