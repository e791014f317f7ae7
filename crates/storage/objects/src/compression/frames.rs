//! Encodes and decodes a single frame: 128 KiB of an object's content, compressed independently of
//! the rest so that it can be read by itself.
//!
//! ```text
//! 4 bytes   the length of the content; the highest bit is set if the content is not compressed
//! 4 bytes   the CRC-32C of the original bytes, XOR the number of the frame
//! content   a zstd frame, or the original bytes
//! ```
//!
//! The chunks that store the frames have checksums too, but those cannot detect a fault of the
//! decoder, or a wrong offset that leads to another valid frame. That is why the checksum covers
//! the original bytes and the number of the frame.

use std::cell::RefCell;

use bytes::Bytes;
use domain::Crc32c;
use platform::pages;
use zstd_safe::{CCtx, DCtx};

use crate::error::FrameError;

/// The original bytes in each frame but the last. This length is part of the stored format.
pub(crate) const FRAME_BYTES: usize = 128 << 10;

/// The length of a frame's header.
pub(super) const HEADER_BYTES: usize = 8;

/// The length of one entry in the table of frame offsets, which follows the last frame.
pub(super) const ENTRY_BYTES: usize = 8;

/// The shortest input that [`looks_random`] can judge.
pub(super) const SAMPLED_BYTES: usize = 4 << 10;

/// The flag of a frame whose content is not compressed.
const RAW: u32 = 1 << 31;

/// The length of the beginning by which a long body is judged. It reaches beyond the header of a
/// model, the first column of a table, or a picture at the start of an archive.
pub(super) const LONG_SAMPLE_BYTES: usize = 16 * FRAME_BYTES;

/// A shorter frame comes from the heap, because it would waste most of a buffer of the pool.
const POOLED_FROM: usize = 16 << 10;

/// The zstd level. Level 3 is slower and saves at most 9 % more, and the negative levels lose more
/// in space than they gain in time. To restore lost chunks, a gateway compresses a copy of the
/// object again and must get identical bytes, so changing the level requires a new `Codec`.
const ZSTD_LEVEL: i32 = 1;

