//! Converts the tables, backups and logs of 0.1. The end-to-end tests `formats::migrate` hold this.

pub mod migration;
pub(crate) mod old_log;
