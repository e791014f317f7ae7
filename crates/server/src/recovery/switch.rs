//! Applies the plan of a restore. This server is the coordinator of the two-phase commit that
//! [`membership::restore_rules`] describes.
//!
//! | A crash | Leaves |
//! |---|---|
//! | before the rename to `meta.next` | the old state, which the stopped servers serve again |
//! | after it | the restored state, which the next start installs and the stopped servers join |

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ::recovery::{Progress, lost_keys, restore_record};
use admin_api::AdminError::Unavailable;
use admin_api::recovery::restore::RestoreRecord;
use anyhow::{Result, bail, ensure};
use consensus::snapshot::Summary;
use domain::backup::Succession;
use domain::hold::{Hold, HoldCause};
use domain::member::server_address;
use futures_util::future::join_all;
use membership::generations::Promise;
use membership::gossip;
use meta::{Tables, TablesMut};
use tokio::time::{Instant, timeout};

use crate::peers::calls::{self, Request};
use crate::peers::network::Network;
use crate::recovery::carry_over::carry_over;
use crate::recovery::phases::PhaseProgress;
use crate::recovery::{RecoveryHost, next_metadata, promise, situation, start_time};

/// Time in which all other servers must stop. It allows for their running requests to end, and for
/// the checks of a start.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);

/// A plan that may be applied.
#[derive(Clone)]
pub struct GenerationSwitch {
    /// The id of the job.
    pub job: String,
    /// The uploaded metadata.
    pub file: PathBuf,
    /// The directory in which the new metadata is written.
    pub scratch: PathBuf,
    /// Whether the restored store continues with the disks of the restore point.
    pub reuses_original_disks: bool,
    /// The form of the cluster secret that this server must use from its next start on, if the
    /// restore decides that.
    pub secret_fingerprint: Option<String>,
    pub record: RestoreRecord,
}

/// Tells the other servers through gossip which job may still commit. Call this with the job before
/// [`GenerationSwitch::run`], and with `None` only after that has failed.
pub fn announce_switching_job(network: &Network, job: Option<&str>) {
    network.gossiper.report.lock().switching = job.map(String::from);
}

impl GenerationSwitch {
    /// Switches all servers to the restored metadata, and restarts this one. After an error, the
    /// restore has not committed.
    pub async fn run(&self, host: &Arc<RecoveryHost>, phases: &Arc<PhaseProgress>) -> Result<()> {
        let promise = Promise {
            server: host.identity.name.clone(),
            job: self.job.clone(),
            replaced: host.network.gossiper.lineage().generation,
            generation: self.stage(host, phases).await?,
        };
        platform::invariant!(
            promise.blocks_serving(promise.replaced),
            "a restore must begin a later generation than the one that it replaces"
        )?;
        promise::save_cluster_addresses(&host.identity, &host.network)?;
        phases.set_progress("stopping the other servers", 0, 0);
        self.stop_others(&host.network, &promise, phases).await?;
        ensure!(
            !host.process.restart.is_cancelled(),
            Unavailable("this server is restarting".into())
        );

        // The other servers have recorded no form yet, so they follow the one that this server
        // proves after its restart.
        if let Some(form) = &self.secret_fingerprint {
            host.identity.change_server_file(|server_file| {
                server_file.secret_fingerprint = Some(form.clone())
            })?;
        }

        tracing::warn!(record = ?self.record,
            "this server restarts to continue with the restored metadata");
        phases.set_progress("restarting", 0, 0);
        // A failure can leave the directory renamed, so it does not prove that nothing has changed.
        // Restart in either case, and let the next start find out.
        if let Err(error) = next_metadata::prepare(&host.identity.data_dir, Some(&self.meta_dir()))
        {
            tracing::error!("the restored metadata may not have been installed: {error:#}");
        }
        host.process.restart.cancel();
        Ok(())
    }

