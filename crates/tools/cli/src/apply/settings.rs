//! Plans the changes to a bucket's S3 settings for `kvfs apply`, in an order that the store
//! accepts. [`transfer::equality`] decides whether a setting is already as the file wants it.

use anyhow::{Result, bail};
use domain::encryption::BucketEncryption;
use iam::access::lock::Mode;
use iam::access::{Ownership, PublicAccess};
use s3_wire::encryption::{Blocked, Configuration};
use s3_wire::settings::lifecycle::{Expire, Rule};
use s3_wire::settings::notification;
use s3_wire::xml::{NAMESPACE, XmlWriter};
use transfer::equality::{NormalForm, are_equal, blocks_client_keys, is_versioned};

use super::file::Bucket;
use super::values::{Limit, Notify, Site};
use crate::bucket::lifecycle::{actions, describe};
use crate::bucket_settings::{Change, Settings, rule_id, words};

/// One request that changes a setting.
pub(super) struct Step {
    /// The lines that describe this step to the user. They show the parsed values, so that a
    /// misread setting is noticed.
    pub lines: Vec<String>,
    /// A description of the data that the step destroys, or of its irreversible effect.
    pub loss: Option<String>,
    pub change: Change,
}

/// Compares a bucket with the file.
pub(super) struct Planner<'a> {
    pub settings: &'a Settings<'a>,
    pub name: &'a str,
    pub wanted: &'a Bucket,
    /// Whether this run creates the bucket.
    pub is_new: bool,
    /// Whether the policy is stored again even if its text is the same.
    pub renews_policy: bool,
}

