//! The checksums of S3, which clients send, and get back with the object.
//!
//! The checksum of an upload with parts has one of two forms. A *composite* is the checksum of the
//! parts' checksums, so it depends on how the client cut the file. A *full-object* checksum is that
//! of all bytes. It can be computed from those of the parts, but only for CRCs: a CRC is a
//! remainder of a division, so appending bytes is a multiplication, which needs the length and not
//! the bytes.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use crc_fast::{CrcAlgorithm, Digest as Crc, checksum_combine};
use domain::sha256::Sha256;
use serde::{Deserialize, Serialize};
use sha1::Digest;
use sha1::Sha1;

/// The algorithm of a checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of the algorithms")]
pub enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}

impl Algorithm {
    /// All algorithms.
    pub const ALL: [Self; 5] = [
        Self::Crc32,
        Self::Crc32c,
        Self::Crc64Nvme,
        Self::Sha1,
        Self::Sha256,
    ];

    /// Returns the name in documents and in `x-amz-checksum-algorithm`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
            Self::Crc64Nvme => "CRC64NVME",
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
        }
    }

    /// Returns the header with the value.
    pub fn header(self) -> &'static str {
        match self {
            Self::Crc32 => "x-amz-checksum-crc32",
            Self::Crc32c => "x-amz-checksum-crc32c",
            Self::Crc64Nvme => "x-amz-checksum-crc64nvme",
            Self::Sha1 => "x-amz-checksum-sha1",
            Self::Sha256 => "x-amz-checksum-sha256",
        }
    }

    /// Returns the algorithm with this [`Self::name`], in any letter case.
    pub fn by_name(name: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|it| it.name().eq_ignore_ascii_case(name))
    }

    /// Returns the algorithm with this [`Self::header`].
    pub fn by_header(header: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.header() == header)
    }

    /// Returns the length of a checksum in bytes.
    pub fn length(self) -> usize {
        match self {
            Self::Crc32 | Self::Crc32c => 4,
            Self::Crc64Nvme => 8,
            Self::Sha1 => 20,
            Self::Sha256 => 32,
        }
    }

    fn crc(self) -> Option<CrcAlgorithm> {
        match self {
            Self::Crc32 => Some(CrcAlgorithm::Crc32IsoHdlc),
            Self::Crc32c => Some(CrcAlgorithm::Crc32Iscsi),
            Self::Crc64Nvme => Some(CrcAlgorithm::Crc64Nvme),
            Self::Sha1 | Self::Sha256 => None,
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

/// Computes a checksum.
pub enum Hasher {
    /// Any CRC.
    Crc(Algorithm, Box<Crc>),
    /// SHA-1.
    Sha1(Sha1),
    /// SHA-256.
    Sha256(Sha256),
}

impl Hasher {
    /// Starts without any bytes.
    pub fn new(algorithm: Algorithm) -> Self {
        match (algorithm, algorithm.crc()) {
            (_, Some(crc)) => Self::Crc(algorithm, Box::new(Crc::new(crc))),
            (Algorithm::Sha1, None) => Self::Sha1(Sha1::new()),
            (_, None) => Self::Sha256(Sha256::new()),
        }
    }

    /// Adds bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Crc(_, crc) => crc.update(bytes),
            Self::Sha1(hash) => hash.update(bytes),
            Self::Sha256(hash) => hash.update(bytes),
        }
    }

    /// Returns the checksum of all bytes.
    pub fn finish(self) -> Checksum {
        let (algorithm, value) = match self {
            Self::Crc(algorithm, crc) => return algorithm.with_crc(crc.finalize()),
            Self::Sha1(hash) => (Algorithm::Sha1, hash.finalize().to_vec()),
            Self::Sha256(hash) => (Algorithm::Sha256, hash.finalize().to_vec()),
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
        ];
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
}
