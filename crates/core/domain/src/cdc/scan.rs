//! Finds the next cut, as fast as one core can without vector instructions.
//!
//! Each step needs the result of the one before, so a core that could do several things at once has
//! to wait. But the hash behind a byte depends on the last 64 bytes only. So one loop scans three
//! places of the body: three chains of additions that are independent of each other. The second and
//! the third begin by hashing the 64 bytes before their first. If one of them finds zeros, the
//! block is scanned again from its start for the first such place. That is rare: a block has 12
//! KiB, and a cut comes every few megabytes. The loop is nearly twice as fast as the plain one.

use super::gear::GEAR;

/// Number of steps after which a byte has left the hash: its number of bits.
pub(super) const WINDOW: u32 = u64::BITS;

/// Bytes that each of the three chains scans in a block. With longer ones, more is scanned twice at
/// a cut. With shorter ones, the 64 bytes at each start cost more.
const LANE: usize = 4096;

#[inline(always)]
fn step(hash: u64, byte: u8) -> u64 {
    (hash << 1).wrapping_add(GEAR[usize::from(byte)])
}

/// Returns the hash after `bytes`.
pub(super) fn rolled(hash: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(hash, |hash, byte| step(hash, *byte))
}

/// Returns the number of `bytes` up to the first place at which the hash has zeros under `mask`. If
/// there is none, `hash` is the hash behind the last byte.
pub(super) fn first_zero(hash: &mut u64, bytes: &[u8], mask: u64) -> Option<usize> {
    let blocks = bytes.chunks_exact(3 * LANE);
    let (mut done, rest) = (0, blocks.remainder());
    for block in blocks {
        match hash_without_zeros(*hash, block, mask) {
            Some(behind) => *hash = behind,
            None => return plainly(hash, block, mask).map(|found| done + found),
        }
        done += block.len();
    }
    plainly(hash, rest, mask).map(|found| done + found)
}

/// Returns the hash behind a block. `None` if the hash has zeros somewhere in it.
fn hash_without_zeros(hash: u64, block: &[u8], mask: u64) -> Option<u64> {
    let (one, rest) = block.split_at(LANE);
    let (two, three) = rest.split_at(LANE);
    let beginning = |before: &[u8]| rolled(0, &before[LANE - WINDOW as usize..]);
    let (mut a, mut b, mut c) = (hash, beginning(one), beginning(two));
    let eights = one
        .as_chunks::<8>()
        .0
        .iter()
        .zip(two.as_chunks::<8>().0)
        .zip(three.as_chunks::<8>().0);
    for ((one, two), three) in eights {
        for i in 0..8 {
            a = step(a, one[i]);
            b = step(b, two[i]);
            c = step(c, three[i]);
            if a & mask == 0 || b & mask == 0 || c & mask == 0 {
                return None;
            }
        }
    }

    Some(c)
}

/// The same as [`first_zero`], one byte after the other.
pub(super) fn plainly(hash: &mut u64, bytes: &[u8], mask: u64) -> Option<usize> {
    for (i, byte) in bytes.iter().enumerate() {
        *hash = step(*hash, *byte);
        if *hash & mask == 0 {
            return Some(i + 1);
        }
    }
    None
}
