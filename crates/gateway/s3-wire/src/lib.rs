//! The wire format of S3: parses and verifies requests, and writes the XML documents of responses.

pub mod address;
pub mod attributes;
pub mod changes;
pub mod checksum;
pub mod chunked;
pub mod digests;
pub mod documents;
pub mod encryption;
pub mod error;
pub mod form;
#[cfg(test)]
mod fuzz;
pub mod hashing;
pub mod operation;
pub mod pattern;
pub mod plans;
pub mod query;
pub mod settings;
pub mod signature;
pub mod xml;
