//! Combines the replication rules of a bucket that copy to the same target into [one
//! rule](domain::feed::prefixes).

use std::slice;

use domain::feed::prefixes::Prefixes;

use super::Rule;
use crate::error::{Code, Result, S3Error};

impl Rule {
    /// Returns one rule that copies what all rules for a target copy. Its `prefix` is their common
    /// prefix, so only [`Self::covers`] can tell whether it applies to a key.
    pub fn merged(rules: &[Self], target: &str) -> Option<Self> {
        let rules_for_target = || rules.iter().filter(|rule| rule.target == target);
        let first = rules_for_target().next()?;
        let prefixes = rules_for_target().map(|rule| (rule.prefix.as_str(), rule.is_disabled));
        let prefixes = Prefixes::of_rules(prefixes);
        Some(Self {
            prefix: prefixes.common(),
            is_disabled: rules_for_target().all(|rule| rule.is_disabled),
            merged_prefixes: Some(prefixes),
            ..first.clone()
        })
    }

    /// Returns the prefixes of the keys that the rule copies, in order. There is at least one.
    pub fn prefixes(&self) -> &[String] {
        match &self.merged_prefixes {
            Some(prefixes) => prefixes.as_slice(),
            None => slice::from_ref(&self.prefix),
        }
    }

    /// Returns whether the rule applies to a key.
    pub fn covers(&self, key: &[u8]) -> bool {
        let mut prefixes = self.prefixes().iter();
        prefixes.any(|prefix| key.starts_with(prefix.as_bytes()))
    }
}

/// Fails unless the rules for each target treat deletes and tags in the same way.
pub(super) fn check_options(rules: &[Rule]) -> Result<()> {
    let options = |rule: &Rule| (rule.skips_markers, rule.deletes_versions, rule.skips_tags);
    for (index, rule) in rules.iter().enumerate() {
        let differs =
            |other: &&Rule| other.target == rule.target && options(other) != options(rule);
        if let Some(other) = rules[..index].iter().find(differs) {
            let message = format!(
                "The rules {:?} and {:?} have the same target, so they need the same \
                 DeleteMarkerReplication and DeleteReplication (with mc, the same --replicate), \
                 and the same TagReplication. Change all rules for the target at once, or remove \
                 one of them first.",
                other.id, rule.id
            );
            return Err(S3Error::new(Code::NotImplemented, message));
        }
    }
    Ok(())
}

/// Gives each rule without an id the name of its target, with a number if that name is taken.
pub(super) fn assign_ids(rules: &mut [Rule]) -> Result<()> {
    for index in 0..rules.len() {
        if rules[index].id.is_empty() {
            let target = &rules[index].target;
            let mut id = target.clone();
            let mut number = 1;
            while rules.iter().any(|other| other.id == id) {
                number += 1;
                id = format!("{target}-{number}");
            }
            rules[index].id = id;
        } else if rules[..index]
            .iter()
            .any(|other| other.id == rules[index].id)
        {
            return Err(super::invalid(
                "Each replication rule of a bucket needs its own ID.",
            ));
        }
    }
    Ok(())
}
