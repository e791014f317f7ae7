//! The interfaces between the parts of kvfs: traits, messages, routes and the table of errors.
//!
//! Each trait can be implemented by a test. A gateway writes chunks with [`ChunkStore`] and commits
//! objects with [`Metadata`]. It does not know whether they are in its own process, behind HTTP, or
//! simulated with faults. This crate does not use the network.

pub mod admin;
pub mod background;
pub mod broker;
pub mod bucket_policy;
pub mod bulk;
pub mod caller;
pub mod changes;
pub mod chunk_store;
pub mod clock;
pub mod compression;
pub mod conditions;
pub mod credentials;
pub mod damage;
pub mod data_health;
pub mod diagnostics;
pub mod disk;
pub mod doctor;
pub mod endpoints;
pub mod entropy;
pub mod error;
pub mod finding;
pub mod forks;
pub mod frames;
pub mod headers;
pub mod health;
pub mod history;
pub mod http_client;
pub mod invariant;
pub mod inventory;
pub mod keys;
pub mod kms;
pub mod log_replica;
pub mod meta_admin;
pub mod metadata;
pub mod node_directory;
pub mod offsite;
pub mod pace;
pub mod pages;
pub mod pass;
pub mod poison;
pub mod query;
pub mod rate_limit;
pub mod reads;
pub mod recovery;
pub mod repair;
pub mod replication;
pub mod request_id;
pub mod restore;
pub mod restore_plan;
pub mod retry;
pub mod routes;
pub mod rpc;
pub mod servers;
pub mod shares;
pub mod sign_on;
pub mod space;
pub mod summary;
pub mod sync;
pub mod trace;
pub mod traffic;
pub mod usage;
pub mod warning;
pub mod workers;

pub use chunk_store::{ChunkError, ChunkStore, NodeStatus, Stored};
pub use clock::Clock;
pub use disk::{Disk, DiskFile};
pub use entropy::Entropy;
pub use error::{AdminCode, AdminError, AdminErrorKind, ErrorCode};
pub use metadata::{MetaError, Metadata, Query};
pub use node_directory::NodeDirectory;
