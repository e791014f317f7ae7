//! `kvfs put`.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use admin_api::AdminError;
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use client::Native;
use http::{HeaderMap, HeaderName, HeaderValue};
use serde_json::{Value, json};
use transfer::TransferError;
use transfer::files::{SourceFile, Store, Uploader};
use transfer::remote::Remote;

use crate::confirmation::Ask;
use crate::errors::WrongUsage;
use crate::objects::api::{check_native_flag, note_copies, provide_bucket, s3, store};
use crate::objects::attributes::Attributes;
use crate::objects::copying::{Caution, show_kept};
use crate::objects::files::{media_type, pieces};
use crate::objects::sides::{Place, STREAM, Sides};
use crate::objects::target::RemotePath;
use crate::objects::upload_api::UploadApi;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::output::{Output, human};
use crate::session::Session;

/// Store a file, or standard input, as an object.
#[derive(Args, Default)]
pub struct Put {
    /// The file; `-` is standard input.
    file: PathBuf,
    /// BUCKET/KEY, or BUCKET/FOLDER/ to keep the name of the file.
    object: String,
    /// Media type. By default, it is guessed from the extension of the file, or else of the key.
    #[arg(long)]
    content_type: Option<String>,
    /// Number of durable copies before the write succeeds (X-KVFS-W).
    #[arg(short = 'W', long, value_name = "COPIES", conflicts_with_all = ["tag", "cache_control"])]
    write_quorum: Option<String>,
    /// Chunking: `fixed`, or `cdc` for content-defined chunks (X-KVFS-Chunk-Mode).
    #[arg(long, value_name = "MODE", conflicts_with_all = ["tag", "cache_control"])]
    chunk_mode: Option<String>,
    /// Erasure coding with K data and M parity shards, as in `4+2` (X-KVFS-EC).
    #[arg(long, value_name = "K+M", conflicts_with_all = ["tag", "cache_control"])]
    ec: Option<String>,
    /// Fail if the object exists.
    #[arg(long)]
    create: bool,
    #[command(flatten)]
    attributes: Attributes,
    #[command(flatten)]
    caution: Caution,
}

impl Put {
    pub(super) fn of_stdin(object: String, attributes: Attributes) -> Self {
        Self {
            file: STREAM.into(),
            object,
            attributes,
            ..Self::default()
        }
    }

