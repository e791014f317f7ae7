//! `kvfs status`.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, Write};

use anyhow::Result;
use api::admin::{ClusterStatus, NodeInfo};
use api::endpoints::{META_INFO, STATUS};
use api::pass::{Pass, PassKind};
use api::repair::{DataReport, DataState};
use api::servers::{ServerRole, ServerState};
use api::tail::TailState;
use api::verdict::{Verdict, VerdictCode};
use api::warning::WarningCode;
use clap::Args;
use domain::capacity::device_of;
use domain::record::Paused;
use domain::view::Health;

use super::servers;
use crate::errors::NotSafe;
use crate::output::Column::{Left, Right};
use crate::output::terminal::OneLine;
use crate::output::{Table, human, span};
use crate::session::Session;

/// Maximum number of targets and mirrors in the text.
const SHOWN_READERS: usize = 10;

/// Maximum number of targets and mirrors that the leader reports.
const LISTED_READERS: usize = 100;

/// Maximum number of disks that the first lines name.
const SHOWN_DISKS: usize = 3;

/// Maximum number of lines for the passes of one kind.
const SHOWN_PASSES: usize = 3;

/// Show whether the data is safe, and the state of the cluster.
#[derive(Args)]
#[command(after_help = "\
The first line answers the question \"is my data safe?\":
  safe        every chunk has all its copies, and all disks were compared with the metadata
  reduced     everything can be read, but copies are missing
  unprotected the store has one disk, so each chunk has one copy; --check calls this reduced
  unreadable  some objects cannot be read right now
  checking    nothing is known to be missing, but not everything was compared yet
  unavailable the server reaches no leader, and shows what it knows; the exit code is 5

With --check, the exit code says the same: 0 safe, 10 reduced, 11 unreadable, 12 checking.
Lines with \"warning\" need attention, even if the data is safe.
To verify all files on all disks now, run `kvfs repair check`.")]
pub struct Status {
    /// Exit with a code that says whether the data is safe.
    #[arg(long)]
    check: bool,
    /// Let --check exit with 0 in this state too.
    #[arg(long, requires = "check", value_name = "STATE", value_parser = ["unprotected"])]
    accept: Option<String>,
}

impl Status {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let status = session.admin()?.fetch(&STATUS).await;
        let mut status = servers::or_local_status(session, status).await?;
        let keys = crate::identities::kms::if_any(session).await;
        // A status that comes straight from a coordinator lacks them.
        if let Some(keys) = &keys {
            status.add_locked_keys(keys);
        }
        let unmirrored = without_mirror(session, &status).await;
        status.notes.extend(unmirrored);
        let verdict = status
            .verdict
            .get_or_insert_with(|| Verdict::of_data(&status.data))
            .clone();
        session.show(&status, |out, status| {
            summary(out, status, &verdict)?;
            writeln!(out)?;
            warnings(out, status, &verdict)?;
            if verdict.code != VerdictCode::Unprotected {
                details(out, &status.data)?;
            }
            // These lines describe objects that are where they should be.
            let mut codes = status.warnings.iter().map(|warning| warning.code);
            if let Some(space) = &status.space
                && !codes.any(|code| code == WarningCode::PoorSpread)
            {
                crate::output::protection(out, "layout", space)?;
            }
            servers::sole_version(out, &status.servers)?;
            metadata(out, status)?;
            if let Some(roots) = keys.as_ref().and_then(crate::identities::kms::about_roots) {
                writeln!(out, "keys      {roots}")?;
            }
            // The ones that are furthest behind come first.
            for reader in status.readers.iter().take(SHOWN_READERS) {
                writeln!(out, "{}", crate::history::describe(reader))?;
            }
            if status.readers.len() > SHOWN_READERS {
                let rest = "`kvfs bucket history BUCKET` lists further targets and mirrors";
                writeln!(out, "          {rest}")?;
            }
            for note in &status.notes {
                writeln!(out, "note      {}", OneLine(note))?;
            }
            if status.servers.len() > 1 {
                writeln!(out)?;
                servers::table(out, &status.servers)?;
            }
            writeln!(out)?;
            if status.servers.is_empty() {
                node_table(out, &status.nodes)
            } else {
                servers::disk_table(out, &Vec::from_iter(&status.nodes))
            }
        })?;
        let is_accepted = self.accept.as_deref() == Some(verdict.code.name());
        if self.check && status.data.state != DataState::Safe && !is_accepted {
            return Err(NotSafe(status.data.state).into());
        }
        Ok(())
    }
}

