//! Collects the facts that only the leader knows, apart from the state of the stored data: the
//! members of the Raft group, the backups of the metadata, and the work that waits for disks.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::MetaError;
use consensus::MemberStatus;
use domain::NodeId;
use domain::member::Address;
use domain::registry::{NodeRow, NodeState};
use domain::sizing::limits::Size;
use domain::view::Health;
use health::Absence;
use health::facts::{BackupFacts, DiskFacts, FeedFacts, LeaderFacts, MemberFacts, SharedHost};
use meta::{Table, Tables, backups, query};

use super::{history_space, moves, offsite};
use crate::backups::backup_body;
use crate::backups::dependencies::RestoreSecrets;
use crate::core::Core;
use crate::core::probes::DOWN_AFTER;
use crate::nodes::domains;

/// Returns the facts of the leader.
pub(crate) fn facts(
    core: &Core,
    tables: &dyn Tables,
    nodes: &[(NodeId, NodeRow)],
    feeds: Vec<FeedFacts>,
) -> Result<LeaderFacts, MetaError> {
    let members = core.group.members();
    Ok(LeaderFacts {
        members: Vec::from_iter(members.iter().map(|member| of_member(core, member))),
        backups: of_backups(core, tables)?,
        restore: offsite::restore(tables)?,
        offsite: offsite::backups(tables, core.clock.wall_ms())?,
        disks: of_disks(core, tables, nodes)?,
        history_space: history_space::facts(core, tables)?,
        lost_at_sources: moves::lost_objects(&core.lost_holders, tables)?,
        feeds,
    })
}

/// Returns the size of the store. The tables keep counts of their rows, so this scans nothing.
pub(crate) fn size(tables: &dyn Tables, disks: usize) -> Result<Size, MetaError> {
    Ok(Size {
        versions: tables.count(Table::Objects)? + tables.count(Table::History)?,
        units: tables.count(Table::Chunks)? + tables.count(Table::Stripes)?,
        disks: disks as u64,
    })
}

/// Returns how many voters may lose their disks, so that a majority is left.
pub(crate) fn coordinators_may_fail(core: &Core) -> u32 {
    let mut voters = core.group.members();
    voters.retain(|member| member.voter);
    let working = voters.iter().filter(|voter| absence(core, voter).is_none());
    working.count().saturating_sub(voters.len() / 2 + 1) as u32
}

/// Returns the time since the newest backup, to the nodes or to a file. `None` if there is none, or
/// if its time is ahead of the clock.
pub(crate) fn backup_age(core: &Core, tables: &dyn Tables) -> Result<Option<Duration>, MetaError> {
    let on_nodes = backups::newest_restorable(tables)?.map(|state| state.written_ms);
    let newest = on_nodes.max(core.backups.scheduled_stats.lock().last_good_ms);
    let age_ms = newest.and_then(|newest| core.clock.wall_ms().checked_sub(newest));
    Ok(age_ms.map(Duration::from_millis))
}

/// Returns whether the backup to the disks has failed, and cannot succeed while only
/// `working_disks` disks accept data.
pub(crate) fn lacks_disks_for_backups(
    core: &Core,
    nodes: &[(NodeId, NodeRow)],
    working_disks: usize,
) -> bool {
    core.backups.error_on_nodes().is_some()
        && backup_body::needed_nodes(nodes).is_none_or(|needed| working_disks < usize::from(needed))
}

/// Returns why a member does not take part in the Raft group, if so.
pub(super) fn absence(core: &Core, member: &MemberStatus) -> Option<Absence> {
    if let Some(reason) = &member.rolled_back {
        return Some(Absence::Regressed(reason.clone()));
    }
    let silent = member.silent_for.unwrap_or_else(|| time_as_leader(core));
    (silent >= DOWN_AFTER).then_some(Absence::Silent(silent))
}

fn time_as_leader(core: &Core) -> Duration {
    let since = *core.leads_since.lock();
    core.clock.monotonic().saturating_sub(since)
}

fn of_member(core: &Core, member: &MemberStatus) -> MemberFacts {
    let reserve = core.settings.reserve_bytes;
    MemberFacts {
        address: Address::decode(&member.address),
        absence: absence(core, member),
        differs: member.differs,
        refuses_uploads: member.leader && core.full.load(Ordering::Relaxed),
        is_below_reserve: member.free_bytes.is_some_and(|free| free < reserve),
    }
}

fn of_backups(core: &Core, tables: &dyn Tables) -> Result<BackupFacts, MetaError> {
    let interval = core.settings.node_backups_every;
    let error_in_files = core.backups.scheduled_stats.lock().last_error.clone();
    let secrets = RestoreSecrets::read(core, tables)?;
    let restore_test = core.backups.restore_test.lock().clone();
    let omitted = restore_test.backups_with_omitted_changes.iter();
    let omitted = omitted.map(|backup| {
        let state = backup.state_after_replay();
        (state.index, state.written_ms)
    });

    let mut lost_keys = Vec::new();
    for (path, row) in query::plain_config(tables)? {
        let is_locked = row
            .value
            .secret
            .is_some_and(|secret| !core.settings.sealer.is_current(&secret));
        if is_locked && row.value.document == domain::config::LOST_KEY {
            lost_keys.push(path);
        }
    }
    Ok(BackupFacts {
        error: core.backups.error_on_nodes().or(error_in_files),
        is_damaged: core.backups.is_damaged(tables)?,
        interval,
        age: backup_age(core, tables)?.unwrap_or_else(|| time_as_leader(core)),
        predates_secret: !interval.is_zero() && secrets.have_changed(tables)?,
        is_secret_unconfirmed: secrets.is_secret_unconfirmed,
        omitted: omitted.collect(),
        restore_test_error: restore_test.problem,
        lost_keys,
    })
}

fn of_disks(
    core: &Core,
    tables: &dyn Tables,
    nodes: &[(NodeId, NodeRow)],
) -> Result<DiskFacts, MetaError> {
    let shared = domains::shared_hosts(nodes).into_iter();
    let shared = shared.map(|(host, disks)| SharedHost {
        host: host.into(),
        first_disk: Address::decode(&disks[0].1.addr),
        domain: domains::domain_of(host, nodes),
    });
    let awaited = core.repair.lock().awaited.clone();
    let blocked = nodes.iter().filter(|(id, _)| awaited.contains(id));
    let blocked =
        blocked.map(|(id, row)| Some((Address::decode(&row.addr), core.blocker(*id, true)?)));
    let mut facts = DiskFacts {
        shared_hosts: shared.collect(),
        awaited: blocked.collect::<Option<_>>().unwrap_or_default(),
        begins_small: core.settings.begins_small,
        ..DiskFacts::default()
    };

    for (id, row) in nodes {
        let probe = core.probes.lock().get(id).cloned();
        let up = probe.filter(|probe| probe.health == Some(Health::Up));
        if up
            .and_then(|probe| probe.status)
            .is_some_and(|status| status.is_full())
        {
            facts.full.insert(*id);
        }
        if row.state == NodeState::Draining && query::files_on(tables, *id)?.files > 0 {
            facts.draining.insert(*id);
        }
    }
    Ok(facts)
}
