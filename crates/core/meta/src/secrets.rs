//! URL keys, which sign the URLs of the native API, and S3 credentials. Their secrets are sealed
//! (encrypted).
//!
//! Several URL keys are valid at the same time, so that existing URLs survive a rotation. As soon
//! as there is a key, exactly one is primary, and signs new URLs. Every change raises a revision
//! number, by which gateways notice it.

use domain::secret::{
    CredentialRow, CredentialState, MAX_CREDENTIALS, MAX_SEALED_BYTES, MAX_URL_KEYS, Sealed,
    UrlKeyRow, is_key_name,
};

use crate::command::{Reply, has_further_characters, is_root_id_with_symbols};
use crate::machine::{CommandError, Machine};
use crate::tables::Table;

impl Machine<'_> {
    /// Adds the first URL key, as the primary one. Does nothing if a URL key exists.
    pub fn seed_url_key(&mut self, kid: &str, secret: &Sealed) -> Result<Reply, CommandError> {
        if self.tables.scan(Table::UrlKeys, &[], &[], 1)?.is_empty() {
            self.put_url_key(kid, secret, true)
        } else {
            Ok(Reply::Done)
        }
    }

    /// Adds a key, or changes the secret of an existing one.
    pub fn put_url_key(
        &mut self,
        kid: &str,
        secret: &Sealed,
        primary: bool,
    ) -> Result<Reply, CommandError> {
        if let Some(problem) = problem(kid, secret) {
            return Ok(Reply::Refused(problem));
        }
        let rows = self.url_keys()?;
        let known = rows
            .iter()
            .find(|(name, _)| name == kid)
            .map(|(_, row)| row);
        if known.is_none() && rows.len() >= MAX_URL_KEYS {
            return Ok(Reply::Refused(format!(
                "there are {MAX_URL_KEYS} URL keys already; remove one first"
            )));
        }

        if known.is_some_and(|row| row.primary) && !primary {
            return Ok(Reply::Refused(format!(
                "{kid} is the primary URL key; make another one primary first"
            )));
        }

        let created_ms = known.map_or(self.now_ms, |row| row.created_ms);
        let row = UrlKeyRow {
            secret: secret.clone(),
            primary: primary || rows.is_empty(),
            created_ms,
        };

        if row.primary {
            for (other, demoted) in rows
                .iter()
                .filter(|(other, row)| other != kid && row.primary)
            {
                self.put(
                    Table::UrlKeys,
                    other.as_bytes(),
                    &UrlKeyRow {
                        primary: false,
                        ..demoted.clone()
                    },
                )?;
            }
        }

        self.put(Table::UrlKeys, kid.as_bytes(), &row)?;
        self.keys_changed()
    }

    /// Replaces the sealed secret `was` by `secret`, which is the same secret under another
    /// encryption key. Does nothing if the stored secret has changed meanwhile.
    pub fn reseal_url_key(
        &mut self,
        kid: &str,
        was: &Sealed,
        secret: &Sealed,
    ) -> Result<Reply, CommandError> {
        if let Some(problem) = problem(kid, secret) {
            return Ok(Reply::Refused(problem));
        }
        let known: Option<UrlKeyRow> = self.get(Table::UrlKeys, kid.as_bytes())?;
        if let Some(row) = known.filter(|row| row.secret == *was) {
            self.put(
                Table::UrlKeys,
                kid.as_bytes(),
                &UrlKeyRow {
                    secret: secret.clone(),
                    ..row
                },
            )?;
        }

        Ok(Reply::Done)
    }

    /// Removes a key that is not the primary one.
    pub fn remove_url_key(&mut self, kid: &str) -> Result<Reply, CommandError> {
        let rows = self.url_keys()?;
        let Some((_, row)) = rows.iter().find(|(name, _)| name == kid) else {
            return Ok(Reply::NoSuch(format!("there is no URL key {kid:?}")));
        };
        if rows.len() == 1 {
            return Ok(Reply::Refused(format!(
                "{kid} is the last URL key: without it all requests would be refused"
            )));
        }

        if row.primary {
            return Ok(Reply::Refused(format!(
                "{kid} is the primary URL key; make another one primary first"
            )));
        }

        self.delete(Table::UrlKeys, kid.as_bytes())?;
        self.keys_changed()
    }

    /// Adds a credential, or replaces it.
    pub fn put_credential(
        &mut self,
        access_key: &str,
        secret: &Sealed,
        user: &str,
        state: CredentialState,
    ) -> Result<Reply, CommandError> {
        let has_wider_id =
            has_further_characters(access_key) || is_root_id_with_symbols(access_key, user);
        let problem = if has_wider_id {
            problem_with_secret(secret)
        } else {
            problem(access_key, secret)
        };
        if let Some(problem) = problem {
            return Ok(Reply::Refused(problem));
        }
        if user.len() > 256 {
            return Ok(Reply::Refused("a user's name has at most 256 bytes".into()));
        }
        let of_user = format!("{}{access_key}", domain::config::USER_KEYS);
        if self
            .tables
            .get(Table::Config, of_user.as_bytes())?
            .is_some()
        {
            let problem = format!("the access key {access_key} belongs to a user");
            return Ok(Reply::Refused(problem));
        }
        let known: Option<CredentialRow> = self.get(Table::Credentials, access_key.as_bytes())?;
        if known.is_none() && self.tables.count(Table::Credentials)? >= MAX_CREDENTIALS as u64 {
            return Ok(Reply::Refused(format!(
                "there are {MAX_CREDENTIALS} credentials already; remove one first"
            )));
        }

        let created_ms = known.map_or(self.now_ms, |row| row.created_ms);
        let row = CredentialRow {
            secret: secret.clone(),
            user: user.to_string(),
            created_ms,
            state,
        };

        self.put(Table::Credentials, access_key.as_bytes(), &row)?;
        self.keys_changed()
    }

    /// Enables or disables a credential.
    pub fn switch_credential(
        &mut self,
        access_key: &str,
        state: CredentialState,
    ) -> Result<Reply, CommandError> {
        let known: Option<CredentialRow> = self.get(Table::Credentials, access_key.as_bytes())?;
        let Some(known) = known else {
            return Ok(no_credential(access_key));
        };
        let row = CredentialRow { state, ..known };
        self.put(Table::Credentials, access_key.as_bytes(), &row)?;
        self.keys_changed()
    }

    /// Removes a credential.
    pub fn remove_credential(&mut self, access_key: &str) -> Result<Reply, CommandError> {
        if self
            .tables
            .get(Table::Credentials, access_key.as_bytes())?
            .is_none()
        {
            return Ok(no_credential(access_key));
        }
        self.delete(Table::Credentials, access_key.as_bytes())?;
        self.keys_changed()
    }

    fn url_keys(&self) -> Result<Vec<(String, UrlKeyRow)>, CommandError> {
        Ok(crate::query::url_keys(&*self.tables)?)
    }

    pub(crate) fn keys_changed(&mut self) -> Result<Reply, CommandError> {
        self.cluster.keys_revision += 1;
        self.put_cluster()?;
        Ok(Reply::Done)
    }
}

fn no_credential(access_key: &str) -> Reply {
    Reply::NoSuch(format!("there is no credential {access_key:?}"))
}

fn problem(name: &str, secret: &Sealed) -> Option<String> {
    if !is_key_name(name) {
        let shown: String = name.chars().take(80).collect();
        return Some(format!(
            "{shown:?} cannot name a key; expected 1 to 64 letters, digits, '.', '_' or '-'"
        ));
    }
    problem_with_secret(secret)
}

fn problem_with_secret(secret: &Sealed) -> Option<String> {
    (secret.0.len() > MAX_SEALED_BYTES)
        .then(|| format!("a sealed secret has at most {MAX_SEALED_BYTES} bytes"))
}
