//! The buckets of `kvfs apply`, and their settings.

use anyhow::{Context, Result};
use api::endpoints::SET_QUOTA;
use api::endpoints::requests::WhichBucket;
use api::usage::QuotaJson;
use client::s3::S3Path;
use client::{NativeError, S3};
use domain::BucketName;
use domain::encryption::BucketEncryption;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use s3::wire::lifecycle::{Expire, Rule};

use super::file::{Bucket, Limit};
use crate::bucket::lifecycle::{actions, describe};
use crate::bucket::quota::usage_of;
use crate::bucket_settings::{Change, Settings, rule_id};
use crate::errors::needing_operator;
use crate::gate::{Ask, Loss, counted};
use crate::identities::iam::Iam;
use crate::output::human;
use crate::session::Session;

pub(super) async fn apply(
    session: &Session<'_>,
    iam: &mut Iam,
    name: &str,
    wanted: &Bucket,
    new_users: &[&str],
) -> Result<()> {
    let reading = || format!("reading the bucket {name}");
    let mut settings = Settings::of(&iam.s3, name);
    let exists = match settings.get("location").await {
        Err(NativeError::Refused {
            status: StatusCode::NOT_FOUND,
            ..
        }) => false,
        found => found.with_context(reading)?.is_some(),
    };
    settings.is_planned = !exists && iam.is_dry_run;
    if !exists {
        if !iam.is_dry_run {
            create(&iam.s3, name)
                .await
                .with_context(|| format!("create the bucket {name}"))?;
        }
        iam.changes.push(format!("create the bucket {name}"));
    }
    let mut changes = differences(&settings, wanted).await.with_context(reading)?;
    // Its statements may be bound to earlier users with these names.
    if let Some(policy) = &wanted.policy
        && new_users.iter().any(|user| names_user(&policy.text, user))
        && !changes
            .iter()
            .any(|change| matches!(change, Change::Policy(_)))
    {
        changes.push(Change::Policy(Some(policy.text.clone())));
    }
    for change in changes {
        if let Change::Lifecycle(rules) = &change
            && let Some(rule) = rules.iter().find(|rule| rule.id == rule_id(""))
            && exists
            && rule.deletes_versions()
        {
            let loss = Loss::of(format!("set a rule for {}", describe(name, rule)));
            loss.pass(session, Ask::InDoubt.or_dry_run(iam.is_dry_run))?;
        }
        let what = describe_change(name, &change);
        if !iam.is_dry_run {
            settings.set(change).await.context(what.clone())?;
        }
        iam.changes.push(what);
    }
    if exists {
        warn_about_rest(session, &settings, name, wanted).await;
    }
    set_quota(session, iam, name, wanted, exists).await
}

/// Returns a line of the plan, with the value as it was understood.
fn describe_change(bucket: &str, change: &Change) -> String {
    let switch = |is_on: bool| format!(" to {}", if is_on { "on" } else { "off" });
    let (setting, value) = match change {
        Change::Versioning { is_enabled } => ("versioning", switch(*is_enabled)),
        Change::Encryption(default) => ("encryption", switch(default.is_some())),
        Change::Lifecycle(rules) => {
            let own = rules.iter().find(|rule| rule.id == rule_id(""));
            let value = own.map(|rule| format!(" to delete {}", actions(rule)));
            ("lifecycle rule", value.unwrap_or_else(|| " to none".into()))
        }
        Change::Website(None) => ("website", switch(false)),
        Change::Website(Some(site)) => {
            let mut value = format!(" to the index page {}", site.index);
            if let Some(page) = &site.error {
                value += &format!(" and the error page {page}");
            }
            ("website", value)
        }
        Change::Policy(_) => ("policy", String::new()),
        Change::PublicAccess(_) => ("public access block", String::new()),
        Change::Lock(_) => ("object lock", String::new()),
        Change::Cors(_) => ("CORS rules", String::new()),
        Change::Replication(_) => ("replication rules", String::new()),
        Change::Notifications(_) => ("notifications", String::new()),
    };
    format!("set the {setting} of the bucket {bucket}{value}")
}

/// Names what deletes, limits or publishes objects without the file, if the caller may see it.
async fn warn_about_rest(
    session: &Session<'_>,
    settings: &Settings<'_>,
    name: &str,
    wanted: &Bucket,
) {
    let Ok(summary) = session.summary(name).await else {
        return;
    };
    let mut rules = Vec::new();
    if summary.lifecycle_rules > Some(0) {
        rules = settings.lifecycle().await.unwrap_or_default();
    }
    let mut own = Rule::default();
    for rule in rules.into_iter().filter(|rule| rule.is_enabled) {
        if rule.id == rule_id("") {
            own = rule;
        } else if rule.deletes_versions() {
            eprintln!(
                "warning: a lifecycle rule that is not in the file applies too: {}",
                describe(name, &rule)
            );
        }
    }

    let quota = summary.quota.unwrap_or_default();
    for (field, is_set, is_named) in [
        (
            "expire_days",
            own.expire.is_some(),
            wanted.expire_days.is_named(),
        ),
        (
            "old_versions_days",
            own.old_versions.is_some(),
            wanted.old_versions_days.is_named(),
        ),
        (
            "quota",
            quota.bytes.is_some(),
            wanted.quota_bytes.is_named(),
        ),
        (
            "max_objects",
            quota.objects.is_some(),
            wanted.max_objects.is_named(),
        ),
    ] {
        if is_set && !is_named {
            eprintln!(
                "warning: the bucket {name} keeps its {field}, although the file does not set \
                 it. To remove it, write {field} = \"none\""
            );
        }
    }
    if summary.brief.is_public && wanted.policy.is_none() {
        eprintln!("warning: the bucket {name} stays public; see `kvfs bucket access {name}`");
    }
}

