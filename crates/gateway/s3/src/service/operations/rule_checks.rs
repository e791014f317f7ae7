//! Checks replication rules when they are stored, so that all clients get the same refusals and
//! warnings.
//!
//! A rule copies the bucket to a *target*: the registered address of another store (a *whole
//! site*), or of one bucket there. The bucket that receives the copies is the rule's *destination*.
//!
//! Only new or changed rules are checked. So a rule can always be removed or disabled, whatever is
//! wrong with the others, and an unreachable target delays no change of another rule.

use domain::BucketName;
use futures_util::future::join_all;
use iam::Directory;
use iam::targets::{Site, SiteAddress};
use s3_wire::error::Result;
use s3_wire::settings::lifecycle::{self, Expire};
use s3_wire::settings::replication::Rule;
use s3_wire::settings::replication::rule_warnings::{RuleWarning, WarningKind};

use super::changes::invalid;
use crate::model::Bucket;
use crate::store::{FoundObjects, Sample, Store, TargetInspection};

/// The bucket whose rules are checked.
pub(super) struct Checker<'a> {
    pub store: &'a Store,
    pub name: &'a BucketName,
    /// The bucket's current settings. In a dry run, the bucket need not exist yet.
    pub bucket: &'a Bucket,
}

impl Checker<'_> {
    /// Returns the warnings for replacing the bucket's rules with `rules`, or the refusal.
    pub async fn check(&self, directory: &Directory, rules: &[Rule]) -> Result<Vec<RuleWarning>> {
        let mut warnings = Vec::new();
        let mut contacts: Vec<(&Rule, Site)> = Vec::new();
        for rule in rules {
            let mut old = self.bucket.replication.iter();
            if old.any(|old| has_same_effect(old, rule)) {
                continue;
            }
            let site = directory.site(&rule.target, &self.bucket.acl.owner);
            let site =
                site.map_err(|why| invalid(format!("The rule cannot be used, because {why}.")))?;
            self.check_destination(rule, &site.address).await?;
            if !rule.is_disabled {
                add_new(
                    &mut warnings,
                    self.lasting_warnings(rule, &site.address).await?,
                );
                if contacts
                    .iter()
                    .all(|(other, _)| other.target != rule.target)
                {
                    contacts.push((rule, site));
                }
            }
        }

        let mut asked = Vec::new();
        for (rule, site) in &contacts {
            asked.push(self.contact(rule, site));
        }
        for found in join_all(asked).await {
            warnings.extend(found?);
        }
        Ok(warnings)
    }

    /// Returns the warnings about the bucket's enabled rules for a target. It does not contact the
    /// target, so it leaves out temporary warnings such as an unreachable target.
    pub async fn of_target(&self, target: &str, address: &SiteAddress) -> Result<Vec<RuleWarning>> {
        let mut warnings = Vec::new();
        for rule in &self.bucket.replication {
            if rule.target == target && !rule.is_disabled {
                add_new(&mut warnings, self.lasting_warnings(rule, address).await?);
            }
        }
        Ok(warnings)
    }

    /// Returns the warnings that hold for as long as the rule and the bucket stay as they are.
    async fn lasting_warnings(
        &self,
        rule: &Rule,
        address: &SiteAddress,
    ) -> Result<Vec<RuleWarning>> {
        let mut warnings = Vec::new();
        // Skip the search for other rules with the same destination if the target is a whole site.
        // There, each bucket has a destination of its own, and a store can have thousands of such
        // rules.
        if address.bucket.is_some() && !self.names_destination(rule, address) {
            let merges = self.store.unintended_merges().await?;
            let mut routes = merges.iter().flatten();
            if routes.any(|route| route.source == *self.name && route.target == rule.target) {
                let message = format!(
                    "another bucket is replicated to the bucket {} at {} too, so objects with \
                     equal keys replace each other, and whoever may read that bucket can read both",
                    address.bucket_for(self.name),
                    rule.target
                );
                warnings.push(warning(WarningKind::MergesBuckets, rule, message));
            }
        }
        warnings.extend(self.about_prefix(rule).await?);
        warnings.extend(passes_expiries(rule, &self.bucket.lifecycle));
        Ok(warnings)
    }

    /// Refuses a destination that the target does not offer, or to which another bucket is already
    /// replicated.
    async fn check_destination(&self, rule: &Rule, address: &SiteAddress) -> Result<()> {
        let (name, target) = (self.name, &rule.target);
        let destination = address.bucket_for(name);
        if self.names_destination(rule, address) {
            return Ok(());
        }
        if let Some(named) = rule
            .destination_bucket()
            .filter(|named| *named != destination)
            && !self.keeps_stored_minio_arn(rule)
        {
            return Err(invalid(format!(
                "The target {target} sends {name} to the bucket {destination}, and not to {named}. \
                 For another destination, add a target whose URL names that bucket."
            )));
        }
        if !self.is_new(rule) {
            return Ok(());
        }

        let place = address.destination(name);
        let routes = self.store.routes().await?;
        let mut others = routes.iter().filter(|route| route.source != *name);
        let Some(other) = others.find(|route| route.destination == place) else {
            return Ok(());
        };
        let found = self.store.bucket_if_any(&other.source).await?;
        let other = if found.is_some_and(|found| found.acl.owner == self.bucket.acl.owner) {
            format!("the bucket {}", other.source)
        } else {
            "a bucket of another account".into()
        };
        let remedy = if address.bucket.is_some() {
            format!(
                "Use a target whose URL names no bucket, so that each bucket goes to the bucket of \
                 the same name. If you do want to merge them, name the destination as \
                 {target}/{destination}."
            )
        } else {
            "Remove the other rule first.".into()
        };
        Err(invalid(format!(
            "The rule would merge {name} with {other}, which is already replicated to the bucket \
             {destination} at {target}. {remedy}"
        )))
    }

    async fn about_prefix(&self, rule: &Rule) -> Result<Option<RuleWarning>> {
        let prefix = rule.prefix.as_str();
        if prefix.is_empty() || self.sample(prefix).await? != Sample::default() {
            return Ok(None);
        }
        let path = prefix.strip_prefix("./").unwrap_or(prefix);
        let path = path.trim_start_matches('/');
        let meant = path.split(['*', '?']).next().unwrap_or_default();
        if meant != prefix {
            let mut message = format!(
                "a prefix is neither a pattern nor a path, so the rule for {} copies only keys \
                 that begin with the exact characters {prefix:?}",
                rule.target
            );
            // Suggest a prefix only if it means the same. For `logs/*.tmp`, the prefix `logs/`
            // would cover more objects than were meant.
            if !meant.is_empty() && path.trim_end_matches('*') == meant {
                message += &format!("; you probably mean the prefix {meant:?}");
            }
            return Ok(Some(warning(WarningKind::WildcardPrefix, rule, message)));
        }
        if self.sample("").await? == Sample::default() {
            return Ok(None);
        }
        let message = format!(
            "no key in {} begins with {prefix:?}, so the rule for {} copies none of its objects",
            self.name, rule.target
        );
        Ok(Some(warning(WarningKind::MatchesNothing, rule, message)))
    }

    async fn contact(&self, rule: &Rule, site: &Site) -> Result<Vec<RuleWarning>> {
        let target = &rule.target;
        let contact = match self
            .store
            .contact_target(site, self.name, &rule.prefix)
            .await
        {
            Ok(contact) => contact,
            Err(why) => {
                let message = format!("the rule for {target} copies nothing for now: {why}");
                return Ok(vec![warning(WarningKind::UnreachableTarget, rule, message)]);
            }
        };
        let mut warnings = Vec::from_iter(self.about_objects(rule, site, contact.objects).await?);
        warnings.extend(about_deletes(rule, contact));
        Ok(warnings)
    }

    async fn about_objects(
        &self,
        rule: &Rule,
        site: &Site,
        found: FoundObjects,
    ) -> Result<Option<RuleWarning>> {
        let target = &rule.target;
        let destination = site.address.bucket_for(self.name);
        if found == FoundObjects::Nothing || !self.is_new(rule) {
            return Ok(None);
        }
        // Do not warn if this bucket has versions that came from another site. The rule is then the
        // reverse direction of a two-way replication, and its target is expected to have the
        // originals.
        let own = self.sample(&rule.prefix).await?;
        if !own.has_own || own.has_replicas {
            return Ok(None);
        }
        let cost = if found == FoundObjects::OwnVersions {
            "Versions are matched by their ids, so an object that both buckets have, for example \
             from `kvfs mirror`, is sent again and stored twice, and with rules in both \
             directions at both sites. To avoid that, replicate into an empty bucket"
        } else {
            "The rule replaces those that have the same keys as objects of this bucket"
        };
        let message =
            format!("the bucket {destination} at {target} has objects of its own. {cost}");
        Ok(Some(warning(WarningKind::TargetHasObjects, rule, message)))
    }

    async fn sample(&self, prefix: &str) -> Result<Sample> {
        if self.bucket.changed_at.is_none() {
            return Ok(Sample::default());
        }
        self.store.sample(self.name, prefix).await
    }

    fn names_destination(&self, rule: &Rule, address: &SiteAddress) -> bool {
        address.bucket.is_some() && rule.destination_bucket() == address.bucket.as_deref()
    }

    /// Returns whether the rule has an ARN of MinIO's form that the bucket already stores. A stored
    /// ARN of that form can name another bucket than its target does, which has no effect, and must
    /// not prevent other changes of the rule.
    fn keeps_stored_minio_arn(&self, rule: &Rule) -> bool {
        let mut old = self.bucket.replication.iter();
        rule.arn().contains(":minio:") && old.any(|old| old.arn() == rule.arn())
    }

    fn is_new(&self, rule: &Rule) -> bool {
        let mut old = self.bucket.replication.iter();
        old.all(|old| old.target != rule.target)
    }
}

