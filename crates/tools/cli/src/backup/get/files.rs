//! Writes the objects of a restore point to files.
//!
//! The keys in a backup were chosen by the clients of the store, so they are not trusted as paths.
//! All files are created through `transfer::files::Directory`, which no key and no symbolic link
//! can lead out of. A file gets its name only when all of its content is verified and durable.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use admin_api::AdminError;
use anyhow::{Context, Result, bail, ensure};
use bootstrap::os;
use domain::BucketName;
use domain::encryption::Parent;
use domain::record::ObjectRow;
use offsite::Version;
use rustix::fs::{Access, access};
use sha2::{Digest, Sha256};
use tokio::task::spawn_blocking;
use transfer::files::{Directory, has_etag, is_md5};

use super::names::escaped;
use super::source::{PointReader, SaveOutcome, SkippedObject, to_skipped_object};

/// A directory that receives objects.
pub(super) struct DirectoryWriter<'a> {
    source: &'a PointReader,
    directory: Directory,
    may_replace: bool,
}

impl<'a> DirectoryWriter<'a> {
    /// Creates the directory for a folder.
    pub fn of_folder(
        source: &'a PointReader,
        destination: &Path,
        may_replace: bool,
    ) -> Result<Self> {
        let directory = Directory::new(destination);
        directory.create_folder(b"").map_err(|error| {
            AdminError::Invalid(format!(
                "{} cannot be a directory: {error}",
                destination.display()
            ))
        })?;
        Ok(Self {
            source,
            directory,
            may_replace,
        })
    }

    /// Returns the directory and the file name for a single object. If `destination` is a
    /// directory, the file gets the name `default_name`.
    pub fn of_object(
        source: &'a PointReader,
        destination: &Path,
        default_name: &[u8],
        may_replace: bool,
    ) -> Result<(Self, Vec<u8>)> {
        let is_directory = destination.is_dir() || destination.to_string_lossy().ends_with('/');
        let (directory, name) = if is_directory {
            (Directory::new(destination), default_name.to_vec())
        } else {
            Directory::of_file(destination)?
        };
        let files = Self {
            source,
            directory,
            may_replace,
        };
        Ok((files, name))
    }

    /// Saves an object of `folder` under the rest of its key, or under an escaped name if that is
    /// not possible.
    pub async fn save_in_folder(
        &self,
        bucket: &BucketName,
        folder: &[u8],
        version: &Version,
    ) -> Result<SaveOutcome> {
        let catalog = &self.source.catalog;
        let name = &version.key[folder.len()..];
        let object = &version.row.object;
        let is_folder_too = catalog.has_folder(bucket, &version.key)?;

        // Consoles and file systems store a folder as an empty object, usually with a slash.
        if object.size == 0 && (version.key.ends_with(b"/") || is_folder_too) {
            return self.create_folder(name);
        }
        let Some(escaped_name) = escaped(name, is_folder_too) else {
            return self.save(object, name).await;
        };

        // An object whose key is a valid path has the first claim to that path.
        let key = [folder, escaped_name.as_slice()].concat();
        ensure!(
            !catalog.has_object(bucket, &key)? && !catalog.has_folder(bucket, &key)?,
            SkippedObject(format!(
                "its key is not a valid path, and another key needs the name {}. Get it without \
                 --recursive, or into a bucket",
                String::from_utf8_lossy(&escaped_name)
            ))
        );
        Ok(match self.save(object, &escaped_name).await? {
            SaveOutcome::Written => SaveOutcome::Renamed(self.directory.path_of(&escaped_name)),
            saved => saved,
        })
    }

