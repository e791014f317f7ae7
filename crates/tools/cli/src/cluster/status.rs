//! `kvfs status`.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, Write};

use ::health::Problem;
use ::health::facts::GatewayFacts;
use admin_api::endpoints::{META_INFO, STATUS};
use admin_api::keys::kms::NamedKeys;
use admin_api::repair::{DataReport, DataState};
use admin_api::status::data_health::HealthCode;
use admin_api::status::health::HealthSummary;
use admin_api::status::warning::WarningCode;
use admin_api::status::{ClusterStatus, NodeInfo};
use anyhow::Result;
use api::pass::{Pass, PassKind};
use clap::Args;
use domain::plural::counted;

use super::health::{self, lines};
use super::servers;
use crate::errors::{NotSafe, StillMoving, Unprotected};
use crate::output::Column::{Left, Right};
use crate::output::terminal::OneLine;
use crate::output::{Table, human, span};
use crate::session::Session;

/// Maximum number of webhooks, replication targets and mirrors in the text. They are the *readers*
/// of the buckets' changes.
const SHOWN_READERS: usize = 10;

/// Maximum number of such readers that the leader reports.
const LISTED_READERS: usize = 100;

/// Maximum number of lines for the background passes of one kind, such as the scrubs of all disks.
const SHOWN_PASSES: usize = 3;

/// Show whether the data is safe, and the state of the cluster.
#[derive(Args)]
#[command(after_help = "\
The first lines deal with four questions:
  data        Is any data lost or at risk?
  clients     Can clients read and write?
  failures    What further failure would the store survive?
  next        What should I do now? The label is \"advice\" if no step is urgent.

The word after \"data\" is one of these:
  safe        every chunk has all its copies, and all disks were compared with the metadata
  reduced     everything can be read, but copies are missing
  unprotected the store has one disk, so each chunk has one copy
  unreadable  some objects cannot be read right now
  moving      nothing is missing, but some objects are only in the store from which they move in
  checking    nothing is known to be missing, but not everything was compared yet
  unavailable the server reaches no leader, and shows what it knows; the exit code is 5

With --check, the exit code is 0 if safe, 10 if reduced or unprotected, 11 if unreadable, and 12 \
while checking or moving.
Lines with \"warning\" need attention, even if the data is safe.
To verify all files on all disks now, run `kvfs repair check`.")]
pub struct Status {
    /// Exit with a code that says whether the data is safe.
    #[arg(long)]
    check: bool,
    /// Let --check exit with 0 in this state too.
    #[arg(long, requires = "check", value_name = "STATE")]
    #[arg(value_parser = ["unprotected", "moving"])]
    accept: Option<String>,
    /// Also show each server and disk, the background work, and the mirrors and targets.
    #[arg(long, short)]
    verbose: bool,
}

impl Status {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let status = session.admin()?.fetch(&STATUS).await;
        let mut status = servers::or_local_status(session, status).await?;
        let keys = crate::identities::kms::if_any(session).await;
        // Always show the notes from the servers, because they can point to a risk such as a
        // temporary volume. The note about mirrors needs `--verbose`.
        let mut shown_notes = status.notes.len();
        let unmirrored = without_mirror(session, &status).await;
        status
            .notes
            .extend(unmirrored.as_ref().map(Problem::to_string));
        if self.verbose {
            shown_notes = status.notes.len();
        }
        // This changes only a status that has not passed through a gateway.
        let facts = GatewayFacts {
            keys,
            ..GatewayFacts::default()
        };
        ::health::complete(&mut status, &facts);
        let summary = status.health.clone().unwrap_or_default();

