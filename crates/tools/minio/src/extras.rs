//! Copies what MinIO has besides buckets and objects: users, quotas, targets and their rules.
//!
//! Whatever is missing in kvfs is added. Whatever differs is reported, and replaced only with
//! `--overwrite`.

mod config;
mod plan;
mod proxies;
pub(crate) mod quota;
mod receipts;
mod users;

use std::sync::Arc;

use admin_api::endpoints::TARGETS;
use anyhow::{Context, Result};
use client::s3::S3Path;
use client::{HttpAdmin, S3};
use http::{HeaderMap, Method, StatusCode};
use iam::access::policy::Policy;
use s3_wire::settings::notification;
use transfer::remote::Remote;
use transfer::{Options, Report, Skipped, TransferError};

use self::config::Config;
use self::plan::Plan;
pub use self::proxies::problem_with_proxies;
use crate::blocker::{Blocker, Kind, Skips};
use crate::identities::Identities;
use crate::notify::Declared;
use crate::volume::Volume;
use crate::{lifecycle, policy};

/// The name of the report about everything that belongs to no bucket.
pub const USERS: &str = "(users)";

/// The notice about the one way in which every migration widens permissions: users also get what
/// anonymous requests may do.
pub const FOR_EVERYONE: &str =
    "unlike in MinIO, users may also do what a bucket allows to everyone";

/// The name of the lifecycle rules among the settings of a bucket.
const LIFECYCLE: &str = "LifecycleConfigXML";

/// The MinIO installation to copy from.
pub enum Source {
    /// The files on its drives.
    Volume(Arc<Volume>),
    /// Its admin API.
    Running(Remote),
}

/// A MinIO installation, and the store that gets its users, quotas and targets.
pub struct Extras {
    /// The MinIO.
    pub source: Source,
    /// The id of its root key, which can have service accounts.
    pub root: Option<String>,
    /// A client for the account that gets the users.
    pub s3: S3,
    /// A client for quotas and targets.
    pub admin: HttpAdmin,
    /// The options of the import.
    pub options: Options,
    /// The items that are left out.
    pub skips: Skips,
}

/// Returns the identities and bucket settings that cannot be migrated, and that the user has not
/// chosen to skip. It only reads MinIO's drives, with blocking I/O, and needs no running store.
pub fn blockers(volume: &Volume, skips: &Skips) -> Result<Vec<Blocker>> {
    let mut found = Vec::new();
    if !skips.words.contains(&Skipped::Users) {
        found = Plan::new(&Identities::in_volume(volume)?, skips, None).blockers;
    }
    for bucket in volume.buckets()? {
        let settings = volume
            .settings(&bucket)
            .with_context(|| format!("the bucket {bucket}"))?;
        for (kind, name) in [
            (Kind::BucketPolicy, "PolicyConfigJSON"),
            (Kind::Lifecycle, LIFECYCLE),
            (Kind::Quota, "QuotaConfigJSON"),
        ] {
            if !skips.has(kind, &bucket)
                && let Some(text) = settings.get(name)
                && let Err(error) = check_setting(kind, &bucket, text)
            {
                found.push(Blocker::new(kind, &bucket, error));
            }
        }
    }
    Ok(found)
}

/// Lists what a migration would leave behind, as far as MinIO's drives alone can tell. It uses
/// blocking I/O. Unreadable items are ignored here, because [`blockers`] reports them.
pub(crate) fn left_behind(volume: &Volume, skips: &Skips) -> Vec<String> {
    let mut lines = Vec::new();
    if !skips.words.contains(&Skipped::Users)
        && let Ok(all) = Identities::in_volume(volume)
    {
        let root = bootstrap::text::variable("MINIO_ROOT_USER");
        lines = Plan::new(&all, skips, root.as_deref()).left_behind;
    }
    if !skips.words.contains(&Skipped::Settings) {
        match Config::read(volume) {
            Ok(config) => lines.extend(config.left_behind),
            Err(error) => lines.push(format!("the settings of the server: {error:#}")),
        }
        for bucket in volume.buckets().unwrap_or_default() {
            lines.extend(lost_actions(volume, &bucket));
        }
    }
    lines
}

/// Names the actions in a bucket's lifecycle rules that kvfs does not support. Unreadable rules are
/// ignored here, because the copy of the bucket reports them.
fn lost_actions(volume: &Volume, bucket: &str) -> Vec<String> {
    let text = volume
        .settings(bucket)
        .unwrap_or_default()
        .remove(LIFECYCLE);
    let rules = text.and_then(|text| lifecycle::translate(&text).ok());
    let actions = rules.into_iter().flat_map(|rules| rules.left_behind);
    actions
        .map(|action| format!("{bucket}: {action}"))
        .collect()
}

