//! The lines about servers and disks in `kvfs status`, and the status of a server without a leader.

use std::io::{self, Write};

use admin_api::AdminError;
use admin_api::endpoints::LOCAL_STATUS;
use admin_api::status::NodeInfo;
use admin_api::status::servers::{Loss, ServerRole, ServerState};
use anyhow::Result;
use domain::registry::NodeState;

use crate::output::Column::{Left, Right};
use crate::output::terminal::OneLine;
use crate::output::{Table, human};
use crate::session::Session;

/// Returns the leader's `response`. If no leader is available, prints the local status of the
/// contacted server, and fails.
pub(super) async fn or_local_status<T>(
    session: &mut Session<'_>,
    response: Result<T, AdminError>,
) -> Result<T> {
    if let Err(AdminError::Unavailable(_)) = &response
        && let Ok(local) = session.admin()?.fetch(&LOCAL_STATUS).await
        && let Some(summary) = health::describe_local(&local)
    {
        session.show(&local, |out, local| {
            super::health::summary(out, &summary, None)?;
            writeln!(out)?;
            table(out, &local.servers)
        })?;
        return Err(AdminError::Unavailable(format!(
            "the store is not available on {}",
            local.server
        ))
        .into());
    }
    Ok(response?)
}

/// Writes the version of a server that runs alone. A cluster has its versions in [`table`].
pub(super) fn sole_version(out: &mut dyn Write, servers: &[ServerState]) -> io::Result<()> {
    if let [server] = servers
        && let Some(version) = &server.version
    {
        writeln!(out, "version   {}", OneLine(version))?;
    }
    Ok(())
}

/// Writes a row for each server.
pub(super) fn table(out: &mut dyn Write, servers: &[ServerState]) -> io::Result<()> {
    let mut table = Table::new(&[
        Left("SERVER"),
        Left("ADDRESS"),
        Left("STATE"),
        Left("METADATA"),
        Left("VERSION"),
    ]);
    for server in servers {
        let role = match server.role {
            ServerRole::Leader => "leader",
            ServerRole::Voter => "voter",
            ServerRole::Learner => "learner",
            ServerRole::None => "-",
        };
        let state = if server.is_up { "up" } else { "down" };
        table.row(&[
            &server.name,
            &server.address.as_deref().unwrap_or("?"),
            &state,
            &role,
            &server.version.as_deref().unwrap_or("?"),
        ]);
        if let Some(reason) = &server.waits_for {
            table.note(format!("not ready: {reason}"));
        }
    }
    table.write(out)
}

/// Writes a row for each disk.
pub(super) fn disk_table(out: &mut dyn Write, disks: &[&NodeInfo]) -> io::Result<()> {
    disk_rows(out, disks, false)
}

/// Writes a row for each disk, with the labels that `kvfs disk relabel` changes.
pub(super) fn labelled_disk_table(out: &mut dyn Write, disks: &[&NodeInfo]) -> io::Result<()> {
    disk_rows(out, disks, true)
}

fn disk_rows(out: &mut dyn Write, disks: &[&NodeInfo], has_labels: bool) -> io::Result<()> {
    let mut columns = vec![
        Left("DISK"),
        Left("STATE"),
        Left("HEALTH"),
        Right("STORED"),
        Right("FREE"),
        Right("SIZE"),
    ];
    if has_labels {
        columns.extend([Left("DOMAIN"), Left("CLASS"), Right("WEIGHT")]);
    }
    let own_columns = columns.len();
    let other_bytes = |disk: &NodeInfo| disk.other_bytes(disks.iter().copied());
    let is_shared = disks.iter().any(|disk| other_bytes(disk).is_some());
    if is_shared {
        columns.push(Right("OTHER FILES"));
    }
    let mut table = Table::new(&columns);
    let label = |text: &str| if text.is_empty() { "-" } else { text }.to_string();
    let size = |bytes: Option<u64>| bytes.map_or("?".into(), human);
    for disk in disks {
        let health = if disk.lost {
            "Lost".into()
        } else {
            format!("{:?}", disk.health)
        };
        let mut cells: Vec<String> = vec![
            disk_name(disk).into(),
            if disk.state == NodeState::In {
                "used"
            } else {
                "draining"
            }
            .into(),
            health.to_lowercase(),
            human(
                disk.copy_bytes
                    .saturating_sub(disk.missing_bytes.unwrap_or(0)),
            ),
            size(disk.free_bytes),
            size(disk.total_bytes),
            label(&disk.domain),
            label(&disk.class),
            disk.weight.to_string(),
        ];
        cells.truncate(own_columns);
        if is_shared {
            cells.push(other_bytes(disk).map_or("-".into(), human));
        }
        table.row_of(&cells[..]);
        if let Some(problem) = &disk.problem {
            table.note(problem);
        }
    }
    table.write(out)
}

pub(super) fn loss_name(loss: &Loss) -> String {
    format!(
        "{}{}",
        if loss.is_domain { "domain " } else { "" },
        loss.name
    )
}

pub(super) fn disk_name(node: &NodeInfo) -> &str {
    node.display_name()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_other_files_only_on_a_shared_drive() {
        let text = |free_bytes: u64| {
            let disk: NodeInfo = serde_json::from_value(serde_json::json!({
                "id": 1, "name": "a", "addr": "a", "state": NodeState::In, "health": "Up",
                "class": "", "domain": "", "weight": 1, "lost": false, "pool": 1, "room_bytes": 0,
                "copy_bytes": 100, "total_bytes": 1000, "free_bytes": free_bytes,
            }))
            .unwrap();
            let mut out = Vec::new();
            disk_table(&mut out, &[&disk]).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert!(!text(850).contains("OTHER FILES"));
        let shared = text(200);
        assert!(shared.contains("OTHER FILES"), "{shared}");
        assert!(shared.trim_end().ends_with("700 B"), "{shared}");
    }

    #[test]
    fn shows_the_version_of_each_server() {
        let servers = [Some("0.9.0 (level 20)"), None].map(|version| ServerState {
            version: version.map(String::from),
            ..ServerState::default()
        });

        let mut out = Vec::new();
        sole_version(&mut out, &servers[..1]).unwrap();
        assert_eq!(out, b"version   0.9.0 (level 20)\n");

        out.clear();
        sole_version(&mut out, &servers).unwrap();
        table(&mut out, &servers).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert_eq!(text.lines().count(), 3, "{text}");
        for (line, end) in text.lines().zip(["VERSION", "0.9.0 (level 20)", "?"]) {
            assert!(line.trim_end().ends_with(end), "{text}");
        }
    }
}
