//! The buckets of `kvfs apply`, and their settings.

use admin_api::AdminError;
use admin_api::buckets::compression::{NewCompression, WhichCompression};
use admin_api::buckets::history::{HistoryChange, HistoryReport};
use admin_api::buckets::usage::QuotaJson;
use admin_api::endpoints::requests::WhichBucket;
use admin_api::endpoints::{
    CHANGE_HISTORY, CHANGE_NAMED_KEYS, COMPRESSION, HISTORY, NAMED_KEYS, SET_COMPRESSION, SET_QUOTA,
};
use anyhow::{Context, Result};
use api::key_change::KeyChange;
use client::s3::S3Path;
use client::{NativeError, S3};
use domain::BucketName;
use domain::encryption::{DEFAULT_KEY, key_name};
use domain::feed;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use s3_wire::settings::lifecycle::Rule;

use super::file::{Bucket, File};
use super::replication;
use super::settings::{Planner, Step};
use super::targets::Targets;
use super::values::Limit;
use crate::bucket::history;
use crate::bucket::lifecycle::describe;
use crate::bucket::quota::usage_of;
use crate::bucket::replicate::WantedRule;
use crate::bucket_settings::{Settings, rule_id, words};
use crate::confirmation::{Ask, Loss, counted};
use crate::errors::needing_operator;
use crate::identities::iam::Iam;
use crate::output::human;
use crate::session::Session;

/// The parts of the `kvfs apply` file, outside a bucket's own section, that its setup depends on.
pub(super) struct Surroundings<'a> {
    pub targets: &'a Targets,
    /// The users that this run has created.
    pub new_users: &'a [&'a str],
}

/// Sets up a bucket. Returns whether it was created.
pub(super) async fn apply(
    session: &Session<'_>,
    iam: &mut Iam,
    name: &str,
    wanted: &Bucket,
    around: &Surroundings<'_>,
) -> Result<bool> {
    let reading = || format!("reading the bucket {name}");
    let s3 = iam.s3.clone();
    let mut settings = Settings::of(&s3, name);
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
            create(&s3, name)
                .await
                .with_context(|| format!("create the bucket {name}"))?;
        }
        iam.changes.push(format!("create the bucket {name}"));
    }

    // The bucket policy may still be bound to deleted users who had the same names as the new ones.
    // Storing the policy again binds it to the new users.
    let mut new_users = around.new_users.iter();
    let renews_policy = match &wanted.policy {
        Limit::Set(policy) => new_users.any(|user| names_user(&policy.text, user)),
        _ => false,
    };
    let planner = Planner {
        settings: &settings,
        name,
        wanted,
        is_new: !exists,
        renews_policy,
    };
    let steps = planner.steps().await.with_context(reading)?;
    let run = Run {
        session,
        settings: &settings,
        name,
        existed: exists,
    };
    // Replication rules need versioning, so remove them before versioning is suspended, and add
    // them after it is enabled.
    let rules = wanted.replicate.as_deref();
    if let Some(none @ []) = rules {
        run.set_rules(iam, none, around.targets).await?;
    }
    for step in steps {
        run.take(iam, step).await?;
    }
    if let Some(some @ [_, ..]) = rules {
        run.set_rules(iam, some, around.targets).await?;
    }

    if exists {
        warn_about_rest(session, &settings, name, wanted).await;
    }
    set_quota(session, iam, name, wanted, exists).await?;
    set_history(session, iam, name, wanted, exists).await?;
    set_compression(session, iam, name, wanted, exists).await?;
    Ok(!exists)
}

/// Executes the planned steps for one bucket.
struct Run<'a, 'out> {
    session: &'a Session<'out>,
    settings: &'a Settings<'a>,
    name: &'a str,
    existed: bool,
}

impl Run<'_, '_> {
    async fn take(&self, iam: &mut Iam, step: Step) -> Result<()> {
        if let Some(what) = step.loss.filter(|_| self.existed) {
            Loss::of(what).confirm(self.session, Ask::IfWarned.or_dry_run(iam.is_dry_run))?;
        }
        if !iam.is_dry_run {
            let set = self.settings.set(step.change).await;
            set.with_context(|| step.lines.join(", and "))?;
        }
        iam.changes.extend(step.lines);
        Ok(())
    }

    /// Sets the replication rules. The old rules are read only now, because a store that replicates
    /// all its buckets adds a rule when versioning is enabled.
    async fn set_rules(
        &self,
        iam: &mut Iam,
        wanted: &[WantedRule],
        targets: &Targets,
    ) -> Result<()> {
        let name = self.name;
        let step = replication::plan(self.settings, name, wanted, targets, iam.is_dry_run).await;
        match step
            .with_context(|| format!("checking the replication rules of the bucket {name}"))?
        {
            Some(step) => self.take(iam, step).await,
            None => Ok(()),
        }
    }
}

