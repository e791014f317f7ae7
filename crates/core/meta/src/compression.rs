//! Compressed bodies, and the settings that say which new bodies are compressed.
//!
//! A *body* is the stored content of an object version or a part. Only gateways compress and
//! decompress. The state machine keeps the *encoding* of each body, which says whether the body is
//! compressed or encrypted, in the table `envelopes`. It also keeps the sums of the compressed
//! lengths, so that `kvfs status` need not read that table.

use domain::compression::{Compressed, CompressionMode, CompressionTotals, Encoding, EncodingRow};
use domain::config::{BUCKET_COMPRESSION, ConfigRow, compression_path};
use domain::record::BodyKind;
use domain::sentences::refusals;
use domain::{BucketName, LogPosition};

use crate::keys;
use crate::machine::{self, CommandError, Machine, damaged_key};
use crate::tables::{StorageError, Table, Tables};

/// Maximum number of buckets with a setting of their own. These settings share the 4,096 rows of
/// the configuration with the KMS keys, and must leave most of them free.
const MAX_BUCKET_SETTINGS: usize = 1000;

/// Returns whether a body is compressed or encrypted, and how.
pub fn encoding(tables: &dyn Tables, body: LogPosition) -> Result<Encoding, StorageError> {
    let row: Option<EncodingRow> = machine::get(tables, Table::Envelopes, &keys::position(body))?;
    Ok(row.map(Encoding::from).unwrap_or_default())
}

/// Returns the compression setting of `bucket`, or of the whole store if `bucket` is `None`.
pub fn setting(
    tables: &dyn Tables,
    bucket: Option<&BucketName>,
) -> Result<Option<CompressionMode>, StorageError> {
    let path = compression_path(bucket);
    let row: Option<ConfigRow> = machine::get(tables, Table::Config, path.as_bytes())?;
    // Like the gateways, treat an unknown value as `off`, which is always safe.
    Ok(row.map(|row| serde_json::from_slice(&row.value.document).unwrap_or_default()))
}

/// Returns the sums over all compressed bodies.
pub fn totals(tables: &dyn Tables) -> Result<CompressionTotals, StorageError> {
    Ok(machine::get(tables, Table::Cluster, keys::COMPRESSION_TOTALS)?.unwrap_or_default())
}

/// Recomputes the compression totals from all rows, so that a consistency check can compare them.
pub(crate) fn count(tables: &dyn Tables) -> Result<CompressionTotals, StorageError> {
    let mut sums = CompressionTotals::default();
    for (key, _) in tables.scan(Table::Envelopes, &[], &[], usize::MAX)? {
        let body = keys::parse_position(&key).ok_or_else(|| damaged_key(Table::Envelopes))?;
        if let Some(compressed) = counted(tables, body, &encoding(tables, body)?)? {
            sums = sums.plus(compressed);
        }
    }
    Ok(sums)
}

/// Returns what a body adds to the totals. A multipart body adds nothing, because each of its parts
/// is counted separately.
fn counted(
    tables: &dyn Tables,
    body: LogPosition,
    encoding: &Encoding,
) -> Result<Option<Compressed>, StorageError> {
    let Some(compressed) = encoding.compressed else {
        return Ok(None);
    };
    let has_bytes = machine::body(tables, body)?.is_some_and(|row| row.kind != BodyKind::Parts);
    Ok(has_bytes.then_some(compressed))
}

impl Machine<'_> {
    /// Records the encoding of a new body, whose own row must already exist.
    pub(crate) fn put_encoding(
        &mut self,
        body: LogPosition,
        encoding: Encoding,
    ) -> Result<(), CommandError> {
        if let Some(compressed) = counted(&*self.tables, body, &encoding)? {
            let sums = totals(&*self.tables)?.plus(compressed);
            self.put(Table::Cluster, keys::COMPRESSION_TOTALS, &sums)?;
        }
        match encoding.into_row() {
            Some(row) => self.put(Table::Envelopes, &keys::position(body), &row),
            None => Ok(()),
        }
    }

    /// Removes the encoding of a body, whose own row must still exist.
    pub(crate) fn delete_encoding(&mut self, body: LogPosition) -> Result<(), CommandError> {
        let found = encoding(&*self.tables, body)?;
        if found == Encoding::default() {
            return Ok(());
        }
        if let Some(compressed) = counted(&*self.tables, body, &found)? {
            let sums = totals(&*self.tables)?.minus(compressed);
            self.put(Table::Cluster, keys::COMPRESSION_TOTALS, &sums)?;
        }
        self.delete(Table::Envelopes, &keys::position(body))
    }

    /// Returns why the bucket with this name cannot get a setting of its own.
    pub(crate) fn problem_with_compression(
        &self,
        bucket: &str,
    ) -> Result<Option<String>, CommandError> {
        let exists = match BucketName::parse(bucket) {
            Ok(name) => self.bucket_exists(&name)?,
            Err(_) => false,
        };
        if !exists {
            return Ok(Some(format!("the bucket {bucket} does not exist")));
        }
        self.compression_limit()
    }

    /// Returns a refusal if no further bucket can get a setting of its own.
    pub(crate) fn compression_limit(&self) -> Result<Option<String>, CommandError> {
        let prefix = BUCKET_COMPRESSION.as_bytes();
        let rows = machine::scan_prefix(&*self.tables, Table::Config, prefix, MAX_BUCKET_SETTINGS)?;
        let is_full = rows.len() >= MAX_BUCKET_SETTINGS;
        Ok(is_full.then(|| refusals::too_many_compression_settings(MAX_BUCKET_SETTINGS)))
    }

    /// Copies the compression setting of the bucket `source`, if it has one, to `fork`, a new
    /// bucket that is created as a copy of `source`.
    pub(crate) fn inherit_compression(
        &mut self,
        source: &BucketName,
        fork: &BucketName,
    ) -> Result<(), CommandError> {
        let path = compression_path(Some(source));
        if let Some(row) = self.get::<ConfigRow>(Table::Config, path.as_bytes())? {
            self.put(Table::Config, compression_path(Some(fork)).as_bytes(), &row)?;
            self.keys_changed()?;
        }
        Ok(())
    }

    /// Removes the setting of a deleted bucket. Otherwise a new bucket with the same name would
    /// inherit it, and its objects would be compressed before encryption without the owner's
    /// consent. The compressed length reveals something about the plaintext.
    pub(crate) fn forget_compression(&mut self, bucket: &BucketName) -> Result<(), CommandError> {
        if setting(&*self.tables, Some(bucket))?.is_some() {
            self.delete(Table::Config, compression_path(Some(bucket)).as_bytes())?;
            self.keys_changed()?;
        }
        Ok(())
    }
}