/// Returns whether a policy has an ARN that ends with the name of a user.
fn names_user(policy: &str, name: &str) -> bool {
    let end = format!("/{}", name.to_ascii_lowercase());
    let mut texts = policy.split('"').map(str::to_ascii_lowercase);
    texts.any(|text| text.contains(":user/") && text.ends_with(&end))
}

async fn set_quota(
    session: &Session<'_>,
    iam: &mut Iam,
    name: &str,
    wanted: &Bucket,
    existed: bool,
) -> Result<()> {
    if !wanted.quota_bytes.is_named() && !wanted.max_objects.is_named() {
        return Ok(());
    }
    let admin = session.admin()?;
    let bucket = BucketName::parse(name)?;
    let what = format!("set the quota of the bucket {name}");
    let old = if existed {
        usage_of(&admin, &bucket)
            .await
            .map_err(needing_operator)
            .context(what.clone())?
            .quota
    } else {
        QuotaJson::default()
    };
    let new = QuotaJson {
        bytes: wanted.quota_bytes.after(old.bytes),
        objects: wanted.max_objects.after(old.objects),
    };
    if new != old {
        if !iam.is_dry_run {
            admin
                .call(&SET_QUOTA, &WhichBucket::new(&bucket), &new)
                .await
                .context(what.clone())?;
        }
        let size = new.bytes.map_or("any size".into(), human);
        let objects = new.objects.map_or("any number of objects".into(), |count| {
            counted(count, "object")
        });
        iam.changes.push(format!("{what} to {size} and {objects}"));
    }
    Ok(())
}

async fn create(s3: &S3, bucket: &str) -> Result<()> {
    let place = S3Path {
        bucket,
        ..S3Path::default()
    };
    let mut headers = HeaderMap::new();
    headers.insert("x-amz-kvfs-owns-objects", HeaderValue::from_static("true"));
    s3.send_request(Method::PUT, place, headers, "").await?;
    Ok(())
}

async fn differences(settings: &Settings<'_>, wanted: &Bucket) -> Result<Vec<Change>> {
    let mut changes = Vec::new();
    if let Some(is_enabled) = wanted.versions
        && is_enabled != (settings.versioning().await? == "Enabled")
    {
        changes.push(Change::Versioning { is_enabled });
    }
    if let Some(encrypts) = wanted.encrypt
        && encrypts != settings.encryption().await?.is_some()
    {
        changes.push(Change::Encryption(encrypts.then(BucketEncryption::default)));
    }
    if let Some(policy) = &wanted.policy
        && settings
            .get("policy")
            .await?
            .is_none_or(|current| current != policy.text)
    {
        changes.push(Change::Policy(Some(policy.text.clone())));
    }
    if let Some(pages) = &wanted.website {
        let old = settings.website().await?;
        let new = Some(pages.applied_to(old.clone())?);
        changes.extend((new != old).then_some(Change::Website(new)));
    }
    if let Some(rules) = &wanted.replicate {
        let old = settings.replication().await?;
        let new = crate::bucket::replicate::WantedRule::all_applied_to(rules, &old);
        if new != old {
            // Rules need versioning, so they are removed before it ends, and added after it begins.
            let at = if new.is_empty() { 0 } else { changes.len() };
            changes.insert(at, Change::Replication(new));
        }
    }
    if wanted.expire_days.is_named() || wanted.old_versions_days.is_named() {
        changes.extend(with_rule(settings.lifecycle().await?, wanted));
    }
    Ok(changes)
}

/// Changes the rule for the whole bucket. Returns `None` if it is as wanted.
fn with_rule(mut rules: Vec<Rule>, wanted: &Bucket) -> Option<Change> {
    let id = rule_id("");
    let old = rules
        .iter()
        .position(|rule| rule.id == id)
        .map(|at| rules.remove(at));
    let mut rule = old.clone().unwrap_or_default();
    rule.id = id;
    // To remove one time must not enable the other.
    rule.is_enabled |= [wanted.expire_days, wanted.old_versions_days]
        .iter()
        .any(|days| matches!(days, Limit::Set(_)));
    if wanted.expire_days.is_named() {
        rule.expire = wanted.expire_days.after(None).map(Expire::Days);
        rule.all_versions &= rule.expire.is_some();
    }
    rule.old_versions = wanted.old_versions_days.after(rule.old_versions);
    if wanted.old_versions_days == Limit::Removed {
        // Without days, this number would delete all further versions at once.
        rule.keep_versions = 0;
    }
    let new = Some(rule).filter(|rule| rule.deletes_versions() || rule.uploads.is_some());
    if old == new {
        return None;
    }
    rules.extend(new);
    Some(Change::Lifecycle(rules))
}
