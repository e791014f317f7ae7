//! Drops root privileges in a container by switching to the user who owns the volume, unless the
//! server could not start as that user.
//!
//! On Linux each thread has its own user. So a short-lived thread first tries the change, and
//! checks what the new user can open. Only then does the main thread follow, and all later threads
//! inherit its user. The settings are in memory by then, so files with secrets can belong to root.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown, lchown};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use bootstrap::os;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;
use rustix::process::{Gid, Uid, getegid, geteuid};
use server::data_dir::DataDir;

use crate::settings::Settings;
use crate::settings::places::{has_label, nearest_existing};

/// Switches to the user who owns the data directory, or adds a notice that says why the process
/// stays root. The process must have only one thread.
pub fn drop_root(settings: &mut Settings) -> Result<()> {
    ensure!(
        !os::IS_PORTABLE,
        "KVFS_DROP_ROOT works only on Linux; remove it, and start the server as the user who owns \
         its data directory"
    );
    if !geteuid().is_root() {
        return Ok(());
    }
    let mut given = Vec::new();
    match hand_over(settings, &mut given) {
        Ok(user) => {
            user.assume()?;
            settings.inputs.has_dropped_root = true;
        }
        Err(reason) => {
            for (path, group) in given {
                // Ignore a failure. If root can no longer use the directory, `check_access` reports
                // that.
                chown(path, Some(0), Some(group)).ok();
            }
            let notice = format!("the server stays root, because {reason:#}");
            settings.config.notices.push(notice);
        }
    }
    os::regain_process_files();
    Ok(())
}

/// Makes `--prepare`, which copies MinIO's data into a kvfs store, run as the owner of MinIO's
/// files. The server will run as that user and must be able to open the copy. The process must have
/// only one thread.
pub fn become_minio(minio_files: &Path, own: &[PathBuf], settings: &Settings) -> Result<()> {
    let user = User::of(minio_files)?;
    if !geteuid().is_root() || user.id == 0 {
        return Ok(());
    }
    let advice = || {
        format!(
            "--prepare could not give its files to user {user}, who owns MinIO's files. Run it as \
             that user (`--user {user}` for a container)"
        )
    };
    ensure!(!os::IS_PORTABLE, advice());
    let data_dir = &settings.config.data_dir;
    fs::create_dir_all(data_dir).with_context(advice)?;
    // Change the owner of the data directory only if it is empty or belongs to kvfs.
    // `KVFS_DATA_DIR` could name a directory with the files of other programs.
    let is_ours = is_empty_of_root(data_dir) || DataDir::real(data_dir).server_file().exists();
    for directory in own.iter().chain(is_ours.then_some(data_dir)) {
        if directory
            .symlink_metadata()
            .is_ok_and(|found| found.uid() == 0)
        {
            give_tree(directory, user).with_context(advice)?;
        }
    }
    user.assume().with_context(advice)?;
    os::regain_process_files();
    check_access(settings)
}

/// Switches a command to the user of its container's server, if root cannot read the client file
/// with the server's address and credentials. That happens without `CAP_DAC_OVERRIDE`, and with
/// `root_squash`. The process must have only one thread.
pub fn follow_server() {
    let file = cli::container::client_file().filter(|file| is_denied(file, Access::READ_OK));
    if let Some(file) = file
        && geteuid().is_root()
    {
        // If this fails, the command later reports that it cannot read the file.
        User::of(nearest_existing(&file))
            .and_then(User::assume)
            .ok();
    }
}

