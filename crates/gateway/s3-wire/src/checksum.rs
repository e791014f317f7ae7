//! The checksums of S3, which clients send, and get back with the object.
//!
//! The checksum of a multipart upload has one of two forms. A *composite* is the checksum of the
//! parts' checksums, so it depends on how the client cut the file. A *full-object* checksum is that
//! of all bytes. Only CRCs allow it, because the CRC of a concatenation can be computed from the
//! CRCs and the lengths of the parts, without reading the bytes again.

use std::fmt;
use std::hash::Hasher as _;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use crc_fast::{CrcAlgorithm, Digest as Crc, checksum_combine};
use domain::sha256::Sha256;
use md5::Md5;
use serde::{Deserialize, Serialize};
use sha1::{Digest, Sha1};
use sha2::Sha512;
use twox_hash::{XxHash3_64, XxHash3_128, XxHash64};

/// The algorithm of a checksum. Stored records contain the variant's index, so a new variant goes
/// to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of the algorithms")]
pub enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
    Sha512,
    Md5,
    XxHash64,
    XxHash3,
    XxHash128,
}

/// The properties of an algorithm.
struct Properties {
    name: &'static str,
    header: &'static str,
    length: usize,
}

impl Algorithm {
    /// All values of `ChecksumAlgorithm` in the reference of the S3 API.
    pub const ALL: [Self; 10] = [
        Self::Crc32,
        Self::Crc32c,
        Self::Crc64Nvme,
        Self::Sha1,
        Self::Sha256,
        Self::Sha512,
        Self::Md5,
        Self::XxHash64,
        Self::XxHash3,
        Self::XxHash128,
    ];

    fn properties(self) -> Properties {
        #[rustfmt::skip]
        let (name, header, length) = match self {
            Self::Crc32     => ("CRC32",     "x-amz-checksum-crc32",      4),
            Self::Crc32c    => ("CRC32C",    "x-amz-checksum-crc32c",     4),
            Self::Crc64Nvme => ("CRC64NVME", "x-amz-checksum-crc64nvme",  8),
            Self::Sha1      => ("SHA1",      "x-amz-checksum-sha1",      20),
            Self::Sha256    => ("SHA256",    "x-amz-checksum-sha256",    32),
            Self::Sha512    => ("SHA512",    "x-amz-checksum-sha512",    64),
            Self::Md5       => ("MD5",       "x-amz-checksum-md5",       16),
            Self::XxHash64  => ("XXHASH64",  "x-amz-checksum-xxhash64",   8),
            Self::XxHash3   => ("XXHASH3",   "x-amz-checksum-xxhash3",    8),
            Self::XxHash128 => ("XXHASH128", "x-amz-checksum-xxhash128", 16),
        };
        Properties {
            name,
            header,
            length,
        }
    }

    /// Returns the name in documents and in `x-amz-checksum-algorithm`.
    pub fn name(self) -> &'static str {
        self.properties().name
    }

    /// Returns the header with the value.
    pub fn header(self) -> &'static str {
        self.properties().header
    }

    /// Returns the algorithm with this [`Self::name`], in any letter case.
    pub fn by_name(name: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|algorithm| algorithm.name().eq_ignore_ascii_case(name))
    }

    /// Returns the algorithm with this [`Self::header`].
    pub fn by_header(header: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|algorithm| algorithm.header() == header)
    }

    /// Returns the length of a checksum in bytes.
    pub fn length(self) -> usize {
        self.properties().length
    }

    /// Returns whether an upload with parts can have a full-object checksum.
    pub fn can_be_full(self) -> bool {
        self.crc().is_some()
    }

    fn crc(self) -> Option<CrcAlgorithm> {
        match self {
            Self::Crc32 => Some(CrcAlgorithm::Crc32IsoHdlc),
            Self::Crc32c => Some(CrcAlgorithm::Crc32Iscsi),
            Self::Crc64Nvme => Some(CrcAlgorithm::Crc64Nvme),
            _ => None,
        }
    }

    /// Returns a checksum with the value of a CRC.
    fn with_crc(self, value: u64) -> Checksum {
        let value = value.to_be_bytes()[8 - self.length().min(8)..].to_vec();
        Checksum {
            algorithm: self,
            value,
        }
    }
}

/// The checksum of some bytes. It is shown in base64.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checksum {
    algorithm: Algorithm,
    value: Vec<u8>,
}

impl Checksum {
    /// Parses the value of a header. Returns `None` if it has the wrong length, or is not base64.
    pub fn parse(algorithm: Algorithm, text: &str) -> Option<Self> {
        let value = STANDARD.decode(text).ok()?;
        (value.len() == algorithm.length()).then_some(Self { algorithm, value })
    }

