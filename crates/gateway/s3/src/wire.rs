//! The wire format of S3: parses and verifies requests, and writes the XML documents of responses.

pub mod address;
pub mod checksum;
pub mod chunked;
pub mod cors;
pub mod differences;
pub mod digests;
pub mod documents;
pub mod encryption;
pub mod error;
pub mod form;
pub mod form_policy;
pub mod hashing;
pub mod lifecycle;
pub mod notification;
pub mod operation;
pub mod pattern;
pub mod query;
pub mod replication;
pub mod rule_warnings;
pub(crate) mod signed_method;
pub mod sigv2;
pub mod sigv4;
pub mod website;
pub mod xml;
