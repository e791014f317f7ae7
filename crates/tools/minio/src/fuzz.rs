//! Fuzz test for the parser of `xl.meta`, and for the reader of what it describes.

use std::path::Path;

use bytes::Bytes;
use rmpv::Value;
use testkit::fuzz::damage;
use testkit::fuzz_target;

use crate::volume::content::hash;
use crate::volume::xl_meta::{Object, Shard, parse};

const CRC32: &[u8] = b"\x08abcd";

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
fn versions(checksum: &[u8]) -> Vec<u8> {
    let list = |number: u64| Value::Array(vec![number.into()]);
    let object = map(vec![
        ("ID", vec![0_u8; 16].into()),
        ("DDir", vec![1_u8; 16].into()),
        ("EcM", 1.into()),
        ("EcN", 1.into()),
        ("EcIndex", 2.into()),
        ("EcBSize", 3.into()),
        ("PartNums", list(1)),
        ("PartSizes", list(5)),
        ("Size", 5.into()),
        ("MTime", 7_000_000.into()),
        (
            "MetaSys",
            map(vec![("x-minio-internal-crc", checksum.into())]),
        ),
        ("MetaUsr", map(vec![("ETag", "0a-1".into())])),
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
    let sum = twox_hash::XxHash64::oneshot(0, &versions) as u32;
    let blocks = [&hash(b"hel")[..], b"hel", &hash(b"lo")[..], b"lo"].concat();
    let inline = encode(&[map(vec![("null", blocks.into())])]);
    [
        b"XL2 \x01\x00\x03\x00",
        &encode(&[versions.into(), sum.into()])[..],
        &[1],
        &inline,
    ]
    .concat()
}

/// Returns the bytes of each version that passes its check.
fn contents(file: Vec<u8>, from: u64) -> Vec<Vec<u8>> {
    let place = Path::new("missing");
    let objects = parse(&Bytes::from(file), place)
        .unwrap_or_default()
        .into_iter()
        .filter_map(|version| version.object);
    let read = objects
        .filter(|object| object.check().is_ok())
        .map(|object| {
            let range = from.min(object.size)..object.size;
            let blocks: Vec<_> = object.read(range.clone()).map(Result::unwrap).collect();
            assert_eq!(blocks.concat().len() as u64, range.end - range.start);
            blocks.concat()
        });
    read.collect()
}

#[test]
fn a_version_is_read_from_any_offset() {
    for from in 0..=5 {
        assert_eq!(
            contents(file(versions(CRC32)), from),
            [&b"hello"[from as usize..]]
        );
    }
}

fn object(checksum: &[u8]) -> Object {
    let mut all = parse(&file(versions(checksum)).into(), Path::new("")).unwrap();
    all.remove(0).object.unwrap()
}

/// MinIO has written these flags.
#[test]
fn checksums_keep_their_kinds() {
    for (flags, name, is_composite) in [
        (&b"\x03"[..], "sha256", false),
        (&b"\x80\x02"[..], "crc64nvme", false),
        (&b"\xc0\x03"[..], "crc64nvme", false),
        (&b"\xc8\x01"[..], "crc32", true),
        (&b"\xc8\x05"[..], "crc32", false),
    ] {
        let (header, value) = object(&[flags, &[0; 32]].concat()).checksum.unwrap();
        assert_eq!(header, format!("x-amz-checksum-{name}"));
        assert_eq!(value.ends_with("-1"), is_composite, "{flags:?}");
    }
}

/// MinIO has written these shards of 4+2.
#[test]
fn any_four_intact_shards_are_enough() {
    let stored = [
        "2b23a858a439efb23dd04dba646bb7caf0f5aa4171a81f15dc00022d9c973f0568656c6c",
        "578997a6701e1a88994e258d7440cd39084e5693c26aaaac15090ace063aa6bd6f2c2077",
        "d3290398355f3b0dc731fde37afd6c79017167a3665280190efb39f8a819418d6f726c64",
        "e17eab20da905810b477c0e4cec3e06f365240a6d6418d830bc250eb6725b1cf21000000",
        "a13d4fbd85410709bc00534ab333de1798a11ebfff38ab36300b498987c0cf5d9f1e8cc6",
        "8e7d6dc628e8395cc29423f078e120fba6c831f4f2d8d513104e9af0fa42390433cd00c2",
    ];
    let read = |stored: [&str; 6], damaged: u8| {
        let shard = |index: u8| {
            let mut bytes = [0; 36];
            assert!(domain::id::unhex(stored[usize::from(index)], &mut bytes));
            bytes[32] ^= (damaged >> index) & 1;
            Shard {
                index,
                directory: "missing".into(),
                inline: Some(Bytes::copy_from_slice(&bytes)),
            }
        };
        let object = Object {
            parts: vec![(1, 13)],
            block_bytes: 1 << 20,
            data_shards: 4,
            parity_shards: 2,
            shards: (0..6).map(shard).collect(),
            ..object(CRC32)
        };
        object.read(0..13).next().unwrap().ok()
    };
    for damaged in 0..64_u8 {
        let expected = (damaged.count_ones() <= 2).then_some(&b"hello, world!"[..]);
        assert_eq!(read(stored, damaged).as_deref(), expected, "{damaged:06b}");
    }
    let mut swapped = stored;
    swapped.swap(0, 1);
    assert_eq!(read(swapped, 0), None);
}

/// A version that passes its check can be read to its end.
#[test]
fn damaged_versions_are_refused_or_read_whole() {
    fuzz_target!(|input: &[u8]| {
        contents(file(damage(&versions(CRC32), input)), 1);
        contents(damage(&file(versions(CRC32)), input), 0);
    });
}