/// Returns the warnings for replacing the lifecycle rules of a bucket with `rules`.
pub(super) fn of_lifecycle(bucket: &Bucket, rules: &[lifecycle::Rule]) -> Vec<RuleWarning> {
    let mut changed = rules.to_vec();
    changed.retain(|rule| !bucket.lifecycle.contains(rule));
    let replication = bucket.replication.iter();
    let mut warnings = Vec::new();
    add_new(
        &mut warnings,
        replication.filter_map(|rule| passes_expiries(rule, &changed)),
    );
    warnings
}

/// Returns the warning for a rule whose deletes of versions the target would refuse.
pub(super) fn about_deletes(rule: &Rule, contact: TargetInspection) -> Option<RuleWarning> {
    (rule.deletes_versions && contact.refuses_deletes).then(|| {
        let message = format!(
            "the rule for {0} passes on deletes of versions, but its access key may not delete \
             versions, so they stay at {0}. To allow that, repeat the `kvfs user add` for that key \
             at {0} with --delete-versions",
            rule.target
        );
        warning(WarningKind::DeletesRefused, rule, message)
    })
}

fn passes_expiries(rule: &Rule, lifecycle: &[lifecycle::Rule]) -> Option<RuleWarning> {
    let expires_copied_keys = |other: &lifecycle::Rule| {
        let prefix = &other.filter.prefix;
        other.is_enabled
            && matches!(other.expire, Some(Expire::Days(_) | Expire::Date(_)))
            && (prefix.starts_with(&rule.prefix) || rule.prefix.starts_with(prefix))
    };
    (rule.deletes_versions && lifecycle.iter().any(expires_copied_keys)).then(|| {
        let message = format!(
            "the rule for {0} passes on deletes of versions, so the objects that this bucket's \
             lifecycle rule expires are deleted at {0} too. To keep them there, set the \
             replication rule again without --delete-versions",
            rule.target
        );
        warning(WarningKind::PassesExpiries, rule, message)
    })
}

/// Returns whether two rules differ at most in their ids, and in how a client has written them.
fn has_same_effect(old: &Rule, new: &Rule) -> bool {
    let respelled = Rule {
        id: old.id.clone(),
        spelling: old.spelling.clone(),
        ..new.clone()
    };
    respelled == *old && old.destination_bucket() == new.destination_bucket()
}

/// Adds the warnings that are not there yet. Several rules for one target can cause the same one.
fn add_new(warnings: &mut Vec<RuleWarning>, more: impl IntoIterator<Item = RuleWarning>) {
    for warning in more {
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
}

fn warning(code: WarningKind, rule: &Rule, message: String) -> RuleWarning {
    RuleWarning {
        code,
        target: rule.target.clone(),
        message,
    }
}