    /// Saves an object as the file `name`, with the object's modification time.
    pub async fn save(&self, object: &ObjectRow, name: &[u8]) -> Result<SaveOutcome> {
        let directory = &self.directory;
        let mut new = directory.create(name).map_err(to_skipped_object)?;
        let is_stream = directory.is_stream(name);
        let path = directory.path_of(name);
        if !is_stream && path.symlink_metadata().is_ok() {
            if self.is_equal(object, name).await? {
                return Ok(SaveOutcome::Equal);
            }
            // This check only avoids a needless download. `finish` also refuses to replace a file
            // that appears in the meantime.
            if !self.may_replace {
                bail!(SkippedObject(format!(
                    "{} exists; --force replaces it",
                    path.display()
                )));
            }
        }

        self.source.write(object, &mut new.file).await?;
        if !is_stream {
            let file = new.file.try_clone().await?.into_std().await;
            // Ignore a failure, because some network file systems let only a file's owner set its
            // time, and the content matters more.
            file.set_modified(UNIX_EPOCH + Duration::from_millis(object.created_ms))
                .ok();
            spawn_blocking(move || os::sync_all(&file)).await??;
        }
        new.finish(self.may_replace)
            .await
            .map_err(to_skipped_object)?;
        sync_name(directory, name)?;
        Ok(SaveOutcome::Written)
    }

    fn create_folder(&self, name: &[u8]) -> Result<SaveOutcome> {
        if !name.is_empty() {
            let name = name.strip_suffix(b"/").unwrap_or(name);
            let mut path = escaped(name, false).unwrap_or_else(|| name.to_vec());
            path.push(b'/');
            self.directory
                .create_folder(&path)
                .map_err(to_skipped_object)?;
            sync_name(&self.directory, &path)?;
        }
        Ok(SaveOutcome::Written)
    }

    /// Returns whether the file `name` has the content of the object. The backup is only read if
    /// the ETag cannot tell.
    async fn is_equal(&self, object: &ObjectRow, name: &[u8]) -> Result<bool> {
        // A link, a directory or an unreadable file is not what this command would have written.
        let Ok(mut file) = self.directory.open(name) else {
            return Ok(false);
        };
        if file.metadata()?.len() != object.size {
            return Ok(false);
        }

        // The ETag of an object with SSE-C is masked with the client's key.
        let envelope = self.source.catalog.envelope(object)?;
        if !envelope.is_some_and(|envelope| matches!(envelope.parent, Parent::Client { .. })) {
            let same_file = file.try_clone()?;
            let bytes = object.size;
            let etag = object.etag.clone();
            let is_equal = spawn_blocking(move || has_etag(&same_file, bytes, etag)).await??;
            if is_equal || is_md5(&object.etag) {
                return Ok(is_equal);
            }
        }
        let file_digest = spawn_blocking(move || digest(&mut file)).await??;
        Ok(file_digest == self.source.digest(object).await?)
    }
}

/// Makes the directory entry of one file or folder durable. This is only needed where the OS cannot
/// sync a whole file system, as [`sync_names`] otherwise does at the end.
fn sync_name(directory: &Directory, name: &[u8]) -> Result<()> {
    if os::IS_PORTABLE && !name.is_empty() && !directory.is_stream(name) {
        directory.make_name_durable(name)?;
    }
    Ok(())
}

/// Makes the directory entries of all new files and directories durable, with one sync of their
/// file system. Where the OS has no such call, `sync_name` has already synced each entry, so this
/// only syncs the directories above the destination.
pub(super) fn sync_names(destination: &Path) -> Result<()> {
    if !destination.is_file() && !destination.is_dir() {
        return Ok(());
    }
    let synced = if os::IS_PORTABLE {
        sync_parents(destination)
    } else {
        File::open(destination).and_then(|file| os::sync_file_system(&file))
    };
    synced.with_context(|| format!("syncing {}", destination.display()))
}

/// Syncs the directories above `path` in which this command may have created a directory.
fn sync_parents(path: &Path) -> std::io::Result<()> {
    let is_accessible =
        |parent: &&Path| access(*parent, Access::READ_OK | Access::WRITE_OK).is_ok();
    let path = path.canonicalize()?;
    let mut parents = path.ancestors().skip(1).take_while(is_accessible);
    parents.try_for_each(|parent| os::sync_all(&File::open(parent)?))
}

/// Returns the SHA-256 of a whole file.
fn digest(file: &mut File) -> io::Result<[u8; 32]> {
    file.rewind()?;
    let mut digest = Sha256::new();
    let mut buffer = [0; 32 << 10];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(digest.finalize().into()),
            count => digest.update(&buffer[..count]),
        }
    }
}
