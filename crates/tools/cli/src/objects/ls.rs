//! `kvfs ls`.

use std::io::{IsTerminal, Write};

use anyhow::Result;
use clap::Args;
use client::Native;
use client::native::ListedBucket;
use domain::timestamp::rfc3339;
use http::StatusCode;
use serde::Serialize;
use serde_json::json;
use transfer::files::{Listed, Objects, Store};
use transfer::remote::Remote;

use super::api;
use super::search::Search;
use crate::errors::is_missing_bucket;
use crate::moment::unix_ms;
use crate::objects::target::RemotePath;
use crate::output::terminal::{OneLine, quoted};
use crate::output::{Output, human};
use crate::session::Session;

/// List buckets, or a bucket's objects.
#[derive(Args)]
#[command(after_help = "\
A `*` in the prefix is an ordinary character. To search by a pattern, use --name.
Examples:
  kvfs ls photos/2026/
  kvfs ls photos --name '*.jpg' --larger 10MiB --older-than 30d")]
pub struct Ls {
    /// BUCKET or BUCKET/PREFIX. Lists all buckets if it is absent.
    target: Option<String>,
    /// Show sizes and times even if the output is not a terminal.
    #[arg(short, long)]
    long: bool,
    /// Show all versions and delete markers with their ids, the newest first.
    #[arg(long, requires = "target")]
    versions: bool,
    /// Show one level: the objects and the folders directly in BUCKET/FOLDER.
    #[arg(long, requires = "target", conflicts_with = "versions")]
    folders: bool,
    /// List the objects in all folders below, which is the default.
    #[arg(short, long, conflicts_with = "folders")]
    recursive: bool,
    #[command(flatten)]
    search: Search,
}

/// Writes objects as they arrive, so that long lists need little memory. In JSON, they form one
/// array.
pub(crate) struct Rows<'a> {
    out: &'a mut dyn Write,
    output: Output,
    is_long: bool,
    has_begun: bool,
}

impl Ls {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let store = if self.versions || self.folders {
            Store::S3(crate::objects::api::s3(session)?)
        } else {
            api::store(session)?
        };
        let Some(target) = self.target.as_ref().filter(|target| *target != "s3://") else {
            return self.buckets(session, &store).await;
        };
        let mut target = RemotePath::prefix(target)?;
        if self.folders {
            target.key = target.folder().into();
        }
        let mut rows = Rows::new(session, self.long || self.versions);
        let listed = match &store {
            Store::Native(native) => native_objects(native, &target, &self.search, &mut rows).await,
            Store::S3(store) => self.s3_objects(store, &target, &mut rows).await,
        };
        match listed {
            Err(error) if is_missing_bucket(&error) => {
                return Err(error.context(format!("there is no bucket {}", target.bucket)));
            }
            other => other?,
        }
        if !rows.has_begun && target.key.contains(&b'*') {
            eprintln!(
                "note: nothing was found, because `*` in a prefix is an ordinary character. To \
                 search by this pattern, run `kvfs ls {} --name {}`",
                target.bucket,
                OneLine(quoted(&target.key_text()))
            );
        }
        if !rows.has_begun
            && let Some(note) = self.search.note_on_wildcards(&target.key_text())
        {
            eprintln!("note: {note}");
        }
        rows.finish()
    }

    async fn buckets(&self, session: &mut Session<'_>, store: &Store) -> Result<()> {
        let mut all = Vec::new();
        match store {
            Store::S3(store) => {
                let found = transfer::dated_buckets(store).await?.into_iter();
                all.extend(found.map(|(name, created_at)| ListedBucket { name, created_at }));
            }
            Store::Native(native) => {
                let mut next = Some(String::new());
                while let Some(after) = next {
                    let page = native.buckets(Some(&after)).await?;
                    all.extend(page.buckets);
                    next = page.next;
                }
            }
        }

        session.show(&all, |out, all| {
            all.iter().try_for_each(|bucket| {
                if self.long {
                    write!(out, "{}  ", bucket.created_at)?;
                }
                writeln!(out, "{}", OneLine(&bucket.name))
            })
        })
    }

    async fn s3_objects(
        &self,
        store: &Remote,
        target: &RemotePath,
        rows: &mut Rows<'_>,
    ) -> Result<()> {
        let list = |prefix: &str| {
            let list = if self.versions {
                Objects::versions
            } else if self.folders {
                Objects::one_level
            } else {
                Objects::current
            };
            let objects = list(store, &target.bucket, prefix);
            if rows.output == Output::Json {
                objects.with_types()
            } else {
                objects
            }
        };
        let mut objects = list(&target.key_text());
        let mut next = match objects.read().await {
            // Retry with a trailing slash, because a permission to list the folder `site/` does not
            // cover the prefix `site`.
            Err(error)
                if error.status() == Some(StatusCode::FORBIDDEN)
                    && target.folder() != target.key_text() =>
            {
                objects = list(&target.folder());
                objects.read().await?
            }
            first => first?,
        };
        while let Some(object) = next {
            let bytes = (!object.is_marker).then_some(object.bytes);
            if self.folders && object.key.ends_with('/') && object.key.len() > target.key.len() {
                if self.search.selects(&object.key, None, None) {
                    rows.add_folder(&object.key)?;
                }
            } else if self
                .search
                .selects(&object.key, bytes, Some(object.modified_ms))
            {
                rows.add_listed(&object)?;
            }
            next = objects.read().await?;
        }
        note_left_out(&objects);
        Ok(())
    }
}

