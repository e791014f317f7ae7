//! URL keys, and access keys for S3. Their secrets are sealed in the tables, and only gateways get
//! them opened.
//!
//! Several URL keys are valid at the same time, and one of them is primary.
//! A rotation adds a key and makes it primary. URLs that were signed with an older key stay valid
//! until that key is removed. The first key of a cluster (`v1`) is a row like all others, so it
//! survives a rotation.

use api::keys::{AccessKeyInfo, KeyAdmin, NewAccessKey, Rotation, UrlKeyInfo};
use api::reads::Credential;
use api::{AdminError, MetaError};
use async_trait::async_trait;
use domain::secret::{CredentialRow, CredentialState, Sealed, is_key_name};
use domain::timestamp::rfc3339;
use domain::urlkey::UrlKey;
use meta::{Command, Tables, query};

use crate::core::Core;
use crate::seal::{Purpose, SealError};
use crate::service::Coordinator;

/// The name that stands for all clients in `kvfs bucket access`.
const PUBLIC: &str = "public";

#[async_trait]
impl KeyAdmin for Coordinator {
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

    async fn rotate_url_key(&self, rotation: &Rotation) -> Result<Vec<UrlKeyInfo>, AdminError> {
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

    async fn remove_url_key(&self, kid: &str) -> Result<Vec<UrlKeyInfo>, AdminError> {
        self.core
            .decide(Command::RemoveUrlKey {
                kid: kid.to_string(),
            })
            .await?;
        tracing::info!(kid, "a URL key was removed");
        self.core.refresh_view().await?;
        self.list_url_keys().await
    }

    async fn access_keys(&self) -> Result<Vec<AccessKeyInfo>, AdminError> {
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

    async fn put_access_key(&self, key: &NewAccessKey) -> Result<Vec<AccessKeyInfo>, AdminError> {
        if let Some(problem) = key.problem() {
            return Err(AdminError::Invalid(problem));
        }
        // A user who has this name already can still rotate keys.
        if key.user == PUBLIC && !self.access_keys().await?.iter().any(|it| it.user == PUBLIC) {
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
        self.core.decide(command).await?;
        tracing::info!(id = key.id, user = key.user, "an access key was registered");
        self.core.refresh_view().await?;
        self.access_keys().await
    }

    async fn enable_access_key(
        &self,
        id: &str,
        is_enabled: bool,
    ) -> Result<Vec<AccessKeyInfo>, AdminError> {
        let rows = query::credentials(&self.core.read().await?, None, usize::MAX)?;
        let found = rows.into_iter().find(|(found, _)| found == id);
        let missing = || AdminError::NotFound(format!("there is no access key {id:?}"));
        let (access_key, row) = found.ok_or_else(missing)?;
        let command = Command::PutCredential {
            access_key,
            secret: row.secret,
            user: row.user,
            state: if is_enabled {
                CredentialState::Active
            } else {
                CredentialState::Disabled
            },
        };
        self.core.decide(command).await?;
        tracing::info!(id, is_enabled, "the state of an access key was changed");
        self.core.refresh_view().await?;
        self.access_keys().await
    }

    async fn remove_access_key(&self, id: &str) -> Result<Vec<AccessKeyInfo>, AdminError> {
        let access_key = id.to_string();
        self.core
            .decide(Command::RemoveCredential { access_key })
            .await?;
        tracing::info!(id, "an access key was removed");
        self.core.refresh_view().await?;
        self.access_keys().await
    }
}

impl Core {
    /// Returns the keys with their secrets. Keys that cannot be opened are left out and logged.
    pub async fn open_url_keys(&self) -> Result<Vec<UrlKey>, MetaError> {
        let rows = query::url_keys(&self.read().await?)?;
        let open = |(kid, row): (String, domain::secret::UrlKeyRow)| match self
            .settings
            .sealer
            .open(Purpose::UrlKey, &kid, &row.secret)
        {
            Ok(secret) => Some(UrlKey {
                kid,
                secret,
                primary: row.primary,
                created_ms: row.created_ms,
            }),
            Err(error) => {
                tracing::error!(kid, %error, "a URL key cannot be opened; what it signed is \
                refused");
                None
            }
        };

        Ok(rows.into_iter().filter_map(open).collect())
    }

    /// Returns the active credentials with their secrets. Those that cannot be opened are left out
    /// and logged.
    pub fn open_credentials(&self, tables: &dyn Tables) -> Result<Vec<Credential>, MetaError> {
        let rows = query::credentials(tables, None, usize::MAX)?;
        let active = rows
            .into_iter()
            .filter(|(_, row)| row.state == CredentialState::Active);
        let open = |(id, row): (String, CredentialRow)| {
            let sealer = &self.settings.sealer;
            match sealer.open(Purpose::Credential, &id, &row.secret) {
                Ok(secret) => Some(Credential {
                    id,
                    secret,
                    user: row.user,
                }),
                Err(error) => {
                    tracing::error!(id, %error, "an access key cannot be opened");
                    None
                }
            }
        };
        Ok(active.filter_map(open).collect())
    }

    /// Returns the command that registers the first key, if the settings have one.
    pub fn first_url_key(&self) -> Result<Option<Command>, MetaError> {
        let Some(key) = &self.settings.url_key else {
            return Ok(None);
        };
        let sealed = self.seal_url_key(&key.kid, &key.secret);
        let secret = sealed.map_err(|error| MetaError::Failed {
            reason: error.to_string(),
        })?;
        Ok(Some(Command::SeedUrlKey {
            kid: key.kid.clone(),
            secret,
        }))
    }

    /// Seals the secrets of an earlier sealing key again with the present one, so that coordinators
    /// without the earlier key can open them.
    pub async fn reseal_url_keys(&self) -> Result<(), MetaError> {
        let rows = query::url_keys(&self.read().await?)?;
        for (kid, row) in rows
            .into_iter()
            .filter(|(_, row)| !self.settings.sealer.is_current(&row.secret))
        {
            let opened = self
                .settings
                .sealer
                .open(Purpose::UrlKey, &kid, &row.secret);
            match opened.and_then(|secret| self.seal_url_key(&kid, &secret)) {
                Ok(secret) => drop(
                    self.propose(Command::ResealUrlKey {
                        kid,
                        was: row.secret,
                        secret,
                    })
                    .await?,
                ),
                Err(error) => tracing::error!(kid, %error, "a URL key cannot be opened"),
            }
        }

        Ok(())
    }

    /// Does the same for access keys. A leader changes no key before this has ended.
    pub async fn reseal_access_keys(&self) -> Result<(), MetaError> {
        let sealer = &self.settings.sealer;
        let rows = query::credentials(&self.read().await?, None, usize::MAX)?;
        for (id, row) in rows
            .into_iter()
            .filter(|(_, row)| !sealer.is_current(&row.secret))
        {
            let opened = sealer.open(Purpose::Credential, &id, &row.secret);
            match opened.and_then(|it| sealer.seal(&*self.entropy, Purpose::Credential, &id, &it)) {
                Ok(secret) => {
                    let (user, state) = (row.user, row.state);
                    self.propose(Command::PutCredential {
                        access_key: id,
                        secret,
                        user,
                        state,
                    })
                    .await?;
                }
                Err(error) => {
                    tracing::error!(id, %error, "an access key needs KVFS_OLD_CLUSTER_SECRET")
                }
            }
        }
        Ok(())
    }

    fn seal_url_key(&self, kid: &str, secret: &[u8]) -> Result<Sealed, SealError> {
        self.settings
            .sealer
            .seal(&*self.entropy, Purpose::UrlKey, kid, secret)
    }
}
