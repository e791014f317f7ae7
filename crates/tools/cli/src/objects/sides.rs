//! Resolves the arguments of `put`, `get`, `cp`, `sync` and `mv`, and plans their copy.

use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use transfer::files::{Directory, Location, Plan, Rules, Side, Store};

use super::api::explain;
use super::files::last_part;
use super::target::{RemotePath, looks_remote, without_scheme};
use crate::errors::{NotFound, WrongUsage};
use crate::output::terminal::OneLine;

/// The argument for standard input or output.
pub(super) const STREAM: &str = "-";

/// One source or destination on the command line.
#[derive(Clone)]
pub(super) enum Place {
    Local(PathBuf),
    Remote(RemotePath),
}

/// What the sources may be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Files,
    /// Files and folders, with `-r`.
    Recursive,
    /// One folder, which may be empty.
    Sync,
}

/// The sources and the destination of a copy. For each source, at least one side is in the store.
pub(super) struct Sides {
    pub sources: Vec<Place>,
    pub destination: Place,
    pub follows_links: bool,
}

impl Sides {
    /// Parses the arguments. A name with `s3://` or `kvfs:` is in the store. If no name has such a
    /// prefix, the direction is guessed: a source that exists locally is uploaded, and any other
    /// source is downloaded. That guess is allowed only for a copy that has one source and
    /// `deletes` nothing.
    pub fn parse(sources: &[String], destination: &str, deletes: bool) -> Result<Self> {
        ensure!(
            !destination.is_empty(),
            WrongUsage("the destination is empty".into())
        );
        for text in sources.iter().map(String::as_str).chain([destination]) {
            refuse_near_miss(text)?;
        }
        let is_guessed = !is_marked(destination) && !sources.iter().all(|text| is_marked(text));
        ensure!(
            !is_guessed || (!deletes && sources.len() == 1),
            WrongUsage("write s3:// before each side that is in the store".into())
        );

        let remote = |text| RemotePath::prefix(text).map(Place::Remote);
        let mut places = Vec::new();
        for source in sources {
            if !is_marked(source) {
                if Path::new(source).exists() {
                    places.push(Place::Local(source.into()));
                    continue;
                }
                ensure!(!source.starts_with(['.', '/']), "{source} does not exist");
                ensure!(
                    is_guessed,
                    "{source} does not exist here; for objects, write s3://{source}"
                );
                eprintln!(
                    "note: {0} does not exist here, so s3://{0} is downloaded",
                    OneLine(source)
                );
            }
            places.push(remote(source)?);
        }
        let is_upload = matches!(places[..], [Place::Local(_)]);
        Ok(Self {
            sources: places,
            destination: if is_marked(destination) || is_upload {
                remote(destination)?
            } else {
                Place::Local(destination.into())
            },
            follows_links: false,
        })
    }

    /// Returns the sides of `put` or `get`, whose direction is known.
    pub fn of_file(source: Place, destination: Place) -> Self {
        Self {
            sources: vec![source],
            destination,
            follows_links: false,
        }
    }

    /// Returns whether a copy stays within the store.
    pub fn are_both_remote(&self) -> bool {
        self.destination.remote().is_some()
            && self.sources.iter().any(|source| source.remote().is_some())
    }

    /// Returns the destination of a source that is a file.
    pub fn destination_of(&self, source: &Place) -> Result<Location> {
        let is_folder = match &self.destination {
            Place::Local(path) => path.is_dir() || path.as_os_str().as_bytes().ends_with(b"/"),
            Place::Remote(path) => path.folder().as_bytes() == path.key,
        };
        if is_folder || self.sources.len() > 1 {
            return Ok(Arc::new(self.destination.folder(false)).at(&source.last_part()?));
        }
        self.destination.file()
    }

    /// Plans the copy of all sources.
    pub async fn plan(&self, store: &Store, scope: Scope, rules: Rules) -> Result<Plan> {
        let moves = rules.moves;
        let advice = if moves {
            "move it with -r"
        } else {
            "copy it with -r"
        };
        let is_recursive = scope != Scope::Files;
        let mut plan = Plan::new(store.clone(), rules);
        for source in &self.sources {
            match source {
                _ if scope == Scope::Sync => {
                    if !self.add_folder(&mut plan, source).await? {
                        plan.warnings
                            .insert(format!("found no files below {source}"));
                    }
                }
                Place::Local(path) if path.is_dir() => {
                    ensure!(is_recursive, "{} is a directory; {advice}", path.display());
                    // Rebuild the path from its components to drop a trailing slash. With the
                    // slash, `is_symlink` would look at the target of the link.
                    if moves && path.components().as_path().is_symlink() {
                        plan.rejected_arguments.insert(format!(
                            "{} is a symbolic link; to move the files out of its target, write {}",
                            path.display(),
                            path.canonicalize()?.display()
                        ));
                    }
                    self.add_folder(&mut plan, source).await?;
                }
                Place::Local(_) => self.add_file(&mut plan, source).await?,
                Place::Remote(path) if is_recursive => {
                    let is_folder = self.add_folder(&mut plan, source).await?;
                    let is_object = self.sources.len() > 1
                        && path.folder().as_bytes() != path.key
                        && self.add_file(&mut plan, source).await.is_ok();
                    ensure!(is_folder || is_object, "found no objects below {path}");
                }
                Place::Remote(path) if path.key.is_empty() => bail!("{path} is a bucket; {advice}"),
                Place::Remote(path) => {
                    let Err(error) = self.add_file(&mut plan, source).await else {
                        continue;
                    };
                    // Suggest `-r` if the path is a folder. If listing fails, for example for lack
                    // of a permission, return the original error.
                    let may_be_folder = error.is::<NotFound>() || path.key.ends_with(b"/");
                    if may_be_folder
                        && store
                            .has_prefix(&path.bucket, &path.folder())
                            .await
                            .unwrap_or(false)
                    {
                        return Err(error.context(format!("{path} is a folder; {advice}")));
                    }
                    return Err(if self.sources.len() > 1 {
                        error.context(path.to_string())
                    } else {
                        error
                    });
                }
            }
        }
        Ok(plan.complete(self.sources.len()).await?)
    }

