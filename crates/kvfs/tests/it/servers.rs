//! An operator's steps with `kvfs server` and its defaults.
//!
//! No ordinary step may lose the store. The disks and the cluster secret are enough to bring it
//! back, a start with wrong settings changes nothing, and a rolling restart stops before it
//! destroys data.

pub mod contents;
mod credentials;
mod disk_swaps;
mod filters;
mod freezes;
mod gray;
mod install;
mod log_replicas;
mod many_disks;
mod minimum_level;
mod mixed_versions;
mod package;
mod predictions;
mod printed_settings;
mod read_cache;
mod recoveries;
mod redundancy;
mod reporting;
mod rolls;
mod safe_starts;
mod slow_uploads;
mod starts;
mod stress;
mod table;
mod upgrade;
mod vault;
mod websites;
