//! Finds evidence that a directory should be on a file system that is not mounted.
//!
//! The bare mount point of a missing disk looks like a new, empty disk. A server that created a
//! store there would hide the real store, and its objects would vanish when the disk returns. So a
//! first start compares the mount table with what the machine is configured to mount: the lines of
//! `/etc/fstab`, the mount units of systemd, and the datasets of ZFS.
//!
//! **Limits:** a container sees none of its host's configuration. The datasets of a pool that is
//! not imported are known only if ZFS keeps a cache file for that pool. The same holds for all
//! pools under the packaged systemd unit, whose sandbox hides `/dev/zfs`.
//!
//! The formats are those of fstab(5), systemd.mount(5), zfs-list(8) and zfs-mount-generator(8).

use std::collections::BTreeSet;
use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;

use platform::disk::SPIN_UP;

use crate::mounts::{Mounts, resolve_links, unescape};

/// The directories with the units of the administrator, below the root. The units of packages do
/// not count, because distributions ship some that are not in use, such as `tmp.mount`.
const UNITS: [&str; 2] = ["etc/systemd/system", "run/systemd/system"];

/// The directory in which ZFS lists the datasets of each pool, for its mount generator.
const ZFS_CACHE: &str = "etc/zfs/zfs-list.cache";

/// Maximum length of a file or an output that is read. It is enough for about 100,000 datasets.
const MAX_BYTES: u64 = 16 << 20;

/// A file system that the machine is configured to mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedMount {
    point: PathBuf,
    evidence: Evidence,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Evidence {
    Fstab,
    Unit(PathBuf),
    Dataset(String),
}

/// Returns a file system that should contain one of these absolute paths, but is not mounted. A
/// source that cannot be read is no evidence. It uses blocking I/O.
pub fn find(directories: &[PathBuf]) -> Option<ExpectedMount> {
    // Access the directories before reading the mount table. The access triggers an automount,
    // which would otherwise look like a missing mount.
    let directories = Vec::from_iter(directories.iter().map(|path| resolve_links(path)));
    let mut expected = configured_below(Path::new("/"));
    expected.extend(datasets(&list_datasets().unwrap_or_default()));
    // Do not access the points that are mounted, because an unrelated file system may hang.
    let mounted = BTreeSet::from_iter(Mounts::of_process().points());
    for mount in &mut expected {
        if !mounted.contains(&mount.point) {
            mount.point = resolve_links(&mount.point);
        }
    }
    let mounts = Mounts::of_process();
    directories
        .iter()
        .find_map(|directory| missing(&expected, &mounts, directory))
        .cloned()
}

impl fmt::Display for ExpectedMount {
    /// Writes why a first start stops, and what to do.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let evidence = match &self.evidence {
            Evidence::Fstab => "is in /etc/fstab".into(),
            Evidence::Unit(file) => format!("has the mount unit {}", file.display()),
            Evidence::Dataset(name) => format!("belongs to the ZFS dataset {name}"),
        };
        write!(
            f,
            "{} {evidence}, but is not mounted. Mount the drives. To create a new, empty store \
             without them, set KVFS_ALLOW_SHARED_DISK=true",
            self.point.display()
        )
    }
}

/// Returns the mounts that the files below `root` describe.
fn configured_below(root: &Path) -> Vec<ExpectedMount> {
    let mut expected = lines_of_fstab(&read(&root.join("etc/fstab")));
    for directory in UNITS {
        let files = files_in(&root.join(directory));
        let units = files.filter(|file| file.extension().is_some_and(|end| end == "mount"));
        expected.extend(units.filter_map(|file| unit(&read(&file), file)));
    }
    for file in files_in(&root.join(ZFS_CACHE)) {
        expected.extend(datasets(&read(&file)));
    }
    expected
}

/// Parses `/etc/fstab`. A tmpfs cannot have a store to hide.
fn lines_of_fstab(text: &str) -> Vec<ExpectedMount> {
    text.lines()
        .filter(|line| !line.trim().starts_with('#'))
        .filter(|line| line.split_whitespace().nth(2) != Some("tmpfs"))
        .filter_map(|line| expected_at(&unescape(line.split_whitespace().nth(1)?), Evidence::Fstab))
        .collect()
}

/// Parses a mount unit. A masked unit is empty, and a tmpfs cannot have a store to hide.
fn unit(text: &str, file: PathBuf) -> Option<ExpectedMount> {
    let value = |wanted: &str| {
        let mut pairs = text.lines().rev().filter_map(|line| line.split_once('='));
        pairs.find_map(|(key, value)| (key.trim() == wanted).then_some(value.trim()))
    };
    if value("Type") == Some("tmpfs") {
        return None;
    }
    expected_at(value("Where")?, Evidence::Unit(file))
}

/// Parses lines that begin with the properties `name`, `mountpoint` and `canmount`. Only the
/// datasets that ZFS mounts by itself count, because the others include unused boot environments.
fn datasets(text: &str) -> Vec<ExpectedMount> {
    let dataset = |line: &str| match Vec::from_iter(line.split('\t'))[..] {
        [name, point, "on", ..] => expected_at(point, Evidence::Dataset(name.into())),
        _ => None,
    };
    text.lines().filter_map(dataset).collect()
}

