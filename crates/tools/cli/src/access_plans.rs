//! Applies a [plan for access](s3_wire::plans::access), which the server has made.

use admin_api::AdminError;
use anyhow::{Result, bail};
use client::S3;
use s3_wire::plans::PlanRequest;
use s3_wire::plans::access::{AccessRequest, Outcome, Plan};

use crate::output::terminal::OneLine;
use crate::plans;

/// Maximum number of plans for one change. A plan is made again only if another client has changed
/// the policy in the meantime.
const ATTEMPTS: usize = 50;

/// Returns the plan for a change. Fails if the server would refuse to apply it. `bucket` is empty
/// for a change of a user, group or role.
pub(crate) async fn plan<Change: Clone, Access>(
    s3: &S3,
    bucket: &str,
    change: &Change,
) -> Result<Plan<Access>>
where
    AccessRequest<Change>: PlanRequest<Response = Plan<Access>>,
{
    send(s3, bucket, change, None).await
}

/// Plans a change and applies it, unless this is a dry run. Prints the warnings of the plan.
pub(crate) async fn apply<Change: Clone, Access>(
    s3: &S3,
    bucket: &str,
    change: &Change,
    is_dry_run: bool,
) -> Result<Plan<Access>>
where
    AccessRequest<Change>: PlanRequest<Response = Plan<Access>>,
{
    for _ in 0..ATTEMPTS {
        let mut plan = send(s3, bucket, change, None).await?;
        if !is_dry_run && !plan.changes.is_empty() {
            plan = send(s3, bucket, change, Some(plan.fingerprint)).await?;
        }
        if plan.outcome != Outcome::Skipped {
            for warning in &plan.warnings {
                eprintln!("warning: {}", OneLine(warning));
            }
            return Ok(plan);
        }
        eprintln!("note: somebody else has just changed the policy, so the plan is made again");
    }
    bail!("the permissions keep changing; try again")
}

async fn send<Change: Clone, Access>(
    s3: &S3,
    bucket: &str,
    change: &Change,
    apply: Option<String>,
) -> Result<Plan<Access>>
where
    AccessRequest<Change>: PlanRequest<Response = Plan<Access>>,
{
    let change = change.clone();
    let plan = plans::send(s3, bucket, &AccessRequest { change, apply }).await?;
    match &plan.outcome {
        Outcome::Invalid(reason) => bail!("{reason}"),
        Outcome::Refused(reason) => {
            bail!(AdminError::Conflict(format!(
                "nothing was changed: {reason}"
            )))
        }
        Outcome::Planned | Outcome::Applied | Outcome::Skipped => Ok(plan),
    }
}
