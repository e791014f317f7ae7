//! Tracks the free space on the disk. Puts stop while a *reserve* is still free, so that deletes,
//! logs and the backups of the metadata can continue.
//!
//! While there is plenty of space, the node calls `statvfs` once a second, and subtracts the bytes
//! of admitted puts in between. So a thousand small puts cost one call. If little space is left,
//! every put calls `statvfs`, because other processes may use the same disk.
//!
//! Each file also needs an inode, and many file systems have a fixed number of them. Free inodes
//! are handled like free bytes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::ChunkError;
use platform::disk::Space;
use platform::sync::Mutex;

/// The smallest default reserve of a disk of at least 10 GiB.
const LEAST_RESERVE_BYTES: u64 = 1 << 30;

/// Time for which a result of `statvfs` is reused.
const FRESH: Duration = Duration::from_secs(1);

/// If less than this is free above the reserve, every put calls `statvfs`. Other processes cannot
/// write this much within [`FRESH`], so above this margin a cached result is safe.
const NEAR_BYTES: u64 = 8 << 30;

/// Like [`NEAR_BYTES`], for inodes.
const NEAR_INODES: u64 = 100_000;

/// Space that a file needs in addition to its bytes: a block of most file systems.
const BLOCK_BYTES: u64 = 4096;

/// Metadata backups and the metadata log are stored in chunks called *backup segments*. A segment
/// of up to this length counts as short, and may use more of the reserve. The segments of the log
/// are usually far shorter.
const SHORT_SEGMENT_BYTES: u64 = 1 << 20;

/// The purpose of a put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Object data, which must leave the whole reserve free.
    Objects,
    /// Metadata backups, which may use half of the reserve. Short backup segments may use another
    /// quarter, so that the log is still backed up when a full backup does not fit.
    Backups,
}

/// Decides whether there is space for a put.
#[derive(Debug)]
pub struct FreeSpace {
    reserve: Option<u64>,
    gauge: Mutex<Gauge>,
    /// The bytes that the last refused put needed. Reset to 0 once that much space is free.
    refused_bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct Gauge {
    asked: Option<(Duration, Space)>,
    /// Space that the last `statvfs` may not reflect: that of the puts which were unfinished at the
    /// time, or were admitted since.
    promised: Need,
    unfinished: Need,
}

/// The space that puts need.
#[derive(Clone, Copy, Debug, Default)]
struct Need {
    bytes: u64,
    inodes: u64,
}

impl Need {
    fn of_put(bytes: u64) -> Self {
        Self {
            bytes: bytes.next_multiple_of(BLOCK_BYTES) + BLOCK_BYTES,
            inodes: 1,
        }
    }

    fn and(self, other: Self) -> Self {
        Self {
            bytes: self.bytes + other.bytes,
            inodes: self.inodes + other.inodes,
        }
    }
}

impl FreeSpace {
    /// Keeps `reserve` bytes free; by default 1 GiB or 2 % of the file system, whichever is larger,
    /// but at most a tenth of it.
    pub fn new(reserve: Option<u64>) -> Self {
        Self {
            reserve,
            gauge: Mutex::default(),
            refused_bytes: AtomicU64::new(0),
        }
    }

    /// Returns the reserve for a file system of this size.
    pub fn reserve(&self, space: Space) -> u64 {
        self.reserve
            .unwrap_or_else(|| LEAST_RESERVE_BYTES.clamp(space.total / 50, space.total / 10))
    }

    /// Returns the reserve that the node reports in its status. Puts can be refused while up to one
    /// chunk is still free above the reserve. As long as the last refused put would not fit, this
    /// remainder is reported as reserved too, so that the node appears full.
    pub fn reported_reserve(&self, space: Space) -> u64 {
        let reserve = self.reserve(space);
        if space.free.saturating_sub(reserve) < self.refused_bytes.load(Ordering::Relaxed) {
            return reserve.max(space.free);
        }
        self.refused_bytes.store(0, Ordering::Relaxed);
        reserve
    }

