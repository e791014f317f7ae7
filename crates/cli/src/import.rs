//! `kvfs import`: copies buckets from another S3 store.
//!
//! There is no list of what was copied. Each run compares the lists of both stores, and copies what
//! is missing here. So an import can be interrupted and repeated at any time, also while clients
//! write to the source. After copying, the lists are compared again, until nothing is missing.

mod copy;
mod listing;
mod plan;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use bootstrap::SystemClock;
use bootstrap::tls::{ClientFiles, ClientTls};
use clap::Args;
use client::s3::Target;
use client::{NativeError, S3};
use http::{HeaderMap, Method, StatusCode};
use s3::wire::xml::Element;
use serde::Serialize;
use tokio::task::JoinSet;

use crate::bucket::versions;
use crate::errors::DifferentCopies;
use crate::link::Link;
use crate::output::{Output, human};
use crate::progress::Progress;
use crate::session::{Session, aws_key};
use crate::terminal::OneLine;
use copy::Copier;
use listing::Listing;
use plan::{Plan, Version, plan};

/// Maximum number of problems to list. Further ones are only counted.
const MAX_PROBLEMS: usize = 20;

/// Comparisons after which an import ends even if clients of the source still write.
const MAX_ROUNDS: usize = 10;

/// Files in which Linux distributions keep the certificates of public authorities.
const SYSTEM_CAS: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Copy buckets from another S3 store, such as MinIO, Garage or Ceph.
#[derive(Args)]
#[command(after_help = "\
The access key for the other store comes from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
Examples:
  kvfs import --from http://minio:9000 s3://photos          one bucket
  kvfs import --from http://minio:9000 s3://photos/2024/    only keys with this prefix
  kvfs import --from http://minio:9000 s3://                all buckets
  kvfs import --from http://minio:9000 --compare s3://      show what is missing

Versions, delete markers, tags, metadata and object locks are copied. Policies, ACLs and lifecycle \
rules are not. What is here already is not copied again, and what was changed here later is kept. \
So you can run an import while clients still use the other store, and once more after they have \
moved.")]
pub struct Import {
    /// What to copy: s3://BUCKET, s3://BUCKET/PREFIX, or s3:// for all buckets.
    #[arg(required = true, value_name = "S3-URL")]
    sources: Vec<String>,
    /// Address of the other store, for example http://minio:9000.
    #[arg(long, value_name = "URL")]
    from: String,
    /// Region of the other store. Garage calls it `garage`.
    #[arg(long, env = "AWS_REGION", default_value = "us-east-1")]
    region: String,
    /// CA of the other store, as a PEM file. Default: the authorities that this system trusts.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Number of keys to copy at the same time.
    #[arg(short, long, default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: u16,
    /// Only compare. The exit code is 10 if something is missing here.
    #[arg(long)]
    compare: bool,
}

/// The result for a bucket.
#[derive(Debug, Default, Serialize)]
struct ImportReport {
    bucket: String,
    /// Versions that were copied.
    copied: u64,
    /// Their size.
    copied_bytes: u64,
    /// Keys that are equal on both sides.
    equal: u64,
    /// Keys that were changed here after the last change in the source.
    newer_here: u64,
    /// Versions that are missing here.
    missing: u64,
    /// Reasons why versions could not be copied, at most [`MAX_PROBLEMS`].
    problems: Vec<String>,
    /// Copies that may have another content than the source.
    different: u64,
    /// What is different, at most [`MAX_PROBLEMS`] messages.
    differences: Vec<String>,
}

impl Import {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let source = self.source()?;
        let target = session.s3()?;
        let progress = match session.output {
            Output::Text => Progress::of_many(0, 0),
            Output::Json => Progress::quiet(),
        };

        let mut reports = Vec::new();
        for (bucket, prefix) in self.buckets(&source).await? {
            let copier = Copier {
                source: source.clone(),
                target: target.clone(),
                bucket,
                progress: progress.clone(),
            };
            let report = self.import(&copier, &prefix).await;
            reports.push(report.with_context(|| format!("bucket {}", copier.bucket))?);
        }
        progress.end();

