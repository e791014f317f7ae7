//! Bodies in the form `aws-chunked`: each chunk has its length and perhaps a signature in front.
//!
//! To sign a whole body, a client needs its hash before it sends the first byte, so it would have
//! to read a file twice. Instead, it can send the body in chunks, and sign each one:
//!
//! ```text
//! 10000;chunk-signature=ad80…\r\n
//! (65,536 bytes)\r\n
//! 0;chunk-signature=b6c6…\r\n
//! x-amz-checksum-crc32c:sOO8/Q==\r\n
//! x-amz-trailer-signature:d81f…\r\n
//! \r\n
//! ```
//!
//! Each signature covers the one before, and the first continues that of the request. So chunks
//! cannot be removed, changed or exchanged. The lines after the last chunk are the *trailer*, with
//! checksums that the client knows only at the end.
//!
//! The decoder passes on bytes as they arrive and never stores them, because a chunk can be as long
//! as the whole body. So the receiver has most of a chunk before its signature is checked. It must
//! not commit anything before [`Decoder::finish`] returns `Ok`.

use bytes::Bytes;
use domain::id::{hex, unhex};
use domain::sha256::Sha256;
use domain::sigv4::hmac;
use subtle::ConstantTimeEq;

use super::error::{Code, Result, S3Error};
use crate::signature::sigv4::Seed;

/// The longest line outside of the data. Signatures and checksums need 100 bytes.
const MAX_LINE: usize = 1024;

/// Maximum number of lines in a trailer.
const MAX_TRAILERS: usize = 16;

const TRAILER_SIGNATURE: &str = "x-amz-trailer-signature";

/// Removes the `aws-chunked` framing from a body.
pub struct Decoder {
    /// The signing key, the time and the previous signature. `None` if the chunks are not signed.
    seed: Option<Seed>,
    /// Whether headers may follow the body.
    has_trailer: bool,
    /// The number of data bytes that are still to come, without the framing.
    left: u64,
    state: Expected,
    /// The part of the current line that has arrived so far.
    line: Vec<u8>,
    trailers: Vec<(String, String)>,
}

/// The expected next element.
enum Expected {
    /// The length of a chunk.
    Length,
    /// Data, and then the end of its line.
    Data { left: u64, chunk: Chunk },
    /// The end of the line behind the data.
    DataEnd,
    /// Lines of the trailer, and then an empty line.
    Trailer,
    /// Nothing.
    End,
}

/// The state for checking the signatures of the chunks.
struct Chunk {
    signature: Option<[u8; 32]>,
    hash: Sha256,
}

impl Decoder {
    /// Starts a body that has `length` bytes without its framing. `seed` is needed if the chunks
    /// are signed.
    pub fn new(seed: Option<Seed>, has_trailer: bool, length: u64) -> Self {
        Self {
            seed,
            has_trailer,
            left: length,
            state: Expected::Length,
            line: Vec::new(),
            trailers: Vec::new(),
        }
    }

    /// Returns the next payload bytes, and removes them and their framing from `input`. Returns
    /// `None` if `input` contains no further payload.
    pub fn next(&mut self, input: &mut Bytes) -> Result<Option<Bytes>> {
        while !input.is_empty() {
            if let Expected::Data { left, chunk } = &mut self.state {
                let part = usize::try_from(*left)
                    .unwrap_or(usize::MAX)
                    .min(input.len());
                let data = input.split_to(part);
                *left -= data.len() as u64;
                if chunk.signature.is_some() {
                    chunk.hash.update(&data);
                }
                if *left == 0 {
                    self.end_chunk()?;
                }
                return Ok(Some(data));
            }
            if let Some(line) = self.next_line(input)? {
                self.read_line(&line)?;
            }
        }
        Ok(None)
    }

    /// Ends the body. Returns the names and values of the trailer, or an error if something is
    /// missing.
    pub fn finish(self) -> Result<Vec<(String, String)>> {
        if matches!(self.state, Expected::End) {
            debug_assert_eq!(self.left, 0, "a complete body has its declared length");
            Ok(self.trailers)
        } else {
            Err(Code::IncompleteBody.into())
        }
    }