/// Fails with advice if this user cannot write the data directory, or a disk of a new store.
pub fn check_access(settings: &Settings) -> Result<()> {
    let data_dir = DataDir::real(settings.config.data_dir.clone());
    // Check the disks only for a new store. In an existing store, a failing disk takes only its own
    // data node down.
    let is_new = !data_dir.server_file().exists()
        && !settings.responding_disks.iter().any(|disk| has_label(disk));
    let mut paths = vec![data_dir.secrets(), data_dir.meta()];
    paths.extend(settings.responding_disks.iter().filter(|_| is_new).cloned());
    // Skip this if the data directory is on a missing disk, which is reported with its own error.
    if !is_on_missing_disk(settings) {
        paths.insert(0, nearest_existing(&data_dir.path).into());
    }
    let Some(path) = paths.iter().find(|path| is_denied(path, Access::WRITE_OK)) else {
        return Ok(());
    };

    let path = nearest_existing(path);
    let owner = User::of(path)?;
    let user = User {
        id: geteuid().as_raw(),
        group: getegid().as_raw(),
    };
    bail!(
        "user {user} cannot write {}, which belongs to {owner}. Run the server as the owner \
         (`--user {owner}` for a container), or give the server a directory of its own \
         (`chown -R {user} DIRECTORY`, or `fsGroup` in Kubernetes)",
        path.display()
    )
}

/// Returns a warning if the file system cannot keep other users from the secrets.
pub fn check_modes(data_dir: &Path) -> Option<String> {
    let secrets = DataDir::real(data_dir).secrets();
    bootstrap::secrets::has_fixed_modes(nearest_existing(&secrets)).then(|| {
        format!(
            "the file system of {} has fixed modes, so other users can read the keys; mount it \
             for one user, for example with file_mode=0600,dir_mode=0700",
            data_dir.display()
        )
    })
}

/// Changes the owner of a directory tree. Each directory is changed after its contents, so that the
/// new owner cannot swap in a symbolic link while root is still walking it.
fn give_tree(path: &Path, user: User) -> std::io::Result<()> {
    if path.symlink_metadata().is_ok_and(|found| found.is_dir()) {
        for entry in fs::read_dir(path)? {
            give_tree(&entry?.path(), user)?;
        }
    }
    give(path, user)
}

/// Changes the owner of a file or a directory, if it exists and belongs to root. Follows no link.
fn give(path: &Path, user: User) -> std::io::Result<()> {
    if path.symlink_metadata().is_ok_and(|found| found.uid() == 0) {
        lchown(path, Some(user.id), Some(user.group))?;
    }
    Ok(())
}

/// The user and group that become the owner of an empty, root-owned volume.
const NOBODY: User = User {
    id: 10001,
    group: 10001,
};

#[derive(Clone, Copy)]
struct User {
    id: u32,
    group: u32,
}

impl std::fmt::Display for User {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.id, self.group)
    }
}

impl User {
    fn of(path: &Path) -> Result<Self> {
        let found = fs::metadata(path);
        let found = found.with_context(|| format!("{} cannot be read", path.display()))?;
        Ok(match (found.uid(), found.gid()) {
            // The image gives its volume the group 0 only so that root can use it in a container
            // without capabilities. The server must not run with that group.
            (id, 0) if id == NOBODY.id => NOBODY,
            (id, group) => Self { id, group },
        })
    }

    /// Permanently switches the calling thread to this user.
    fn assume(self) -> Result<()> {
        os::become_user(Uid::from_raw(self.id), Gid::from_raw(self.group))
            .with_context(|| format!("it may not become user {self}"))
    }

    /// Runs `check` in another thread, as this user.
    fn try_out(self, check: impl FnOnce() -> Result<()> + Send) -> Result<()> {
        let work = || self.assume().and_then(|()| check());
        std::thread::scope(|scope| scope.spawn(work).join())
            .map_err(|_| anyhow!("the check of user {self} has panicked"))?
    }
}

