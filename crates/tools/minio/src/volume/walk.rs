//! Lists the keys of a bucket in byte order, with bounded memory.
//!
//! A key is a directory with the file `xl.meta`. That directory can have further keys below it. So
//! each name stands for a key and for a prefix, which are sorted apart: `a`, `a.txt`, `a/b`.
//!
//! A directory with more than [`WINDOW`] names is read again for each window.

use std::collections::BinaryHeap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};

/// The file that makes a directory a key.
pub(crate) const META: &str = "xl.meta";

/// In the name of a directory, this stands for the slash at the end of a key.
const SLASH: &str = "__XLDIR__";

/// Maximum number of names of a directory in memory. Each takes about 100 bytes.
const WINDOW: usize = 20_000;

/// Maximum number of plain files that are named for a bucket.
const MAX_PLAIN: usize = 5;

/// The keys of a bucket.
pub(crate) struct Keys {
    root: PathBuf,
    prefix: String,
    /// Keys up to this one are left out.
    after: String,
    window: usize,
    /// The open directories, the outermost first.
    levels: Vec<Level>,
    /// The first files on the way that MinIO has not written.
    plain: Vec<PathBuf>,
}

/// A key, or with `true` the prefix of further keys.
type Name = (String, bool);

struct Level {
    prefix: String,
    /// The next names, the last one first.
    names: Vec<Name>,
    /// The next window begins after this name. `None` if there is none.
    resume: Option<Name>,
}

/// Returns the directory of a key.
pub(crate) fn place(bucket: &Path, key: &str) -> PathBuf {
    match key.strip_suffix('/') {
        Some(name) => bucket.join(format!("{name}{SLASH}")),
        None => bucket.join(key),
    }
}

/// Returns the first files with a prefix that belong to no object of a bucket. It blocks.
pub(super) fn plain_files(directory: PathBuf, prefix: &str) -> Result<Vec<PathBuf>> {
    let mut keys = Keys::new(directory, prefix, "");
    while keys.plain.len() < MAX_PLAIN && keys.next()?.is_some() {}
    Ok(keys.plain)
}

impl Keys {
    /// Begins a list of the keys that have `prefix` and follow `after`.
    pub fn new(bucket: PathBuf, prefix: &str, after: &str) -> Self {
        Self {
            root: bucket,
            prefix: prefix.into(),
            after: after.into(),
            window: WINDOW,
            levels: vec![Level::new(String::new())],
            plain: Vec::new(),
        }
    }

    /// Returns whether this list continues like a new one with these arguments.
    pub fn is_at(&self, bucket: &Path, prefix: &str, after: &str) -> bool {
        self.root == bucket && self.prefix == prefix && self.after == after
    }

    /// Returns the next key. After an error, the list continues behind the directory that has it.
    pub fn next(&mut self) -> Result<Option<String>> {
        while let Some(mut level) = self.levels.pop() {
            if level.names.is_empty() {
                self.read_window(&mut level)?;
            }
            let Some((name, is_prefix)) = level.names.pop() else {
                continue;
            };
            self.levels.push(level);

            let meta = || place(&self.root, &name).join(META);
            if is_prefix {
                self.levels.push(Level::new(name));
            } else if is_file(&meta()).with_context(|| format!("reading {}", meta().display()))? {
                self.after.clone_from(&name);
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    fn read_window(&mut self, level: &mut Level) -> Result<()> {
        let Some(last) = level.resume.take() else {
            return Ok(());
        };
        let directory = self.root.join(&level.prefix);
        let about = || format!("reading {}", directory.display());
        let mut lowest = BinaryHeap::new();
        for entry in fs::read_dir(&directory).with_context(about)? {
            let entry = entry.with_context(about)?;
            let kind = entry.file_type().with_context(about)?;
            // MinIO follows links. One that leads nowhere may be a disk that is not mounted.
            if !(kind.is_dir()
                || kind.is_symlink() && entry.path().metadata().with_context(about)?.is_dir())
            {
                let path = format!("{}{}", level.prefix, entry.file_name().to_string_lossy());
                if path.starts_with(&self.prefix) {
                    self.note_file(&entry);
                }
                continue;
            }
            let name = entry.file_name().into_string();
            let name =
                name.map_err(|_| anyhow!("{}: its name is not UTF-8", entry.path().display()))?;
            let path = format!("{}{name}", level.prefix);
            let key = path
                .strip_suffix(SLASH)
                .map_or_else(|| path.clone(), |stem| format!("{stem}/"));
            for name in [(key, false), (path + "/", true)] {
                if name > last && self.may_have_keys(&name) {
                    lowest.push(name);
                }
                if lowest.len() > self.window {
                    lowest.pop();
                }
            }
        }
        level.resume = lowest
            .peek()
            .filter(|_| lowest.len() == self.window)
            .cloned();
        level.names = lowest.into_sorted_vec();
        level.names.reverse();
        Ok(())
    }

    fn note_file(&mut self, entry: &fs::DirEntry) {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let number = name.trim_end_matches(".meta").strip_prefix("part.");
        let is_of_minio =
            name.starts_with(META) || number.is_some_and(|number| number.parse::<u16>().is_ok());
        if !is_of_minio && self.plain.len() < MAX_PLAIN && !self.plain.contains(&entry.path()) {
            self.plain.push(entry.path());
        }
    }

    fn may_have_keys(&self, (name, is_prefix): &Name) -> bool {
        let covers = |other: &str| *is_prefix && other.starts_with(name);
        (name.starts_with(&self.prefix) || covers(&self.prefix))
            && (*name > self.after || covers(&self.after))
    }
}

impl Level {
    fn new(prefix: String) -> Self {
        Self {
            prefix,
            names: Vec::new(),
            resume: Some(Name::default()),
        }
    }
}

fn is_file(path: &Path) -> std::io::Result<bool> {
    match path.metadata() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        found => Ok(found?.is_file()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_in_byte_order_from_any_place_and_with_any_window() {
        let all = [
            "a", "a.txt", "a/", "a/b", "a/b/c", "a0", "b/x/y", "b/x0", "ä",
        ];
        let bucket = tempfile::tempdir().unwrap();
        for key in all {
            let place = place(bucket.path(), key);
            fs::create_dir_all(place.join("0a-parts")).unwrap();
            fs::write(place.join(META), "").unwrap();
        }
        for window in [1, 2, 3, WINDOW] {
            for (prefix, after) in ["", "a", "a/", "b/x"]
                .map(|prefix| all.map(|key| (prefix, key)))
                .concat()
                .into_iter()
                .chain([("", "")])
            {
                let mut keys = Keys {
                    window,
                    ..Keys::new(bucket.path().into(), prefix, after)
                };
                let found: Vec<_> = std::iter::from_fn(|| keys.next().unwrap()).collect();
                let expected: Vec<_> = all
                    .into_iter()
                    .filter(|key| key.starts_with(prefix) && *key > after)
                    .collect();
                assert_eq!(found, expected, "{window} {prefix} {after}");
            }
        }
    }
}