        session.show(&status, |out, status| {
            health::summary(out, &summary, Some(&status.data))?;
            warnings(out, status, &summary, self.verbose)?;
            figures(out, status, &summary)?;
            for note in &status.notes[..shown_notes] {
                lines(out, "note", [note])?;
            }
            if self.verbose {
                writeln!(out)?;
                details(out, status, &summary, facts.keys.as_ref())?;
            }
            Ok(())
        })?;
        // As with several disks, the check fails until the hold of a restore is ended.
        let is_accepted =
            self.accept.as_deref() == Some(summary.code.name()) && status.hold_deletes.is_none();
        if self.check && !is_accepted {
            return require_safe(status.data.state, summary.code);
        }
        Ok(())
    }
}

/// Fails unless the data is safe. `code` is that of the health summary, which alone knows of a
/// store with one disk. Such a store lacks copies by design, or has no data yet.
pub(super) fn require_safe(state: DataState, code: HealthCode) -> Result<()> {
    match state {
        DataState::Checking | DataState::Reduced if code == HealthCode::Moving => {
            Err(StillMoving.into())
        }
        DataState::Safe | DataState::Reduced if code == HealthCode::Unprotected => {
            Err(Unprotected.into())
        }
        DataState::Safe => Ok(()),
        _ => Err(NotSafe(state).into()),
    }
}

/// Writes whether the data is safe, and what is done about it.
pub(crate) fn data(out: &mut dyn Write, report: &DataReport) -> io::Result<()> {
    let verdict = ::health::describe_data(report);
    writeln!(
        out,
        "data      {}: {}",
        verdict.code.name(),
        verdict.headline
    )?;
    health::unreadable_objects(out, report)?;
    lines(out, "", &report.reasons)?;
    lines(out, "repair", ::health::describe_repair(report))?;
    contents(out, report)
}

/// Returns a note about the buckets that no `kvfs mirror` copies, if any bucket has a mirror.
async fn without_mirror(session: &Session<'_>, status: &ClusterStatus) -> Option<Problem> {
    let mirrors = status
        .readers
        .iter()
        .filter(|reader| reader.kind == "mirror");
    let mirrored = BTreeSet::from_iter(mirrors.map(|mirror| &mirror.bucket)).len() as u64;
    if mirrored == 0 {
        return None;
    }
    // Ignore errors, because the rest of the status is useful without this note.
    let all = session
        .admin()
        .ok()?
        .fetch(&META_INFO)
        .await
        .ok()?
        .info
        .buckets;
    let without = all.saturating_sub(mirrored);
    (without > 0).then_some(Problem::BucketsWithoutMirror {
        without,
        all,
        is_exact: status.readers.len() < LISTED_READERS,
    })
}

/// Writes each warning with its next step, unless an earlier line has already shown that step. A
/// warning that is merely a consequence of another one is left out.
fn warnings(
    out: &mut dyn Write,
    status: &ClusterStatus,
    summary: &HealthSummary,
    has_links: bool,
) -> io::Result<()> {
    let mut printed = Vec::from_iter(&summary.next);
    for warning in &status.warnings {
        if ::health::is_echo(status, warning) {
            continue;
        }
        lines(out, "warning", [warning.problem()])?;
        if let Some(step) = &warning.next
            && !printed.contains(&step)
        {
            health::step(out, "", step)?;
            printed.push(step);
        }
        if has_links && warning.code != WarningCode::Unknown {
            crate::output::manual::link(out, warning.code.name())?;
        }
    }
    Ok(())
}

