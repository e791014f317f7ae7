//! The settings and the reports of buckets, as operators see them.

pub mod compression;
pub mod forks;
pub mod history;
pub mod moving;
pub mod storage_policy;
pub mod summary;
pub mod usage;