    /// Returns when the gateway has acknowledged the object.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let mut store = if self.attributes.is_set() {
            Store::S3(s3(session)?)
        } else {
            store(session)?
        };
        let is_stream = self.file == Path::new(STREAM);
        let is_folder = self.object.ends_with('/');
        let mut target = if is_folder && !is_stream {
            RemotePath::prefix(&self.object)?
        } else {
            RemotePath::object(&self.object)?
        };
        check_native_flag(session, "--write-quorum", &self.write_quorum)?;
        check_native_flag(session, "--chunk-mode", &self.chunk_mode)?;
        check_native_flag(session, "--ec", &self.ec)?;
        let file = (!is_stream).then(|| self.open()).transpose()?;
        let sides = Sides::of_file(
            Place::Local(self.file.clone()),
            Place::Remote(target.clone()),
        );
        if is_stream {
            ensure!(
                !self.caution.is_set(),
                WrongUsage(
                    "--dry-run and --no-clobber need a file. To keep an existing object when \
                     you upload standard input, use --create"
                        .into()
                )
            );
            if is_folder {
                eprintln!("warning: standard input has no name, so the key ends with a slash");
            }
        } else {
            let caution = Caution {
                no_clobber: self.caution.no_clobber || (self.create && self.caution.dry_run),
                ..self.caution
            };
            if !caution.allows(session, &sides).await? {
                return Ok(());
            }
            target.key = sides.destination_of(&sides.sources[0])?.key();
        }

        if let Store::Native(_) = &store
            && let UploadApi::S3ByPolicy = UploadApi::of(session, &target.bucket).await?
        {
            ensure!(
                !self.has_native_flag(),
                AdminError::Refused(format!(
                    "the policy of {} denies some uploads, so this one must use S3, which has no \
                     --ec, --chunk-mode or --write-quorum",
                    target.bucket
                ))
            );
            store = Store::S3(s3(session)?);
        }
        provide_bucket(&store, &target.bucket, Ask::IfPromptIsVisible).await?;
        let progress = Progress::of_one(file.as_ref().map(SourceFile::size));
        // The JSON of a striped object has no chunks, and another ETag. Programs rely on both.
        let accepts_store_scheme = !self.has_native_flag() && session.output == Output::Text;
        let stored = match &store {
            Store::Native(native) => {
                let mut headers = self.headers(&target.key)?;
                if accepts_store_scheme {
                    headers.insert(
                        api::routes::HEADER_STORE_EC,
                        HeaderValue::from_static("true"),
                    );
                }
                self.put_native(native, &target, headers, file, &progress)
                    .await
            }
            Store::S3(store) => self.put_s3(store, &target, file, &progress).await,
        };
        progress.end();

        // The check for `--no-clobber` above misses an existing object if the caller may not read
        // it. The conditional put then fails, which is reported as a kept object instead of an
        // error.
        if self.caution.no_clobber
            && !self.create
            && let Err(error) = &stored
            && error
                .downcast_ref::<TransferError>()
                .is_some_and(TransferError::is_failed_precondition)
        {
            return show_kept(session, &sides);
        }

        let stored = stored?;
        let size = stored["size"].as_u64().unwrap_or(0);
        if !self.has_native_flag() && !accepts_store_scheme {
            note_copies(session, &store, &target.bucket, size).await;
        }
        session.show(&stored, |out, stored| {
            write!(out, "stored {}: {}", OneLine(&target), human(size))?;
            match (stored["version"].as_u64(), stored["version_id"].as_str()) {
                (Some(number), _) => writeln!(out, " as version {number}"),
                (_, Some(id)) => writeln!(out, " as version {id}"),
                _ => writeln!(out),
            }
        })
    }

    /// Returns whether a flag says how to store the object.
    fn has_native_flag(&self) -> bool {
        self.ec.is_some() || self.chunk_mode.is_some() || self.write_quorum.is_some()
    }

    fn open(&self) -> Result<SourceFile> {
        let name = self.file.display();
        let file = File::open(&self.file).with_context(|| format!("opening {name}"))?;
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            bail!("{name} is not a file");
        }
        Ok(SourceFile::new(file)?)
    }

    async fn put_native(
        &self,
        native: &Native,
        target: &RemotePath,
        headers: HeaderMap,
        file: Option<SourceFile>,
        progress: &Progress,
    ) -> Result<Value> {
        let RemotePath { bucket, key } = target;
        let Some(file) = file else {
            let body = pieces(tokio::io::stdin(), progress.clone());
            return Ok(json!(native.put(bucket, key, None, headers, body).await?));
        };
        let progress = progress.clone();
        let body = file.clone().pieces(move |bytes| progress.moved(bytes));
        let stored = native
            .put(bucket, key, Some(file.size()), headers, body)
            .await;
        file.check()
            .with_context(|| format!("storing {}", self.file.display()))?;
        Ok(json!(stored?))
    }

    async fn put_s3(
        &self,
        store: &Remote,
        target: &RemotePath,
        file: Option<SourceFile>,
        progress: &Progress,
    ) -> Result<Value> {
        let (reader, length): (Box<dyn Read + Send>, _) = match file {
            Some(file) => (Box::new(file.clone()), Some(file.size())),
            None => (Box::new(std::io::stdin()), None),
        };
        let size = Arc::new(AtomicU64::new(0));
        let sent = size.clone();
        let progress = progress.clone();
        let uploader = Uploader::new(store.clone(), move |bytes| {
            sent.fetch_add(bytes, Ordering::Relaxed);
            progress.moved(bytes);
        });

        let key = target.key_text();
        let headers = self.headers(&target.key)?;
        let written = uploader
            .put(&target.bucket, &key, headers, reader, length)
            .await;
        let written = written.with_context(|| format!("storing {}", self.file.display()))?;
        Ok(json!({
            "bucket": target.bucket,
            "key": key,
            "size": size.load(Ordering::Relaxed),
            "version": null,
            "version_id": written.id,
            "etag": written.etag,
            "chunks": [],
        }))
    }

    fn headers(&self, key: &[u8]) -> Result<HeaderMap> {
        let names = [self.file.as_os_str().as_encoded_bytes(), key];
        let guessed = || names.into_iter().find_map(media_type).map(str::to_string);
        let content_type = self.content_type.clone().or_else(guessed);
        let create = (self.create || self.caution.no_clobber).then(|| "*".to_string());
        let headers = [
            ("content-type", &content_type),
            (api::routes::HEADER_W, &self.write_quorum),
            (api::routes::HEADER_CHUNK_MODE, &self.chunk_mode),
            (api::routes::HEADER_EC, &self.ec),
            ("if-none-match", &create),
        ];

        let mut map = self.attributes.headers()?;
        for (name, value) in headers {
            let Some(value) = value else { continue };
            let value = HeaderValue::from_bytes(value.as_bytes())
                .with_context(|| format!("{value:?} cannot be sent as {name}"))?;
            map.insert(HeaderName::from_static(name), value);
        }
        Ok(map)
    }
}
