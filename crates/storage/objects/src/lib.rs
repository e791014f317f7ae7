//! The object service: buckets and keys, implemented with chunks and metadata.
//!
//! A put splits its body into chunks as it arrives, and writes each chunk to its nodes while the
//! next one is received. At the end it commits one command that makes the key refer to them. Until
//! then the object is not visible. If the put is interrupted, garbage collection removes its
//! chunks. A get looks up the key once and sends chunks, each of them verified, while the next one
//! is read. A lease protects everything that running requests need from deletion (see
//! [`mod@lease`]).
//!
//! S3 and the native API use this crate. It does not use HTTP itself.

mod compression;
mod compression_settings;
pub mod encryption;
mod error;
#[cfg(test)]
mod fake_metadata;
mod fallback;
mod follow;
mod full_buckets;
mod get;
mod growing;
mod incoming;
mod key_check;
mod keys;
mod late;
pub mod lease;
mod lookups;
mod memory;
mod moving;
mod named_keys;
mod options_support;
mod part_lists;
mod parts;
mod paused;
mod policy;
mod put;
mod put_stripes;
mod quotas;
mod read_cache;
#[cfg(test)]
mod read_faults;
mod reserve;
mod rewrite;
mod service;
mod source;
mod unfinished;
mod window;

pub use compression::{JUDGED_BYTES, compressed_share};
pub use datapath::{Connect, ReadError, WriteError};
pub use error::{BodyError, FrameError, ObjectError};
pub use get::{
    ContentState, GetRequest, Healing, ObjectBody, ObjectHead, ObjectReader, Opened, OpenedVersion,
};
pub use key_check::{Credentials, KeyCheck};
pub use keys::FollowedKeys;
pub use moving::{FetchPart, FetchedBytes, StagedPart};
pub use part_lists::PartList;
pub use policy::ResolvedPolicy;
pub use put::{Api, BodyHash, BodyRequest, PutDone, PutRequest, StoredBody};
pub use read_cache::ReadCacheUse;
pub use service::{Objects, Settings};