    /// Returns the error for a file system with this free space.
    pub fn full(&self, space: Space) -> ChunkError {
        ChunkError::Full {
            free_bytes: space.free,
            reserve_bytes: self.reserve(space),
            free_inodes: space.free_inodes,
            reserve_inodes: space.reserved_inodes(),
        }
    }

    /// Admits a put of `bytes` at the monotonic time `now`, or fails with [`ChunkError::Full`].
    /// `request` returns the free space.
    pub fn admit(
        &self,
        bytes: u64,
        purpose: Purpose,
        now: Duration,
        request: impl Fn() -> std::io::Result<Space>,
    ) -> Result<Admission<'_>, ChunkError> {
        let cost = Need::of_put(bytes);
        let mut gauge = self.gauge.lock();
        let space = match self.plenty(&gauge, cost, now) {
            Some(space) => space,
            None => gauge.send_request(now, request)?,
        };

        let quarters = match purpose {
            Purpose::Objects => 0,
            Purpose::Backups if bytes > SHORT_SEGMENT_BYTES => 2,
            Purpose::Backups => 3,
        };
        let usable = Space {
            free: space
                .free
                .saturating_add(self.reserve(space) / 4 * quarters),
            free_inodes: space
                .free_inodes
                .saturating_add(space.reserved_inodes() / 4 * quarters),
            ..space
        };
        if !self.fits(usable, gauge.promised.and(cost)) {
            self.refused_bytes.store(cost.bytes, Ordering::Relaxed);
            let free = space.free.saturating_sub(gauge.promised.bytes);
            let free_inodes = space.free_inodes.saturating_sub(gauge.promised.inodes);
            return Err(self.full(Space {
                free,
                free_inodes,
                ..space
            }));
        }

        gauge.promised = gauge.promised.and(cost);
        gauge.unfinished = gauge.unfinished.and(cost);
        Ok(Admission {
            free_space: self,
            cost,
        })
    }

    /// Admits a put of `bytes` if plenty of space is known to be free. Never blocks, so it may be
    /// called on a network thread.
    pub fn admit_now(&self, bytes: u64, now: Duration) -> bool {
        // A disk thread holds the lock while it calls `statvfs`, and that call hangs if the disk
        // does. So do not wait for the lock.
        let Some(mut gauge) = self.gauge.try_lock() else {
            return false;
        };
        let cost = Need::of_put(bytes);
        let is_admitted = self.plenty(&gauge, cost, now).is_some();
        if is_admitted {
            gauge.promised = gauge.promised.and(cost);
        }
        is_admitted
    }

    /// Returns the last result of `statvfs`, if it is recent and the free space is far above the
    /// reserve.
    fn plenty(&self, gauge: &Gauge, cost: Need, now: Duration) -> Option<Space> {
        let near = Need {
            bytes: NEAR_BYTES,
            inodes: NEAR_INODES,
        };
        let (asked_at, space) = gauge.asked?;
        let is_fresh = now.saturating_sub(asked_at) < FRESH;
        (is_fresh && self.fits(space, gauge.promised.and(cost).and(near))).then_some(space)
    }

    fn fits(&self, space: Space, need: Need) -> bool {
        space.free >= self.reserve(space).saturating_add(need.bytes)
            && space.free_inodes >= space.reserved_inodes().saturating_add(need.inodes)
    }
}

impl Gauge {
    fn send_request(
        &mut self,
        now: Duration,
        ask: impl Fn() -> std::io::Result<Space>,
    ) -> Result<Space, ChunkError> {
        let space = ask().map_err(|error| ChunkError::Disk {
            reason: format!("cannot read the free space: {error}"),
        })?;
        self.asked = Some((now, space));
        self.promised = self.unfinished;
        Ok(space)
    }
}

