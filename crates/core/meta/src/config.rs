//! Reads and writes the table `config`, which maps paths to the documents of store-wide settings,
//! KMS keys and IAM identities (see [`domain::config`]).

use domain::config::{
    BUCKET_COMPRESSION, ConfigRow, IDENTITIES, MAX_ALL_ROWS, MAX_CHANGED_ROWS, MAX_IDENTITY_BYTES,
    MAX_ROW_BYTES, MAX_ROWS, REDUNDANCY, SealedValue, USER_KEYS,
};
use domain::redundancy::StoreRedundancy;

use crate::command::{Reply, level_of_rows};
use crate::machine::{CommandError, Machine, damaged_key, decode};
use crate::tables::{StorageError, Table, Tables};

/// A key that sorts directly after all paths of identities, because `0` follows `/` in ASCII.
const AFTER_IDENTITIES: &str = "iam0";

/// Rows with their paths.
type Rows = Result<Vec<(String, ConfigRow)>, StorageError>;

/// Returns all rows.
pub fn config(tables: &dyn Tables) -> Rows {
    between(tables, "", "")
}

/// Returns the rows of identities: users, groups, roles, policies and the users' access keys.
pub fn identities(tables: &dyn Tables) -> Rows {
    between(tables, IDENTITIES, AFTER_IDENTITIES)
}

/// Returns whether an account has users, groups, roles, policies or providers.
pub fn has_identities(tables: &dyn Tables, account: &str) -> Result<bool, StorageError> {
    let from = format!("{IDENTITIES}{account}/").into_bytes();
    let rows = tables.scan(Table::Config, &from, &crate::keys::after_prefix(&from), 1)?;
    Ok(!rows.is_empty())
}

/// Returns whether the operator has ever removed an account with this name.
pub fn was_removed(tables: &dyn Tables, account: &str) -> Result<bool, StorageError> {
    let path = domain::tombstones::removed_account(account);
    Ok(tables.get(Table::Config, path.as_bytes())?.is_some())
}

/// Returns the redundancy of the store, if it has that setting.
pub fn store_redundancy(tables: &dyn Tables) -> Result<Option<StoreRedundancy>, StorageError> {
    let Some(bytes) = tables.get(Table::Config, REDUNDANCY.as_bytes())? else {
        return Ok(None);
    };
    let row: ConfigRow = decode(Table::Config, &bytes)?;
    // An unknown value means replication, which works with any set of disks.
    let text = serde_json::from_slice::<String>(&row.value.document).ok();
    Ok(text.and_then(|text| text.parse().ok()))
}

/// Returns all rows but those of identities.
pub fn plain_config(tables: &dyn Tables) -> Rows {
    let mut rows = between(tables, "", IDENTITIES)?;
    rows.extend(between(tables, AFTER_IDENTITIES, "")?);
    Ok(rows)
}

fn between(tables: &dyn Tables, from: &str, to: &str) -> Rows {
    let parse = |(key, value): (Vec<u8>, Vec<u8>)| {
        let path = String::from_utf8(key).map_err(|_| damaged_key(Table::Config))?;
        Ok((path, decode(Table::Config, &value)?))
    };
    let rows = tables.scan(Table::Config, from.as_bytes(), to.as_bytes(), usize::MAX)?;
    rows.into_iter().map(parse).collect()
}

fn is_removal(path: &str, value: &SealedValue) -> bool {
    (path.starts_with(IDENTITIES) || path.starts_with(BUCKET_COMPRESSION))
        && value.document.is_empty()
}

impl Machine<'_> {
    /// Writes all of `rows` or none. `seen` is the revision of the access keys and the
    /// configuration that the sender has read. If it is outdated, nothing is written, and the reply
    /// [`Reply::More`] tells the sender to read again and retry.
    pub(crate) fn set_config(
        &mut self,
        seen: u64,
        rows: &[(String, SealedValue)],
    ) -> Result<Reply, CommandError> {
        if seen != self.cluster.keys_revision {
            return Ok(Reply::More);
        }
        if let Some(problem) = self.problem_with_config(rows)? {
            return Ok(Reply::Refused(problem));
        }
        if let refusal @ Reply::Refused(_) = self.require_gateways(level_of_rows(rows))? {
            return Ok(refusal);
        }

        for (path, value) in rows {
            self.follow_source(path, value)?;
            let known: Option<ConfigRow> = self.get(Table::Config, path.as_bytes())?;
            let after = Some(value).filter(|value| !is_removal(path, value));
            self.record_row(path, known.as_ref().map(|row| &row.value), after)?;
            if after.is_none() {
                self.delete(Table::Config, path.as_bytes())?;
                continue;
            }
            let row = ConfigRow {
                created_ms: known.map_or(self.now_ms, |row| row.created_ms),
                value: value.clone(),
            };
            self.put(Table::Config, path.as_bytes(), &row)?;
        }
        self.keys_changed()
    }

    /// Returns why `rows` cannot be written.
    fn problem_with_config(
        &self,
        rows: &[(String, SealedValue)],
    ) -> Result<Option<String>, CommandError> {
        for (path, value) in rows {
            if let Some(problem) = self.problem_with_source(path, value)? {
                return Ok(Some(problem));
            }
        }

        let mut all = self.tables.count(Table::Config)? as usize;
        let mut plain = plain_config(&*self.tables)?.len();
        let mut fits = rows.len() <= MAX_CHANGED_ROWS;
        for (path, value) in rows.iter().filter(|(path, value)| !is_removal(path, value)) {
            let is_new = self.tables.get(Table::Config, path.as_bytes())?.is_none();
            if is_new
                && let Some(bucket) = path.strip_prefix(BUCKET_COMPRESSION)
                && let Some(problem) = self.problem_with_compression(bucket)?
            {
                return Ok(Some(problem));
            }
            let secret = value.secret.as_ref().map_or(0, |secret| secret.0.len());
            let bytes = path.len() + value.document.len() + secret;
            if !path.starts_with(IDENTITIES) {
                plain += usize::from(is_new);
                fits &= bytes <= MAX_ROW_BYTES && plain <= MAX_ROWS;
                continue;
            }

            all += usize::from(is_new);
            if bytes > MAX_IDENTITY_BYTES || is_new && all > MAX_ALL_ROWS {
                return Ok(Some(format!(
                    "identities have at most {MAX_ALL_ROWS} rows of {MAX_IDENTITY_BYTES} bytes"
                )));
            }
            if let Some(id) = path.strip_prefix(USER_KEYS)
                && self
                    .tables
                    .get(Table::Credentials, id.as_bytes())?
                    .is_some()
            {
                return Ok(Some(format!("the access key {id} belongs to an account")));
            }
        }
        Ok((!fits).then(|| {
            format!(
                "the configuration has at most {MAX_ROWS} rows of {MAX_ROW_BYTES} bytes, and a \
                change at most {MAX_CHANGED_ROWS}"
            )
        }))
    }
}
