//! Reads and writes the record of a restore into running servers. It is a row of the configuration,
//! which [`meta::offsite::prepare_data_restore`] removes, so it always describes the last restore.

use admin_api::recovery::restore::RestoreRecord;
use domain::codec;
use domain::config::{ConfigRow, LAST_RESTORE, SealedValue};
use meta::{StorageError, Table, Tables, TablesMut};
use serde_json::{Map, Value};

/// The field that a recovery adds to the JSON of the record.
const WAS_RECOVERED_FIELD: &str = "was_recovered";

/// Returns the record, unless the store was never restored, or last while it was stopped.
pub fn read(tables: &dyn Tables) -> Result<Option<RestoreRecord>, StorageError> {
    let Some(row) = row(tables)? else {
        return Ok(None);
    };
    let record = serde_json::from_slice(&row.value.document).map_err(damaged_record_error)?;
    Ok(Some(record))
}

/// Writes the record into tables that are being restored.
pub(super) fn write(
    tables: &mut dyn TablesMut,
    record: &RestoreRecord,
    now_ms: u64,
) -> Result<(), StorageError> {
    let row = ConfigRow {
        created_ms: now_ms,
        value: SealedValue {
            document: serde_json::to_vec(record).map_err(damaged_record_error)?,
            secret: None,
        },
    };
    tables.put(Table::Config, LAST_RESTORE.as_bytes(), &codec::encode(&row))?;
    Ok(())
}

/// Records that a recovery from the disks has happened during the pause after the restore. The
/// hold on deletes cannot show that, because it stays the hold of the restore.
pub(super) fn mark_recovered(tables: &mut dyn TablesMut) -> Result<(), StorageError> {
    let Some(mut row) = row(&*tables)? else {
        return Ok(());
    };
    let mut fields = fields(&row)?;
    fields.insert(WAS_RECOVERED_FIELD.into(), Value::Bool(true));
    row.value.document = serde_json::to_vec(&fields).map_err(damaged_record_error)?;
    tables.put(Table::Config, LAST_RESTORE.as_bytes(), &codec::encode(&row))?;
    Ok(())
}

/// Returns whether [`mark_recovered`] was called since the last restore.
pub fn was_recovered(tables: &dyn Tables) -> Result<bool, StorageError> {
    match row(tables)? {
        Some(row) => Ok(fields(&row)?.contains_key(WAS_RECOVERED_FIELD)),
        None => Ok(false),
    }
}

fn row(tables: &dyn Tables) -> Result<Option<ConfigRow>, StorageError> {
    let Some(bytes) = tables.get(Table::Config, LAST_RESTORE.as_bytes())? else {
        return Ok(None);
    };
    let row: ConfigRow = codec::decode(&bytes).map_err(damaged_record_error)?;
    Ok(Some(row))
}

fn fields(row: &ConfigRow) -> Result<Map<String, Value>, StorageError> {
    serde_json::from_slice(&row.value.document).map_err(damaged_record_error)
}

fn damaged_record_error(error: impl std::fmt::Display) -> StorageError {
    StorageError(format!("the record of the last restore: {error}"))
}

#[cfg(test)]
mod tests {
    use admin_api::recovery::restore::RestorePoint;
    use meta::mem_tables::MemTables;

    use super::*;

    /// The fields of the document that release 0.8 stores. Every later release must read them.
    const FIELDS: &str = concat!(
        r#""target":"t","at":"2h ago","point":{"name":"p","time_ms":9,"is_newest":true},"#,
        r#""is_rollback":true,"servers":["a","b"],"lacks_master_key":true"#
    );

    fn tables_with(document: String) -> MemTables {
        let row = ConfigRow {
            created_ms: 7,
            value: SealedValue {
                document: document.into_bytes(),
                secret: None,
            },
        };
        let mut tables = MemTables::default();
        let put = tables.put(Table::Config, b"servers/restore", &codec::encode(&row));
        put.unwrap();
        tables
    }

    #[test]
    fn the_stored_form_never_changes() {
        let record = RestoreRecord {
            is_file: false,
            target: "t".into(),
            at: Some("2h ago".into()),
            point: RestorePoint {
                name: "p".into(),
                time_ms: 9,
                is_newest: true,
            },
            is_rollback: true,
            servers: vec!["a".into(), "b".into()],
            lacks_master_key: true,
        };
        let restored = tables_with(format!("{{{FIELDS}}}"));
        let recovered = tables_with(format!(r#"{{{FIELDS},"was_recovered":true}}"#));
        let mut marked = restored.clone();
        mark_recovered(&mut marked).unwrap();
        for (tables, expected) in [(&restored, false), (&recovered, true), (&marked, true)] {
            assert_eq!(read(tables).unwrap().as_ref(), Some(&record));
            assert_eq!(was_recovered(tables).unwrap(), expected);
        }

        // The next restore forgets the recovery.
        write(&mut marked, &record, 7).unwrap();
        assert_eq!(marked, restored);
    }
}
