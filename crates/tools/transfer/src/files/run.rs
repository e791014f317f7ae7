//! Carries out a plan, several files at a time.

use std::fs::{File, Metadata};
use std::mem::take;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use bytes::BytesMut;
use client::NativeError;
use futures_util::future::BoxFuture;
use futures_util::stream;
use http::{HeaderMap, HeaderValue, header};
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use super::directory::Directory;
use super::plan::{Item, Plan, Side};
use super::store::{Store, utf8};
use super::upload::Uploader;
use super::{blocking, etag};
use crate::error::{Result, TransferError};

/// The most problems in a report. Further ones are only counted.
const MAX_PROBLEMS: usize = 20;

/// The most changes that a dry run names.
const MAX_CHANGES: usize = 1000;

/// The size of the buffer for an upload with the native API.
const READ_BYTES: u64 = 1 << 20;

/// The options of a copy.
pub struct CopyOptions {
    /// The number of files that are worked on at the same time.
    pub jobs: usize,
    /// Whether equal files are copied too.
    pub copies_equal: bool,
    /// Whether each original is deleted when its copy is durable.
    pub moves: bool,
    /// Whether files are only compared.
    pub is_dry_run: bool,
    /// Returns the media type for a name, if its extension has one.
    pub media_type: fn(&[u8]) -> Option<&'static str>,
    /// Shows the progress.
    pub observer: Arc<dyn Fn(Step) + Send + Sync>,
}

/// A step of the progress.
pub enum Step {
    /// This number of bytes was copied.
    Moved(u64),
    /// This number of bytes need not be copied.
    Spared(u64),
    /// The work on a file of the source has ended.
    FileDone,
}

/// The result of a copy, or in a dry run its forecast.
#[derive(Debug, Default, Serialize)]
#[expect(missing_docs)]
pub struct CopyReport {
    pub copied: u64,
    pub equal: u64,
    /// Entries that are neither files nor directories.
    pub skipped: u64,
    /// Entries that only the destination had.
    pub deleted: u64,
    pub failed: u64,
    /// The size of the copied files.
    pub bytes: u64,
    pub seconds: f64,
    pub problems: Vec<String>,
    pub is_dry_run: bool,
    /// In a dry run: the first changes, such as `delete photos/a.jpg`.
    pub changes: Vec<String>,
    /// The error that has ended the copy early, because the store does not respond.
    #[serde(skip)]
    pub failure: Option<TransferError>,
}

impl CopyReport {
    fn problem(&mut self, text: String) {
        self.failed += 1;
        if self.problems.len() < MAX_PROBLEMS {
            self.problems.push(text);
        }
    }
}

#[derive(Clone, Copy)]
enum Action {
    Copy,
    Delete,
    MoveMarker,
}

struct Worker {
    plan: Plan,
    options: CopyOptions,
    /// `None` with the native API.
    uploader: Option<Uploader>,
}

impl Plan {
    /// Copies the files. Then it deletes the surplus ones, if all copies have succeeded.
    pub fn run(mut self, options: CopyOptions) -> BoxFuture<'static, CopyReport> {
        Box::pin(async move {
            let mut report = CopyReport {
                skipped: self.skipped,
                is_dry_run: options.is_dry_run,
                ..CopyReport::default()
            };
            self.problems.drain(..).for_each(|it| report.problem(it));
            let obstacles = take(&mut self.obstacles);
            let items = take(&mut self.items);
            let surplus = take(&mut self.surplus);
            let markers = take(&mut self.markers);

            let observer = options.observer.clone();
            let on_sent = move |bytes| observer(Step::Moved(bytes));
            let uploader = self
                .store
                .s3()
                .ok()
                .map(|it| Uploader::new(it.clone(), on_sent));
            let worker = Arc::new(Worker {
                plan: self,
                options,
                uploader,
            });
            worker.all(Action::Delete, obstacles, &mut report).await;
            worker.all(Action::Copy, items, &mut report).await;
            if report.failed == 0 {
                worker.all(Action::Delete, surplus, &mut report).await;
            }
            if report.failed == 0 && worker.options.moves {
                worker.all(Action::MoveMarker, markers, &mut report).await;
            }
            report.changes.sort();
            report
        })
    }
}

