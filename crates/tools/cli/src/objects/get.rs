//! `kvfs get`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use api::conditions::ReadPart;
use clap::Args;
use http::{HeaderMap, HeaderValue, StatusCode};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use transfer::files::Side;

use crate::errors::WrongUsage;
use crate::objects::api::{check_native_flag, client};
use crate::objects::copying::Caution;
use crate::objects::files::{copy, into_file};
use crate::objects::sides::{Place, STREAM, Sides, refuse_near_miss};
use crate::objects::target::RemotePath;
use crate::output::Output;
use crate::output::progress::Progress;
use crate::session::Session;

/// Fetch an object into a file, or to standard output.
#[derive(Args, Default)]
pub struct Get {
    /// BUCKET/KEY.
    object: String,
    /// The file or directory; `-` or nothing is standard output.
    file: Option<PathBuf>,
    /// Only these bytes: FIRST-LAST, FIRST- or -COUNT.
    #[arg(long)]
    range: Option<String>,
    /// Number of copies that must be read and agree (X-KVFS-R).
    #[arg(short = 'R', long, value_name = "COPIES")]
    read_quorum: Option<String>,
    #[command(flatten)]
    caution: Caution,
}

impl Get {
    pub(super) fn to_stdout(object: String) -> Self {
        Self {
            object,
            ..Self::default()
        }
    }

    /// Downloads the object, and returns when the last byte was verified. A file gets its final
    /// name only when it is complete.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let target = RemotePath::object(&self.object)?;
        check_native_flag(session, "--read-quorum", &self.read_quorum)?;
        let mut path = None;
        if let Some(file) = self
            .file
            .as_deref()
            .filter(|file| *file != Path::new(STREAM))
        {
            refuse_near_miss(&file.to_string_lossy())?;
            let sides = Sides::of_file(Place::Remote(target.clone()), Place::Local(file.into()));
            if !self.caution.allows(session, &sides).await? {
                return Ok(());
            }
            let to = sides.destination_of(&sides.sources[0])?;
            if let Side::Local(directory) = &*to.side {
                path = Some(directory.path_of(&to.name));
            }
        }
        ensure!(
            path.is_some() || !self.caution.is_set(),
            WrongUsage("--dry-run and --no-clobber need a file".into())
        );

        let download = client(session)?
            .get(&target.bucket, &target.key, self.headers()?)
            .await?;
        self.check_range(download.status, download.length())?;

        let Some(path) = path else {
            let mut out = tokio::io::stdout();
            copy(download, &mut out, &Progress::quiet()).await?;
            return Ok(out.flush().await?);
        };

        let progress = Progress::of_one(download.length());
        let copied = into_file(download, &path, !self.caution.no_clobber, &progress).await;
        progress.end();
        let bytes = copied?;
        if session.output == Output::Json {
            let done = json!({ "object": self.object, "file": self.file, "bytes": bytes });
            writeln!(session.out, "{done}")?;
        }
        Ok(())
    }

    /// Fails if the response has the whole object, although `--range` selects only a part of it.
    fn check_range(&self, status: StatusCode, length: Option<u64>) -> Result<()> {
        let range = self.range.as_ref().map(|range| format!("bytes={range}"));
        let Some(part) = range.as_deref().and_then(ReadPart::parse) else {
            return Ok(());
        };
        let is_whole = length.is_some_and(|size| part.fitted(size).of(size) == Some(0..size));
        ensure!(
            status == StatusCode::PARTIAL_CONTENT || is_whole,
            "a proxy has changed the download: it is the whole object, and not the range. \
             Configure the proxy to pass on the header Range"
        );
        Ok(())
    }

    fn headers(&self) -> Result<HeaderMap> {
        let mut headers = HeaderMap::new();
        if let Some(range) = &self.range {
            let value = HeaderValue::from_str(&format!("bytes={range}"));
            let value = value.with_context(|| format!("invalid range {range:?}"))?;
            headers.insert("range", value);
        }
        if let Some(quorum) = &self.read_quorum {
            let value = HeaderValue::from_str(quorum);
            let value = value.with_context(|| format!("invalid number of copies {quorum:?}"))?;
            headers.insert(api::routes::HEADER_R, value);
        }
        Ok(headers)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use bootstrap::SystemClock;
    use client::{Connector, Native, Stream};
    use tokio::io::AsyncReadExt;
    use tokio::time::{Instant, timeout};

    use super::*;
    use crate::errors::exit_code;

    /// A gateway that sends half of a body, and keeps the connection open.
    struct Stalling;

    #[async_trait::async_trait]
    impl Connector for Stalling {
        async fn connect(&self, _: &str) -> std::io::Result<Box<dyn Stream>> {
            let (near, mut far) = tokio::io::duplex(4096);
            tokio::spawn(async move {
                far.read_u8().await?;
                let response =
                    b"HTTP/1.1 200 OK\r\nx-kvfs-version: 1\r\ncontent-length: 8\r\n\r\nhalf";
                far.write_all(response).await?;
                far.read_to_end(&mut Vec::new()).await
            });
            Ok(Box::new(near))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stall_in_the_body_gives_exit_code_5_after_a_minute() {
        let clock = Arc::new(SystemClock::new());
        let native = Native::new(Arc::new(Stalling), clock, "a:1", "v1", b"secret");
        let download = native.get("b", b"k", HeaderMap::new()).await.unwrap();

        let begun = Instant::now();
        let mut out = Vec::new();
        let progress = Progress::quiet();
        let copying = copy(download, &mut out, &progress);
        let copied = timeout(Duration::from_secs(300), copying).await.unwrap();

        assert_eq!(exit_code(&copied.unwrap_err()), 5);
        assert_eq!(begun.elapsed().as_secs(), 60);
        assert_eq!(out, b"half");
    }
}
