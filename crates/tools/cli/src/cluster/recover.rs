//! `kvfs cluster recover`: lets the servers restore their metadata, and then allows deletes again.
//!
//! The restored metadata is a new *generation* of the store. It begins with a *hold*, which stops
//! all deletes on the disks. The command ends the hold after an *inventory check* has compared the
//! files on each disk with the metadata.

pub(crate) mod automatic;
mod from_target;

use std::io::{self, Write};
use std::time::Duration;

use admin_api::endpoints::requests::{Force, NodeLoss, Nothing, WhichNode};
use admin_api::endpoints::{
    AUDIT_HOLD, CHANGE_NAMED_KEYS, HOLD, LOSE_NODE, RECOVER, RELEASE_HOLD, REPLACE_NODE, STATUS,
};
use admin_api::recovery::meta_admin::InventoryCheckState;
use admin_api::recovery::restore::RestoreOptions;
use admin_api::recovery::{
    HistoryName, RecoveryJob, RecoveryOptions, RecoveryPlan, RecoveryRequest, RecoverySource,
    RecoveryState,
};
use admin_api::status::NodeInfo;
use admin_api::{AdminError, AdminErrorKind};
use anyhow::{Context, Result, bail, ensure};
use api::key_change::KeyChange;
use api::pass::PassKind;
use clap::Args;
use domain::member::{Address, DiskId};
use domain::plural::counted;
use domain::view::Health;
use serde_json::json;

use self::from_target::FromTarget;
use crate::confirmation::{Ask, Loss};
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Interval between requests for the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Timeout for the servers to restart with the restored metadata and to accept their disks.
const RESTART_TIMEOUT: Duration = Duration::from_secs(300);

/// Maximum number of names of objects or keys in the text.
const SHOWN_NAMES: usize = 10;

/// The arguments.
#[derive(Args)]
#[command(after_help = "\
Start all servers that are left, with their usual settings, and run this on one of them. It takes \
the newest metadata that a server or the disks have. It can be interrupted and repeated.

If something would be lost that you may be able to save, it says how, changes nothing, and ends \
with exit code 4.

With --from, it restores a backup instead: it shows a plan, restores the metadata, copies the \
missing data, and checks the result. Start new servers with the saved KVFS_CLUSTER_SECRET and with \
KVFS_AWAIT_RESTORE=true. The same command continues an interrupted restore, and never rolls back a \
second time. It needs room for the metadata in TMPDIR. Afterwards, run `kvfs cluster resume`.

Examples:
  kvfs cluster recover --from /mnt/backup                              on a new server
  kvfs cluster recover --from /mnt/backup --at '2h ago' --rollback     set an existing store back
  kubectl exec -i kvfs-0 -- kvfs cluster recover --from URL --env-file - < backup.env")]
pub struct Recover {
    /// Show what would be restored and lost, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Confirm that these absent disks are gone for good. Name a disk as SERVER:PATH, or all absent
    /// disks of a server as SERVER. The servers stay in the cluster. With --from, name servers.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    lost: Vec<String>,
    /// Keep this one of the two histories that a rollback has left, and give the other one up:
    /// `current` is the one that the store has used since then, and `earlier` the other one.
    #[arg(long, value_name = "NAME", conflicts_with = "entry")]
    history: Option<HistoryName>,
    /// Use the backup on the disks that ends at this log entry, even if the store works.
    #[arg(long, value_name = "NUMBER")]
    entry: Option<u64>,
    /// Accept the losses that --dry-run shows.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    restore: FromTarget,
}

impl Recover {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        if let Some(target) = &self.restore.from {
            let options = RestoreOptions {
                lost: self.lost,
                force: self.force,
                dry_run: self.dry_run,
                ..RestoreOptions::default()
            };
            return Box::pin(self.restore.run(session, target, options)).await;
        }
        let Self {
            dry_run,
            lost,
            history,
            entry,
            force,
            ..
        } = self;
        if let Some(kept_history) = history.filter(|_| !dry_run) {
            let what = format!(
                "give up all changes that only the {} history has",
                kept_history.other()
            );
            Loss::of(what).confirm(session, Ask::IfPromptIsVisible.unless(force))?;
        }
        if !lost.is_empty() && !dry_run {
            let what = format!(
                "give up all data and changes that only the absent disks have ({})",
                lost.join(", ")
            );
            Loss::of(what).confirm(session, Ask::IfPromptIsVisible.unless(force))?;
        }
        let (job, mut plan) = plan(
            session,
            RecoveryOptions {
                dry_run,
                force,
                entry,
                history,
                lost,
            },
            Progress::of_text(),
        )
        .await?;
        let is_refused = !plan.blockers.is_empty() && !force;
        let should_apply = !dry_run && !is_refused && plan.source != RecoverySource::None;
        if should_apply {
            if plan.first_index > 0 {
                call(session, RecoveryRequest::Apply(job.clone())).await?;
            }
            let completed = complete_recovery(session, &mut plan, force, Progress::of_text()).await;
            completed.context(
                "the metadata is restored, and deletes are still on hold; run this command again",
            )?;
        }

