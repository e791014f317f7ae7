//! `kvfs cp`: copies files and directories into the store and back.
//!
//! Files that are equal on both sides are skipped, so an interrupted copy continues where it
//! stopped when it is run again. Files are equal if they have the same size and the same entity
//! tag, which is computed from the local file ([`domain::etag`]). Timestamps do not matter.
//!
//! Some keys cannot be file names. A key that would be outside of the target directory (`..`, `//`,
//! a zero byte) is not downloaded but reported. So is a key that would have to be a file and a
//! directory at the same time (`a` and `a/b`).

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, bail};
use clap::Args;
use client::Native;
use domain::cdc::{Cutter, Profile};
use domain::chunking::{ChunkMode, DEFAULT_CHUNK_BYTES};
use domain::etag::{EtagHasher, chunks_of};
use domain::{ChunkId, id};
use futures_util::StreamExt;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use serde::Serialize;

use crate::objects::files::{into_file, last_part, pieces, still_has};
use crate::objects::target::RemotePath;
use crate::output::human;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Maximum number of problems to list. Further ones are only counted.
const MAX_PROBLEMS: usize = 20;

/// Copy files and directories into the store, or out of it.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs cp -r photos backup/photos      every file below photos, as backup/photos/...
  kvfs cp -r backup/photos restored    and back
  kvfs cp notes.txt b/notes.txt        one file
  kvfs cp kvfs:b/notes.txt copy.txt    `kvfs:` where a file of the object's name exists here

What is equal already (same size, same entity tag) is not copied again: run an interrupted copy \
once more and it goes on.
Symbolic links and devices are left out and counted; empty directories are not kept. A key that is \
no file name (.., //)
is reported and not fetched.")]
pub struct Cp {
    /// A file or directory here, or BUCKET/KEY.
    source: String,
    /// BUCKET/KEY, or a file or directory here.
    destination: String,
    /// Copy everything below a directory or a key prefix.
    #[arg(short, long)]
    recursive: bool,
    /// Number of files to copy at the same time.
    #[arg(short, long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: u16,
    /// Also copy files that are equal already.
    #[arg(long)]
    force: bool,
}

impl Cp {
    /// Copies `source` to `destination`. If `source` is an existing local file or directory,
    /// uploads it. Otherwise it is a `BUCKET/KEY` to download.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let begun = Instant::now();
        let native = &session.native()?;
        let (source, destination) = (self.source.as_str(), self.destination.as_str());
        let local = Path::new(source);

        let (way, bucket, items, mut report) = if !source.starts_with(REMOTE) && local.exists() {
            let target =
                RemotePath::prefix(destination.strip_prefix(REMOTE).unwrap_or(destination))?;
            let (items, skipped) = upload_plan(native, local, &target, self.recursive).await?;
            (
                Direction::Up,
                target.bucket,
                items,
                CopyReport {
                    skipped,
                    ..CopyReport::default()
                },
            )
        } else {
            if local.is_absolute() || source.starts_with('.') {
                bail!("{source} does not exist");
            }
            let target = RemotePath::prefix(source.strip_prefix(REMOTE).unwrap_or(source))?;
            let (items, report) =
                download_plan(native, &target, Path::new(destination), self.recursive).await?;
            (Direction::Down, target.bucket, items, report)
        };

        let bytes = items.iter().map(|item| item.bytes).sum();
        let progress = Progress::of_many(items.len() as u64, bytes).unless_json(session.output);

        let copying = items
            .iter()
            .map(|item| one(native, way, &bucket, item, self.force, &progress));
        let mut copying = futures_util::stream::iter(copying).buffer_unordered(self.jobs.into());
        while let Some(outcome) = copying.next().await {
            match outcome {
                Ok(Some(bytes)) => {
                    (report.copied, report.bytes) = (report.copied + 1, report.bytes + bytes)
                }
                Ok(None) => report.equal += 1,
                Err(error) => report.problem(format!("{error:#}")),
            }
        }

        drop(copying);
        progress.end();
        report.seconds = begun.elapsed().as_secs_f64();
        session.show(&report, |out, report| report.show(out))?;
        match report.failed {
            0 => Ok(()),
            failed => bail!(
                "{failed} of {} files were not copied; run the command again to retry only those",
                failed + report.copied + report.equal
            ),
        }
    }
}

/// The result of a copy.
#[derive(Debug, Default, Serialize)]
struct CopyReport {
    copied: u64,
    equal: u64,
    skipped: u64,
    failed: u64,
    bytes: u64,
    seconds: f64,
    problems: Vec<String>,
}

