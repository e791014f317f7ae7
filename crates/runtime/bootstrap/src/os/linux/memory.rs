//! The memory of this machine and of this process, from `/proc` and the cgroups.

use std::path::Path;

/// Disables transparent huge pages, unless the system only gives them to memory that requests them
/// with `madvise`.
///
/// A huge page is resident as a whole, even if only a few bytes of it are in use. With huge pages,
/// the heap of a gateway grows by a third. Only the buffers of `platform::pages` request them.
///
/// Coordinators do not call this, because their commit rate is up to 15 % higher with huge pages.
pub fn avoid_huge_pages() {
    let modes = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    if !modes.is_ok_and(|modes| modes.contains("[madvise]")) {
        rustix::thread::disable_transparent_huge_pages(true).ok();
    }
}

/// Returns the resident memory of this process in bytes, or `None` if the system does not provide
/// it.
pub fn resident_bytes() -> Option<u64> {
    bytes_in("/proc/self/status", "VmRSS:")
}

/// Returns the memory of this machine in bytes, or the limit of this process if that is lower.
pub fn usable_memory() -> Option<u64> {
    let machine = bytes_in("/proc/meminfo", "MemTotal:");
    machine.into_iter().chain(memory_limit()).min()
}

fn bytes_in(file: &str, label: &str) -> Option<u64> {
    let text = std::fs::read_to_string(file).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib << 10)
}

/// Returns the memory limit of this process's container or service in bytes, if it has one.
fn memory_limit() -> Option<u64> {
    // If this file is missing, the limit of the root cgroup is still read.
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    lowest_limit(Path::new("/sys/fs/cgroup"), &groups)
}

/// Returns the lowest limit of the cgroups in `groups` and of their parents, in version 1 or 2.
fn lowest_limit(mount: &Path, groups: &str) -> Option<u64> {
    let lowest_in = |(controller, file, label): (&str, &str, &str)| {
        let own = groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers
                .split(',')
                .any(|name| name == controller)
                .then_some(path)
        });
        let read = |group: &Path| {
            let path = mount.join(controller).join(group).join(file);
            let text = std::fs::read_to_string(path).ok()?;
            let value = text.lines().find_map(|line| line.strip_prefix(label))?;
            value.trim().parse::<u64>().ok()
        };
        Path::new(own.unwrap_or_default())
            .ancestors()
            .filter_map(read)
            .min()
    };
    let limits = [
        ("", "memory.max", ""),
        ("", "memory.high", ""),
        ("memory", "memory.limit_in_bytes", ""),
        // This value includes the limits of parent cgroups that a container cannot see.
        ("memory", "memory.stat", "hierarchical_memory_limit"),
    ];
    limits.into_iter().filter_map(lowest_in).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_limit_is_the_lowest_above_the_process() {
        #[rustfmt::skip]
        let cases = [
            ("0::/",                  "memory.max=5",                       Some(5)),
            ("",                      "memory.max=5",                       Some(5)),
            ("0::/a/b",               "a/memory.max=max a/b/memory.max=5",  Some(5)),
            ("0::/a/b",               "a/memory.max=3 a/b/memory.max=5",    Some(3)),
            ("0::/a",                 "a/memory.max=max b/memory.max=5",    None),
            ("0::/",                  "memory.max=max memory.high=4",       Some(4)),
            ("0::/a/b",               "a/memory.high=3 a/b/memory.max=5",   Some(3)),
            ("0::/",                  "memory.max=2 memory.high=4",         Some(2)),
            ("4:memory:/a",           "memory/memory.limit_in_bytes=9 \
                memory/memory.stat=rss\t1\nhierarchical_memory_limit\t6",   Some(6)),
            ("5:cpu:/b\n4:memory:/a", "memory/a/memory.limit_in_bytes=5",   Some(5)),
            ("4:memory:/docker/a",    "memory/memory.limit_in_bytes=5",     Some(5)),
        ];
        for (groups, files, limit) in cases {
            let mount = tempfile::tempdir().unwrap();
            for (name, value) in files.split(' ').filter_map(|pair| pair.split_once('=')) {
                let path = mount.path().join(name);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, format!("{value}\n")).unwrap();
            }
            assert_eq!(lowest_limit(mount.path(), groups), limit, "{files}");
        }
    }
}
