//! Lets operators manage the access keys for S3, and the URL keys, which sign the URLs of the
//! native API. Responses never contain a secret.

use admin_api::endpoints::requests::{Nothing, SecretOrigin, WhichUrlKey};
use admin_api::endpoints::responses::{Removed, UrlKeyAdded, UrlKeyList, UrlKeysChanged};
use admin_api::keys::{AccessKeyInfo, NewAccessKey, Rotation, UrlKeyInfo};
use admin_api::{AdminError, endpoints};
use domain::secret::{CredentialRow, CredentialState, is_key_name, refuse_placeholder};
use domain::timestamp::rfc3339;
use meta::{Command, query};

use super::routing::{Outcome, Routes, required};
use crate::seal::Purpose;
use crate::service::Coordinator;

/// The name that stands for all clients in `kvfs bucket access`.
const PUBLIC: &str = "public";

/// Adds the routes about keys, in our format and in that of the older Go implementation.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .serve(&endpoints::URL_KEYS, list)
        .serve(&endpoints::ROTATE_URL_KEY, rotate)
        .serve(&endpoints::REMOVE_URL_KEY, remove)
        .serve(&endpoints::ACCESS_KEYS, |coordinator, _, _| async move {
            coordinator.access_keys().await
        })
        .serve(
            &endpoints::PUT_ACCESS_KEY,
            |coordinator, origin, key| async move {
                coordinator.check_access_secret(&key, origin).await?;
                coordinator.put_access_key(&key).await
            },
        )
        .serve(
            &endpoints::INHERIT_ACCOUNT,
            |coordinator, origin, key| async move {
                coordinator.check_access_secret(&key, origin).await?;
                coordinator.inherit_account(&key).await
            },
        )
        .serve(
            &endpoints::SWITCH_ACCESS_KEY,
            |coordinator, key, _| async move {
                coordinator.enable_access_key(&key.id, key.enabled).await
            },
        )
        .serve(
            &endpoints::REMOVE_ACCESS_KEY,
            |coordinator, key, _| async move { coordinator.remove_access_key(&key.id).await },
        )
        .serve(&endpoints::GO_URL_KEYS, |coordinator, _, _| async move {
            coordinator.list_url_keys().await
        })
        .serve(&endpoints::GO_ROTATE_URL_KEY, go_rotate)
        .serve(&endpoints::GO_REMOVE_URL_KEY, go_remove)
}

async fn list(coordinator: Coordinator, _: Nothing, _: Nothing) -> Outcome<UrlKeyList> {
    let kids = coordinator.list_url_keys().await?;
    Ok(UrlKeyList {
        primary: primary(&kids),
        kids,
    })
}

async fn rotate(
    coordinator: Coordinator,
    _: Nothing,
    rotation: Rotation,
) -> Outcome<UrlKeysChanged> {
    let keys = coordinator.rotate_url_key(&rotation).await?;
    Ok(UrlKeysChanged {
        action: "rotate".into(),
        primary: Some(primary(&keys)),
        kid: None,
        kids: names(&keys),
        keys,
    })
}

async fn remove(
    coordinator: Coordinator,
    which: WhichUrlKey,
    _: Nothing,
) -> Outcome<UrlKeysChanged> {
    let keys = coordinator
        .remove_url_key(required("kid", &which.kid)?)
        .await?;
    Ok(UrlKeysChanged {
        action: "remove".into(),
        primary: None,
        kid: Some(which.kid),
        kids: names(&keys),
        keys,
    })
}

async fn go_rotate(
    coordinator: Coordinator,
    _: Nothing,
    mut rotation: Rotation,
) -> Outcome<UrlKeyAdded> {
    rotation.is_primary.get_or_insert(false);
    let keys = coordinator.rotate_url_key(&rotation).await?;
    Ok(UrlKeyAdded {
        is_primary: primary(&keys) == rotation.kid,
        kid: rotation.kid,
    })
}