/// One file to copy.
struct Item {
    local: PathBuf,
    key: Vec<u8>,
    bytes: u64,
    /// Entity tag of the existing object.
    etag: Option<String>,
}

/// Direction of a copy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Up,
    Down,
}

/// Prefix that marks a name as an object, for the case that a local file has the same name.
const REMOTE: &str = "kvfs:";

impl CopyReport {
    fn problem(&mut self, text: String) {
        self.failed += 1;
        if self.problems.len() < MAX_PROBLEMS {
            self.problems.push(text);
        }
    }

    fn show(&self, out: &mut dyn Write) -> std::io::Result<()> {
        self.problems
            .iter()
            .try_for_each(|problem| writeln!(out, "not copied: {}", OneLine(problem)))?;
        let rate = human((self.bytes as f64 / self.seconds.max(0.001)) as u64);
        write!(
            out,
            "copied {} ({}, {rate}/s)",
            self.copied,
            human(self.bytes)
        )?;
        for (count, what) in [
            (self.equal, "already equal"),
            (self.skipped, "neither files nor directories"),
            (self.failed, "failed"),
        ] {
            if count > 0 {
                write!(out, ", {count} {what}")?;
            }
        }

        writeln!(out)
    }
}

/// Copies one file. Returns its size, or `None` if it was equal.
async fn one(
    native: &Native,
    way: Direction,
    bucket: &str,
    item: &Item,
    force: bool,
    progress: &Progress,
) -> Result<Option<u64>> {
    let outcome = if !force && is_equal(item).await {
        progress.spared(item.bytes);
        Ok(None)
    } else {
        match way {
            Direction::Up => upload(native, bucket, item, progress).await.map(Some),
            Direction::Down => download(native, bucket, item, progress).await.map(Some),
        }
    };
    progress.file_done();
    outcome.with_context(|| match way {
        Direction::Up => item.local.display().to_string(),
        Direction::Down => format!("{bucket}/{}", String::from_utf8_lossy(&item.key)),
    })
}

async fn upload(native: &Native, bucket: &str, item: &Item, progress: &Progress) -> Result<u64> {
    let file = tokio::fs::File::open(&item.local)
        .await
        .context("opening the file")?;
    let body = pieces(file, progress.clone());
    let media =
        crate::objects::files::media_type(&item.local, &item.key).map(HeaderValue::from_static);
    let headers = media.map(|it| (CONTENT_TYPE, it)).into_iter().collect();
    native
        .put(bucket, &item.key, Some(item.bytes), headers, body)
        .await?;
    still_has(&item.local, item.bytes).await?;
    Ok(item.bytes)
}

async fn download(native: &Native, bucket: &str, item: &Item, progress: &Progress) -> Result<u64> {
    if let Some(parent) = item.local.parent() {
        tokio::fs::create_dir_all(parent)
            .await
            .with_context(|| format!("creating {}", parent.display()))?;
    }
    let found = native.get(bucket, &item.key, HeaderMap::new()).await?;
    into_file(found, &item.local, progress).await
}

/// Returns whether the local file has the object's entity tag.
async fn is_equal(item: &Item) -> bool {
    let Some(etag) = item.etag.clone() else {
        return false;
    };
    let path = item.local.clone();
    let bytes = item.bytes;
    if tokio::fs::metadata(&path)
        .await
        .map_or(true, |found| found.len() != bytes || !found.is_file())
    {
        return false;
    }

    // The tag depends on how the object was split into chunks. Try both modes with default sizes.
    // For other sizes, the file counts as different and is copied.
    let chunks = chunks_of(&etag);
    for mode in [ChunkMode::Fixed, ChunkMode::ContentDefined]
        .into_iter()
        .filter(|mode| possible(*mode, bytes, chunks))
    {
        let path = path.clone();
        let tag = tokio::task::spawn_blocking(move || tag_of(&path, mode)).await;
        if matches!(tag, Ok(Ok(tag)) if tag == etag) {
            return true;
        }
    }

    false
}

/// Returns whether a file of `bytes` bytes can have this number of chunks.
fn possible(mode: ChunkMode, bytes: u64, chunks: u64) -> bool {
    let least = |longest: u32| bytes.div_ceil(u64::from(longest)).max(1);
    match mode {
        ChunkMode::Fixed => chunks == least(DEFAULT_CHUNK_BYTES),
        ChunkMode::ContentDefined => {
            (least(Profile::DEFAULT.max())..=least(Profile::DEFAULT.min())).contains(&chunks)
        }
    }
}