/// Writes the lines about repairs, moves, space, metadata, backups and other sites, which appear
/// without `--verbose` too. They are few, so that a healthy store's status has only eight lines.
fn figures(out: &mut dyn Write, status: &ClusterStatus, summary: &HealthSummary) -> io::Result<()> {
    lines(out, "repair", &summary.repair)?;
    lines(out, "moving", &summary.moves)?;
    // The store cannot say whether its data is safe until these passes end, so show their progress.
    if summary.code == HealthCode::Checking {
        passes(out, &status.data.passes)?;
    }
    write!(out, "store     {}", OneLine(&summary.hardware))?;
    match &status.space {
        // While disks are down, new objects may not get the usual redundancy, so it is not named.
        Some(space) if summary.counts.disks_up < status.nodes.len() as u64 => write!(
            out,
            "; {} usable until all are back",
            human(space.usable_bytes)
        )?,
        Some(space) => write!(out, "; {}", crate::output::usable(space))?,
        None => {}
    }
    match &summary.other_files {
        Some(other_files) => writeln!(out, "; {}", OneLine(other_files))?,
        None => writeln!(out)?,
    }
    lines(out, "metadata", &summary.metadata)?;
    if let Some(reason) = &status.outdated {
        lines(
            out,
            "",
            [format!("OUTDATED, changes are rejected: {reason}")],
        )?;
    }
    lines(out, "backup", &summary.backup)?;
    lines(out, "sites", &summary.sites)
}

/// Writes the lines of `--verbose`.
fn details(
    out: &mut dyn Write,
    status: &ClusterStatus,
    summary: &HealthSummary,
    keys: Option<&NamedKeys>,
) -> io::Result<()> {
    contents(out, &status.data)?;
    crate::compression::write_saving(out, "saved     ", status.compression)?;
    if summary.code != HealthCode::Checking {
        passes(out, &status.data.passes)?;
    }
    background_work(out, status)?;
    // `space` says which failures new objects survive. Show it only if the stored objects survive
    // as many, because it would otherwise overstate their safety.
    if let Some(space) = &status.space
        && summary.code == HealthCode::Safe
        && status.data.disks_may_fail >= Some(space.disks_may_fail)
        && (space.domains_may_fail == 0
            || status
                .losses
                .iter()
                .all(|loss| loss.failure_forecast.has_all_data))
    {
        let redundancy = OneLine(&space.redundancy);
        writeln!(
            out,
            "layout    new large objects are stored as {redundancy}, which means:"
        )?;
        crate::output::protection(out, "", space)?;
    }
    servers::sole_version(out, &status.servers)?;
    if let Some(roots) = keys.and_then(crate::identities::kms::about_roots) {
        writeln!(out, "keys      {roots}")?;
    }
    // The readers that are furthest behind come first.
    for reader in status.readers.iter().take(SHOWN_READERS) {
        writeln!(out, "{}", crate::history::describe(reader))?;
    }
    if status.readers.len() > SHOWN_READERS {
        let rest = "`kvfs bucket history BUCKET` lists further targets and mirrors";
        writeln!(out, "          {rest}")?;
    }

    if status.servers.len() > 1 {
        writeln!(out)?;
        servers::table(out, &status.servers)?;
    }
    writeln!(out)?;
    if status.servers.is_empty() {
        node_table(out, &status.nodes)
    } else {
        let mut disks = Vec::from_iter(&status.nodes);
        disks.sort_by(|one, other| one.disk.cmp(&other.disk));
        servers::disk_table(out, &disks)
    }
}

/// Writes how much is stored, and when it was last checked.
fn contents(out: &mut dyn Write, report: &DataReport) -> io::Result<()> {
    let chunks = counted(report.chunks + report.stripes, "chunk");
    match report.stripes {
        0 => writeln!(out, "stored    {chunks}")?,
        stripes => writeln!(out, "stored    {chunks}, {stripes} of them erasure-coded")?,
    }
    if report.unconverted > 0 {
        let bytes = human(report.unconverted_bytes);
        writeln!(
            out,
            "convert   {bytes} are stored as full copies until enough disks are up and have room \
             for erasure coding"
        )?;
    }

    let checked = match report.inventory_age_seconds {
        Some(seconds) => format!(
            "the disks were compared with the metadata {} ago",
            span(seconds)
        ),
        None => "the disks have not been compared with the metadata yet".into(),
    };
    let verified = match report.verified_percent {
        0 => "the scrub has not verified any contents yet".to_string(),
        percent => format!("the scrub has verified {percent} % of the contents"),
    };
    writeln!(out, "checked   {checked}; {verified}")
}

