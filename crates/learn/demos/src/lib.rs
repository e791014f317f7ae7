//! Demos: scripts that show one principle of the store each, and fail if it does not hold.
//!
//! A demo is a script (`demos/*.demo`) that readers can follow without knowing Rust. It uses a
//! small, fixed vocabulary, and states the expected response of each line. A demo fails if a
//! response differs, or if one of the general checks in [`oracles`] fails at its end.
//!
//! ```text
//! cluster nodes=3
//!   -> 3 data nodes and a gateway
//! put photo size=100KiB
//!   -> 201
//! let holder holder photo 1
//! kill $holder
//!   -> is dead
//! get photo   [break]
//!   -> 200, 102400 bytes, equal
//! ```
//!
//! Each demo must be able to fail. So every script names a sabotage, a change that violates its
//! principle. `kvfs demo NAME --break` applies the sabotage, and the line marked `[break]` must
//! then fail. A test does that for all scripts.
//!
//! A script starts either `kvfs server`, or the separate roles on a [`Cluster`]. [`Processes`]
//! implements that trait with real processes of the `kvfs` binary in a temporary directory.
//! Dropping it kills the processes and deletes the directory.
//!
//! Demos use only what users have: the binary, the public APIs and the files in a node's directory.
//!
//! Scripts have no branches, arithmetic or functions. If a principle needs them, write a test
//! instead.

mod catalog;
mod cluster;
mod content;
mod disks;
mod environment;
mod group;
pub mod hrw;
mod load;
mod metadata;
pub mod net;
mod objects;
mod oracles;
mod process;
mod processes;
mod repairs;
mod report;
mod requests;
mod runner;
pub mod script;
mod servers;
mod shards;
mod shell;
mod sizes;
mod stage;
mod urls;
mod verbs;
pub mod vocabulary;
mod webhook;
pub mod words;

pub use catalog::{all, find};
pub use cluster::{
    Cluster, CommandOutput, Condition, DemoError, GatewaySettings, Link, ProcessId, Shape, Signal,
};
pub use environment::url_secret;
pub use oracles::OracleResult;
pub use processes::Processes;
pub use report::{Audience, DemoReport, Done, Heard};
pub use runner::run;
