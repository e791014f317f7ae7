//! The commands that write into the directory of a stopped coordinator: `kvfs meta restore` and
//! `kvfs coord members recover`.

use std::path::PathBuf;
use std::sync::Arc;

use bootstrap::seal::Sealer;
use platform::Clock;
use recovery::Environment;
use recovery::stopped::StoppedHost;
use sim::cluster::Cluster;
use sim::configs::META;
use sim::process_id::ProcessId;
use simio::entropy::SeededEntropy;
use simio::sim_disk::SimDisk;

/// Returns the host for the directory `dir` of a machine. It has no secret and no address, and
/// accepts only an empty directory.
pub fn host(machine: &SimDisk, dir: impl Into<PathBuf>, clock: Arc<dyn Clock>) -> StoppedHost {
    StoppedHost {
        environment: Environment {
            disk: Arc::new(machine.clone()),
            entropy: Arc::new(SeededEntropy::new(clock.wall_ms())),
            clock,
        },
        settings: consensus::Settings::simulated(dir),
        own_address: None,
        sealer: Sealer::default(),
        force: false,
        progress: Arc::new(()),
    }
}

/// Runs `kvfs coord members recover` for a stopped coordinator of the separate roles. Others can
/// join it if it gets its address.
pub async fn recover_survivor(
    cluster: &Cluster,
    nth: usize,
    own_address: Option<String>,
) -> anyhow::Result<()> {
    let machine = cluster.power().disk(ProcessId::Coordinator(nth));
    let host = StoppedHost {
        own_address,
        force: true,
        ..host(machine, META, cluster.clock().clone())
    };
    Box::pin(host.recover_from_survivor()).await.map(drop)
}