/// Fails if a store would refuse the translation of a bucket's setting.
fn check_setting(kind: Kind, bucket: &str, text: &[u8]) -> Result<()> {
    if kind == Kind::BucketPolicy {
        let translated = policy::of_bucket(serde_json::from_slice(text)?);
        Policy::parse(translated.to_string())?.check_resources(bucket)?;
    } else if kind == Kind::Quota {
        quota::in_document(&serde_json::from_slice(text)?)?;
    } else if let Some(document) = lifecycle::translate(text)?.document {
        s3_wire::settings::lifecycle::parse(document.as_bytes())?;
    }
    Ok(())
}

impl Source {
    /// Returns the source if the store is a MinIO, with a client that translates MinIO's policies.
    /// The test requests MinIO's health check, which other stores treat as a request for an object
    /// in a bucket `minio`.
    pub async fn detect(remote: &Remote) -> Option<Self> {
        let is_minio = !remote.is_aws() && remote.get("minio", "health/live", &[]).await.is_ok();
        is_minio.then(|| Self::Running(remote.clone().with_dialect(policy::DIALECT)))
    }
}

impl Extras {
    /// Copies the users and the targets of events. Returns `None` if the report would be empty.
    pub async fn of_server(&self) -> Option<Report> {
        let mut report = Report::new(USERS);
        // Log the notice only when a server imports MinIO's drives at its first start. `kvfs
        // import` prints the notice itself.
        if self.options.is_alone {
            tracing::info!("{FOR_EVERYONE}");
        }
        if !self.skips(Skipped::Users) {
            match self.identities().await {
                Ok(all) if all.is_empty() && !self.options.deletes => {}
                Ok(all) => users::carry(self, &all, &mut report).await,
                Err(error) if is_denied(&error) => {
                    report.leave_behind(
                        "users, if any: the access key has no permission to read them",
                    );
                }
                Err(error) => report.differ(format!(
                    "users: {error:#}; pass {} to import without them",
                    self.options.skip_syntax.word("users")
                )),
            }
        }
        if let Source::Volume(volume) = &self.source
            && !self.skips(Skipped::Settings)
            && !self.options.only_compares
            && let Err(error) = self.carry_config(volume, &mut report).await
        {
            report.leave_behind(format!("the settings of the server: {error:#}"));
        }
        let counts = report.copied + report.equal + report.deleted + report.differences();
        (counts > 0 || !report.not_carried.is_empty()).then_some(report)
    }

    /// Runs the copy of a whole bucket with its imported quota switched off, because a bucket in
    /// MinIO can be larger than its quota. If the process is killed, the next [`Self::of_bucket`]
    /// sets the quota again.
    pub async fn without_quota(&self, bucket: &str, copy: impl Future<Output = Report>) -> Report {
        let lifted = self.lift_quota(bucket).await;
        let mut report = copy.await;
        if let Some(bytes) = lifted
            && let Err(error) = quota::set(&self.admin, bucket, Some(bytes)).await
        {
            report.differ(format!(
                "{bucket}: its quota was switched off for the import, and could not be set again; \
                 repeat the import: {error}"
            ));
        }
        report
    }

    /// Removes the bucket's quota, and returns its limit. Errors are left to [`Self::of_bucket`] to
    /// report.
    async fn lift_quota(&self, bucket: &str) -> Option<u64> {
        if self.options.only_compares || self.skips.has(Kind::Quota, bucket) {
            return None;
        }
        let ours = quota::of(&self.admin, bucket).await.ok()?.bytes?;
        let theirs = self.quota(bucket).await.ok()?;
        if theirs != Some(ours) && !self.options.overwrites {
            return None;
        }
        quota::set(&self.admin, bucket, None).await.ok()?;
        Some(ours)
    }

    /// Copies the quota and the notification rules of a whole bucket. Call it after copying the
    /// objects. Otherwise each copied object would send an event, and the quota could stop the
    /// copy.
    pub async fn of_bucket(&self, report: &mut Report) {
        let bucket = report.bucket.clone();
        if report.failure.is_some() || self.skips(Skipped::Settings) {
            return;
        }
        if !self.skips.has(Kind::Quota, &bucket) {
            match self.carry_quota(&bucket, report).await {
                Ok(()) => {}
                Err(error) if is_denied(&error) => {
                    report.leave_behind(format!("{bucket}: its quota, if any: {error:#}"));
                }
                Err(error) => report.differ(format!(
                    "{bucket}: its quota: {error:#}; pass {} to import without quotas",
                    self.options.skip_syntax.word("quotas")
                )),
            }
        }
        if let Source::Volume(volume) = &self.source {
            for line in lost_actions(volume, &bucket) {
                report.leave_behind(line);
            }
        }
        if let Source::Volume(volume) = &self.source
            && let Err(error) = self.carry_rules(volume, &bucket, report).await
        {
            report.leave_behind(format!("{bucket}: event notifications: {error:#}"));
        }
    }

