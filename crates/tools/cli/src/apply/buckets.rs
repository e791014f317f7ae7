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

use super::file::Bucket;
use crate::bucket::quota::usage_of;
use crate::bucket_settings::{Change, Settings, rule_id};
use crate::identities::iam::Iam;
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
        let setting = match change {
            Change::Versioning { .. } => "versioning",
            Change::Encryption(_) => "encryption",
            Change::Policy(_) => "policy",
            Change::PublicAccess(_) => "public access block",
            Change::Lifecycle(_) => "lifecycle rule",
            Change::Website(_) => "website",
            Change::Lock(_) => "object lock",
            Change::Cors(_) => "CORS rules",
            Change::Notifications(_) => "notifications",
        };
        let what = format!("set the {setting} of the bucket {name}");
        if !iam.is_dry_run {
            settings.set(change).await.context(what.clone())?;
        }
        iam.changes.push(what);
    }
    set_quota(session, iam, name, wanted, exists).await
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
    if wanted.quota_bytes.is_none() && wanted.max_objects.is_none() {
        return Ok(());
    }
    let admin = session.admin()?;
    let bucket = BucketName::parse(name)?;
    let what = format!("set the quota of the bucket {name}");
    let old = if existed {
        usage_of(&admin, &bucket).await.context(what.clone())?.quota
    } else {
        QuotaJson::default()
    };
    let new = QuotaJson {
        bytes: wanted.quota_bytes.or(old.bytes),
        objects: wanted.max_objects.or(old.objects),
    };
    if new != old {
        if !iam.is_dry_run {
            admin
                .call(&SET_QUOTA, &WhichBucket::new(&bucket), &new)
                .await
                .context(what.clone())?;
        }
        iam.changes.push(what);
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
    if wanted.expire_days.or(wanted.old_versions_days).is_some() {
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
    rule.is_enabled = true;
    rule.expire = wanted.expire_days.map(Expire::Days).or(rule.expire);
    rule.old_versions = wanted.old_versions_days.or(rule.old_versions);
    if old.as_ref() == Some(&rule) {
        return None;
    }
    rules.push(rule);
    Some(Change::Lifecycle(rules))
}
