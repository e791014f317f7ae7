//! `kvfs mb` and `kvfs rb`, which are also `kvfs bucket create` and `kvfs bucket remove`.

use admin_api::AdminError;
use anyhow::{Result, ensure};
use clap::Args;
use client::native::check_bucket;
use client::s3::S3Path;
use client::{NativeError, S3};
use http::{HeaderMap, HeaderValue, Method};
use serde_json::json;

use crate::bucket_settings::{Change, Settings};
use crate::confirmation::{Ask, Consent, Loss};
use crate::errors::WrongUsage;
use crate::history::Keys;
use crate::objects::api::client;
use crate::objects::removal::{Removal, RemovalReport};
use crate::session::Session;

/// Make a bucket.
#[derive(Args)]
pub struct Mb {
    /// Name of the bucket.
    bucket: String,
    /// Keep old versions of its objects.
    #[arg(long)]
    versions: bool,
    /// Permanently enable object lock and versioning. See `kvfs bucket lock`.
    #[arg(long)]
    lock: bool,
}

impl Mb {
    /// Runs `kvfs mb`.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        if self.versions || self.lock {
            return self.run_over_s3(session).await;
        }
        check_bucket(&self.bucket)?;
        client(session)?.create_bucket(&self.bucket).await?;
        self.show(session, "created")
    }

    /// Runs `kvfs bucket create`.
    pub async fn run_over_s3(self, session: &mut Session<'_>) -> Result<()> {
        check_bucket(&self.bucket)?;
        let s3 = session.s3()?;
        // Check first whether the bucket exists, to print the right message. The PUT reports
        // success for an existing bucket too.
        let found = send(&s3, Method::HEAD, &self.bucket, HeaderMap::new()).await;
        let mut headers = HeaderMap::new();
        if self.lock {
            headers.insert(
                "x-amz-bucket-object-lock-enabled",
                HeaderValue::from_static("true"),
            );
        }
        send(&s3, Method::PUT, &self.bucket, headers).await?;
        if self.versions {
            let change = Change::Versioning { is_enabled: true };
            Settings::of(&s3, &self.bucket).set(change).await?;
        }
        self.show(session, found.map_or("created", |()| "you already have"))
    }

    fn show(&self, session: &mut Session<'_>, verb: &str) -> Result<()> {
        session.show(&json!({ "created": self.bucket }), |out, _| {
            writeln!(out, "{verb} {}", self.bucket)
        })
    }
}

/// Remove a bucket.
#[derive(Args)]
pub struct Rb {
    /// Name of the bucket.
    bucket: String,
    /// Delete all its objects and their versions first. Locked versions stay.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    consent: Consent,
}

impl Rb {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let bucket = &self.bucket;
        check_bucket(bucket)?;
        if !self.consent.dry_run {
            Loss::of(format!("remove the bucket {bucket}"))
                .confirm(session, Ask::IfWarned.unless(self.consent.yes))?;
        }
        if self.force {
            return self.with_objects(session).await;
        }
        ensure!(
            !self.consent.dry_run,
            WrongUsage("--dry-run needs --force".into())
        );
        client(session)?.delete_bucket(bucket).await?;
        session.show(&json!({ "removed": bucket }), |out, _| {
            writeln!(out, "removed {bucket}")
        })
    }

    async fn with_objects(&self, session: &mut Session<'_>) -> Result<()> {
        let removal = Removal {
            store: &crate::objects::api::s3(session)?,
            bucket: &self.bucket,
            prefix: "",
            has_versions: true,
        };
        let s3 = session.s3()?;
        if self.consent.dry_run {
            self.check_history(&s3).await?;
            let report = removal.run(session, &self.consent).await?;
            return removal.show(session, report);
        }

        // Try the removal first, so that a caller who may not remove the bucket deletes no objects.
        let remove = || send(&s3, Method::DELETE, &self.bucket, HeaderMap::new());
        let mut removed = remove().await;
        let mut report = RemovalReport::default();
        let code = removed.as_ref().err().and_then(NativeError::code);
        if code.is_some_and(|code| code.to_string() == "BucketNotEmpty") {
            self.check_history(&s3).await?;
            report = removal.run(session, &self.consent).await?;
            removed = remove().await;
        } else if removed.is_err() {
            return Ok(removed?);
        }
        report.removed = removed.is_ok().then(|| self.bucket.clone());
        removal.show(session, report)?;
        Ok(removed?)
    }

    /// Fails if the bucket has a history, which would keep the deleted objects and so prevent the
    /// removal of the bucket.
    async fn check_history(&self, s3: &S3) -> Result<()> {
        let bucket = &self.bucket;
        ensure!(
            !Keys::parse(bucket)?.has_history(s3).await,
            AdminError::Conflict(format!(
                "{bucket} has a history, so nothing was deleted; end that first with \
                 `kvfs bucket history {bucket} --off`"
            ))
        );
        Ok(())
    }
}

async fn send(
    s3: &S3,
    method: Method,
    bucket: &str,
    headers: HeaderMap,
) -> Result<(), NativeError> {
    let target = S3Path {
        bucket,
        ..S3Path::default()
    };
    s3.send_request(method, target, headers, "").await.map(drop)
}