    /// Returns the checksum for a hash that was computed without a [`Hasher`].
    pub(super) fn of_hash(algorithm: Algorithm, hash: &[u8]) -> Self {
        assert_eq!(hash.len(), algorithm.length());
        let value = hash.to_vec();
        Self { algorithm, value }
    }

    /// Returns how it was computed.
    pub fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// Returns the composite checksum of an upload. Clients see it with `-` and the number of
    /// parts. The parts have checksums of the same algorithm.
    pub fn composite(algorithm: Algorithm, parts: &[Checksum]) -> Self {
        let mut hasher = Hasher::new(algorithm);
        parts.iter().for_each(|part| hasher.update(&part.value));
        hasher.finish()
    }

    /// Returns the checksum of all bytes of an upload, from the checksums and lengths of its parts.
    /// Returns `None` for hashes, because only CRCs can be combined.
    pub fn full_object(algorithm: Algorithm, parts: &[(Checksum, u64)]) -> Option<Self> {
        let crc = algorithm.crc()?;
        let nothing = Hasher::new(algorithm).finish().number();
        let all = parts.iter().fold(nothing, |before, (part, length)| {
            checksum_combine(crc, before, part.number(), *length)
        });
        Some(algorithm.with_crc(all))
    }

    /// Returns the value of a CRC.
    fn number(&self) -> u64 {
        let bytes = self.value.iter();
        bytes.fold(0, |value, byte| value << 8 | u64::from(*byte))
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&STANDARD.encode(&self.value))
    }
}

/// A checksum that is stored with an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredChecksum {
    /// Its algorithm.
    pub algorithm: Algorithm,
    /// Its value, as clients see it.
    pub value: String,
    /// `true` if it was computed from the checksums of the parts, and not from all bytes.
    pub is_composite: bool,
}

impl StoredChecksum {
    /// Returns whether the value has the form of its algorithm. Only that of a composite checksum
    /// may end with the number of parts.
    pub fn is_valid(&self) -> bool {
        let bare = match self.value.split_once('-') {
            Some((bare, count)) if self.is_composite && count.parse::<u16>().is_ok() => bare,
            _ => self.value.as_str(),
        };
        Checksum::parse(self.algorithm, bare).is_some()
    }
}

impl From<&Checksum> for StoredChecksum {
    /// Converts the checksum of all bytes of an object or a part.
    fn from(checksum: &Checksum) -> Self {
        Self {
            algorithm: checksum.algorithm(),
            value: checksum.to_string(),
            is_composite: false,
        }
    }
}

/// Computes a checksum.
pub enum Hasher {
    /// Any CRC.
    Crc(Algorithm, Box<Crc>),
    /// SHA-1.
    Sha1(Sha1),
    /// SHA-256.
    Sha256(Sha256),
    /// SHA-512.
    Sha512(Box<Sha512>),
    /// MD5.
    Md5(Md5),
    /// XXH64.
    XxHash64(XxHash64),
    /// XXH3 with 64 bits.
    XxHash3(Box<XxHash3_64>),
    /// XXH3 with 128 bits.
    XxHash128(Box<XxHash3_128>),
}

impl Hasher {
    /// Starts without any bytes.
    pub fn new(algorithm: Algorithm) -> Self {
        match (algorithm, algorithm.crc()) {
            (_, Some(crc)) => Self::Crc(algorithm, Box::new(Crc::new(crc))),
            (Algorithm::Sha1, None) => Self::Sha1(Sha1::new()),
            (Algorithm::Sha512, None) => Self::Sha512(Box::default()),
            (Algorithm::Md5, None) => Self::Md5(Md5::new()),
            (Algorithm::XxHash64, None) => Self::XxHash64(XxHash64::with_seed(0)),
            (Algorithm::XxHash3, None) => Self::XxHash3(Box::default()),
            (Algorithm::XxHash128, None) => Self::XxHash128(Box::default()),
            (_, None) => Self::Sha256(Sha256::new()),
        }
    }

    /// Returns whether it takes longer than a copy of the bytes.
    pub fn is_slow(&self) -> bool {
        use Hasher::{Md5, Sha1, Sha256, Sha512};
        matches!(self, Sha1(_) | Sha256(_) | Sha512(_) | Md5(_))
    }

