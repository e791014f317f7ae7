//! A running server as the [`Host`] of a job. In a restore, this server is the coordinator of the
//! two-phase commit that [`crate::restore_rules`] describes.
//!
//! | A crash | Leaves |
//! |---|---|
//! | before the rename to `meta.next` | the old state, which the stopped servers serve again |
//! | after it | the new state, which the next start installs and the other servers join |

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use admin_api::AdminError::Unavailable;
use anyhow::{Context, Result, bail, ensure};
use api::log_replica::{PROVEN_REPLICA_SET_FILE, ReplicaSetId};
use async_trait::async_trait;
use consensus::{RestoreReport, StagedRestore};
use domain::member::server_address;
use membership::generations::Promise;
use membership::gossip;
use platform::workers::blocking;
use tokio::time::Instant;

use super::steps::StepProgress;
use crate::Progress;
use crate::job::{self, CommitError, Destination, Host};
use crate::server::Server;

/// Time in which all other servers must stop. It allows for their running requests to end, and for
/// the checks of a start.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);

/// A server, and what the plan of its job has decided about the commit.
#[derive(Clone)]
pub struct RunningHost {
    pub server: Arc<dyn Server>,
    pub job_id: String,
    /// The directory for the files of the job.
    pub scratch: PathBuf,
    pub steps: Arc<StepProgress>,
    /// Whether the other servers learn of the commit through their promises.
    pub is_restore: bool,
    /// The record on the disks which proves that a recovery has every acknowledged change.
    pub proof: Option<ReplicaSetId>,
    /// The form of the cluster secret that this server must use from its next start on. The other
    /// new servers have recorded no form yet, so they follow the one that this server proves.
    pub secret_fingerprint: Option<String>,
}

#[async_trait]
impl Host for RunningHost {
    fn destination(&self) -> Result<Destination> {
        let setup = self.server.setup();
        Ok(Destination {
            environment: setup.environment.clone(),
            settings: consensus::Settings {
                dir: self.meta_dir(),
                change_log: None,
                ..self.server.coordinator_settings()?.group
            },
            own_address: Some(server_address(&setup.name)),
            may_replace_files: false,
            sealer: setup.sealer.clone(),
            latest_generation: self.server.peers().latest_generation(),
            progress: self.steps.clone(),
        })
    }

    async fn collect_promises(&self, servers: &[String], generation: u64) -> Result<Vec<String>> {
        let own_name = &self.server.setup().name;
        let promise = Promise {
            server: own_name.clone(),
            job: self.job_id.clone(),
            replaced: self.server.peers().lineage.generation,
            generation,
        };
        self.server.save_addresses()?;
        self.steps.set_progress("stopping the other servers", 0, 0);

        let deadline = Instant::now() + STOP_TIMEOUT;
        let mut refusal = String::new();
        loop {
            let mut reports = self.server.peers().reports;
            if let Some(name) = reports.keys().find(|name| !servers.contains(name)) {
                let why = format!("the plan does not name {name}, which responds now");
                bail!(Unavailable(why));
            }
            reports.retain(|name, report| {
                name == own_name || report.stopped_for.as_ref() == Some(&promise)
            });
            let mut serving = servers.to_vec();
            serving.retain(|name| !reports.contains_key(name));
            if serving.is_empty() {
                return Ok(reports.into_keys().collect());
            }

            let names = serving.join(", ");
            ensure!(
                Instant::now() < deadline,
                Unavailable(format!(
                    "{names} did not stop within {STOP_TIMEOUT:?}{refusal}"
                ))
            );
            self.steps.set_detail(&format!("waiting for {names}"));
            if let Some(why) = self.server.ask_for_promises(&serving, &promise).await {
                refusal = format!(" ({why})");
            }
            tokio::time::sleep(gossip::EVERY / 4).await;
        }
    }

    async fn commit(&self, staged: StagedRestore) -> Result<RestoreReport, CommitError> {
        let report = self.prepare(staged).await.map_err(CommitError::Unchanged)?;
        let generation = report.new_generation.cluster.generation;
        tracing::warn!(
            generation,
            "this server restarts to continue with the new metadata"
        );
        self.steps.set_progress("restarting", 0, 0);

        let committed = self.server.commit(&self.meta_dir());
        if committed.is_ok() && !self.is_restore {
            self.server.send_choice(Vec::new(), generation).await;
        }
        // A failure can leave the directory renamed. Restart even then, because this server would
        // otherwise accept changes that its next start discards.
        self.server.restart();
        committed.map(|()| report).map_err(CommitError::Uncertain)
    }
}

impl RunningHost {
    /// Returns the file with the uploaded metadata. Its name has the id of the job, so that a late
    /// write of an abandoned job cannot change it.
    pub fn uploaded_file(&self) -> PathBuf {
        self.scratch.join(format!("{}.kvfs", self.job_id))
    }

    /// Writes everything that the next start needs, apart from the rename that commits.
    async fn prepare(&self, staged: StagedRestore) -> Result<RestoreReport> {
        let disk = &*self.server.setup().environment.disk;
        let report = job::install(disk, staged).await?;
        if let Some(proof) = self.proof {
            let path = self.meta_dir().join(PROVEN_REPLICA_SET_FILE);
            blocking(|| platform::disk::replace(disk, &path, &domain::codec::encode(&proof)))
                .with_context(|| format!("writing {}", path.display()))?;
        }
        self.server
            .prepare_restart(self.secret_fingerprint.as_deref())?;
        Ok(report)
    }

    fn meta_dir(&self) -> PathBuf {
        self.scratch.join("meta")
    }
}
