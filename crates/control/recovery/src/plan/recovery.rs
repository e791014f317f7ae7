//! Finds what a recovery from the disks or from a survivor would lose.
//!
//! The loss of the last seconds before a crash is no blocker, because nothing could bring those
//! changes back.

use std::collections::BTreeSet;

use admin_api::AdminError;
use admin_api::endpoints::responses::{DiskCondition, Mount};
use admin_api::recovery::{
    HistoryName, PlannedHistory, RecoveryOptions, RecoveryPlan, RecoverySource,
};
use bootstrap::seal::Sealer;
use consensus::Group;
use domain::hold::HoldCause;
use domain::member::DiskId;
use domain::plural::{counted, counted_as};
use domain::registry::{NodeRow, RegressionCounter};
use health::advice::replacement;
use membership::lost_disks;
use meta::{Table, Tables, query};

use crate::generation::restore_record;
use crate::plan::{losses, remote};
use crate::server::CoordinatorSettings;
use crate::source::choice::{MetadataSource, SurvivingCoordinator};
use crate::source::survey::Survey;
use crate::{Progress, Result, error_context};

/// Facts about the server that runs the recovery.
pub struct Planner<'a> {
    /// Its name.
    pub name: &'a str,
    /// Receives the progress of each step.
    pub progress: &'a dyn Progress,
    /// Its Raft group, even if its coordinator has not started.
    pub group: Option<Group>,
    /// Its running coordinator.
    pub survivor: Option<SurvivingCoordinator<'a>>,
    /// Decrypts secrets with any of the cluster secrets that this server has.
    pub sealer: Sealer,
    /// The KMS keys in the chosen metadata that this server's master keys cannot decrypt.
    pub undecryptable_kms_keys: Vec<String>,
    /// The number of copies that a put needs.
    pub write_quorum: usize,
    /// The settings of its coordinator.
    pub settings: CoordinatorSettings,
}

/// Metadata that a recovery has read, and does not use.
pub enum UnusedMetadata {
    /// The newest metadata, to which the operator prefers an older backup.
    Newer(MetadataSource),
    /// The other one of two *histories*: logs that have diverged after a regression, so that each
    /// has changes which the other lacks. The operator has given it up with `--entry`, or by moving
    /// its file away.
    OtherHistory(MetadataSource),
    /// The other one of two histories between which `--history` chooses.
    RejectedHistory(RejectedHistory),
}

/// The history that a plan does not keep.
pub struct RejectedHistory {
    /// The value of `--history` that would keep it.
    pub name: HistoryName,
    /// Its metadata.
    pub source: MetadataSource,
    /// The value of `--entry` that would keep it, if there is one.
    pub entry: Option<u64>,
}

/// Refuses a value of `--lost` that names no server of the store.
fn check_lost_servers(survey: &Survey, nodes: &[NodeRow], options: &RecoveryOptions) -> Result<()> {
    for value in &options.lost {
        let name = lost_disks::server_of(value);
        let is_registered = |node: &NodeRow| node.server() == Some(name);
        // While no server has metadata, the status also names the empty disks of a new server.
        let is_disk_of_running_server = name != value.as_str() && survey.servers.contains_key(name);
        if !nodes.iter().any(is_registered) && !is_disk_of_running_server {
            let why = format!("--lost: the store has no server {name:?}");
            return Err(AdminError::NotFound(why).into());
        }
    }
    Ok(())
}

