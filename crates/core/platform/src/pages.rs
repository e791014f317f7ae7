//! A pool of reusable buffers for large chunks.
//!
//! The system clears each page of a fresh buffer at its first use. For a chunk of 4 MiB, this takes
//! longer than copying it. So large buffers come from a pool, and return to it when their last
//! reader drops them. They begin at a page boundary, as direct reads and writes require.
//!
//! Long buffers ask for huge pages. A direct write of 4 MiB then consists of two contiguous pieces
//! of memory instead of a thousand. That is faster, because the kernel pins each piece and the
//! device fetches each one separately.

use std::io;
use std::ops::{Deref, DerefMut, Range};
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};
use memmap2::MmapMut;

use crate::sync::Mutex;

/// Minimum length of a buffer that is taken from the pool. Shorter ones come from the heap.
pub const POOLED_FROM: usize = 256 << 10;

/// Maximum unused memory in the pool. If there is more, the oldest buffers return to the system.
/// The default is about what 16 large uploads hold in memory. With only 16 MiB, these uploads spend
/// a fifth of their processor time on faulting in fresh pages.
static MAX_IDLE_BYTES: AtomicUsize = AtomicUsize::new(64 << 20);

/// Length of a huge page on x86-64, and on ARM with pages of 4 KiB.
const HUGE_PAGE: usize = 2 << 20;

/// If the pool may keep at least this much unused memory, it rounds its buffers up to huge pages.
const ROUNDS_FROM: usize = 64 << 20;

/// Length of the shortest buffers in the pool.
const SHORTEST: usize = 128 << 10;

/// More bytes than this fill over half of the shortest buffer in the pool.
pub const RECYCLED_ABOVE: usize = SHORTEST / 2;

/// An unused buffer may be freed once it has failed to fit more than this many requests. With a
/// lower number, buffers would be freed and mapped again and again while two sizes alternate.
const STALE_AFTER_MISSES: u8 = 4;

static POOL: Pool = Pool(Mutex::new(Vec::new()));

/// Limits the unused memory of this process's pool to a quarter of its memory budget for object
/// data.
pub fn fit_pool(budget_bytes: usize) {
    MAX_IDLE_BYTES.store(budget_bytes / 4, Ordering::Relaxed);
}

/// Returns the buffers to the system that have not been used since the previous call.
pub fn release_idle() {
    POOL.release_idle();
}

/// Mapped memory. Only the `usable` part is ever touched, so the rest takes no physical memory.
struct Buffer {
    map: MmapMut,
    usable: Range<usize>,
    /// The number of buffers that had to be mapped since this one was last used.
    misses: u8,
    /// Whether the buffer has been unused since the last call of [`release_idle`].
    is_idle: bool,
}

impl Buffer {
    fn new(bytes: usize) -> io::Result<Self> {
        if bytes < HUGE_PAGE {
            let map = MmapMut::map_anon(bytes)?;
            return Ok(Self {
                map,
                usable: 0..bytes,
                misses: 0,
                is_idle: false,
            });
        }
        let map = MmapMut::map_anon(bytes + HUGE_PAGE)?;
        let start = map.as_ptr().addr().wrapping_neg() % HUGE_PAGE;
        // If the system refuses, the buffer has ordinary pages.
        #[cfg(target_os = "linux")]
        map.advise_range(memmap2::Advice::HugePage, start, bytes)
            .ok();
        Ok(Self {
            map,
            usable: start..start + bytes,
            misses: 0,
            is_idle: false,
        })
    }

    fn len(&self) -> usize {
        self.usable.len()
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.map[self.usable.clone()]
    }
}

/// Unused buffers.
struct Pool(Mutex<Vec<Buffer>>);

impl Pool {
    /// Returns a buffer of at least `bytes`, and of at most twice as many. The last one that was
    /// returned is preferred, because parts of it may still be in the processor's cache.
    fn take(&self, bytes: usize) -> io::Result<Buffer> {
        let mut idle = self.0.lock();
        let fits = |buffer: &Buffer| (bytes..=bytes * 2).contains(&buffer.len());
        if let Some(at) = idle.iter().rposition(fits) {
            return Ok(idle.remove(at));
        }
        // Free some buffers that have not fitted for a while. When the load changes, for example
        // from downloads to uploads, the buffers of the old size would otherwise stay in memory
        // beside those of the new size.
        let mut freed = 0;
        let is_stale = |buffer: &mut Buffer| {
            buffer.misses = buffer.misses.saturating_add(1);
            let is_stale = buffer.misses > STALE_AFTER_MISSES && freed < bytes;
            freed += if is_stale { buffer.len() } else { 0 };
            is_stale
        };
        let stale: Vec<_> = idle.extract_if(.., is_stale).collect();
        drop(idle);
        drop(stale);

        let has_space = MAX_IDLE_BYTES.load(Ordering::Relaxed) >= ROUNDS_FROM;
        if has_space && bytes % HUGE_PAGE >= HUGE_PAGE / 2 {
            return Buffer::new(bytes.next_multiple_of(HUGE_PAGE));
        }
        Buffer::new(bytes)
    }