        let value = json!({ "recovered": should_apply, "server": job.server, "plan": plan });
        session.show(&value, |out, _| show(out, &plan, &job.server, should_apply))?;
        if is_refused {
            session.out.flush()?;
            bail!(AdminError::Conflict(
                "nothing was changed; remove the obstacles, or accept them with --force".into()
            ));
        }
        Ok(())
    }
}

async fn plan(
    session: &Session<'_>,
    options: RecoveryOptions,
    progress: Progress,
) -> Result<(RecoveryJob, RecoveryPlan)> {
    progress.phase("asking the disks");
    let state = call(session, RecoveryRequest::Plan(options)).await;
    if let Err(error) = &state
        && error.downcast_ref::<AdminError>().map(AdminError::kind) == Some(AdminErrorKind::Refused)
    {
        bail!(AdminError::Refused(format!(
            "{error}. Run this on a server, because access keys need the metadata"
        )));
    }
    let mut state = state.context(
        "no server was reached; start `kvfs server` with its disks, leave it running, and \
         name its client.toml with --client",
    )?;
    loop {
        if let Some(failure) = state.failure {
            bail!("nothing was changed: {failure}");
        }
        if let Some(plan) = state.plan {
            progress.end_phase();
            return Ok((state.job, plan));
        }
        progress.phase(&state.step);
        tokio::time::sleep(POLL_INTERVAL).await;
        state = call(session, RecoveryRequest::Show(state.job)).await?;
    }
}

pub(super) async fn call(session: &Session<'_>, request: RecoveryRequest) -> Result<RecoveryState> {
    Ok(session
        .admin()?
        .call(&RECOVER, &Nothing {}, &request)
        .await
        .map_err(super::of_other_role)?)
}