impl Planner<'_> {
    /// Returns the steps for all settings but the replication rules.
    pub async fn steps(&self) -> Result<Vec<Step>> {
        let mut steps = Vec::new();
        steps.extend(self.versioning().await?);
        steps.extend(self.lock().await?);
        steps.extend(self.encryption().await?);
        steps.extend(self.client_keys().await?);
        steps.extend(self.access().await?);
        steps.extend(self.website().await?);
        steps.extend(self.cors().await?);
        steps.extend(self.tags().await?);
        steps.extend(self.notifications().await?);
        steps.extend(self.lifecycle().await?);
        Ok(steps)
    }

    fn step(&self, setting: &str, values: &[String], change: Change) -> Step {
        let value = match values {
            [] => "none".into(),
            values => values.join("; "),
        };
        let name = self.name;
        Step {
            lines: vec![format!("set the {setting} of the bucket {name} to {value}")],
            loss: None,
            change,
        }
    }

    async fn versioning(&self) -> Result<Option<Step>> {
        let Some(is_enabled) = self.wanted.versions else {
            return Ok(None);
        };
        let differs = is_enabled != is_versioned(&self.settings.versioning().await?);
        let change = Change::Versioning { is_enabled };
        Ok(differs.then(|| self.step("versioning", &switch(is_enabled), change)))
    }

    async fn lock(&self) -> Result<Option<Step>> {
        if !self.wanted.lock.is_named() {
            return Ok(None);
        }
        let old = self.settings.lock().await?;
        let new = match &self.wanted.lock {
            Limit::Set(wanted) => wanted.applied_to(old)?,
            _ if old.is_some() => bail!(
                "object lock cannot be switched off; to remove the default retention, write \
                 lock = {{ days = \"none\" }}"
            ),
            _ => return Ok(None),
        };
        if are_equal(&old, &Some(new)) {
            return Ok(None);
        }

        let name = self.name;
        let value = words::lock(new);
        let loss = if new.default.is_some_and(|new| new.mode == Mode::Compliance) {
            Some(format!(
                "lock new versions in {name} for {value}, so that not even root can delete them"
            ))
        } else {
            old.is_none()
                .then(|| format!("enable object lock in {name} permanently"))
        };
        let step = self.step("object lock", &[value], Change::Lock(new));
        Ok(Some(Step { loss, ..step }))
    }

    async fn encryption(&self) -> Result<Option<Step>> {
        if !self.wanted.encrypt.is_named() {
            return Ok(None);
        }
        let old = self.settings.encryption().await?;
        let (new, value) = match &self.wanted.encrypt {
            Limit::Set(wanted) if wanted.accepts_any && old.is_some() => return Ok(None),
            Limit::Set(wanted) => {
                let new = BucketEncryption {
                    is_kms: wanted.key.is_some(),
                    key_id: wanted.key.clone(),
                    has_bucket_key: false,
                };
                let value = format!("on, as {}", words::encryption(&new));
                (Some(new), [value])
            }
            _ => (None, switch(false)),
        };
        let differs = !are_equal(&old, &new);
        Ok(differs.then(|| self.step("encryption", &value, Change::Encryption(new))))
    }

    async fn client_keys(&self) -> Result<Option<Step>> {
        let Some(blocks) = self.wanted.block_sse_c else {
            return Ok(None);
        };
        let old = self.settings.encryption_settings().await?;
        let blocked = if blocks {
            Blocked::ClientKeys
        } else {
            Blocked::Nothing
        };
        // Send no default encryption. The store then keeps the bucket's current one, and changes
        // only the block of SSE-C.
        let new = Configuration {
            default: None,
            blocked: Some(blocked),
        };
        let change = Change::Document("encryption", new.document());
        let differs = blocks != blocks_client_keys(&old);
        Ok(differs.then(|| self.step("block of SSE-C", &switch(blocks), change)))
    }

    /// Plans the access settings. The public access block and the ownership setting can make the
    /// store refuse a policy or an ACL. So these two change first if they become weaker, and last
    /// if they become stricter.
    async fn access(&self) -> Result<Vec<Step>> {
        let mut steps = Vec::new();
        steps.extend(self.policy().await?);
        steps.extend(self.acl().await?);

        if self.wanted.ownership.is_named() {
            let new = self.wanted.ownership.after(None);
            if new != self.settings.ownership().await? {
                let document = new.map(|ownership| {
                    XmlWriter::document("OwnershipControls", NAMESPACE, |xml| {
                        xml.element("Rule", |xml| xml.text("ObjectOwnership", ownership.name()));
                    })
                });
                let value = Vec::from_iter(new.map(|ownership| ownership.name().to_string()));
                let change = Change::Document("ownershipControls", document);
                let is_stricter = new == Some(Ownership::BucketOwnerEnforced);
                let at = if is_stricter { steps.len() } else { 0 };
                steps.insert(at, self.step("ownership", &value, change));
            }
        }

        if let Some(new) = self.wanted_block() {
            let old = self.settings.public_access().await?;
            if new != old {
                let change = Change::PublicAccess((new != PublicAccess::default()).then_some(new));
                let step = self.step("public access block", &words::public_access(new), change);
                let is_weaker =
                    old.block_acls && !new.block_acls || old.block_policy && !new.block_policy;
                let at = if is_weaker { 0 } else { steps.len() };
                steps.insert(at, step);
            }
        }
        Ok(steps)
    }

    /// Returns the public access block that the file asks for. A bucket that is created with a
    /// public ACL gets none, as in CreateBucket.
    fn wanted_block(&self) -> Option<PublicAccess> {
        let acl = self.wanted.acl.as_ref();
        let is_public = acl.is_some_and(|grants| grants.acl_of("").is_public());
        match &self.wanted.block_public {
            Some(block) => Some(block.setting()),
            None => (self.is_new && is_public).then(PublicAccess::default),
        }
    }

    async fn policy(&self) -> Result<Option<Step>> {
        let new = match &self.wanted.policy {
            Limit::Unnamed => return Ok(None),
            Limit::Removed => None,
            Limit::Set(policy) => Some(policy.text.clone()),
        };
        // Compare the texts, not their normal forms. The store returns a policy as it was written,
        // and only the store checks that the new text is valid.
        if new == self.settings.policy().await? && !self.renews_policy {
            return Ok(None);
        }
        let verb = if new.is_some() { "set" } else { "remove" };
        Ok(Some(Step {
            lines: vec![format!("{verb} the policy of the bucket {}", self.name)],
            loss: None,
            change: Change::Policy(new),
        }))
    }

    async fn acl(&self) -> Result<Option<Step>> {
        let Some(wanted) = &self.wanted.acl else {
            return Ok(None);
        };
        let old = self.settings.acl().await?;
        let new = wanted.acl_of(&old.owner);
        // Do not lift the block unasked, because that would also publish each object that has a
        // public ACL.
        if new.is_public()
            && !are_equal(&old, &new)
            && self.wanted_block().is_none()
            && self.settings.public_access().await?.ignore_acls
        {
            bail!(
                "the bucket ignores public ACLs; add `block_public = false`, which also publishes \
                 the objects that have such an ACL"
            );
        }
        let document = XmlWriter::document("AccessControlPolicy", NAMESPACE, |xml| new.write(xml));
        let change = Change::Document("acl", Some(document));
        let grants = words::acl(&new);
        Ok((!are_equal(&old, &new)).then(|| self.step("ACL grants", &grants, change)))
    }

    async fn website(&self) -> Result<Option<Step>> {
        if !self.wanted.website.is_named() {
            return Ok(None);
        }
        let old = self.settings.website().await?;
        let new = match &self.wanted.website {
            Limit::Set(Site::Pages(pages)) => Some(pages.applied_to(old.clone())?),
            _ => self.wanted.website_in_file.clone(),
        };
        let parts = new.as_ref().map(words::website).unwrap_or_default();
        let differs = !are_equal(&old, &new);
        Ok(differs.then(|| self.step("website", &parts, Change::Website(new))))
    }

    async fn cors(&self) -> Result<Option<Step>> {
        let Some(new) = &self.wanted.cors_rules else {
            return Ok(None);
        };
        let rules = words::cors(new);
        let differs = !are_equal(&self.settings.cors().await?, new);
        Ok(differs.then(|| self.step("CORS rules", &rules, Change::Cors(new.clone()))))
    }

    async fn tags(&self) -> Result<Option<Step>> {
        let Some(wanted) = &self.wanted.tags else {
            return Ok(None);
        };
        let new = Vec::from_iter(wanted.clone());
        let document = (!new.is_empty()).then(|| Settings::tags_document(&new));
        let tags = words::tags(&new);
        let differs = !are_equal(&self.settings.tags().await?, &new);
        Ok(differs.then(|| self.step("tags", &tags, Change::Document("tagging", document))))
    }

    async fn notifications(&self) -> Result<Option<Step>> {
        let Some(wanted) = &self.wanted.notify else {
            return Ok(None);
        };
        let new = Notify::rules(wanted)?;
        let rules = words::notifications(&new);
        let mut old = self.settings.notifications().await?;
        old.iter_mut().for_each(ignore_minio_form);
        let differs = !are_equal(&old, &new);
        Ok(differs.then(|| self.step("notifications", &rules, Change::Notifications(new))))
    }

    async fn lifecycle(&self) -> Result<Option<Step>> {
        let wanted = self.wanted;
        let has_days = wanted.expire_days.is_named() || wanted.old_versions_days.is_named();
        if !has_days && wanted.lifecycle_rules.is_none() {
            return Ok(None);
        }
        let old = self.settings.lifecycle().await?;
        let new = match &wanted.lifecycle_rules {
            Some(all) => all.clone(),
            None => with_rule(old.clone(), wanted),
        };
        if are_equal(&old, &new) {
            return Ok(None);
        }

        let old = old.normal_form();
        let is_added = |rule: &&Rule| !old.contains(&(*rule).clone().normal_form());
        let added = new.iter().filter(is_added);
        let deleting = added.filter(|rule| rule.deletes_versions());
        let deleting: Vec<_> = deleting.map(|rule| describe(self.name, rule)).collect();
        let loss = (!deleting.is_empty())
            .then(|| format!("set a rule for {}", deleting.join(", and for ")));
        let (setting, values) = if has_days {
            let own = new.iter().filter(|rule| rule.id == rule_id(""));
            let value = own.map(|rule| format!("delete {}", actions(rule)));
            ("lifecycle rule", Vec::from_iter(value))
        } else {
            let all = new.iter().map(|rule| describe(self.name, rule));
            ("lifecycle rules", Vec::from_iter(all))
        };
        let step = self.step(setting, &values, Change::Lifecycle(new));
        Ok(Some(Step { loss, ..step }))
    }
}

