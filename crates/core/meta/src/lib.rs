//! The metadata state machine: the tables of the cluster, and the only ways to change them.
//!
//! [`apply()`] is a pure function of the tables and a log entry. Coordinators that apply the same
//! log have the same tables. This crate does not know how they agree on the log. A failed *command*
//! produces an ordinary reply, which is the same on every coordinator, even if the command has
//! found inconsistent rows. A *storage* error stops the process, because its tables could then
//! differ from those of the other coordinators.
//!
//! An object points at a `body`, which is its content. A body is a list of references to chunks or
//! stripes, stored in sections called `extents`. The replicas of each chunk are in one row of
//! `chunks`, and the shards of each stripe in one row of `stripes`, each with a count of
//! references. Deleting an object removes a pointer. A body that no object needs goes to the
//! `trash`, and a chunk without references becomes `garbage`, until the delete protocol has proved
//! that nothing relies on it (see [`gc`]).
//!
//! From the record of each chunk or stripe, the module `units` derives which repairs it needs, and
//! which files each node should have. So repairs, checks of a disk's files and the health report
//! need not read all records.
//!
//! A bucket can keep old versions of its objects (see [`versions`]), and an object can be uploaded
//! in parts (see [`uploads`]). [`usage`] counts what each bucket contains, and enforces quotas.
//!
//! A bucket can have a [`feed`] of its changes, which can keep the versions that they replace.
//!
//! A bucket can have the versions of another store before it has their bytes (see [`moving`]).
//!
//! `events` keeps a list of what has happened, for operators.
//!
//! Timeouts use *ticks*, the monotonic time in log entries, and never the wall clock. The
//! consistency of the tables depends on neither clock.

mod accounts;
mod apply;
pub mod authors;
pub mod backups;
mod blocker;
pub mod browse;
pub mod bucket_settings;
pub mod command;
pub mod compression;
mod config;
pub mod consistency;
pub mod conversions;
mod disk_headers;
mod encryption;
pub mod events;
pub mod feed;
pub mod forecast;
pub mod forks;
pub mod gc;
pub mod holders;
mod holds;
pub mod keys;
mod leases;
mod levels;
mod limits;
mod locks;
pub mod lost_secrets;
mod machine;
pub mod mem_tables;
pub mod moving;
mod numbering;
pub mod objects;
pub mod offsite;
pub mod passes;
pub mod placements;
mod policies;
pub mod query;
mod reads;
mod reclaim;
pub mod recorded_files;
pub mod references;
mod registry;
mod replicas;
mod restore;
pub mod rewrites;
mod secrets;
pub mod sites;
pub mod tables;
pub mod totals;
mod units;
mod unsized_rows;
mod uploads;
pub mod usage;
mod versions;
mod written;

pub use apply::{MAX_COMMANDS, apply, apply_placed};
pub use blocker::Blocker;
pub use command::{Batch, Command, ForkStep, Garbage, Reply};
pub use domain::level::{LEVEL, LOWEST_LEVEL};
pub use domain::stripe::ClassUnit;
pub use holds::hold_command;
pub use levels::check_level;
pub use replicas::MAX_UNITS;
pub use restore::{NewGeneration, add_ancestor, add_succession, ancestors, restore, successions};
pub use tables::{Row, StorageError, Table, Tables, TablesMut};
pub use units::add_units;
