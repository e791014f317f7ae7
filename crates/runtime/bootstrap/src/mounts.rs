//! The mounts of a container, and which of them outlast it.
//!
//! An engine mounts an anonymous volume at each `VOLUME` of an image for which the user names none.
//! Inside the container, only its source tells it from the user's: engines name it by a random id.
//!
//! The format is that of `/proc/PID/mountinfo` in proc(5).

use std::path::{Path, PathBuf};

/// The mounts that a process sees, in the order in which they were made.
pub struct Mounts(Vec<Mount>);

/// Whether the next container sees the files of a directory. The best case comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lifetime {
    /// It is in a named volume, or in a directory of the host.
    Lasting,
    /// Its source does not tell.
    Unknown,
    /// It is in an anonymous volume, in memory, or in the container's own files.
    Temporary,
}

struct Mount {
    point: PathBuf,
    lifetime: Lifetime,
}

impl Mounts {
    /// Returns the mounts of this process. Without `/proc` there are none.
    pub fn of_process() -> Self {
        let table = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
        Self::parse(&String::from_utf8_lossy(&table))
    }

    /// Parses a table, and skips the lines that it does not understand.
    pub fn parse(table: &str) -> Self {
        Self(table.lines().filter_map(Mount::parse).collect())
    }

    /// Returns the mount points.
    pub fn points(self) -> impl Iterator<Item = PathBuf> {
        self.0.into_iter().map(|mount| mount.point)
    }

    /// Returns the lifetime of an absolute path, which need not exist.
    pub fn lifetime(&self, path: &Path) -> Lifetime {
        let path = path.canonicalize().unwrap_or_else(|_| path.into());
        let above = self.0.iter().filter(|mount| path.starts_with(&mount.point));
        let nearest = above.max_by_key(|mount| mount.point.components().count());
        nearest.map_or(Lifetime::Unknown, |mount| mount.lifetime)
    }
}

impl Mount {
    fn parse(line: &str) -> Option<Self> {
        let (fields, file_system) = line.split_once(" - ")?;
        let mut fields = fields.split(' ');
        let source = fields.nth(3)?;
        let point = fields.next()?.replace("\\040", " ");

        let is_id =
            |name: &str| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let name = source.trim_end_matches("/_data").rsplit('/').next()?;
        let is_temporary = point == "/"
            || is_id(name)
            || source.contains("/kubernetes.io~empty-dir/")
            || (source == "/" && file_system.starts_with("tmpfs "));
        let lifetime = if is_temporary {
            Lifetime::Temporary
        } else if source == "/" || source.split(['/', '-']).any(is_id) {
            // Sandboxes and volume drivers show any volume as a whole file system.
            Lifetime::Unknown
        } else {
            Lifetime::Lasting
        };
        let point = point.into();
        Some(Self { point, lifetime })
    }
}

#[cfg(test)]
mod tests {
    use super::Lifetime::*;
    use super::*;

    #[test]
    fn only_a_source_with_a_name_is_lasting() {
        #[rustfmt::skip]
        let cases = [
            ("/var/lib/docker/volumes/app_data/_data",      "ext4",  Lasting),
            ("/srv/kvfs/store",                             "btrfs", Lasting),
            ("/var/lib/docker/volumes/ID/_data",            "ext4",  Temporary),
            ("/containers/ID/volumes/ID",                   "xfs",   Temporary),
            ("/pods/1/volumes/kubernetes.io~empty-dir/a",   "ext4",  Temporary),
            ("/",                                           "tmpfs", Temporary),
            ("/",                                           "9p",    Unknown),
            ("/overlay-containers/ID/userdata/mounts/data", "xfs",   Unknown),
        ];
        for (source, kind, expected) in cases {
            let source = source.replace("ID", &"0a".repeat(32));
            let mounts = Mounts::parse(&format!(
                "1 0 0:1 / / rw - overlay overlay rw\n\nbroken - line\n\
                 2 1 8:1 {source} /my\\040data rw shared:1 - {kind} none rw\n"
            ));
            let lifetime = |path| mounts.lifetime(Path::new(path));
            assert_eq!(lifetime("/my data/below"), expected, "{source}");
            assert_eq!(lifetime("/my data2"), Temporary);
        }
        assert_eq!(Mounts::parse("").lifetime(Path::new("/data")), Unknown);
    }
}