    fn release_idle(&self) {
        let was_idle = |buffer: &mut Buffer| std::mem::replace(&mut buffer.is_idle, true);
        let released: Vec<_> = self.0.lock().extract_if(.., was_idle).collect();
        drop(released);
    }

    fn put_back(&self, mut buffer: Buffer) {
        buffer.misses = 0;
        buffer.is_idle = false;
        let mut idle = self.0.lock();
        idle.push(buffer);
        let mut unused: usize = idle.iter().map(|buffer| buffer.len()).sum();
        let is_surplus = |buffer: &mut Buffer| {
            let is_surplus = unused > MAX_IDLE_BYTES.load(Ordering::Relaxed);
            unused -= buffer.len();
            is_surplus
        };
        let surplus: Vec<_> = idle.extract_if(.., is_surplus).collect();
        drop(idle);
        drop(surplus); // Without the lock, because the system takes a while to free pages.
    }
}

/// A buffer of the pool. It returns there when it is dropped. Its first contents are undefined.
struct Pages(Option<Buffer>);

impl Pages {
    fn take(bytes: usize) -> io::Result<Self> {
        POOL.take(bytes).map(|buffer| Self(Some(buffer)))
    }

    /// Returns the first `filled` bytes, without a copy.
    fn finish(self, filled: usize) -> Bytes {
        Bytes::from_owner(self).slice(..filled)
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        if let Some(buffer) = self.0.take() {
            POOL.put_back(buffer);
        }
    }
}

impl Deref for Pages {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.0
            .as_ref()
            .map_or(&[], |buffer| &buffer.map[buffer.usable.clone()])
    }
}

impl DerefMut for Pages {
    fn deref_mut(&mut self) -> &mut [u8] {
        self.0
            .as_mut()
            .map_or(&mut [], |buffer| &mut buffer.map[buffer.usable.clone()])
    }
}

impl AsRef<[u8]> for Pages {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

/// Returns `length` bytes that `fill` writes.
pub fn allocate_with(
    length: usize,
    fill: impl FnOnce(&mut [u8]) -> io::Result<()>,
) -> io::Result<Bytes> {
    if length < POOLED_FROM {
        let mut bytes = vec![0; length];
        fill(&mut bytes)?;
        return Ok(bytes.into());
    }
    aligned(length, fill)
}

/// The same as [`allocate_with`], for bytes that must begin at a page boundary. They always come
/// from the pool.
pub fn aligned(length: usize, fill: impl FnOnce(&mut [u8]) -> io::Result<()>) -> io::Result<Bytes> {
    // Round short requests up to one common length, so that they can reuse each other's buffers.
    let mut pages = Pages::take(length.max(SHORTEST))?;
    fill(&mut pages[..length])?;
    Ok(pages.finish(length))
}

/// Returns a copy of `bytes` that may be kept for long. Unlike a buffer of the pool, the copy takes
/// no more memory than its length, and that memory returns to the system when the copy is dropped.
pub fn lasting_copy(bytes: &[u8]) -> io::Result<Bytes> {
    let mut buffer = Buffer::new(bytes.len())?;
    // Populating all pages in one call is cheaper than a page fault for each. Linux before 5.14
    // refuses the call, which is harmless.
    #[cfg(target_os = "linux")]
    buffer
        .map
        .advise_range(
            memmap2::Advice::PopulateWrite,
            buffer.usable.start,
            bytes.len(),
        )
        .ok();
    buffer.map[buffer.usable.clone()].copy_from_slice(bytes);
    Ok(Bytes::from_owner(buffer))
}

/// A buffer of the pool that a connection fills.
pub struct Incoming {
    pages: Pages,
    filled: usize,
    length: usize,
}

impl Incoming {
    /// Returns a buffer for `length` bytes. The first bytes are taken from `early`, which holds
    /// what the connection has already read beyond the preceding message.
    pub fn new(length: usize, early: &mut BytesMut) -> io::Result<Self> {
        let mut pages = Pages::take(length.max(SHORTEST))?;
        let early = early.split_to(early.len().min(length));
        pages[..early.len()].copy_from_slice(&early);
        Ok(Self {
            pages,
            filled: early.len(),
            length,
        })
    }

