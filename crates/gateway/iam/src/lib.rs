//! Users, groups, roles and temporary credentials, with the IAM and STS APIs of AWS. [`access`]
//! decides who may do what.
//!
//! All identities are rows in the configuration table of the metadata ([`rows`]). Each gateway
//! keeps a parsed copy, the [`Directory`], so a request needs no round trip to find its
//! permissions. An action of the API is a pure function from a directory and parameters to new rows
//! and a response ([`actions`]). The rows are committed only if the directory is still the newest.
//! Otherwise the action runs again.
//!
//! Temporary credentials are not stored: see [`credentials`].
//!
//! **Guarantee:** each gateway applies a change to all requests that are sent after it was
//! acknowledged (see `objects::KeyCheck`).

pub mod access;
pub mod actions;
pub mod claims;
pub mod credentials;
mod directory;
pub mod minio_names;
pub mod oidc;
pub mod operators;
pub mod pairings;
pub mod parameters;
mod providers;
pub mod request;
pub mod revoked;
pub mod rows;
mod session_policy;
mod sts;
mod tags;
pub mod targets;

use std::sync::Arc;

use async_trait::async_trait;

pub use self::directory::{ADMIN, Directory};
use self::rows::Row;
pub use self::sts::{is_role_for_minio, token_parameter};
use crate::access::arn::is_account;
pub use crate::actions::attachments::MAX_ATTACHED;
pub use crate::actions::entities::MAX_GROUPS;
use s3_wire::error::{Code, Result, S3Error};

/// The name of the inline policy that suspends a user.
pub const DISABLED: &str = domain::config::DISABLED_USER_POLICY;

/// The text of the policy [`DISABLED`].
pub const DENY_ALL: &str =
    r#"{"Statement":[{"Action":"*","Effect":"Deny","Resource":"*"}],"Version":"2012-10-17"}"#;

/// Maximum attempts of a change. An attempt fails only if another change has succeeded.
const ATTEMPTS: usize = 50;

/// The secret key of an account, and the account's name.
#[derive(Clone)]
pub struct AccessKey {
    /// The secret that signs requests.
    pub secret: Vec<u8>,
    /// The account.
    pub user: String,
}

/// The accounts of a store, and the identities within them.
#[async_trait]
pub trait Identities: Send + Sync + 'static {
    /// Returns an access key of an account, if it exists and is enabled.
    fn access_key(&self, id: &str) -> Option<AccessKey>;
    /// Returns the name of the first account with an enabled key for which `fits` is true.
    fn find_account(&self, fits: &dyn Fn(&str) -> bool) -> Option<String>;
    /// Returns the name of the account of each enabled key.
    fn enabled_accounts(&self) -> Vec<String>;
    /// Waits briefly for a change of the access keys. A client can use a new key before this
    /// gateway has heard of it. Fails if the newest keys cannot be read.
    async fn until_keys_change(&self) -> Result<()>;
    /// Returns this gateway's cached directory, which may lag slightly behind. It sends no request.
    fn directory(&self) -> Arc<Directory>;
    /// Returns a directory with all changes that were acknowledged. It also refreshes the access
    /// keys.
    async fn fresh_directory(&self) -> Result<Arc<Directory>>;
    /// Writes all rows or none. Returns `false` if there was a change since `seen`.
    async fn write_rows(&self, seen: &Directory, rows: Vec<Row>) -> Result<bool>;
    /// Returns the wall clock, in milliseconds.
    fn now_ms(&self) -> u64;
    /// Returns random bytes, for a secret or an id.
    fn generate(&self) -> [u8; 32];

    /// Returns whether an account has this name. The "users" of S3 ACLs are accounts, not IAM
    /// users.
    fn is_user(&self, name: &str) -> bool {
        self.find_account(&|account| account == name).is_some()
    }

    /// Returns the name of the account with this name or number.
    fn account(&self, text: &str) -> Option<String> {
        self.find_account(&|name| is_account(name, text))
    }
}

/// Makes sure that all coordinators and gateways support a feature level, and locks out the
/// gateways of older releases from now on. Call it before storing something that older gateways
/// would ignore or misread. Features up to the minimum level do not need it.
pub async fn require_level(store: &dyn Identities, level: u32) -> Result<()> {
    let path = rows::path("", "level", &level.to_string());
    if store.directory().has_row(&path) {
        return Ok(());
    }
    let row = rows::row(path, &serde_json::json!({}), None);
    change(store, |_| Ok((vec![row.clone()], ()))).await
}

/// Commits the rows that `plan` returns for the newest directory, with tombstones for the names
/// that they delete or rename. Returns the second result of `plan`.
pub async fn change<T>(
    store: &dyn Identities,
    plan: impl Fn(&Directory) -> Result<(Vec<Row>, T)>,
) -> Result<T> {
    for _ in 0..ATTEMPTS {
        let directory = store.fresh_directory().await?;
        let (mut rows, result) = plan(&directory)?;
        directory.check_space(&rows)?;
        let tombstones = directory.tombstones(&rows, store.now_ms())?;
        rows.extend(tombstones);
        if rows.is_empty() || store.write_rows(&directory, rows).await? {
            return Ok(result);
        }
    }
    let message = "Users and keys keep changing. Try again.";
    Err(S3Error::new(Code::ServiceUnavailable, message))
}
