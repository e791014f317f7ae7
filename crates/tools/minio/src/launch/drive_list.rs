//! Chooses the list of drives among the command line and the variables that can name them.
//!
//! MinIO prefers its variables to its command line, and so does kvfs. [`migration`] makes the
//! exception for stores that an old release has created.

pub(super) mod migration;

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use super::Variables;
use super::disks::{BITNAMI, Disks, ON_DISK, ON_DRIVE};
use super::ranges::{Padding, expand_with};
use crate::folders::has_plain_store;
use crate::volume::Volume;

const COMMAND: &str = "the command line";
const IMAGE: &str = "the image";
const OWN: &str = "KVFS_DISKS";

/// The sources of the list, of which the first that is set counts.
#[rustfmt::skip]
const ORDER: [&str; 7] =
    [OWN, "MINIO_ARGS", "MINIO_VOLUMES", "MINIO_ENDPOINTS", COMMAND, "MINIO_DATA_DIR", IMAGE];

/// An empty file in [`ON_DISK`]. It says that the store was created with [`ORDER`].
const MARK: &str = "minio-drives";

/// A list of directories or URLs.
pub(super) struct DriveList {
    /// The name of the variable, or a description of another source.
    pub source: &'static str,
    /// The words as the user has written them.
    pub patterns: Vec<String>,
    /// The patterns with their ranges expanded.
    pub drives: Vec<String>,
}

/// The sources that are set, with their words, in [`ORDER`].
pub(super) struct Sources(Vec<(&'static str, Vec<String>)>);

impl Sources {
    /// Removes the variables that name drives.
    pub fn take(variables: &mut Variables, directories: &[String]) -> Self {
        let mut sources = Vec::new();
        for source in ORDER {
            let list = variables.take(source).unwrap_or_default();
            let mut words: Vec<String> = match source {
                COMMAND => directories.to_vec(),
                IMAGE if Path::new(BITNAMI).is_dir() => vec![BITNAMI.into()],
                IMAGE => Vec::from_iter(variables.0.get("KVFS_IMAGE_VOLUME").cloned()),
                // As for all settings of kvfs, the command line takes precedence.
                OWN if !directories.is_empty() => Vec::new(),
                OWN => list.split(',').map(String::from).collect(),
                _ => list.split_whitespace().map(String::from).collect(),
            };
            words.retain(|word| !word.is_empty());
            if !words.is_empty() {
                sources.push((source, words));
            }
        }
        Self(sources)
    }

    /// Returns the list that this start uses.
    pub fn choose(&self, warnings: &mut Vec<String>) -> Result<DriveList> {
        let current = self.first_of(&ORDER, Padding::ToLast);
        if let Some(former) = migration::former_list(self, current.as_ref().ok()) {
            warnings.push(format!(
                "this store stays in {}, where it was created, although MinIO would take other \
                 drives from {}. kvfs does not serve the data on those drives. Check that the \
                 store is on a persistent volume, and see \
                 docs/operations/reference/compatibility-with-minio.md#other-directories",
                former.summary(),
                self.0[0].0
            ));
            return Ok(former);
        }

        let current = current?;
        if !current.any_directory(has_store) && !current.any_directory(Volume::is_in) {
            self.check_overridden(&current)?;
        }
        Ok(current)
    }

    /// Fails if a new, empty store would hide MinIO's data in a list that does not count.
    fn check_overridden(&self, chosen: &DriveList) -> Result<()> {
        for source in ORDER.into_iter().filter(|source| *source != IMAGE) {
            if let Ok(other) = self.first_of(&[source], Padding::ToLast)
                && other.any_directory(Volume::is_in)
            {
                bail!(
                    "{source} names {}, where MinIO has data. But {} takes precedence, so kvfs \
                     would start an empty store in {}. Name the drives in only one place",
                    other.summary(),
                    chosen.source,
                    chosen.summary()
                );
            }
        }
        Ok(())
    }

    fn first_of(&self, order: &[&str], padding: Padding) -> Result<DriveList> {
        let found = order
            .iter()
            .find_map(|wanted| self.0.iter().find(|(source, _)| source == wanted));
        let (source, patterns) = found
            .cloned()
            .context("name a directory: minio server /data")?;
        DriveList::new(source, patterns, padding)
    }
}

impl DriveList {
    pub fn new(source: &'static str, patterns: Vec<String>, padding: Padding) -> Result<Self> {
        let mut drives = Vec::new();
        for pattern in &patterns {
            // Such a URL contains a password, so the message does not quote it.
            ensure!(
                !pattern.starts_with("env://") && !pattern.starts_with("env+tls://"),
                "{source} tells the server to ask MinIO's Operator for its drives, which kvfs \
                 cannot do. Set it to the list of drives itself"
            );
            drives.extend(expand_with(pattern, padding)?);
        }
        Ok(Self {
            source,
            patterns,
            drives,
        })
    }

    /// Returns the directories of all servers, without their hosts.
    pub fn directories(&self) -> BTreeSet<PathBuf> {
        let directory = |drive: &String| match drive.split_once("://") {
            Some((_, rest)) => Some(PathBuf::from(&rest[rest.find('/')?..])),
            None => Some(PathBuf::from(drive)),
        };
        self.drives.iter().filter_map(directory).collect()
    }

    /// Returns the setting in which the user can replace this list.
    pub fn setting(&self) -> &'static str {
        if self.source == IMAGE {
            COMMAND
        } else {
            self.source
        }
    }

    /// Returns whether the list has URLs with `https`.
    pub fn needs_tls(&self) -> bool {
        self.drives
            .iter()
            .any(|drive| drive.starts_with("https://"))
    }

    fn any_directory(&self, test: fn(&Path) -> bool) -> bool {
        self.directories().iter().any(|directory| test(directory))
    }

    fn summary(&self) -> String {
        match &self.drives[..] {
            [first, _, .., last] => format!("{first} to {last}"),
            few => few.join(" and "),
        }
    }
}

/// Returns whether a store is new, or was created with MinIO's reading of the settings.
fn has_current_rules(disks: &Disks) -> bool {
    disks.is_new || disks.named.iter().any(|drive| is_marked(drive))
}

/// Writes [`MARK`] to each drive of such a store, so that the mark outlasts a replaced drive.
pub(super) fn mark(disks: &Disks) -> Result<()> {
    if !has_current_rules(disks) {
        return Ok(());
    }
    for drive in disks.named.iter().filter(|drive| !is_marked(drive)) {
        let directory = drive.join(ON_DISK);
        let record = || {
            bootstrap::os::sync_all(&File::create(directory.join(MARK))?)?;
            bootstrap::os::sync_all(&File::open(&directory)?)
        };
        // A full or read-only drive must not stop a store that exists.
        if directory.is_dir()
            && let Err(error) = record()
            && disks.is_new
        {
            return Err(error).with_context(|| format!("writing to {}", directory.display()));
        }
    }
    Ok(())
}

fn is_marked(drive: &Path) -> bool {
    drive.join(ON_DISK).join(MARK).exists()
}

fn has_store(drive: &Path) -> bool {
    let places = [
        drive.to_path_buf(),
        drive.join(ON_DISK),
        drive.join(ON_DRIVE),
    ];
    places.iter().any(|place| has_plain_store(place)) || drive.join(ON_DISK).join("meta").exists()
}
