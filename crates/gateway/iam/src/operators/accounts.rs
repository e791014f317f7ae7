//! The operator's view of accounts: lists their identities, and removes them.

use std::collections::BTreeSet;

use admin_api::keys::AccountInfo;
use domain::config::MAX_CHANGED_ROWS;
use domain::tombstones::Holder;
use s3_wire::error::{Code, Result, S3Error};

use crate::parameters::{invalid, shown};
use crate::rows::{self, Kind};
use crate::{ADMIN, Directory, Identities, change};

/// Maximum number of identities that one change removes. Each needs a second row, a tombstone that
/// records the removal of its name.
const BATCH: usize = MAX_CHANGED_ROWS / 2;

/// Returns the accounts that have an enabled key or identities, in the order of their names.
pub async fn list(store: &dyn Identities) -> Result<Vec<AccountInfo>> {
    let directory = store.fresh_directory().await?;
    let mut names = BTreeSet::from_iter(store.enabled_accounts());
    names.extend(directory.account_names().cloned());
    let all = names.iter().map(|name| describe(store, &directory, name));
    let is_empty = |account: &AccountInfo| {
        let lists = [
            &account.users,
            &account.groups,
            &account.roles,
            &account.policies,
            &account.providers,
        ];
        lists.iter().all(|list| list.is_empty())
    };
    Ok(all
        .filter(|account| account.is_enabled || !is_empty(account))
        .collect())
}

/// Removes all identities of an account without an enabled key, and keeps the account's name from
/// being reused. Returns what the account contained. Can be repeated after a failure.
pub async fn remove(store: &dyn Identities, name: &str) -> Result<AccountInfo> {
    if name == ADMIN || !domain::secret::is_key_name(name) {
        return Err(invalid(format!(
            "The account {} cannot be removed.",
            shown(name)
        )));
    }
    let found = describe(store, &*store.fresh_directory().await?, name);
    let refuse_enabled = || {
        if !store.is_user(name) {
            return Ok(());
        }
        let message = format!("The account {name} has an enabled key. Remove its keys first.");
        Err(S3Error::new(Code::DeleteConflict, message))
    };

    change(store, |directory| {
        refuse_enabled()?;
        let record = directory.record(name, Holder::Account, "", "", store.now_ms());
        Ok((vec![record], ()))
    })
    .await?;
    loop {
        let is_done = change(store, |directory| {
            refuse_enabled()?;
            let paths = directory.paths_of(name);
            let is_done = paths.len() <= BATCH;
            Ok((
                paths.into_iter().take(BATCH).map(rows::removal).collect(),
                is_done,
            ))
        });
        if is_done.await? {
            return Ok(found);
        }
    }
}

fn describe(store: &dyn Identities, directory: &Directory, name: &str) -> AccountInfo {
    let account = directory.account(name);
    let names = |kind| {
        account
            .all(kind)
            .map(|record| record.entity.name.clone())
            .collect()
    };
    AccountInfo {
        name: name.into(),
        is_enabled: store.is_user(name),
        users: names(Kind::User),
        groups: names(Kind::Group),
        roles: names(Kind::Role),
        policies: account
            .policies
            .values()
            .map(|policy| policy.managed.name.clone())
            .collect(),
        providers: account.providers.keys().cloned().collect(),
    }
}