    /// Adds a folder to the plan, and returns whether it has any files. If there are several
    /// sources, the folder is copied into the destination under its own name.
    async fn add_folder(&self, plan: &mut Plan, source: &Place) -> Result<bool> {
        let mut destination = self.destination.clone();
        if self.sources.len() > 1 {
            let name = source.last_part()?;
            match &mut destination {
                Place::Local(path) => path.push(OsStr::from_bytes(&name)),
                Place::Remote(path) => path.key = [path.folder().into(), name].concat(),
            }
        }
        if let Some((from, to)) = source.remote().zip(destination.remote()) {
            let is_nested =
                from.folder().starts_with(&to.folder()) || to.folder().starts_with(&from.folder());
            ensure!(
                from.bucket != to.bucket || !is_nested,
                WrongUsage(format!(
                    "{from} and {to} overlap; expected two separate folders"
                ))
            );
        }
        Ok(plan
            .add_folder(source.folder(self.follows_links), destination.folder(false))
            .await?)
    }

    async fn add_file(&self, plan: &mut Plan, source: &Place) -> Result<()> {
        let from = source.file()?;
        let to = self.destination_of(source)?;
        ensure!(
            from.marked() != to.marked(),
            WrongUsage(format!("{from} is also the destination"))
        );
        plan.add_file(from, to).await.map_err(explain)
    }
}

impl Place {
    pub fn remote(&self) -> Option<&RemotePath> {
        match self {
            Self::Local(_) => None,
            Self::Remote(path) => Some(path),
        }
    }

    fn folder(&self, follows_links: bool) -> Side {
        match self {
            Self::Local(path) if follows_links => Side::Local(Directory::with_links(path)),
            Self::Local(path) => Side::Local(Directory::new(path)),
            Self::Remote(path) => Side::Folder {
                bucket: path.bucket.clone(),
                prefix: path.folder().into(),
            },
        }
    }

    fn file(&self) -> Result<Location> {
        Ok(match self {
            Self::Local(path) => {
                let (directory, name) = Directory::of_file(path)?;
                Arc::new(Side::Local(directory)).at(&name)
            }
            Self::Remote(path) => Arc::new(Side::Folder {
                bucket: path.bucket.clone(),
                prefix: Vec::new(),
            })
            .at(&path.key),
        })
    }

    fn last_part(&self) -> Result<Vec<u8>> {
        match self {
            Self::Local(path) => Ok(Directory::of_file(path)?.1),
            Self::Remote(path) if path.key.is_empty() => Ok(path.bucket.clone().into()),
            Self::Remote(path) => Ok(last_part(&path.key)?.into()),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local(path) => std::path::absolute(path)
                .as_ref()
                .unwrap_or(path)
                .display()
                .fmt(f),
            Self::Remote(path) => write!(f, "s3://{path}"),
        }
    }
}

/// Fails for a local path that was probably meant to be in a store, such as `s3:/bucket/key`.
pub(crate) fn refuse_near_miss(text: &str) -> Result<()> {
    ensure!(
        text != STREAM,
        WrongUsage("`-` works only in a plain copy of one object; for a file, write ./-".into())
    );
    ensure!(
        is_marked(text) || !looks_remote(text),
        WrongUsage(format!(
            "{text:?} is not in the store: write s3://BUCKET/KEY, or begin a local path with ./"
        ))
    );
    Ok(())
}

/// Returns whether a copy with these arguments leaves the store unchanged, as [`Sides::parse`]
/// would resolve them.
pub(super) fn is_download(sources: &[String], destination: &str) -> bool {
    let is_remote = |source: &String| {
        is_marked(source) || (source.as_str() != STREAM && !Path::new(source).exists())
    };
    !is_marked(destination) && sources.iter().all(is_remote)
}

fn is_marked(text: &str) -> bool {
    without_scheme(text) != text
}