impl Item {
    fn new_name(&self) -> &[u8] {
        self.renamed.as_ref().unwrap_or(&self.name)
    }
}

impl Worker {
    async fn all(self: &Arc<Self>, action: Action, items: Vec<Item>, report: &mut CopyReport) {
        let mut items = items.into_iter();
        let mut working = JoinSet::new();
        let mut outages = 0;
        loop {
            while working.len() < self.options.jobs
                && report.failure.is_none()
                && let Some(item) = items.next()
            {
                let worker = self.clone();
                working.spawn(async move { (worker.one(action, &item).await, item) });
            }
            let Some(done) = working.join_next().await else {
                break;
            };
            let (outcome, item) =
                done.unwrap_or_else(|it| std::panic::resume_unwind(it.into_panic()));

            // If the store is down, each further file would wait for all of its attempts.
            let outage = outcome.as_ref().err().filter(|it| it.is_transient());
            outages = outage.map_or(0, |_| outages + 1);
            if outages > self.options.jobs && self.uploader.is_some() {
                report.failure = outage.cloned();
            }
            self.record(action, &item, outcome, report);
        }
        report.failed += items.len() as u64;
    }

    fn record(&self, action: Action, item: &Item, outcome: Result<bool>, report: &mut CopyReport) {
        let (verb, side) = match action {
            Action::Copy if self.options.moves => ("move", &self.plan.source),
            Action::Copy => ("copy", &self.plan.source),
            Action::MoveMarker => ("move", &self.plan.source),
            Action::Delete => ("delete", &self.plan.destination),
        };
        if report.is_dry_run && matches!(outcome, Ok(true)) && report.changes.len() < MAX_CHANGES {
            report
                .changes
                .push(format!("{verb} {}", side.show(&item.name)));
        }
        match (outcome, action) {
            (Err(error), _) => report.problem(format!("{}: {error}", side.show(&item.name))),
            (Ok(false), _) => report.equal += 1,
            (Ok(true), Action::Delete) => report.deleted += 1,
            (Ok(true), Action::Copy | Action::MoveMarker) => {
                report.copied += 1;
                report.bytes += item.entry.bytes;
            }
        }
        if let Action::Copy = action {
            (self.options.observer)(Step::FileDone);
        }
    }

    /// Returns whether the item needs a change, and makes that change.
    async fn one(&self, action: Action, item: &Item) -> Result<bool> {
        if matches!(action, Action::Copy) && !self.options.copies_equal && self.is_equal(item).await
        {
            (self.options.observer)(Step::Spared(item.entry.bytes));
            return Ok(false);
        }
        match action {
            _ if self.options.is_dry_run => {}
            Action::Copy => self.copy(item).await?,
            Action::MoveMarker => self.move_marker(item).await?,
            Action::Delete => self.delete(&self.plan.destination, item).await?,
        }
        Ok(true)
    }

    async fn is_equal(&self, item: &Item) -> bool {
        let (directory, name, object) =
            match (&self.plan.source, &self.plan.destination, &item.present) {
                (_, Side::Local(directory), _) => (directory, item.new_name(), &item.entry),
                (_, _, None) => return false,
                (Side::Local(directory), _, Some(present)) => (directory, &item.name[..], present),
                (_, _, Some(it)) => {
                    return it.etag == item.entry.etag && it.bytes == item.entry.bytes;
                }
            };
        let object = object.clone();
        let compared = with_file(directory, name, move |directory, name| {
            Ok(etag::is_equal(&directory.open(name)?, &object)?)
        });
        // A file that cannot be read is copied, which reports its own error.
        compared.await.unwrap_or(false)
    }

    async fn copy(&self, item: &Item) -> Result<()> {
        let Plan {
            store,
            source,
            destination,
            ..
        } = &self.plan;
        match (source, destination) {
            (Side::Local(directory), Side::Folder { bucket, .. }) => {
                self.upload(directory, bucket, item).await?
            }
            (Side::Folder { bucket, .. }, Side::Local(directory)) => {
                let attempt = || self.download(bucket, directory, item);
                match store {
                    Store::S3(store) => store.retrying(attempt).await?,
                    Store::Native(_) => attempt().await?,
                }
            }
            (Side::Folder { bucket, .. }, Side::Folder { bucket: to, .. }) => {
                let object = item.entry.object(&source.key(&item.name))?;
                let key = destination.key(item.new_name());
                store.s3()?.copy(bucket, &object, to, utf8(&key)?).await?;
                (self.options.observer)(Step::Moved(object.bytes));
            }
            (Side::Local(_), Side::Local(_)) => {
                return Err(TransferError::Invalid(
                    "one side must be in the store".into(),
                ));
            }
        }
        if self.options.moves {
            self.delete(source, item).await?;
        }
        Ok(())
    }

