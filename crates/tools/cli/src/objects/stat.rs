//! `kvfs stat`.

use std::collections::BTreeMap;
use std::io::{self, Write};

use admin_api::endpoints::META_INFO;
use admin_api::status::MetaInfo;
use anyhow::Result;
use clap::Args;
use domain::record::ObjectName;
use domain::{BucketName, ObjectKey};
use http::HeaderMap;
use s3_wire::attributes::authors;
use serde::Serialize;

use crate::objects::api::client;
use crate::objects::target::RemotePath;
use crate::output::human;
use crate::output::terminal::OneLine;
use crate::remotes::own_store;
use crate::session::Session;

/// Show an object. Without a name, show the totals of all objects and the space that deduplication
/// and compression save.
#[derive(Args)]
pub struct Stat {
    /// BUCKET/KEY.
    object: Option<String>,
}

impl Stat {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        match self.object {
            Some(object) => one(session, &RemotePath::object(&object)?).await,
            None => totals(session).await,
        }
    }
}

/// Metadata of an object.
#[derive(Debug, Serialize)]
struct ObjectStat {
    bucket: String,
    key: String,
    size: u64,
    /// Only the native API has `version` and `chunks`.
    version: Option<u64>,
    version_id: Option<String>,
    etag: String,
    content_type: String,
    last_modified: String,
    /// Who has made this version. Only the administrator and operators see it.
    author: Option<String>,
    chunks: Option<u64>,
    /// The target from which the bucket moves in, while the object's bytes are only there. Only the
    /// administrator and operators see it.
    source: Option<String>,
    /// `none`, `SSE-S3`, or `SSE-KMS` with its key. `None` if the session has no access key that
    /// may read the object through S3.
    encryption: Option<String>,
    /// User metadata, without `x-amz-meta-`. `None` in the same case as `encryption`.
    metadata: Option<BTreeMap<String, String>>,
    tags: Option<BTreeMap<String, String>>,
}

async fn one(session: &mut Session<'_>, target: &RemotePath) -> Result<()> {
    let headers = client(session)?.head(&target.bucket, &target.key).await?;
    let text = |name: &str| {
        headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
            .to_string()
    };

    // Only the S3 API returns tags, user metadata and the author. Without an access key or the
    // permission to read them, show the other fields anyway.
    let mut of_s3 = session.uses_s3()?.then(|| headers.clone());
    let mut tags = None;
    if let Ok(store) = own_store(session) {
        let object = target.listed();
        let head = store.head_with_author(&target.bucket, &object).await;
        of_s3 = head.ok().or(of_s3);
        if of_s3.is_some() {
            tags = store.tags(&target.bucket, &object).await.ok();
        }
    }
    let in_s3 = |name| of_s3.as_ref()?.get(name)?.to_str().ok();

    let mut stat = ObjectStat {
        bucket: target.bucket.clone(),
        key: String::from_utf8_lossy(&target.key).into_owned(),
        size: text("content-length").parse().unwrap_or(0),
        version: text(api::routes::HEADER_VERSION).parse().ok(),
        version_id: in_s3("x-amz-version-id").map(Into::into),
        etag: ::client::bare_etag(&text("etag")).into(),
        content_type: text("content-type"),
        last_modified: text("last-modified"),
        author: in_s3(authors::HEADER).map(authors::from_header),
        chunks: text(api::routes::HEADER_CHUNKS).parse().ok(),
        source: None,
        encryption: of_s3.as_ref().map(encryption),
        metadata: of_s3.as_ref().map(user_metadata),
        tags,
    };
    // Whoever sees the author may also read the object's record. Others would only be refused.
    if stat.author.is_some() {
        stat.source = source_of(session, target).await;
        stat.chunks = stat.chunks.filter(|_| stat.source.is_none());
    }

    session.show(&stat, |out, stat| {
        writeln!(out, "{}/{}", stat.bucket, OneLine(&stat.key))?;
        writeln!(
            out,
            "  size      {} ({} bytes)",
            human(stat.size),
            stat.size
        )?;
        if let Some(version) = stat
            .version_id
            .clone()
            .or(stat.version.map(|version| version.to_string()))
        {
            writeln!(out, "  version   {version}")?;
        }
        writeln!(out, "  modified  {}", stat.last_modified)?;
        if let Some(author) = &stat.author {
            writeln!(out, "  author    {}", OneLine(author))?;
        }
        writeln!(out, "  type      {}", OneLine(&stat.content_type))?;
        writeln!(out, "  etag      {}", stat.etag)?;
        if let Some(chunks) = stat.chunks {
            writeln!(out, "  chunks    {chunks}")?;
        }
        if let Some(source) = &stat.source {
            let source = OneLine(source);
            writeln!(out, "  moving    its bytes are only at the target {source}")?;
        }
        if let Some(encryption) = &stat.encryption {
            let shown = if encryption == "none" {
                "no"
            } else {
                encryption
            };
            writeln!(out, "  encrypted {}", OneLine(shown))?;
        }
        for (title, pairs) in [("metadata", &stat.metadata), ("tag", &stat.tags)] {
            for (name, value) in pairs.iter().flatten() {
                writeln!(out, "  {title:<10}{}={}", OneLine(name), OneLine(value))?;
            }
        }
        Ok(())
    })
}