/// Writes whether the data is safe, and what is done about it.
pub(crate) fn data(out: &mut dyn Write, report: &DataReport) -> io::Result<()> {
    servers::headline(out, &Verdict::of_data(report))?;
    details(out, report)
}

/// Returns a note about the buckets without a mirror, if any bucket has one.
async fn without_mirror(session: &Session<'_>, status: &ClusterStatus) -> Option<String> {
    let mirrors = status
        .readers
        .iter()
        .filter(|reader| reader.kind == "mirror");
    let mirrored = BTreeSet::from_iter(mirrors.map(|mirror| &mirror.bucket)).len() as u64;
    if mirrored == 0 {
        return None;
    }
    // The rest of the status is useful without this note.
    let all = session
        .admin()
        .ok()?
        .fetch(&META_INFO)
        .await
        .ok()?
        .info
        .buckets;
    let others = all.saturating_sub(mirrored);
    let bound = if status.readers.len() < LISTED_READERS {
        ""
    } else {
        "up to "
    };
    (others > 0).then(|| format!("no mirror copies {bound}{others} of the {all} buckets"))
}

/// Writes the first lines: at most five, or six for two servers.
fn summary(out: &mut dyn Write, status: &ClusterStatus, verdict: &Verdict) -> io::Result<()> {
    servers::headline(out, verdict)?;
    if let Some(tails) = &status.tails {
        sole_voter(out, status, tails.state)?;
    }
    disks(out, &status.nodes)?;
    // The line about the metadata has said all about a single server.
    if status.servers.len() > usize::from(status.tails.is_some()) {
        servers::summary(out, &status.servers, &status.losses)?;
    }
    if let Some(space) = &status.space {
        crate::output::usable(out, "space", space)?;
    }
    servers::next(out, verdict)
}

/// Writes what stops a store with one voter, and what a recovery would lose.
fn sole_voter(out: &mut dyn Write, status: &ClusterStatus, tails: TailState) -> io::Result<()> {
    let leads = |server: &&ServerState| server.role == ServerRole::Leader;
    let needed = match status.servers.iter().find(leads) {
        Some(voter) if tails == TailState::OtherServer => format!("the server {}", voter.name),
        Some(voter) if status.servers.len() > 1 => format!("the data directory of {}", voter.name),
        _ => "its data directory".into(),
    };
    let loss = match tails {
        TailState::OtherServer | TailState::OtherDevice => {
            "with the cluster secret, a recovery loses no change"
        }
        TailState::OneDevice => "all disks are on the same device",
        _ if status.backup_age_seconds.is_none() => "there is no backup to recover from",
        TailState::Off | TailState::Lapsed => "a recovery loses the changes since the last backup",
    };
    writeln!(out, "metadata  the store stops without {needed}; {loss}")
}

fn disks(out: &mut dyn Write, nodes: &[NodeInfo]) -> io::Result<()> {
    let (up, down): (Vec<_>, Vec<_>) = nodes
        .iter()
        .partition(|node| node.health != Health::Down && !node.lost);
    write!(out, "disks     {} of {} up", up.len(), nodes.len())?;
    let devices = up
        .iter()
        .map(|node| node.pool.map(device_of).ok_or(node.id));
    let devices = BTreeSet::from_iter(devices).len();
    if devices < up.len() {
        write!(
            out,
            ", on only {}",
            count_of(devices as u64, "device", "devices")
        )?;
    }
    let names: Vec<_> = down
        .iter()
        .copied()
        .take(SHOWN_DISKS)
        .map(servers::disk_name)
        .collect();
    if !names.is_empty() {
        write!(out, "; down: {}", OneLine(names.join(", ")))?;
    }
    match down.len() - names.len() {
        0 => writeln!(out),
        more => writeln!(out, ", and {more} more"),
    }
}

