//! Types for ids, checksums and positions, so that they cannot be confused.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::sha256::Sha256;

/// The id of a chunk: the SHA-256 of its bytes. It has 32 bytes, and is shown as 64 lowercase hex
/// digits.
///
/// Equal ids mean equal bytes. So a chunk never changes, and a second put of it changes nothing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChunkId([u8; 32]);

impl ChunkId {
    /// Computes the id of `bytes`. Reads them once.
    pub fn of(bytes: &[u8]) -> Self {
        Self(Sha256::digest(bytes))
    }

    /// Takes the digest of a hasher that has read the whole chunk.
    pub fn from_digest(hasher: Sha256) -> Self {
        Self(hasher.finalize())
    }

    /// Creates an id from a record or a file name.
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the 32 bytes.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns whether `bytes` are the chunk with this id.
    pub fn names(&self, bytes: &[u8]) -> bool {
        *self == Self::of(bytes)
    }

    /// Returns the 64 lowercase hex digits, for file names, URLs and placement.
    pub fn to_hex(&self) -> String {
        hex(&self.0)
    }
}

impl fmt::Display for ChunkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", const_hex::display(self.as_bytes()))
    }
}

impl fmt::Debug for ChunkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}…", const_hex::display(&self.0[..6]))
    }
}

/// A text that cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{found:?} is not {expected}")]
pub struct ParseError {
    /// The text, shortened for the message.
    pub found: String,
    /// The expected form.
    pub expected: &'static str,
}

impl ParseError {
    pub(crate) fn new(found: &str, expected: &'static str) -> Self {
        Self {
            found: found.chars().take(80).collect(),
            expected,
        }
    }
}

impl FromStr for ChunkId {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let mut bytes = [0; 32];
        if unhex(text, &mut bytes) {
            Ok(Self(bytes))
        } else {
            Err(ParseError::new(
                text,
                "a chunk id (64 lowercase hex digits)",
            ))
        }
    }
}

/// The CRC-32C (Castagnoli) of some bytes. It is fast enough (25 GB/s) to be checked at every step
/// and in every read.
///
/// A CRC detects accidental corruption, but not deliberate tampering. The id of the content is its
/// SHA-256.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Crc32c(pub u32);

impl Crc32c {
    /// Computes the checksum of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        Self(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32)
    }
}

impl fmt::Display for Crc32c {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl fmt::Debug for Crc32c {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl FromStr for Crc32c {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let mut bytes = [0; 4];
        if unhex(text, &mut bytes) {
            Ok(Self(u32::from_be_bytes(bytes)))
        } else {
            Err(ParseError::new(text, "a CRC-32C (8 lowercase hex digits)"))
        }
    }
}

/// Computes a CRC-32C incrementally.
#[derive(Debug)]
pub struct CrcStream(crc_fast::Digest);

impl CrcStream {
    /// Starts without any bytes.
    pub fn new() -> Self {
        Self(crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi))
    }

    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the checksum of all bytes so far.
    pub fn finish(&self) -> Crc32c {
        Crc32c(self.0.clone().finalize() as u32)
    }
}

impl Default for CrcStream {
    fn default() -> Self {
        Self::new()
    }
}

/// A position in the replicated log: the index of an entry, and the position of a command within
/// it, in one number.
///
/// No position is used twice. So it also serves as the id of everything that a command creates,
/// such as an object version or an upload. The low 16 bits are the position within the entry, which
/// has at most 65,536 commands.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogPosition(pub u64);

impl LogPosition {
    /// Creates the position `slot` in the entry at `index`.
    pub fn new(index: u64, slot: u16) -> Self {
        Self(index << 16 | u64::from(slot))
    }

    /// Returns the index of the entry.
    pub fn index(self) -> u64 {
        self.0 >> 16
    }
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0 >> 16, self.0 & 0xffff)
    }
}

impl fmt::Debug for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The number of a data node in the registry. No number is used twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NodeId(pub u32);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The incarnation of a node's directory, which is its storage on one disk: a random number,
/// generated when the directory was formatted.
///
/// After a disk is replaced, the node has another incarnation, and the replicas on the old disk
/// count as missing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation(pub u64);

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Incarnation {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let mut bytes = [0; 8];
        if unhex(text, &mut bytes) {
            Ok(Self(u64::from_be_bytes(bytes)))
        } else {
            Err(ParseError::new(
                text,
                "an incarnation (16 lowercase hex digits)",
            ))
        }
    }
}

