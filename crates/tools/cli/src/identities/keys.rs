//! `kvfs keys`: access keys for S3. Only `create` prints a secret, and only once.

use admin_api::AdminError;
use admin_api::endpoints::requests::{AccessKeySwitch, WhichAccessKey};
use admin_api::endpoints::{
    ACCESS_KEYS, INHERIT_ACCOUNT, PUT_ACCESS_KEY, REMOVE_ACCESS_KEY, SWITCH_ACCESS_KEY,
    SWITCH_USER_KEY,
};
use admin_api::keys::{AccessKeyInfo, NewAccessKey, access_key_id};
use anyhow::{Context, Result};
use bootstrap::client_file::ClientFile;
use bootstrap::{Secret, SystemEntropy};
use clap::Subcommand;
use domain::sigv4::AccessKey;
use health::Problem;
use serde_json::json;

use super::iam::Iam;
use super::key_format::{Format, NewKey};
use super::{built_in_key, key_list, users};
use crate::secrets::Existing;
use crate::session::Session;

/// Access keys for S3: create, rotate, list, disable, enable, remove, env.
#[derive(Subcommand)]
pub enum Keys {
    /// Create an access key for an account, and print its secret. The secret is not shown again.
    #[command(after_help = "\
Examples:
  kvfs keys create alice           a key for alice, who owns the buckets that she creates
  kvfs keys create admin           a key that also sees buckets from `kvfs mb` and `kvfs put`
  kvfs keys create app --id ID --secret-file FILE      a key from another store

An account can create buckets, and users of its own. For an application that \
needs only some buckets, use `kvfs user add`. `kvfs bucket access BUCKET --read NAME` lets an \
account read a bucket of another one.")]
    Create {
        /// Name of the account. The account is created if it does not exist.
        user: String,
        #[command(flatten)]
        existing: Existing,
        /// Take over the users, roles, buckets and permissions of a former account of this name.
        #[arg(long)]
        inherit: bool,
    },
    /// Create another key for the account or the user of a key, and print its secret. Both work
    /// until you remove the old one.
    Rotate {
        /// The old access key id.
        id: String,
    },
    /// List the keys of accounts and users, with their last use.
    List {
        /// Include the keys of users in the JSON output too. The text output always lists them.
        #[arg(long)]
        all: bool,
    },
    /// Refuse requests that are signed with a key, until it is enabled again.
    Disable {
        /// The access key id.
        id: String,
    },
    /// Accept a disabled key again.
    Enable {
        /// The access key id.
        id: String,
    },
    /// Remove a key permanently. The buckets, objects and permissions of its account stay, and a
    /// later key for the same account name gets them. To prevent that, use `kvfs account remove`.
    Remove {
        /// The access key id.
        id: String,
    },
    /// Print shell commands that let `aws`, boto3 and the AWS SDKs use this store.
    #[command(after_help = "\
Example:
  eval \"$(kvfs keys env)\"
  aws s3 mb s3://photos")]
    Env,
}

impl Keys {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        match self {
            Self::Create {
                user,
                existing,
                inherit,
            } => create(session, user, existing, inherit).await,
            Self::Rotate { id } => rotate(session, &id).await,
            Self::List { all } => key_list::show(session, all).await,
            Self::Disable { id } => set_enabled(session, &id, false).await,
            Self::Enable { id } => set_enabled(session, &id, true).await,
            Self::Remove { id } => remove(session, &id).await,
            Self::Env => env(session).await,
        }
    }
}

async fn create(
    session: &mut Session<'_>,
    user: String,
    existing: Existing,
    inherits: bool,
) -> Result<()> {
    let given = existing.key()?.map(|(_, secret)| secret);
    let is_given = given.is_some();
    let generated = || String::from_utf8(Secret::generate(&SystemEntropy).expose().to_vec());
    let secret = given.map_or_else(generated, Ok)?;
    let key = NewAccessKey {
        id: existing.id.unwrap_or_else(|| access_key_id(&secret)),
        secret,
        user,
    };
    if is_given
        && session
            .admin()?
            .fetch(&ACCESS_KEYS)
            .await?
            .iter()
            .any(|known| known.id == key.id)
    {
        let message = format!(
            "the access key {:?} exists; `kvfs keys remove` removes it",
            key.id
        );
        return Err(AdminError::Conflict(message).into());
    }
    let endpoint = if inherits {
        &INHERIT_ACCOUNT
    } else {
        &PUT_ACCESS_KEY
    };
    let keys = session.admin()?.send(endpoint, &key).await?;
    let is_new_user = keys.iter().filter(|other| other.user == key.user).count() == 1;
    if is_new_user {
        users::warn_about_namesake(session, &key.user).await;
        users::warn_about_earlier_permissions(session, &key.user).await;
    }
    if is_given {
        let shown = json!({ "id": key.id, "user": key.user });
        return session.show(&shown, |out, _| {
            writeln!(out, "access key id:      {}", key.id)
        });
    }
    session.show(&key, |out, key| {
        writeln!(out, "access key id:      {}", key.id)?;
        writeln!(out, "secret access key:  {}", key.secret)?;
        writeln!(out, "Keep the secret. It is not shown again.")
    })
}