/// Returns the plan for continuing with the metadata of `source`.
pub async fn make(
    planner: &Planner<'_>,
    survey: &Survey,
    source: &MetadataSource,
    unused: Option<UnusedMetadata>,
    options: &RecoveryOptions,
) -> Result<RecoveryPlan> {
    let tables = &source.tables;
    let nodes: Vec<_> = query::nodes(tables)?
        .into_iter()
        .map(|(_, row)| row)
        .collect();
    check_lost_servers(survey, &nodes, options)?;
    let stores = survey.stores();
    let backups = survey.backups().await?;
    let segments = backups.files(&survey.keys).await;
    let losses::Differences {
        unreadable_objects,
        unreadable_names,
        unknown_chunks,
    } = losses::compare(tables, &stores, &segments, planner.progress).await?;

    let absent = nodes
        .iter()
        .map(|node| node.addr.clone())
        .filter(|address| !survey.disks.contains_key(address));
    let (new_disks, missing_disks): (Vec<_>, Vec<_>) =
        absent.partition(|address| is_empty_replacement(survey, address));
    let names = survey.disk_names();
    let mut plan = RecoveryPlan {
        source: source.kind,
        time: source.written_ms.map(domain::timestamp::rfc3339),
        entry: tables.index(),
        is_complete: matches!(source.completeness, Some(Ok(_))),
        possible_loss: source
            .completeness
            .clone()
            .and_then(Result::err)
            .map(|loss| loss.describe(&names)),
        ends_delete_hold: Some(has_releasable_hold(tables)?),
        finishes_restore: has_unfinished_file_restore(tables)?,
        objects: tables.count(Table::Objects)?,
        disks: survey.disks.keys().cloned().collect(),
        faulty_disks: faulty_disks(survey),
        blockers: server_blockers(planner, survey, source, &nodes, options),
        new_disk_names: new_disks.iter().map(|disk| names.name_of(disk)).collect(),
        new_disks,
        missing_disks,
        unreadable_objects,
        unreadable_names,
        unknown_chunks,
        ..RecoveryPlan::default()
    };
    add_lost_keys(planner, source, &mut plan)?;
    add_remote_objects(source, &mut plan)?;
    add_lost_hold(source, unused.as_ref(), options, &mut plan)?;

    let blockers = &mut plan.blockers;
    if unreadable_objects > 0 {
        blockers.push(format!(
            "{} chunks: mount all disks, and start all servers",
            counted_as(unreadable_objects, "object lacks", "objects lack")
        ));
    }
    if !plan.is_complete || unreadable_objects > 0 {
        blockers.extend(disk_blockers(survey));
    }
    if is_newest_wanted(source, options) {
        blockers.extend(later_change_blockers(planner, survey, source).await?);
    }
    blockers.extend(
        source
            .read_failure
            .iter()
            .map(|why| format!("the newest changes cannot be read: {why}")),
    );
    // A recovery gives up no left-out change while it keeps the hold on deletes.
    let ends_hold = has_releasable_hold(tables)?;
    for omitted_backup in backups
        .with_omitted_changes(tables)?
        .iter()
        .filter(|_| options.entry.is_none() && ends_hold)
    {
        blockers.push(format!(
            "an earlier restore left out changes up to {}. To restore those changes, run `kvfs \
             cluster recover --entry {}`",
            crate::describe_backup(omitted_backup),
            omitted_backup.state_after_replay().index
        ));
    }
    if let Some(UnusedMetadata::Newer(replaced)) = &unused {
        blockers.extend(older_backup_blockers(source, replaced).await?);
    } else if let Some(UnusedMetadata::RejectedHistory(rejected)) = &unused {
        add_histories(source, rejected, options, &mut plan).await?;
    } else if unused.is_some() || source.other_history.is_some() {
        add_other_history(planner, source, unused, &mut plan).await?;
    } else if unknown_chunks > 0
        && !plan.is_complete
        && (has_unreviewed_losses(source, options)? || is_far_behind_disks(planner, survey, &nodes))
    {
        blockers.push(format!(
            "the store accepted writes after this metadata was saved, and {unknown_chunks} chunks \
             of later objects would be deleted: look for a newer data directory or backup"
        ));
    }
    Ok(plan)
}

/// Returns whether the plan is meant to have all changes with which the store has continued.
fn is_newest_wanted(source: &MetadataSource, options: &RecoveryOptions) -> bool {
    options.entry.is_none()
        && options.history != Some(HistoryName::Earlier)
        && source.kind != RecoverySource::AlreadyRestored
}

/// Returns whether the operator has put this metadata in place without a plan that shows its
/// losses, and has not accepted them since.
fn has_unreviewed_losses(source: &MetadataSource, options: &RecoveryOptions) -> Result<bool> {
    if source.kind != RecoverySource::AlreadyRestored || options.entry.is_some() {
        return Ok(options.entry.is_some());
    }
    Ok(match hold_cause(&source.tables)? {
        // The hold of a restore stays, so the recovery deletes nothing.
        Some(HoldCause::ClusterRecovery | HoldCause::ClusterRestore { .. }) => false,
        Some(HoldCause::LostChanges) => options.history != Some(HistoryName::Current),
        _ => true,
    })
}

