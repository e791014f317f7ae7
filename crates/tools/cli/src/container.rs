//! Finds the *client file* of the server that runs in this container. The server writes its address
//! and credentials for `kvfs` commands to that file.
//!
//! The file has to be searched for. `docker exec` and health checks get the environment variables
//! of the server, but not its arguments, which may name the data directory. The server cannot
//! record the path in a fixed place either, because it may be unable to write anywhere but on its
//! disks.

use std::fs;
use std::io::{Error, ErrorKind};
use std::iter::{once, once_with};
use std::path::PathBuf;

use bootstrap::mounts::Mounts;
use bootstrap::text::variable;
use minio::launch::{BITNAMI, MINIO_DISKS, ON_DISK, expand};

/// Returns the path of the client file. Returns `None` outside of the container image, and until a
/// server has written the file.
pub fn client_file() -> Option<PathBuf> {
    let volume = PathBuf::from(variable("KVFS_IMAGE_VOLUME")?);
    if let Some(file) = variable("KVFS_DATA_DIR").and_then(|dir| file_in(dir.into())) {
        return Some(file);
    }

    let lists = MINIO_DISKS.into_iter().filter_map(variable);
    let lists = lists.map(|list| list.replace(' ', ","));
    let lists = variable("KVFS_DISKS").into_iter().chain(lists);
    let named = once(volume)
        .chain(
            lists
                .chain(server_arguments())
                .flat_map(|list| paths(&list)),
        )
        .chain(once_with(drives_of_minio).flatten())
        .chain([BITNAMI.into()]);

    // Also search all mount points, because a settings file can name the disks, and the server can
    // run in another container.
    let mounted = once_with(Mounts::of_process).flat_map(Mounts::points);
    let mut files = named
        .flat_map(|path| [path.clone(), path.join(ON_DISK)])
        .chain(mounted.map(|path| path.join(ON_DISK)))
        .filter_map(file_in)
        .peekable();

    // Prefer the client file that is next to the metadata. A start without the metadata disk leaves
    // behind another file, which has the wrong keys.
    let first = files.peek().cloned();
    let has_metadata = |file: &PathBuf| file.with_file_name("meta").try_exists().unwrap_or(true);
    files.find(has_metadata).or(first)
}

/// Returns the drives from MinIO's variables. MinIO's Kubernetes Operator lists them as URLs in the
/// file that `MINIO_CONFIG_ENV_FILE` names.
fn drives_of_minio() -> Vec<PathBuf> {
    let names = [
        "MINIO_CONFIG_ENV_FILE",
        "MINIO_ARGS",
        "MINIO_VOLUMES",
        "MINIO_ENDPOINTS",
    ];
    let set = names.map(|name| Some((name.to_string(), variable(name)?)));
    minio::launch::drives_in(set.into_iter().flatten().collect())
}

/// Returns the client file in `data_dir`, if there is one. If this user may not read the directory,
/// the file is assumed to exist, so that the later error names it.
pub(crate) fn file_in(data_dir: PathBuf) -> Option<PathBuf> {
    let file = data_dir.join("client.toml");
    let is_closed = |error: Error| error.kind() == ErrorKind::PermissionDenied && data_dir.is_dir();
    file.try_exists().unwrap_or_else(is_closed).then_some(file)
}

fn paths(list: &str) -> Vec<PathBuf> {
    let list = list.trim_start_matches("--data-dir=");
    let entries = list.split(',').map(|entry| entry.trim().trim_matches('"'));
    entries
        .filter(|entry| !entry.is_empty())
        .flat_map(|entry| expand(entry).unwrap_or_else(|_| vec![entry.into()]))
        .map(Into::into)
        .collect()
}

/// Returns the words after `server` in the command lines of all processes.
fn server_arguments() -> impl Iterator<Item = String> {
    // Other entries of `/proc`, and processes that have ended, have no command line.
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let lines =
        processes.filter_map(|process| fs::read_to_string(process.path().join("cmdline")).ok());
    lines.flat_map(|line| {
        let words = line
            .split('\0')
            .skip_while(|word| *word != "server")
            .skip(1);
        words.map(String::from).collect::<Vec<_>>()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_of_minio_are_expanded() {
        assert_eq!(
            paths("/data/d{1...2},/odd{name"),
            ["/data/d1", "/data/d2", "/odd{name"].map(PathBuf::from)
        );
    }
}