async fn rotate(session: &mut Session<'_>, id: &str) -> Result<()> {
    let details = key_list::find(session, id).await.unwrap_or_default();
    if let Some(user) = &details.user {
        let iam = Iam::new(session.s3()?);
        let known = iam
            .list(
                "ListAccessKeys",
                &[("UserName", user.as_str())],
                "AccessKeyMetadata",
            )
            .await?;
        let old = known.iter().find(|key| key.get("AccessKeyId") == id).with_context(|| {
            format!(
                "that is a key of the user {user} in the account {}: sign in with a key of that \
                 account, and run `kvfs user key {user}`",
                details.account
            )
        })?;
        return NewKey::succeeding(old).create(session, &iam, user).await;
    }

    let keys = session.admin()?.fetch(&ACCESS_KEYS).await?;
    let old = keys.into_iter().find(|key| key.id == id).ok_or_else(|| {
        AdminError::NotFound(format!(
            "there is no access key {id:?}; `kvfs keys list` shows the existing keys"
        ))
    })?;
    create(session, old.user, Existing::default(), false).await
}

async fn remove(session: &mut Session<'_>, id: &str) -> Result<()> {
    let details = key_list::find(session, id).await.unwrap_or_default();
    if let Some(user) = &details.user {
        let text = format!("that is a key of a user: run `kvfs user key {user} --remove {id}`");
        return Err(AdminError::NotFound(text).into());
    }
    let admin = session.admin()?;
    let before = admin.fetch(&ACCESS_KEYS).await?;
    let keys = admin
        .query(&REMOVE_ACCESS_KEY, &WhichAccessKey::new(id))
        .await?;
    if let Some(AccessKeyInfo { user, .. }) = before.iter().find(|key| key.id == id)
        && keys.iter().all(|key| key.user != *user)
    {
        eprintln!(
            "warning: this was the last key of {user}. A later key with this name gets the same \
             buckets and permissions. `kvfs account remove {user}` prevents that"
        );
    }
    if details.is_built_in() {
        eprintln!("warning: {}", Problem::BuiltInKeyRemoved);
    }
    if is_own(session, id)? {
        warn_about_lockout("kvfs user add NAME --policy admin --policy operator");
    }
    session.show(&json!({ "removed": id, "keys": keys }), |out, _| {
        writeln!(out, "removed {id}")
    })
}

async fn set_enabled(session: &mut Session<'_>, id: &str, is_enabled: bool) -> Result<()> {
    let switch = AccessKeySwitch {
        id: id.into(),
        enabled: is_enabled,
    };
    let details = key_list::find(session, id).await.unwrap_or_default();
    if details.user.is_some() {
        session
            .gateway_admin()?
            .query(&SWITCH_USER_KEY, &switch)
            .await?;
    } else {
        session.admin()?.query(&SWITCH_ACCESS_KEY, &switch).await?;
    }
    if !is_enabled && details.is_built_in() {
        eprintln!("warning: {}", Problem::BuiltInKeyDisabled(id.into()));
    }
    // If this command has disabled its own key, it can no longer list the keys.
    if !is_enabled && is_own(session, id)? {
        warn_about_lockout(&format!("kvfs keys enable {id}"));
        return session.show(&json!([]), |out, _| writeln!(out, "disabled {id}"));
    }
    key_list::show(session, false).await
}

/// Returns whether the `kvfs` commands on this machine sign with this key.
fn is_own(session: &Session<'_>, id: &str) -> Result<bool> {
    Ok(session.admin_token()?.is_none() && session.access_key().is_ok_and(|key| key.id == id))
}

fn warn_about_lockout(way_back: &str) {
    eprintln!(
        "warning: you are signed in with this key, so further commands from here fail. To get \
         access again, run `{way_back}` on a server, where commands use the admin token"
    );
}

/// Prints the access key from the local server's client file or from `kvfs login`, as settings of
/// the AWS tools.
async fn env(session: &mut Session<'_>) -> Result<()> {
    let mut key = session.access_key();
    if let Some(path) = session.store.client_path() {
        built_in_key::check(session).await?;
        let file = ClientFile::read(&path)?;
        let missing = || {
            format!(
                "{} has no access key; `kvfs keys create admin` prints one",
                path.display()
            )
        };
        let secret = file.access_secret.with_context(missing)?;
        key = key.map(|key| AccessKey {
            id: access_key_id(&secret),
            secret: secret.into(),
            ..key
        });
    }
    Format::Env.show(session, "kvfs", &key?).await
}
