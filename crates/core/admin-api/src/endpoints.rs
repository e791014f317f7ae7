//! The admin API. Each endpoint is declared once, with its method, path and types.
//!
//! The router and the client take an [`Endpoint`], so the compiler checks that both use its types.
//! `docs/openapi.json` is generated from [`ALL`], and a test uses that list to check that each
//! endpoint refuses requests without credentials.
//!
//! A new endpoint needs a line in `table.rs` and a handler in `coord::admin` or the crate `admin`.
//! Gateways forward it and `client::HttpAdmin` calls it without further code.
//!
//! Every handler needs the admin token. The token is checked before the path is looked up, so a new
//! endpoint cannot be open by mistake. A gateway adds the token to a request whose access key has
//! the permission in [`Route::needs`]. Unless the table says otherwise, only the root key has it.

mod declaration;
#[cfg(feature = "openapi")]
mod openapi;
pub mod requests;
pub mod responses;
mod table;

pub use declaration::Endpoint;
pub use table::*;

pub use crate::route::{Route, ServedBy};
