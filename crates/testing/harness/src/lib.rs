//! Clusters of real `kvfs` processes, for end-to-end tests and benchmarks.
//!
//! [`Servers`] are machines that run `kvfs server`. Tests run in [`scenario::run`], and wait with
//! [`eventually`].
//!
//! A [`Builder`] describes the other kinds of cluster: a `kvfs up`, or separate data nodes,
//! coordinators and gateways. The [`RoleCluster`] that it starts can stop, kill and restart each
//! process, and has clients for the native API, S3 and the admin API. Dropping it kills the
//! processes.
//!
//! ```text
//! let mut cluster = RoleCluster::of(USUAL)
//!     .variables(Role::Coord, &[("COORD_GC_DELAY", "5s")])
//!     .start(dir)
//!     .await?;
//! let leader = cluster.until_led().await?;
//! cluster.kill_coord(leader).await?;
//! ```
//!
//! A new cluster is returned when all its data nodes are up and all its coordinators vote. So the
//! first put can ask for all copies.

mod builder;
mod clients;
mod cluster;
pub mod content;
mod demo_tests;
mod launch;
pub mod logs;
mod machine;
pub mod measure;
mod observe;
mod operator;
mod plan;
pub mod proxy;
pub mod report;
mod scale;
pub mod scenario;
mod servers;
mod slot;
mod stopwatch;
pub mod striped;
mod wait;

pub use self::servers::{RANDOM_SECRET, Servers};
pub use bootstrap::ports::free_port;
pub use builder::Builder;
pub use clients::{native, s3};
pub use cluster::RoleCluster;
pub use launch::{
    ADMIN_TOKEN, CLUSTER_SECRET, SECRETS, URL_SECRET, binary, launch, launch_of, processes_below,
    start, start_by,
};
pub use machine::{Machine, ROOT_PASSWORD, ROOT_USER, http};
pub use operator::Operator;
pub use plan::{Role, Shape, USUAL};
pub use scale::Scale;
pub use slot::Slot;
pub use stopwatch::Stopwatch;
pub use wait::{DEADLINE, Deadline, eventually, eventually_within, until_counted};
