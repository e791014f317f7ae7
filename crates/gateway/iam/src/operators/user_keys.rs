//! Lets operators list, enable and disable the access keys of the IAM users of all accounts.

use admin_api::keys::KeyDetails;
use domain::timestamp::rfc3339;
use s3_wire::error::{Code, Result, S3Error};

use crate::request::missing;
use crate::rows::{self, UserKey};
use crate::{Directory, Identities, change};

/// Returns all keys, by account and user.
pub fn list(directory: &Directory, now_ms: u64) -> Vec<KeyDetails> {
    let ids = directory.keys.keys();
    let mut all: Vec<_> = ids.filter_map(|id| find(directory, id, now_ms)).collect();
    all.sort_by(|a, b| (&a.account, &a.user, &a.id).cmp(&(&b.account, &b.user, &b.id)));
    all
}

/// Returns one key.
pub fn find(directory: &Directory, id: &str, now_ms: u64) -> Option<KeyDetails> {
    let (key, _) = &**directory.keys.get(id)?;
    Some(KeyDetails {
        id: id.into(),
        account: key.account.clone(),
        user: Some(directory.user_of_key(&key.account, id)?.into()),
        is_enabled: key.works_at(now_ms),
        created_at: rfc3339(key.created_ms),
        expires_at: key.expires_ms.map(rfc3339),
        description: key.description.clone(),
        ..KeyDetails::default()
    })
}

/// Enables or disables a key.
pub async fn switch(store: &dyn Identities, id: &str, is_active: bool) -> Result<()> {
    change(store, |directory| {
        let (key, secret) = &**directory
            .keys
            .get(id)
            .ok_or_else(|| missing("access key", id))?;
        let key = UserKey {
            is_active,
            ..key.clone()
        };
        // Refuse to rewrite a row whose secret this gateway cannot decrypt. That would erase the
        // secret for good, although an earlier cluster secret might still decrypt it.
        if secret.is_none() || is_active && !key.works_at(store.now_ms()) {
            let message = "The key has expired, or its secret cannot be opened. Create a new one.";
            return Err(S3Error::new(Code::InvalidRequest, message));
        }
        Ok((
            vec![rows::row(rows::path("", "key", id), &key, secret.clone())],
            (),
        ))
    })
    .await
}
