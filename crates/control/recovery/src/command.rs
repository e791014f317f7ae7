//! The operator's side of a recovery or a restore. [`recover`] and [`restore`] have a server make a
//! plan, show it, have it applied, and run the phases after the commit. [`resume`] ends a restore.
//!
//! A command keeps no state. The new metadata has a hold, and the record of its restore, so the
//! server can tell a repeated command whether to begin, to continue, or to change nothing.

pub mod automatic;
mod fill;
mod flow;
pub mod hold;
mod recovery;
mod restore;
mod restore_client;
pub mod resume;

pub use fill::{ensure_free_space, fill};
pub use flow::{Connection, Outcome, Report};
pub use recovery::{call, recover};
pub use restore::restore;
pub use restore_client::RestoreClient;
