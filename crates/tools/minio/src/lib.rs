//! Translates what people have set up for MinIO: its command line, its admin API, and its *volume*
//! (the files on its drives).
//!
//! | Module | From | To |
//! |---|---|---|
//! | [`launch`] | the arguments and variables of `minio server` | the settings of `kvfs server` |
//! | [`mc`] | the commands of its client that scripts use | our commands and requests |
//! | `admin` | the calls of `mc admin` | actions of IAM, and the admin API |
//! | `notify` | its settings for webhooks and brokers | targets |
//! | `openid` | its variables for OpenID | a provider and a role |
//! | `metrics` | the status of the store | the metrics that alerts for MinIO use |
//! | [`volume`] | the files of its drives | a source for `transfer` |
//! | [`extras`] | users, quotas and targets of a source | the same as `admin` |
//!
//! The crate stores nothing itself. [`Compatibility`] plugs it into a server, which does not depend
//! on this crate.
//!
//! The formats were learned from MinIO's manual, from its Python client, and by watching the
//! programs. This crate contains none of their code.

mod account;
mod admin;
pub mod blocker;
mod compatibility;
mod compression;
mod error;
pub mod extras;
mod first_start;
pub mod folders;
pub mod forming;
#[cfg(test)]
mod fuzz;
mod identities;
pub mod launch;
mod lifecycle;
pub mod mc;
mod metrics;
mod notify;
mod openid;
mod parity;
mod policy;
pub mod variables;
pub mod volume;
pub mod wait_for_port;

pub use compatibility::Compatibility;
use iam::minio_names as names;
