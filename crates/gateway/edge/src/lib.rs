//! The gateway: HTTP handlers for the native object API.
//!
//! Handlers parse the request, call the object service and create the response. The `objects` crate
//! defines the meaning of buckets and keys. A key consists of the bytes of the path after exactly
//! one percent-decoding. It is never normalized: `//` and `..` are ordinary bytes. The signature is
//! checked before the path is looked up.

mod audit;
mod auth;
mod buckets;
#[cfg(test)]
mod fuzz;
mod get;
mod list;
mod path;
mod put;
mod reply;
mod request;
mod router;
mod state;

pub use auth::{Auth, UrlKeys};
pub use router::{ROUTES, router};
pub use state::{Counts, Edge};
