//! The table for configuration: see [`domain::config`].

use domain::config::{ConfigRow, MAX_CHANGED_ROWS, MAX_ROW_BYTES, MAX_ROWS, SealedValue};
use domain::level::ENCRYPTION_LEVEL;

use crate::command::Reply;
use crate::machine::{CommandError, Machine, damaged_key, decode};
use crate::tables::{StorageError, Table, Tables};

/// Returns all rows with their paths.
pub fn config(tables: &dyn Tables) -> Result<Vec<(String, ConfigRow)>, StorageError> {
    let parse = |(key, value): (Vec<u8>, Vec<u8>)| {
        let path = String::from_utf8(key).map_err(|_| damaged_key(Table::Config))?;
        Ok((path, decode(Table::Config, &value)?))
    };
    let rows = tables.scan(Table::Config, &[], &[], usize::MAX)?;
    rows.into_iter().map(parse).collect()
}

impl Machine<'_> {
    /// Writes all of `rows` or none. Replies [`Reply::More`] if the revision is not `seen`.
    pub(crate) fn set_config(
        &mut self,
        seen: u64,
        rows: &[(String, SealedValue)],
    ) -> Result<Reply, CommandError> {
        if seen != self.cluster.keys_revision {
            return Ok(Reply::More);
        }
        let mut count = self.tables.count(Table::Config)? as usize;
        let mut longest = 0;
        for (path, value) in rows {
            count += usize::from(self.tables.get(Table::Config, path.as_bytes())?.is_none());
            let secret = value.secret.as_ref().map_or(0, |it| it.0.len());
            longest = longest.max(path.len() + value.document.len() + secret);
        }
        if count > MAX_ROWS || longest > MAX_ROW_BYTES || rows.len() > MAX_CHANGED_ROWS {
            return Ok(Reply::Refused(format!(
                "the configuration has at most {MAX_ROWS} rows of {MAX_ROW_BYTES} bytes, and a \
                change at most {MAX_CHANGED_ROWS}"
            )));
        }
        if let refusal @ Reply::Refused(_) = self.require_gateways(ENCRYPTION_LEVEL)? {
            return Ok(refusal);
        }

        for (path, value) in rows {
            let known: Option<ConfigRow> = self.get(Table::Config, path.as_bytes())?;
            let row = ConfigRow {
                created_ms: known.map_or(self.now_ms, |row| row.created_ms),
                value: value.clone(),
            };
            self.put(Table::Config, path.as_bytes(), &row)?;
        }
        self.keys_changed()
    }
}
