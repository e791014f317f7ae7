//! The concepts of kvfs as values: ids, records, placement, chunking, inventories, quorums and
//! signed URLs.
//!
//! Everything here is pure: there is no runtime, socket, file, clock or random source. The same
//! input gives the same result on every machine. So a gateway can place a chunk without a request,
//! and a coordinator can check the placement.

pub mod author;
pub mod backup;
pub mod capacity;
pub mod cdc;
pub mod change;
pub mod chunk_health;
pub mod chunking;
pub mod clock_history;
pub mod codec;
pub mod compression;
pub mod condition;
pub mod config;
pub mod encryption;
pub mod etag;
pub mod event;
pub mod failure_forecast;
pub mod fallback;
pub mod feed;
pub mod form;
pub mod hold;
pub mod id;
mod joined_crc;
pub mod keys_version;
pub mod layout;
pub mod level;
pub mod located;
pub mod margins;
pub mod member;
pub mod merkle;
pub mod moving;
pub mod names;
pub mod network;
pub mod offsite;
mod optional;
pub mod packets;
pub mod passes;
pub mod peer_auth;
pub mod placement;
pub mod plural;
pub mod policy;
pub mod quorum;
pub mod record;
pub mod redundancy;
pub mod registry;
pub mod repair;
pub mod rewrite_space;
pub mod secret;
pub mod sentences;
pub mod sha256;
pub mod sigv4;
pub mod sizing;
pub mod stripe;
pub mod timestamp;
pub mod tolerance;
pub mod tombstones;
pub mod urlkey;
pub mod usage;
pub mod version;
pub mod view;

pub use id::{ChunkId, ClassId, Crc32c, Incarnation, LogPosition, NodeId, Token};
pub use member::DiskId;
pub use names::{BucketName, ObjectKey};
pub use stripe::{Scheme, StripeId};