/// Writes a line for each background pass. If there are many passes of one kind, it shows only the
/// pass that ends last.
fn passes(out: &mut dyn Write, all: &[Pass]) -> io::Result<()> {
    for group in all.chunk_by(|a, b| a.kind == b.kind) {
        let slowest = group
            .iter()
            .max_by_key(|pass| pass.seconds_left.unwrap_or(u64::MAX));
        if let Some(slowest) = slowest.filter(|_| group.len() > SHOWN_PASSES) {
            writeln!(
                out,
                "{} (the slowest of {})",
                pass_line(slowest),
                group.len()
            )?;
        } else {
            for pass in group {
                writeln!(out, "{}", pass_line(pass))?;
            }
        }
    }
    Ok(())
}

fn pass_line(pass: &Pass) -> String {
    let label = match pass.kind {
        PassKind::Listing => "listing files",
        PassKind::InventoryCheck => "comparing files with the metadata",
        PassKind::Lengths => "checking file lengths",
        PassKind::Scrub => "verifying all files",
        PassKind::Placement => "checking the placement of chunks",
        PassKind::Hash => "verifying the metadata",
        PassKind::Backup => "backing up the metadata",
        PassKind::RestoreTest => "testing a restore of the metadata",
        PassKind::Transfer => "receiving the metadata",
        PassKind::Unknown => "other background work",
    };
    let place = match pass.subject.as_str() {
        "" => String::new(),
        subject => format!(" on {}", OneLine(subject)),
    };
    let left = pass
        .seconds_left
        .map_or(String::new(), |left| format!(", about {} left", span(left)));
    format!("running   {label}{place}: {} %{left}", pass.percent)
}

fn background_work(out: &mut dyn Write, status: &ClusterStatus) -> io::Result<()> {
    if let Some(seconds) = status.data.created_again_seconds {
        writeln!(
            out,
            "rebuild   in {}, kvfs stops waiting for the disks that are down",
            span(seconds)
        )?;
    }
    if let Some(problem) = &status.repair.last_error {
        lines(
            out,
            "problem",
            [format!("last problem of a repair: {problem}")],
        )?;
    }
    if let Some(log_replicas) = status
        .log_replicas
        .as_ref()
        .filter(|log_replicas| !log_replicas.disks.is_empty())
    {
        let disks = log_replicas.disks.join(" and ");
        lines(
            out,
            "log",
            [format!(
                "the newest changes of the metadata are also on {disks}"
            )],
        )?;
    }

    let mut deleting = Vec::new();
    if let Some(reason) = &status.hold_deletes {
        let mut codes = status.warnings.iter().map(|warning| warning.code);
        let needs_data_restore = codes.any(|code| code == WarningCode::DataRestoreNeeded);
        let after_restore = status.hold().filter(|_| !needs_data_restore);
        let reason = after_restore.map_or_else(
            || reason.clone(),
            |hold| domain::sentences::hold_sentence_after_data_restore(&hold),
        );
        deleting.push(format!("deletes are ON HOLD: {reason}"));
    }
    if status.trash + status.garbage > 0 {
        deleting.push(format!(
            "the space of {} and {} has yet to be freed",
            counted(status.trash, "removed object"),
            counted(status.garbage, "unused chunk")
        ));
    }
    if let Some(note) = &status.gc.note {
        deleting.push(format!("garbage collection: {note}"));
    }
    lines(out, "deleting", deleting)
}