    /// Replaces a folder marker by a directory. The top of a bucket needs nothing in its place.
    async fn move_marker(&self, item: &Item) -> Result<()> {
        if let Side::Local(directory) = &self.plan.destination {
            with_file(directory, &item.name, Directory::create_folder).await?;
        }
        self.delete(&self.plan.source, item).await
    }

    async fn upload(&self, directory: &Directory, bucket: &str, item: &Item) -> Result<()> {
        let key = self.plan.destination.key(item.new_name());
        let media =
            (self.options.media_type)(&item.name).or_else(|| (self.options.media_type)(&key));
        let headers = HeaderMap::from_iter(
            media.map(|it| (header::CONTENT_TYPE, HeaderValue::from_static(it))),
        );
        let file = Arc::new(with_file(directory, &item.name, Directory::open).await?);
        let before = file.metadata()?;
        let length = Some(before.len());

        if let Some(uploader) = &self.uploader {
            uploader
                .put(bucket, utf8(&key)?, headers, Box::new(file.clone()), length)
                .await?;
        } else if let Store::Native(native) = &self.plan.store {
            let body = self.pieces(file.try_clone()?, before.len());
            native.put(bucket, &key, length, headers, body).await?;
        }

        // A move must not delete another file that has got this name meanwhile.
        let after = if self.options.moves {
            with_file(directory, &item.name, Directory::open)
                .await?
                .metadata()?
        } else {
            file.metadata()?
        };
        let state = |it: &Metadata| (it.ino(), it.len(), it.mtime(), it.mtime_nsec());
        if state(&before) != state(&after) {
            return Err(TransferError::Changed);
        }
        Ok(())
    }

    fn pieces(
        &self,
        file: File,
        length: u64,
    ) -> impl stream::Stream<Item = std::io::Result<bytes::Bytes>> + use<> {
        let start = (tokio::fs::File::from(file), self.options.observer.clone());
        stream::try_unfold(start, move |(mut file, observer)| async move {
            let mut piece = BytesMut::with_capacity(length.min(READ_BYTES) as usize);
            let count = file.read_buf(&mut piece).await?;
            observer(Step::Moved(count as u64));
            Ok((count > 0).then(|| (piece.freeze(), (file, observer))))
        })
    }

    async fn download(&self, bucket: &str, directory: &Directory, item: &Item) -> Result<()> {
        let key = self.plan.source.key(&item.name);
        let mut found = self.plan.store.get(bucket, &key).await?;
        let mut new = with_file(directory, item.new_name(), Directory::create).await?;
        // A body that ends before its announced length is an error of the connection.
        while let Some(piece) = found.next().await.map_err(NativeError::from)? {
            new.file.write_all(&piece).await?;
            (self.options.observer)(Step::Moved(piece.len() as u64));
        }
        new.finish().await?;
        if self.options.moves {
            with_file(directory, item.new_name(), Directory::make_durable).await?;
        }
        Ok(())
    }

    async fn delete(&self, side: &Side, item: &Item) -> Result<()> {
        match side {
            Side::Local(directory) => with_file(directory, &item.name, Directory::remove).await,
            Side::Folder { bucket, .. } => {
                let object = item.entry.object(&side.key(&item.name))?;
                self.plan.store.s3()?.delete(bucket, &object).await
            }
        }
    }
}

async fn with_file<T: Send + 'static>(
    directory: &Directory,
    name: &[u8],
    work: impl FnOnce(&Directory, &[u8]) -> Result<T> + Send + 'static,
) -> Result<T> {
    let directory = directory.clone();
    let name = name.to_vec();
    blocking(move || work(&directory, &name)).await
}
