//! `kvfs account`: the accounts of the store, as the operator sees them.

use std::io::{self, Write};

use admin_api::AdminError;
use admin_api::endpoints::requests::{Nothing, WhichAccessKey, WhichUser};
use admin_api::endpoints::{ACCESS_KEYS, ACCOUNTS, REMOVE_ACCESS_KEY, REMOVE_ACCOUNT};
use admin_api::keys::AccountInfo;
use anyhow::Result;
use clap::Subcommand;
use domain::usage::NATIVE_OWNER;
use serde_json::json;

use crate::identities::users;
use crate::output::Column::Left;
use crate::output::Table;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Maximum number of names of one kind in a line of text. The JSON output has all names.
const MAX_SHOWN: usize = 10;

/// Accounts with their users and roles: list, remove.
#[derive(Subcommand)]
pub enum Account {
    /// List the accounts with their users, groups, roles, policies and providers.
    List,
    /// Remove an account with all its keys, users, groups, roles, policies and providers. Its
    /// buckets stay. A tombstone keeps a new account from taking over the name by accident.
    Remove {
        /// Name of the account.
        name: String,
    },
}

impl Account {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        match self {
            Self::List => {
                let accounts = all(session).await?;
                session.show(&accounts, |out, accounts| table(out, accounts))
            }
            Self::Remove { name } => remove(session, name).await,
        }
    }
}

/// Returns all accounts, including those with only disabled keys, which a gateway does not list.
async fn all(session: &Session<'_>) -> Result<Vec<AccountInfo>> {
    let mut accounts = session.gateway_admin()?.fetch(&ACCOUNTS).await?;
    for key in session.admin()?.fetch(&ACCESS_KEYS).await? {
        if let Err(at) = accounts.binary_search_by(|account| account.name.cmp(&key.user)) {
            let account = AccountInfo {
                name: key.user,
                ..AccountInfo::default()
            };
            accounts.insert(at, account);
        }
    }
    Ok(accounts)
}

async fn remove(session: &mut Session<'_>, name: String) -> Result<()> {
    // These checks come first, so that a refusal removes no key.
    if name == NATIVE_OWNER {
        let why =
            format!("the account {name} belongs to the store's operator, and cannot be removed");
        return Err(AdminError::Invalid(why).into());
    }
    let is_known = all(session)
        .await?
        .iter()
        .any(|account| account.name == name);
    let buckets = users::buckets_of(session, &name).await?;
    if !is_known && buckets.is_empty() {
        return Err(AdminError::NotFound(format!(
            "there is no account {name:?}; `kvfs account list` shows the existing accounts"
        ))
        .into());
    }

    let admin = session.admin()?;
    let mut keys = Vec::new();
    for key in admin.fetch(&ACCESS_KEYS).await? {
        if key.user == name {
            let which = WhichAccessKey::new(&key.id);
            admin.query(&REMOVE_ACCESS_KEY, &which).await?;
            keys.push(key.id);
        }
    }
    let which = WhichUser { user: name };
    let gateway = session.gateway_admin()?;
    let removed = gateway.call(&REMOVE_ACCOUNT, &which, &Nothing {}).await?;

    let shown = json!({ "removed": removed, "keys": keys, "buckets": buckets });
    session.show(&shown, |out, _| {
        writeln!(out, "removed the account {}", OneLine(&removed.name))?;
        for line in named("keys", &keys).into_iter().chain(identities(&removed)) {
            writeln!(out, "removed its {}", OneLine(line))?;
        }
        match named("buckets", &buckets) {
            Some(line) => writeln!(out, "it still owns or is named in the {}", OneLine(line)),
            None => Ok(()),
        }
    })
}

fn table(out: &mut dyn Write, accounts: &[AccountInfo]) -> io::Result<()> {
    let mut table = Table::new(&[Left("ACCOUNT"), Left("STATE"), Left("IDENTITIES")]);
    for account in accounts {
        let state = if account.is_enabled {
            "enabled"
        } else {
            "suspended"
        };
        table.row(&[&account.name, &state, &identities(account).join("; ")]);
    }
    table.write(out)
}

/// Returns texts such as `users ann, bob`.
fn identities(account: &AccountInfo) -> Vec<String> {
    let kinds = [
        named("users", &account.users),
        named("groups", &account.groups),
        named("roles", &account.roles),
        named("policies", &account.policies),
        named("providers", &account.providers),
    ];
    kinds.into_iter().flatten().collect()
}

fn named(kind: &str, names: &[String]) -> Option<String> {
    let (shown, more) = names.split_at(names.len().min(MAX_SHOWN));
    let text = format!("{kind} {}", shown.join(", "));
    match (shown.len(), more.len()) {
        (0, _) => None,
        (_, 0) => Some(text),
        (_, more) => Some(format!("{text} and {more} more")),
    }
}
