//! Explains why no role trusts a verified OIDC token.
//!
//! The explanation names the claims that the roles test, with their values in the caller's own
//! token. It never shows the values that the roles expect. It also covers all roles for the token's
//! provider, so that it does not reveal whether the requested role exists.

use std::collections::BTreeSet;

use crate::access::caller::WebIdentity;
use crate::directory::Account;
use crate::parameters::shown;
use crate::rows::Kind;

/// Maximum number of claims in an explanation. Roles rarely test more than two.
const MAX_CLAIMS: usize = 10;

/// Maximum number of values of a claim in an explanation, and of names of claims in the log.
const MAX_LISTED: usize = 50;

/// Logs a refusal, and returns its explanation. `needs_verified_email` says whether a role would
/// have accepted the token if its e-mail address were verified.
pub(crate) fn explain(
    account: &Account,
    token: &WebIdentity,
    needs_verified_email: bool,
) -> String {
    let cause = if needs_verified_email {
        "The claim email does not count, because the provider has not verified it.".into()
    } else {
        describe_tested_claims(account, token)
    };
    let claims: Vec<_> = token.claims.keys().take(MAX_LISTED).collect();
    tracing::info!(subject = ?token.subject(), ?claims, cause, "no role trusts an OIDC token");
    cause
}

/// Returns the values of a claim for a message, as in `"a", "b"`.
pub(crate) fn list_values(values: &[String]) -> String {
    let listed: Vec<_> = values
        .iter()
        .take(MAX_LISTED)
        .map(|value| shown(value))
        .collect();
    match values.len() - listed.len() {
        0 => listed.join(", "),
        others => format!("{} and {others} more", listed.join(", ")),
    }
}

fn describe_tested_claims(account: &Account, token: &WebIdentity) -> String {
    let policies = account
        .all(Kind::Role)
        .filter_map(|role| role.trust.as_ref());
    let mut tested: BTreeSet<_> = policies
        .flat_map(|policy| policy.tested_claims(&token.host))
        .collect();
    if tested.is_empty() {
        return "No role tests a claim of this provider; `kvfs oidc add --group` creates one."
            .into();
    }
    // A verified token is for a registered client, so its audience matters only among several.
    let provider = account.providers.get(&token.host);
    if tested.len() > 1 && provider.is_some_and(|provider| provider.client_ids.len() == 1) {
        tested.remove("aud");
    }

    let describe = |name: &&str| match token.claims.get(*name) {
        Some(values) => format!(
            "The roles test the claim {}, and your token has {}.",
            shown(name),
            list_values(values)
        ),
        None => format!(
            "The roles test the claim {}, which your token lacks.",
            shown(name)
        ),
    };
    let mut sentences: Vec<_> = tested.iter().take(MAX_CLAIMS).map(describe).collect();

    let has = |name: &str| token.claims.contains_key(name);
    if (has("_claim_names.groups") || has("hasgroups")) && !tested.into_iter().all(has) {
        sentences.push(
            "The provider left out the groups, because there are too many (_claim_names). Let it \
             send only those that are assigned to this application."
                .into(),
        );
    }
    sentences.join(" ")
}
