//! Finds risks to the data other than missing copies: problems of coordinators, problems of
//! backups, and work that is blocked. Only the leader knows all of them.

use std::time::Duration;

use admin_api::repair::DataReport;
use admin_api::status::finding::StatusFinding;
use admin_api::status::warning::{Step, Warning, WarningCode as Code};
use api::MetaError;
use consensus::MemberStatus;
use domain::NodeId;
use domain::hold::HoldCause;
use domain::member::server_of;
use domain::record::{ClusterRow, Paused};
use domain::registry::{NodeRow, NodeState};
use domain::sizing::limits::Size;
use domain::view::Health;
use health::Deployment;
use meta::{Table, Tables, backups, query};

use crate::backups::backup_body;
use crate::backups::dependencies::RestoreSecrets;
use crate::core::Core;
use crate::core::probes::DOWN_AFTER;
use crate::nodes::domains;

/// Backups are overdue after this many intervals, and at the earliest after [`MIN_OVERDUE`].
const OVERDUE_INTERVALS: u32 = 3;
const MIN_OVERDUE: Duration = Duration::from_secs(2 * 3600);

/// Returns the size of the store. The tables keep counts of their rows, so this scans nothing.
pub(crate) fn size(tables: &dyn Tables, disks: usize) -> Result<Size, MetaError> {
    Ok(Size {
        versions: tables.count(Table::Objects)? + tables.count(Table::History)?,
        units: tables.count(Table::Chunks)? + tables.count(Table::Stripes)?,
        disks: disks as u64,
    })
}

/// Returns all warnings.
pub(crate) fn all(
    core: &Core,
    tables: &dyn Tables,
    (cluster, nodes): (&ClusterRow, &[(NodeId, NodeRow)]),
    data: &DataReport,
    deployment: &Deployment,
) -> Result<Vec<Warning>, MetaError> {
    if core.term().is_err() {
        return Ok(Vec::new());
    }
    let mut warnings = Vec::new();
    for member in core.group.members() {
        warnings.extend(of_member(core, &member, deployment));
    }
    if let Some(problem) = of_backups(core, tables, nodes, deployment)? {
        let step = Step::by_hand(
            "make sure that the disks are up and have free space, because a recovery needs this \
             copy of the metadata. kvfs tries again by itself",
        );
        warnings.push(Warning::new(Code::BackupFails, "", problem).then(step));
    }
    warnings.extend(of_log_replicas(core, deployment));
    warnings.extend(of_restores(core, tables, cluster, deployment)?);
    warnings.extend(super::history_space::warnings(core, tables)?);

    for text in size(tables, nodes.len())?.warnings() {
        warnings.push(Warning::new(Code::NearLimit, "", text));
    }
    for (host, sharing) in domains::shared_hosts(nodes) {
        let (first, domain) = (&sharing[0].1.addr, domains::domain_of(host, nodes));
        let text = format!(
            "the disks on {host} can hold several copies of a chunk, so the loss of this machine \
            can lose data"
        );
        let step = match deployment {
            Deployment::Roles => Step::run(
                "give them one failure domain, with DN_DOMAIN or as with",
                format!("kvfs node relabel {first} --domain {domain}"),
            ),
            Deployment::Servers(_) => Step::run(
                "give them one failure domain, as with",
                format!("kvfs disk relabel {first} --domain {domain}"),
            ),
        };
        warnings.push(Warning::new(Code::SharedHost, host, text).then(step));
    }

    let awaited = awaited(core, nodes, deployment);
    for (id, row) in nodes {
        let (addr, probe) = (&row.addr, core.probes.lock().get(id).cloned());
        let disk = deployment.name(addr);
        let up = probe.filter(|probe| probe.health == Some(Health::Up));
        if up
            .and_then(|probe| probe.status)
            .is_some_and(|status| status.is_full())
        {
            let text = format!("disk {disk} is full and accepts no new data");
            let step = Step::by_hand(
                "add a disk to the same server, or delete objects or other files to free some \
                 space",
            );
            warnings.push(Warning::new(Code::NodeFull, addr, text).then(step));
        }
        if row.state == NodeState::Draining
            && query::files_on(tables, *id)?.files > 0
            && let Some(why) = of_moves(core, cluster, data).or_else(|| awaited.clone())
        {
            warnings.push(Warning::new(
                Code::DrainWaits,
                addr,
                format!("the drain of {disk} is waiting: {why}"),
            ));
        }
    }
    if let Some(why) = awaited.filter(|_| data.critical + data.reduced > 0) {
        warnings.push(Warning::new(
            Code::RepairWaits,
            "",
            format!("repairs are waiting: {why}"),
        ));
    }
    Ok(warnings)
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

/// Returns a finding if the backup to the disks has failed, and cannot succeed while only
/// `working_disks` disks accept data.
pub(crate) fn backup_finding(
    core: &Core,
    nodes: &[(NodeId, NodeRow)],
    working_disks: usize,
) -> Option<StatusFinding> {
    core.backups.error_on_nodes()?;
    let needed = backup_body::needed_nodes(nodes);
    needed
        .is_none_or(|needed| working_disks < usize::from(needed))
        .then_some(StatusFinding::TooFewDisksForBackups)
}

/// The reason why a member takes no part in the Raft group.
pub(super) enum Absence<'a> {
    /// The member has regressed, and has stored this reason.
    Regressed(&'a str),
    /// The member has not responded for this long.
    Silent(Duration),
}

/// Returns why a member does not take part in the Raft group, if so.
pub(super) fn absence<'a>(core: &Core, member: &'a MemberStatus) -> Option<Absence<'a>> {
    if let Some(why) = &member.rolled_back {
        return Some(Absence::Regressed(why));
    }
    let leads_for = core
        .clock
        .monotonic()
        .saturating_sub(*core.leads_since.lock());
    let silent = member.silent_for.unwrap_or(leads_for);
    (silent >= DOWN_AFTER).then_some(Absence::Silent(silent))
}

