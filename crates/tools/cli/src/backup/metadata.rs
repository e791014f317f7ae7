//! `kvfs meta restore --from TARGET`: writes the metadata of a restore point for a stopped
//! coordinator of the separate roles, which lack the routes of `kvfs cluster recover --from`.

use std::io::{self, Write};
use std::path::Path;

use admin_api::AdminError;
use anyhow::{Context, Result, ensure};
use bootstrap::shell;
use bootstrap::{BackupKey, Secret};
use domain::plural::counted_as;
use membership::secret::forms;
use offsite::{ChosenPoint, Point, Repository};
use recovery::stopped::InstalledPoint;

use super::inspect::show_remote;
use super::place::{self, add_scratch_dir, format_time, open_target, select_point};
use crate::confirmation::amount;
use crate::errors::{BackupFault, WrongUsage};
use crate::output::human;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::recovery::restore::MetaRestore;
use crate::recovery::{node_backups, offline, show_revocations};
use crate::session::Session;

/// Runs the command, for a `--from` that names a backup target.
pub(crate) async fn restore(session: &mut Session<'_>, arguments: &MetaRestore) -> Result<()> {
    let from = arguments.from.as_deref().and_then(Path::to_str);
    let target = from.context("the name of the target is not valid UTF-8")?;
    arguments.ensure_directory_of_metadata()?;
    let secrets = node_backups::secrets(session)?;
    let missing = "set KVFS_CLUSTER_SECRET to the secret of the store, which all roles need too";
    ensure!(!secrets.is_empty(), WrongUsage(missing.into()));

    let progress = Progress::of_text().delayed();
    let opened = open_target(target, &arguments.other, None).await?;
    let keys = secrets.iter().map(BackupKey::derive).collect();
    let mut context = place::context(opened, keys, &progress);
    offline::set_private_umask();
    let _scratch = add_scratch_dir(&mut context)?;
    let repository = Repository::open(context).await?;
    for problem in repository.problems() {
        progress.suspend(|| eprintln!("warning: {problem}"));
    }
    let name = select_point(&repository, arguments.at.as_deref())?;
    let point = &repository.points[&name];
    ensure_not_stretched(&secrets, point)?;

    let host = arguments.host(session, &progress)?;
    let chosen = ChosenPoint {
        repository: &repository,
        select: &|| Ok(name),
    };
    let restored = host.restore_point(&chosen).await;
    progress.end();
    let restored = restored?;

    let dir = arguments.data_dir.display().to_string();
    let mut value = serde_json::to_value(&restored)?;
    value["time"] = format_time(point.time_ms).into();
    value["id"] = name.id().into();
    value["remote_objects"] = point.remote_objects.into();
    value["data_dir"] = dir.as_str().into();
    session.show(&value, |out, _| {
        show_result(out, &dir, point, &restored)?;
        show_next_steps(out, target, point)
    })?;
    ensure!(restored.lost_objects == 0, BackupFault::Lost);
    Ok(())
}

/// Fails if the store's keys are encrypted with the stretched form of a passphrase, which only
/// `kvfs server` derives.
fn ensure_not_stretched(secrets: &[Secret], point: &Point) -> Result<()> {
    let is_stretched_for_point = |secret: &Secret| match &forms(secret)[..] {
        [stretched, _] => BackupKey::derive(stretched).id() == point.key_id,
        _ => false,
    };
    let why = "the cluster secret of this store is a passphrase, from which only `kvfs server` \
        derives the store's key, so nothing was changed. Restore the backup into a server, with \
        `kvfs cluster recover --from TARGET`";
    ensure!(
        !secrets.iter().any(is_stretched_for_point),
        AdminError::Conflict(why.into())
    );
    Ok(())
}

fn show_result(
    out: &mut dyn Write,
    dir: &str,
    point: &Point,
    restored: &InstalledPoint,
) -> io::Result<()> {
    writeln!(
        out,
        "restored  the metadata of {} into {dir}: {}",
        format_time(point.time_ms),
        amount(restored.objects, "object", restored.bytes)
    )?;
    writeln!(
        out,
        "space     the new data nodes need {} for all copies and parity, and a single node needs \
         {}",
        human(restored.space.full_bytes),
        human(restored.space.minimum_bytes)
    )?;
    show_remote(out, point.remote_objects)?;
    if restored.lost_objects > 0 {
        let lost = restored.lost_objects;
        let lost = counted_as(lost, "object or version", "objects or versions");
        writeln!(out, "lost      {lost}, such as:")?;
    }
    for name in restored.lost_names.iter().take(10) {
        writeln!(out, "            {}", OneLine(name))?;
    }
    if let Some(kept) = &restored.old_metadata_dir {
        writeln!(out, "kept      the former metadata, in {}", kept.display())?;
    }
    show_revocations(out, restored.disabled_keys.as_deref())
}

fn show_next_steps(out: &mut dyn Write, target: &str, point: &Point) -> io::Result<()> {
    let keys = if point.master_key_digest.is_some() {
        "secret and its master key"
    } else {
        "secret"
    };
    writeln!(
        out,
        "next      start the roles with empty data nodes and this {keys}"
    )?;
    writeln!(
        out,
        "          run `kvfs backup fill {}`, and then `kvfs cluster resume`. If the coordinator \
         has its own process, give both commands its address with --coord",
        OneLine(shell::quote(target))
    )
}