fn tag_of(path: &Path, mode: ChunkMode) -> std::io::Result<String> {
    use std::io::Read;
    let mut file = std::fs::File::open(path)?;
    let mut hasher = EtagHasher::default();
    let mut chunk = Vec::new();
    let longest = match mode {
        ChunkMode::Fixed => DEFAULT_CHUNK_BYTES,
        ChunkMode::ContentDefined => Profile::DEFAULT.max(),
    };

    loop {
        let missing = u64::from(longest) - chunk.len() as u64;
        Read::take(&mut file, missing).read_to_end(&mut chunk)?;
        if chunk.is_empty() {
            return Ok(hasher.finish());
        }

        let cut = match mode {
            ChunkMode::Fixed => None,
            ChunkMode::ContentDefined => Cutter::new(Profile::DEFAULT).feed(&chunk),
        };
        let rest = chunk.split_off(cut.unwrap_or(chunk.len()));
        hasher.add(&ChunkId::of(&chunk));
        chunk = rest;
    }
}

/// Returns all files below `local` with their keys, and the number of entries that are neither
/// files nor directories.
async fn upload_plan(
    native: &Native,
    local: &Path,
    target: &RemotePath,
    recursive: bool,
) -> Result<(Vec<Item>, u64)> {
    if !local.is_dir() {
        let key = if target.key.is_empty() || target.key.ends_with(b"/") {
            [target.key.as_slice(), name_of(local)?.as_bytes()].concat()
        } else {
            target.key.clone()
        };
        let found =
            std::fs::metadata(local).with_context(|| format!("reading {}", local.display()))?;
        if !found.is_file() {
            bail!(
                "{} is not a file; use `kvfs put -` to store the output of a pipe",
                local.display()
            );
        }

        let bytes = found.len();
        let etag = native
            .head(&target.bucket, &key)
            .await
            .ok()
            .and_then(|head| {
                Some(
                    head.get("etag")?
                        .to_str()
                        .ok()?
                        .trim_matches('"')
                        .to_string(),
                )
            });
        return Ok((
            vec![Item {
                local: local.to_path_buf(),
                key,
                bytes,
                etag,
            }],
            0,
        ));
    }

    if !recursive {
        bail!("{} is a directory; copy it with -r", local.display());
    }

    let known = objects_below(native, target).await?;
    let mut items = Vec::new();
    let mut skipped = 0;
    let mut open = vec![local.to_path_buf()];
    while let Some(dir) = open.pop() {
        let entries =
            std::fs::read_dir(&dir).with_context(|| format!("reading {}", dir.display()))?;
        for entry in entries {
            let entry = entry.with_context(|| format!("reading {}", dir.display()))?;
            let kind = entry.file_type()?;
            let path = entry.path();
            if kind.is_dir() {
                open.push(path);
            } else if kind.is_file() {
                let below = path.strip_prefix(local)?.as_os_str().as_bytes();
                let key = [below_prefix(&target.key).as_slice(), below].concat();
                let bytes = entry.metadata()?.len();
                let etag = known
                    .get(&key)
                    .filter(|(size, _)| *size == bytes)
                    .map(|(_, etag)| etag.clone());
                items.push(Item {
                    local: path,
                    key,
                    bytes,
                    etag,
                });
            } else {
                skipped += 1;
            }
        }
    }

    items.sort_by(|a, b| a.key.cmp(&b.key));
    Ok((items, skipped))
}

/// Returns the objects to download, with the paths of their files.
async fn download_plan(
    native: &Native,
    target: &RemotePath,
    destination: &Path,
    recursive: bool,
) -> Result<(Vec<Item>, CopyReport)> {
    if !recursive {
        let head = native.head(&target.bucket, &target.key).await;
        let head = head.with_context(
            || "cannot copy this object; to copy all objects below a prefix, use -r",
        )?;
        let text = |name: &str| {
            head.get(name)
                .and_then(|value| value.to_str().ok())
                .unwrap_or_default()
                .to_string()
        };

        let key = target.key.clone();
        let local = if destination.is_dir() {
            destination.join(last_part(&key)?)
        } else {
            destination.to_path_buf()
        };
        let bytes = text("content-length").parse().unwrap_or(0);
        let etag = text("etag").trim_matches('"').to_string();
        return Ok((
            vec![Item {
                local,
                key,
                bytes,
                etag: Some(etag),
            }],
            CopyReport::default(),
        ));
    }

    let mut items = Vec::new();
    let mut report = CopyReport::default();
    for (key, (bytes, etag)) in objects_below(native, target).await? {
        let below = &key[below_prefix(&target.key).len()..];
        match file_name(below) {
            Some(path) => items.push(Item {
                local: destination.join(path),
                key,
                bytes,
                etag: Some(etag),
            }),
            None => report.problem(format!(
                "{}/{}: its key is not a valid file name",
                target.bucket,
                String::from_utf8_lossy(&key)
            )),
        }
    }

    if items.is_empty() && report.failed == 0 {
        bail!(
            "found no objects below {}/{}",
            target.bucket,
            String::from_utf8_lossy(&target.key)
        );
    }

    Ok((items, report))
}