async fn go_remove(coordinator: Coordinator, which: WhichUrlKey, _: Nothing) -> Outcome<Removed> {
    coordinator
        .remove_url_key(required("kid", &which.kid)?)
        .await?;
    Ok(Removed { removed: which.kid })
}

fn primary(keys: &[UrlKeyInfo]) -> String {
    let primary = keys.iter().find(|key| key.is_primary);
    primary.map(|key| key.kid.clone()).unwrap_or_default()
}

fn names(keys: &[UrlKeyInfo]) -> Vec<String> {
    keys.iter().map(|key| key.kid.clone()).collect()
}

impl Coordinator {
    /// Lists the URL keys by name, without their secrets.
    async fn list_url_keys(&self) -> Result<Vec<UrlKeyInfo>, AdminError> {
        let tables = self.core.read().await?;
        let rows = query::url_keys(&tables)?;
        let info = |(kid, row): (String, domain::secret::UrlKeyRow)| UrlKeyInfo {
            kid,
            is_primary: row.primary,
            created_at: rfc3339(row.created_ms),
        };
        Ok(rows.into_iter().map(info).collect())
    }

    /// Adds a URL key, or changes the secret of an existing one. It becomes the primary key, which
    /// signs new URLs, unless the request says otherwise. Returns all keys.
    pub async fn rotate_url_key(&self, rotation: &Rotation) -> Result<Vec<UrlKeyInfo>, AdminError> {
        let Rotation {
            kid, is_primary, ..
        } = rotation;
        if !is_key_name(kid) {
            let shown: String = kid.chars().take(80).collect();
            let expected = "expected 1 to 64 letters, digits, '.', '_' or '-'";
            return Err(AdminError::Invalid(format!(
                "{shown:?} cannot name a URL key; {expected}"
            )));
        }

        let secret = rotation.secret().map_err(AdminError::Invalid)?;
        self.check_new_secret(Purpose::UrlKey, kid, &secret).await?;
        let secret = self
            .core
            .seal_url_key(kid, &secret)
            .map_err(|error| AdminError::Conflict(error.to_string()))?;
        let primary = is_primary.unwrap_or(true);
        self.core
            .decide(Command::PutUrlKey {
                kid: kid.clone(),
                secret,
                primary,
            })
            .await?;
        tracing::info!(kid, primary, "a URL key was registered");
        self.core.refresh_view().await?;
        self.list_url_keys().await
    }

    /// Removes a URL key that is neither the primary nor the last. Returns the remaining keys.
    pub async fn remove_url_key(&self, kid: &str) -> Result<Vec<UrlKeyInfo>, AdminError> {
        self.core
            .decide(Command::RemoveUrlKey {
                kid: kid.to_string(),
            })
            .await?;
        tracing::info!(kid, "a URL key was removed");
        self.core.refresh_view().await?;
        self.list_url_keys().await
    }

    /// Lists the access keys by id, without their secrets.
    pub async fn access_keys(&self) -> Result<Vec<AccessKeyInfo>, AdminError> {
        let tables = self.core.read().await?;
        let rows = query::credentials(&tables, None, usize::MAX)?;
        let info = |(id, row): (String, CredentialRow)| AccessKeyInfo {
            id,
            user: row.user,
            is_enabled: row.state == CredentialState::Active,
            created_at: rfc3339(row.created_ms),
        };
        Ok(rows.into_iter().map(info).collect())
    }

    /// Fails if a person gives an access key a placeholder as its new secret.
    async fn check_access_secret(
        &self,
        key: &NewAccessKey,
        origin: SecretOrigin,
    ) -> Result<(), AdminError> {
        if origin.imported {
            return Ok(());
        }
        self.check_new_secret(Purpose::Credential, &key.id, key.secret.as_bytes())
            .await
    }

