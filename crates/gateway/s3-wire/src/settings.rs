//! The documents that configure a bucket, with the rules that they contain.

pub mod cors;
pub mod lifecycle;
pub mod notification;
pub mod replication;
pub mod website;