/// Returns size and entity tag of all objects below `target`, whose key is read as a directory.
async fn objects_below(
    native: &Native,
    target: &RemotePath,
) -> Result<BTreeMap<Vec<u8>, (u64, String)>> {
    let prefix = below_prefix(&target.key);
    let mut after = None::<String>;
    let mut found = BTreeMap::new();
    loop {
        let page = native
            .list(&target.bucket, &prefix, after.as_deref())
            .await?;
        for object in page.objects {
            let key = match &object.key_hex {
                Some(hex) => {
                    let mut key = vec![0; hex.len() / 2];
                    if !id::unhex(hex, &mut key) {
                        bail!("the gateway returned an invalid key: {hex}");
                    }
                    key
                }
                None => object.key.into_bytes(),
            };
            found.insert(key, (object.size, object.etag));
        }
        match page.next {
            Some(next) => after = Some(next),
            None => return Ok(found),
        }
    }
}

/// Appends a slash if there is none, because `a` and `a/` are the same directory. An empty prefix
/// stands for the whole bucket.
fn below_prefix(prefix: &[u8]) -> Vec<u8> {
    if prefix.is_empty() || prefix.ends_with(b"/") {
        prefix.to_vec()
    } else {
        [prefix, b"/"].concat()
    }
}

/// Converts a key to a relative path. Returns `None` if the path would be outside of the target
/// directory.
fn file_name(key: &[u8]) -> Option<PathBuf> {
    let sane =
        |part: &[u8]| !part.is_empty() && part != b"." && part != b".." && !part.contains(&0);
    key.split(|byte| *byte == b'/')
        .all(sane)
        .then(|| PathBuf::from(OsStr::from_bytes(key)))
}

fn name_of(path: &Path) -> Result<&OsStr> {
    path.file_name().with_context(|| {
        format!(
            "cannot derive a key from {}; specify the key",
            path.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_name_rejects_unsafe_keys() {
        for (key, file) in [
            ("a", true),
            ("a/b.c", true),
            ("...", true),
            ("a/..b", true),
            ("", false),
            ("/etc/passwd", false),
            ("../a", false),
            ("a/../../b", false),
            ("a//b", false),
            ("a/", false),
            (".", false),
            ("a\0b", false),
        ] {
            assert_eq!(file_name(key.as_bytes()).is_some(), file, "{key:?}");
        }

        assert_eq!(
            file_name(b"\xff/x").unwrap().as_os_str().as_bytes(),
            b"\xff/x"
        );
    }

    #[test]
    fn tag_of_file_matches_object_etag() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let tag = |mode| tag_of(file.path(), mode).unwrap();
        assert_eq!(tag(ChunkMode::Fixed), ChunkId::of(b"").to_hex());
        std::fs::write(file.path(), b"hello").unwrap();
        for mode in [ChunkMode::Fixed, ChunkMode::ContentDefined] {
            assert_eq!(tag(mode), ChunkId::of(b"hello").to_hex());
        }
        let bytes: Vec<u8> = (0..20_000_000_u32)
            .map(|i| (i.wrapping_mul(2_654_435_761) >> 13) as u8)
            .collect();
        std::fs::write(file.path(), &bytes).unwrap();
        assert!(tag(ChunkMode::Fixed).ends_with("-5"));
        let mut hasher = EtagHasher::default();
        domain::cdc::cuts(&bytes, Profile::DEFAULT)
            .for_each(|cut| hasher.add(&ChunkId::of(&bytes[cut])));
        assert_eq!(tag(ChunkMode::ContentDefined), hasher.finish());
    }

    #[test]
    fn possible_checks_the_number_of_chunks() {
        let mib = 1 << 20;
        for (mode, bytes, chunks, expected) in [
            (ChunkMode::Fixed, 0, 1, true),
            (ChunkMode::Fixed, 8 * mib, 2, true),
            (ChunkMode::Fixed, 8 * mib + 1, 2, false),
            (ChunkMode::ContentDefined, 17 * mib, 1, false),
            (ChunkMode::ContentDefined, 17 * mib, 2, true),
            (ChunkMode::ContentDefined, 17 * mib, 17, true),
            (ChunkMode::ContentDefined, 17 * mib, 18, false),
        ] {
            assert_eq!(
                possible(mode, bytes, chunks),
                expected,
                "{mode:?} {bytes} {chunks}"
            );
        }
    }
}
