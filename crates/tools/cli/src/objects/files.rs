//! Reads and writes the files of commands.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result, bail};
use bytes::{Bytes, BytesMut};
use client::{Download, NativeError};
use futures_util::Stream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

use crate::output::progress::Progress;

/// Size of the buffer for reading files.
const READ_BYTES: usize = 1 << 20;

/// Returns the bytes of a reader as a stream.
pub(crate) fn pieces<R: AsyncRead + Unpin + Send + Sync + 'static>(
    reader: R,
    progress: Progress,
) -> impl Stream<Item = std::io::Result<Bytes>> + Send + Sync + 'static {
    futures_util::stream::try_unfold((reader, progress), |(mut reader, progress)| async move {
        let mut piece = BytesMut::with_capacity(READ_BYTES);
        let read = reader.read_buf(&mut piece).await?;
        progress.moved(read as u64);
        Ok((read > 0).then(|| (piece.freeze(), (reader, progress))))
    })
}

/// Writes a download to a temporary file next to `path`, and renames it when it is complete.
pub(crate) async fn into_file(download: Download, path: &Path, progress: &Progress) -> Result<u64> {
    let name = path
        .file_name()
        .with_context(|| format!("{} is not a file name", path.display()))?;

    let part = path.with_file_name(part_name(name));
    let create = tokio::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .open(&part)
        .await;
    let mut file = create.with_context(|| format!("creating {}", part.display()))?;

    let copied = match copy(download, &mut file, progress).await {
        Ok(bytes) => file.flush().await.map(|()| bytes).map_err(Into::into),
        Err(error) => Err(error),
    };

    let named = match copied {
        Ok(bytes) => tokio::fs::rename(&part, path)
            .await
            .map(|()| bytes)
            .with_context(|| format!("writing {}", path.display())),
        Err(error) => Err(error),
    };

    if named.is_err() {
        // Errors while deleting the incomplete file do not matter: the download has failed already.
        tokio::fs::remove_file(&part).await.ok();
    }

    named
}

/// Returns a temporary name for a file. It is unique even if several files with the same name are
/// downloaded at once.
fn part_name(name: &OsStr) -> OsString {
    static DOWNLOADS: AtomicU64 = AtomicU64::new(0);
    let mut part = OsString::from(".");
    // File names have at most 255 bytes, so shorten the original name.
    part.push(OsStr::from_bytes(&name.as_bytes()[..name.len().min(200)]));
    part.push(format!(
        ".{}.{}.part",
        std::process::id(),
        DOWNLOADS.fetch_add(1, Ordering::Relaxed)
    ));
    part
}

/// Returns an error if the length of a file changed during its upload, because the object then
/// contains only a part of it.
pub(crate) async fn still_has(path: &Path, bytes: u64) -> Result<()> {
    let found = tokio::fs::metadata(path)
        .await
        .with_context(|| format!("reading {}", path.display()))?
        .len();
    if found != bytes {
        bail!(
            "{} changed while it was stored: it had {bytes} bytes and now has {found}; \
             store it again",
            path.display()
        );
    }
    Ok(())
}

/// Writes a download to `out`, and returns its size.
pub(crate) async fn copy(
    mut download: Download,
    out: &mut (dyn tokio::io::AsyncWrite + Send + Unpin),
    progress: &Progress,
) -> Result<u64> {
    let mut bytes = 0;
    while let Some(piece) = download.next().await.map_err(NativeError::from)? {
        out.write_all(&piece)
            .await
            .context("writing the downloaded data")?;
        bytes += piece.len() as u64;
        progress.moved(piece.len() as u64);
    }
    match download.length() {
        Some(length) if length != bytes => {
            bail!("the download ended after {bytes} of {length} bytes; try again")
        }
        _ => Ok(bytes),
    }
}

/// Returns the media type for the extension of a file, or else for that of its key.
pub(crate) fn media_type(file: &Path, key: &[u8]) -> Option<&'static str> {
    let guess = |path: &Path| mime_guess::from_path(path).first_raw();
    guess(file).or_else(|| guess(Path::new(OsStr::from_bytes(key))))
}

/// Returns the last part of a key that can be a file name.
pub(crate) fn last_part(key: &[u8]) -> Result<String> {
    let key = String::from_utf8_lossy(key).into_owned();
    match key
        .rsplit('/')
        .find(|part| !part.is_empty() && *part != "." && *part != "..")
    {
        Some(part) => Ok(part.to_string()),
        None => bail!("cannot derive a file name from the key {key:?}; specify the file"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_names_are_unique_and_short() {
        let names = [&b"a"[..], b"a", b"\xff", b"\xfe", &[b'x'; 255]]
            .map(|name| part_name(OsStr::from_bytes(name)));
        for (nth, name) in names.iter().enumerate() {
            assert!(
                name.len() <= 255 && !names[..nth].contains(name),
                "{name:?}"
            );
        }
    }
}
