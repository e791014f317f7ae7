//! Small requests to a data node or a coordinator, many on one connection.
//!
//! An HTTP request for a chunk of 4 KiB or a metadata row costs several times as much as the work
//! that it asks for. So the caller opens one connection with a `GET` that has the header `Upgrade`.
//! After the response 101, both sides send frames. Responses come in any order, and queued frames
//! are sent in one write. A node gets an [`Operation`] in each request, and a coordinator a
//! [`Call`].
//!
//! | Bytes | Contents |
//! |---|---|
//! | 16 | signature of the next 136 bytes (see [`StreamKey`]), or zeros without a cluster secret |
//! | 4 | length of the record |
//! | 4 | CRC-32C of the record |
//! | … | a [`FrameRequest`] or an [`FrameResponse`], as a record of [`domain::codec`] |
//!
//! The signature covers the operation, the id of the chunk and all checksums. As in HTTP, the bytes
//! of the chunk are only protected by their checksum.
//!
//! The disks of a server share their connections, which are opened at [`SERVER_PATH`]. There, each
//! request begins with a [`Recipient`].
//!
//! Long chunks use [`crate::bulk`]. All other requests use HTTP.

use bytes::{Buf, Bytes, BytesMut};
use domain::peer_auth::{Side, StreamKey};
use domain::registry::Directory;
use domain::{ChunkId, Crc32c, codec};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::NodeStatus;
use crate::chunk_store::{ChunkError, Stored};

/// Path of the request that opens a connection to a node.
pub const PATH: &str = "/frames";

/// Path of the request that opens a connection to all disks of a server.
pub const SERVER_PATH: &str = "/disks/frames";

/// Value of the header `Upgrade` in that request.
pub const PROTOCOL: &str = "kvfs-frames-1";

/// Name of the response header with the nonce from which the signing keys of the connection are
/// derived.
pub const HEADER_NONCE: &str = "x-kvfs-nonce";

/// The longest chunk or call that is sent in a frame. A longer one would delay the other requests
/// on the connection.
pub const MAX_CHUNK_BYTES: usize = 64 << 10;

/// The longest record: a chunk with everything around it, or a long error.
const MAX_RECORD_BYTES: usize = MAX_CHUNK_BYTES + (16 << 10);

/// Length of the signature.
const SIGNATURE_BYTES: usize = 16;

/// Length of everything before the record.
const HEAD_BYTES: usize = SIGNATURE_BYTES + 8;

/// Number of bytes at the start of a record that are signed. They cover all fields that precede the
/// bytes of a chunk.
const SIGNED_BYTES: usize = 128;

/// A request to a coordinator. It has the same bytes as the body of the equivalent HTTP `POST`.
pub type Call = Bytes;

/// The body of the response to a [`Call`]. `None` if the response is too long for a frame, or is an
/// error that only HTTP can express. Even then, the call may have been executed.
pub type CallResult = Option<Bytes>;

/// A request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameRequest<O = Operation> {
    /// The number of the request, which the response repeats.
    pub number: u32,
    /// Id of the client's request, for the logs.
    pub request_id: Option<String>,
    /// The operation.
    pub operation: O,
}

/// An operation of [`ChunkStore`](crate::ChunkStore).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Stores a chunk.
    Put {
        /// Its id.
        id: ChunkId,
        /// Its checksum.
        crc: Crc32c,
        /// Its bytes.
        bytes: Bytes,
    },
    /// Reads a chunk.
    Get {
        /// Its id.
        id: ChunkId,
        /// The expected checksum.
        crc: Crc32c,
    },
    /// Confirms that the node has a chunk. Deletes of the chunk that were planned before this
    /// request will then fail.
    Touch {
        /// Its id.
        id: ChunkId,
    },
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameResponse<R = Result<Outcome, ChunkError>> {
    /// The number of the request that this response belongs to.
    pub number: u32,
    /// The result.
    pub result: R,
}

/// The result of an operation that succeeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The result of a put or touch.
    Stored(Stored),
    /// The bytes of a chunk.
    Bytes(Bytes),
}

/// The disk that a request to a server is meant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recipient {
    /// The number that the server has given the disk.
    pub slot: u32,
    /// The generation of the caller's metadata. Each restore raises it, so the disk can refuse
    /// changes from processes that predate a restore.
    pub generation: u64,
    /// The identity that the caller expects the disk to have, if it knows one.
    pub directory: Option<Directory>,
}

/// The operation that follows a [`Recipient`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskOperation {
    /// A put, get or touch.
    Chunk(Operation),
    /// A request for the node's status.
    Status,
}

/// The result of a [`DiskOperation`] that succeeded.
#[derive(Debug, Serialize, Deserialize)]
pub enum DiskOutcome {
    /// The result of a put, get or touch.
    Chunk(Outcome),
    /// The node's status, and the progress of its background pass over its files as JSON.
    Status(Box<NodeStatus>, String),
}

/// The result of a request to a disk. `None` if the server has not passed the request to the disk.
/// The caller can repeat the request over HTTP to get the reason.
pub type DiskResult = Option<Result<DiskOutcome, ChunkError>>;

