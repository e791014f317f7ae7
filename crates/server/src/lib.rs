//! Assembles a process from its parts: data nodes, a coordinator and a gateway.
//!
//! Every command, the simulator and the teaching lab call [`start()`]. A [`Config`] says which
//! parts to run, and a [`Platform`] supplies the disk, the network, the clock and the entropy.
//!
//! | Command | Disks | Coordinator | Gateway | [`Peers`] |
//! |---|---|---|---|---|
//! | `server` | any | yes | yes | found by gossip (`start`) |
//! | `up` | several | yes | yes | none (`roles`) |
//! | `dn` | one | | | fixed |
//! | `coord` | | yes | | fixed |
//! | `edge` | | optional | yes | fixed |
//!
//! The order in which the parts start depends on how peers are found. The module `process` has the
//! individual steps, all listeners and the shutdown.
//!
//! The other folders are the parts of `kvfs server`. From the bottom up, they are `identity`,
//! `peers`, `disks`, `secrets`, `recovery`, `status`, `admin` and `start`. Each one owns its state,
//! and uses only lower ones. `start` creates all parts, and gives each job those that it needs.
//!
//! The crate `membership` explains how servers find each other. It also has the rules about disks,
//! keys and joins, as pure functions with their tests. This crate gathers their inputs, and
//! executes their decisions.

mod admin;
pub mod config;
pub mod data_dir;
mod disks;
pub mod formats;
mod identity;
mod peers;
mod process;
mod recovery;
mod roles;
mod secrets;
mod start;
mod status;

use std::sync::{Arc, OnceLock};

use anyhow::Result;
use futures_util::future::BoxFuture;

pub use crate::config::{Config, Peers};
pub use crate::process::environment::{DirectCalls, Listen, Platform};
pub use crate::process::gateway::replication::local_source_connector;
pub use crate::process::handle::Handle;
pub use crate::process::{Exit, Ready};
use crate::process::{KillOnDrop, Process};
pub use crate::start::extension;
use crate::start::extension::Extension;

/// Returns a handle, and the future that runs the process until it has stopped.
///
/// [`Handle::stop`] stops it gracefully. Dropping the future ends it at once, like `kill -9`.
pub fn start(config: Config, platform: Platform) -> (Handle, BoxFuture<'static, Result<Exit>>) {
    start_with(config, platform, None)
}

/// Like [`start()`], but adds a plug-in to a `kvfs server`. The other roles ignore `extension`.
pub fn start_with(
    config: Config,
    platform: Platform,
    extension: Option<Arc<dyn Extension>>,
) -> (Handle, BoxFuture<'static, Result<Exit>>) {
    let process = Process::new(config);
    (
        Handle(process.clone()),
        Box::pin(run(process, platform, extension)),
    )
}

async fn run(
    process: Arc<Process>,
    platform: Platform,
    extension: Option<Arc<dyn Extension>>,
) -> Result<Exit> {
    let _kill = KillOnDrop(process.clone());
    let member = OnceLock::new();

    let serving = async {
        match &process.config.peers {
            Peers::Fixed(peers) => roles::run(&process, &platform, peers).await,
            Peers::Gossip(settings) => {
                start::run(&process, &platform, settings, extension, &member).await
            }
        }
    };
    let end = process
        .stop
        .run_until_cancelled(serving)
        .await
        .unwrap_or(Ok(Exit::Stopped));

    if let Some(state) = member.get() {
        state.note_stop();
    }

    // Back up the last metadata changes only after a normal stop. After a failure this metadata may
    // be damaged, and after a recovery it is obsolete, so it must not become the newest backup.
    let member = member.get().filter(|_| matches!(end, Ok(Exit::Stopped)));
    let flush = member.map(|state| state.flush_backups());
    let announce = member.map(|state| state.announce_stop());
    process.close(end, flush, announce).await
}
