//! Applies *site rules*, which replicate all buckets to a *target*, the registered address of
//! another store. Each bucket with versioning gets an ordinary replication rule for each target
//! that has a site rule.
//!
//! A bucket gets that rule in the commit that enables its versioning. A periodic pass finds the
//! buckets that have appeared in other ways, for example as a fork of another bucket. If an owner
//! removes the rule, the bucket remembers that in its *link* to the target, and the rule is not
//! added again.

use std::sync::Weak;
use std::time::Duration;

use admin_api::buckets::history::SiteRule;
use domain::BucketName;
use domain::id::hex;
use iam::{Directory, Identities, targets};
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::settings::replication::{MAX_RULES, Rule, site_rule_id};

use super::Store;
use crate::model::{Bucket, Setting, Versioning};
use crate::replicas::pairing::{SiteLink, SiteLinks};

/// The interval between two passes over all buckets.
const PASS_EVERY: Duration = Duration::from_secs(60);

/// Maximum number of attempts to change a bucket whose settings are changed concurrently.
const ATTEMPTS: usize = 5;

/// Maximum number of buckets that one request can exempt from a site rule.
const MAX_EXCEPTIONS: usize = 1000;

impl Store {
    /// Adds or changes the site rule of a target, and applies it to the existing buckets. With
    /// `keeps_options`, the rules that buckets already have do not change.
    pub async fn put_site_rule(&self, rule: &SiteRule, keeps_options: bool) -> Result<()> {
        let target = rule.target.as_str();
        targets::check_whole_site(&*self.fresh_directory().await?, target)?;
        if rule.except.len() > MAX_EXCEPTIONS {
            let message = format!("At most {MAX_EXCEPTIONS} buckets can be left out at once.");
            return Err(S3Error::new(Code::InvalidArgument, message));
        }
        // Record the exempted buckets first, because a rule begins to copy as soon as it exists.
        for name in &rule.except {
            let missing = || {
                let message = format!("There is no bucket {name:?} that could be left out.");
                S3Error::new(Code::NoSuchBucket, message)
            };
            let name = BucketName::parse(name).map_err(|_| missing())?;
            self.bucket_if_any(&name).await?.ok_or_else(missing)?;
            self.edit_bucket(&name, |bucket| {
                remove_added(bucket, target);
                self.link(&mut bucket.sites, target).is_off = true;
            })
            .await?;
        }

        targets::set_site_rule(self, target, Some(rule.deletes_versions)).await?;
        let directory = self.fresh_directory().await?;
        self.edit_buckets(|bucket| {
            self.add_site_rules(&directory, bucket);
            // A bucket's owner may have split the added rule into several rules with different
            // prefixes. All rules for one target must have equal options, so update each of them.
            if has_added(bucket, target) && !keeps_options {
                let rules = bucket.replication.iter_mut();
                for own in rules.filter(|own| own.target == target) {
                    own.deletes_versions = rule.deletes_versions;
                }
            }
        })
        .await
    }

    /// Removes the site rule of a target, and the rules that it has added.
    pub async fn remove_site_rule(&self, target: &str) -> Result<()> {
        targets::set_site_rule(self, target, None).await?;
        self.edit_buckets(|bucket| remove_added(bucket, target))
            .await
    }

    /// Adds the missing rules from time to time, until the store is dropped.
    pub async fn follow_site_rules(store: Weak<Self>) {
        loop {
            tokio::time::sleep(PASS_EVERY).await;
            let Some(store) = store.upgrade() else {
                return;
            };
            if !store.directory().has_site_rules() {
                continue;
            }
            let add = |bucket: &mut Bucket| store.add_site_rules(&store.directory(), bucket);
            if let Err(error) = store.edit_buckets(add).await {
                tracing::warn!(error = %error.message,
                    "failed to add the replication rule of a bucket, will retry");
            }
        }
    }

    /// Changes what a bucket remembers about a target, and returns the result.
    pub async fn edit_pairing_state(
        &self,
        name: &BucketName,
        target: &str,
        edit: impl Fn(&mut SiteLink),
    ) -> Result<Bucket> {
        self.edit_bucket(name, |bucket| edit(self.link(&mut bucket.sites, target)))
            .await
    }

    /// Returns the id by which other sites recognize a bucket. Unlike the result of
    /// `bucket_identity`, it stays the same when the store is restored.
    pub fn source_id(&self, bucket: &Bucket) -> String {
        let cluster_id = self.objects.view().cluster_id;
        format!("{cluster_id:x}-{:x}", bucket.created_ms)
    }

