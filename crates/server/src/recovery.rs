//! The server's part in recoveries, restores and regressions.
//!
//! The crate `recovery` runs the jobs, and [`host`] gives it access to this server. The other
//! modules act when another server has run a job: this server then keeps its [`promise`], and
//! follows the new [`generation`].

pub mod generation;
pub mod host;
pub mod next_metadata;
pub mod promise;
pub mod proof;
pub mod regression;
pub mod routes;
pub mod saved_changes;
pub mod unsaved;