fn switch(is_on: bool) -> [String; 1] {
    [if is_on { "on" } else { "off" }.into()]
}

/// Lets a stored rule in MinIO's form count as a rule of the file. The file cannot name that form,
/// and replacing the rule would change the events that its receiver gets. A rule with a wildcard
/// keeps its form, because the same filter in the file selects other keys.
fn ignore_minio_form(rule: &mut notification::Rule) {
    let has_wildcard = rule.prefix.contains(['*', '?']) || rule.suffix.contains(['*', '?']);
    if rule.is_for_minio() && !has_wildcard {
        rule.arn.clear();
    }
}

/// Changes the lifecycle rule for the whole bucket, and keeps all other rules.
fn with_rule(mut rules: Vec<Rule>, wanted: &Bucket) -> Vec<Rule> {
    let id = rule_id("");
    let old = rules
        .iter()
        .position(|rule| rule.id == id)
        .map(|at| rules.remove(at));
    let mut rule = old.unwrap_or_default();
    rule.id = id;
    // Only setting a number of days enables the rule. Removing one action from a disabled rule must
    // not activate its other action.
    rule.is_enabled |= [wanted.expire_days, wanted.old_versions_days]
        .iter()
        .any(|days| matches!(days, Limit::Set(_)));
    if wanted.expire_days.is_named() {
        rule.expire = wanted.expire_days.after(None).map(Expire::Days);
        rule.all_versions &= rule.expire.is_some();
    }
    rule.old_versions = wanted.old_versions_days.after(rule.old_versions);
    if wanted.old_versions_days == Limit::Removed {
        // Without a number of days, `keep_versions` alone would delete all older versions at once.
        rule.keep_versions = 0;
    }
    let new = Some(rule).filter(|rule| rule.deletes_versions() || rule.uploads.is_some());
    rules.extend(new);
    rules
}
