//! Decides which arguments of `cp`, `sync` and `mv` are in the store, and plans their copy.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use transfer::files::{Directory, Plan, Side, Store};

use super::api::explain;
use super::files::last_part;
use super::target::{RemotePath, without_scheme};
use crate::errors::{NotFound, WrongUsage};

/// One argument.
pub(super) enum Place {
    Local(PathBuf),
    Remote(RemotePath),
}

/// The purpose of a plan.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Copy,
    Move,
}

/// Both arguments. At least one is in the store.
pub(super) struct Sides {
    pub source: Place,
    pub destination: Place,
}

impl Sides {
    /// A name with `s3://` or `kvfs:` is in the store. Without that, a source that exists here is
    /// uploaded, and any other one is downloaded.
    pub fn parse(source: &str, destination: &str) -> Result<Self> {
        let remote = |text| RemotePath::prefix(text).map(Place::Remote);
        ensure!(
            !destination.is_empty(),
            WrongUsage("the destination is empty".into())
        );
        if !is_marked(source) {
            if Path::new(source).exists() {
                return Ok(Self {
                    source: Place::Local(source.into()),
                    destination: remote(destination)?,
                });
            }
            ensure!(!source.starts_with(['.', '/']), "{source} does not exist");
            ensure!(
                !is_marked(destination),
                "{source} does not exist here; for objects, write s3://{source}"
            );
        }
        Ok(Self {
            source: remote(source)?,
            destination: if is_marked(destination) {
                remote(destination)?
            } else {
                Place::Local(destination.into())
            },
        })
    }

    /// Like [`Self::parse`], for a command that deletes. It does not guess which side is local.
    pub fn parse_marked(source: &str, destination: &str) -> Result<Self> {
        ensure!(
            is_marked(source) || is_marked(destination),
            WrongUsage("write s3:// before each side that is in the store".into())
        );
        Self::parse(source, destination)
    }

    pub fn are_both_remote(&self) -> bool {
        matches!(
            (&self.source, &self.destination),
            (Place::Remote(_), Place::Remote(_))
        )
    }

    /// Plans the copy of a file, or with `is_recursive` also that of a folder.
    pub async fn plan(&self, store: &Store, verb: Verb, is_recursive: bool) -> Result<Plan> {
        let advice = match verb {
            Verb::Copy => "copy it with -r",
            Verb::Move => "move it with -r",
        };
        match &self.source {
            Place::Local(path) if path.is_dir() => {
                ensure!(is_recursive, "{} is a directory; {advice}", path.display());
                self.plan_all(store, false).await
            }
            Place::Local(_) => self.plan_one(store).await,
            Place::Remote(path) if is_recursive => {
                let plan = self.plan_all(store, false).await?;
                let has_work = !plan.is_empty() || verb == Verb::Move && plan.has_markers();
                ensure!(has_work, "found no objects below {path}");
                Ok(plan)
            }
            Place::Remote(path) if path.key.is_empty() => {
                bail!("{path} is a bucket; {advice}")
            }
            Place::Remote(path) => {
                let error = match self.plan_one(store).await {
                    Err(error) if error.is::<NotFound>() || path.key.ends_with(b"/") => error,
                    planned => return planned,
                };
                // Without the right to list, the error stays as it is.
                if store
                    .has_prefix(&path.bucket, &path.folder())
                    .await
                    .unwrap_or(false)
                {
                    return Err(error.context(format!("{path} is a folder; {advice}")));
                }
                Err(error)
            }
        }
    }

    /// Plans the copy of a folder.
    pub async fn plan_all(&self, store: &Store, deletes: bool) -> Result<Plan> {
        if let (Place::Remote(from), Place::Remote(to)) = (&self.source, &self.destination) {
            let is_nested =
                from.folder().starts_with(&to.folder()) || to.folder().starts_with(&from.folder());
            ensure!(
                from.bucket != to.bucket || !is_nested,
                WrongUsage(format!(
                    "{from} and {to} overlap; expected two separate folders"
                ))
            );
        }
        let plan = Plan::new(
            store.clone(),
            self.source.folder(),
            self.destination.folder(),
        );
        Ok(plan.of_all(deletes).await?)
    }

    async fn plan_one(&self, store: &Store) -> Result<Plan> {
        let (source, name) = match &self.source {
            Place::Local(path) => file(path)?,
            Place::Remote(path) => (bucket(path), path.key.clone()),
        };
        let (destination, new_name) = match &self.destination {
            Place::Local(path) if path.is_dir() || path.to_string_lossy().ends_with('/') => {
                (self.destination.folder(), last_part(&name)?.into())
            }
            Place::Local(path) => file(path)?,
            Place::Remote(path) if path.folder().as_bytes() == path.key => {
                (bucket(path), (path.folder() + &last_part(&name)?).into())
            }
            Place::Remote(path) => (bucket(path), path.key.clone()),
        };
        if let (Place::Remote(from), Place::Remote(to)) = (&self.source, &self.destination) {
            ensure!(
                from.bucket != to.bucket || name != new_name,
                WrongUsage(format!("{from} is also the destination"))
            );
        }
        let plan = Plan::new(store.clone(), source, destination);
        plan.of_one(name, new_name).await.map_err(explain)
    }
}

impl Place {
    fn folder(&self) -> Side {
        match self {
            Self::Local(path) => Side::Local(Directory::new(path)),
            Self::Remote(path) => Side::Folder {
                bucket: path.bucket.clone(),
                prefix: path.folder().into(),
            },
        }
    }
}

fn is_marked(text: &str) -> bool {
    without_scheme(text) != text
}

fn file(path: &Path) -> Result<(Side, Vec<u8>)> {
    let (directory, name) = Directory::of_file(path)?;
    Ok((Side::Local(directory), name))
}

fn bucket(path: &RemotePath) -> Side {
    Side::Folder {
        bucket: path.bucket.clone(),
        prefix: Vec::new(),
    }
}
