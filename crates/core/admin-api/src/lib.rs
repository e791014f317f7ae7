//! The admin API: its endpoints, and the JSON of their requests and responses.
//!
//! Servers, commands and the console share these types. [`endpoints`] declares each endpoint once.
//! The crates that store data and run Raft do not use this crate.

pub mod advice;
pub mod buckets;
pub mod caller;
pub mod diagnostics;
pub mod endpoints;
pub mod error;
mod hold;
pub mod keys;
pub mod recovery;
pub mod removal;
pub mod repair;
mod route;
pub mod status;
pub mod trace;
pub mod traffic;

pub use error::{AdminCode, AdminError, AdminErrorKind};
