//! Fuzz test for the parser of `xl.meta`, and for the reader of what it describes.

use std::path::Path;

use bytes::Bytes;
use rmpv::Value;
use testkit::fuzz::damage;
use testkit::fuzz_target;

use crate::volume::xl_meta::parse;

fn encode(values: &[Value]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for value in values {
        rmpv::encode::write_value(&mut bytes, value).unwrap();
    }
    bytes
}

fn map(pairs: Vec<(&str, Value)>) -> Value {
    Value::Map(
        pairs
            .into_iter()
            .map(|(key, value)| (key.into(), value))
            .collect(),
    )
}

/// Returns the list with one version, which has `hello` in blocks of three bytes.
fn versions() -> Vec<u8> {
    let list = |number: u64| Value::Array(vec![number.into()]);
    let object = map(vec![
        ("ID", vec![0_u8; 16].into()),
        ("DDir", vec![1_u8; 16].into()),
        ("EcM", 1.into()),
        ("EcBSize", 3.into()),
        ("PartNums", list(1)),
        ("PartSizes", list(5)),
        ("Size", 5.into()),
        ("MTime", 7_000_000.into()),
        (
            "MetaSys",
            map(vec![("x-minio-internal-crc", b"\x08abcd"[..].into())]),
        ),
        ("MetaUsr", map(vec![("X-Amz-Meta-A", "b".into())])),
    ]);
    let version = encode(&[map(vec![("V2Obj", object)])]);
    encode(&[
        3.into(),
        3.into(),
        1.into(),
        vec![0_u8].into(),
        version.into(),
    ])
}

/// Returns a file with the right checksum, so that damage reaches the code behind that.
fn file(versions: Vec<u8>) -> Vec<u8> {
    let hash = twox_hash::XxHash64::oneshot(0, &versions) as u32;
    let blocks = [&[9; 32][..], b"hel", &[9; 32], b"lo"].concat();
    let inline = encode(&[map(vec![("null", blocks.into())])]);
    [
        b"XL2 \x01\x00\x03\x00",
        &encode(&[versions.into(), hash.into()])[..],
        &[1],
        &inline,
    ]
    .concat()
}

/// Returns the bytes of each version that passes its check.
fn contents(file: Vec<u8>, from: u64) -> Vec<Vec<u8>> {
    let place = Path::new("missing");
    let objects = parse(&Bytes::from(file))
        .unwrap_or_default()
        .into_iter()
        .filter_map(|version| version.object);
    let read = objects
        .filter(|object| object.check(place).is_ok())
        .map(|object| {
            let range = from.min(object.size)..object.size;
            let blocks: Vec<_> = object
                .read(place.into(), range.clone())
                .map(Result::unwrap)
                .collect();
            assert_eq!(blocks.concat().len() as u64, range.end - range.start);
            blocks.concat()
        });
    read.collect()
}

#[test]
fn a_version_is_read_from_any_offset() {
    for from in 0..=5 {
        assert_eq!(
            contents(file(versions()), from),
            [&b"hello"[from as usize..]]
        );
    }
}

/// A version that passes its check can be read to its end.
#[test]
fn damaged_versions_are_refused_or_read_whole() {
    fuzz_target!(|input: &[u8]| {
        contents(file(damage(&versions(), input)), 1);
        contents(damage(&file(versions()), input), 0);
    });
}