fn of_member(core: &Core, member: &MemberStatus, deployment: &Deployment) -> Option<Warning> {
    let warning = |code, problem: &str| {
        let text = match member.address.as_str() {
            "" => format!("the coordinator {problem}"),
            address if server_of(address).is_some() => {
                format!("server {} {problem}", deployment.name(address))
            }
            address => format!("coordinator {address} {problem}"),
        };
        Warning::new(code, &member.address, text)
    };
    if let Some(absence) = absence(core, member) {
        let problem = match absence {
            Absence::Regressed(why) => {
                format!("is not participating: {}", deployment.quote_rollback(why))
            }
            Absence::Silent(time) => {
                let seconds = time.as_secs();
                format!("has not responded for {seconds} s: start it, or read its log")
            }
        };
        return Some(warning(Code::CoordinatorDown, &problem));
    }
    if member.differs {
        let text = "has different metadata from another member, so one of the copies is damaged";
        let step = Step::by_hand(
            "save a copy of every data directory before you change anything, and test the memory \
             and the disk of this machine",
        );
        return Some(warning(Code::CoordinatorDiffers, text).then(step));
    }
    let text = if member.leader && core.full.load(std::sync::atomic::Ordering::Relaxed) {
        "has a full disk under its data directory, and refuses uploads"
    } else {
        member
            .free_bytes
            .filter(|free| *free < core.settings.reserve_bytes)?;
        "has a full disk under its data directory, and will stop when no space is left"
    };
    let step = Step::by_hand("free some space on the file system of its data directory");
    Some(warning(Code::CoordinatorFull, text).then(step))
}

fn of_backups(
    core: &Core,
    tables: &dyn Tables,
    nodes: &[(NodeId, NodeRow)],
    deployment: &Deployment,
) -> Result<Option<String>, MetaError> {
    let to_files = core.backups.scheduled_stats.lock().last_error.clone();
    if let Some(error) = core.backups.error_on_nodes().or(to_files) {
        let error = deployment.quote_write_error(&error, nodes);
        return Ok(Some(format!(
            "the last backup of the metadata failed: {error}"
        )));
    }
    if core.backups.is_damaged(tables)? {
        let text =
            "a part of the internal copy of the metadata is lost, and kvfs is writing a new copy";
        return Ok(Some(text.into()));
    }
    let every = core.settings.node_backups_every;
    let limit = (every * OVERDUE_INTERVALS).max(MIN_OVERDUE);
    let leads_for = core
        .clock
        .monotonic()
        .saturating_sub(*core.leads_since.lock());
    let age = backup_age(core, tables)?.unwrap_or(leads_for);
    Ok((!every.is_zero() && age > limit).then(|| {
        let hours = age.as_secs() / 3600;
        format!("the metadata was not backed up for {hours} hours")
    }))
}

fn of_log_replicas(core: &Core, deployment: &Deployment) -> Option<Warning> {
    let report = core.log_replicas.report.get()?;
    let place = if report.disks.is_empty() {
        "in the data directory"
    } else {
        "on one server"
    };
    let text = format!(
        "the newest changes are only {place}, so one failure there could lose them: {}. kvfs \
         copies them again as soon as another disk is up and has free space",
        deployment.quote(&report.problem?)
    );
    Some(Warning::new(Code::LogReplicaDegraded, "", text))
}

