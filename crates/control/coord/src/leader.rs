//! The work of a coordinator that only the leader does.
//!
//! The loops (heartbeat, lease expiry, garbage collection, repairs, inventory checks) run on the
//! leader. Each term of leadership begins with the minimum level, an initialized cluster and a
//! first round of probes.
//! When the term ends, the loops are dropped in the middle of whatever they are doing. Each of
//! their commands names the term in which it was planned, and `meta::apply` refuses it in a later
//! term.

use std::sync::Arc;
use std::time::Duration;

use admin_api::repair::CheckReport;
use api::MetaError;
use meta::{Command, Reply, query};
use platform::background::essential;
use tokio::task::JoinSet;

use crate::backups::{log_backups, node_backups, restore_test};
use crate::core::{Core, Repair};
use crate::deletion::{gc, lost_changes, trim};
use crate::health::{margin, moves};
use crate::nodes::heartbeat;
use crate::repair::{convert, damaged_objects, inventory_check, reconcile, scan, scrub};
use crate::{events, forks, leases, levels, log_replicas, usage};

/// Delay before a leader that could not begin tries again. A guess: much shorter than an election.
const RETRY: Duration = Duration::from_millis(100);

/// Interval at which a follower reads its tables, and at which a leader checks again for nodes of
/// another cluster.
const FOLLOW_EVERY: Duration = Duration::from_secs(1);

/// Runs the leader's loops whenever this coordinator is the leader. Returns on shutdown.
pub(crate) async fn run(core: Arc<Core>) {
    let mut leadership = core.group.watch_leadership();
    loop {
        // Wait to be elected. The channel closes when the group shuts down.
        let term = match leadership.wait_for(|now| now.mine).await {
            Ok(elected) => elected.term,
            Err(_) => return,
        };

        // Lead until the term ends. Dropping the `lead` future stops its loops.
        let shut_down = tokio::select! {
            biased;
            ended = leadership.wait_for(|now| !now.mine || now.term != term) => ended.is_err(),
            () = lead(&core, term) => false,
        };

        core.leader_term.send_replace(None);
        *core.refusal.lock() = None;
        log_replicas::end(&core);
        tracing::info!(term, "no longer the leader");
        if shut_down {
            return;
        }
    }
}

/// Runs on a follower, and keeps the state up to date that this coordinator will need if it becomes
/// the leader.
pub(crate) async fn follow(core: Arc<Core>) {
    loop {
        if core.term().is_err() {
            core.old_entry();
            // Remove the nodes that are already registered from `unregistered`, the configured
            // nodes that a new leader registers. Otherwise this coordinator, once elected, would
            // register a node again that an operator has removed in the meantime.
            let tables = core.group.stale_read().ok();
            let nodes = tables.and_then(|tables| query::nodes(&tables).ok());
            for (_, row) in nodes.unwrap_or_default() {
                core.unregistered.lock().retain(|addr| *addr != row.addr);
            }
        }
        tokio::time::sleep(FOLLOW_EVERY).await;
    }
}

/// Runs the leader's loops. Dropping the future stops them.
async fn lead(core: &Arc<Core>, term: u64) {
    while let Err(error) = begin(core, term).await {
        if core.refusal.lock().is_some() {
            tokio::time::sleep(FOLLOW_EVERY).await;
            continue;
        }
        tracing::warn!(%error, term,
            "this coordinator was elected, but is not ready to lead yet, will retry");
        tokio::time::sleep(RETRY).await;
    }

    let mut loops = JoinSet::new();
    loops.spawn(essential("heartbeat", heartbeat::run(core.clone())));
    loops.spawn(essential("leases", leases::run(core.clone())));
    loops.spawn(essential("garbage collection", gc::run(core.clone())));
    loops.spawn(essential("placement scan", scan::run(core.clone())));
    loops.spawn(essential("repairs", reconcile::run(core.clone())));
    loops.spawn(essential("margin", margin::run(core.clone())));
    loops.spawn(essential("lost objects", moves::run(core.clone())));
    loops.spawn(essential("conversions", convert::run(core.clone())));
    loops.spawn(essential("audits", inventory_check::run(core.clone())));
    loops.spawn(essential("scrubbing", scrub::run(core.clone())));
    loops.spawn(essential(
        "damaged objects",
        damaged_objects::run(core.clone()),
    ));
    loops.spawn(essential(
        "backups on nodes",
        node_backups::run(core.clone()),
    ));
    loops.spawn(essential(
        "backups of the log",
        log_backups::run(core.clone()),
    ));
    loops.spawn(essential("tails", log_replicas::run(core.clone(), term)));
    loops.spawn(essential("rehearsals", restore_test::run(core.clone())));
    loops.spawn(essential("trimming feeds", trim::run(core.clone())));
    loops.spawn(essential("lost changes", lost_changes::run(core.clone())));
    loops.spawn(essential("level", levels::raise(core.clone())));
    loops.spawn(essential("events", events::run(core.clone())));
    loops.spawn(essential("usage", usage::run(core.clone())));
    loops.spawn(essential("forks", forks::run(core.clone())));
    // The loops never end by themselves. Dropping the set stops them.
    std::future::pending().await
}

