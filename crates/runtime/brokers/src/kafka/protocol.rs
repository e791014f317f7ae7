//! Chooses the version of each request, and turns requests and responses into frames and back.
//!
//! The crate `kafka-protocol` knows the format of each version.

use std::fmt::Display;
use std::ops::Range;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, MetadataResponse,
    ProduceRequest, ProduceResponse, RequestHeader, ResponseHeader, SaslAuthenticateRequest,
    SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::buf::ByteBuf;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, StrBytes, VersionRange};

/// Maximum number of elements of an array in a response, and of bytes in a string. It allows for
/// 100,000 partitions.
pub(super) const MAX_COUNT: usize = 1 << 17;

/// The bytes are not what the protocol allows at this place.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Malformed;

/// A request that the producer sends. The library's own trait for this needs its feature `broker`.
pub(super) trait Request: Encodable + HeaderVersion {
    const KEY: ApiKey;
    /// The versions that the producer can use.
    const USABLE: VersionRange;
    type Response: Decodable + HeaderVersion;
}

impl Request for ApiVersionsRequest {
    const KEY: ApiKey = ApiKey::ApiVersions;
    // This request precedes the negotiation, and every broker knows its first version.
    const USABLE: VersionRange = VersionRange { min: 0, max: 0 };
    type Response = ApiVersionsResponse;
}

impl Request for MetadataRequest {
    const KEY: ApiKey = ApiKey::Metadata;
    // Before version 4, a client cannot keep the broker from creating the topic.
    const USABLE: VersionRange = VersionRange { min: 4, max: 12 };
    type Response = MetadataResponse;
}

impl Request for ProduceRequest {
    const KEY: ApiKey = ApiKey::Produce;
    // Version 3 has introduced record batches, and version 13 replaces a topic's name with an id.
    const USABLE: VersionRange = VersionRange { min: 3, max: 12 };
    type Response = ProduceResponse;
}

impl Request for SaslHandshakeRequest {
    const KEY: ApiKey = ApiKey::SaslHandshake;
    // After version 0, the messages of the mechanism would follow without Kafka's headers.
    const USABLE: VersionRange = VersionRange { min: 1, max: 1 };
    type Response = SaslHandshakeResponse;
}

impl Request for SaslAuthenticateRequest {
    const KEY: ApiKey = ApiKey::SaslAuthenticate;
    const USABLE: VersionRange = VersionRange { min: 0, max: 2 };
    type Response = SaslAuthenticateResponse;
}

/// Returns the highest version of a request that both sides know.
pub(super) fn negotiate<R: Request>(offer: &ApiVersionsResponse) -> Result<i16, String> {
    let name = R::KEY;
    let mut apis = offer.api_keys.iter();
    let Some(api) = apis.find(|api| api.api_key == name as i16) else {
        return Err(format!(
            "the broker does not offer Kafka's request {name:?} on this port"
        ));
    };

    let min = api.min_version;
    let max = api.max_version;
    let common = R::USABLE.intersect(&VersionRange { min, max });
    if common.is_empty() {
        return Err(format!(
            "the broker and kvfs have no common version of Kafka's request {name:?}: the broker \
             offers {min} to {max}, and kvfs knows {} to {}",
            R::USABLE.min,
            R::USABLE.max
        ));
    }
    Ok(common.max)
}

/// Returns a request with its length and its header.
pub(super) fn encode<R: Request>(
    request: &R,
    version: i16,
    correlation: i32,
) -> Result<Vec<u8>, String> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY as i16)
        .with_request_api_version(version)
        .with_correlation_id(correlation)
        .with_client_id(Some(StrBytes::from_static_str("kvfs")));
    let mut frame = vec![0; 4];
    let header_version = R::header_version(version);
    header
        .encode(&mut frame, header_version)
        .map_err(not_encoded)?;
    request.encode(&mut frame, version).map_err(not_encoded)?;

    let length = (frame.len() - 4) as u32;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame)
}

/// Reads the response to a request from a frame without its length.
pub(super) fn decode<R: Request>(
    frame: Bytes,
    version: i16,
    correlation: i32,
) -> Result<R::Response, Malformed> {
    let mut frame = Window(frame);
    let header_version = <R::Response as HeaderVersion>::header_version(version);
    let header = ResponseHeader::decode(&mut frame, header_version).map_err(|_| Malformed)?;
    if header.correlation_id != correlation {
        return Err(Malformed);
    }
    <R::Response as Decodable>::decode(&mut frame, version).map_err(|_| Malformed)
}

pub(super) fn not_encoded(error: impl Display) -> String {
    format!("the request does not fit Kafka's protocol: {error}")
}

pub(super) fn not_kafka(_: Malformed) -> String {
    "the response is not in Kafka's protocol; check the port, and whether it expects TLS".to_owned()
}

/// A frame that shows only its next [`MAX_COUNT`] bytes at a time.
///
/// The library reserves memory for a whole array if at least one byte remains for each element. An
/// element can take 100 bytes, so one wrong count in a frame of 8 MiB would reserve 800 MiB.
struct Window(Bytes);

impl Buf for Window {
    fn remaining(&self) -> usize {
        self.0.len().min(MAX_COUNT)
    }

    fn chunk(&self) -> &[u8] {
        &self.0[..self.remaining()]
    }

    fn advance(&mut self, count: usize) {
        self.0.advance(count);
    }
}

impl ByteBuf for Window {
    fn peek_bytes(&mut self, range: Range<usize>) -> Bytes {
        self.0.slice(range)
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        self.0.split_to(size)
    }
}
