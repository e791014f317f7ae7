//! What the tests about repairs share: a store with short times, objects, and waiting for its
//! health.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use admin_api::endpoints::{CHECK_DATA, STATUS};
use admin_api::repair::{CheckState, DataReport, DataState};
use admin_api::status::ClusterStatus;
use anyhow::{Result, ensure};
use bootstrap::RealDisk;
use client::{HttpAdmin, Native};
use futures_util::{StreamExt, TryStreamExt, stream};
use harness::content::Content;
use harness::{Role, RoleCluster, eventually_within};
use http::HeaderMap;

use crate::files::chunks;
use crate::workload::{BUCKET, key};

/// Short times for the coordinator in a gateway, so that a test takes seconds.
pub const EAGER: [(&str, &str); 6] = [
    ("EDGE_REPAIR_AFTER", "3s"),
    ("EDGE_REBALANCE_AFTER", "2s"),
    ("EDGE_GC_INTERVAL", "200ms"),
    ("EDGE_GC_DELAY", "0s"),
    ("EDGE_SWEEP_INTERVAL", "5s"),
    ("EDGE_SWEEP_DELAY", "0s"),
];

/// Requests at the same time.
const WRITERS: usize = 16;

/// Starts `nodes` data nodes and a gateway with its own coordinator.
pub async fn start(dir: &Path, nodes: usize, extra: &[(&str, &str)]) -> Result<RoleCluster> {
    RoleCluster::hosted(nodes)
        .variables(Role::Edge, &[&EAGER[..], extra].concat())
        .start(dir)
        .await
}

/// Stores objects with these numbers, each of `size` bytes.
pub async fn put_all(
    native: &Native,
    numbers: std::ops::Range<u64>,
    size: u64,
    headers: &HeaderMap,
) -> Result<()> {
    stream::iter(numbers)
        .map(|nth| async move {
            let content = Content { seed: nth, size };
            let key = key(nth);
            let put = native.put(
                BUCKET,
                key.as_bytes(),
                Some(size),
                headers.clone(),
                content.body(),
            );
            put.await.map(drop)
        })
        .buffer_unordered(WRITERS)
        .try_collect::<()>()
        .await?;
    Ok(())
}

/// Checks that an object has its bytes.
pub async fn get(native: &Native, nth: u64, size: u64) -> Result<()> {
    Content { seed: nth, size }
        .check(native, BUCKET, &key(nth))
        .await
}

/// Waits until the status meets a condition. Failed requests are repeated.
pub async fn until(
    admin: &HttpAdmin,
    what: &str,
    within: Duration,
    holds: impl Fn(&ClusterStatus) -> bool,
) -> Result<ClusterStatus> {
    eventually_within(within, what, || async {
        let status = admin.fetch(&STATUS).await?;
        ensure!(holds(&status), "{status:?}");
        Ok(status)
    })
    .await
}

/// Compares and reads all files, waits for the repairs, and returns the report. A check that is
/// interrupted, for example by an election, begins again.
pub async fn check(admin: &HttpAdmin, within: Duration) -> Result<DataReport> {
    eventually_within(within, "a check is complete", || async {
        admin.fetch(&CHECK_DATA).await?;
        let report = until_checked(admin, within).await?;
        ensure!(report.check.state == CheckState::Done, "{report:?}");
        Ok(report)
    })
    .await
}

async fn until_checked(admin: &HttpAdmin, within: Duration) -> Result<DataReport> {
    let is_over = |status: &ClusterStatus| {
        matches!(
            status.data.check.state,
            CheckState::Done | CheckState::Failed | CheckState::None
        )
    };
    let status = until(admin, "the check ends", within, is_over).await?;
    Ok(status.data)
}

/// Waits until a complete check says that the data is safe, and nothing is left to move.
pub async fn until_safe(admin: &HttpAdmin, within: Duration) -> Result<()> {
    eventually_within(within, "the data is safe", || async {
        let report = check(admin, within).await?;
        ensure!(
            report.state == DataState::Safe && report.misplaced + report.arriving == 0,
            "{report:?}"
        );
        Ok(())
    })
    .await
}

/// Returns the number of chunks in the directory of a node that match their ids.
pub fn intact(node: &Path) -> Result<u64> {
    let directory = dn::directory::open(Arc::new(RealDisk), node)?;
    let mut intact = 0;
    for id in chunks(node)? {
        let bytes = directory.read(id)?;
        intact += u64::from(bytes.is_some_and(|bytes| id.names(&bytes)));
    }
    Ok(intact)
}
