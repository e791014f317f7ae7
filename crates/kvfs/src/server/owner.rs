//! Gives up root in a container, whoever owns its volume.

use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::settings::Settings;

/// The user and the group that get an empty volume of root.
const NOBODY: u32 = 10001;

/// Starts this program again as the owner of the data directory. Returns if the process is not
/// root, or if root has files there.
pub fn drop_root(settings: &Settings) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let on_disk = settings
        .disks
        .iter()
        .find(|it| settings.data_dir.parent() == Some(it));
    let home = on_disk.unwrap_or(&settings.data_dir);
    std::fs::create_dir_all(home).with_context(|| format!("making {}", home.display()))?;
    let found = std::fs::metadata(home)?;
    let (user, group) = match found.uid() {
        0 if is_empty_of_root(home) => (NOBODY, NOBODY),
        0 => return Ok(()),
        user => (user, found.gid()),
    };
    for path in settings
        .disks
        .iter()
        .chain([home])
        .filter(|it| is_empty_of_root(it))
    {
        chown(path, Some(user), Some(group))
            .with_context(|| format!("giving {} to user {user}", path.display()))?;
    }
    let mut again = Command::new(std::env::current_exe()?);
    let error = again
        .args(std::env::args_os().skip(1))
        .uid(user)
        .gid(group)
        .exec();
    Err(error).with_context(|| format!("starting again as user {user}"))
}

fn is_empty_of_root(path: &Path) -> bool {
    let is_empty = |mut entries: std::fs::ReadDir| {
        entries.all(|it| it.is_ok_and(|it| it.file_name() == "lost+found"))
    };
    std::fs::metadata(path).is_ok_and(|it| it.uid() == 0)
        && std::fs::read_dir(path).is_ok_and(is_empty)
}
