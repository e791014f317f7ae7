//! Proposes the steps of unfinished [forks], which take turns. A fork fills a new
//! bucket with objects that share the stored data of another bucket.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::MetaError;
use meta::{Command, ForkStep, Reply, forks};
use tokio::time::{Instant, sleep, timeout};

use crate::core::Core;

/// Interval between retries. The loop also looks for unfinished forks at this interval, because a
/// fork that an earlier leader has begun sends no signal.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Number of objects that one command copies. The commits of clients wait behind that command.
const ROWS: u16 = 1000;

/// The pause after a step lasts this many times as long as the step. So a fork occupies the log for
/// at most a third of the time, and clients get the rest.
const PAUSE_FACTOR: u32 = 2;

/// Advances all forks until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    loop {
        let has_more = advance_all(&core).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "a step of a fork failed, will retry");
            false
        });
        if !has_more {
            // Check the forks after a notification or a timeout, whichever comes first.
            timeout(LOOK_EVERY, core.fork_now.notified()).await.ok();
        }
    }
}

/// Takes one step in each fork. Returns whether any needs another.
async fn advance_all(core: &Core) -> Result<bool, MetaError> {
    // A stale read is enough, because the state machine validates each command. A linearizable read
    // would make even an idle store exchange messages.
    let tables = core.group.stale_read().map_err(|error| MetaError::Failed {
        reason: error.to_string(),
    })?;
    let mut unfinished = forks::all(&tables)?;
    unfinished.retain(|fork| !fork.has_ended());
    drop(tables);

    let mut has_more = false;
    for fork in unfinished {
        let command = |step| Command::Fork {
            target: fork.target.clone(),
            step,
        };
        let step = if fork.is_running() && core.full.load(Ordering::Relaxed) {
            let reason = "the disk of the metadata is almost full".into();
            ForkStep::Cancel { reason }
        } else {
            ForkStep::Advance { rows: ROWS }
        };

        let begun = Instant::now();
        let (_, reply) = core.propose(command(step)).await?;
        match reply {
            Reply::More => has_more = true,
            // Cancel the fork. A refusal means that its rows contradict each other, so a retry
            // would fail again.
            Reply::Refused(reason) => {
                core.propose(command(ForkStep::Cancel { reason })).await?;
            }
            // Publish a new view of the cluster, from which gateways learn the redundancy and the
            // encryption of the new bucket.
            _ => core.refresh_view().await?,
        }
        sleep((begun.elapsed() * PAUSE_FACTOR).min(LOOK_EVERY)).await;
    }
    Ok(has_more)
}
