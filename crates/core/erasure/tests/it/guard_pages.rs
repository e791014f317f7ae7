//! Checks that kernels access no byte outside of their slices. The shards are next to memory pages
//! without access, on either side.
//!
//! In most other situations, reading a few bytes too many would have no effect. Here, it ends the
//! process with SIGSEGV.
#![allow(
    unsafe_code,
    reason = "only the system can create pages without access"
)]

use std::ffi::c_void;

use erasure::{Codec, Kernel, ShardSet};
use rustix::mm::{MapFlags, MprotectFlags, ProtFlags, mmap_anonymous, mprotect, munmap};

use crate::noise;

/// Memory with an inaccessible page on each side.
struct Guarded {
    base: *mut c_void,
    page: usize,
    bytes: usize,
}

impl Guarded {
    /// Creates a value with `pages` accessible pages.
    fn new(pages: usize) -> Self {
        let page = rustix::param::page_size();
        let bytes = pages * page;
        // SAFETY: the system chooses the address of the new mapping, so it overlaps nothing.
        let base = unsafe {
            mmap_anonymous(
                std::ptr::null_mut(),
                bytes + 2 * page,
                ProtFlags::empty(),
                MapFlags::PRIVATE,
            )
            .unwrap()
        };

        // SAFETY: these pages are inside of the mapping, and there are no references to them yet.
        unsafe {
            mprotect(
                base.byte_add(page),
                bytes,
                MprotectFlags::READ | MprotectFlags::WRITE,
            )
            .unwrap()
        };

        Self { base, page, bytes }
    }

    fn usable(&mut self) -> &mut [u8] {
        // SAFETY: these bytes are readable, writable and initialized with zeros. This value owns
        // them, and they live as long as it does.
        unsafe { std::slice::from_raw_parts_mut(self.base.byte_add(self.page).cast(), self.bytes) }
    }

    /// Returns the first `bytes` bytes, right after an inaccessible page, or the last ones, right
    /// before one.
    fn slice(&mut self, bytes: usize, at_end: bool) -> &mut [u8] {
        let usable = self.usable();
        let start = if at_end { usable.len() - bytes } else { 0 };
        &mut usable[start..start + bytes]
    }
}

impl Drop for Guarded {
    fn drop(&mut self) {
        // SAFETY: this value owns the mapping, and no references to it exist.
        unsafe { munmap(self.base, self.bytes + 2 * self.page).unwrap() };
    }
}

fn guarded(count: usize, pages: usize) -> Vec<Guarded> {
    (0..count).map(|_| Guarded::new(pages)).collect()
}

#[test]
fn kernels_stay_within_their_slices() {
    for (k, m) in [(1, 1), (4, 2), (5, 3), (10, 4), (3, 6)] {
        let (mut data, mut parity, mut lost) = (guarded(k, 3), guarded(m, 3), guarded(1, 3));
        for &kernel in Kernel::available() {
            let codec = Codec::with_kernel(k, m, kernel).unwrap();
            let rebuild = codec
                .rebuild(
                    ShardSet::all(k + m).without(ShardSet::all(1)),
                    ShardSet::all(1),
                )
                .unwrap();
            for bytes in (0..=300).chain([511, 512, 513, 4095, 4096, 4097, 3 * 4096 - 1, 3 * 4096])
            {
                for at_end in [false, true] {
                    let content = noise(k, bytes, bytes as u64);
                    let mut sources: Vec<_> = data
                        .iter_mut()
                        .map(|shard| shard.slice(bytes, at_end))
                        .collect();
                    sources
                        .iter_mut()
                        .zip(&content)
                        .for_each(|(source, content)| source.copy_from_slice(content));
                    let mut outputs: Vec<_> = parity
                        .iter_mut()
                        .map(|shard| shard.slice(bytes, at_end))
                        .collect();
                    codec.encode(&sources, &mut outputs).unwrap();
                    assert!(codec.verify(&sources, &outputs).unwrap());
                    let left: Vec<_> = sources.iter().skip(1).chain(&outputs).take(k).collect();
                    let mut rebuilt = [lost[0].slice(bytes, at_end)];
                    rebuild.run(&left, &mut rebuilt).unwrap();
                    assert!(rebuilt[0] == content[0], "{kernel:?} {k}+{m} {bytes} bytes");
                }
            }
        }
    }
}
