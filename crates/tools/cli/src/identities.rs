//! The commands for users, their permissions, and all kinds of keys.

pub(crate) mod account;
pub(crate) mod built_in_key;
mod grants;
pub(crate) mod iam;
mod key_format;
mod key_list;
pub(crate) mod keys;
pub(crate) mod kms;
pub(crate) mod oidc;
pub(crate) mod replicate;
pub(crate) mod urlkey;
pub(crate) mod user;
pub(crate) mod users;
pub(crate) mod vault;
mod wrap;