/// Creates the KMS keys that the buckets of a file encrypt with. If several sites apply the file,
/// each generates its own key material.
pub(super) async fn create_kms_keys(
    session: &Session<'_>,
    iam: &mut Iam,
    file: &File,
) -> Result<()> {
    let mut names = Vec::new();
    for bucket in file.buckets.values() {
        if let Limit::Set(encrypt) = &bucket.encrypt {
            names.extend(encrypt.key.as_deref().map(key_name));
        }
    }
    names.retain(|name| *name != DEFAULT_KEY);
    names.sort_unstable();
    names.dedup();
    if names.is_empty() {
        return Ok(());
    }

    let admin = session.gateway_admin()?;
    // If the keys cannot be listed, assume that they exist. The owner of a bucket may use a KMS key
    // without having the permission to list keys.
    let Ok(known) = admin.fetch(&NAMED_KEYS).await else {
        return Ok(());
    };
    names.retain(|name| known.keys.iter().all(|key| key.name != *name));
    for name in names {
        let what = format!("create the KMS key {name}");
        if !iam.is_dry_run {
            let change = KeyChange::Create { name: name.into() };
            let sent = admin.send(&CHANGE_NAMED_KEYS, &change).await;
            sent.context(what.clone())?;
        }
        iam.changes.push(what);
    }
    Ok(())
}

/// Warns about settings that the file does not name and that delete, limit or publish objects, if
/// the caller may read these settings.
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
    if summary.lifecycle_rules > Some(0) && wanted.lifecycle_rules.is_none() {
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
        ("quota", quota.bytes.is_some(), wanted.quota.is_named()),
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
    if summary.brief.is_public && !wanted.policy.is_named() && wanted.acl.is_none() {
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
    if !wanted.quota.is_named() && !wanted.max_objects.is_named() {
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
        bytes: wanted.quota.after(old.bytes),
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

/// Fails if the file changes the length of a history to an ambiguous value, such as `6m`.
pub(super) async fn check_histories(session: &Session<'_>, file: &File) -> Result<()> {
    for (name, wanted) in &file.buckets {
        if let Limit::Set(rule) = &wanted.history
            && rule.keep.check(None).is_err()
        {
            let which = WhichBucket::new(&BucketName::parse(name)?);
            let old = match session.admin()?.query(&HISTORY, &which).await {
                Err(AdminError::NotFound(_)) => HistoryReport::default(),
                found => found.map_err(needing_operator)?,
            };
            history::check_length(&rule.keep, &old)
                .with_context(|| format!("buckets.{name}.history"))?;
        }
    }
    Ok(())
}

async fn set_history(
    session: &Session<'_>,
    iam: &mut Iam,
    name: &str,
    wanted: &Bucket,
    existed: bool,
) -> Result<()> {
    if !wanted.history.is_named() {
        return Ok(());
    }
    let admin = session.admin()?;
    let which = WhichBucket::new(&BucketName::parse(name)?);
    let what = format!("set the history of the bucket {name}");
    let mut old = HistoryReport::default();
    if existed {
        let found = admin.query(&HISTORY, &which).await;
        old = found.map_err(needing_operator).context(what.clone())?;
    }

    let mut new = HistoryReport::default();
    let mut change = HistoryChange::Off;
    if let Limit::Set(rule) = &wanted.history {
        let has_history = old.restorable_since.is_some();
        let max_changes = rule
            .max_changes
            .after(has_history.then_some(old.max_changes));
        new = HistoryReport {
            restorable_since: Some(String::new()),
            keep_seconds: rule.keep.duration.as_secs(),
            max_changes: max_changes.unwrap_or(feed::Rule::default().max_changes),
            max_bytes: rule
                .max_bytes
                .after(old.max_bytes)
                .filter(|bytes| *bytes > 0),
            is_strict: rule.strict.unwrap_or(has_history && old.is_strict),
            ..new
        };
        change = HistoryChange::Keep {
            seconds: Some(new.keep_seconds),
            max_changes: Some(new.max_changes),
            is_strict: Some(new.is_strict).filter(|is_strict| *is_strict != old.is_strict),
            max_bytes: Some(new.max_bytes.unwrap_or(0)),
            now: false,
        };
    }
    let value = words::history(&new);
    if value == words::history(&old) {
        return Ok(());
    }

    if let Some((lost, ask)) = history::loss(name, &change, &old) {
        Loss::of(lost).confirm(session, ask.or_dry_run(iam.is_dry_run))?;
    }
    if !iam.is_dry_run {
        let sent = admin.call(&CHANGE_HISTORY, &which.into(), &change).await;
        sent.context(what.clone())?;
    }
    let value = value.unwrap_or_else(|| "none".into());
    iam.changes.push(format!("{what} to {value}"));
    Ok(())
}

async fn set_compression(
    session: &Session<'_>,
    iam: &mut Iam,
    name: &str,
    wanted: &Bucket,
    existed: bool,
) -> Result<()> {
    if !wanted.compression.is_named() {
        return Ok(());
    }
    let admin = session.admin()?;
    let which = WhichCompression {
        bucket: Some(name.into()),
    };
    let what = format!("set the compression of the bucket {name}");
    let mut old = None;
    if existed {
        let found = admin.query(&COMPRESSION, &which).await;
        let report = found.map_err(needing_operator).context(what.clone())?;
        old = (!report.is_inherited).then_some(report.setting);
    }

    let setting = wanted.compression.after(old);
    if setting != old {
        if !iam.is_dry_run {
            let new = NewCompression { setting };
            let sent = admin.call(&SET_COMPRESSION, &which, &new).await;
            sent.context(what.clone())?;
        }
        let value = setting.map_or("that of the store".into(), |mode| mode.to_string());
        iam.changes.push(format!("{what} to {value}"));
    }
    Ok(())
}