/// Writes the warnings, without the step that the first lines have.
fn warnings(out: &mut dyn Write, status: &ClusterStatus, verdict: &Verdict) -> io::Result<()> {
    let next = verdict
        .next
        .as_ref()
        .map_or(String::new(), |step| format!(": {}", step.text));
    let is_down = |name| {
        status
            .servers
            .iter()
            .any(|server| server.name == name && !server.is_up)
    };
    for warning in &status.warnings {
        let is_implied = warning.code == WarningCode::CoordinatorDown
            && membership::names::server(&warning.subject).is_some_and(is_down);
        if !is_implied {
            let text = warning.text.strip_suffix(&next).unwrap_or(&warning.text);
            writeln!(out, "warning   {}", OneLine(text))?;
            if let Some((_, code)) = WarningCode::ALL
                .into_iter()
                .find(|entry| entry.0 == warning.code)
            {
                crate::output::manual::link(out, code)?;
            }
        }
    }
    Ok(())
}

fn details(out: &mut dyn Write, report: &DataReport) -> io::Result<()> {
    let chunks = count_of(report.chunks, "chunk", "chunks");
    match report.stripes {
        0 => writeln!(out, "stored    {chunks}")?,
        count => writeln!(
            out,
            "stored    {chunks} and {}",
            count_of(count, "stripe", "stripes")
        )?,
    }
    for reason in &report.reasons {
        writeln!(out, "          {reason}")?;
    }
    unreadable_objects(out, report)?;
    repairs(out, report)?;
    passes(out, &report.passes)?;

    let audited = match report.audit_age_seconds {
        Some(seconds) => format!("files compared {} ago", span(seconds)),
        None => "files not compared yet".into(),
    };
    let verified = match report.verified_percent {
        0 => "no bytes were read again yet".to_string(),
        percent => format!("{percent} % of all bytes read in the last pass"),
    };
    writeln!(out, "checked   {audited}, {verified}")
}

/// Writes a line for each pass. Of many with the same kind, it shows the one that ends last.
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
        PassKind::Audit => "comparing files with the metadata",
        PassKind::Lengths => "checking file lengths",
        PassKind::Scrub => "verifying all files",
        PassKind::Placement => "checking the placement of chunks",
        PassKind::Hash => "verifying the metadata",
        PassKind::Backup => "backing up the metadata",
        PassKind::Rehearsal => "rehearsing a restore",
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