thread_local! {
    // A context takes longer to create than a short frame takes to compress, so each thread keeps
    // its own. The memory therefore grows with the threads, and not with the requests.
    static COMPRESSOR: RefCell<Compressor> = RefCell::new(Compressor::new());
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// The context of zstd, with buffers that are reused for all frames of a thread.
struct Compressor {
    context: CCtx<'static>,
    content: Vec<u8>,
    /// The decoded `content`, for the comparison with the original.
    decoded: Vec<u8>,
}

impl Compressor {
    fn new() -> Self {
        Self {
            context: CCtx::create(),
            content: Vec::with_capacity(zstd_safe::compress_bound(FRAME_BYTES)),
            decoded: Vec::with_capacity(FRAME_BYTES),
        }
    }

    /// Compresses `original` into `self.content`. Returns whether a frame with that content has at
    /// most `most` bytes.
    fn shrinks(&mut self, original: &[u8], most: usize) -> bool {
        debug_assert!((1..=FRAME_BYTES).contains(&original.len()));
        self.content.clear();
        // If zstd fails, the caller stores the original bytes, which is always correct.
        let length = self
            .context
            .compress(&mut self.content, original, ZSTD_LEVEL);
        length.is_ok_and(|length| HEADER_BYTES + length <= most)
    }

    /// Returns whether `self.content` decodes to `original`.
    fn decodes_to(&mut self, original: &[u8]) -> bool {
        self.decoded.clear();
        let length = DECOMPRESSOR
            .with_borrow_mut(|context| context.decompress(&mut self.decoded, &self.content));
        length.is_ok() && self.decoded == original
    }
}

/// Returns the length of the table of a body with this original length.
pub(super) fn table_bytes(original_bytes: u64) -> u64 {
    let frames = original_bytes.div_ceil(FRAME_BYTES as u64);
    frames.saturating_sub(1) * ENTRY_BYTES as u64
}

/// Returns whether `bytes` are probably compressed or encrypted already.
///
/// This counts the different values in a sample of 512 bytes. A random sample has 221 on average,
/// with a standard deviation of 5, whereas text has fewer than 100. The count is far cheaper than
/// an attempt with zstd, and a wrong guess only costs space or time.
pub(super) fn looks_random(bytes: &[u8]) -> bool {
    if bytes.len() < SAMPLED_BYTES {
        return false;
    }
    let mut seen = [0_u8; 256];
    for stretch in bytes.chunks_exact(bytes.len() / 16) {
        for byte in &stretch[..32] {
            seen[usize::from(*byte)] = 1;
        }
    }
    seen.iter().map(|flag| u16::from(*flag)).sum::<u16>() >= 200
}

/// Returns the length to which a sample of `bytes` must shrink. A saving of less than a third is
/// not worth the time of compressing a body, and of decoding it in every later read.
fn worthwhile_length(bytes: usize) -> usize {
    bytes - bytes / 3
}

/// Returns whether a long body that begins with `sample` should be compressed. Only one stretch of
/// each frame is tried, so this costs as much as compressing a single frame.
pub(super) fn is_worth_compressing(sample: &[u8]) -> bool {
    debug_assert_eq!(sample.len(), LONG_SAMPLE_BYTES);
    let stretch_bytes = FRAME_BYTES / (LONG_SAMPLE_BYTES / FRAME_BYTES);
    let mut stretches = pages::Gathered::recycled(FRAME_BYTES);
    // Each stretch has another place in its frame. Otherwise equal frames would seem to shrink,
    // although no frame can refer to another.
    for (nth, frame) in sample.chunks(FRAME_BYTES).enumerate() {
        stretches.push(&frame[nth * stretch_bytes..][..stretch_bytes]);
    }
    let stretches = stretches.finish();
    let most = worthwhile_length(FRAME_BYTES);
    !looks_random(&stretches)
        && COMPRESSOR.with_borrow_mut(|compressor| compressor.shrinks(&stretches, most))
}

/// Returns the first frame of a body, if that frame shows that the body should be compressed.
pub(super) fn compress_first(original: &[u8]) -> Option<Bytes> {
    compress(0, original, worthwhile_length(original.len()))
}

/// Returns the frame with this number, which is compressed if that saves an eighth. Like the level,
/// this limit cannot change without a new `Codec`, because lost chunks could not be restored.
pub(super) fn encode(number: u64, original: &[u8]) -> Bytes {
    compress(number, original, original.len() - original.len() / 8)
        .unwrap_or_else(|| with_header(RAW, number, original, original))
}

/// Returns a compressed frame, unless it would have more than `most` bytes.
fn compress(number: u64, original: &[u8], most: usize) -> Option<Bytes> {
    if looks_random(original) {
        return None;
    }
    COMPRESSOR.with_borrow_mut(|compressor| {
        if !compressor.shrinks(original, most) {
            return None;
        }

        // The chunks get their checksums after this point. So without this comparison, a fault of
        // the compressor would stay hidden until somebody needs the object.
        if !compressor.decodes_to(original) {
            tracing::error!(
                "a compressed frame did not decode to its original, so it is stored uncompressed; \
                test the memory of this server"
            );
            return None;
        }
        Some(with_header(0, number, original, &compressor.content))
    })
}

/// The checked header of a frame.
pub(super) struct Header {
    /// The length of the content that follows. It is never more than the original length.
    pub content_bytes: usize,
    number: u64,
    original_bytes: usize,
    is_raw: bool,
    checksum: u32,
}

impl Header {
    /// Parses the header of a frame. The caller knows the frame's number and original length from
    /// the metadata, so no damaged byte can make the decoder allocate more than one frame.
    pub fn parse(bytes: &[u8], number: u64, original_bytes: usize) -> Result<Self, FrameError> {
        let fields = u64::from_le_bytes(bytes.try_into().map_err(|_| FrameError::Truncated)?);
        let length = fields as u32;
        let is_raw = length & RAW != 0;
        let content_bytes = (length & !RAW) as usize;
        if content_bytes > original_bytes || is_raw && content_bytes != original_bytes {
            return Err(FrameError::Length(number));
        }
        Ok(Self {
            content_bytes,
            number,
            original_bytes,
            is_raw,
            checksum: (fields >> 32) as u32,
        })
    }

    /// Returns the verified original bytes of the frame.
    pub fn decode(&self, content: Bytes) -> Result<Bytes, FrameError> {
        let original = if self.is_raw {
            content
        } else {
            let decoded = decompress(&content, self.original_bytes);
            decoded.ok_or(FrameError::Content(self.number))?
        };
        if checksum(self.number, &original) != self.checksum {
            return Err(FrameError::Checksum(self.number));
        }
        Ok(original)
    }
}

fn with_header(flag: u32, number: u64, original: &[u8], content: &[u8]) -> Bytes {
    let length = (flag | content.len() as u32).to_le_bytes();
    let checksum = checksum(number, original).to_le_bytes();
    let pooled = from_pool(original.len(), HEADER_BYTES + content.len(), |frame| {
        frame[..4].copy_from_slice(&length);
        frame[4..HEADER_BYTES].copy_from_slice(&checksum);
        frame[HEADER_BYTES..].copy_from_slice(content);
    });
    pooled.unwrap_or_else(|| [&length[..], &checksum[..], content].concat().into())
}

/// Returns `length` bytes that `fill` writes into a buffer of the pool, which causes no page
/// faults. Returns `None` if the frame is too short for such a buffer, or if there is none.
fn from_pool(original_bytes: usize, length: usize, fill: impl FnOnce(&mut [u8])) -> Option<Bytes> {
    if original_bytes <= pages::RECYCLED_ABOVE || length < POOLED_FROM {
        return None;
    }
    let filled = pages::aligned(length, |buffer| {
        fill(buffer);
        Ok(())
    });
    filled.ok()
}

fn checksum(number: u64, original: &[u8]) -> u32 {
    Crc32c::of(original).0 ^ number as u32
}

/// Decodes `content` if it has exactly this original length. zstd writes only into the given
/// buffer, whatever size the content claims to have.
fn decompress(content: &[u8], original_bytes: usize) -> Option<Bytes> {
    DECOMPRESSOR.with_borrow_mut(|context| {
        let mut length = None;
        let pooled = from_pool(original_bytes, original_bytes, |original| {
            length = context.decompress(original, content).ok();
        });
        let original = pooled.unwrap_or_else(|| {
            let mut original: Vec<u8> = Vec::with_capacity(original_bytes);
            length = context.decompress(&mut original, content).ok();
            original.into()
        });
        // A buffer of the pool still has bytes of its last user, so all of it must be overwritten.
        (length == Some(original_bytes)).then_some(original)
    })
}