        session.show(&reports, |out, reports| {
            reports.iter().try_for_each(|report| report.show(out))
        })?;
        let wrong = reports
            .iter()
            .map(|report| report.missing + report.different);
        match wrong.sum() {
            0 => Ok(()),
            wrong => Err(DifferentCopies(wrong).into()),
        }
    }

    /// Returns a client for the other store.
    fn source(&self) -> Result<S3> {
        let expected = "expected http://HOST:PORT or https://HOST:PORT";
        let (scheme, host) = self
            .from
            .trim_end_matches('/')
            .split_once("://")
            .with_context(|| format!("--from {}: {expected}", self.from))?;
        let (port, files) = match scheme {
            "http" => (80, None),
            "https" => {
                let ca = self.ca.clone().or_else(system_ca);
                let ca =
                    ca.context("found no certificates of public authorities; name --ca FILE")?;
                (443, Some(ClientFiles { ca, pair: None }))
            }
            _ => bail!("--from {}: {expected}", self.from),
        };
        let has_port = host.rsplit_once(':').is_some_and(|(_, port)| {
            !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit())
        });
        let address = if has_port {
            host.to_string()
        } else {
            format!("{host}:{port}")
        };
        let key = aws_key(&self.region).context(
            "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to an access key of the other store",
        )?;
        let link = match files {
            None => Link::default(),
            Some(files) => Link(Some(Arc::new(ClientTls::open(files)?))),
        };
        let clock = Arc::new(SystemClock::new());
        Ok(S3::new(link.connector(), clock, address, key))
    }

    /// Returns the buckets to copy, with the prefix of their keys.
    async fn buckets(&self, source: &S3) -> Result<Vec<(String, String)>> {
        let mut buckets = Vec::new();
        for url in &self.sources {
            let path = url.strip_prefix("s3://");
            let path = path.with_context(|| format!("{url}: expected s3://BUCKET/PREFIX"))?;
            if path.is_empty() {
                let document = get(source, Target::default()).await?;
                let root = Element::parse(&document, "ListAllMyBucketsResult")?;
                let list = root.child("Buckets")?;
                for bucket in list.into_iter().flat_map(|list| list.all("Bucket")) {
                    buckets.push((bucket.required("Name")?.to_string(), String::new()));
                }
            } else {
                let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
                client::native::check_bucket(bucket)?;
                buckets.push((bucket.to_string(), prefix.to_string()));
            }
        }
        Ok(buckets)
    }

    /// Copies a bucket until a comparison finds nothing to copy.
    async fn import(&self, copier: &Copier, prefix: &str) -> Result<ImportReport> {
        let versioning = versions::status(&copier.source, &copier.bucket).await?;
        if !self.compare {
            create_bucket(copier).await?;
            if !versioning.is_empty() {
                versions::set(&copier.target, &copier.bucket, "Enabled").await?;
            }
        }

        let mut total = ImportReport::default();
        for _ in 0..MAX_ROUNDS {
            let round = self.round(copier, prefix, !versioning.is_empty()).await?;
            let is_done = round.copied == 0;
            total = total.then(round);
            if is_done {
                break;
            }
        }
        if !self.compare && versioning == "Suspended" {
            versions::set(&copier.target, &copier.bucket, "Suspended").await?;
        }
        Ok(total)
    }

    /// Compares all keys, and copies what is missing here.
    async fn round(
        &self,
        copier: &Copier,
        prefix: &str,
        has_versions: bool,
    ) -> Result<ImportReport> {
        let mut theirs = Listing::new(&copier.source, &copier.bucket, prefix, has_versions);
        let mut ours = Listing::new(&copier.target, &copier.bucket, prefix, has_versions);
        let mut present = match ours.next().await {
            Err(error) if self.compare && is_missing(&error) => None,
            first => first?,
        };
        let mut report = ImportReport {
            bucket: copier.bucket.clone(),
            ..ImportReport::default()
        };
        let mut copying = JoinSet::new();
        while let Some((key, versions)) = theirs.next().await? {
            while present.as_ref().is_some_and(|(found, _)| *found < key) {
                present = ours.next().await?;
            }
            let here = match &present {
                Some((found, versions)) if *found == key => versions.as_slice(),
                _ => &[],
            };
            let missing = match plan(&versions, here) {
                Plan::Equal => {
                    report.equal += 1;
                    continue;
                }
                Plan::Newer => {
                    report.newer_here += 1;
                    continue;
                }
                Plan::CopyFrom(first) => versions[first..].to_vec(),
            };

            if self.compare {
                report.missing += missing.len() as u64;
                continue;
            }
            let bytes = missing.iter().map(|version| version.bytes).sum();
            copier.progress.expect(missing.len() as u64, bytes);
            if copying.len() >= usize::from(self.jobs)
                && let Some(copied) = copying.join_next().await
            {
                report.add(copied?);
            }
            copying.spawn(copy_versions(copier.clone(), key, missing));
        }
        while let Some(copied) = copying.join_next().await {
            report.add(copied?);
        }
        Ok(report)
    }
}

