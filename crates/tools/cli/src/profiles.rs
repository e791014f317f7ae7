//! The *profiles*, which are the stores that `kvfs login` has saved. Each is a file in
//! `~/.config/kvfs/stores`.

use std::io::{ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow};
use bootstrap::text::variable;
use serde::{Deserialize, Serialize};

/// The profile that applies without `--store`.
pub const DEFAULT: &str = "default";

/// The address of a store, and an access key for it.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Profile {
    pub url: String,
    pub access_key_id: String,
    pub secret_access_key: String,
    pub session_token: Option<String>,
    pub region: Option<String>,
    /// The CAs that verify the store's certificate, in place of the system's CAs.
    pub ca: Option<PathBuf>,
}

impl Profile {
    /// Returns the path of a profile. `None` without a home directory.
    pub fn path(name: &str) -> Option<PathBuf> {
        let home = || Some(PathBuf::from(variable("HOME")?).join(".config"));
        let base = variable("XDG_CONFIG_HOME")
            .map(PathBuf::from)
            .or_else(home)?;
        Some(base.join(format!("kvfs/stores/{name}.toml")))
    }

    /// Returns whether this user has saved any profile.
    pub fn any_exists() -> bool {
        Self::names().next().is_some()
    }

    /// Returns the profiles of this user, without those that cannot be read.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::names().filter_map(|name| Self::read(&name).ok()?)
    }

    fn names() -> impl Iterator<Item = String> {
        // A directory that is missing or cannot be read has no profile that a command could use.
        let entries = Self::path(DEFAULT).and_then(|path| path.parent()?.read_dir().ok());
        let entries = entries.into_iter().flatten().flatten();
        entries.filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(".toml")?.into()))
    }

    /// Reads a profile, if it exists.
    pub fn read(name: &str) -> Result<Option<Self>> {
        let Some(path) = Self::path(name).filter(|path| path.exists()) else {
            return Ok(None);
        };
        let about = || format!("reading {}", path.display());
        let text = bootstrap::text::read(&path).with_context(about)?;
        // The parser's full error would quote a line of the file, which can contain the secret.
        let parsed = toml::from_str(&text)
            .map_err(|error| anyhow!("{}; run `kvfs login` again", error.message()));
        parsed.map(Some).with_context(about)
    }

    /// Replaces a profile atomically. Only its owner can read it.
    pub fn write(&self, name: &str) -> Result<PathBuf> {
        let path = Self::path(name).context("set HOME or XDG_CONFIG_HOME")?;
        let write = || {
            let directory = path.parent().unwrap_or(&path);
            std::fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(directory)?;
            let mut file = bootstrap::temporary::beside(&path)?;
            file.write_all(toml::to_string(self)?.as_bytes())?;
            bootstrap::os::sync_all(file.as_file())?;
            file.persist(&path)?;
            anyhow::Ok(())
        };
        write().with_context(|| format!("writing {}", path.display()))?;
        Ok(path)
    }

    /// Removes a profile. Returns whether it existed.
    pub fn remove(name: &str) -> Result<bool> {
        match Self::path(name).map(std::fs::remove_file) {
            Some(Ok(())) => Ok(true),
            Some(Err(error)) if error.kind() != ErrorKind::NotFound => Err(error.into()),
            _ => Ok(false),
        }
    }
}

/// Checks the name of a profile, which is used as a file name.
pub fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_valid = domain::secret::is_key_name(text);
    is_valid
        .then(|| text.into())
        .ok_or("expected 1 to 64 letters, digits, '.', '_' or '-'")
}