/// Lists both histories with the objects that only each has, and asks the operator to choose.
async fn add_histories(
    source: &MetadataSource,
    rejected: &RejectedHistory,
    options: &RecoveryOptions,
    plan: &mut RecoveryPlan,
) -> Result<()> {
    debug_assert!(
        !plan.is_complete,
        "one of two histories never has all changes"
    );
    let dropped = &rejected.source.tables;
    (plan.dropped_objects, plan.dropped_names) =
        losses::objects_of_other_history(&source.tables, dropped).await?;
    let (own_objects, own_names) =
        losses::objects_of_other_history(dropped, &source.tables).await?;
    // If the metadata stays in place, `--force` alone chooses nothing, and both histories remain.
    let is_forced = options.force && source.kind != RecoverySource::AlreadyRestored;
    plan.histories = vec![
        PlannedHistory {
            name: rejected.name.other(),
            is_kept: options.history.is_some() || is_forced,
            exclusive_objects: own_objects,
            exclusive_names: own_names,
            entry: None,
        },
        PlannedHistory {
            name: rejected.name,
            is_kept: false,
            exclusive_objects: plan.dropped_objects,
            exclusive_names: plan.dropped_names.clone(),
            entry: rejected.entry,
        },
    ];
    plan.histories
        .sort_by_key(|history| history.name == HistoryName::Current);

    if options.history.is_none() {
        let lost = if options.lost.is_empty() {
            String::new()
        } else {
            format!(" --lost {}", options.lost.join(","))
        };
        plan.blockers.push(format!(
            "a rollback has split the metadata into two histories, and only one can be kept. \
             Choose one with `kvfs cluster recover --history earlier{lost}` or `kvfs cluster \
             recover --history current{lost}`"
        ));
    }
    Ok(())
}

/// Names the objects of a history that the plan drops without a choice by name: the operator has
/// already given it up, or it cannot be read.
async fn add_other_history(
    planner: &Planner<'_>,
    source: &MetadataSource,
    unused: Option<UnusedMetadata>,
    plan: &mut RecoveryPlan,
) -> Result<()> {
    debug_assert!(
        !plan.is_complete,
        "one of two histories never has all changes"
    );
    if let Some(UnusedMetadata::OtherHistory(other)) = &unused {
        (plan.dropped_objects, plan.dropped_names) =
            losses::objects_of_other_history(&source.tables, &other.tables).await?;
    }
    let blocker = match &source.other_history {
        Some(other) if other.is_given_up => return Ok(()),
        Some(other) => {
            let place = match &other.disks {
                Some(disks) => format!("on {}", Vec::from_iter(disks.iter().cloned()).join(", ")),
                None => format!("in the data directory of {}", planner.name),
            };
            format!(
                "a rollback has split the metadata into two histories, and this plan gives up the \
                 history {place}, which cannot be read. Mount all disks, and start all servers"
            )
        }
        None => "--entry gives up all changes of the other history, including locks and the \
                 removal of keys"
            .into(),
    };
    plan.blockers.push(blocker);
    Ok(())
}

/// Says if the plan gives up metadata with the hold of a restore, because that hold ends with it.
fn add_lost_hold(
    source: &MetadataSource,
    unused: Option<&UnusedMetadata>,
    options: &RecoveryOptions,
    plan: &mut RecoveryPlan,
) -> Result<()> {
    let given_up = match unused {
        Some(UnusedMetadata::Newer(other) | UnusedMetadata::OtherHistory(other)) => other,
        Some(UnusedMetadata::RejectedHistory(rejected)) => &rejected.source,
        None => return Ok(()),
    };
    let stays_in_place = source.kind == RecoverySource::AlreadyRestored;
    if stays_in_place || !has_restore_hold(&given_up.tables)? || has_restore_hold(&source.tables)? {
        return Ok(());
    }
    plan.ends_delete_hold = Some(true);
    // With `--entry`, the operator chooses among the backups, which is what that hold is for.
    if options.entry.is_none() {
        plan.blockers.push(
            "this history lacks the last restore, so the recovery would end the pause after that \
             restore, and delete the data that another restore point may need. To keep that data, \
             run `kvfs cluster recover --history current`"
                .into(),
        );
    }
    Ok(())
}

