//! Transparent compression: the gateway compresses an object's content, its *body*, before it
//! encrypts it and splits it into chunks.
//!
//! One compressed stream can only be read from its beginning. So the body is cut into *frames* of
//! 128 KiB, and each frame is compressed by itself. A table at the end says where the frames begin:
//!
//! ```text
//! original     |    128 KiB    |    128 KiB    | 40 KiB |
//! compressed   | frame 0 | frame 1 | frame 2 | offsets of frames 1 and 2 |
//! ```
//!
//! A read of the bytes at 200 KiB looks frame 1 up in the table, and decodes only that frame. A
//! read of the whole body needs no table, because each frame begins with its length.
//!
//! **Guarantees:** each frame is decoded and compared with its original before it is written. A
//! reader gets no byte of a frame before the length and the checksum of the frame were checked.
//!
//! **Cost:** no frame can refer to the text of an earlier one, so the result is larger than one
//! stream. A body whose beginning does not shrink by a third is stored unchanged, and costs almost
//! nothing.
//!
//! The idea is that of zstd's seekable format. Our own format is described in
//! `docs/internals/compression-format.md`.

mod frames;
mod reading;
#[cfg(test)]
mod tests;
mod writing;

pub(crate) use frames::FRAME_BYTES;
pub(crate) use reading::{BodyForm, Payload, PayloadStream, read};
pub(crate) use writing::{Cuts, FrameMemory, Probed, SHORT_BYTES, compress_again, probe};
pub use writing::{JUDGED_BYTES, compressed_share};

/// Removes up to `most` bytes from the front of `spare`. No empty slice stays behind, because such
/// a slice would keep its whole buffer in memory.
pub(crate) fn take_front(spare: &mut bytes::Bytes, most: usize) -> bytes::Bytes {
    if spare.len() <= most {
        std::mem::take(spare)
    } else {
        spare.split_to(most)
    }
}
