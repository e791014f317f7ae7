//! The coordinator: the only process that changes metadata, and the loops that keep the cluster in
//! order.
//!
//! It translates requests into commands of the state machine, and serves queries with linearizable
//! reads. Its loops are the heartbeat, lease expiry, garbage collection, repairs, inventory checks
//! and backups. This is a library: `kvfs coord` hosts it, and so does a gateway that is not
//! connected to another coordinator.
//!
//! Each module uses only the modules that are listed before it:
//!
//! | Module | Contents |
//! |---|---|
//! | `core` | the shared state, and how the metadata is read and changed |
//! | `nodes` | probes of the data nodes, and the identity of their disks |
//! | `backups` | backups of the metadata |
//! | `log_replicas` | log replicas: a second copy of the changes since the last backup |
//! | `deletion` | garbage collection, and the protocol of deletes |
//! | `repair` | comparisons of the disks with the metadata, scrubbing, repairs and moves |
//! | `health` | the report that says whether the data is safe |
//! | `leader`, `levels`, `service` | raise the level of the store, and start and stop the loops |
//! | `metadata`, `offsite`, `admin`, `http` | the interfaces for gateways, backups and operators |

mod admin;
mod backups;
mod config;
mod core;
mod damage;
mod deletion;
mod events;
mod forks;
mod health;
pub mod http;
mod keys;
mod leader;
mod lease;
mod leases;
mod levels;
mod log_replicas;
mod metadata;
mod moving;
mod nodes;
mod offsite;
mod repair;
mod service;
mod transport;
mod usage;
mod verify;

pub use crate::core::{BackupSchedule, Leader, Settings};
pub use bootstrap::seal;
pub use health::survey::{Depth, Survey};
pub use service::{Coordinator, Servers};
pub use transport::HttpTransport;
