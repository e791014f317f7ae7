//! Removes expired changes from the feeds. A feed is the ordered list of a bucket's changes. This
//! loop only proposes the command, and the state machine decides which changes have expired. In the
//! same way, it removes the rows of moves from other stores that have ended.

use std::sync::Arc;
use std::time::Duration;

use api::MetaError;
use meta::{Command, Reply, feed};

use crate::core::Core;

/// Interval between checks of all feeds. Expiry is measured by the leader's clock in the log, which
/// advances only about this often in an idle store. So more frequent checks would find nothing new.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Trims all feeds until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    loop {
        let has_more = trim_all(&core).await.unwrap_or_else(|error| {
            tracing::warn!(%error,
                "failed to remove expired changes from the histories and change feeds of buckets, \
                 will retry");
            false
        });
        if !has_more {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

/// Proposes one trim command for each feed that needs one. Returns whether any feed needs another.
async fn trim_all(core: &Core) -> Result<bool, MetaError> {
    let tables = core.read().await?;
    let mut commands = Vec::new();
    for (bucket, row) in feed::all(&tables)? {
        if feed::is_due(&tables, &bucket, &row)? {
            let feed = row.id;
            commands.push(Command::TrimFeed { bucket, feed });
        }
    }
    if meta::moving::has_ended_moves(&tables)? {
        commands.push(Command::SweepMoves);
    }
    drop(tables);

    let mut has_more = false;
    for command in commands {
        has_more |= core.propose(command).await?.1 == Reply::More;
    }
    Ok(has_more)
}
