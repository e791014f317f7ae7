//! Tests of the bytes that Kafka gets, and of responses that are damaged.

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{
    ApiVersionsRequest, MetadataRequest, ProduceRequest, SaslAuthenticateRequest,
    SaslHandshakeRequest,
};
use testkit::fuzz::damage;
use testkit::fuzz_target;

use crate::kafka::messages;
use crate::kafka::peer::{KAFKA_2_1, authenticated, metadata, offered, produced};
use crate::kafka::protocol::{self, MAX_COUNT, Malformed, Request};
use crate::mock::message;

/// Decodes the body of a response, as the producer does.
fn decode<R: Request>(version: i16, body: &[u8]) -> Result<R::Response, Malformed> {
    let has_tags = R::KEY.response_header_version(version) == 1;
    let header = vec![0_u8; 4 + usize::from(has_tags)];
    protocol::decode::<R>(Bytes::from([&header[..], body].concat()), version, 0)
}

#[test]
fn keys_get_the_partitions_of_minio() {
    // The last two hashes are negative as signed numbers: 0xe40c292c and 0xbf9cf968.
    for (key, partitions, expected) in [
        ("photos/cat.jpg", 7, 5),
        ("photos/a.txt", 7, 6),
        ("a", 1000, 76),
        ("foobar", 1000, 576),
    ] {
        assert_eq!(messages::partition_of(key.as_bytes(), partitions), expected);
    }
}

#[test]
fn a_record_has_the_unescaped_key_the_body_and_no_headers() {
    let mut batch = messages::record_batch(&[&message("a/ b")], 7).unwrap();
    assert_eq!(batch.get_u64(), 0);
    assert_eq!(batch.get_u32() as usize, batch.len());
    assert_eq!(&batch.split_to(5)[..], b"\xff\xff\xff\xff\x02");
    assert_eq!(batch.get_u32(), domain::Crc32c::of(&batch).0);
    assert_eq!(batch.split_to(6)[..], [0; 6]);
    assert_eq!((batch.get_u64(), batch.get_u64()), (7, 7));
    assert_eq!(batch.split_to(14)[..], [0xff; 14]);
    assert_eq!(
        &batch[..],
        b"\0\0\0\x01\x2e\0\0\0\x16photos/a/ b\x0c{a/ b}\0"
    );
}

#[test]
fn the_records_of_a_partition_form_one_batch_without_a_sequence() {
    let mut batch = messages::record_batch(&[&message("a"); 3], 7).unwrap();
    batch.advance(8);
    assert_eq!(batch.get_u32() as usize, batch.len());
    assert_eq!(batch.slice(11..).get_u32(), 2, "the last offset");
    assert_eq!(batch[31..45], [0xff; 14]);
    assert_eq!(batch.slice(45..).get_u32(), 3, "the number of records");
}

#[test]
fn counts_beyond_the_response_are_refused() {
    let mut response = metadata(7, 0, &[]);
    let count = response.len() - 4;
    response[count..].copy_from_slice(&i32::MAX.to_be_bytes());
    assert_eq!(decode::<MetadataRequest>(7, &response), Err(Malformed));
    let response = b"\0\0\0\x01\0\x01t\xff\xff\xff\xff";
    assert_eq!(decode::<ProduceRequest>(7, response), Err(Malformed));
}

#[test]
fn an_array_has_a_limit_even_if_the_response_is_long_enough() {
    let read = |count: usize| decode::<MetadataRequest>(7, &metadata(7, 0, &vec![0; count]));
    let largest = messages::read_metadata(&read(MAX_COUNT).unwrap(), "t");
    assert_eq!(largest.unwrap().leaders.len(), MAX_COUNT);
    assert!(read(MAX_COUNT + 1).is_err());
}

#[test]
fn the_response_to_another_request_is_refused() {
    let frame = Bytes::from([&7_i32.to_be_bytes()[..], &offered(&KAFKA_2_1)].concat());
    assert!(protocol::decode::<ApiVersionsRequest>(frame.clone(), 0, 7).is_ok());
    assert!(protocol::decode::<ApiVersionsRequest>(frame, 0, 8).is_err());
}

/// The producer divides by the number of partitions, so metadata without an error must have one.
/// The library must not panic, in any version.
#[test]
fn damaged_responses_are_read_or_rejected() {
    fuzz_target!(|input: &[u8]| {
        for version in MetadataRequest::USABLE.min..=MetadataRequest::USABLE.max {
            for response in [
                damage(&metadata(version, 0, &[0, 1]), input),
                input.to_vec(),
            ] {
                if let Ok(decoded) = decode::<MetadataRequest>(version, &response)
                    && let Ok(metadata) = messages::read_metadata(&decoded, "t")
                {
                    assert!(metadata.code != messages::Code::NONE || !metadata.leaders.is_empty());
                }
            }
        }
        for version in ProduceRequest::USABLE.min..=ProduceRequest::USABLE.max {
            let response = damage(&produced(version, &[(0, 0), (1, 6)], 0), input);
            if let Ok(decoded) = decode::<ProduceRequest>(version, &response)
                && let Ok(codes) = messages::read_produce(&decoded, "t")
            {
                let partition_bytes = if version < 5 { 22 } else { 30 };
                assert!(codes.len() * partition_bytes <= response.len());
            }
        }

        let response = damage(&offered(&KAFKA_2_1), input);
        if let Ok(offer) = decode::<ApiVersionsRequest>(0, &response)
            && let Ok(version) = protocol::negotiate::<ProduceRequest>(&offer)
        {
            assert!((3..=12).contains(&version));
        }
        let response = damage(b"\0\x21\0\0\0\x01\0\x05PLAIN", input);
        if let Ok(decoded) = decode::<SaslHandshakeRequest>(1, &response) {
            assert!(decoded.mechanisms.len() * 2 <= response.len());
        }
        for version in 0..=SaslAuthenticateRequest::USABLE.max {
            let response = damage(&authenticated(version, 58, "refused", "v="), input);
            if let Ok(decoded) = decode::<SaslAuthenticateRequest>(version, &response) {
                assert!(decoded.auth_bytes.len() <= response.len());
            }
        }
    });
}