/// Why a connection cannot continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame is too long.
    #[error("a frame has {0} bytes, more than any request needs")]
    TooLong(usize),
    /// The signature is wrong.
    #[error("a frame is not signed with the cluster secret, or is out of order")]
    Unsigned,
    /// The bytes were changed on the way.
    #[error("a frame is damaged: {0}")]
    Damaged(String),
}

/// Encodes or decodes the frames of one direction.
#[derive(Default)]
pub struct Frames {
    key: Option<StreamKey>,
}

impl Frames {
    /// Creates the encoder or decoder for the frames that `side` sends. Without a `secret` they are
    /// not signed. `opening` is the signature of the upgrade request, and `nonce` comes from its
    /// response (see [`StreamKey::new`]).
    pub fn new(secret: Option<&[u8]>, opening: &str, nonce: &str, side: Side) -> Self {
        let key = secret.map(|secret| StreamKey::new(secret, opening, nonce, side));
        Self { key }
    }

    /// Appends a frame with `record` to `out`.
    pub fn encode(&mut self, record: &impl Serialize, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&[0; HEAD_BYTES]);
        codec::append(record, out);

        let (signature, rest) = out[start..].split_at_mut(SIGNATURE_BYTES);
        let (fields, record) = rest.split_at_mut(HEAD_BYTES - SIGNATURE_BYTES);
        fields[..4].copy_from_slice(&(record.len() as u32).to_le_bytes());
        fields[4..].copy_from_slice(&Crc32c::of(record).0.to_le_bytes());
        if let Some(key) = &mut self.key {
            signature.copy_from_slice(&key.sign(signed(rest)));
        }
    }

    /// Removes the next frame from `input` and returns its record. Returns `None` if the frame is
    /// not complete.
    pub fn decode<T: DeserializeOwned>(
        &mut self,
        input: &mut BytesMut,
    ) -> Result<Option<T>, FrameError> {
        let Some((head, _)) = input.split_first_chunk::<HEAD_BYTES>() else {
            return Ok(None);
        };
        let mut fields = &head[SIGNATURE_BYTES..];
        let (length, crc) = (fields.get_u32_le() as usize, fields.get_u32_le());
        if length > MAX_RECORD_BYTES {
            return Err(FrameError::TooLong(length));
        }
        if input.len() < HEAD_BYTES + length {
            input.reserve(HEAD_BYTES + length - input.len());
            return Ok(None);
        }

        let frame = input.split_to(HEAD_BYTES + length);
        let (signature, rest) = frame.split_at(SIGNATURE_BYTES);
        let key = self.key.as_mut();
        if !key.is_none_or(|key| key.verify(signed(rest), signature)) {
            return Err(FrameError::Unsigned);
        }
        let record = &frame[HEAD_BYTES..];
        if Crc32c::of(record).0 != crc {
            return Err(FrameError::Damaged("its checksum is wrong".into()));
        }
        codec::decode(record)
            .map(Some)
            .map_err(|error| FrameError::Damaged(error.to_string()))
    }
}

/// Returns the part of a frame that is signed. `rest` is everything after the signature.
fn signed(rest: &[u8]) -> &[u8] {
    &rest[..rest.len().min(HEAD_BYTES - SIGNATURE_BYTES + SIGNED_BYTES)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frames(side: Side) -> Frames {
        Frames::new(Some(b"sixteen bytes or more"), "opening", "nonce", side)
    }

    fn example_request(number: u32) -> FrameRequest {
        let bytes = Bytes::from(vec![7; 100 * number as usize]);
        let (id, crc) = (ChunkId::of(&bytes), Crc32c::of(&bytes));
        FrameRequest {
            number,
            request_id: Some("id".into()),
            operation: Operation::Put { id, crc, bytes },
        }
    }

    #[test]
    fn frames_arrive_in_any_pieces() {
        let (mut sender, mut receiver) = (frames(Side::Client), frames(Side::Client));
        let mut sent = Vec::new();
        (1..4).for_each(|number| sender.encode(&example_request(number), &mut sent));
        let (mut input, mut found) = (BytesMut::new(), Vec::new());
        for piece in sent.chunks(37) {
            input.extend_from_slice(piece);
            while let Some(next) = receiver.decode::<FrameRequest>(&mut input).unwrap() {
                found.push(next);
            }
        }
        assert_eq!(found, (1..4).map(example_request).collect::<Vec<_>>());
    }

    #[test]
    fn other_bytes_end_the_connection() {
        let mut sent = Vec::new();
        frames(Side::Client).encode(&example_request(1), &mut sent);
        for at in 0..sent.len() {
            let mut changed = BytesMut::from(&sent[..]);
            changed[at] ^= 1;
            let found = frames(Side::Client).decode::<FrameRequest>(&mut changed);
            // With a longer length, the rest of the frame seems to be missing.
            assert!(matches!(found, Err(_) | Ok(None)), "byte {at}: {found:?}");
        }
        let found = frames(Side::Server).decode::<FrameRequest>(&mut BytesMut::from(&sent[..]));
        assert_eq!(found, Err(FrameError::Unsigned));
        let found = Frames::default().decode::<FrameRequest>(&mut BytesMut::from(&[0xff; 24][..]));
        assert_eq!(found, Err(FrameError::TooLong(u32::MAX as usize)));
    }
}
