//! Reads the volume of a MinIO with one drive. It opens no file for writing.
//!
//! | Path | Content |
//! |---|---|
//! | `.minio.sys/format.json` | the format, and the id of the volume |
//! | `BUCKET/KEY/xl.meta` | the versions of a key, and the bytes of short ones |
//! | `BUCKET/KEY/UUID/part.N` | the bytes of longer ones |
//! | `.minio.sys/buckets/BUCKET/.metadata.bin` | an object with the settings of a bucket |
//! | `.minio.sys/config/` | objects with JSON: the settings of the server, and `iam/` |
//!
//! [`Volume::remote`] serves it like a store with S3, so `transfer` copies it like any other.

mod content;
mod listing;
mod scan;
mod source;
mod walk;
pub(crate) mod xl_meta;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use md5::{Digest, Md5};
use serde_json::Value;

pub use self::scan::OTHER_WAY;
use self::walk::{Keys, META};
use self::xl_meta::Version;

/// The directory with MinIO's own files.
pub(crate) const SYSTEM: &str = ".minio.sys";

/// The longest `xl.meta`, and the longest of MinIO's own objects, in bytes.
const MAX_FILE: u64 = 256 << 20;

/// A volume.
pub struct Volume {
    root: PathBuf,
    /// Names it in source marks, wherever it is mounted.
    id: String,
}

/// The documents of a bucket by their names, such as `PolicyConfigJSON`. None of them is empty.
pub(crate) type Settings = BTreeMap<String, Vec<u8>>;

impl Volume {
    /// Returns whether MinIO has used a directory.
    pub fn is_in(directory: &Path) -> bool {
        let system = directory.join(SYSTEM);
        system.exists() && !fs::read_dir(system).is_ok_and(|mut entries| entries.next().is_none())
    }

    /// Fails unless a directory has the one format that can be read.
    pub fn open(root: &Path) -> Result<Arc<Self>> {
        let path = root.join(SYSTEM).join("format.json");
        let text = bootstrap::text::read(&path);
        let text = text.with_context(|| {
            format!(
                "expected a volume of MinIO, with the file {}",
                path.display()
            )
        })?;
        let format: Value = serde_json::from_str(&text).unwrap_or_default();
        let drives = format["xl"]["sets"].as_array().into_iter().flatten();
        let drives: usize = drives.map(|set| set.as_array().map_or(0, Vec::len)).sum();
        let id = format["id"].as_str().unwrap_or_default();
        let is_id = !id.is_empty()
            && id
                .bytes()
                .all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        let problem = match format["format"].as_str() {
            Some("xl-single" | "xl") if drives == 1 && is_id => {
                return Ok(Arc::new(Self {
                    root: root.into(),
                    id: id.into(),
                }));
            }
            Some("xl") if drives > 1 => format!("it is one of {drives} drives"),
            Some("fs") => "it has the format `fs` from before November 2022".into(),
            _ => "its format is unknown".into(),
        };
        bail!(
            "MinIO's volume {} cannot be read, because {problem}.\n{OTHER_WAY}",
            root.display()
        )
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the names of the directories that MinIO takes for buckets, in order.
    pub(crate) fn directories(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let about = || format!("reading {}", self.root.display());
        for entry in fs::read_dir(&self.root).with_context(about)? {
            let entry = entry.with_context(about)?;
            let name = entry.file_name().to_string_lossy().into_owned();
            // A link that leads nowhere is reported when it is read.
            if !name.starts_with('.') && name != "lost+found" && !entry.path().is_file() {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    /// Returns those of [`Self::directories`] that can be buckets here.
    pub fn buckets(&self) -> Result<Vec<String>> {
        let mut names = self.directories()?;
        names.retain(|name| s3::wire::address::problem_with_name(name).is_none());
        Ok(names)
    }

    /// Returns a warning if files with this prefix belong to no object, so that no import has them.
    pub async fn plain_files_warning(&self, bucket: &str, prefix: &str) -> Result<Option<String>> {
        let directory = self.root.join(bucket);
        let prefix = prefix.to_string();
        let search = move || walk::plain_files(directory, &prefix);
        let files = tokio::task::spawn_blocking(search).await??;
        Ok((!files.is_empty()).then(|| {
            format!(
                "keep the directory {bucket}: it has files that are not MinIO objects and were \
                 not copied, such as {files:?}. `kvfs cp` uploads them"
            )
        }))
    }

    /// Returns the settings of a bucket. One that was made with `mkdir` has none.
    pub(crate) fn settings(&self, bucket: &str) -> Result<Settings> {
        let Some(stored) = self.own_object(&format!("buckets/{bucket}/.metadata.bin"))? else {
            return Ok(Settings::new());
        };
        let mut rest = stored
            .strip_prefix(&[1, 0, 1, 0])
            .context("its settings have an unknown format")?;
        let map = xl_meta::next(&mut rest).context("reading its settings")?;
        let documents = xl_meta::entries(&map).filter(|entry| !entry.1.is_empty());
        Ok(documents
            .map(|(name, text)| (String::from_utf8_lossy(name).into(), text.into()))
            .collect())
    }

    /// Returns the JSON in one of MinIO's own objects.
    pub(crate) fn own_json(&self, key: &str) -> Result<Option<Value>> {
        let Some(stored) = self.own_object(key)? else {
            return Ok(None);
        };
        ensure!(
            stored.starts_with(b"{"),
            "{SYSTEM}/{key} is encrypted, because MinIO had a KMS key"
        );
        // The text of the error could quote a secret.
        let parsed = serde_json::from_slice(&stored).ok();
        parsed
            .map(Some)
            .with_context(|| format!("{SYSTEM}/{key} is not JSON"))
    }

    /// Returns the keys of MinIO's own objects below `prefix`.
    pub(crate) fn own_keys(&self, prefix: &str) -> Result<Vec<String>> {
        let mut keys = Keys::new(self.root.join(SYSTEM), prefix, "");
        std::iter::from_fn(|| keys.next().transpose()).collect()
    }

    fn own_object(&self, key: &str) -> Result<Option<Vec<u8>>> {
        let place = self.root.join(SYSTEM).join(key);
        let read = || {
            if !place.join(META).try_exists()? {
                return Ok(None);
            }
            let newest = versions(&place)?.into_iter().next();
            let Some(object) = newest.and_then(|version| version.object) else {
                return Ok(None);
            };
            object.check(&place)?;
            let (size, etag) = (object.size, object.text("etag").to_string());
            ensure!(size <= MAX_FILE, "it has more than {MAX_FILE} bytes");
            let content = object
                .read(place.clone(), 0..size)
                .collect::<Result<Vec<_>>>()?
                .concat();
            let is_whole = etag.len() != 32 || domain::id::hex(&Md5::digest(&content)) == etag;
            ensure!(is_whole, "it is damaged: its bytes do not match its ETag");
            Ok(Some(content))
        };
        read().with_context(|| format!("{SYSTEM}/{key}"))
    }
}

/// Returns the versions of the key with this directory, the newest first.
fn versions(place: &Path) -> Result<Vec<Version>> {
    let path = place.join(META);
    let about = || format!("reading {}", path.display());
    let length = path.metadata().with_context(about)?.len();
    ensure!(
        length <= MAX_FILE,
        "{} has more than {MAX_FILE} bytes",
        path.display()
    );
    let file = Bytes::from(fs::read(&path).with_context(about)?);
    xl_meta::parse(&file)
        .with_context(|| format!("{} is damaged, or has an unknown format", path.display()))
}