    /// Adds bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Crc(_, crc) => crc.update(bytes),
            Self::Sha1(hash) => hash.update(bytes),
            Self::Sha256(hash) => hash.update(bytes),
            Self::Sha512(hash) => hash.update(bytes),
            Self::Md5(hash) => hash.update(bytes),
            Self::XxHash64(hash) => hash.write(bytes),
            Self::XxHash3(hash) => hash.write(bytes),
            Self::XxHash128(hash) => hash.write(bytes),
        }
    }

    /// Returns the checksum of all bytes.
    pub fn finish(self) -> Checksum {
        let (algorithm, value) = match self {
            Self::Crc(algorithm, crc) => return algorithm.with_crc(crc.finalize()),
            Self::Sha1(hash) => (Algorithm::Sha1, hash.finalize().to_vec()),
            Self::Sha256(hash) => (Algorithm::Sha256, hash.finalize().to_vec()),
            Self::Sha512(hash) => (Algorithm::Sha512, hash.finalize().to_vec()),
            Self::Md5(hash) => (Algorithm::Md5, hash.finalize().to_vec()),
            Self::XxHash64(hash) => (Algorithm::XxHash64, hash.finish().to_be_bytes().into()),
            Self::XxHash3(hash) => (Algorithm::XxHash3, hash.finish().to_be_bytes().into()),
            Self::XxHash128(hash) => (Algorithm::XxHash128, hash.finish_128().to_be_bytes().into()),
        };
        Checksum { algorithm, value }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(algorithm: Algorithm, bytes: &[u8]) -> Checksum {
        let mut hasher = Hasher::new(algorithm);
        hasher.update(bytes);
        hasher.finish()
    }

    /// The values were computed with other programs.
    #[test]
    fn checksums_of_known_bytes() {
        let table = [
            (Algorithm::Crc32, "y/Q5Jg=="),
            (Algorithm::Crc32c, "4waSgw=="),
            (Algorithm::Crc64Nvme, "rosUhgp5mIg="),
            (Algorithm::Sha1, "98O8HYCOBHMq32eZZczDTKeuNEE="),
            (
                Algorithm::Sha256,
                "FeKw08M4keuw8e9gnsQZQgwg4yDOlMZfvIwzEkSOsiU=",
            ),
            (
                Algorithm::Sha512,
                "2eZ2LdHI6vbWGzxhkvxAjU1tXxF20MKRabwk5xw/J0rSf81YEbMT1oH35V7ALXPUmclUVba1u1A6z1dP\
                 uo/+hQ==",
            ),
            (Algorithm::Md5, "JfnnlDI7RTiF9RgfG2JNCw=="),
            (Algorithm::XxHash64, "jLhB20DmroM="),
            (Algorithm::XxHash3, "ctyxi2ehff8="),
            (Algorithm::XxHash128, "MxGUd+3l3NXpcWQnaB1YYA=="),
        ];
        assert_eq!(table.map(|(algorithm, _)| algorithm), Algorithm::ALL);
        for (algorithm, expected) in table {
            let checksum = of(algorithm, b"123456789");
            assert_eq!(checksum.to_string(), expected, "{algorithm:?}");
            assert_eq!(Checksum::parse(algorithm, expected), Some(checksum));
            assert_eq!(Checksum::parse(algorithm, &expected[4..]), None);
            assert_eq!(Checksum::parse(algorithm, "?"), None);
            assert_eq!(
                Algorithm::by_name(&algorithm.name().to_lowercase()),
                Some(algorithm)
            );
            assert_eq!(Algorithm::by_header(algorithm.header()), Some(algorithm));
        }
    }

    #[test]
    fn checksums_of_parts_become_that_of_the_object() {
        let bytes: Vec<u8> = (0..10_000_u32).map(|at| (at * 7 % 251) as u8).collect();
        for algorithm in Algorithm::ALL {
            for cuts in [&[][..], &[0], &[1, 2], &[5000], &[10, 9000, 9000, 10_000]] {
                let mut parts = Vec::new();
                let mut begin = 0;
                for end in cuts.iter().copied().chain([bytes.len()]) {
                    parts.push((of(algorithm, &bytes[begin..end]), (end - begin) as u64));
                    begin = end;
                }
                let all = Checksum::full_object(algorithm, &parts);
                let expected = algorithm.crc().map(|_| of(algorithm, &bytes));
                assert_eq!(all, expected, "{algorithm:?}, cut at {cuts:?}");
            }
        }
    }

    #[test]
    fn composite_covers_the_values_of_the_parts() {
        let parts = [b"a", b"b"].map(|bytes| of(Algorithm::Sha256, bytes));
        let values = [&parts[0].value[..], &parts[1].value].concat();
        let composite = Checksum::composite(Algorithm::Sha256, &parts);
        assert_eq!(composite, of(Algorithm::Sha256, &values));
    }

    #[test]
    fn algorithms_keep_their_stored_numbers() {
        for (number, algorithm) in (0..).zip(Algorithm::ALL) {
            assert_eq!(domain::codec::encode(&algorithm)[1..], [number]);
        }
    }
}