    /// Returns the memory for the missing bytes. It is empty if there are none.
    pub fn missing(&mut self) -> &mut [u8] {
        &mut self.pages[self.filled..self.length]
    }

    /// Records that `bytes` more bytes were written into the slice from `Self::missing`.
    pub fn add(&mut self, bytes: usize) {
        self.filled += bytes;
    }

    /// Returns all bytes, without a copy.
    pub fn finish(self) -> Bytes {
        self.pages.finish(self.filled)
    }
}

/// A buffer for bytes that arrive in several parts.
pub enum Gathered {
    /// On the heap, because the bytes are few, or more than expected.
    Heap(BytesMut),
    /// In a buffer of the pool.
    Pooled(PooledBytes),
}

/// A buffer of the pool that is partly filled.
pub struct PooledBytes {
    pages: Pages,
    filled: usize,
}

impl Gathered {
    /// Allocates memory for `expected` bytes.
    pub fn new(expected: usize) -> Self {
        let is_large = expected >= POOLED_FROM;
        match is_large.then(|| Pages::take(expected)) {
            Some(Ok(pages)) => Self::Pooled(PooledBytes { pages, filled: 0 }),
            // The buffer is short, or the pool could not map one. In that case the heap may still
            // have memory.
            _ => Self::Heap(BytesMut::with_capacity(expected)),
        }
    }

    /// Does the same as [`Self::new`], but also uses the pool for [more than
    /// 64 KiB](RECYCLED_ABOVE). This suits the many equal buffers of one long transfer.
    pub fn recycled(expected: usize) -> Self {
        let is_long = expected > RECYCLED_ABOVE;
        match is_long.then(|| Pages::take(expected.max(SHORTEST))) {
            Some(Ok(pages)) => Self::Pooled(PooledBytes { pages, filled: 0 }),
            _ => Self::Heap(BytesMut::with_capacity(expected)),
        }
    }

    /// Returns the number of bytes so far.
    pub fn len(&self) -> usize {
        match self {
            Self::Heap(bytes) => bytes.len(),
            Self::Pooled(bytes) => bytes.filled,
        }
    }

    /// Returns `true` if there are no bytes so far.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds `data`.
    pub fn push(&mut self, data: &[u8]) {
        self.make_room(data.len());
        match self {
            Self::Heap(bytes) => bytes.extend_from_slice(data),
            Self::Pooled(PooledBytes { pages, filled }) => {
                pages[*filled..*filled + data.len()].copy_from_slice(data);
                *filled += data.len();
            }
        }
    }

    /// Adds zeros until there are `length` bytes.
    pub fn pad(&mut self, length: usize) {
        let missing = length.saturating_sub(self.len());
        self.make_room(missing);
        match self {
            Self::Heap(bytes) => bytes.resize(bytes.len() + missing, 0),
            Self::Pooled(PooledBytes { pages, filled }) => {
                pages[*filled..*filled + missing].fill(0);
                *filled += missing;
            }
        }
    }

    /// Adds undefined bytes until there are `length`. They may be the data of an earlier request,
    /// so the caller must overwrite all of them.
    pub fn extend_for_overwrite(&mut self, length: usize) {
        match self {
            Self::Pooled(PooledBytes { pages, filled }) if length <= pages.len() => {
                *filled = length.max(*filled);
            }
            _ => self.pad(length),
        }
    }

    /// Moves everything to the heap if the buffer has no room for `more` bytes.
    fn make_room(&mut self, more: usize) {
        if let Self::Pooled(PooledBytes { pages, filled }) = self
            && *filled + more > pages.len()
        {
            let mut bytes = BytesMut::with_capacity(*filled + more);
            bytes.extend_from_slice(&pages[..*filled]);
            *self = Self::Heap(bytes);
        }
    }

