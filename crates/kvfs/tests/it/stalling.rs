//! A directory whose reads and writes can be held up, as on a disk that hangs.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use anyhow::{Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

/// A FUSE file system, which hangs while its process is stopped. Dropping it unmounts it.
pub struct StallingDir {
    path: PathBuf,
    bindfs: Child,
}

impl StallingDir {
    /// Mounts it at `path`, with the files that are there. Needs `Need::Fuse`.
    pub async fn mount(path: &Path) -> Result<Self> {
        let contents = path.with_extension("contents");
        std::fs::create_dir_all(path)?;
        std::fs::rename(path, &contents)?;
        std::fs::create_dir(path)?;
        let mut bindfs = Command::new("bindfs");
        bindfs.args(["-f", "--multithreaded"]);
        let mounted = Self {
            path: path.into(),
            bindfs: bindfs.args([&contents, path]).spawn()?,
        };
        harness::eventually("the directory is mounted", || async {
            ensure!(path.metadata()?.dev() != contents.metadata()?.dev());
            Ok(())
        })
        .await?;
        Ok(mounted)
    }

    pub fn stall(&self) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.bindfs), Signal::STOP)?)
    }

    pub fn resume(&self) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.bindfs), Signal::CONT)?)
    }
}

impl Drop for StallingDir {
    fn drop(&mut self) {
        // This releases the threads that wait for it. After an error, only a mount is left behind.
        self.bindfs.kill().ok();
        self.bindfs.wait().ok();
        let mut unmount = Command::new("umount");
        unmount.arg("-l").arg(&self.path).status().ok();
    }
}
