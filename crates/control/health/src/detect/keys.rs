//! Finds the problems of access keys and KMS keys, and the others that only a gateway can see.

use admin_api::keys::AccessKeyInfo;

use crate::facts::GatewayFacts;
use crate::problem::Problem;

/// Maximum number of warnings about merged buckets in a status.
const MAX_MERGES: usize = 100;

/// Returns the problem of the built-in access key with this id, unless that key is registered and
/// enabled.
pub fn built_in_key(id: &str, registered: &[AccessKeyInfo]) -> Option<Problem> {
    match registered.iter().find(|key| key.id == id) {
        Some(key) if key.is_enabled => None,
        Some(_) => Some(Problem::BuiltInKeyDisabled(id.into())),
        None => Some(Problem::BuiltInKeyRemoved),
    }
}

pub(crate) fn of_gateway(facts: &GatewayFacts) -> Vec<Problem> {
    let keys = facts.keys.iter().flat_map(|keys| &keys.keys);
    let locked = keys.filter(|key| key.is_enabled).filter_map(|key| {
        Some(Problem::KeyLocked {
            key: key.name.clone(),
            error: key.problem.clone()?,
        })
    });
    let merges = facts.merges.iter().take(MAX_MERGES).cloned();
    locked.chain(merges.map(Problem::BucketsMerged)).collect()
}
