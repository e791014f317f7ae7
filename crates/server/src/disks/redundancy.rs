//! Shows and changes the [redundancy of the store](domain::redundancy).

use std::time::Duration;

use admin_api::AdminError;
use admin_api::status::servers::{NewRedundancy, RedundancyReport};
use anyhow::{Context, Result};
use domain::Scheme;
use domain::redundancy::StoreRedundancy;
use membership::rows::{InterimRedundancy, Redundancy};

use crate::peers::leader::ToLeader;
use crate::peers::rows::Row;
use crate::process::Process;

/// Time that a report waits for the newest setting to reach this server. The leader publishes the
/// setting after each probe of the disks, and this time covers two probe intervals.
const VIEW_WITHIN: Duration = Duration::from_secs(2);

type Outcome = Result<RedundancyReport, AdminError>;

/// Returns the setting, and its effect on this server.
pub async fn show(process: &Process, leader: &ToLeader) -> Outcome {
    report(process, leader).await.map_err(unavailable)
}

/// Changes the setting.
pub async fn set(process: &Process, leader: &ToLeader, new: NewRedundancy) -> Outcome {
    let setting = new.setting.parse::<StoreRedundancy>();
    let setting = setting.map_err(|why| AdminError::Invalid(format!("setting: {why}")))?;
    // Record the usual setting before it is replaced, and clear the record only after the lasting
    // setting is stored. A failure between the two writes then does not lose the usual setting.
    if new.is_interim {
        let usual = usual_setting(leader).await.map_err(unavailable)?;
        let record = InterimRedundancy::new(&setting.to_string(), &usual);
        write_interim(leader, record).await.map_err(unavailable)?;
    }

    let mut row = Row::read(leader, Redundancy::path())
        .await
        .map_err(unavailable)?;
    if row.value.setting() != setting.to_string() {
        row.value = Redundancy::new(setting);
        row.write(leader).await.map_err(unavailable)?;
        tracing::info!(%setting, "changed the redundancy of the store");
    }
    if !new.is_interim {
        let cleared = InterimRedundancy::default();
        write_interim(leader, cleared).await.map_err(unavailable)?;
    }
    report(process, leader).await.map_err(unavailable)
}

/// Returns the erasure coding scheme with this number of shards that the store may have chosen
/// earlier, and that existing stripes would then use. Returns `None` if there is no such scheme,
/// and also after an error, which must not make `kvfs status` fail.
pub fn stored_scheme(leader: &ToLeader, shards: usize) -> Option<Scheme> {
    let tables = leader.local_coordinator()?.group().stale_read().ok()?;
    let setting = meta::query::store_redundancy(&tables).ok()??;
    setting.scheme_of_width(shards)
}

/// Returns the current setting or, if that is an interim one, the setting for which it stands in.
async fn usual_setting(leader: &ToLeader) -> Result<String> {
    let current = Row::read(leader, Redundancy::path()).await?.value;
    let interim = Row::read(leader, InterimRedundancy::path()).await?.value;
    Ok(interim.usual(&current).unwrap_or_else(|| current.setting()))
}

async fn write_interim(leader: &ToLeader, record: InterimRedundancy) -> Result<()> {
    let mut row = Row::read(leader, InterimRedundancy::path()).await?;
    if row.value != record {
        row.value = record;
        row.write(leader).await?;
    }
    Ok(())
}

async fn report(process: &Process, leader: &ToLeader) -> Result<RedundancyReport> {
    let row = Row::read(leader, Redundancy::path()).await?;
    let interim = Row::read(leader, InterimRedundancy::path()).await?;
    let objects = process.objects.get().context("the server is starting")?;
    let mut views = objects.views();
    let current = views.wait_for(|view| view.keys_revision >= row.revision);
    // A timeout is harmless: the report then shows the old scheme, which puts still use.
    tokio::time::timeout(VIEW_WITHIN, current).await.ok();

    let policy = objects.default_policy()?;
    Ok(RedundancyReport {
        setting: row.value.setting(),
        ec: policy.scheme.map(|scheme| scheme.to_string()),
        copies: policy.scheme.map_or(policy.copies, Scheme::small_copies),
        is_overridden: policy.scheme != objects.view().store_scheme(),
        usual_setting: interim.value.usual(&row.value),
    })
}

fn unavailable(error: anyhow::Error) -> AdminError {
    AdminError::Unavailable(format!("{error:#}"))
}
