//! Executes the plan of a copy between directories and folders of a store, several files at a time.

use std::mem::take;
use std::sync::Arc;

use client::{HttpError, NativeError, bare_etag};
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, header};
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;

use super::directory::{Directory, ancestors};
use super::plan::{Item, Plan};
use super::proof::{Proof, part_lengths};
use super::report::Change;
use super::store::{Store, utf8};
use super::{CopyReport, Side, SourceFile, Uploader, blocking, etag};
use crate::error::{Result, TransferError};
use crate::remote::{Remote, text};
use crate::unfinished;

/// The media type that the native API gives to an object without one. S3 has another default.
const UNKNOWN_TYPE: &str = "application/octet-stream";

/// The options of a copy.
pub struct CopyOptions {
    /// The number of files that are worked on at the same time.
    pub jobs: usize,
    /// Whether equal files are copied too.
    pub copies_equal: bool,
    /// Whether files are only compared.
    pub is_dry_run: bool,
    /// Returns the media type for a name, if its extension has one.
    pub media_type: fn(&[u8]) -> Option<&'static str>,
    /// Further headers of each upload.
    pub headers: HeaderMap,
    /// Sends the uploads over S3, although the plan uses the native API.
    pub s3_uploads: Option<S3Uploads>,
    /// Shows the progress.
    pub observer: Arc<dyn Fn(Step) + Send + Sync>,
}

