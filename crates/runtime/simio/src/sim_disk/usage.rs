//! Keeps count of the files and bytes on a simulated disk.
//!
//! Each write and each heartbeat asks for the free space, so it would be slow to walk all
//! directories for the answer. Instead, each change of a name or of a length updates the totals.

use std::collections::BTreeMap;

use super::state::{Contents, DiskState, Entry, Renaming};

/// The totals of all files that have a name.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Usage {
    /// The number of names of each file. A crash during a rename can leave a file with two.
    links: BTreeMap<usize, u32>,
    bytes: usize,
}

impl Usage {
    pub(super) fn files(&self) -> u64 {
        self.links.len() as u64
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    fn link(&mut self, entry: Entry, files: &[Contents]) {
        let Entry::File(file) = entry else { return };
        let links = self.links.entry(file).or_default();
        *links += 1;
        if *links == 1 {
            self.bytes += files[file].seen.len();
        }
    }

    fn unlink(&mut self, entry: Entry, files: &[Contents]) {
        let Entry::File(file) = entry else { return };
        let links = self.links.get_mut(&file).expect("each name is counted");
        *links -= 1;
        if *links == 0 {
            self.links.remove(&file);
            self.bytes -= files[file].seen.len();
        }
    }
}

impl DiskState {
    /// Changes the visible names of a directory. The change is not yet durable.
    pub(super) fn change_dir(&mut self, dir: usize, renaming: Renaming) {
        let dir = &mut self.dirs[dir];
        if let Renaming::Set(_, entry) | Renaming::Move(_, _, entry) = &renaming {
            self.usage.link(*entry, &self.files);
        }
        for entry in renaming.apply(&mut dir.seen).into_iter().flatten() {
            self.usage.unlink(entry, &self.files);
        }
        dir.pending.push(renaming);
    }

    /// Changes a file in a way that can change its visible length.
    pub(super) fn change_file(&mut self, file: usize, change: impl FnOnce(&mut Contents)) {
        let contents = &mut self.files[file];
        let before = contents.seen.len();
        change(contents);
        if self.usage.links.contains_key(&file) {
            self.usage.bytes = self.usage.bytes - before + contents.seen.len();
        }
    }

    /// Computes the totals from all directories.
    pub(super) fn count_usage(&self) -> Usage {
        let mut usage = Usage::default();
        for entry in self.dirs.iter().flat_map(|dir| dir.seen.values()) {
            usage.link(*entry, &self.files);
        }
        usage
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use api::disk::Disk;

    use crate::entropy::split_mix;
    use crate::sim_disk::SimDisk;

    #[test]
    fn totals_equal_a_new_count_after_each_change() {
        let paths = ["/a", "/b", "/d/a", "/d/b"].map(Path::new);
        let disk = SimDisk::new(1);
        let mut file = disk.create(paths[0]).unwrap();
        let mut random = 1;
        let mut below = |limit: u64| split_mix(&mut random) % limit;
        for step in 0..5000 {
            disk.create_dir_all(Path::new("/d")).unwrap();
            let path = paths[below(4) as usize];
            let outcome = match below(12) {
                0..=2 => disk.create(path).map(|new| file = new),
                3 | 4 => file.write_at(b"bytes", below(100)),
                5 => file.set_len(below(100)),
                6 | 7 => disk.rename(path, paths[below(4) as usize]),
                8 => disk.remove(path),
                9 => disk.drop_cache(path),
                10 => {
                    disk.fail_sync(1);
                    file.sync_data()
                }
                _ => {
                    disk.crash();
                    disk.restart();
                    Ok(())
                }
            };
            let state = disk.0.lock();
            assert_eq!(state.usage, state.count_usage(), "{step}: {outcome:?}");
        }
    }
}
