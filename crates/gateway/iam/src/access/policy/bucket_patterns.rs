//! Finds the names of the buckets for which a caller's own policies allow an action.

use std::collections::BTreeSet;

use super::Effect;
use super::caller::Caller;

/// The beginning of the ARN of each bucket.
const BUCKET_ARN: &str = "arn:aws:s3:::";

/// Maximum number of patterns in a result. With more, the result is the one pattern `*`.
const MAX_PATTERNS: usize = 100;

impl Caller {
    /// Returns patterns, such as `logs` or `team-*`, that match every bucket for which the caller's
    /// own policies allow an action. A condition or a `Deny` can still refuse some of them.
    pub fn bucket_patterns(&self, action: &str) -> Vec<String> {
        let any = || vec!["*".to_string()];
        if !self.has_statement_for(action) {
            return Vec::new();
        }
        if self.member().is_none() {
            return any();
        }

        let policies = self.policies().iter();
        let allowing = policies
            .flat_map(|named| named.policy.statements())
            .filter(|statement| statement.effect == Effect::Allow)
            .filter(|statement| statement.actions.has_action(action));
        let mut patterns = BTreeSet::new();
        for statement in allowing {
            if statement.resources.is_negated {
                return any();
            }
            let resources = statement.resources.patterns.iter();
            patterns.extend(resources.filter_map(|resource| of_resource(&resource.widened())));
        }
        if patterns.contains("*") || patterns.len() > MAX_PATTERNS {
            return any();
        }
        patterns.into_iter().collect()
    }
}

/// Returns the pattern for the names of the buckets that a resource matches, if it matches any.
fn of_resource(resource: &str) -> Option<String> {
    if resource.contains('/') {
        return None;
    }
    if let Some(pattern) = resource.strip_prefix(BUCKET_ARN) {
        return Some(pattern.into());
    }
    let (start, _) = resource.split_once('*')?;
    BUCKET_ARN.starts_with(start).then(|| "*".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_resources_that_can_be_buckets_give_a_pattern() {
        for (resource, expected) in [
            ("arn:aws:s3:::logs", Some("logs")),
            ("arn:aws:s3:::team-*", Some("team-*")),
            ("arn:aws:s3:::logs/*", None),
            ("arn:aws:*", Some("*")),
            ("*", Some("*")),
            ("arn:aws:iam::*", None),
        ] {
            assert_eq!(of_resource(resource).as_deref(), expected, "{resource}");
        }
    }
}
