//! Lists and changes the KMS keys. Only gateways have the master keys that decrypt them.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::advice::with_advice;
use admin_api::keys::kms::{NamedKeyInfo, NamedKeys};
use api::key_change::{KeyChange, Root};
use axum::http::StatusCode;
use bootstrap::admin_router::ErrorResponse;
use objects::encryption::{Keyring, NamedKey};
use objects::{ObjectError, Objects};

/// Maximum time for which a request for `kvfs status` waits for the KMS keys.
const KEYS_WITHIN: Duration = Duration::from_secs(2);

/// The KMS keys, as this gateway sees them.
#[derive(Clone)]
pub struct KeyService {
    /// The object service, which holds the keyring.
    pub objects: Objects,
    /// Whether the cluster secret, which the servers share, is stored in the server's data
    /// directory, beside the data.
    pub is_secret_with_data: bool,
}

impl KeyService {
    pub(crate) async fn list(&self) -> Result<NamedKeys, ErrorResponse> {
        let keyring = self.objects.keyring(true).await.map_err(failed)?;
        Ok(self.named(&keyring))
    }

    pub(crate) async fn change(&self, change: &KeyChange) -> Result<NamedKeys, ErrorResponse> {
        let keyring = self.objects.change_keys(change).await.map_err(failed)?;
        tracing::info!(?change, "the KMS keys were changed");
        Ok(self.named(&keyring))
    }

    /// Returns the keys if they can be read quickly. `kvfs status` is useful without them, so it
    /// must not wait long.
    pub(crate) async fn for_status(&self) -> Option<NamedKeys> {
        let keyring = tokio::time::timeout(KEYS_WITHIN, self.objects.keyring(false)).await;
        let keyring = keyring.ok()?.ok()?;
        Some(self.named(&keyring))
    }

    fn named(&self, keyring: &Keyring) -> NamedKeys {
        let settings = self.objects.settings().keys.as_ref();
        NamedKeys {
            keys: keyring.keys.iter().filter_map(info).collect(),
            has_master_key: settings.is_some_and(|settings| settings.root() == Root::File),
            is_secret_with_data: self.is_secret_with_data,
        }
    }
}

fn failed(error: ObjectError) -> ErrorResponse {
    let status = match error {
        // Avoid 403, which would tell the client that its admin token is wrong.
        ObjectError::Key(_) => StatusCode::CONFLICT,
        _ => error.code().response().0,
    };
    ErrorResponse::new(status, with_advice(&error, error.prerequisite()))
}

fn info((name, key): (&String, &NamedKey)) -> Option<NamedKeyInfo> {
    let (version, newest) = key.versions.last_key_value()?;
    let roots: BTreeSet<_> = key.versions.values().map(|version| version.root).collect();
    Some(NamedKeyInfo {
        name: name.clone(),
        is_enabled: !key.is_disabled,
        version: *version,
        created_at: domain::timestamp::rfc3339(newest.created_ms),
        roots: roots.into_iter().collect(),
        problem: key
            .versions
            .values()
            .find_map(|version| version.problem())
            .map(Into::into),
    })
}
