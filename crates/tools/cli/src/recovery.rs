//! The commands for backups of the metadata, and for stores that do not run.

mod encrypted_backup;
pub(crate) mod fsck;
pub(crate) mod meta;
pub mod migrate;
mod node_backups;
pub(crate) mod offline;
mod recovery_keys;
pub(crate) mod restore;
