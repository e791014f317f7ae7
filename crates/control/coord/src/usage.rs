//! Counts the bytes and objects of old buckets, once (see [`meta::usage`]). Newer buckets track
//! their usage from the start.
//!
//! The progress is in the tables, so the next leader continues where this one has stopped.

use std::sync::Arc;
use std::time::Duration;

use api::MetaError;
use api::metadata::MAX_BUCKETS;
use domain::usage::Progress;
use meta::{Command, Reply, usage};

use crate::core::Core;

/// Number of rows that one command counts. The value is a guess, and delays other writes by about a
/// millisecond.
const ROWS: u16 = 1024;

/// Pause after a failed attempt. The value is a guess: longer than an election.
const RETRY: Duration = Duration::from_secs(1);

/// Counts all buckets. New buckets need no count.
pub(crate) async fn run(core: Arc<Core>) {
    while let Err(error) = count_all(&core).await {
        tracing::warn!(%error, "counting the usage failed, will retry");
        tokio::time::sleep(RETRY).await;
    }
    std::future::pending().await
}

async fn count_all(core: &Core) -> Result<(), MetaError> {
    let mut after = None;
    loop {
        let page = usage::page(&core.read().await?, after.as_deref(), MAX_BUCKETS)?;
        for (bucket, _) in page
            .iter()
            .filter(|(_, row)| row.progress != Progress::Complete)
        {
            let step = Command::CountUsage {
                bucket: bucket.clone(),
                rows: ROWS,
            };
            while core.propose(step.clone()).await?.1 == Reply::More {}
            tracing::debug!(%bucket, "counted the usage of a bucket");
        }
        match page.get(MAX_BUCKETS - 1) {
            Some((last, _)) => after = Some(last.to_string()),
            None => return Ok(()),
        }
    }
}