/// The copied versions of a key.
#[derive(Default)]
struct Copied {
    versions: u64,
    bytes: u64,
    /// The number of versions that were not copied, and the reason.
    failed: Option<(u64, String)>,
    /// Messages about copies that may have another content.
    different: Vec<String>,
}

/// Copies versions, the oldest first. Stops at the first failure, because a version that follows
/// later would become the newest.
async fn copy_versions(copier: Copier, key: String, versions: Vec<Version>) -> Copied {
    let mut copied = Copied::default();
    for version in &versions {
        match copier.copy(&key, version).await {
            Ok(None) => {}
            Ok(Some(message)) => {
                let message = format!("{}/{key}: {message}", copier.bucket);
                copied.different.push(message);
            }
            Err(error) => {
                let left = versions.len() as u64 - copied.versions;
                copied.failed = Some((left, format!("{}/{key}: {error:#}", copier.bucket)));
                break;
            }
        }
        copied.versions += 1;
        copied.bytes += version.bytes;
        copier.progress.file_done();
    }
    copied
}

impl ImportReport {
    /// Adds the next round. It compares everything again, but it takes a different copy for a later
    /// change.
    fn then(self, round: Self) -> Self {
        let mut differences = self.differences;
        differences.extend(round.differences);
        differences.truncate(MAX_PROBLEMS);
        Self {
            copied: self.copied + round.copied,
            copied_bytes: self.copied_bytes + round.copied_bytes,
            different: self.different + round.different,
            differences,
            ..round
        }
    }

    fn add(&mut self, copied: Copied) {
        self.copied += copied.versions;
        self.copied_bytes += copied.bytes;
        self.different += copied.different.len() as u64;
        self.differences.extend(copied.different);
        self.differences.truncate(MAX_PROBLEMS);
        if let Some((versions, problem)) = copied.failed {
            self.missing += versions;
            if self.problems.len() < MAX_PROBLEMS {
                self.problems.push(problem);
            }
        }
    }

    fn show(&self, out: &mut dyn Write) -> std::io::Result<()> {
        self.problems
            .iter()
            .try_for_each(|problem| writeln!(out, "not copied: {}", OneLine(problem)))?;
        self.differences
            .iter()
            .try_for_each(|difference| writeln!(out, "check this: {}", OneLine(difference)))?;
        write!(
            out,
            "{}: copied {} versions ({}), {} keys are equal",
            self.bucket,
            self.copied,
            human(self.copied_bytes),
            self.equal
        )?;
        if self.newer_here > 0 {
            write!(out, ", {} were changed here later", self.newer_here)?;
        }
        if self.missing > 0 {
            write!(out, ", {} versions are missing", self.missing)?;
        }
        writeln!(out)
    }
}

async fn get(s3: &S3, place: Target<'_>) -> Result<bytes::Bytes, NativeError> {
    let asked = s3.ask(Method::GET, place, HeaderMap::new(), "");
    Ok(asked.await?.1)
}

/// Creates the bucket, unless it exists. It gets an object lock if the source has one.
async fn create_bucket(copier: &Copier) -> Result<()> {
    let place = Target {
        bucket: &copier.bucket,
        ..Target::default()
    };
    let found = copier
        .target
        .ask(Method::HEAD, place, HeaderMap::new(), "")
        .await;
    match found {
        Err(NativeError::Refused {
            status: StatusCode::NOT_FOUND,
            ..
        }) => {}
        found => return Ok(found.map(drop)?),
    }

    let lock = Target {
        query: &[("object-lock", "")],
        ..place
    };
    let mut headers = HeaderMap::new();
    if get(&copier.source, lock).await.is_ok() {
        let name = "x-amz-bucket-object-lock-enabled";
        headers.insert(name, http::HeaderValue::from_static("true"));
    }
    copier.target.ask(Method::PUT, place, headers, "").await?;
    Ok(())
}

fn is_missing(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        Some(NativeError::Refused {
            status: StatusCode::NOT_FOUND,
            ..
        })
    )
}

fn system_ca() -> Option<PathBuf> {
    let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let mut files = SYSTEM_CAS.iter().map(Path::new);
    named.or_else(|| files.find(|file| file.exists()).map(Path::to_path_buf))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_stay_in_the_report_of_later_rounds() {
        let first = ImportReport {
            copied: 2,
            missing: 1,
            different: 1,
            differences: vec!["a".into()],
            ..ImportReport::default()
        };
        let total = first.then(ImportReport::default());
        assert_eq!((total.copied, total.missing, total.different), (2, 0, 1));
        assert_eq!(total.differences, ["a"]);
    }
}