    /// Returns all bytes, without a copy. If less than half of a pooled buffer is filled, copies
    /// them, so that others can use the buffer.
    pub fn finish(self) -> Bytes {
        match self {
            Self::Heap(bytes) => bytes.freeze(),
            Self::Pooled(PooledBytes { pages, filled }) if filled < pages.len() / 2 => {
                Bytes::copy_from_slice(&pages[..filled])
            }
            Self::Pooled(PooledBytes { pages, filled }) => pages.finish(filled),
        }
    }
}

impl AsMut<[u8]> for Gathered {
    fn as_mut(&mut self) -> &mut [u8] {
        match self {
            Self::Heap(bytes) => bytes,
            Self::Pooled(PooledBytes { pages, filled }) => &mut pages[..*filled],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gathered_keeps_all_bytes_even_if_there_are_more_or_fewer_than_expected() {
        let bytes: Vec<u8> = (0..3 * POOLED_FROM)
            .map(|at| (at * 7 % 251) as u8)
            .collect();
        for expected in [
            0,
            10,
            POOLED_FROM,
            bytes.len() - 1,
            bytes.len(),
            2 * bytes.len(),
        ] {
            let mut gathered = Gathered::new(expected);
            let is_pooled = matches!(gathered, Gathered::Pooled(_));
            assert_eq!(is_pooled, expected >= POOLED_FROM);
            for piece in bytes.chunks(100_000) {
                gathered.push(piece);
            }
            assert_eq!(gathered.len(), bytes.len());
            gathered.pad(bytes.len() - 1);
            gathered.pad(bytes.len() + 100);

            assert!(gathered.as_mut()[..bytes.len()] == bytes);
            let padded = [&bytes[..], &[0; 100]].concat();
            assert!(gathered.finish() == padded, "expected: {expected} bytes");
        }
    }

    #[test]
    fn pool_reuses_buffers_of_about_the_same_size_and_keeps_few() {
        let pool = Pool(Mutex::default());
        // (length of the unused buffer, requested length, length of the new buffer)
        for (unused, bytes, length) in [
            (1 << 20, 600 << 10, 1 << 20),
            (1 << 20, 400 << 10, 400 << 10),
            (1 << 20, 2 << 20, 2 << 20),
            (8 << 20, 1 << 20, 2 << 20),
            (1 << 20, (4 << 20) + 1024, (4 << 20) + 1024),
        ] {
            pool.put_back(Buffer::new(unused).unwrap());
            assert_eq!(pool.take(bytes).unwrap().len(), length);
            pool.0.lock().clear();
        }

        for _ in 0..100 {
            pool.put_back(Buffer::new(1 << 20).unwrap());
        }
        assert_eq!(pool.0.lock().len(), 64);
        pool.take(4 << 20).unwrap();
        assert_eq!(pool.0.lock().len(), 64, "stripes and shards take turns");
    }

    #[test]
    fn buffers_of_an_unused_size_make_way_for_new_ones() {
        let pool = Pool(Mutex::default());
        for _ in 0..32 {
            pool.put_back(Buffer::new(2 << 20).unwrap());
        }
        let uploads: Vec<_> = (0..16).map(|_| pool.take(4 << 20).unwrap()).collect();
        let mapped: usize = pool.0.lock().iter().chain(&uploads).map(Buffer::len).sum();
        assert_eq!(mapped >> 20, 80);
    }

    #[test]
    fn long_buffer_begins_with_a_huge_page() {
        for length in [HUGE_PAGE, 2 * HUGE_PAGE + 1024] {
            let bytes = aligned(length, |_| Ok(())).unwrap();
            assert_eq!(
                (bytes.as_ptr().addr() % HUGE_PAGE, bytes.len()),
                (0, length)
            );
        }
    }

    #[test]
    fn filled_returns_what_was_written() {
        for length in [0, 5, POOLED_FROM + 1] {
            let fill = |bytes: &mut [u8]| {
                bytes.fill(7);
                Ok(())
            };
            assert!(allocate_with(length, fill).unwrap() == vec![7; length]);
        }
        assert!(allocate_with(POOLED_FROM, |_| Err(io::ErrorKind::NotFound.into())).is_err());
    }

    #[test]
    fn pool_releases_the_buffers_that_were_idle_for_a_whole_period() {
        let pool = Pool(Mutex::default());
        for _ in 0..3 {
            pool.put_back(Buffer::new(1 << 20).unwrap());
        }
        for kept in [3, 1, 1] {
            pool.release_idle();
            assert_eq!(pool.0.lock().len(), kept);
            pool.put_back(pool.take(1 << 20).unwrap());
        }
        pool.release_idle();
        pool.release_idle();
        assert!(pool.0.lock().is_empty());
    }
}