/// Brings the disks into the restored cluster, and ends the hold on deletes.
async fn complete_recovery(
    session: &Session<'_>,
    plan: &mut RecoveryPlan,
    force: bool,
    progress: Progress,
) -> Result<()> {
    progress.phase("waiting for the servers");
    let accept = async || {
        let accepted = accept_disks(session, plan).await;
        accepted.inspect_err(|why| progress.phase(format!("waiting for the servers: {why:#}")))
    };
    let mut working_disks = retry(accept).await?;
    if plan.lacks_master_key {
        session
            .admin()?
            .send(&CHANGE_NAMED_KEYS, &KeyChange::GiveUp {})
            .await?;
    }

    // Wait until all disks have listed their files, which can take many minutes on full disks. An
    // inventory check that started now would have to wait as well, and one missed health probe
    // during that time would abort it.
    loop {
        let status = retry(async || Ok(session.admin()?.fetch(&STATUS).await?)).await?;
        let passes = status.data.passes.iter();
        let listings = passes.filter(|pass| pass.kind == PassKind::Listing);
        let is_silent =
            |node: &NodeInfo| node.health != Health::Up && working_disks.contains(&node.addr);
        match listings.map(|pass| pass.percent).min() {
            Some(percent) => progress.phase(format!("listing the files of the disks: {percent} %")),
            None if status.nodes.iter().any(is_silent) => working_disks = retry(accept).await?,
            None => break,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    // Run the inventory check, which also records where the copies are that have moved since the
    // backup. A leader election aborts the check, so it may have to be started again.
    let mut inventory = retry(async || Ok(session.admin()?.fetch(&AUDIT_HOLD).await?)).await?;
    let mut attempts = 0;
    loop {
        let is_silent = |disk: &String| {
            inventory
                .silent_nodes
                .iter()
                .any(|silent| domain::sentences::is_about_node(silent, disk))
        };
        let is_complete = !working_disks.iter().any(is_silent)
            && inventory.objects_hurt <= plan.unreadable_objects;
        match inventory.state {
            InventoryCheckState::Running => {}
            InventoryCheckState::Done if is_complete || (force && attempts > 0) => break,
            _ => {
                attempts += 1;
                ensure!(
                    attempts < 5,
                    "the audit disagrees with the plan; `kvfs meta release-hold` shows how, and \
                     `kvfs cluster recover --force` accepts that loss"
                );
                // The check can disagree with the plan because a disk has begun to hang meanwhile.
                // So find the working disks again, and repeat the check.
                working_disks = retry(accept).await?;
                retry(async || Ok(session.admin()?.fetch(&AUDIT_HOLD).await?)).await?;
            }
        }
        progress.phase(format!(
            "comparing the disks: {} of {} chunks",
            inventory.chunks_done, inventory.chunks
        ));
        tokio::time::sleep(POLL_INTERVAL).await;
        inventory = retry(async || Ok(session.admin()?.fetch(&HOLD).await?)).await?;
    }
    progress.end_phase();

    let admin = session.admin()?;
    give_up_failed_disks(&admin, plan).await?;
    // The hold of a restore keeps the data that another restore point needs, so it stays until
    // `kvfs cluster resume`.
    if inventory
        .hold_cause()
        .is_some_and(|cause| cause.is_cluster_restore())
    {
        return Ok(());
    }

    if awaits_choice(plan) {
        return Ok(());
    }

    // End the hold by force. The leader would refuse if any chunk is lost, but the user has already
    // accepted the losses in the plan.
    let released = admin.query(&RELEASE_HOLD, &Force::from(true)).await;
    // Ignore the error if the hold is gone, because another operator may have completed the same
    // recovery.
    if released.is_err() && admin.fetch(&HOLD).await?.hold.is_some() {
        released?;
    }
    Ok(())
}

/// Returns whether both histories remain after this plan. The hold on deletes then protects the
/// chunks of the earlier one, and must not end even for a moment.
fn awaits_choice(plan: &RecoveryPlan) -> bool {
    !plan.histories.is_empty() && !plan.histories.iter().any(|history| history.is_kept)
}

/// Succeeds when the new generation uses all working disks of the plan, and returns these disks. It
/// is safe to repeat.
async fn accept_disks(session: &Session<'_>, plan: &RecoveryPlan) -> Result<Vec<String>> {
    // Create the client anew, because the restart can have changed the server's port.
    let admin = session.admin()?;
    let status = admin.fetch(&STATUS).await?;
    ensure!(
        status.consensus.applied >= plan.first_index,
        "the servers have not started again"
    );
    let find = |address: &String| status.nodes.iter().find(|node| node.addr == *address);

    // Do not wait for a disk that has failed since the plan was made. `kvfs status` later tells the
    // operator what to do about it.
    let mut faulty = Vec::new();
    for server in super::list(&admin).await?.servers {
        let mounts = server
            .mounts
            .iter()
            .filter(|mount| mount.condition.is_faulty());
        faulty.extend(mounts.map(|mount| DiskId::new(&server.name, mount.slot).address()));
    }
    let works = |address: &&String| !faulty.contains(address);
    let working_disks: Vec<_> = plan.disks.iter().filter(works).cloned().collect();
    let names = membership::disk_names::of_nodes(&status.nodes);
    for address in &working_disks {
        let name = names.name_of(address);
        let node = find(address).with_context(|| format!("{name} is not registered"))?;
        if node.lost && node.directory.is_some() {
            // The disk was set back to an older state. Accept it, so that its files are verified
            // and used again.
            admin.send(&REPLACE_NODE, &WhichNode::new(address)).await?;
        }
        ensure!(
            node.health == Health::Up,
            "{name}: {}",
            node.problem.as_deref().unwrap_or("it is not up")
        );
    }
    for node in plan
        .new_disks
        .iter()
        .filter(works)
        .filter_map(find)
        .filter(|node| node.health != Health::Up)
    {
        admin
            .send(&REPLACE_NODE, &WhichNode::new(&node.addr))
            .await?;
    }
    for node in plan
        .missing_disks
        .iter()
        .filter_map(find)
        .filter(|node| node.health != Health::Up)
    {
        admin
            .send(&LOSE_NODE, &NodeLoss::new(&node.addr, false))
            .await?;
    }
    Ok(working_disks)
}

/// Declares the disks lost that have failed or begun to hang since the plan was made, and records
/// them in `plan`. The store uses such a disk again if it returns.
async fn give_up_failed_disks(admin: &client::HttpAdmin, plan: &mut RecoveryPlan) -> Result<()> {
    for server in super::list(admin).await?.servers {
        for mount in &server.mounts {
            let address = DiskId::new(&server.name, mount.slot).address();
            let is_down = |disk: &NodeInfo| disk.addr == address && disk.health != Health::Up;
            let fault = format!(
                "{}:{} {}",
                server.name,
                mount.path,
                mount.condition.phrase()
            );
            let is_new = mount.condition.is_faulty() && !plan.faulty_disks.contains(&fault);
            if is_new && plan.disks.contains(&address) && server.disks.iter().any(is_down) {
                admin
                    .send(&LOSE_NODE, &NodeLoss::new(&address, false))
                    .await?;
                plan.faulty_disks.push(fault);
            }
        }
    }
    Ok(())
}

/// Repeats a request while the servers are starting.
async fn retry<T, F: Future<Output = Result<T>>>(attempt: impl Fn() -> F) -> Result<T> {
    platform::retry::retry(attempt, |error, failures| {
        let is_before_timeout = failures.elapsed < RESTART_TIMEOUT;
        if is_before_timeout {
            Ok(POLL_INTERVAL)
        } else {
            Err(error)
        }
    })
    .await
}

fn show(out: &mut dyn Write, plan: &RecoveryPlan, server: &str, is_done: bool) -> io::Result<()> {
    let source = match plan.source {
        RecoverySource::None => {
            return writeln!(
                out,
                "the metadata works, so there is nothing to recover; see `kvfs status`"
            );
        }
        RecoverySource::AlreadyRestored => "the current metadata, which stays in place".into(),
        RecoverySource::Survivor => format!("the log of the server {server}"),
        RecoverySource::Backup => match &plan.saved_changes_server {
            Some(saver) => format!("the changes that the server {saver} has saved"),
            None => format!(
                "the backup on the disks, with all changes until {}",
                plan.time.as_deref().unwrap_or_default()
            ),
        },
    };
    writeln!(out, "metadata  {source} (entry {})", plan.entry)?;
    match &plan.possible_loss {
        Some(changes) => writeln!(out, "may lack  {}", OneLine(changes))?,
        None if plan.is_complete => writeln!(out, "complete  it has every acknowledged change")?,
        None => {}
    }
    writeln!(
        out,
        "found     {} on {}",
        counted(plan.objects, "object"),
        counted(plan.disks.len(), "disk")
    )?;
    show_names(
        out,
        "disks     faulty, to be replaced afterwards:",
        &plan.faulty_disks,
    )?;
    show_names(
        out,
        "disks     empty, to be filled again:",
        &plan.new_disk_names,
    )?;
    // Name these disks by their server and their slot, because the path of a missing disk is not
    // known.
    let by_slot = |address: &String| Address::decode(address).to_string();
    let missing = Vec::from_iter(plan.missing_disks.iter().map(by_slot));
    show_names(out, "disks     missing, to be given up:", &missing)?;
    show_names(
        out,
        &format!("lost      {} objects:", plan.unreadable_objects),
        &plan.unreadable_names,
    )?;
    show_histories(out, plan)?;
    show_names(
        out,
        &format!("lost      {} keys:", plan.lost_keys.len()),
        &plan.lost_keys,
    )?;
    crate::recovery::show_disabled_keys(out, &plan.disabled_keys)?;
    if plan.unknown_chunks > 0 && !plan.is_complete {
        writeln!(
            out,
            "lost      {} chunks of no object: later writes, interrupted uploads or old backups",
            plan.unknown_chunks
        )?;
    }
    if plan.ends_delete_hold == Some(true) && plan.source != RecoverySource::AlreadyRestored {
        writeln!(
            out,
            "note      deletes were on hold, and the recovery ends that hold"
        )?;
    }
    for blocker in &plan.blockers {
        writeln!(out, "obstacle  {}", OneLine(blocker))?;
    }
    if is_done && awaits_choice(plan) {
        writeln!(out, "deletes stay on hold until you choose a history")?;
    } else if is_done {
        if !plan.is_complete && plan.source != RecoverySource::AlreadyRestored {
            writeln!(
                out,
                "note      if you revoked a key or a permission since then, repeat that"
            )?;
        }
        writeln!(out, "recovered; `kvfs status` shows the repair")?;
    }
    Ok(())
}

/// Shows the objects that only one of two histories has.
fn show_histories(out: &mut dyn Write, plan: &RecoveryPlan) -> io::Result<()> {
    if plan.histories.is_empty() {
        let title = format!(
            "lost      {} objects that only the other history has:",
            plan.dropped_objects
        );
        return show_names(out, &title, &plan.dropped_names);
    }
    let is_chosen = plan.histories.iter().any(|history| history.is_kept);
    for history in &plan.histories {
        let description = match history.name {
            HistoryName::Current => "in use since the rollback",
            HistoryName::Earlier => "set aside after the rollback",
        };
        let fate = match (is_chosen, history.is_kept) {
            (false, _) => "",
            (true, true) => " is kept, and",
            (true, false) => " is given up, and",
        };
        let title = format!(
            "history   {} ({description}){fate} has {} of its own",
            history.name,
            counted(history.exclusive_objects, "object")
        );
        if history.exclusive_names.is_empty() {
            writeln!(out, "{title}")?;
        }
        show_names(out, &format!("{title}:"), &history.exclusive_names)?;
    }
    Ok(())
}

fn show_names(out: &mut dyn Write, title: &str, names: &[String]) -> io::Result<()> {
    if !names.is_empty() {
        writeln!(out, "{title}")?;
    }
    for name in names.iter().take(SHOWN_NAMES) {
        writeln!(out, "            {}", OneLine(name))?;
    }
    if names.len() > SHOWN_NAMES {
        writeln!(out, "            and more, see --output json")?;
    }
    Ok(())
}