/// Adds the keys that neither the cluster secret nor a master key can decrypt.
fn add_lost_keys(
    planner: &Planner<'_>,
    source: &MetadataSource,
    plan: &mut RecoveryPlan,
) -> Result<()> {
    let mut undecryptable = losses::lost_secrets(&source.tables, &planner.sealer)?;
    if source.kind == RecoverySource::AlreadyRestored {
        undecryptable.clear();
    }
    if !undecryptable.is_empty() {
        plan.blockers.push(
            "the secret does not decrypt all keys, so their clients and encrypted objects would \
             be locked out. If you have it, start the servers with it in KVFS_CLUSTER_SECRET, or \
             in KVFS_OLD_CLUSTER_SECRET after a change"
                .into(),
        );
    }

    let locked_kms_keys = &planner.undecryptable_kms_keys;
    plan.lacks_master_key = !locked_kms_keys.is_empty();
    if plan.lacks_master_key {
        plan.blockers.push(format!(
            "{} lacks a master key, so encrypted objects would be unreadable. If you have it, \
            start all servers with it in KVFS_MASTER_KEY_FILE or KVFS_WRAPPED_KEY_FILE",
            planner.name
        ));
    }
    plan.lost_keys.extend(undecryptable);
    plan.lost_keys.extend(
        locked_kms_keys
            .iter()
            .map(|name| format!("encryption key {name}")),
    );
    Ok(())
}

/// Counts the contents that are only at the source of a move. They are no blocker, because the hold
/// of the recovery lasts until the gateways have compared them with that source.
fn add_remote_objects(source: &MetadataSource, plan: &mut RecoveryPlan) -> Result<()> {
    let moves = meta::moving::states(&source.tables)?;
    let stays_in_place = source.kind == RecoverySource::AlreadyRestored;
    plan.remote_objects = moves.iter().map(|state| state.remote.count).sum();
    plan.remote_missing = remote::known_missing(&moves, stays_in_place);
    Ok(())
}

fn faulty_disks(survey: &Survey) -> Vec<String> {
    let faulty = survey
        .mounts()
        .filter(|(_, mount)| mount.condition.is_faulty());
    faulty
        .map(|(name, mount)| format!("{name}:{} {}", mount.path, mount.condition.phrase()))
        .collect()
}

/// Returns the blockers for disks that may only be slow to open, or unmounted.
fn disk_blockers(survey: &Survey) -> impl Iterator<Item = String> {
    let is_unexplained = |address: &&String| {
        !survey
            .condition(address)
            .is_some_and(DiskCondition::is_faulty)
    };
    let unresponsive = survey.unresponsive_disks.iter().filter(is_unexplained);
    let names = survey.disk_names();
    let unresponsive = unresponsive.map(move |address| {
        let disk = names.name_of(address);
        format!("the disk {disk} does not respond; see the log of its server")
    });
    let unmounted = survey
        .mounts()
        .filter(|(_, mount)| mount.condition == DiskCondition::NotMounted);
    unresponsive.chain(unmounted.map(|(name, mount)| {
        let step = replacement::left_out(name, mount);
        format!("{name}:{} is not mounted: {step}", mount.path)
    }))
}

/// Returns the blockers for changes that the newest metadata is known to lack.
async fn later_change_blockers(
    planner: &Planner<'_>,
    survey: &Survey,
    source: &MetadataSource,
) -> Result<Vec<String>> {
    let mut blockers = Vec::new();
    let unsaved_indexes = survey
        .servers
        .values()
        .map(|(_, report)| report)
        .filter(|report| !report.has_given_up_changes && !report.has_diverged)
        .filter_map(|report| report.unsaved);
    if let Some(entry) = unsaved_indexes
        .max()
        .filter(|entry| *entry > source.tables.index())
    {
        blockers.push(format!(
            "changes up to entry {entry} could not be backed up, and would be undone, including \
            deletes and the removal of keys: look for the newest data directory"
        ));
    }

    // The backup on the disks can belong to another history, such as that of a copy of the store.
    // So compare it with this server's own log.
    if let Some(group) = planner
        .group
        .as_ref()
        .filter(|_| source.kind == RecoverySource::Backup && source.other_history.is_none())
    {
        let local_tables = group
            .stale_read()
            .map_err(error_context("reading the local metadata"))?;
        let (count, names) = losses::later_objects(&source.tables, &local_tables).await?;
        blockers.extend(names.first().map(|first| {
            format!(
                "the newest backup lacks {} that {} has, such as {first}: stop any \
                copy of this store, and copy these objects first",
                counted(count, "object"),
                planner.name
            )
        }));
    }
    Ok(blockers)
}