/// Begins the first term of a group of one. If the disk does not respond, this keeps retrying, so
/// that a slow disk delays the start instead of making it fail.
pub(crate) async fn begin_alone(core: &Arc<Core>) -> Result<(), MetaError> {
    let begun = async {
        loop {
            match begin(core, core.group.leadership().term).await {
                // Keep the process running, so that it can report why it refuses to create a
                // cluster.
                Err(_) if core.refusal.lock().is_some() => return Ok(()),
                Err(error @ (MetaError::Unavailable { .. } | MetaError::OutcomeUnknown { .. })) => {
                    tracing::debug!(%error, "not ready to lead yet, will retry");
                    tokio::time::sleep(RETRY).await;
                }
                done => return done,
            }
        }
    };

    tokio::select! {
        begun = begun => begun,
        reason = core.group.failed() => Err(MetaError::Failed { reason }),
    }
}

/// Records the minimum level, initializes the cluster if it is new, registers the nodes of the
/// settings, and probes all nodes once.
async fn begin(core: &Arc<Core>, term: u64) -> Result<(), MetaError> {
    refuse_foreign_nodes(core).await?;
    // Everything that follows, in this term and in the gateways, relies on the minimum level.
    levels::require_minimum(core).await?;
    core.init_cluster().await?;
    core.reseal_url_keys().await?;
    core.reseal_access_keys().await?;
    core.reseal_config().await?;
    leases::close_those_of_earlier_leaders(core).await?;

    // Probes of an earlier term say nothing about the nodes now.
    core.probes.lock().clear();
    core.inventory_checks.lock().begin_term();
    *core.repair.lock() = Repair::default();
    *core.check.lock() = CheckReport::default();
    *core.damaged.lock() = None;
    heartbeat::measure_free_space(core).await;
    *core.queue_margin.lock() = None;
    heartbeat::round(core).await?;
    log_replicas::begin(core, term).await?;

    *core.leads_since.lock() = core.clock.monotonic();
    core.leader_term.send_replace(Some(term));
    tracing::info!(term, "leading");
    Ok(())
}

/// Fails if there is no cluster yet, and a node of the settings has chunks of another one. Then the
/// metadata is probably lost or not mounted, and a new cluster would say that no object exists.
async fn refuse_foreign_nodes(core: &Core) -> Result<(), MetaError> {
    let cluster = query::cluster(&core.read_any().await?)?;
    let reason = match cluster {
        Some(row) if row.cluster_id != 0 => None,
        _ => heartbeat::foreign_nodes(core).await,
    };
    let before = std::mem::replace(&mut *core.refusal.lock(), reason.clone());
    let Some(reason) = reason else { return Ok(()) };
    if before.as_ref() != Some(&reason) {
        tracing::error!(
            reason,
            "not creating a new cluster, because the data nodes already belong to one"
        );
    }
    Err(MetaError::Unavailable { reason })
}

impl Core {
    /// Gives a new cluster its id and first URL key, and registers the nodes of the settings.
    async fn init_cluster(&self) -> Result<(), MetaError> {
        let initialized =
            query::cluster(&self.read_any().await?)?.is_some_and(|row| row.cluster_id != 0);
        let mut commands = Vec::new();
        if !initialized {
            // A Raft group with several members has already generated the cluster's id when it was
            // initialized.
            let generated = Some(self.group.key().cluster).filter(|cluster| *cluster != 0);
            commands.push(Command::InitCluster {
                cluster_id: generated.unwrap_or_else(|| self.entropy.u128().max(1)),
            });
        }

        commands.extend(self.first_url_key()?);
        // The settings may still list the original address of a node that has moved. Register that
        // address as a new node only if an empty node responds there.
        let known = query::nodes(&self.read_any().await?)?;
        let listed = self.unregistered.lock().clone();
        let mut nodes = Vec::new();
        for addr in listed {
            let is_former = known.iter().any(|(_, row)| row.name == addr)
                && known.iter().all(|(_, row)| row.addr != addr);
            if !is_former || heartbeat::is_empty_node(self, &addr).await {
                nodes.push(addr);
            } else {
                tracing::warn!(
                    addr,
                    "the settings name an address from which a data node has moved away; correct \
                     the settings, or register a new node there with `kvfs node add`"
                );
            }
        }
        commands.extend(nodes.into_iter().map(|addr| Command::AddNode { addr }));
        if commands.is_empty() {
            return Ok(());
        }
        let proposed = self
            .group
            .propose(commands)
            .await
            .map_err(|error| self.to_meta_error(error))?;
        self.unregistered.lock().clear();
        for reply in proposed.replies {
            if let Reply::Refused(reason) = reply {
                tracing::warn!(
                    reason,
                    "failed to register a data node that the settings name, so the store does not \
                     use it"
                );
            }
        }

        Ok(())
    }
}
