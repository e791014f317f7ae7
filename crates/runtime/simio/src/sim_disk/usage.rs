//! Keeps count of the files and bytes on a simulated disk.
//!
//! Each write and each heartbeat asks for the free space, so it would be slow to walk all
//! directories each time. Instead, each change of a name or of a length updates the totals.

use std::collections::BTreeMap;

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

    pub(super) fn link(&mut self, file: usize, length: usize) {
        let links = self.links.entry(file).or_default();
        *links += 1;
        if *links == 1 {
            self.bytes += length;
        }
    }

    pub(super) fn unlink(&mut self, file: usize, length: usize) {
        let links = self.links.get_mut(&file).expect("each name is counted");
        *links -= 1;
        if *links == 0 {
            self.links.remove(&file);
            self.bytes -= length;
        }
    }

    /// Records a new length. A file that is open but has no name does not count.
    pub(super) fn resize(&mut self, file: usize, before: usize, after: usize) {
        if self.links.contains_key(&file) {
            self.bytes = self.bytes - before + after;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use platform::disk::Disk;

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
