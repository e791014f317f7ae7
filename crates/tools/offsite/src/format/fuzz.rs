//! Fuzz tests for the files of a target.

use testkit::fuzz::spell;
use testkit::fuzz_target;

use super::*;

fn cipher() -> Cipher {
    Cipher::new(&[7; 32], "packs/one")
}

fn read_index(pack: &[u8]) -> Option<Vec<Chunk>> {
    let offset = index_offset(pack.len() as u64, pack)?;
    cipher().open_index(offset, &pack[offset as usize..])
}

/// Random inputs would all fail at the authentication tag, so each input is also tried after
/// encryption with the right key.
#[test]
fn backup_files_are_read_or_refused() {
    fuzz_target!(|input: &[u8]| {
        assert!(read_index(input).is_none() && cipher().salvage(input).is_empty());
        damaged_pack(input);
        sealed_index(input);
        sealed_document(input);
    });
}

/// Any change of a pack is noticed, and no reader returns a chunk that was not written.
fn damaged_pack(input: &[u8]) {
    let [low, high, change, contents @ ..] = input else {
        return;
    };
    let mut writer = PackWriter::new(cipher(), &[]);
    for content in contents.split(|byte| *byte < 8) {
        writer.push(ChunkId::of(content), content);
    }
    let (pack, chunks) = writer.finish();
    assert_eq!(read_index(&pack).as_ref(), Some(&chunks));
    assert_eq!(cipher().salvage(&pack), chunks);

    let mut pack = pack.to_vec();
    let at = usize::from(u16::from_le_bytes([*low, *high])) % pack.len();
    match change {
        0..64 => pack.truncate(at),
        64..128 => pack.insert(at, *change),
        _ => pack[at] ^= change - 127,
    }
    let salvaged = cipher().salvage(&pack);
    assert!(chunks.starts_with(&salvaged));
    assert!(read_index(&pack).is_none_or(|index| index == chunks && salvaged != chunks));
}

/// An accepted index describes exactly the bytes before it.
fn sealed_index(input: &[u8]) {
    let [offset, index @ ..] = input else { return };
    let mut pack = Gathered::new(0);
    pack.pad((*offset).into());
    cipher().append(INDEX_AAD, index, &mut pack);
    pack.push(&u32::from(*offset).to_le_bytes());
    if let Some(chunks) = read_index(&pack.finish()) {
        let bytes: u32 = chunks.iter().map(|chunk| chunk.length + 20).sum();
        assert_eq!((bytes, chunks.len() * 36), ((*offset).into(), index.len()));
    }
}

fn sealed_document(input: &[u8]) {
    let point = serde_json::to_string(&Point::default()).unwrap();
    let (before, after) = point.split_once("\"base\":null").unwrap();
    let name = FileName {
        number: 1,
        random: 2,
    }
    .to_string();
    let json = spell(input, &[before, "\"base\":", "\"", &name, "null", after]);
    let mut file = Gathered::new(0);
    cipher().append(DOCUMENT_AAD, &json, &mut file);
    let file = file.finish();
    assert!(cipher().open_document::<CheckRecord>(&file[1..]).is_none());
    if let Some(base) = cipher()
        .open_document(&file)
        .and_then(|point: Point| point.base)
    {
        assert_eq!(FileName::of_path(&base.path(POINTS_FOLDER)), Some(base));
    }

    let list = [&domain::Crc32c::of(input).0.to_le_bytes(), input].concat();
    let point = Point {
        metadata_backup_hex: domain::id::hex(&list),
        ..Point::default()
    };
    assert!(
        point
            .backup()
            .is_none_or(|backup| backup.chunks.len() < input.len())
    );
}
