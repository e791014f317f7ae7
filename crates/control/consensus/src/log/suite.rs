//! Openraft's test suite for log stores and state machines, on a real and on a simulated disk.

use std::path::Path;
use std::sync::Arc;

use bootstrap::RealDisk;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use platform::disk::Disk;
use testkit::sim_disk::SimDisk;
use tokio::sync::Notify;

use super::store::LogStore;
use crate::failure::Failure;
use crate::raft::divergence::Evidence;
use crate::raft::machine::{Applying, Machine};
use crate::settings::Settings;
use crate::tables::Store;
use crate::types::TypeConfig;
use crate::wire::ClusterKey;

struct Builder {
    is_real: bool,
}

impl StoreBuilder<TypeConfig, LogStore, Machine, Option<tempfile::TempDir>> for Builder {
    async fn build(
        &self,
    ) -> Result<(Option<tempfile::TempDir>, LogStore, Machine), StorageError<TypeConfig>> {
        let home = self.is_real.then(|| tempfile::tempdir().unwrap());
        let disk: Arc<dyn Disk> = if self.is_real {
            Arc::new(RealDisk)
        } else {
            Arc::new(SimDisk::new(1))
        };

        let dir = home.as_ref().map_or(Path::new("/g"), |home| home.path());
        let settings = Settings {
            log_file_bytes: 500,
            log_cache_bytes: 100,
            ..Settings::simulated(dir)
        };

        disk.create_dir_all(dir).unwrap();
        let failure = Failure::new(dir, disk.clone());
        let log = super::open(&settings, &disk).unwrap();
        let store =
            Arc::new(Store::open(dir, None, 1 << 20, disk.as_ref(), failure.clone()).unwrap());
        let evidence = Arc::new(Evidence::new(
            dir,
            ClusterKey {
                cluster: 1,
                generation: 1,
            },
        ));
        let machine = Machine::new(
            store,
            disk,
            settings,
            failure.clone(),
            Arc::new(Notify::new()),
            Applying::default(),
            evidence,
        );
        Ok((home, LogStore::new(log, failure), machine))
    }
}

/// Runs the suite, and expects only its last test to fail. That test transfers a snapshot as bytes,
/// but our snapshots are sent by the module `transfer`, which has its own tests.
async fn passes(is_real: bool) {
    let outcome = Suite::test_all(Builder { is_real }).await;
    let refused = outcome
        .expect_err("the suite ends with a snapshot transfer")
        .to_string();
    assert!(refused.contains("a snapshot without tables"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn log_on_a_real_disk_passes_openrafts_suite() {
    passes(true).await;
}

#[tokio::test]
async fn log_on_a_simulated_disk_passes_openrafts_suite() {
    passes(false).await;
}