    /// Returns the next line without its end, if all of it has arrived.
    fn next_line(&mut self, input: &mut Bytes) -> Result<Option<Vec<u8>>> {
        let end = input.iter().position(|byte| *byte == b'\n');
        let part = input.split_to(end.map_or(input.len(), |end| end + 1));
        if self.line.len() + part.len() > MAX_LINE {
            return Err(malformed("a line is too long"));
        }
        self.line.extend_from_slice(&part);
        if end.is_none() {
            return Ok(None);
        }

        let mut line = std::mem::take(&mut self.line);
        line.pop();
        if line.last() == Some(&b'\r') {
            line.pop();
        }
        Ok(Some(line))
    }

    fn read_line(&mut self, line: &[u8]) -> Result<()> {
        match self.state {
            Expected::Length => self.begin_chunk(line),
            Expected::DataEnd if line.is_empty() => {
                self.state = Expected::Length;
                Ok(())
            }
            Expected::Trailer => self.read_trailer(line),
            // Some clients write an empty line too many.
            Expected::End if line.is_empty() => Ok(()),
            Expected::End => Err(malformed("bytes follow the last chunk")),
            Expected::DataEnd | Expected::Data { .. } => {
                Err(malformed("a chunk is longer than it says"))
            }
        }
    }

    fn begin_chunk(&mut self, line: &[u8]) -> Result<()> {
        let line = std::str::from_utf8(line).map_err(|_| malformed("a length is not text"))?;
        let (length, extension) = line.split_once(';').unwrap_or((line, ""));
        let is_hex = length.bytes().all(|byte| byte.is_ascii_hexdigit());
        let length = u64::from_str_radix(length, 16).ok().filter(|_| is_hex);
        let length = length.ok_or_else(|| malformed("a length is not a hex number"))?;
        if length > self.left {
            return Err(S3Error::new(
                Code::InvalidRequest,
                "The body is longer than x-amz-decoded-content-length.",
            ));
        }
        self.left -= length;

        let signature = match &self.seed {
            None => None,
            Some(_) => {
                let text = extension.trim().strip_prefix("chunk-signature=");
                Some(parse_signature(text.unwrap_or_default())?)
            }
        };
        let chunk = Chunk {
            signature,
            hash: Sha256::new(),
        };
        let is_last = length == 0;
        self.state = Expected::Data {
            left: length,
            chunk,
        };
        if is_last {
            if self.left > 0 {
                return Err(Code::IncompleteBody.into());
            }
            self.end_chunk()?;
            self.state = Expected::Trailer;
        }
        Ok(())
    }

    /// Checks the signature of a chunk.
    fn end_chunk(&mut self) -> Result<()> {
        debug_assert!(
            matches!(self.state, Expected::Data { left: 0, .. }),
            "the signature of a chunk is checked after all of its data"
        );
        let state = std::mem::replace(&mut self.state, Expected::DataEnd);
        if let (Expected::Data { chunk, .. }, Some(seed)) = (state, &mut self.seed) {
            let nothing = hex(&Sha256::digest(b""));
            let hash = hex(&chunk.hash.finalize());
            let claimed = chunk.signature.unwrap_or_default();
            seed.follow("AWS4-HMAC-SHA256-PAYLOAD", &[&nothing, &hash], claimed)?;
        }
        Ok(())
    }

    fn read_trailer(&mut self, line: &[u8]) -> Result<()> {
        // An empty line ends the trailer, unless its signature is still to come. Some clients write
        // an empty line in front of that signature.
        let is_open = self.has_trailer && self.seed.is_some();
        if line.is_empty() {
            if !is_open {
                self.state = Expected::End;
            }
            return Ok(());
        }
        let line = std::str::from_utf8(line).ok();
        let Some((name, value)) = line.and_then(|line| line.split_once(':')) else {
            return Err(Code::MalformedTrailerError.into());
        };
        if !self.has_trailer || self.trailers.len() == MAX_TRAILERS {
            return Err(Code::MalformedTrailerError.into());
        }

        let (name, value) = (name.trim().to_ascii_lowercase(), value.trim().to_string());
        match &mut self.seed {
            Some(seed) if name == TRAILER_SIGNATURE => {
                let lines = self.trailers.iter();
                let lines: String = lines
                    .map(|(name, value)| format!("{name}:{value}\n"))
                    .collect();
                let hash = hex(&Sha256::digest(lines));
                seed.follow(
                    "AWS4-HMAC-SHA256-TRAILER",
                    &[&hash],
                    parse_signature(&value)?,
                )?;
                self.state = Expected::End;
            }
            _ => self.trailers.push((name, value)),
        }
        Ok(())
    }
}