/// An admitted put. Dropped when the put has ended.
#[derive(Debug)]
pub struct Admission<'a> {
    free_space: &'a FreeSpace,
    cost: Need,
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        let mut gauge = self.free_space.gauge.lock();
        gauge.unfinished.bytes -= self.cost.bytes;
        gauge.unfinished.inodes -= self.cost.inodes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    fn space(free: u64, total: u64) -> Space {
        Space {
            free,
            total,
            free_inodes: u64::MAX,
            total_inodes: 0,
            device: 0,
        }
    }

    #[test]
    fn free_space_is_cached_while_there_is_plenty() {
        let free_space = FreeSpace::new(Some(10_000));
        let (free, questions) = (Cell::new(10_000 + NEAR_BYTES + 4 * 8192), Cell::new(0));
        let request = || {
            questions.set(questions.get() + 1);
            Ok(space(free.get(), 1 << 40))
        };

        let admit =
            |now_ms| free_space.admit(1, Purpose::Objects, Duration::from_millis(now_ms), request);
        let _held: Vec<_> = (0..4).map(|_| admit(0).unwrap()).collect();
        assert_eq!(questions.get(), 1, "one question serves four puts");
        admit(1).unwrap();
        assert_eq!(questions.get(), 2, "near the limit it asks again");
        free.set(9_999);
        assert!(
            matches!(
                admit(2_000),
                Err(ChunkError::Full {
                    reserve_bytes: 10_000,
                    ..
                })
            ),
            "an old response is not used"
        );
    }

    /// Regression test: while `statvfs` hung, each small put blocked a network thread.
    #[test]
    fn admit_now_does_not_wait_for_the_system() {
        let free_space = FreeSpace::new(Some(10_000));
        let request = || {
            std::thread::scope(|scope| {
                scope.spawn(|| assert!(!free_space.admit_now(1, Duration::ZERO)));
            });
            Ok(space(10_000 + NEAR_BYTES + 2 * 8192, 1 << 40))
        };
        free_space
            .admit(1, Purpose::Objects, Duration::ZERO, request)
            .unwrap();

        assert!(!free_space.admit_now(1, FRESH), "the response is too old");
        assert!(free_space.admit_now(1, Duration::ZERO));
        assert!(
            !free_space.admit_now(1, Duration::ZERO),
            "little space is left"
        );
    }

    #[test]
    fn near_the_limit_no_two_puts_share_the_last_bytes_and_others_count_at_once() {
        let free_space = FreeSpace::new(Some(10_000));
        let free = Cell::new(10_000 + 4 * 8192);
        let admit = |now_ms| {
            free_space.admit(1, Purpose::Objects, Duration::from_millis(now_ms), || {
                Ok(space(free.get(), 1 << 30))
            })
        };

        let held: Vec<_> = (0..4).map(|_| admit(0).unwrap()).collect();
        assert!(
            admit(1).is_err(),
            "their bytes are promised, though the system does not know yet"
        );
        drop(held);
        assert!(admit(2).is_ok(), "they failed, and gave back what they had");
        free.set(10_000);
        assert!(
            admit(3).is_err(),
            "another process has used the space since"
        );
    }

    #[test]
    fn inodes_run_out_like_bytes() {
        let free_space = FreeSpace::new(Some(0));
        let free = Cell::new(22);
        let admit = || {
            let request = || {
                Ok(Space {
                    free_inodes: free.get(),
                    total_inodes: 1000,
                    ..space(1 << 40, 1 << 40)
                })
            };
            free_space.admit(1, Purpose::Objects, Duration::ZERO, request)
        };

        let _held = [admit().expect("the 22nd inode"), admit().expect("the 21st")];
        assert!(matches!(
            admit(),
            Err(ChunkError::Full {
                free_inodes: 20,
                reserve_inodes: 20,
                ..
            })
        ));
        free.set(23);
        assert!(admit().is_ok());
    }

    #[test]
    fn default_reserve_is_a_gibibyte_between_two_and_ten_percent() {
        let reserve = |total| FreeSpace::new(None).reserve(space(0, total));
        let reserves = [500 << 20, 20 << 30, 100 << 40].map(reserve);
        assert_eq!(reserves, [50 << 20, 1 << 30, 2 << 40]);
    }
}
