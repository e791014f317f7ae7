//! `kvfs ls`.

use anyhow::{Result, ensure};
use bootstrap::shell;
use clap::Args;
use client::Native;
use client::native::ListedBucket;
use http::StatusCode;
use transfer::files::{Objects, Store};
use transfer::remote::Remote;

use super::api;
use super::results::{Entry, Results};
use super::rows::Rows;
use super::search::Search;
use crate::errors::{WrongUsage, is_missing_bucket};
use crate::objects::target::RemotePath;
use crate::output::Output;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// List buckets, or a bucket's objects.
#[derive(Args)]
#[command(after_help = "\
A `*` in the prefix is an ordinary character. To search by a pattern, use --name.
All conditions must match. A search reads the whole list, so name a folder if the bucket is large.
Examples:
  kvfs ls photos/2026/
  kvfs ls photos --name '*.jpg' --larger 10MiB --older-than 30d
  kvfs ls photos --tag state=draft --meta camera=x100
  kvfs ls backups/db/ --sort newest --limit 5")]
pub struct Ls {
    /// BUCKET or BUCKET/PREFIX. Lists all buckets if it is absent.
    target: Option<String>,
    /// Show sizes and times even if the output is not a terminal.
    #[arg(short, long)]
    long: bool,
    /// Show all versions and delete markers with their ids and authors, the newest first.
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

impl Ls {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        self.search.check()?;
        let store = if self.versions || self.folders || self.search.needs_labels() {
            Store::S3(crate::objects::api::s3(session)?)
        } else {
            api::store(session)?
        };
        let store = store.accepting_outdated();
        let Some(target) = self.target.as_ref().filter(|target| *target != "s3://") else {
            let search = &self.search;
            ensure!(
                !search.needs_labels() && search.sort.is_none() && search.limit.is_none(),
                WrongUsage("--tag, --meta, --sort and --limit need a bucket".into())
            );
            return self.buckets(session, &store).await;
        };
        let mut target = RemotePath::prefix(target)?;
        if self.folders {
            target.key = target.folder().into();
        }
        let mut rows = Rows::new(session, self.long || self.versions);
        rows.shows_authors = self.versions;
        let mut results = Results::new(&self.search, rows);
        let listed = match &store {
            Store::Native(native) => native_objects(native, &target, &mut results).await,
            Store::S3(store) => self.s3_objects(store, &target, &mut results).await,
        };
        results.end_progress();
        match listed {
            Err(error) if is_missing_bucket(&error) => {
                return Err(error.context(format!("there is no bucket {}", target.bucket)));
            }
            other => other?,
        }
        if results.has_no_match() && target.key.contains(&b'*') {
            eprintln!(
                "note: nothing was found, because `*` in a prefix is an ordinary character. To \
                 search by this pattern, run `kvfs ls {} --name {}`",
                target.bucket,
                OneLine(shell::quote(&target.key_text()))
            );
        }
        if results.has_no_match()
            && let Some(note) = self.search.note_on_no_match(&target.key_text())
        {
            eprintln!("note: {note}");
        }
        results.finish()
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
        results: &mut Results<'_>,
    ) -> Result<()> {
        let output = results.output();
        let list = |prefix: &str| {
            let list = if self.versions {
                Objects::versions
            } else if self.folders {
                Objects::one_level
            } else {
                Objects::current
            };
            let mut objects = list(store, &target.bucket, prefix);
            // The commands that restore versions compare whole seconds.
            objects = if self.versions {
                objects.with_authors()
            } else {
                objects.with_exact_times()
            };
            if self.search.needs_labels() {
                objects.with_labels()
            } else if output == Output::Json {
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
            if self.folders && object.key.ends_with('/') && object.key.len() > target.key.len() {
                results.add(Entry::Folder(object.key))?;
            } else {
                results.add(Entry::S3(object))?;
            }
            if results.is_full() {
                break;
            }
            next = objects.read().await?;
        }
        results.end_progress();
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
    results: &mut Results<'_>,
) -> Result<()> {
    let mut next = Some(String::new());
    while let Some(after) = next {
        let page = native
            .list(&target.bucket, &target.key, Some(&after))
            .await?;
        for object in page.objects {
            results.add(Entry::Native(object))?;
            if results.is_full() {
                return Ok(());
            }
        }
        next = page.next;
    }
    Ok(())
}