/// The delete token of a chunk on a node. The node generates a new token at every put, and at every
/// *touch*, which asks whether the node has the chunk. A delete must present the latest token, so
/// it cannot remove a chunk that was just written again.
///
/// `boot` grows at each restart of the node, so no token is used twice. A delete that was delayed
/// across a restart therefore fails.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token {
    /// Number of times the directory had been opened.
    pub boot: u64,
    /// Number of tokens generated since the directory was opened. 0 is the token of a chunk that
    /// was not put or touched since then.
    pub draw: u64,
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.boot, self.draw)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Token {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let wrong = || ParseError::new(text, "a token (two decimal numbers with a dot between)");
        let (boot, draw) = text.split_once('.').ok_or_else(wrong)?;
        match (boot.parse(), draw.parse()) {
            (Ok(boot), Ok(draw)) => Ok(Self { boot, draw }),
            _ => Err(wrong()),
        }
    }
}

/// A storage class, which is a named set of disks. Chunks are deduplicated only within a class. 0
/// is the default class.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ClassId(pub u8);

/// Returns the lowercase hex digits of `bytes`.
pub fn hex(bytes: &[u8]) -> String {
    const_hex::encode(bytes)
}

/// Parses exactly as many lowercase hex digits as `out` needs. Returns `false` for any other text.
pub fn unhex(text: &str, out: &mut [u8]) -> bool {
    // An id has only one spelling, but `const_hex` also accepts capitals and the prefix `0x`. This
    // runs twice for each request, and a loop without an early exit compiles to vector code.
    let has_capitals = text
        .bytes()
        .fold(false, |found, digit| found | digit.is_ascii_uppercase());
    text.len() == out.len() * 2 && !has_capitals && const_hex::decode_to_slice(text, out).is_ok()
}

/// Like [`unhex`], for any even number of digits.
pub fn unhex_to_vec(text: &str) -> Option<Vec<u8>> {
    let mut bytes = vec![0; text.len() / 2];
    unhex(text, &mut bytes).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn chunk_id_names_its_bytes_and_only_those() {
        let id = ChunkId::of(b"hello");
        assert_eq!(
            id.to_hex(),
            "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824"
        );
        assert_eq!(id.to_hex().parse(), Ok(id));
        assert!(id.names(b"hello") && !id.names(b"hellO"));
    }

    #[test]
    fn texts_that_are_no_ids_are_refused() {
        let hex = ChunkId::of(b"").to_hex();
        for wrong in [
            "",
            &hex[1..],
            &hex.to_uppercase(),
            &format!("{hex}0"),
            &hex.replace('e', "g"),
            &hex.replacen('e', "E", 1),
            &format!("0x{hex}"),
            &format!("0x{}", &hex[2..]),
            "é",
        ] {
            assert!(wrong.parse::<ChunkId>().is_err(), "{wrong}");
        }
        for wrong in ["", "1", "1.", ".1", "a.b", "1.2.3", "-1.0"] {
            assert!(wrong.parse::<Token>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn crc_is_castagnoli_and_streams() {
        assert_eq!(Crc32c::of(b"123456789"), Crc32c(0xe306_9283));
        let mut stream = CrcStream::new();
        stream.update(b"1234");
        stream.update(b"56789");
        assert_eq!(stream.finish().to_string(), "e3069283");
    }

    #[test]
    fn log_positions_order_by_entry_then_slot() {
        assert!(LogPosition::new(1, u16::MAX) < LogPosition::new(2, 0));
        assert_eq!(LogPosition::new(7, 3).index(), 7);
        assert_eq!(LogPosition::new(7, 3).to_string(), "7.3");
    }

    #[test]
    fn format_flags_do_not_change_an_id() {
        let id = ChunkId::of(b"hello");
        assert_eq!(format!("{id:#}"), id.to_hex());
        assert_eq!(format!("{id:?} {id:#?}"), "2cf24dba5fb0… 2cf24dba5fb0…");
    }

    proptest! {
        #[test]
        fn each_byte_has_two_lowercase_digits(bytes in prop::collection::vec(any::<u8>(), 0..80)) {
            let pairs: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            prop_assert_eq!(hex(&bytes), pairs.concat());
            prop_assert_eq!(unhex_to_vec(&(pairs.concat() + "0")), None);
            prop_assert_eq!(unhex_to_vec(&pairs.concat()), Some(bytes));
        }
    }
}
