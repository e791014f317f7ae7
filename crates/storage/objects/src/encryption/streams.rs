//! Encrypts streams of plaintext into *packets* of 64 KiB, each with an authentication tag, and
//! decrypts them again.
//!
//! A *frame* is one buffer of a stream, and each stream holds one frame in memory. A *body* is the
//! content of an object, or of one part of a multipart object.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::ops::Range;

use bytes::Bytes;
use domain::packets::{self, PLAIN_BYTES, STORED_BYTES, TAG_BYTES};
use futures_util::{Stream, StreamExt, stream};
use platform::pages;

use super::cipher::BodyKey;

/// Maximum number of packets in a frame of plaintext. Larger frames need fewer system calls, but a
/// frame should fit into the processor's cache. When memory is short, the stored bytes arrive one
/// packet at a time, and so each plaintext frame has only one packet.
const FRAME_PACKETS: u64 = 5;

/// Encrypts the stream `plain`, and returns it as a stream of packets.
pub(crate) fn encrypt<E>(
    key: BodyKey,
    plain: impl Stream<Item = Result<Bytes, E>> + Unpin,
) -> impl Stream<Item = Result<Bytes, E>> {
    let start = (Gatherer::new(plain), key, 0);
    stream::try_unfold(start, |(mut plain, key, number)| async move {
        let mut packet = plain.next(PLAIN_BYTES).await?;
        if packet.is_empty() {
            return Ok(None);
        }
        key.seal(number, &mut packet);
        Ok(Some((packet.into(), (plain, key, number + 1))))
    })
}

/// The bytes that are wanted from one body.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    /// The index of the body among the parts.
    pub index: usize,
    /// The length of its plaintext.
    plain_bytes: u64,
    /// The wanted bytes of its plaintext.
    range: Range<u64>,
}

/// Maps `range` of an object's plaintext to the range of stored bytes that must be read, and to the
/// wanted plaintext of each body. `lengths` are the plaintext lengths of the object's bodies.
pub(crate) fn plan(
    lengths: impl Iterator<Item = u64>,
    range: &Range<u64>,
) -> (Range<u64>, Vec<Run>) {
    let (mut plain_at, mut stored_at) = (0, 0);
    let (mut stored, mut runs) = (0..0, Vec::new());
    for (index, plain_bytes) in lengths.enumerate() {
        let inside = |at: u64| at.saturating_sub(plain_at).min(plain_bytes);
        let range = inside(range.start)..inside(range.end);
        if !range.is_empty() {
            let own = packets::stored_range(&range, plain_bytes);
            if runs.is_empty() {
                stored.start = stored_at + own.start;
            }
            stored.end = stored_at + own.end;
            runs.push(Run {
                index,
                plain_bytes,
                range,
            });
        }
        plain_at += plain_bytes;
        stored_at += packets::stored_length(plain_bytes);
    }
    (stored, runs)
}

/// Returns the plaintext of `stored`, the bytes that [`plan`] has named. No byte is returned before
/// its tag was checked. `key` returns the key of a body by its index, and `forged` the error for a
/// wrong tag.
pub(crate) fn decrypt<E>(
    stored: impl Stream<Item = Result<Bytes, E>> + Unpin,
    runs: Vec<Run>,
    key: impl Fn(usize) -> BodyKey,
    forged: impl Fn() -> E,
) -> impl Stream<Item = Result<Bytes, E>> {
    let start = (
        Gatherer::new(stored),
        VecDeque::from(runs),
        None,
        key,
        forged,
    );
    stream::try_unfold(
        start,
        |(mut stored, mut runs, present, key, forged)| async move {
            let Some(run) = runs.front_mut() else {
                return Ok(None);
            };
            let present: BodyKey = present.unwrap_or_else(|| key(run.index));
            let number = run.range.start / PLAIN_BYTES;
            let first = number * PLAIN_BYTES;
            let arrived = stored.spare.len() as u64 / STORED_BYTES;
            let needed = run.range.end.div_ceil(PLAIN_BYTES) - number;
            let count = arrived.min(needed).clamp(1, FRAME_PACKETS);
            let length = (run.plain_bytes - first).min(count * PLAIN_BYTES);

            let packets = stored.next_shared(length + count * TAG_BYTES).await?;
            let plain = open(&present, number, &packets, length as usize);
            let end = run.range.end.min(first + length);
            let wanted = (run.range.start - first) as usize..(end - first) as usize;
            let plain = plain.ok_or_else(&forged)?.slice(wanted);

            run.range.start = end;
            let present = if run.range.is_empty() {
                runs.pop_front();
                None
            } else {
                Some(present)
            };
            Ok(Some((plain, (stored, runs, present, key, forged))))
        },
    )
}

