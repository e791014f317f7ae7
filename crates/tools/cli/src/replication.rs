//! The commands that copy buckets between this store and another one.

pub(crate) mod import;
pub(crate) mod mirror;