fn count_of(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

fn unreadable_objects(out: &mut dyn Write, report: &DataReport) -> io::Result<()> {
    if report.unreadable == 0 {
        return Ok(());
    }
    let Some(objects) = report.unreadable_objects else {
        return writeln!(out, "          searching for the names of the objects");
    };
    let objects_are = count_of(objects, "object", "objects");
    writeln!(out, "          {objects_are} cannot be read:")?;
    let shown = report.unreadable_names.iter().take(10);
    shown
        .clone()
        .try_for_each(|name| writeln!(out, "            {}", OneLine(name)))?;
    let more = objects.saturating_sub(shown.count() as u64);
    if more > 0 {
        writeln!(out, "            and {more} more, see --output json")?;
    }
    Ok(())
}

fn repairs(out: &mut dyn Write, report: &DataReport) -> io::Result<()> {
    if report.unconverted > 0 {
        let bodies = count_of(report.unconverted, "object or part", "objects or parts");
        let bytes = human(report.unconverted_bytes);
        writeln!(
            out,
            "convert   {bytes} in {bodies} are copies until all shards can be written"
        )?;
    }
    if report.copy_bytes > 0 || report.misplaced > 0 {
        let left = match report.seconds_left {
            Some(seconds) => format!(
                ", {}/s, about {} left",
                human(report.bytes_per_second),
                span(seconds)
            ),
            None => String::new(),
        };
        let misplaced = match report.misplaced {
            0 => String::new(),
            count => format!(
                "; {} have surplus copies",
                count_of(count, "chunk must move or", "chunks must move or")
            ),
        };
        let begins = match report.moves_begin_seconds {
            Some(seconds) => format!("; this begins in {}", span(seconds)),
            None => String::new(),
        };
        let copy = human(report.copy_bytes);
        writeln!(out, "repair    {copy} to copy{left}{misplaced}{begins}")?;
    }
    if let Some(seconds) = report.created_again_seconds {
        writeln!(
            out,
            "          replicas on disks that do not respond are created again in {}",
            span(seconds)
        )?;
    }
    match report.paused {
        Paused::Nothing => {}
        Paused::Most => writeln!(
            out,
            "          paused, except for chunks with one copy left; continue with `kvfs repair \
            resume`"
        )?,
        Paused::All => writeln!(out, "          paused; continue with `kvfs repair resume`")?,
    }
    if report.rate == 0 {
        writeln!(out, "          repairs are switched off by the settings")?;
    }
    Ok(())
}

fn metadata(out: &mut dyn Write, status: &ClusterStatus) -> io::Result<()> {
    let backup = match status.backup_age_seconds {
        Some(seconds) => format!("the last backup is {} old", span(seconds)),
        None => "no backup is known".into(),
    };
    let voter = if status.servers.is_empty() {
        "coordinator"
    } else {
        "server"
    };
    match status.data.coordinators_may_fail {
        _ if let Some(tails) = &status.tails => match tails.disks.join(" and ").as_str() {
            "" => writeln!(out, "backup    {backup}")?,
            disks => writeln!(
                out,
                "backup    {backup}; later changes are on {}",
                OneLine(disks)
            )?,
        },
        None => writeln!(out, "metadata  {backup}")?,
        Some(0) => writeln!(out, "metadata  no {voter} that votes may fail; {backup}")?,
        Some(1) => writeln!(out, "metadata  1 {voter} may fail; {backup}")?,
        Some(count) => writeln!(out, "metadata  {count} {voter}s may fail; {backup}")?,
    }
    if let Some(seconds) = status.rehearsal_age_seconds {
        writeln!(
            out,
            "          a restore from the disks was rehearsed {} ago",
            span(seconds)
        )?;
    }
    for site in &status.offsite {
        let point = site
            .point_age_seconds
            .map_or("no complete point yet".into(), |age| {
                format!("the newest point is {} old", span(age))
            });
        let check = site
            .check_age_seconds
            .map_or("no check is known".into(), |age| {
                format!("checked {} ago", span(age))
            });
        writeln!(out, "offsite   {}: {point}; {check}", OneLine(&site.name))?;
    }
    if let Some(reason) = &status.outdated {
        writeln!(out, "          OUTDATED, changes are rejected: {reason}")?;
    }
    if let Some(reason) = &status.hold_deletes {
        writeln!(out, "          deletes are ON HOLD: {reason}")?;
    }
    if status.trash + status.garbage > 0 {
        writeln!(
            out,
            "deleting  {} removed objects, {} chunks that nothing refers to",
            status.trash, status.garbage
        )?;
    }
    if let Some(note) = &status.gc.note {
        writeln!(out, "          garbage collection: {note}")?;
    }
    if let Some(problem) = &status.repair.last_error {
        writeln!(out, "          last problem of a repair: {problem}")?;
    }
    Ok(())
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
    // Only servers have mount points.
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
            audit_age_seconds: Some(720),
            verified_percent: 61,
            rate: 1,
            ..DataReport::default()
        };
        assert_eq!(
            shown(safe.clone()),
            "data      safe: all objects are complete; any 2 data disks may fail\n\
             stored    48310 chunks and 212 stripes\n\
             checked   files compared 12 min ago, 61 % of all bytes read in the last pass\n"
        );

        let reduced = DataReport {
            state: DataState::Reduced,
            reasons: vec!["the next disk failure can destroy 3 chunks".into()],
            disks_may_fail: Some(0),
            copy_bytes: 9 << 30,
            bytes_per_second: 212 << 20,
            seconds_left: Some(43),
            ..safe
        };
        assert_eq!(
            shown(reduced).lines().take(4).collect::<Vec<_>>(),
            [
                "data      reduced: everything can be read; no disk may fail",
                "stored    48310 chunks and 212 stripes",
                "          the next disk failure can destroy 3 chunks",
                "repair    9.00 GiB to copy, 212 MiB/s, about 43 s left",
            ]
        );
    }
}
