//! A small file system of its own, in a file: to fill it, freeze it or restore it from a copy.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

/// An ext4 file system in a file. Dropping it thaws and unmounts it.
pub struct Mount {
    /// The directory where it is mounted.
    pub at: PathBuf,
}

impl Mount {
    /// Creates a file system of `bytes` in `home/NAME.img` and mounts it at `home/NAME`. Needs
    /// root.
    ///
    /// `options` go to `mkfs.ext4`, for example `-N 1000` for 1,000 inodes.
    pub async fn create(home: &Path, name: &str, bytes: u64, options: &[&str]) -> Result<Self> {
        let image = home.join(format!("{name}.img"));
        let at = home.join(name);
        std::fs::create_dir(&at)?;
        std::fs::File::create(&image)?.set_len(bytes)?;

        let mut format: Vec<&OsStr> = vec!["-q".as_ref()];
        format.extend(options.iter().map(OsStr::new));
        format.push(image.as_os_str());
        command("mkfs.ext4", &format).await?;
        command(
            "mount",
            &[
                "-o".as_ref(),
                "loop".as_ref(),
                image.as_os_str(),
                at.as_os_str(),
            ],
        )
        .await?;
        Ok(Self { at })
    }

    /// Freezes the file system: each write and each sync waits until [`Mount::thaw`].
    pub async fn freeze(&self) -> Result<()> {
        command("fsfreeze", &["-f".as_ref(), self.at.as_os_str()]).await
    }

    /// Shuts the file system down, as the kernel does after a fatal error of the device. From then
    /// on, reads and writes fail with `EIO`.
    pub async fn shut_down(&self) -> Result<()> {
        // `EXT4_IOC_SHUTDOWN` without a flush. In Rust, an ioctl needs `unsafe`.
        let script = "import fcntl, os, struct, sys; \
            fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587D, struct.pack('I', 2))";
        let arguments = ["-c".as_ref(), script.as_ref(), self.at.as_os_str()];
        command("python3", &arguments).await
    }

    /// Lets writes continue after [`Mount::freeze`].
    pub async fn thaw(&self) -> Result<()> {
        command("fsfreeze", &["-u".as_ref(), self.at.as_os_str()]).await
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // A process that waits for a frozen file system cannot end, not even by SIGKILL. Thawing
        // one that is not frozen fails, which is harmless.
        let mut thaw = std::process::Command::new("fsfreeze");
        thaw.arg("-u")
            .arg(&self.at)
            .stderr(std::process::Stdio::null())
            .status()
            .ok();
        // A lazy unmount takes effect when the last process has closed its files.
        std::process::Command::new("umount")
            .arg("-l")
            .arg(&self.at)
            .status()
            .ok();
    }
}

/// Runs a program, which must succeed.
pub async fn command(name: &str, arguments: &[&OsStr]) -> Result<()> {
    let output = Command::new(name)
        .args(arguments)
        .output()
        .await
        .with_context(|| format!("running {name}"))?;
    ensure!(
        output.status.success(),
        "{name}: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(())
}
