//! The command's side of a restore into running servers. [`admin_api::recovery::restore`] has the
//! messages.

use std::sync::Arc;
use std::time::Duration;

use admin_api::recovery::restore::{
    DESCRIBE, RESTORE, RestoreOptions, RestorePlan, RestorePoint, RestoreRequest, RestoreSituation,
    RestoreState, UPLOAD, UPLOAD_BYTES,
};
use admin_api::{AdminError, AdminErrorKind};
use bytes::Bytes;
use client::HttpAdmin;
use consensus::snapshot::Stream;
use futures_util::future::Either;
use membership::secret_proof::Prover;
use platform::Disk;

use crate::Candidate;
use crate::source::file_blocks::FileBlocks;

/// Interval between requests for the state of a job.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

type AdminResult<T> = Result<T, AdminError>;

/// Sends the requests of a restore to one server. After [`AdminError::Unavailable`], it is always
/// safe to begin again with [`Self::describe`].
pub struct RestoreClient<'a> {
    /// A client with the admin token. The port can change when the server restarts.
    pub admin: &'a HttpAdmin,
    /// Proves the cluster secret.
    pub prover: &'a Prover,
}

impl RestoreClient<'_> {
    /// Returns whether a command with these options begins a restore, or continues one.
    pub async fn describe(&self, options: &RestoreOptions) -> AdminResult<RestoreSituation> {
        self.prover.call(self.admin, &DESCRIBE, options).await
    }

    /// Begins a job, and returns its id.
    pub async fn begin(
        &self,
        options: &RestoreOptions,
        point: &RestorePoint,
    ) -> AdminResult<String> {
        let request = RestoreRequest::Begin {
            options: options.clone(),
            point: point.clone(),
        };
        Ok(self.send(&request).await?.job)
    }

    /// Uploads the unchanged metadata of a restore point or a file, which is on `disk`. `progress`
    /// gets the number of bytes so far.
    pub async fn upload(
        &self,
        job: &str,
        mut candidate: Candidate,
        disk: Arc<dyn Disk>,
        progress: impl Fn(u64),
    ) -> anyhow::Result<()> {
        let mut blocks = match &mut candidate {
            Candidate::Tables { tables, written_ms } => {
                Either::Left(Stream::new(tables.backup(*written_ms)?, disk))
            }
            Candidate::File(path) => Either::Right(FileBlocks::new(disk, path)),
        };
        let mut pending = Vec::new();
        let mut offset = 0_u64;
        let mut has_ended = false;
        while !has_ended || !pending.is_empty() {
            if !has_ended && pending.len() < UPLOAD_BYTES {
                let block = match &mut blocks {
                    Either::Left(stream) => stream.next_block().await?,
                    Either::Right(file) => file.next().await?,
                };
                match block {
                    Some(block) => pending.extend_from_slice(&block),
                    None => has_ended = true,
                }
                continue;
            }
            let rest = pending.split_off(pending.len().min(UPLOAD_BYTES));
            let part = Bytes::from(std::mem::replace(&mut pending, rest));
            let message =
                admin_api::recovery::offsite::encode(&(job, offset), std::slice::from_ref(&part));
            self.prover.send::<()>(self.admin, &UPLOAD, message).await?;
            offset += part.len() as u64;
            progress(offset);
        }
        Ok(())
    }

    /// Lets the server make the plan, and waits for it. `show_step` gets the server's current step.
    pub async fn plan(&self, job: &str, show_step: impl Fn(&str)) -> AdminResult<RestorePlan> {
        let mut state = self.send(&RestoreRequest::Plan { job: job.into() }).await?;
        loop {
            if let Some(plan) = state.plan {
                return Ok(plan);
            }
            show_step(&state.step);
            tokio::time::sleep(POLL_INTERVAL).await;
            state = self.send(&RestoreRequest::Show { job: job.into() }).await?;
        }
    }

    /// Applies the plan, and waits until the server is unavailable. That does not prove that the
    /// servers have switched, because the server may have crashed. Only [`Self::describe`] does.
    pub async fn apply(&self, job: &str, show_step: impl Fn(&str)) -> AdminResult<()> {
        let mut request = RestoreRequest::Apply { job: job.into() };
        loop {
            let state = match self.prover.call(self.admin, &RESTORE, &request).await {
                Err(error) if error.kind() == AdminErrorKind::Unavailable => return Ok(()),
                state => check_failure(state?)?,
            };
            show_step(&state.step);
            tokio::time::sleep(POLL_INTERVAL).await;
            request = RestoreRequest::Show { job: job.into() };
        }
    }

    async fn send(&self, request: &RestoreRequest) -> AdminResult<RestoreState> {
        check_failure(self.prover.call(self.admin, &RESTORE, request).await?)
    }
}

/// Turns the failure of a job into an error.
fn check_failure(state: RestoreState) -> AdminResult<RestoreState> {
    match &state.failure {
        None => Ok(state),
        Some(why) if state.may_repeat => Err(AdminError::Unavailable(format!(
            "nothing was changed: {why}; run the same command again"
        ))),
        Some(why) => Err(AdminError::Conflict(format!("nothing was changed: {why}"))),
    }
}