impl Seed {
    /// Checks that `claimed` is the next signature in the chain, over `hashes` and the previous
    /// signature. If so, it becomes the previous signature.
    fn follow(&mut self, algorithm: &str, hashes: &[&str], claimed: [u8; 32]) -> Result<()> {
        let last = hex(&self.signature);
        let mut lines = vec![algorithm, &self.stamp, &self.scope, &last];
        lines.extend(hashes);
        let expected = hmac(&self.key, lines.join("\n").as_bytes());
        if !bool::from(expected.ct_eq(&claimed)) {
            let message = "The signature of a part of the body is wrong.";
            return Err(S3Error::new(Code::SignatureDoesNotMatch, message));
        }
        self.signature = claimed;
        Ok(())
    }
}

fn parse_signature(text: &str) -> Result<[u8; 32]> {
    let mut signature = [0; 32];
    if unhex(text, &mut signature) {
        Ok(signature)
    } else {
        Err(malformed("a chunk has no valid signature"))
    }
}

fn malformed(what: &str) -> S3Error {
    let message = format!("The body is not in the form aws-chunked: {what}.");
    S3Error::new(Code::InvalidRequest, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::signature::sigv4::tests::{NOW, SECRET, authorization, headers};
    use crate::signature::sigv4::{Payload, Request, Signature};

    /// Decodes `body` in pieces of `piece` bytes.
    fn decode(mut decoder: Decoder, body: &[u8], piece: usize) -> Result<(Vec<u8>, Vec<String>)> {
        let mut out = Vec::new();
        for part in body.chunks(piece) {
            let mut part = Bytes::copy_from_slice(part);
            while let Some(data) = decoder.next(&mut part)? {
                out.extend_from_slice(&data);
            }
        }
        let trailers = decoder.finish()?;
        let trailers = trailers
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        Ok((out, trailers.collect()))
    }

    /// Returns the example in the S3 API reference: 65 KiB in two chunks.
    fn example(trailer: bool) -> (Seed, Vec<u8>) {
        let (content, names, signature) = if trailer {
            (
                "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER",
                "content-encoding;host;x-amz-content-sha256;x-amz-date;\
                 x-amz-decoded-content-length;x-amz-storage-class;x-amz-trailer",
                "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e",
            )
        } else {
            (
                "STREAMING-AWS4-HMAC-SHA256-PAYLOAD",
                "content-encoding;content-length;host;x-amz-content-sha256;x-amz-date;\
                 x-amz-decoded-content-length;x-amz-storage-class",
                "4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9",
            )
        };
        let authorization = authorization(names, signature);
        let mut headers = headers(&[
            ("host", "s3.amazonaws.com"),
            ("content-encoding", "aws-chunked"),
            ("x-amz-content-sha256", content),
            ("x-amz-date", "20130524T000000Z"),
            ("x-amz-decoded-content-length", "66560"),
            ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
            ("authorization", &authorization),
        ]);
        let (name, value) = if trailer {
            ("x-amz-trailer", "x-amz-checksum-crc32c")
        } else {
            ("content-length", "66824")
        };
        headers.insert(name, value.parse().unwrap());
        let request = Request {
            method: "PUT",
            path: "/examplebucket/chunkObject.txt",
            query: "",
            headers: &headers,
        };
        let signature = Signature::find(&request).unwrap().unwrap();
        let signed = true;
        assert_eq!(signature.payload(), Payload::Chunked { signed, trailer });
        let seed = signature.verify(&request, SECRET, None, NOW).unwrap();

        let (first, second, last, end) = if trailer {
            (
                "b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2",
                "1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7",
                "2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992",
                "x-amz-checksum-crc32c:sOO8/Q==\r\nx-amz-trailer-signature:\
                 d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435\r\n",
            )
        } else {
            (
                "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648",
                "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497",
                "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9",
                "",
            )
        };
        let body = [
            format!(
                "10000;chunk-signature={first}\r\n{}\r\n",
                "a".repeat(65_536)
            ),
            format!("400;chunk-signature={second}\r\n{}\r\n", "a".repeat(1024)),
            format!("0;chunk-signature={last}\r\n{end}\r\n"),
        ];
        (seed, body.concat().into_bytes())
    }

    #[test]
    fn decodes_the_examples_of_the_reference() {
        for trailer in [false, true] {
            let (seed, body) = example(trailer);
            for piece in [1, 7, 66_000, body.len()] {
                let decoder = Decoder::new(Some(seed.clone()), trailer, 66_560);
                let (data, trailers) = decode(decoder, &body, piece).unwrap();
                assert!(data == [b'a'; 66_560], "pieces of {piece} bytes");
                let expected = trailer.then_some("x-amz-checksum-crc32c=sOO8/Q==");
                assert_eq!(trailers, Vec::from_iter(expected));
            }
        }
    }

    #[test]
    fn refuses_every_change_of_a_signed_body() {
        for trailer in [false, true] {
            let (seed, body) = example(trailer);
            let decoder = || Decoder::new(Some(seed.clone()), trailer, 66_560);
            let frames = (0..90).chain(65_600..65_750).chain(66_600..body.len());
            for at in frames {
                let mut changed = body.clone();
                changed[at] ^= 1;
                // The letter case of hex digits and the end of a line have no meaning.
                let decoded = decode(decoder(), &changed, 4096);
                let harmless = !body[at].is_ascii_alphanumeric();
                assert!(decoded.is_err() || harmless, "byte {at} of {}", body.len());
            }
            for length in (0..body.len() - 2).step_by(97).chain([body.len() - 90]) {
                let cut = decode(decoder(), &body[..length], 4096);
                assert!(cut.is_err(), "the first {length} bytes");
            }
        }
    }

    #[test]
    fn refuses_malformed_frames() {
        #[rustfmt::skip]
        let table = [
            // length, body, expected
            (3, "3\r\nabc\r\n0\r\n\r\n", Ok("abc")),
            (3, "1\r\na\r\n2\r\nbc\r\n0\r\nx-amz-checksum-crc32: x\r\n\r\n", Ok("abc")),
            (0, "0\r\n\r\n", Ok("")),
            (3, "3\nabc\n0\n\n", Ok("abc")),
            (3, "3\r\nabc\r\n0\r\n", Err(Code::IncompleteBody)),
            (3, "3\r\nabc\r\n", Err(Code::IncompleteBody)),
            (3, "2\r\nab\r\n0\r\n\r\n", Err(Code::IncompleteBody)),
            (3, "", Err(Code::IncompleteBody)),
            (3, "4\r\nabcd\r\n0\r\n\r\n", Err(Code::InvalidRequest)),
            (3, "2\r\nabc\r\n0\r\n\r\n", Err(Code::InvalidRequest)),
            (3, "+3\r\nabc\r\n0\r\n\r\n", Err(Code::InvalidRequest)),
            (3, "\r\nabc\r\n0\r\n\r\n", Err(Code::InvalidRequest)),
            (3, "fffffffffffffffff\r\nabc", Err(Code::InvalidRequest)),
            (3, "3\r\nabc\r\n0\r\n\r\nmore\r\n", Err(Code::InvalidRequest)),
            (3, "3\r\nabc\r\n0\r\nx\r\n\r\n", Err(Code::MalformedTrailerError)),
        ];
        for (length, body, expected) in table {
            for piece in [1, 100] {
                let decoded = decode(Decoder::new(None, true, length), body.as_bytes(), piece);
                let decoded = decoded.map(|(data, _)| String::from_utf8(data).unwrap());
                let decoded = decoded.map_err(|error| error.code);
                assert_eq!(decoded, expected.map(str::to_string), "{body:?}");
            }
        }

        let endless = "1;".to_string() + &"x".repeat(MAX_LINE);
        assert!(decode(Decoder::new(None, true, 3), endless.as_bytes(), 100).is_err());
        let many = "0\r\n".to_string() + &"a:b\r\n".repeat(MAX_TRAILERS + 1) + "\r\n";
        assert!(decode(Decoder::new(None, true, 0), many.as_bytes(), 100).is_err());
        let unexpected = b"0\r\na:b\r\n\r\n";
        assert!(decode(Decoder::new(None, false, 0), unexpected, 100).is_err());
    }
}