pub(crate) fn node_table(out: &mut dyn Write, nodes: &[NodeInfo]) -> io::Result<()> {
    let columns = [
        Left("NODE"),
        Left("ADDRESS"),
        Left("STATE"),
        Left("HEALTH"),
        Right("CHUNKS"),
        Right("FREE"),
        Right("SIZE"),
        Left("CLASS"),
        Left("DOMAIN"),
        Right("WEIGHT"),
        Left("DISK"),
    ];
    // Leave out the last column if no node has a mount point, which only the nodes of `kvfs server`
    // report.
    let shown = columns.len() - usize::from(nodes.iter().all(|node| node.disk.is_none()));
    let mut table = Table::new(&columns[..shown]);
    let size = |bytes: Option<u64>| bytes.map_or("?".to_string(), human);
    for node in nodes {
        let state = format!("{:?}", node.state);
        let health = format!("{:?}", node.health);
        let chunks = node
            .chunks
            .map_or("?".to_string(), |chunks| chunks.to_string());
        let health = if node.lost {
            "Lost".to_string()
        } else {
            health
        };

        let cells: &[&dyn Display] = &[
            &node.id,
            &node.addr,
            &state,
            &health,
            &chunks,
            &size(node.free_bytes),
            &size(node.total_bytes),
            &or_dash(&node.class),
            &or_dash(&node.domain),
            &node.weight,
            &servers::disk_name(node),
        ];
        table.row(&cells[..shown]);
        if let Some(problem) = &node.problem {
            table.note(problem);
        }
    }
    table.write(out)
}

pub(crate) fn or_dash(label: &str) -> &str {
    if label.is_empty() { "-" } else { label }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(report: DataReport) -> String {
        let mut out = Vec::new();
        data(&mut out, &report).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn the_check_fails_during_a_move_with_any_number_of_disks() {
        for state in [DataState::Checking, DataState::Reduced] {
            let error = require_safe(state, HealthCode::Moving).unwrap_err();
            assert_eq!(crate::errors::exit_code(&error), 12);
            assert!(error.to_string().contains("only at the source"), "{error}");
        }
    }

    #[test]
    fn many_passes_of_a_kind_share_a_line() {
        let pass = |kind, subject: &str, seconds_left| Pass {
            kind,
            subject: subject.into(),
            percent: 7,
            seconds_left,
        };
        let disks = [("a", 5), ("b", 43), ("c", 9), ("d", 1)];
        let mut all = disks
            .map(|(disk, left)| pass(PassKind::Listing, disk, Some(left)))
            .to_vec();
        all.push(pass(PassKind::Backup, "", None));
        let mut out = Vec::new();
        passes(&mut out, &all).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "running   listing files on b: 7 %, about 43 s left (the slowest of 4)\n\
             running   backing up the metadata: 7 %\n"
        );
    }

    #[test]
    fn first_line_says_whether_data_is_safe() {
        let safe = DataReport {
            state: DataState::Safe,
            disks_may_fail: Some(2),
            chunks: 48_310,
            stripes: 212,
            inventory_age_seconds: Some(720),
            verified_percent: 61,
            rate: 1,
            ..DataReport::default()
        };
        assert_eq!(
            shown(safe.clone()),
            "data      safe: all objects are complete; any 2 data disks may fail\n\
             stored    48522 chunks, 212 of them erasure-coded\n\
             checked   the disks were compared with the metadata 12 min ago; the scrub has \
             verified 61 % of the contents\n"
        );

        let reduced = DataReport {
            state: DataState::Reduced,
            reasons: vec!["the next disk failure can destroy 3 chunks".into()],
            disks_may_fail: Some(0),
            critical: 3,
            copy_bytes: 9 << 30,
            bytes_per_second: 212 << 20,
            seconds_left: Some(43),
            ..safe
        };
        assert_eq!(
            shown(reduced).lines().take(4).collect::<Vec<_>>(),
            [
                "data      reduced: everything can be read; no disk may fail",
                "          the next disk failure can destroy 3 chunks",
                "repair    9.00 GiB to copy, in order to restore the redundancy; about 43 s left \
                 at 212 MiB/s",
                "stored    48522 chunks, 212 of them erasure-coded",
            ]
        );
    }
}
