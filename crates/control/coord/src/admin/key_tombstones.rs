//! Keeps a new access key from reviving the sessions (temporary credentials) of a removed key, or
//! the users of a removed account.
//!
//! A *tombstone* records that a name was removed. See [`domain::tombstones`].

use admin_api::AdminError;
use admin_api::keys::NewAccessKey;
use domain::config::Value;
use domain::tombstones::{Holder, NameTombstone};
use domain::usage::NATIVE_OWNER;
use meta::query;

use crate::seal::Purpose;
use crate::service::Coordinator;

/// Maximum number of attempts to write a tombstone. An attempt fails only if another change of the
/// keys has succeeded meanwhile.
const ATTEMPTS: usize = 50;

impl Coordinator {
    /// Fails if a new key would revive a removed account of the same name, with its buckets, users
    /// and permissions.
    pub(super) async fn refuse_used_name(&self, name: &str) -> Result<(), AdminError> {
        let tables = self.core.read().await?;
        let keys = query::credentials(&tables, None, usize::MAX)?;
        // The operator's own account is never removed, so its name can always be used.
        if name == NATIVE_OWNER || keys.iter().any(|(_, row)| row.user == name) {
            return Ok(());
        }
        let problem = if query::has_identities(&tables, name)? {
            "has no key, but it still has users, roles or policies, which this key would make \
             usable again; `kvfs account list` shows them"
        } else if query::was_removed(&tables, name)? {
            "was removed, and its buckets and the permissions for its name would pass to this key"
        } else {
            return Ok(());
        };
        Err(AdminError::Conflict(format!(
            "the account {name} {problem}. Choose another name, or let the new key inherit the \
             account with `kvfs keys create {name} --inherit`"
        )))
    }

    /// Ends the sessions of a key that is about to be removed, or replaced by a different one.
    /// Otherwise they would be valid again if the key got its old secret back.
    pub(super) async fn end_sessions(
        &self,
        id: &str,
        next: Option<&NewAccessKey>,
    ) -> Result<(), AdminError> {
        for _ in 0..ATTEMPTS {
            let Some(tombstone) = self.key_tombstone(id, next).await? else {
                return Ok(());
            };
            let value = Value {
                document: serde_json::to_vec(&tombstone).expect("it has only texts and numbers"),
                secret: None,
            };
            let rows = vec![(tombstone.path(), value)];
            if self.core.set_config(tombstone.until - 1, rows).await? {
                return Ok(());
            }
        }
        let why = "users or keys were changed by other requests at the same time; try again";
        Err(AdminError::Conflict(why.into()))
    }

    /// Returns the tombstone for a key. Returns `None` if the key does not exist, or if `next` is
    /// the same key.
    async fn key_tombstone(
        &self,
        id: &str,
        next: Option<&NewAccessKey>,
    ) -> Result<Option<NameTombstone>, AdminError> {
        let tables = self.core.read().await?;
        let keys = query::credentials(&tables, None, usize::MAX)?;
        let Some((_, row)) = keys.into_iter().find(|(found, _)| found == id) else {
            return Ok(None);
        };
        let sealer = &self.core.settings.sealer;
        let secret = sealer.open(Purpose::Credential, id, &row.secret);
        let is_same = next.is_some_and(|next| {
            next.user == row.user && secret.is_ok_and(|secret| secret == next.secret.as_bytes())
        });
        if is_same {
            return Ok(None);
        }
        Ok(Some(NameTombstone {
            account: row.user,
            holder: Holder::Key,
            name: id.into(),
            id: String::new(),
            until: query::cluster(&tables)?.map_or(0, |cluster| cluster.keys_revision) + 1,
            at_ms: self.core.clock.wall_ms(),
        }))
    }
}