/// Returns the blockers to a backup that the operator prefers to the newest metadata.
async fn older_backup_blockers(
    source: &MetadataSource,
    replaced: &MetadataSource,
) -> Result<Vec<String>> {
    let tables = &source.tables;
    let mut blockers = Vec::new();

    // After a restore, the deletion of chunks stays on hold. While that hold lasts, the operator is
    // still choosing among the backups, so replacing the restored metadata is no blocker by itself.
    let is_in_use =
        query::cluster(&replaced.tables)?.is_some_and(|cluster| cluster.hold_deletes.is_none());
    if is_in_use && replaced.tables.index() > tables.index() {
        blockers.push(
            "--entry undoes all later changes, including locks and the removal of keys".into(),
        );
    }
    let (count, names) = losses::later_objects(tables, &replaced.tables).await?;
    blockers.extend(names.first().map(|first| {
        format!(
            "this backup lacks {} of the newest metadata, such as {first}: \
            copy them first",
            counted(count, "object")
        )
    }));
    Ok(blockers)
}

/// Returns the blockers that come from servers which may have newer metadata.
fn server_blockers(
    planner: &Planner<'_>,
    survey: &Survey,
    source: &MetadataSource,
    nodes: &[NodeRow],
    options: &RecoveryOptions,
) -> Vec<String> {
    let mut blockers = Vec::from_iter(absent_disk_blocker(planner, survey, source, nodes, options));

    let (_, own) = &survey.servers[planner.name];
    let is_newest_wanted = is_newest_wanted(source, options);
    for (name, (profile, peer)) in &survey.servers {
        if is_newest_wanted
            && profile.member.is_some()
            && !peer.has_given_up_changes
            && !peer.has_diverged
            && (peer.log.is_none() || peer.log > own.log)
        {
            blockers.push(format!(
                "{name} is starting, and may have newer metadata: try again"
            ));
        }
    }
    if let Some(usable_survivor) = planner
        .survivor
        .filter(|survivor| is_newest_wanted && !survivor.has_regressed)
    {
        let voters: Vec<_> = usable_survivor
            .group
            .members()
            .into_iter()
            .filter(|member| member.voter)
            .collect();
        let responding_voters = voters.iter().filter(|voter| {
            survey
                .servers
                .values()
                .any(|(profile, _)| profile.member == Some(voter.node))
        });
        if responding_voters.count() > voters.len() / 2 {
            blockers.push(
                "most voters respond, so they should elect a leader without a recovery: wait for \
                 the election, or read their logs to see why it fails"
                    .into(),
            );
        }
    }
    blockers
}

/// Returns a blocker that asks for `--lost` if the store may have continued on the absent disks
/// alone. The responding disks would show no sign of that, and an unmounted disk looks the same as
/// a new disk.
fn absent_disk_blocker(
    planner: &Planner<'_>,
    survey: &Survey,
    source: &MetadataSource,
    nodes: &[NodeRow],
    options: &RecoveryOptions,
) -> Option<String> {
    let absent = nodes
        .iter()
        .filter(|node| node.incarnation.is_some() && !survey.disks.contains_key(&node.addr));
    // The store could have continued on the absent disks alone if there are enough of them for a
    // write. A metadata backup needs two disks, and a put needs only one if the write quorum is 1.
    let quorum = planner.write_quorum.min(2);
    let may_have_later_writes =
        matches!(source.completeness, Some(Err(_))) && absent.clone().count() >= quorum;
    let mut servers = BTreeSet::new();
    let mut lost_arguments = BTreeSet::new();
    let mut is_loss_confirmed = true;
    for disk in absent.filter_map(NodeRow::disk_id) {
        let mounts = mounts_of(survey, &disk.server);
        if may_have_later_writes || mounts.is_none() {
            is_loss_confirmed &=
                lost_disks::confirms(&options.lost, &disk, mounts.unwrap_or_default());
            lost_arguments.insert(lost_disks::value_of_disk(&disk, mounts));
            servers.insert(disk.server);
        }
    }
    if is_loss_confirmed {
        return None;
    }

    let are_running = servers.iter().all(|name| survey.servers.contains_key(name));
    let remedy = if are_running {
        "if you still have them, mount them again, one server at a time"
    } else {
        "mount them, and start their servers with the same KVFS_CLUSTER_SECRET and --join"
    };
    let choice = match (options.entry, options.history) {
        (Some(index), _) => format!(" --entry {index}"),
        (None, Some(name)) => format!(" --history {name}"),
        (None, None) => String::new(),
    };
    Some(format!(
        "disks of {} are absent, and may have newer data: {remedy}. If they are gone for good, run \
         `kvfs cluster recover --lost {}{choice}`",
        Vec::from_iter(servers).join(","),
        Vec::from_iter(lost_arguments).join(",")
    ))
}