/// Decrypts these packets into `length` bytes of plaintext. Returns `None` if a tag is wrong.
fn open(key: &BodyKey, first: u64, packets: &[u8], length: usize) -> Option<Bytes> {
    let decrypt = |plain: &mut [u8]| key.open_into(first, packets, plain).then_some(());
    let pooled = pages::allocate_with(length, |plain| {
        decrypt(plain).ok_or(ErrorKind::InvalidData.into())
    });
    // The error may only mean that the pool could not map a buffer. Try again on the heap before
    // reporting a forgery.
    pooled.ok().or_else(|| {
        let mut plain = vec![0; length];
        decrypt(&mut plain).map(|()| plain.into())
    })
}

/// Cuts a stream into buffers of given lengths.
struct Gatherer<S> {
    frames: stream::Fuse<S>,
    spare: Bytes,
}

impl<E, S: Stream<Item = Result<Bytes, E>> + Unpin> Gatherer<S> {
    fn new(frames: S) -> Self {
        Self {
            frames: frames.fuse(),
            spare: Bytes::new(),
        }
    }

    /// Does the same as [`Self::next`], without a copy if the bytes are in the current frame.
    async fn next_shared(&mut self, length: u64) -> Result<Bytes, E> {
        Ok(match self.spare.len().cmp(&(length as usize)) {
            Ordering::Less => self.next(length).await?.into(),
            Ordering::Equal => std::mem::take(&mut self.spare),
            Ordering::Greater => self.spare.split_to(length as usize),
        })
    }

    /// Returns the next `length` bytes, or fewer at the end. The buffer has room for a tag.
    async fn next(&mut self, length: u64) -> Result<Vec<u8>, E> {
        let (mut buffer, length) = (Vec::new(), length as usize);
        while buffer.len() < length {
            if self.spare.is_empty() {
                match self.frames.next().await {
                    Some(frame) => self.spare = frame?,
                    None => break,
                }
            }
            let taken = self.spare.len().min(length - buffer.len());
            // Most small bodies arrive in one frame, and need no room for a full packet.
            let spare_bytes = if buffer.is_empty() {
                taken + TAG_BYTES as usize
            } else {
                STORED_BYTES as usize
            };
            buffer.reserve_exact(spare_bytes - buffer.len());
            buffer.extend_from_slice(&self.spare.split_to(taken));
            if self.spare.is_empty() {
                // Even an empty slice can keep the whole buffer of its frame in memory.
                self.spare = Bytes::new();
            }
        }
        Ok(buffer)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, TryStreamExt};
    use proptest::prelude::*;

    use super::*;

    fn key(index: usize) -> BodyKey {
        BodyKey::derive(&[7; 32], &[index as u8; 32])
    }

    fn frames(bytes: &[u8], length: usize) -> impl Stream<Item = Result<Bytes, ()>> + Unpin {
        stream::iter(
            bytes
                .chunks(length)
                .map(|piece| Ok(Bytes::copy_from_slice(piece))),
        )
    }

    fn all(frames: impl Stream<Item = Result<Bytes, ()>>) -> Result<Vec<u8>, ()> {
        Ok(frames
            .try_collect::<Vec<_>>()
            .now_or_never()
            .unwrap()?
            .concat())
    }

    fn length() -> impl Strategy<Value = u64> {
        prop_oneof![
            0..3_u64,
            65_535..65_538_u64,
            131_071..131_074_u64,
            0..200_000_u64,
            0..600_000_u64
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]
        #[test]
        fn each_range_of_any_parts_is_read_and_each_flip_is_noticed(
            lengths in prop::collection::vec(length(), 1..4),
            ends in (length(), 0..400_000_u64),
            frame in prop_oneof![1000..100_000_usize, 100_000..800_000_usize],
            flip: prop::sample::Index,
        ) {
            let (mut plain, mut stored) = (Vec::new(), Vec::new());
            for (index, length) in lengths.iter().enumerate() {
                let part: Vec<u8> = (0..251).cycle().skip(index).take(*length as usize).collect();
                stored.extend(all(encrypt(key(index), frames(&part, frame))).unwrap());
                plain.extend(part);
            }
            let size = plain.len() as u64;
            let range = ends.0.min(size)..(ends.0 + ends.1).min(size);
            let (wanted, runs) = plan(lengths.iter().copied(), &range);
            let mut stored = stored[wanted.start as usize..wanted.end as usize].to_vec();
            let read = |stored: &[u8]| {
                all(decrypt(frames(stored, frame), runs.clone(), key, || ()))
            };

            let expected = &plain[range.start as usize..range.end as usize];
            prop_assert!(read(&stored).as_deref() == Ok(expected));
            if !stored.is_empty() {
                prop_assert!(read(&stored[..stored.len() - 1]).is_err());
                let at = flip.index(stored.len());
                stored[at] ^= 1;
                prop_assert!(read(&stored).is_err());
            }
        }
    }
}