/// Warns about each object that the S3 listing has skipped because its key is not UTF-8.
pub(crate) fn note_left_out(objects: &Objects) {
    objects
        .left_out()
        .for_each(|key| eprintln!("warning: left out {key}"));
}

async fn native_objects(
    native: &Native,
    target: &RemotePath,
    search: &Search,
    rows: &mut Rows<'_>,
) -> Result<()> {
    let mut next = Some(String::new());
    while let Some(after) = next {
        let page = native
            .list(&target.bucket, &target.key, Some(&after))
            .await?;
        for object in &page.objects {
            if !search.selects(
                &object.key,
                Some(object.size),
                Some(unix_ms(&object.created_at)?),
            ) {
                continue;
            }
            let details = format!("{:>10}  {}", human(object.size), object.created_at);
            rows.add(object, &details, &object.key)?;
        }
        next = page.next;
    }
    Ok(())
}

impl<'a> Rows<'a> {
    /// Begins a list. Sizes and times are shown if `is_long` is set, and always on a terminal.
    pub fn new(session: &'a mut Session<'_>, is_long: bool) -> Self {
        Self {
            output: session.output,
            out: &mut *session.out,
            is_long: is_long || std::io::stdout().is_terminal(),
            has_begun: false,
        }
    }

    /// Closes the JSON array.
    pub fn finish(self) -> Result<()> {
        if self.output == Output::Json {
            writeln!(self.out, "{}\n]", if self.has_begun { "" } else { "[" })?;
        }
        Ok(())
    }

    pub fn add_folder(&mut self, key: &str) -> Result<()> {
        let json = json!({ "key": key, "is_folder": true });
        let details = format!("{:>10}  {}", "folder", " ".repeat(rfc3339(0).len()));
        self.add(&json, &details, key)
    }

    pub fn add_listed(&mut self, object: &Listed) -> Result<()> {
        let time = rfc3339(object.modified_ms);
        let size = if object.is_marker {
            "deleted".into()
        } else {
            human(object.bytes)
        };
        let mut details = format!("{size:>10}  {time}");
        let mut json = json!({
            "key": object.key,
            "size": object.bytes,
            "version": null,
            "content_type": object.content_type,
            "etag": object.etag,
            "created_at": time,
        });
        if let Some(id) = &object.version_id {
            let state = if object.is_latest { "latest" } else { "old" };
            details += &format!("  {id:<16}  {state:<6}");
            json["version_id"] = json!(id);
            json["is_latest"] = json!(object.is_latest);
            json["is_delete_marker"] = json!(object.is_marker);
        }
        self.add(&json, &details, &object.key)
    }

    pub fn add(&mut self, json: &impl Serialize, details: &str, key: &str) -> Result<()> {
        match self.output {
            Output::Json => {
                let start = if self.has_begun { "," } else { "[" };
                write!(self.out, "{start}\n{}", serde_json::to_string(json)?)?;
            }
            Output::Text if self.is_long => writeln!(self.out, "{details}  {}", OneLine(key))?,
            Output::Text => writeln!(self.out, "{}", OneLine(key))?,
        }
        self.has_begun = true;
        Ok(())
    }
}
