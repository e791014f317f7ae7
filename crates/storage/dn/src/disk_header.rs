//! The disk header: a file that names the cluster and the node of a data directory.
//!
//! The file has two slots and a fixed size. So a start needs no new file and no new block, and
//! works on a full file system. A write goes to one slot, and after a sync to the other. If a power
//! failure interrupts it, or a sector fails later, one slot is still valid.
//!
//! ```text
//! byte     0: crc32c, length, (counter, identity)   written first for counters 1, 3, 5, …
//! byte 4,096: crc32c, length, (counter, identity)   written first for counters 2, 4, 6, …
//! ```
//!
//! The valid slot with the larger counter wins. On copy-on-write file systems such as btrfs, a
//! write still needs a free block.

use std::io::{self, ErrorKind};
use std::path::Path;

use api::chunk_store::NodeIdentity;
use domain::codec::{self, CodecError};
use platform::Disk;
use platform::sync::Mutex;

use crate::error::{DiskError, OpenError, wrong_bytes};
use crate::framed;
use crate::layout::{DISK_HEADER_FILE, Layout};

/// Size of a slot. It equals the block size of most file systems and disks, so an interrupted write
/// damages only one slot.
const SLOT_BYTES: usize = 4096;

/// The file's name in the data directory.
pub const NAME: &str = DISK_HEADER_FILE;

/// The file of the disk header.
pub(crate) struct DiskHeaderFile {
    /// Counter of the newest slot that is durable; 0 while there is no file.
    counter: Mutex<u64>,
}

impl DiskHeaderFile {
    /// Reads the disk header of the data directory `root`; `None` if there is none.
    pub fn open(disk: &dyn Disk, root: &Path) -> Result<(Self, Option<NodeIdentity>), OpenError> {
        let path = root.join(NAME);
        // Drop the page cache first, because it may hold a header that an earlier process failed to
        // sync. This is best effort.
        let _ = disk.drop_cache(&path);
        let bytes = match read_slots(disk, &path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Ok((
                    Self {
                        counter: Mutex::new(0),
                    },
                    None,
                ));
            }
            Err(source) => return Err(OpenError::Disk { path, source }),
        };

        if first_format(&bytes).is_some() {
            return Err(OpenError::NeedsMigration { path: root.into() });
        }
        match newest(&bytes) {
            Ok((counter, identity)) => Ok((
                Self {
                    counter: Mutex::new(counter),
                },
                Some(identity),
            )),
            Err(source) => Err(OpenError::DiskHeader { path, source }),
        }
    }

    /// Writes `identity` durably. After an error or a crash, the file contains the old or the new
    /// header.
    pub fn write(&self, layout: &Layout, identity: &NodeIdentity) -> Result<(), DiskError> {
        let mut counter = self.counter.lock();
        let next = *counter + 1;
        let slot = encode(next, identity);
        if *counter == 0 {
            layout.replace(layout.root(), NAME, &slot.repeat(2))?;
            *counter = next;
            return Ok(());
        }

        let path = layout.root().join(NAME);
        layout.overwrite(&path, offset(next), &slot)?;
        // Advance the counter only after success. After an error, the next write must go to the
        // same slot again, because only the other slot is known to be durable.
        *counter = next;
        // Update the other slot too. The header has a regression counter, which the leader raises
        // regularly to detect a disk that was set back to an older copy. If the other slot kept an
        // older value, damage to the first slot would look like such a regression.
        match layout.overwrite(&path, offset(next + 1), &slot) {
            Err(DiskError::Io(error)) => {
                tracing::warn!(%error,
                    "failed to write the second copy of the disk header; check the disk");
                Ok(())
            }
            written => written,
        }
    }

    /// Reads the file from the device, past the page cache. Fails if no slot is valid.
    pub fn probe(disk: &dyn Disk, root: &Path) -> io::Result<()> {
        let mut bytes = vec![0; 2 * SLOT_BYTES];
        disk.open(&root.join(NAME))?
            .read_uncached_at(&mut bytes, 0)?;
        newest(&bytes).map(drop).map_err(|_| wrong_bytes())
    }
}

/// Returns the bytes of the file. One slot may be unreadable, and then counts as damaged.
fn read_slots(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    platform::disk::read(disk, path).or_else(|error| {
        let file = disk.open(path)?;
        let mut bytes = vec![0; 2 * SLOT_BYTES];
        let mut readable = 0;
        for (slot, at) in bytes.chunks_mut(SLOT_BYTES).zip([0, SLOT_BYTES as u64]) {
            match file.read_at(slot, at) {
                Ok(()) => readable += 1,
                Err(_) => slot.fill(0xff),
            }
        }
        if readable == 0 { Err(error) } else { Ok(bytes) }
    })
}

/// Converts the disk header of a directory in format 1. Returns `None` if `bytes` are anything
/// else. Nothing else in such a directory has to change.
pub fn convert_first_format(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut file = encode(1, &first_format(bytes)?);
    file.resize(2 * SLOT_BYTES, 0);
    Some(file)
}

