//! `kvfs server`: a gateway, a coordinator and a data node for each disk. Every machine of a
//! cluster runs this same role.
//!
//! A server starts in these steps, and `/readyz` names the step in which it is waiting:
//!
//! 1. It compares its settings with its data directory, its disks and its cluster, and writes
//!    nothing if they disagree ([`preflight`]). An empty server that was started with MinIO's
//!    command line then waits until another server sends it the cluster secret ([`admission`]).
//! 2. It listens, and gossips with the other servers until it knows whether to create or join a
//!    cluster ([`joining`]). If the metadata is lost, it waits for a [`crate::recovery`]. So does a
//!    server that waits for a restore, or that has stopped for one ([`crate::recovery::promise`]).
//! 3. It registers its new disks. Its coordinator starts when the leader has added it.
//! 4. It creates the root key and the buckets that its settings name, and serves objects
//!    ([`serving`]).
//! 5. It catches up on the metadata and on the chunks that its disks should hold, and then reports
//!    that it is ready ([`crate::status::readiness`]).
//!
//! Between the first two steps, [`state`] creates the parts of the server and connects them.

mod admission;
mod buckets;
pub mod extension;
mod joining;
mod landing;
mod preflight;
mod serving;
mod shared_settings;
mod sockets;
mod state;
mod store;

pub use joining::run;