/// Returns the user that the server should become. Makes that user the owner of those data
/// directories and disks that are empty and belong to root. Adds them to `given` with their former
/// groups, so that the caller can undo the change.
fn hand_over<'a>(settings: &'a Settings, given: &mut Vec<(&'a Path, u32)>) -> Result<User> {
    let data_dir = &settings.config.data_dir;
    // Do not create a data directory that lies on a disk yet, because that disk may not be mounted.
    // The new user creates it once the start has checked the disks.
    if !settings
        .responding_disks
        .iter()
        .any(|disk| data_dir.parent() == Some(disk))
    {
        fs::create_dir_all(data_dir)
            .with_context(|| format!("it cannot create {}", data_dir.display()))?;
    }
    let secrets = DataDir::real(data_dir.clone()).secrets();
    let place = nearest_existing(&secrets);
    let user = match User::of(place)? {
        User { id: 0, .. } if is_empty_of_root(place) => NOBODY,
        User { id: 0, .. } => bail!("root has files in {}", place.display()),
        user => user,
    };
    user.try_out(|| Ok(()))?;

    // Ignore the paths that root cannot open either, because staying root would not help.
    let mut needs = needs(settings);
    needs.retain(|(path, access)| !is_denied(path, *access));
    for path in settings.responding_disks.iter().chain([data_dir]) {
        if is_empty_of_root(path) {
            let former = User::of(path)?;
            chown(path, Some(user.id), Some(user.group)).with_context(|| {
                format!(
                    "it cannot change the owner of {} to user {user}",
                    path.display()
                )
            })?;
            given.push((path, former.group));
        }
    }
    user.try_out(|| {
        for (path, access) in &needs {
            let shown = path.display();
            ensure!(!is_denied(path, *access), "user {user} cannot use {shown}");
        }
        Ok(())
    })?;
    Ok(user)
}

/// Returns the paths that a start opens after the change of user.
fn needs(settings: &Settings) -> Vec<(PathBuf, Access)> {
    let data_dir = DataDir::real(settings.config.data_dir.clone());
    let s3 = settings.config.gateway.clone().unwrap_or_default();
    let changes = settings
        .config
        .coordinator
        .as_ref()
        .and_then(|coordinator| coordinator.group.change_log.clone());
    let mut written = vec![
        data_dir.secrets(),
        data_dir.meta(),
        data_dir.path.join("nodes"),
    ];
    written.extend(
        settings
            .responding_disks
            .iter()
            .map(|disk| disk.join("kvfs")),
    );

    // An earlier run as root leaves files here that only root can read, so check each of them.
    let entries = written.iter().flat_map(fs::read_dir).flatten().flatten();
    let mut read: Vec<_> = entries.map(|entry| entry.path()).collect();
    read.retain(|path| !path.ends_with("lost+found"));
    read.push(data_dir.server_file());
    read.extend(
        [&s3.oidc_ca, &s3.oidc_token, &s3.webhook_ca]
            .into_iter()
            .flatten()
            .cloned(),
    );
    // The new user must be able to read the certificates, because the server reloads them when they
    // change.
    if let Some(tls) = &settings.tls.server {
        read.extend([tls.pair.cert.clone(), tls.pair.key.clone()]);
    }

    written.extend(
        settings
            .responding_disks
            .iter()
            .filter(|disk| !has_label(disk))
            .cloned(),
    );
    written.push(data_dir.path);
    let files = [&s3.audit_log, &changes, &settings.ready_file];
    let files = files.into_iter().flatten().flat_map(std::path::absolute);
    written.extend(files.map(|file| nearest_existing(&file).into()));

    let written = written.into_iter().map(|path| (path, Access::WRITE_OK));
    let read = read.into_iter().map(|path| (path, Access::READ_OK));
    written.chain(read).collect()
}

fn is_on_missing_disk(settings: &Settings) -> bool {
    let mut disks = settings.responding_disks.iter();
    disks.any(|disk| settings.config.data_dir.parent() == Some(disk) && !disk.exists())
}

/// Returns whether this user lacks the permission for `access`. Other errors do not depend on the
/// user, and are reported when the path is opened.
fn is_denied(path: &Path, access: Access) -> bool {
    accessat(CWD, path, access, AtFlags::EACCESS) == Err(Errno::ACCESS)
}

fn is_empty_of_root(path: &Path) -> bool {
    let is_empty = |mut entries: fs::ReadDir| {
        entries.all(|result| result.is_ok_and(|entry| entry.file_name() == "lost+found"))
    };
    fs::metadata(path).is_ok_and(|metadata| metadata.uid() == 0)
        && fs::read_dir(path).is_ok_and(is_empty)
}