/// Returns `None` for words such as `none`, `swap` and `legacy`, which stand for no mount point.
fn expected_at(point: &str, evidence: Evidence) -> Option<ExpectedMount> {
    point.starts_with('/').then(|| ExpectedMount {
        point: point.into(),
        evidence,
    })
}

/// Asks ZFS for the datasets of the imported pools, if this machine has ZFS.
fn list_datasets() -> Option<String> {
    if !Path::new("/dev/zfs").exists() {
        return None;
    }
    let start = |program| {
        Command::new(program)
            .args(["list", "-H", "-t", "filesystem"])
            .args(["-o", "name,mountpoint,canmount"])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
    };
    // The `PATH` of an ordinary user often lacks this directory.
    let mut child = start("/sbin/zfs").or_else(|_| start("zfs")).ok()?;

    // The command hangs while a pool is suspended, so another thread waits for it.
    let (sender, output) = mpsc::channel();
    std::thread::spawn(move || {
        let text = child.stdout.take().map(read_limited);
        // Ignore both errors. A failed command prints no datasets, and the receiver may already
        // have timed out.
        child.wait().ok();
        sender.send(text).ok();
    });
    output.recv_timeout(SPIN_UP).ok()?
}

/// Returns the innermost of the `expected` mounts above `path`, if it is not mounted.
fn missing<'a>(
    expected: &'a [ExpectedMount],
    mounts: &Mounts,
    path: &Path,
) -> Option<&'a ExpectedMount> {
    let above = expected
        .iter()
        .filter(|mount| path.starts_with(&mount.point));
    let innermost = above.max_by_key(|mount| mount.point.components().count())?;
    (!mounts.containing(path)?.point.starts_with(&innermost.point)).then_some(innermost)
}

fn files_in(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

fn read(file: &Path) -> String {
    std::fs::File::open(file).map_or(String::new(), read_limited)
}

fn read_limited(source: impl Read) -> String {
    let mut bytes = Vec::new();
    match source.take(MAX_BYTES).read_to_end(&mut bytes) {
        Ok(_) => String::from_utf8_lossy(&bytes).into(),
        Err(_) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTED: &str = "\
        1 0 8:1 / / rw - ext4 /dev/sda1 rw\n\
        2 1 8:2 / /my\\040data rw - xfs /dev/sdb rw\n\
        3 1 0:41 / /tank rw - zfs tank rw\n\
        4 1 8:3 / /units/up rw - xfs /dev/sdc rw\n";

    #[rustfmt::skip]
    const FILES: [(&str, &str); 9] = [
        ("etc/fstab",
            "a / ext4\nb /my\\040data xfs\nc /listed xfs\n#d /comment xfs\ne none swap\n\
             f /ram tmpfs\n"),
        ("etc/systemd/system/units-up.mount",     "[Mount]\nWhere=/units/up\n"),
        ("etc/systemd/system/units-down.mount",   "#Where=/comment\nWhere = /units/down\n"),
        ("run/systemd/system/units-run.mount",    "[Mount]\nWhere=/units/run\n"),
        ("etc/systemd/system/units-masked.mount", ""),
        ("etc/systemd/system/units-ram.mount",    "[Mount]\nWhere=/units/ram\nType=tmpfs\n"),
        ("etc/systemd/system/old.mount.bak",      "[Mount]\nWhere=/units/old\n"),
        ("usr/lib/systemd/system/vendor.mount",   "[Mount]\nWhere=/vendor\n"),
        ("etc/zfs/zfs-list.cache/tank",
            "tank\t/tank\ton\toff\ntank/a\t/tank/a\ton\toff\ntank/b\t/tank/b\tnoauto\toff\n\
             tank/c\t/tank/c\toff\toff\ntank/d\tlegacy\ton\toff\n"),
    ];

    #[test]
    fn only_a_configured_mount_can_be_missing() {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in FILES {
            let file = root.path().join(name);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        let expected = configured_below(root.path());
        let mounts = Mounts::parse(MOUNTED);

        #[rustfmt::skip]
        let cases = [
            ("/listed/minio",  Some("/listed is in /etc/fstab, but is not mounted")),
            ("/units/down/d1", Some("/units/down has the mount unit ")),
            ("/units/run",     Some("/units/run has the mount unit ")),
            ("/tank/a/minio",  Some("/tank/a belongs to the ZFS dataset tank/a, but")),
            ("/my data/minio", None),
            ("/listed2",       None),
            ("/comment",       None),
            ("/ram/test",      None),
            ("/units/up/d1",   None),
            ("/units/masked",  None),
            ("/units/ram",     None),
            ("/units/old",     None),
            ("/vendor",        None),
            ("/tank/b",        None),
            ("/tank/c",        None),
            ("/tank/d",        None),
        ];
        for (path, beginning) in cases {
            let found = missing(&expected, &mounts, Path::new(path)).map(ToString::to_string);
            let is_right = match (&found, beginning) {
                (Some(found), Some(beginning)) => found.starts_with(beginning),
                (found, beginning) => found.is_none() && beginning.is_none(),
            };
            assert!(is_right, "{path}: {found:?}");
        }
    }

    #[test]
    fn nothing_is_missing_without_a_mount_table() {
        let expected = lines_of_fstab("c /listed xfs\n");
        let path = Path::new("/listed");
        assert!(missing(&expected, &Mounts::parse(MOUNTED), path).is_some());
        assert_eq!(missing(&expected, &Mounts::parse(""), path), None);
    }
}