/// The client for uploads over S3. Unlike the native API, S3 obeys policies, compresses, and uses
/// the store's erasure code.
pub struct S3Uploads {
    /// The client.
    pub store: Remote,
    /// Whether a file fails if S3 cannot name it, because its name is not UTF-8. Otherwise, such a
    /// file uses the native API.
    pub is_required: bool,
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

#[derive(Clone, Copy)]
enum Action {
    Copy,
    Delete,
    MoveMarker,
}

enum Outcome {
    /// The file was copied or deleted. In a dry run, it would have been.
    Changed,
    Equal,
    /// The copy was refused because the destination exists and must not be replaced. The plan had
    /// not seen that destination.
    Kept,
}

struct Worker {
    plan: Plan,
    options: CopyOptions,
    /// Uploads over S3. `None` if all uploads use the native API of kvfs.
    uploader: Option<Uploader>,
}

impl Plan {
    /// Copies the files. If all copies have succeeded, it then deletes the *surplus* files, which
    /// only the destination has.
    pub fn run(mut self, options: CopyOptions) -> BoxFuture<'static, CopyReport> {
        Box::pin(async move {
            let mut report = take(&mut self.report);
            report.is_dry_run = options.is_dry_run;
            let conflicts = take(&mut self.conflicts);
            let items = take(&mut self.items);
            let surplus = take(&mut self.surplus);
            let markers = take(&mut self.markers);

            let observer = options.observer.clone();
            let on_sent = move |bytes| observer(Step::Moved(bytes));
            let for_uploads = options.s3_uploads.as_ref().map(|uploads| &uploads.store);
            let uploader = for_uploads
                .or(self.store.s3().ok())
                .map(|remote| Uploader::new(remote.clone(), on_sent));
            let worker = Arc::new(Worker {
                plan: self,
                options,
                uploader,
            });
            worker.all(Action::Delete, conflicts, &mut report).await;
            let local = surplus
                .first()
                .and_then(|item| item.to.side.directory().cloned());
            let to_sync = local
                .filter(|_| !report.is_dry_run)
                .map(|directory| (directory, names_to_sync(&items)));
            worker.all(Action::Copy, items, &mut report).await;

            // Sync the new files before any delete. A surplus file can be the old name of a new
            // file, and a power failure would then lose both.
            if let Some((directory, names)) = to_sync.filter(|_| report.failed == 0)
                && let Err(error) = blocking(move || directory.make_all_durable(&names)).await
            {
                report.problem(format!("syncing the new files: {error}"));
            }
            if report.failed == 0 {
                worker.all(Action::Delete, surplus, &mut report).await;
            }
            if report.failed == 0 {
                worker.all(Action::MoveMarker, markers, &mut report).await;
            }
            report.sort_changes();
            report
        })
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
                && !unfinished::is_cleaning()
                && let Some(item) = items.next()
            {
                let worker = self.clone();
                working.spawn(async move { (worker.one(action, &item).await, item) });
            }
            let Some(done) = working.join_next().await else {
                break;
            };
            let (outcome, item) =
                done.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));

            // Stop if the store is down. Otherwise, each further file would wait through all of its
            // retries.
            let outage = outcome.as_ref().err().filter(|error| error.is_transient());
            outages = outage.map_or(0, |_| outages + 1);
            if outages > self.options.jobs && self.uploader.is_some() {
                report.failure = outage.cloned();
            }
            self.record(action, &item, outcome, report);
        }
        report.failed += items.len() as u64;
    }

    fn record(
        &self,
        action: Action,
        item: &Item,
        outcome: Result<Outcome>,
        report: &mut CopyReport,
    ) {
        if report.is_dry_run && matches!(outcome, Ok(Outcome::Changed)) {
            report.plan.push(Change {
                action: match action {
                    Action::Delete => "delete",
                    _ if self.plan.rules.moves => "move",
                    _ => "copy",
                },
                name: item.from.to_string(),
                destination: (!matches!(action, Action::Delete)).then(|| item.to.marked()),
                replaces: item.present.is_some(),
            });
        }
        match (outcome, action) {
            (Err(error), _) => report.problem(format!("{}: {error}", item.from)),
            (Ok(Outcome::Equal), _) => report.equal += 1,
            (Ok(Outcome::Kept), _) => report.keep_existing(&item.from),
            (Ok(Outcome::Changed), Action::Delete) => report.deleted += 1,
            (Ok(Outcome::Changed), Action::Copy | Action::MoveMarker) => {
                report.copied += 1;
                report.replaced += u64::from(item.present.is_some());
                report.bytes += item.entry.bytes;
            }
        }
        if let Action::Copy = action {
            (self.options.observer)(Step::FileDone);
        }
    }

    /// Makes the change that the item needs.
    async fn one(&self, action: Action, item: &Item) -> Result<Outcome> {
        if matches!(action, Action::Copy) && !self.options.copies_equal && self.is_equal(item).await
        {
            (self.options.observer)(Step::Spared(item.entry.bytes));
            return Ok(Outcome::Equal);
        }
        match action {
            _ if self.options.is_dry_run => {}
            Action::Copy => {
                if let Err(error) = self.copy(item).await {
                    return if self.is_kept(item, &error).await {
                        Ok(Outcome::Kept)
                    } else {
                        Err(error)
                    };
                }
                if self.plan.rules.moves {
                    self.delete(item).await?;
                }
            }
            Action::MoveMarker => self.move_marker(item).await?,
            Action::Delete => self.delete(item).await?,
        }
        Ok(Outcome::Changed)
    }

    /// Returns whether a copy has failed only because its destination exists and must not be
    /// replaced.
    async fn is_kept(&self, item: &Item, error: &TransferError) -> bool {
        if !self.plan.rules.keeps_existing || !error.is_failed_precondition() {
            return false;
        }
        // A copy within the store gets the same error if its source was replaced.
        let source = item.from.entry(&self.plan.store).await;
        source.is_ok_and(|source| source.etag == item.entry.etag)
    }

    async fn is_equal(&self, item: &Item) -> bool {
        let Some(present) = &item.present else {
            return false;
        };
        let (directory, name, object) = match (&*item.from.side, &*item.to.side) {
            (_, Side::Local(directory)) => (directory, &item.to.name, &item.entry),
            (Side::Local(directory), _) => (directory, &item.from.name, present),
            _ => return present.etag == item.entry.etag && present.bytes == item.entry.bytes,
        };
        let object = object.clone();
        let _buffers = etag::wait_for_buffers(&object.etag).await;
        let compared = with_file(directory, name, move |directory, name| {
            Ok(etag::is_equal(&directory.open(name)?, &object)?)
        });
        // If the file cannot be read, treat it as different. The copy then reports the error.
        compared.await.unwrap_or(false)
    }

    async fn copy(&self, item: &Item) -> Result<()> {
        let store = &self.plan.store;
        match (&*item.from.side, &*item.to.side) {
            (Side::Local(directory), Side::Folder { bucket, .. }) => {
                self.upload(directory, bucket, item).await?
            }
            (Side::Folder { bucket, .. }, Side::Local(directory)) => {
                let attempt = || self.download(bucket, directory, item);
                match store {
                    // Do not retry a download into a device or a pipe, because the bytes that were
                    // written cannot be taken back.
                    Store::S3(store) if !directory.is_stream(&item.to.name) => {
                        store.retrying(attempt).await?
                    }
                    _ => attempt().await?,
                }
            }
            (Side::Folder { bucket, .. }, Side::Folder { bucket: to, .. }) => {
                let object = item.entry.object(&item.from.key())?;
                let key = item.to.key();
                store
                    .s3()?
                    .copy_with(bucket, &object, (to, utf8(&key)?), self.condition())
                    .await?;
                (self.options.observer)(Step::Moved(object.bytes));
            }
            (Side::Local(_), Side::Local(_)) => {
                return Err(TransferError::Invalid(
                    "one side must be in the store".into(),
                ));
            }
        }
        Ok(())
    }

    /// Moves a folder marker, an empty object whose key ends with a slash: creates the directory at
    /// a local destination, and deletes the marker. A marker that would land at the top of a bucket
    /// is only deleted.
    async fn move_marker(&self, item: &Item) -> Result<()> {
        if let Side::Local(directory) = &*item.to.side {
            with_file(directory, &item.to.name, Directory::create_folder).await?;
        }
        self.delete(item).await
    }

    async fn upload(&self, directory: &Directory, bucket: &str, item: &Item) -> Result<()> {
        let name = &item.from.name;
        let key = item.to.key();
        let media = (self.options.media_type)(name).or_else(|| (self.options.media_type)(&key));
        let mut headers = self.condition();
        headers.extend(self.options.headers.clone());
        headers.extend(
            media.map(|media_type| (header::CONTENT_TYPE, HeaderValue::from_static(media_type))),
        );
        if let Store::Native(_) = &self.plan.store {
            let unknown = HeaderValue::from_static(UNKNOWN_TYPE);
            headers.entry(header::CONTENT_TYPE).or_insert(unknown);
        }
        let file = SourceFile::new(with_file(directory, name, Directory::open).await?)?;
        let length = Some(file.size());

        let s3_uploads = self.options.s3_uploads.as_ref();
        let is_left_to_native =
            utf8(&key).is_err() && s3_uploads.is_some_and(|uploads| !uploads.is_required);
        if let Some(uploader) = self.uploader.as_ref().filter(|_| !is_left_to_native) {
            uploader
                .put(bucket, utf8(&key)?, headers, Box::new(file.clone()), length)
                .await?;
        } else if let Store::Native(native) = &self.plan.store {
            let observer = self.options.observer.clone();
            let body = file
                .clone()
                .pieces(move |bytes| observer(Step::Moved(bytes)));
            let stored = native.put(bucket, &key, length, headers, body).await;
            file.check()?;
            stored?;
        }

        // Check the file again, because a move must not delete another file that has got this name
        // meanwhile.
        if self.plan.rules.moves {
            return file.check_against(&with_file(directory, name, Directory::open).await?);
        }
        file.check()
    }

    /// Returns the conditional header that keeps a copy from replacing an object which the plan has
    /// not seen.
    fn condition(&self) -> HeaderMap {
        let absent = (header::IF_NONE_MATCH, HeaderValue::from_static("*"));
        HeaderMap::from_iter(self.plan.rules.keeps_existing.then_some(absent))
    }

    async fn download(&self, bucket: &str, directory: &Directory, item: &Item) -> Result<()> {
        let key = item.from.key();
        let mut parts = None;
        if self.plan.rules.moves {
            let store = self.plan.store.s3()?;
            let name = (bucket, utf8(&key)?);
            parts = part_lengths(store, name, &item.entry.etag, item.entry.bytes).await?;
        }
        let mut found = self.plan.store.get(bucket, &key).await?;
        let etag = text(&found.headers, "etag").unwrap_or_default().to_string();
        self.check_version(item, &etag).await?;
        found.expect_listed(&item.entry.etag, item.entry.bytes);
        let mut new = with_file(directory, &item.to.name, Directory::create).await?;
        let failed = |error: HttpError| match error {
            // A proxy that has changed the bytes would change them in the next attempt too.
            HttpError::Invalid { reason, .. } => TransferError::Invalid(reason),
            error => NativeError::from(error).into(),
        };
        let mut proof = Proof::of(&found.headers, parts).filter(|_| self.plan.rules.moves);
        while let Some(piece) = found.next().await.map_err(failed)? {
            if let Some(proof) = &mut proof {
                proof.update(&piece);
            }
            new.file.write_all(&piece).await?;
            (self.options.observer)(Step::Moved(piece.len() as u64));
        }
        proof.map_or(Ok(()), Proof::finish)?;
        new.finish(!self.plan.rules.keeps_existing).await?;
        if self.plan.rules.moves {
            with_file(directory, &item.to.name, Directory::make_durable).await?;
        }
        Ok(())
    }

    /// Fails if a download with this ETag is not the listed object, as when a proxy serves an older
    /// one from its cache. A copy accepts an object that has replaced the listed one. A move does
    /// not, because it goes on to delete the listed one.
    async fn check_version(&self, item: &Item, etag: &str) -> Result<()> {
        let listed = item.entry.etag.as_str();
        if bare_etag(etag) == listed {
            return Ok(());
        }
        if !self.plan.rules.moves {
            let current = item.from.entry(&self.plan.store).await;
            if !current.is_ok_and(|current| current.etag == listed) {
                return Ok(());
            }
        }
        Err(TransferError::Invalid(
            "the download has another ETag than the object had. Unless a client has just replaced \
             the object, a proxy has changed the download. Configure the proxy not to cache or \
             rewrite responses"
                .into(),
        ))
    }

    async fn delete(&self, item: &Item) -> Result<()> {
        match &*item.from.side {
            Side::Local(directory) => {
                with_file(directory, &item.from.name, Directory::remove).await
            }
            Side::Folder { bucket, .. } => {
                let object = item.entry.object(&item.from.key())?;
                self.plan.store.s3()?.delete(bucket, &object).await
            }
        }
    }
}

/// Returns the names that must be synced to make the copied files durable. On Linux, one name in
/// each folder is enough, because a sync covers its whole file system. Elsewhere, each file needs
/// its own sync.
fn names_to_sync(items: &[Item]) -> Vec<Vec<u8>> {
    let mut names: Vec<_> = items.iter().map(|item| &item.to.name).collect();
    if !bootstrap::os::IS_PORTABLE {
        names.dedup_by(|one, other| ancestors(one).next() == ancestors(other).next());
    }
    names.into_iter().cloned().collect()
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