/// Returns warnings about everything that a restore would lack, or that an earlier restore has left
/// out.
fn of_restores(
    core: &Core,
    tables: &dyn Tables,
    cluster: &ClusterRow,
    deployment: &Deployment,
) -> Result<Vec<Warning>, MetaError> {
    let mut warnings = Vec::new();
    let dependencies = RestoreSecrets::read(core, tables)?;
    if !core.settings.node_backups_every.is_zero() && dependencies.have_changed(tables)? {
        let text = "the internal copy of the metadata is from before a change of a secret or key, \
            and is being \
            replaced: keep the old secret until this warning is gone";
        warnings.push(Warning::new(Code::BackupOutdated, "", text));
    }
    if dependencies.is_secret_unconfirmed {
        let actions = [
            "On a server, run `kvfs cluster secret` to print it.",
            "Store it on another machine, for example in a password manager.",
            "Run `kvfs cluster secret --confirm`",
        ];
        let introduction = "save the cluster secret, in three steps.";
        let step = Step::in_parts(introduction, &actions, "kvfs cluster secret");
        let problem = "a restore needs the cluster secret, and you have not confirmed that you \
            keep a copy of it";
        warnings.push(Warning::new(Code::SecretUnconfirmed, "", problem).then(step));
    }
    let restore_test = core.backups.restore_test.lock().clone();
    if let Some(problem) = restore_test.problem {
        let problem = deployment.quote(&problem);
        let text = format!(
            "a restore test of the metadata has failed, so a real recovery might fail too \
             ({problem})"
        );
        let step = Step::by_hand(
            "keep all data directories, and make sure that all disks are up. kvfs repeats the \
             test by itself",
        );
        warnings.push(Warning::new(Code::RestoreFails, "", text).then(step));
    }
    for backup in restore_test
        .backups_with_omitted_changes
        .iter()
        .filter(|_| cluster.hold_deletes.is_some())
    {
        let text = format!(
            "the last restore left out changes that the disks still have, up to {}",
            deployment.quote(&recovery::describe_backup(backup))
        );
        let advice = match cluster.hold().map(|hold| hold.cause) {
            Some(HoldCause::BackupRestore { .. })
                if meta::offsite::row(tables)?.needs_data_restore =>
            {
                "`kvfs backup fill` says how to finish the rollback; only to undo it, run"
            }
            Some(cause) if cause.is_point_restore() => {
                "`kvfs cluster resume` gives them up once the restore is complete; only to undo \
                 the rollback, run"
            }
            _ => "to restore them, give this option to `kvfs meta restore`, or on a server run",
        };
        let step = Step::run(
            advice,
            format!(
                "kvfs cluster recover --entry {}",
                backup.state_after_replay().index
            ),
        );
        warnings.push(Warning::new(Code::ChangesLeftOut, "", text).then(step));
    }
    for (path, row) in query::plain_config(tables)? {
        let is_locked = row
            .value
            .secret
            .is_some_and(|secret| !core.settings.sealer.is_current(&secret));
        if is_locked && row.value.document == domain::config::LOST_KEY {
            let text = format!(
                "objects that were encrypted with {path} cannot be read: the store was recovered \
                without its secret. If you find that secret, start the servers with it in \
                KVFS_OLD_CLUSTER_SECRET"
            );
            warnings.push(Warning::new(Code::KeyLost, &path, text));
        }
    }
    Ok(warnings)
}

/// Returns why no chunk is moved at all, if so.
fn of_moves(core: &Core, cluster: &ClusterRow, data: &DataReport) -> Option<String> {
    let why = if cluster.hold_deletes.is_some() {
        "deletes are on hold"
    } else if data.paused != Paused::Nothing {
        "repairs are paused"
    } else if data.rate == 0 {
        "repairs are switched off by the settings"
    } else if data.waiting > 0 && !core.settings.begins_small {
        "there are fewer disks than copies"
    } else {
        return None;
    };
    Some(why.into())
}

/// Returns the nodes that a repair has last waited for, if they still cannot take files.
fn awaited(core: &Core, nodes: &[(NodeId, NodeRow)], deployment: &Deployment) -> Option<String> {
    let awaited = core.repair.lock().awaited.clone();
    let blockers = nodes.iter().filter(|(id, _)| awaited.contains(id));
    let blockers = blockers.map(|(id, row)| {
        let blocker = core.blocker(*id, true)?;
        Some(format!("{} {blocker}", deployment.name(&row.addr)))
    });
    let blockers: Vec<_> = blockers.collect::<Option<_>>()?;
    (!blockers.is_empty()).then(|| {
        format!(
            "{}, and no other disk can take the copies with the same protection. The work \
             continues when these disks can take data again, or when you add a disk",
            blockers.join(", ")
        )
    })
}