    /// Writes the new metadata into the scratch directory, and returns its generation.
    async fn stage(&self, host: &Arc<RecoveryHost>, phases: &Arc<PhaseProgress>) -> Result<u64> {
        let params = consensus::RestoreParams {
            backup_path: self.file.clone(),
            force: false,
            now_ms: start_time::of_new_generation(&host.platform, &host.network, 0),
            own_address: Some(server_address(&host.identity.name)),
        };
        let settings = consensus::Settings {
            dir: self.meta_dir(),
            change_log: None,
            ..host.process.coordinator_config()?.group.clone()
        };

        phases.set_progress("writing the metadata", 0, 0);
        let disk = host.identity.data_dir.disk.clone();
        let switch = self.clone();
        let host = host.clone();
        let phases = phases.clone();
        let restore = move || {
            let prepare_tables = |summary: &Summary, tables: &mut dyn TablesMut| {
                let changed = switch.prepare_tables(&host, summary, tables, &phases);
                changed.map_err(|error| io::Error::other(format!("{error:#}")))
            };
            let restored = consensus::restore_and_edit(
                &settings,
                &host.platform.disk,
                &params,
                prepare_tables,
            );
            Ok(restored)
        };
        let restored = platform::disk::run(&*disk, restore).await??;
        Ok(restored.new_generation.cluster.generation)
    }

    /// Prepares the tables of the restore point, and returns the reason for their hold on deletes.
    fn prepare_tables(
        &self,
        host: &RecoveryHost,
        summary: &Summary,
        tables: &mut dyn TablesMut,
        phases: &PhaseProgress,
    ) -> Result<Hold> {
        let now_ms = host.platform.clock.wall_ms();
        let point = &self.record.point;
        let facts = meta::offsite::RestoreFacts {
            point_ms: point.time_ms,
            is_newest: point.is_newest,
            is_in_place: self.record.is_rollback,
            reuses_original_disks: self.reuses_original_disks,
        };
        let index_and_time = (summary.header.index(), now_ms);
        let progress =
            |done| phases.set_detail(&format!("giving up the old disks in {done} records"));
        meta::offsite::prepare_data_restore(tables, index_and_time, facts, &progress)?;
        lost_keys::retire(
            tables,
            &host.identity.keys.sealer(),
            &*host.platform.entropy,
        )?;

        if self.record.is_rollback {
            let current = situation::own_tables(&host.process);
            ensure!(
                current.is_some() || !host.network.gossiper.lineage().has_metadata,
                "the current metadata cannot be read at the moment; run the command again"
            );
            let current = current.as_ref().map(|tables| tables as &dyn Tables);
            carry_over(host, current, tables)?;
        }
        if !self.reuses_original_disks {
            // The servers of the restore point may still exist. This record tells them to ignore
            // the restored store. It comes last, because it must replace any other succession.
            let replaced_generation = summary.header.generation;
            meta::add_succession(tables, replaced_generation, Succession::ON_NEW_MACHINES)?;
        }
        restore_record::write(tables, &self.record, now_ms)?;
        let point_ms = point.time_ms;
        Ok(Hold::new(HoldCause::ClusterRestore { point_ms }, now_ms))
    }

    /// Waits until all other servers of the plan report that they have stopped for `promise`.
    async fn stop_others(
        &self,
        network: &Network,
        promise: &Promise,
        phases: &PhaseProgress,
    ) -> Result<()> {
        let deadline = Instant::now() + STOP_TIMEOUT;
        let mut last_error_suffix = String::new();
        loop {
            let reports = network.reports();
            let planned_servers = &self.record.servers;
            if let Some(name) = reports.keys().find(|name| !planned_servers.contains(name)) {
                bail!(Unavailable(format!(
                    "the plan does not name {name}, which responds now"
                )));
            }
            let has_stopped = |name: &str| {
                let report = reports.get(name);
                report.is_some_and(|report| report.stopped_for.as_ref() == Some(promise))
            };
            let mut still_serving = Vec::from_iter(planned_servers.iter().map(String::as_str));
            still_serving.retain(|name| *name != network.name && !has_stopped(name));
            if still_serving.is_empty() {
                return Ok(());
            }
            let names = still_serving.join(", ");
            ensure!(
                Instant::now() < deadline,
                Unavailable(format!(
                    "{names} did not stop within {STOP_TIMEOUT:?}{last_error_suffix}"
                ))
            );
            phases.set_detail(&format!("waiting for {names}"));

            // A call fails while its server restarts, so only the gossip counts.
            let mut requests = Vec::new();
            for name in still_serving {
                let call = calls::send::<()>(network, name, Request::Promise(promise.clone()));
                requests.push(timeout(calls::SHORT_TIMEOUT, call));
            }
            for response in join_all(requests).await {
                if let Ok(Err(error)) = response {
                    last_error_suffix = format!(" ({error:#})");
                }
            }
            network.membership_changed.notify_one();
            tokio::time::sleep(gossip::EVERY / 4).await;
        }
    }

    fn meta_dir(&self) -> PathBuf {
        self.scratch.join("meta")
    }
}
