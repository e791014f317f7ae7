//! Sends bodies through the compressor and the decoder, without a cluster.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use domain::codec;
use domain::compression::{Codec, Compressed, CompressedLength, Encoding, EncodingRow};
use domain::encryption::{Cipher, Envelope, Parent};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use proptest::prelude::*;
use testkit::entropy::random_bytes;

use super::frames::{self, FRAME_BYTES, HEADER_BYTES, Header};
use super::{
    BodyForm, Cuts, FrameMemory, JUDGED_BYTES, Payload, PayloadStream, Probed, compress_again,
    compressed_share, probe, read,
};
use crate::error::{BodyError, FrameError, ObjectError};
use crate::incoming::{Frames, Incoming};
use crate::memory::Memory;

const BUDGET: usize = 64 << 20;

/// The shortest body that is judged by more than its first frame.
const LONG: usize = (4 << 20) + 1;

fn text(length: usize) -> Vec<u8> {
    let lines = (0_u64..).map(|nth| format!("GET /photos/{}.jpg 200 from the cache\n", nth * nth));
    lines.flat_map(String::into_bytes).take(length).collect()
}

fn noise(length: usize) -> Vec<u8> {
    random_bytes(&mut 7, length)
}

/// Returns random bytes with this many different values. With 64, they shrink by a quarter, like
/// the weights of a model.
fn letters(values: u8, length: usize) -> Vec<u8> {
    noise(length).iter().map(|byte| byte % values).collect()
}

fn runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().build().unwrap()
}

fn pieces<E>(bytes: &[u8], length: usize) -> Vec<Result<Bytes, E>> {
    bytes
        .chunks(length)
        .map(|piece| Ok(Bytes::copy_from_slice(piece)))
        .collect()
}

fn incoming(body: Frames<'_>) -> Incoming<'_> {
    Incoming::new(body, Duration::from_secs(30), Memory::new(BUDGET))
}

/// An object in memory, which is written and read in pieces of one length.
#[derive(Default)]
struct Object {
    piece_bytes: usize,
    bodies: Vec<BodyForm>,
    payload: Vec<u8>,
    read_bytes: AtomicU64,
}

impl Object {
    async fn of(parts: &[Vec<u8>], piece_bytes: usize) -> Self {
        let mut object = Self {
            piece_bytes,
            ..Self::default()
        };
        for part in parts {
            let mut body = stream::iter(pieces::<BodyError>(part, piece_bytes));
            object.add(&mut body, part.len() as u64).await.unwrap();
        }
        object
    }

    async fn add(&mut self, body: Frames<'_>, length: u64) -> Result<(), ObjectError> {
        let memory = FrameMemory::new(BUDGET);
        let (stored, longest) = match probe(incoming(body), length, Cuts::Anywhere, &memory).await?
        {
            Probed::Unchanged(bytes) => (bytes, None),
            Probed::Compressed(frames, longest) => (frames, Some(longest.0)),
        };
        let stored: Vec<u8> = stored.try_collect::<Vec<Bytes>>().await?.concat();
        assert!(stored.len() as u64 <= longest.unwrap_or(length));
        self.bodies.push(match longest {
            None => BodyForm::Unchanged(length),
            Some(_) => BodyForm::Compressed(Compressed {
                codec: Codec::ZstdFrames,
                original_bytes: length,
                length: CompressedLength(stored.len() as u64),
            }),
        });
        self.payload.extend(stored);
        Ok(())
    }

    async fn get(&self, range: Range<usize>) -> Result<Vec<u8>, ObjectError> {
        let range = range.start as u64..range.end as u64;
        let decoded = read(self, self.bodies.clone(), 0, range).await?;
        Ok(decoded.try_collect::<Vec<Bytes>>().await?.concat())
    }
}

impl Payload for Object {
    fn open(&self, range: Range<u64>) -> BoxFuture<'_, Result<PayloadStream, ObjectError>> {
        self.read_bytes
            .fetch_add(range.end - range.start, Ordering::Relaxed);
        let bytes = &self.payload[range.start as usize..range.end as usize];
        let bytes: PayloadStream = stream::iter(pieces(bytes, self.piece_bytes)).boxed();
        Box::pin(std::future::ready(Ok(bytes)))
    }
}