/// Returns the mount points of a server, or `None` if that server does not respond.
fn mounts_of<'a>(survey: &'a Survey, server: &str) -> Option<&'a [Mount]> {
    let (_, report) = survey.servers.get(server)?;
    Some(&report.mounts)
}

/// Returns whether a server runs with an empty directory in the place of this disk.
fn is_empty_replacement(survey: &Survey, address: &str) -> bool {
    let Some(disk) = DiskId::from_address(address) else {
        return false;
    };
    let report = survey.servers.get(&disk.server).map(|(_, report)| report);
    // The condition only rules out a faulty path. The slots say whether the disk is formatted.
    let is_usable = matches!(
        survey.condition(address),
        None | Some(DiskCondition::Empty | DiskCondition::Good)
    );
    is_usable
        && report.is_some_and(|report| {
            report.slots.contains(&disk.slot) && !report.formatted.contains(&disk.slot)
        })
}

/// Returns whether deletes are on hold, and a recovery would end that hold. It leaves the hold of a
/// restore into running servers to `kvfs cluster resume`.
pub fn has_releasable_hold(tables: &dyn Tables) -> Result<bool> {
    let hold = query::cluster(tables)?.and_then(|cluster| cluster.hold());
    Ok(hold.is_some_and(|hold| !hold.cause.is_cluster_restore()))
}

/// Returns whether a restore into running servers holds the deletes.
pub fn has_restore_hold(tables: &dyn Tables) -> Result<bool> {
    let hold = query::cluster(tables)?.and_then(|cluster| cluster.hold());
    Ok(hold.is_some_and(|hold| hold.cause.is_cluster_restore()))
}

/// Returns whether the restore of a backup file has committed, and its command has not finished.
/// The rest of that restore does not read the file, which may be gone, so a recovery finishes it.
pub fn has_unfinished_file_restore(tables: &dyn Tables) -> Result<bool> {
    let is_file = restore_record::read(tables)?.is_some_and(|record| record.is_file);
    Ok(is_file && meta::offsite::row(tables)?.needs_data_restore)
}

/// Returns whether a recovery has written this metadata, and may not have brought the disks into it
/// yet. Either the operator has accepted its plan, or the hold of a restore protects all data.
pub fn is_recovery_hold(tables: &dyn Tables) -> Result<bool> {
    Ok(hold_cause(tables)? == Some(HoldCause::ClusterRecovery))
}

/// Returns the cause of the hold. The hold of a restore counts as that of a recovery once a
/// recovery has kept it, because nothing shows whether that recovery has finished.
fn hold_cause(tables: &dyn Tables) -> Result<Option<HoldCause>> {
    let hold = query::cluster(tables)?.and_then(|cluster| cluster.hold());
    let cause = hold.map(|hold| hold.cause);
    if cause.as_ref().is_some_and(HoldCause::is_cluster_restore)
        && restore_record::was_recovered(tables)?
    {
        return Ok(Some(HoldCause::ClusterRecovery));
    }
    Ok(cause)
}

/// Returns whether the disks are further ahead of this metadata than the normal delay of backups
/// explains. The regression counters on the disks measure that lead, because the leader increments
/// them at a fixed interval.
fn is_far_behind_disks(planner: &Planner<'_>, survey: &Survey, nodes: &[NodeRow]) -> bool {
    // An idle store backs up its log only once in each interval of full backups, so that much lag
    // is normal.
    let normal_lag_seconds = planner.settings.backup_every.as_secs() + 60;
    nodes.iter().any(|row| {
        survey.disks.get(&row.addr).is_some_and(|(_, disk_header)| {
            RegressionCounter::rounds_between(
                row.regression_counter.last,
                disk_header.regression_counter,
            ) * planner.settings.regression_counter_every.as_secs()
                > normal_lag_seconds
        })
    })
}
