//! Raises the *level* of the store, a number that says which commands and features all processes
//! know (see [`domain::level`]).
//!
//! A store can be below the minimum level although no old program runs: a voter was down during its
//! last upgrade, or an old backup was restored. So each leader calls [`require_minimum`] before it
//! accepts a change or starts a loop. That waits for no other process, because those below the
//! minimum level are excluded anyway: members refuse their Raft requests, and the state machine
//! refuses them a lease. A higher level is recorded once all voters have said that they know it.

use std::sync::Arc;
use std::time::Duration;

use api::MetaError;
use domain::level::{EVENTS_LEVEL, split_holder};
use meta::{Command, Reply, query};

use crate::core::Core;

/// Interval between attempts to record a level. The attempts fail until a rolling upgrade has
/// reached all voters, which takes minutes.
const RETRY: Duration = Duration::from_secs(1);

/// Time without progress after which a follower concludes that its leader cannot record the minimum
/// level. A leader that can do so needs only one commit for each level.
const STUCK_AFTER: Duration = Duration::from_secs(3);

/// Maximum time that a follower waits for the result of an election that it has started.
const ELECTED_WITHIN: Duration = Duration::from_secs(10);

/// Records the minimum level, and locks out the gateways that do not know it.
pub(crate) async fn require_minimum(core: &Core) -> Result<(), MetaError> {
    let level = core.group.required_level();
    record_up_to(core, level).await?;

    let tables = core.read_any().await?;
    if query::gateway_level(&tables)? >= level {
        return Ok(());
    }
    // A gateway that stops after the Raft majority cannot return its lease, so most upgrades leave
    // some. Close them instead of waiting a minute for their expiry. To a gateway that still runs,
    // this is the same as an expiry.
    let leases = query::leases(&tables)?.into_iter();
    let old = leases.filter(|(_, row)| split_holder(&row.holder).1 < level);
    let mut commands = Vec::from_iter(old.map(|(lease, _)| Command::CloseLease { lease }));
    commands.push(Command::RequireGateways { level });
    drop(tables);

    let proposed = core.group.propose(commands).await;
    let mut proposed = proposed.map_err(|error| core.to_meta_error(error))?;
    match proposed.replies.pop() {
        // An old gateway has opened a lease in the meantime. The next attempt closes it.
        Some(Reply::Refused(reason)) => Err(MetaError::Unavailable { reason }),
        _ => Ok(()),
    }
}

/// Records once that all voters know all commands of this version. Without this, new commands would
/// have to wait after each election until all voters have responded.
pub(crate) async fn raise(core: Arc<Core>) {
    while record_up_to(&core, core.group.known_level()).await.is_err() {
        tokio::time::sleep(RETRY).await;
    }
    std::future::pending().await
}

/// Takes the leadership from a leader that leaves the store below the minimum level.
///
/// A leader of release 0.9 does so for as long as a voter is down. The gateways of this release
/// would wait for it, and the rolling upgrade would never reach that leader.
pub(crate) async fn replace_stuck_leader(core: Arc<Core>) {
    let mut before = None;
    loop {
        tokio::time::sleep(STUCK_AFTER).await;
        let own = core.group.stale_read().ok();
        let own = own.and_then(|tables| query::level(&tables).ok());
        if own >= Some(core.group.required_level()) {
            return std::future::pending().await;
        }

        let level = level_under_other_leader(&core).await;
        let now = level.map(|level| (core.group.leadership().term, level));
        if now.is_none() || now != before {
            before = now;
            continue;
        }
        // While clients write, this member lacks the leader's newest entries, and loses the
        // election. The winner accepts no changes until it has begun its term, so a second attempt
        // right after that election finds equal logs.
        if take_over(&core).await && level_under_other_leader(&core).await == level {
            take_over(&core).await;
        }
        before = None;
    }
}

/// Records each level up to `highest`. Fails at the first level that a voter does not support.
async fn record_up_to(core: &Core, highest: u32) -> Result<(), MetaError> {
    let recorded = query::level(&core.read_any().await?)?;
    // Raise one level at a time, because the state machine migrates rows at some of them.
    for level in (recorded + 1).max(EVENTS_LEVEL)..=highest {
        if level > core.group.required_level() {
            require_servers_of_sole_voter(core, level).await?;
        }
        core.propose(Command::raise_level_to(level)).await?;
    }
    Ok(())
}

/// Fails if this coordinator is the only voter, and another server with a disk may not know
/// `level`.
///
/// A recovery leaves one voter, and the other servers join it later. If that voter recorded its own
/// level at once, a server of the previous release could never join again.
async fn require_servers_of_sole_voter(core: &Core, level: u32) -> Result<(), MetaError> {
    let members = core.group.members();
    if members.iter().filter(|member| member.voter).count() > 1 {
        return Ok(());
    }
    let knows_level = |server: &str| {
        members.iter().any(|member| {
            member.server() == Some(server) && core.group.level_of(member.node) >= level
        })
    };

    let nodes = query::nodes(&core.read_any().await?)?;
    let mut servers = nodes
        .iter()
        .filter(|(_, row)| row.lost.is_none())
        .filter_map(|(_, row)| row.server());
    match servers.find(|server| !knows_level(server)) {
        None => Ok(()),
        Some(server) => Err(MetaError::Unavailable {
            reason: format!("server {server} may not know level {level}"),
        }),
    }
}

/// Returns the recorded level if it is below the minimum, and another coordinator leads.
async fn level_under_other_leader(core: &Core) -> Option<u32> {
    // A failed read says nothing about the level, and the caller tries again.
    let level = query::level(&core.read().await.ok()?).ok()?;
    (level < core.group.required_level() && !core.group.leadership().mine).then_some(level)
}

/// Starts an election, and returns whether a later term has got a leader.
async fn take_over(core: &Core) -> bool {
    let mut leadership = core.group.watch_leadership();
    let term = leadership.get().term;
    if !core.group.take_over().await {
        return false;
    }
    tracing::info!(
        "starting an election, because the leader cannot raise the level of the store while a \
         voter is down"
    );
    let elected = leadership.wait_for(|now| now.term > term && now.leader.is_some());
    matches!(
        tokio::time::timeout(ELECTED_WITHIN, elected).await,
        Ok(Ok(_))
    )
}