#[test]
fn the_beginning_of_a_body_predicts_its_stored_length() {
    #[rustfmt::skip]
    let cases = [
        ("text",                         text(300_000),                             true),
        ("noise",                        noise(300_000),                            false),
        ("too small a saving",           letters(64, 300_000),                      false),
        ("long text after a picture",    [noise(FRAME_BYTES), text(LONG)].concat(), true),
    ];
    for (case, body, shrinks) in cases {
        let share = compressed_share(&body[..body.len().min(JUDGED_BYTES)], body.len() as u64);
        let object = runtime().block_on(Object::of(std::slice::from_ref(&body), 1 << 16));
        let stored_share = object.payload.len() as f64 / body.len() as f64;
        assert_eq!(
            (share < 1.0, stored_share < 1.0),
            (shrinks, shrinks),
            "{case}"
        );
        assert!(
            (share - stored_share).abs() < 0.1,
            "{case}: {share}, not {stored_share}"
        );
    }
}

/// Returns text, noise, or text whose later frames are noise. Most lengths are near a frame's end.
fn any_part() -> impl Strategy<Value = Vec<u8>> {
    let lengths = vec![
        4097,
        FRAME_BYTES - 1,
        FRAME_BYTES,
        FRAME_BYTES + 1,
        3 * FRAME_BYTES,
        300_000,
    ];
    (0..3_u8, proptest::sample::select(lengths)).prop_map(|(kind, length)| match kind {
        0 => text(length),
        1 => noise(length),
        _ => [text(length), noise(length)].concat(),
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn any_range_of_mixed_parts_is_read(
        parts in proptest::collection::vec(any_part(), 1..4),
        piece_bytes in prop_oneof![100..5000_usize, 5000..400_000_usize],
        places in proptest::collection::vec(any::<usize>(), 3),
    ) {
        let runtime = runtime();
        let object = runtime.block_on(Object::of(&parts, piece_bytes));
        let all = parts.concat();
        let mut ends = vec![0, FRAME_BYTES.min(all.len()), parts[0].len(), all.len()];
        ends.extend(places.iter().map(|place| place % all.len()));
        for &start in &ends {
            for &end in ends.iter().filter(|end| **end >= start) {
                let found = runtime.block_on(object.get(start..end)).unwrap();
                prop_assert!(found == all[start..end], "{}..{} of {:?}", start, end, object.bodies);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_content_alone_decides_what_is_stored() {
    #[rustfmt::skip]
    let cases = [
        // case                    body                                           is compressed
        ("text",                   text(2 << 20),                                 true),
        ("noise",                  noise(300_000),                                false),
        ("a header, then noise",   [text(5000), noise(300_000)].concat(),         false),
        ("text, then noise",       [text(100_000), noise(300_000)].concat(),      true),
        ("saves a quarter",        letters(64, 300_000),                          false),
        ("saves a half",           letters(16, 300_000),                          true),
        ("long noise",             noise(LONG),                                   false),
        ("long, saves a quarter",  letters(64, LONG),                             false),
        ("a picture, then logs",   [noise(150 << 10), text(LONG)].concat(),       true),
        ("a header, then weights", [text(100_000), letters(64, LONG)].concat(),   false),
        ("equal frames of noise",  noise(FRAME_BYTES).repeat(33),                 false),
    ];
    for (case, body, is_compressed) in cases {
        let parts = [body];
        let object = Object::of(&parts, 999).await;
        assert_eq!(object.payload != parts[0], is_compressed, "{case}");
        assert!(
            object.payload == Object::of(&parts, 1 << 20).await.payload,
            "{case}"
        );
        assert!(
            object.get(0..parts[0].len()).await.unwrap() == parts[0],
            "{case}"
        );
    }
}

/// Returns the stored bytes of a compressed body, as an upload cuts them into chunks of 4 MiB.
async fn chunks_of(original: &[u8], cuts: Cuts) -> Vec<Bytes> {
    let mut body = stream::iter(pieces::<BodyError>(original, 300_000));
    let length = original.len() as u64;
    let probed = probe(incoming(&mut body), length, cuts, &FrameMemory::new(BUDGET)).await;
    let Ok(Probed::Compressed(mut frames, _)) = probed else {
        panic!("the body was not compressed");
    };

    let mut stored = incoming(&mut frames);
    stored.obeys_marks = true;
    let memory = Memory::new(BUDGET);
    let mut chunks = Vec::new();
    loop {
        let mut reservation = memory.upload(4 << 20, None).await;
        match stored.next_chunk(&mut reservation).await.unwrap() {
            Some(chunk) => chunks.push(chunk),
            None => return chunks,
        }
    }
}

#[tokio::test]
async fn a_change_in_place_alters_only_its_section_and_the_table() {
    // Each of the three sections shrinks to less than one chunk.
    let old = letters(2, 1 << 20).repeat(17);
    let mut new = old.clone();
    new[1000..2000].copy_from_slice(&noise(1000));
    let whole = chunks_of(&new, Cuts::Anywhere).await.concat();

    // (cuts, number of chunks, the chunks that differ)
    for (cuts, count, changed) in [
        (Cuts::Sections, 3, [0, 2]),
        (Cuts::SectionsAndTable, 4, [0, 3]),
    ] {
        let before = BTreeSet::from_iter(chunks_of(&old, cuts).await);
        let after = chunks_of(&new, cuts).await;
        assert_eq!(after.len(), count, "{cuts:?}");
        let found = (0..count).filter(|nth| !before.contains(&after[*nth]));
        assert_eq!(found.collect::<Vec<_>>(), changed, "{cuts:?}");
        assert!(after.concat() == whole, "{cuts:?}");
    }
}

#[tokio::test]
async fn sections_that_shrink_to_almost_nothing_share_a_chunk() {
    let chunks = chunks_of(&vec![0; 17 << 20], Cuts::SectionsAndTable).await;
    assert_eq!(chunks.len(), 1);
}

#[tokio::test]
async fn compressing_again_gives_the_bytes_of_the_upload() {
    let original = [noise(150 << 10), text(LONG), letters(64, 300_000)].concat();
    let mut body = stream::iter(pieces::<BodyError>(&original, 70_000));
    let memory = FrameMemory::new(BUDGET);
    let again = compress_again(incoming(&mut body), original.len() as u64, &memory).await;
    let again: Vec<Bytes> = again.unwrap().try_collect().await.unwrap();
    assert!(again.concat() == chunks_of(&original, Cuts::Sections).await.concat());
}

/// Earlier releases have stored such frames, and healing must reproduce them.
#[test]
fn a_later_frame_is_compressed_even_if_it_saves_only_a_quarter() {
    let original = letters(64, FRAME_BYTES);
    assert!(frames::compress_first(&original).is_none());
    assert!(frames::encode(1, &original).len() < FRAME_BYTES / 5 * 4);
}

#[tokio::test]
async fn the_first_frame_decides_while_samples_have_no_memory() {
    // The smallest budget has memory for one sample.
    let memory = FrameMemory::new(0);
    let archive = [noise(150 << 10), text(LONG)].concat();
    let length = archive.len() as u64;
    let mut bodies = [(); 3].map(|()| stream::iter(pieces::<BodyError>(&archive, 1 << 20)));
    let [first, second, third] = &mut bodies;

    let first = probe(incoming(first), length, Cuts::Anywhere, &memory).await;
    assert!(matches!(first, Ok(Probed::Compressed(..))));
    let second = probe(incoming(second), length, Cuts::Anywhere, &memory).await;
    assert!(matches!(second, Ok(Probed::Unchanged(_))));
    drop(first);
    let third = probe(incoming(third), length, Cuts::Anywhere, &memory).await;
    assert!(matches!(third, Ok(Probed::Compressed(..))));
}

#[tokio::test]
async fn a_short_range_reads_one_frame_and_two_offsets() {
    let body = text(10 * FRAME_BYTES);
    let frame = frames::encode(5, &body[5 * FRAME_BYTES..6 * FRAME_BYTES]);
    let object = Object::of(&[body], 1 << 20).await;
    object
        .get(5 * FRAME_BYTES + 1..5 * FRAME_BYTES + 4097)
        .await
        .unwrap();
    assert_eq!(object.read_bytes.into_inner(), frame.len() as u64 + 16);
}

#[tokio::test]
async fn a_wrong_length_or_a_late_error_fails_the_upload() {
    for length in [10_000, 300_000, LONG + 1] {
        let found = length as u64;
        let short = ObjectError::BodyLength {
            found,
            said: found + 1,
        };
        let long = ObjectError::BodyBroken("more bytes arrived than were announced".into());
        let late = BodyError::Broken("wrong signature".into());
        for (said, last, expected) in [
            (found + 1, None, short),
            (found - 1, None, long),
            (found, Some(Err(late.clone())), late.into()),
        ] {
            let mut body = pieces::<BodyError>(&text(length), 7000);
            body.extend(last);
            let outcome = Object::default().add(&mut stream::iter(body), said).await;
            assert_eq!(outcome, Err(expected));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_speed_of_a_client_counts_in_original_bytes() {
    for (bytes_per_s, is_fast_enough) in [(2000, true), (500, false)] {
        let slow = stream::iter(pieces::<BodyError>(&vec![0; 300_000], bytes_per_s));
        let slow = slow.then(|piece| async move {
            // waits: the clock is paused; the client sends one piece in each second.
            tokio::time::sleep(Duration::from_secs(1)).await;
            piece
        });
        match Object::default().add(&mut slow.boxed(), 300_000).await {
            Err(ObjectError::TooSlow(_)) => assert!(!is_fast_enough),
            outcome => assert!(is_fast_enough && outcome.is_ok(), "{outcome:?}"),
        }
    }
}

#[tokio::test]
async fn uploads_beyond_the_memory_limit_are_stored_unchanged() {
    let memory = FrameMemory::new(0);
    let zeros = pieces::<BodyError>(&vec![0; FRAME_BYTES], FRAME_BYTES);
    let mut bodies: Vec<_> = (0..65).map(|_| stream::iter(zeros.clone())).collect();
    let mut running = Vec::new();
    for body in &mut bodies {
        running.push(
            probe(incoming(body), 1 << 20, Cuts::Anywhere, &memory)
                .await
                .unwrap(),
        );
    }
    let unchanged = running
        .iter()
        .position(|upload| matches!(upload, Probed::Unchanged(_)));
    assert_eq!(unchanged, Some(64));
}

#[test]
fn damaged_frames_have_clear_errors() {
    let frame = frames::encode(3, &text(50_000));
    #[rustfmt::skip]
    let cases = [
        // case                        number  original bytes  error
        ("longer than its original",   3,      100,            FrameError::Length(3)),
        ("expands too far",            3,      49_999,         FrameError::Content(3)),
        ("expands too little",         3,      50_001,         FrameError::Content(3)),
        ("in another frame's place",   4,      50_000,         FrameError::Checksum(4)),
    ];
    for (case, number, original_bytes, expected) in cases {
        let header = Header::parse(&frame[..HEADER_BYTES], number, original_bytes);
        let decoded = header.and_then(|header| header.decode(frame.slice(HEADER_BYTES..)));
        assert_eq!(decoded.err(), Some(expected), "{case}");
    }
}

#[test]
fn rows_of_encrypted_bodies_keep_their_bytes() {
    let envelope = Envelope {
        cipher: Cipher::AesGcmPackets,
        parent: Parent::Client { check: [1; 32] },
        salt: [2; 32],
        plain_bytes: 300,
    };
    let released = codec::encode(&envelope);
    let encoding = Encoding::from(codec::decode::<EncodingRow>(&released).unwrap());
    assert_eq!(encoding.envelope, Some(envelope));
    assert_eq!(codec::encode(&encoding.into_row().unwrap()), released);
}

mod fuzz {
    use testkit::fuzz_target;

    use super::*;

    /// A damaged body gives an error or the right bytes, and no read leaves the body.
    #[test]
    fn damaged_bodies_give_no_wrong_bytes() {
        // The frames are short, so that the damage often hits a header or the table.
        let original = [text(1024).repeat(2 * FRAME_BYTES / 1024), noise(50)].concat();
        let payload = runtime()
            .block_on(Object::of(std::slice::from_ref(&original), 1 << 20))
            .payload;
        fuzz_target!(|input: &[u8]| {
            let [from, to, piece, edits @ ..] = input else {
                return;
            };
            let damaged = testkit::fuzz::damage(&payload, edits);
            let object = Object {
                piece_bytes: usize::from(*piece) + 1,
                bodies: vec![BodyForm::Compressed(Compressed {
                    codec: Codec::ZstdFrames,
                    original_bytes: original.len() as u64,
                    length: CompressedLength(damaged.len() as u64),
                })],
                payload: damaged,
                read_bytes: AtomicU64::new(0),
            };
            let place = |byte: u8| (usize::from(byte) * 1200).min(original.len());
            let range = place(*from.min(to))..place(*from.max(to));
            match runtime().block_on(object.get(range.clone())) {
                Ok(found) => assert!(found == original[range], "wrong bytes"),
                Err(ObjectError::Undecodable(_)) => assert!(object.payload != payload),
                Err(other) => panic!("{other}"),
            }
        });
    }
}