fn first_format(bytes: &[u8]) -> Option<NodeIdentity> {
    // A header in the current format cannot be mistaken for format 1: that format is a single
    // record, and decoding fails if further bytes follow.
    codec::decode_as(codec::FIRST_FORMAT, bytes).ok()
}

/// Returns the position of the slot for `counter`.
fn offset(counter: u64) -> u64 {
    if counter % 2 == 1 {
        0
    } else {
        SLOT_BYTES as u64
    }
}

fn encode(counter: u64, identity: &NodeIdentity) -> Vec<u8> {
    let mut slot = framed::encode(&(counter, *identity));
    slot.resize(SLOT_BYTES, 0);
    slot
}

/// Returns the valid slot with the larger counter.
fn newest(bytes: &[u8]) -> Result<(u64, NodeIdentity), CodecError> {
    if bytes.len() != 2 * SLOT_BYTES {
        // In formats 1 and 2, the file is a single record. Decoding it gives an error that names
        // the old format.
        codec::decode::<NodeIdentity>(bytes)?;
        return Err(CodecError::Damaged(format!(
            "it has {} bytes instead of {}",
            bytes.len(),
            2 * SLOT_BYTES
        )));
    }

    let (first, second) = bytes.split_at(SLOT_BYTES);
    let (first, second) = (decode(first), decode(second));

    match (first, second) {
        (Ok(Some(first)), Ok(Some(second))) => Ok(if first.0 > second.0 { first } else { second }),
        (Ok(Some(only)), Ok(None)) | (Ok(None), Ok(Some(only))) => Ok(only),
        // The damaged slot may have held the newest header, whose boot counter (the number of
        // starts) was one higher. Skip that value. It is part of the tokens that authorize deletes,
        // so using it again would make old tokens valid once more.
        (Ok(Some((counter, identity))), Err(_)) | (Err(_), Ok(Some((counter, identity)))) => Ok((
            counter,
            NodeIdentity {
                boot: identity.boot + 1,
                ..identity
            },
        )),
        (Err(error), _) | (_, Err(error)) => Err(error),
        (Ok(None), Ok(None)) => Err(CodecError::Damaged("both of its slots are empty".into())),
    }
}

/// Returns the record of a slot; `None` if the slot was never written.
fn decode(slot: &[u8]) -> Result<Option<(u64, NodeIdentity)>, CodecError> {
    if slot.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    framed::decode(slot).map(Some)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use domain::{Incarnation, NodeId};
    use testkit::sim_disk::SimDisk;

    use super::*;

    fn identity(boot: u64) -> NodeIdentity {
        let (node, incarnation) = (NodeId(3), Incarnation(5));
        NodeIdentity {
            cluster_id: 7,
            generation: 1,
            node,
            incarnation,
            boot,
            regression_counter: 0,
        }
    }

    /// Creates a disk with a data directory in its root, and a disk header with boot counter 1.
    fn formatted(seed: u64) -> (SimDisk, Layout, DiskHeaderFile) {
        let disk = SimDisk::new(seed);
        let layout = Layout::new(Arc::new(disk.clone()), "/".into(), 1, None);
        layout.prepare().expect("directories");
        let (disk_header, found) = DiskHeaderFile::open(&disk, layout.root()).expect("no file yet");
        assert_eq!(found, None);
        disk_header.write(&layout, &identity(1)).expect("create");
        (disk, layout, disk_header)
    }

    fn read(disk: &SimDisk) -> Option<NodeIdentity> {
        DiskHeaderFile::open(disk, Path::new("/"))
            .expect("readable")
            .1
    }

    #[test]
    fn full_disk_takes_new_disk_headers() {
        let (disk, layout, disk_header) = formatted(1);
        disk.set_capacity(0);
        disk.set_inodes(0);
        for boot in 2..6 {
            disk_header
                .write(&layout, &identity(boot))
                .expect("overwrite");
            assert_eq!(read(&disk), Some(identity(boot)));
        }
    }

    #[test]
    fn torn_write_leaves_the_other_slot() {
        for seed in 0..50 {
            let (disk, layout, disk_header) = formatted(seed);
            disk_header.write(&layout, &identity(2)).expect("overwrite");
            disk.crash_at(2);
            assert!(disk_header.write(&layout, &identity(3)).is_err());
            disk.restart();
            let boot = read(&disk).expect("a stamp").boot;
            assert!(boot == 2 || boot == 3, "seed {seed}: {boot}");
        }
    }

    #[test]
    fn damaged_slot_skips_a_boot() {
        let (disk, layout, disk_header) = formatted(1);
        disk_header.write(&layout, &identity(2)).expect("overwrite");
        assert!(disk.corrupt(Path::new("/stamp"), SLOT_BYTES + 12));
        assert_eq!(
            read(&disk),
            Some(identity(3)),
            "the stamp of boot 2, raised by one"
        );
        assert!(disk.corrupt(Path::new("/stamp"), 12));
        assert!(DiskHeaderFile::open(&disk, Path::new("/")).is_err());
    }
}