/// Returns the target that has the only bytes of an object. Errors are ignored, because the other
/// fields are useful without this one.
async fn source_of(session: &Session<'_>, target: &RemotePath) -> Option<String> {
    let name = ObjectName {
        bucket: BucketName::parse(&target.bucket).ok()?,
        key: ObjectKey::parse(&target.key).ok()?,
    };
    session.admin().ok()?.inspect(&name).await.ok()?.source
}

/// Describes the encryption in the words of `kvfs bucket info`.
fn encryption(headers: &HeaderMap) -> String {
    let text = |name: &str| headers.get(name)?.to_str().ok();
    match (
        text("x-amz-server-side-encryption"),
        text("x-amz-server-side-encryption-aws-kms-key-id"),
    ) {
        (None, _) => "none".into(),
        (Some(_), None) => "SSE-S3".into(),
        (Some(_), Some(key)) => format!("SSE-KMS with the key {key}"),
    }
}

fn user_metadata(headers: &HeaderMap) -> BTreeMap<String, String> {
    let pairs = headers.iter().filter_map(|(name, value)| {
        let name = name.as_str().strip_prefix("x-amz-meta-")?;
        Some((
            name.into(),
            String::from_utf8_lossy(value.as_bytes()).into(),
        ))
    });
    pairs.collect()
}

async fn totals(session: &mut Session<'_>) -> Result<()> {
    let info = session.admin()?.fetch(&META_INFO).await?.info;
    let json = serde_json::json!({
        "objects": info.objects,
        "logical_bytes": info.logical_bytes,
        "unique_bytes": info.unique_bytes,
        "stored_bytes": info.stored_bytes,
    });
    session.show(&json, |out, _| {
        writeln!(out, "{:<10} {}", "objects", info.objects)?;
        bytes(out, &info)
    })
}

/// Writes the total sizes of all objects, and the space that deduplication saves.
pub(crate) fn bytes(out: &mut dyn Write, info: &MetaInfo) -> io::Result<()> {
    let saved = info.logical_bytes.saturating_sub(info.unique_bytes);
    let share = saved as f64 * 100.0 / (info.logical_bytes.max(1)) as f64;
    writeln!(
        out,
        "{:<10} {}, the sizes of all objects",
        "logical",
        human(info.logical_bytes)
    )?;
    writeln!(
        out,
        "{:<10} {}, each chunk counted once: saves {share:.1} %",
        "unique",
        human(info.unique_bytes)
    )?;
    writeln!(
        out,
        "{:<10} {}, all copies on disks",
        "stored",
        human(info.stored_bytes)
    )
}
