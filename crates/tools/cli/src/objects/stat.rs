//! `kvfs stat`.

use std::io::{self, Write};

use anyhow::Result;
use api::admin::MetaInfo;
use api::endpoints::META_INFO;
use clap::Args;
use serde::Serialize;

use crate::objects::target::RemotePath;
use crate::output::human;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Show an object. Without a name, show the totals of all objects and the space that deduplication
/// saves.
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
    version: u64,
    etag: String,
    content_type: String,
    last_modified: String,
    chunks: u64,
}

async fn one(session: &mut Session<'_>, target: &RemotePath) -> Result<()> {
    let native = session.native()?;
    let headers = native.head(&target.bucket, &target.key).await?;
    let text = |name: &str| {
        headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
            .to_string()
    };

    let stat = ObjectStat {
        bucket: target.bucket.clone(),
        key: String::from_utf8_lossy(&target.key).into_owned(),
        size: text("content-length").parse().unwrap_or(0),
        version: text(api::routes::HEADER_VERSION).parse().unwrap_or(0),
        etag: text("etag").trim_matches('"').to_string(),
        content_type: text("content-type"),
        last_modified: text("last-modified"),
        chunks: text(api::routes::HEADER_CHUNKS).parse().unwrap_or(0),
    };

    session.show(&stat, |out, stat| {
        writeln!(out, "{}/{}", stat.bucket, OneLine(&stat.key))?;
        writeln!(
            out,
            "  size      {} ({} bytes)",
            human(stat.size),
            stat.size
        )?;
        writeln!(out, "  version   {}", stat.version)?;
        writeln!(out, "  modified  {}", stat.last_modified)?;
        writeln!(out, "  type      {}", OneLine(&stat.content_type))?;
        writeln!(out, "  etag      {}", stat.etag)?;
        writeln!(out, "  chunks    {}", stat.chunks)
    })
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

/// Writes the sizes of everything, and what sharing saves.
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
        "{:<10} {}, all copies on nodes",
        "stored",
        human(info.stored_bytes)
    )
}
