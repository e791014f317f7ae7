//! `kvfs put`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Args;
use client::native::PutResponse;
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::objects::files::{media_type, pieces, still_has};
use crate::objects::target::RemotePath;
use crate::output::human;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Store a file, or standard input, as an object.
#[derive(Args)]
pub struct Put {
    /// The file; `-` is standard input.
    file: PathBuf,
    /// BUCKET/KEY.
    object: String,
    /// Media type. Default: that of the extension of the file, or else of the key.
    #[arg(long)]
    content_type: Option<String>,
    /// Number of durable copies before the write succeeds (X-KVFS-W).
    #[arg(short = 'W', long, value_name = "COPIES")]
    write_quorum: Option<String>,
    /// Chunking: `fixed`, or `cdc` for content-defined chunks (X-KVFS-Chunk-Mode).
    #[arg(long, value_name = "MODE")]
    chunk_mode: Option<String>,
    /// Erasure coding with K data and M parity shards, as in `4+2` (X-KVFS-EC).
    #[arg(long, value_name = "K+M")]
    ec: Option<String>,
    /// Fail if the object exists.
    #[arg(long)]
    create: bool,
}

impl Put {
    /// Returns when the gateway has acknowledged the object.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let native = session.native()?;
        let target = RemotePath::object(&self.object)?;
        let headers = self.headers(&target.key)?;
        let progress;
        let response = if self.file == Path::new("-") {
            progress = Progress::of_one(None);
            let body = pieces(tokio::io::stdin(), progress.clone());
            native
                .put(&target.bucket, &target.key, None, headers, body)
                .await
        } else {
            let file = tokio::fs::File::open(&self.file)
                .await
                .with_context(|| format!("opening {}", self.file.display()))?;
            let metadata = file.metadata().await?;
            if !metadata.is_file() {
                bail!("{} is not a file", self.file.display());
            }

            let length = metadata.len();
            progress = Progress::of_one(Some(length));
            let body = pieces(file, progress.clone());
            let stored = native
                .put(&target.bucket, &target.key, Some(length), headers, body)
                .await;
            still_has(&self.file, length).await?;
            stored
        };

        progress.end();
        session.show(&response?, |out, response: &PutResponse| {
            let PutResponse {
                bucket,
                key,
                size,
                version,
                ..
            } = response;
            let size = human(*size);
            let key = OneLine(key);
            writeln!(out, "stored {bucket}/{key}: {size} as version {version}")
        })
    }

    fn headers(&self, key: &[u8]) -> Result<HeaderMap> {
        let guessed = || media_type(&self.file, key).map(str::to_string);
        let content_type = self.content_type.clone().or_else(guessed);
        let create = self.create.then(|| "*".to_string());
        let headers = [
            ("content-type", &content_type),
            (api::routes::HEADER_W, &self.write_quorum),
            (api::routes::HEADER_CHUNK_MODE, &self.chunk_mode),
            (api::routes::HEADER_EC, &self.ec),
            ("if-none-match", &create),
        ];

        let mut map = HeaderMap::new();
        for (name, value) in headers {
            let Some(value) = value else { continue };
            let value = HeaderValue::from_str(value)
                .with_context(|| format!("{value:?} cannot be sent as {name}"))?;
            map.insert(HeaderName::from_static(name), value);
        }
        Ok(map)
    }
}
