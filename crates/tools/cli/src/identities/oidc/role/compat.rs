//! Updates the roles that an old release has stored.

use anyhow::Result;

use crate::identities::iam::Iam;
use crate::identities::iam::permissions::Holder;

/// Saves the unchanged trust policy of a role again. A policy that release 0.3 has stored sees only
/// the top-level claims of a token. Saving the policy again lets it match nested claims too.
///
/// Last needed by the roles that release 0.3 has stored.
pub(super) async fn save_trust_policy_again(
    iam: &Iam,
    role: Holder<'_>,
    policy: &str,
) -> Result<()> {
    let pairs = [role.pair(), ("PolicyDocument", policy)];
    iam.call("UpdateAssumeRolePolicy", &pairs).await?;
    Ok(())
}
