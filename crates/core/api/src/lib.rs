//! The interfaces between the parts of kvfs: traits, messages, routes and the table of errors.
//!
//! Each trait can be implemented by a test. A gateway writes chunks with [`ChunkStore`] and commits
//! objects with [`Metadata`]. It does not know whether they are in its own process, behind HTTP, or
//! simulated with faults. This crate does not use the network.

pub mod broker;
pub mod bulk;
pub mod chunk_store;
pub mod conditions;
pub mod damage;
pub mod error;
pub mod frames;
pub mod headers;
pub mod http_client;
pub mod inventory;
pub mod key_change;
pub mod log_replica;
pub mod metadata;
pub mod moving;
pub mod node_directory;
pub mod pass;
pub mod query;
pub mod reads;
pub mod routes;
pub mod rpc;

pub use chunk_store::{ChunkError, ChunkStore, NodeStatus, Stored};
pub use error::ErrorCode;
pub use metadata::{MetaError, Metadata, Query};
pub use node_directory::NodeDirectory;