    fn skips(&self, what: Skipped) -> bool {
        self.options.skipped.contains(&what)
    }

    async fn identities(&self) -> Result<Identities> {
        match &self.source {
            Source::Running(remote) => {
                Identities::in_export(&remote.get("minio", "admin/v3/export-iam", &[]).await?)
            }
            Source::Volume(volume) => {
                let volume = volume.clone();
                tokio::task::spawn_blocking(move || Identities::in_volume(&volume)).await?
            }
        }
    }

    async fn quota(&self, bucket: &str) -> Result<Option<u64>> {
        let document = match &self.source {
            Source::Running(remote) => {
                let asked = remote
                    .get("minio", "admin/v3/get-bucket-quota", &[("bucket", bucket)])
                    .await;
                match asked {
                    Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => None,
                    found => Some(found?.to_vec()),
                }
            }
            Source::Volume(volume) => volume.settings(bucket)?.remove("QuotaConfigJSON"),
        };
        let document = serde_json::from_slice(document.as_deref().unwrap_or(b"null"))?;
        Ok(quota::in_document(&document)?)
    }

    async fn carry_quota(&self, bucket: &str, report: &mut Report) -> Result<()> {
        let theirs = self.quota(bucket).await?;
        let ours = quota::of(&self.admin, bucket).await;
        // A quota that exists only in kvfs does not count as a difference. So if MinIO has none,
        // ignore a failure to read the quota in kvfs, for which the access key may lack the
        // permission.
        if theirs.is_none() && (!self.options.overwrites || ours.is_err()) {
            return Ok(());
        }

        let ours = ours?.bytes;
        if ours == theirs {
            return Ok(());
        }
        anyhow::ensure!(
            !self.options.only_compares && (ours.is_none() || self.options.overwrites),
            "not the same in kvfs as in the source; pass --overwrite to replace it in kvfs"
        );
        quota::set(&self.admin, bucket, theirs).await?;
        if ours.is_some() {
            report.replaced.push(format!("{bucket}: its quota"));
        }
        Ok(())
    }

    /// Copies the notification rules, unless the bucket already has some in kvfs.
    async fn carry_rules(&self, volume: &Volume, bucket: &str, report: &mut Report) -> Result<()> {
        let has_rules = |document: &[u8]| String::from_utf8_lossy(document).contains("<Event>");
        let theirs = volume.settings(bucket)?.remove("NotificationConfigXML");
        let Some(theirs) =
            theirs.filter(|document| has_rules(document) && !self.options.only_compares)
        else {
            return Ok(());
        };
        let target = S3Path {
            bucket,
            key: b"",
            query: &[("notification", "")],
        };
        let (_, ours) = self
            .s3
            .send_request(Method::GET, target, HeaderMap::new(), "")
            .await?;
        if has_rules(&ours) {
            return Ok(());
        }

        // The store refuses all rules if one lacks its target, so leave out those. If the caller
        // may not list the targets, let the store decide.
        let mut rules = notification::parse(&theirs)?;
        if let Ok(known) = self.admin.fetch(&TARGETS).await {
            let is_lost = |rule: &mut notification::Rule| {
                known.iter().all(|target| target.name != rule.target)
            };
            for rule in rules.extract_if(.., is_lost) {
                report.leave_behind(format!(
                    "{bucket}: event notifications to {}, because there is no target {}",
                    rule.arn, rule.target
                ));
            }
        }
        let document = notification::document(&rules);
        self.s3
            .send_request(Method::PUT, target, HeaderMap::new(), document)
            .await?;
        Ok(())
    }

    /// Adds the webhooks and brokers that were set with `mc admin config set`, and reports the
    /// other settings of that command as not copied.
    async fn carry_config(&self, volume: &Volume, report: &mut Report) -> Result<()> {
        let config = Config::read(volume)?;
        for line in config.left_behind {
            report.leave_behind(line);
        }
        for target in config.targets {
            if let Err(error) = self.add_target(&target).await {
                report.leave_behind(format!("the target {}: {error:#}", target.name()));
            }
        }
        Ok(())
    }

    async fn add_target(&self, new: &Declared) -> Result<()> {
        let known = self
            .admin
            .fetch(&TARGETS)
            .await
            .context("listing the targets")?;
        if known.iter().all(|target| target.name != new.name()) {
            new.apply(&self.admin).await?;
        }
        Ok(())
    }
}

/// Returns whether the source or kvfs has responded with 403.
fn is_denied(error: &anyhow::Error) -> bool {
    let of_source = error.downcast_ref().and_then(TransferError::status);
    let of_target = error
        .downcast_ref::<crate::error::Refusal>()
        .map(|refusal| refusal.status);
    of_source.or(of_target) == Some(StatusCode::FORBIDDEN)
}
