//! *Heals* versions at a replication target: sends the content that the target has lost, for
//! versions whose metadata it still has.
//!
//! The target names one range at a time, which is a damaged part or else the whole version. So its
//! intact parts are not sent, and an interrupted attempt continues with the next lost part.

use domain::ObjectKey;
use domain::feed::sites::Difference;
use domain::version::VersionId;
use futures_util::FutureExt;
use s3::replicas::{Action, Reply};
use tokio::sync::Semaphore;
use transfer::{Result, TransferError};

use super::{STREAM_PERMITS, VersionCopy, open};
use crate::versions::SendReport;
use crate::versions::failure_reasons::TargetCopy;
use crate::versions::requests::{refusal, run_limited};
use crate::{KeyTask, RuleLink};

/// Heals the versions that the target has reported as unreadable, or fails their keys.
pub(in crate::versions) async fn heal_all(
    link: &RuleLink,
    tasks: &[KeyTask],
    report: &mut SendReport,
) -> Result<()> {
    let stream_permits = &Semaphore::new(STREAM_PERMITS);
    let mut attempts = Vec::new();
    for task in tasks {
        for (id, reply) in &task.comparison.unreadable_versions {
            let key = task.key.clone();
            let version_copy = VersionCopy::new(link, stream_permits, key);
            attempts.push(version_copy.run_healing(*id, reply.clone()).boxed());
        }
    }

    for (key, outcome) in run_limited(attempts, STREAM_PERMITS).await? {
        match outcome {
            HealOutcome::Healed => report.differences.count(&key, Difference::Healed),
            HealOutcome::Removed => {}
            HealOutcome::Failed(reason) => report.fail(key, reason),
        }
    }
    Ok(())
}

enum HealOutcome {
    Healed,
    /// This store or the target has removed the version in the meantime.
    Removed,
    Failed(String),
}

impl VersionCopy<'_> {
    async fn run_healing(self, id: VersionId, reply: Reply) -> Result<(ObjectKey, HealOutcome)> {
        let outcome = match self.heal(id, reply).await {
            Ok(outcome) => outcome,
            Err(error) => HealOutcome::Failed(self.reason(id, TargetCopy::Lost, error).await?),
        };
        Ok((self.key, outcome))
    }

    /// Sends the ranges that the target asks for, beginning with its `reply` to the comparison.
    async fn heal(&self, id: VersionId, mut reply: Reply) -> Result<HealOutcome> {
        let version_and_content = open(self.link, &self.key, id).await?;
        let version_and_content =
            version_and_content.and_then(|(local, content)| Some((local.version?.size, content)));
        let Some((size, content)) = version_and_content else {
            return Ok(HealOutcome::Removed);
        };

        let mut sent_up_to = 0;
        loop {
            let range = match reply {
                Reply::Done => return Ok(HealOutcome::Healed),
                Reply::Missing => return Ok(HealOutcome::Removed),
                Reply::Unreadable(reason) => return Ok(HealOutcome::Failed(reason)),
                Reply::ContentLost(range) if !range.is_empty() && range.end <= size => range,
                other => return Err(refusal(other)),
            };
            // Each byte is sent at most once, so that a faulty target cannot keep the rule busy.
            if range.start < sent_up_to {
                let why =
                    "some of its content is still lost at the target, and is sent again later";
                return Err(TransferError::Invalid(why.into()));
            }
            sent_up_to = range.end;
            let start = range.start;
            reply = self
                .stream(Action::Heal(id, range), &content, start)
                .await?;
        }
    }
}