    /// Fails if `secret` is a placeholder, unless the URL key or access key `id` already has it.
    async fn check_new_secret(
        &self,
        purpose: Purpose,
        id: &str,
        secret: &[u8],
    ) -> Result<(), AdminError> {
        let Err(placeholder) = refuse_placeholder(&String::from_utf8_lossy(secret)) else {
            return Ok(());
        };
        let tables = self.core.read().await?;
        let stored = if matches!(purpose, Purpose::UrlKey) {
            let mut rows = query::url_keys(&tables)?.into_iter();
            rows.find(|(kid, _)| kid == id).map(|(_, row)| row.secret)
        } else {
            let mut rows = query::credentials(&tables, None, usize::MAX)?.into_iter();
            rows.find(|(known, _)| known == id)
                .map(|(_, row)| row.secret)
        };
        let sealer = &self.core.settings.sealer;
        match stored.map(|sealed| sealer.open(purpose, id, &sealed)) {
            Some(Ok(old)) if old == secret => Ok(()),
            _ => Err(AdminError::Invalid(placeholder.to_string())),
        }
    }

    /// Adds an access key, unless it would revive a removed account. Returns all keys.
    pub async fn put_access_key(
        &self,
        key: &NewAccessKey,
    ) -> Result<Vec<AccessKeyInfo>, AdminError> {
        if key.problem_for_account().is_none() {
            self.refuse_used_name(&key.user).await?;
        }
        self.inherit_account(key).await
    }

    /// Adds an access key even if its account name was used before. The key inherits that account's
    /// buckets and permissions. Returns all keys.
    pub async fn inherit_account(
        &self,
        key: &NewAccessKey,
    ) -> Result<Vec<AccessKeyInfo>, AdminError> {
        if let Some(problem) = key.problem_for_account() {
            return Err(AdminError::Invalid(problem));
        }
        // The name `public` is reserved, but an account that already has it can still rotate its
        // keys.
        if key.user == PUBLIC
            && !self
                .access_keys()
                .await?
                .iter()
                .any(|known| known.user == PUBLIC)
        {
            return Err(AdminError::Invalid(format!(
                "{PUBLIC:?} means everybody in `kvfs bucket access`; choose another user name"
            )));
        }
        let sealer = &self.core.settings.sealer;
        let secret = key.secret.as_bytes();
        let secret = sealer.seal(&*self.core.entropy, Purpose::Credential, &key.id, secret);
        let command = Command::PutCredential {
            access_key: key.id.clone(),
            secret: secret.map_err(|error| AdminError::Conflict(error.to_string()))?,
            user: key.user.clone(),
            state: CredentialState::Active,
        };
        self.end_sessions(&key.id, Some(key)).await?;
        self.core.decide(command).await?;
        tracing::info!(id = key.id, user = key.user, "an access key was registered");
        self.core.refresh_view().await?;
        self.access_keys().await
    }

    /// Enables or disables an access key. Returns all keys.
    pub async fn enable_access_key(
        &self,
        id: &str,
        is_enabled: bool,
    ) -> Result<Vec<AccessKeyInfo>, AdminError> {
        let rows = query::credentials(&self.core.read().await?, None, usize::MAX)?;
        if rows.iter().all(|(found, _)| found != id) {
            return Err(AdminError::NotFound(format!(
                "there is no access key {id:?}; `kvfs keys list` shows the existing keys"
            )));
        }
        let state = if is_enabled {
            CredentialState::Active
        } else {
            CredentialState::Disabled
        };
        let command = Command::SwitchCredential {
            access_key: id.into(),
            state,
        };
        self.core.decide(command).await?;
        tracing::info!(id, is_enabled, "the state of an access key was changed");
        self.core.refresh_view().await?;
        self.access_keys().await
    }

    /// Removes an access key. Returns the remaining keys.
    pub async fn remove_access_key(&self, id: &str) -> Result<Vec<AccessKeyInfo>, AdminError> {
        self.end_sessions(id, None).await?;
        let access_key = id.to_string();
        self.core
            .decide(Command::RemoveCredential { access_key })
            .await?;
        tracing::info!(id, "an access key was removed");
        self.core.refresh_view().await?;
        self.access_keys().await
    }
}
