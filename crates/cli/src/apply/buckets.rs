//! The buckets of `kvfs apply`, and their settings.

use anyhow::{Context, Result};
use api::BucketAdmin;
use api::usage::QuotaJson;
use bytes::Bytes;
use client::s3::Target;
use client::{NativeError, S3};
use domain::BucketName;
use domain::encryption::BucketEncryption;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use s3::wire::lifecycle::{self, Expire, Rule};
use s3::wire::xml::{NAMESPACE, XmlWriter};

use super::file::Bucket;
use crate::bucket::quota::usage_of;
use crate::bucket::settings;
use crate::iam::Iam;
use crate::session::Session;

/// The id of the lifecycle rule for the whole bucket, as `kvfs bucket lifecycle` writes it.
const RULE: &str = "kvfs:";

/// A setting that differs: what to say, its name in S3, and its document. Empty to remove it.
type Change = (&'static str, &'static str, String);

pub(super) async fn apply(
    session: &Session<'_>,
    iam: &mut Iam,
    name: &str,
    wanted: &Bucket,
) -> Result<()> {
    let exists = read(&iam.s3, name, "location").await?.is_some();
    if !exists {
        if !iam.is_dry_run {
            create(&iam.s3, name)
                .await
                .with_context(|| format!("create the bucket {name}"))?;
        }
        iam.changes.push(format!("create the bucket {name}"));
    }
    for (verb, setting, document) in differences(&iam.s3, name, wanted).await? {
        let what = format!("{verb} of the bucket {name}");
        if !iam.is_dry_run {
            let method = if document.is_empty() {
                Method::DELETE
            } else {
                Method::PUT
            };
            settings::change(&iam.s3, method, name, setting, document)
                .await
                .context(what.clone())?;
        }
        iam.changes.push(what);
    }
    set_quota(session, iam, name, wanted, exists).await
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
    let (admin, bucket) = (session.admin()?, BucketName::parse(name)?);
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
                .set_quota(&bucket, new.into())
                .await
                .context(what.clone())?;
        }
        iam.changes.push(what);
    }
    Ok(())
}

async fn create(s3: &S3, bucket: &str) -> Result<()> {
    let place = Target {
        bucket,
        ..Target::default()
    };
    let mut headers = HeaderMap::new();
    headers.insert("x-amz-kvfs-owns-objects", HeaderValue::from_static("true"));
    s3.ask(Method::PUT, place, headers, "").await?;
    Ok(())
}

/// Returns the document of a setting. `None` if it or the bucket does not exist.
async fn read(s3: &S3, bucket: &str, setting: &str) -> Result<Option<Bytes>> {
    match settings::get(s3, bucket, setting).await {
        Err(NativeError::Refused {
            status: StatusCode::NOT_FOUND,
            ..
        }) => Ok(None),
        document => Ok(Some(
            document.with_context(|| format!("reading the bucket {bucket}"))?,
        )),
    }
}

async fn differences(s3: &S3, name: &str, wanted: &Bucket) -> Result<Vec<Change>> {
    let mut changes = Vec::new();
    if let Some(keeps) = wanted.versions {
        let document = read(s3, name, "versioning").await?.unwrap_or_default();
        if keeps != String::from_utf8_lossy(&document).contains("<Status>Enabled") {
            let status = if keeps { "Enabled" } else { "Suspended" };
            let document = XmlWriter::document("VersioningConfiguration", NAMESPACE, |xml| {
                xml.text("Status", status)
            });
            changes.push(("set the versioning", "versioning", document));
        }
    }
    if let Some(encrypts) = wanted.encrypt
        && encrypts != read(s3, name, "encryption").await?.is_some()
    {
        let document =
            encrypts.then(|| s3::wire::encryption::document(&BucketEncryption::default()));
        changes.push((
            "set the encryption",
            "encryption",
            document.unwrap_or_default(),
        ));
    }
    if let Some(policy) = &wanted.policy
        && read(s3, name, "policy")
            .await?
            .is_none_or(|it| it != policy.text)
    {
        changes.push(("set the policy", "policy", policy.text.clone()));
    }
    if wanted.expire_days.or(wanted.old_versions_days).is_some() {
        let document = read(s3, name, "lifecycle").await?;
        let rules = document.map(|it| lifecycle::parse(&it)).transpose()?;
        changes.extend(with_rule(rules.unwrap_or_default(), wanted));
    }
    Ok(changes)
}

fn with_rule(mut rules: Vec<Rule>, wanted: &Bucket) -> Option<Change> {
    let old = rules
        .iter()
        .position(|it| it.id == RULE)
        .map(|at| rules.remove(at));
    let mut rule = old.clone().unwrap_or_default();
    rule.id = RULE.into();
    rule.is_enabled = true;
    rule.expire = wanted
        .expire_days
        .map(|days| Expire::Days(days.get()))
        .or(rule.expire);
    rule.old_versions = wanted
        .old_versions_days
        .map(u32::from)
        .or(rule.old_versions);
    if old.as_ref() == Some(&rule) {
        return None;
    }
    rules.push(rule);
    let document = XmlWriter::document("LifecycleConfiguration", NAMESPACE, |xml| {
        lifecycle::write(&rules, xml)
    });
    Some(("set the lifecycle rule", "lifecycle", document))
}
