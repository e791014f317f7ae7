//! The host for a running server, and the requests with which `kvfs cluster recover` drives it.
//!
//! A server has one job at a time ([`Jobs`]). It makes the plan in the background, and keeps the
//! job until the operator applies the plan. The job writes the new generation into a scratch
//! directory. Its commit renames that directory, and restarts the server.
//!
//! A job exists only in memory. Whatever interrupts it before the commit, the store is unchanged.

mod choice;
mod host;
mod jobs;
mod recovery;
mod restore;
mod situation;
mod steps;

pub use jobs::Jobs;