    /// Updates the links of a bucket whose owner has replaced the rules `old`. For each target that
    /// is a whole store and not a single bucket, the link records whether the owner has removed its
    /// rule.
    pub(super) async fn note_own_rules(&self, old: &[Rule], bucket: &mut Bucket) -> Result<()> {
        let directory = self.fresh_directory().await?;
        let links = &mut bucket.sites;
        links
            .targets
            .retain(|target, _| directory.is_whole_site(target));

        let has = |rules: &[Rule], target: &str| rules.iter().any(|rule| rule.target == target);
        for Rule { target, .. } in old.iter().chain(&bucket.replication) {
            let has_rule = has(&bucket.replication, target);
            if directory.is_whole_site(target) && has_rule != has(old, target) {
                let link = self.link(links, target);
                link.is_off = !has_rule;
                // Forget an earlier conflict with that site if the owner has added a rule, because
                // that is a new decision to trust the site with the bucket.
                link.had_conflict &= !has_rule;
            }
        }
        Ok(())
    }

    /// Returns a copy of the bucket with the replication rules that site rules require, or `None`
    /// if the bucket already has them all.
    pub(super) async fn with_site_rules(&self, bucket: &Bucket) -> Result<Option<Bucket>> {
        if bucket.versioning != Versioning::Enabled || !self.directory().has_site_rules() {
            return Ok(None);
        }
        let mut covered = bucket.clone();
        self.add_site_rules(&*self.fresh_directory().await?, &mut covered);
        Ok((covered != *bucket).then_some(covered))
    }

    fn add_site_rules(&self, directory: &Directory, bucket: &mut Bucket) {
        if bucket.versioning != Versioning::Enabled {
            return;
        }
        for site_rule in directory.site_rules(Some(&bucket.acl.owner)) {
            let target = site_rule.target;
            let id = site_rule_id(&target);
            let link = bucket.sites.targets.get(&target);
            let is_taken = |rule: &Rule| rule.target == target || rule.id == id;
            if link.is_some_and(|link| link.is_off)
                || bucket.replication.iter().any(is_taken)
                || bucket.replication.len() >= MAX_RULES
            {
                continue;
            }
            self.link(&mut bucket.sites, &target);
            bucket.replication.push(Rule {
                id,
                target,
                deletes_versions: site_rule.deletes_versions,
                ..Rule::default()
            });
        }
    }

    /// Returns the bucket's link to a target, or creates the link with a new secret.
    fn link<'a>(&self, links: &'a mut SiteLinks, target: &str) -> &'a mut SiteLink {
        let new = || SiteLink {
            secret: hex(&self.generate()),
            ..SiteLink::default()
        };
        links.targets.entry(target.into()).or_insert_with(new)
    }

    /// Applies `edit` to all buckets. A bucket that fails does not keep the others from changing.
    async fn edit_buckets(&self, edit: impl Fn(&mut Bucket)) -> Result<()> {
        let mut first_error = None;
        let mut page = self.bucket_page(None).await?;
        while let Some((last, _)) = page.last() {
            for (name, bucket) in &page {
                let mut edited = bucket.clone();
                edit(&mut edited);
                if edited != *bucket
                    && let Err(error) = self.edit_bucket(name, &edit).await
                    && error.code != Code::NoSuchBucket
                {
                    let message = format!("The bucket {name} was not changed: {}", error.message);
                    first_error.get_or_insert(S3Error::new(error.code, message));
                }
            }
            page = self.bucket_page(Some(last.to_string())).await?;
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Applies `edit` to the rules and the links of a bucket, and returns the result.
    async fn edit_bucket(&self, name: &BucketName, edit: impl Fn(&mut Bucket)) -> Result<Bucket> {
        for _ in 0..ATTEMPTS {
            let seen = self.bucket(name).await?;
            let mut edited = Bucket::clone(&seen);
            edit(&mut edited);
            if edited == *seen {
                return Ok(edited);
            }
            let setting = Setting::Sites(edited.replication.clone(), edited.sites.clone());
            match self.set_bucket(name, &seen, setting).await {
                Err(error) if error.code == Code::OperationAborted => {}
                result => return result.map(|()| edited),
            }
        }
        Err(Code::OperationAborted.into())
    }
}

fn has_added(bucket: &Bucket, target: &str) -> bool {
    let mut rules = bucket.replication.iter();
    rules.any(|rule| rule.target == target && rule.is_from_site_rule())
}

fn remove_added(bucket: &mut Bucket, target: &str) {
    if has_added(bucket, target) {
        bucket.replication.retain(|rule| rule.target != target);
    }
}
