//! Warns before the metadata outgrows this server's SSD, or the in-memory chunk indexes of its
//! disks outgrow its RAM.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use admin_api::status::warning::{Step, Warning, WarningCode};
use anyhow::{Context, Result};
use domain::sizing::{Resources, Rows, Shortfall};
use meta::{Table, Tables, query};
use platform::disk::Space;

use crate::identity::inspection;
use crate::start::state::State;

/// Interval between forecasts. Disks take weeks to fill, but an operator who has freed space wants
/// to see the result soon.
const LOOK_EVERY: Duration = Duration::from_secs(60);

/// Keeps the warnings up to date, until it is dropped.
pub async fn follow(state: Arc<State>) {
    loop {
        match shortfall(&state).await {
            Ok(found) => *state.warnings.growth.lock() = warnings(&state.name, found),
            Err(error) => tracing::debug!("the growth was not estimated, will retry: {error:#}"),
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn shortfall(state: &State) -> Result<Shortfall> {
    let Some((rows, mut server)) = count(state)? else {
        return Ok(Shortfall::default());
    };
    let mut free = BTreeMap::new();
    for mount in crate::disks::mounts::current(state) {
        if mount.condition == admin_api::endpoints::responses::DiskCondition::Good {
            let space = space(state, Path::new(&mount.path)).await?;
            free.insert(space.device, space.free);
        }
    }
    let ssd = space(state, &state.data_dir.path).await?;
    server.free_bytes = free.values().sum();
    server.free_ssd_bytes = (!free.contains_key(&ssd.device)).then_some(ssd.free);
    server.memory_bytes = state.settings.memory_bytes;
    Ok(rows.shortfall(&server))
}

/// Reads the row counts of the tables, and the usage of this server's disks. Returns `None` if the
/// store is too small for a forecast.
fn count(state: &State) -> Result<Option<(Rows, Resources)>> {
    let own = state
        .leader
        .local_coordinator()
        .context("the metadata is not open")?;
    let tables = own.group().stale_read()?;
    let rows = Rows {
        objects: tables.count(Table::Objects)? + tables.count(Table::History)?,
        chunks: tables.count(Table::Chunks)?,
        stripes: tables.count(Table::Stripes)?,
        shards: tables.count(Table::Shards)?,
    };
    if !rows.allows_forecast() {
        return Ok(None);
    }
    let mut server = Resources::default();
    for (id, node) in query::nodes(&tables)? {
        if node.server() == Some(&state.name) {
            let held = query::files_on(&tables, id)?;
            server.files += held.files;
            server.stored_bytes += held.bytes;
        }
    }
    Ok(Some((rows, server)))
}

async fn space(state: &State, path: &Path) -> std::io::Result<Space> {
    inspection::on_disk(&state.machine, path, |mount| mount.disk.space(&mount.path)).await
}

fn warnings(name: &str, found: Shortfall) -> Vec<Warning> {
    let all = [
        (
            found.ssd_bytes,
            "the metadata will outgrow the data directory",
            "space",
        ),
        (
            found.memory_bytes,
            "the indexes of the disks will outgrow the memory",
            "memory",
        ),
    ];
    let short = all.into_iter().filter(|(bytes, ..)| *bytes > 0);
    short
        .map(|(bytes, problem, what)| {
            let text = format!("as the disks fill, {problem} of server {name}");
            let step = format!(
                "before that happens, give the server at least {} GiB more {what}",
                bytes.div_ceil(1 << 30)
            );
            Warning::new(WarningCode::NearLimit, name, text).then(Step::by_hand(step))
        })
        .collect()
}
