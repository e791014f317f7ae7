//! Warns before the metadata outgrows this server's SSD, or the in-memory chunk indexes of its
//! disks outgrow its RAM.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use domain::sizing::{Resources, Rows, Shortfall};
use health::{Problem, Resource};
use meta::{Table, Tables, query};
use platform::disk::Space;

use crate::config::ClusterConfig;
use crate::disks::LocalDisks;
use crate::identity::{ServerIdentity, inspection};
use crate::peers::leader::ToLeader;
use crate::process::environment::Platform;
use crate::process::warnings::Warnings;

/// Interval between forecasts. Disks take weeks to fill, but an operator who has freed space wants
/// to see the result soon.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Estimates what this server will need when its disks are full.
pub struct GrowthForecast {
    pub settings: Arc<ClusterConfig>,
    pub machine: Platform,
    pub identity: Arc<ServerIdentity>,
    pub leader: ToLeader,
    pub warnings: Arc<Warnings>,
    pub local_disks: Arc<LocalDisks>,
}

/// Keeps the warnings up to date, until it is dropped.
pub async fn follow(growth: Arc<GrowthForecast>) {
    loop {
        match shortfall(&growth).await {
            Ok(found) => *growth.warnings.growth.lock() = problems(&growth.identity.name, found),
            Err(error) => tracing::debug!("the growth was not estimated, will retry: {error:#}"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn shortfall(growth: &GrowthForecast) -> Result<Shortfall> {
    let Some((rows, mut server)) = count(&growth.identity, &growth.leader)? else {
        return Ok(Shortfall::default());
    };
    let mut free = BTreeMap::new();
    for mount in crate::disks::mounts::current(&growth.local_disks) {
        if mount.condition == admin_api::endpoints::responses::DiskCondition::Good {
            let space = space(&growth.machine, Path::new(&mount.path)).await?;
            free.insert(space.device, space.free);
        }
    }
    let ssd = space(&growth.machine, &growth.identity.data_dir.path).await?;
    server.free_bytes = free.values().sum();
    server.free_ssd_bytes = (!free.contains_key(&ssd.device)).then_some(ssd.free);
    server.memory_bytes = growth.settings.memory_bytes;
    Ok(rows.shortfall(&server))
}

/// Reads the row counts of the tables, and the usage of this server's disks. Returns `None` if the
/// store is too small for a forecast.
fn count(identity: &ServerIdentity, leader: &ToLeader) -> Result<Option<(Rows, Resources)>> {
    let own = leader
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
        if node.server() == Some(&identity.name) {
            let held = query::files_on(&tables, id)?;
            server.files += held.files;
            server.stored_bytes += held.bytes;
        }
    }
    Ok(Some((rows, server)))
}

async fn space(machine: &Platform, path: &Path) -> std::io::Result<Space> {
    inspection::on_disk(machine, path, |mount| mount.disk.space(&mount.path)).await
}

fn problems(name: &str, found: Shortfall) -> Vec<Problem> {
    let all = [
        (Resource::DataDirectory, found.ssd_bytes),
        (Resource::Memory, found.memory_bytes),
    ];
    let short = all.into_iter().filter(|(_, bytes)| *bytes > 0);
    let problems = short.map(|(resource, bytes)| Problem::WillOutgrow {
        server: name.into(),
        resource,
        bytes,
    });
    problems.collect()
}
