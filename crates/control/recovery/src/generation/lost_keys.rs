//! Lets a store continue after the loss of the cluster secret that has encrypted its keys.

use std::collections::BTreeMap;

use bootstrap::seal::{Purpose, Sealer};
use domain::codec;
use domain::config::{ConfigRow, NAMED_KEYS, SealedValue, USER_KEYS};
use domain::encryption::key_path;
use domain::secret::Sealed;
use meta::lost_secrets::{self, SecretKind};
use meta::{Table, TablesMut, query};
use platform::Entropy;

use crate::{Result, error_context};

/// Removes the URL signing keys and the keys of accounts that `sealer` cannot decrypt, and returns
/// their names.
pub fn remove(tables: &mut dyn TablesMut, sealer: &Sealer) -> Result<Vec<String>> {
    let can_open = |kind, name: &str, sealed: &Sealed| {
        let purpose = match kind {
            SecretKind::UrlKey => Purpose::UrlKey,
            SecretKind::Credential => Purpose::Credential,
        };
        sealer.open(purpose, name, sealed).is_ok()
    };
    Ok(lost_secrets::remove(tables, &can_open)?)
}

/// Removes all access keys and URL signing keys that `sealer` cannot decrypt.
///
/// An encryption key stays, because its secret may still be found. It is marked as lost, so that it
/// does not keep the servers from being ready, and gets a new version for new objects.
pub fn retire(tables: &mut dyn TablesMut, sealer: &Sealer, entropy: &dyn Entropy) -> Result<()> {
    remove(tables, sealer)?;

    // For each encryption key, its versions. A version has its row here only if it is lost.
    let mut keys = BTreeMap::<String, BTreeMap<u32, Option<ConfigRow>>>::new();
    for (path, mut row) in query::config(&*tables)? {
        let is_lost = row
            .value
            .secret
            .as_ref()
            .is_some_and(|sealed| sealer.open(Purpose::Config, &path, sealed).is_err());
        if let Some((name, version)) = path
            .strip_prefix(NAMED_KEYS)
            .and_then(|rest| rest.split_once('/'))
        {
            if is_lost {
                row.value.document = domain::config::LOST_KEY.into();
                tables.put(Table::Config, path.as_bytes(), &codec::encode(&row))?;
            }
            keys.entry(name.into()).or_default().insert(
                version.parse().map_err(error_context(&path))?,
                is_lost.then_some(row),
            );
        } else if is_lost && path.starts_with(USER_KEYS) {
            tables.delete(Table::Config, path.as_bytes())?;
        } else if is_lost {
            // Drop the secret that cannot be decrypted. Gateways could not use it anyway, and the
            // next recovery then does not report it as lost again.
            row.value.secret = None;
            tables.put(Table::Config, path.as_bytes(), &codec::encode(&row))?;
        }
    }

    for (name, mut versions) in keys {
        let Some((newest_version, Some(lost_row))) = versions.pop_last() else {
            continue;
        };
        let path = key_path(&name, newest_version + 1);
        let mut key = [0; 32];
        entropy.fill(&mut key);
        let secret = Some(
            sealer
                .seal(entropy, Purpose::Config, &path, &key)
                .map_err(error_context(&path))?,
        );
        let row = ConfigRow {
            value: SealedValue {
                document: b"{}".into(),
                secret,
            },
            ..lost_row
        };
        tables.put(Table::Config, path.as_bytes(), &codec::encode(&row))?;
    }
    Ok(())
}
