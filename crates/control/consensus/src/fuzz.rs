//! Fuzz targets for files and for messages of other members.

use raft_log::codeq::{Decode, Encode};
use testkit::fuzz::damage;
use testkit::fuzz_target;

use crate::log::frame::{Operation, encode, scan};
use crate::migration::old_log::Payload;
use crate::record::{EntryId, Kind, StoredVote};
use crate::snapshot::{Reader, SnapshotError, Summary};

/// Reading a damaged log returns an error or a prefix of what was written.
#[test]
fn log_frames() {
    let at = |index| EntryId { term: 1, index };
    let vote = StoredVote {
        term: 1,
        granted: true,
        node: 1,
    };

    let written = [
        Operation::Vote(vote),
        Operation::Append(vec![
            (at(1), Kind::Commands, bytes::Bytes::from_static(b"one")),
            (at(2), Kind::Blank, bytes::Bytes::new()),
        ]),
        Operation::TruncateAfter(Some(at(1))),
        Operation::Purge(at(1), Some(vote)),
    ];
    let mut file = Vec::new();
    for (operation, number) in written.iter().zip(7..) {
        let operation = std::slice::from_ref(operation);
        encode(operation, number, 5, &mut file).expect("it is short");
    }
    fuzz_target!(|input: &[u8]| {
        if let Ok(found) = scan(&damage(&file, input), 7, 5) {
            let frames = found.frames.into_iter();
            let operations: Vec<_> = frames.flat_map(|(operations, _)| operations).collect();
            assert!(written.starts_with(&operations), "{operations:?}");
        }
        if let Ok(found) = scan(input, 7, 5) {
            assert!(found.frames.is_empty(), "noise has no frame");
        }
    });
}

/// If the head of an entry is damaged, reading fails before the body is used. If only the body is
/// damaged, the entry keeps its length.
#[test]
fn log_entries() {
    let mut written = Vec::new();
    let body = bytes::Bytes::from_static(b"a batch of commands");
    Payload {
        kind: Kind::Commands,
        body: body.clone(),
    }
    .encode(&mut written)
    .expect("memory takes all");
    fuzz_target!(|input: &[u8]| {
        if let Ok(found) = Payload::decode(damage(&written, input).as_slice()) {
            assert_eq!((found.kind, found.body.len()), (Kind::Commands, body.len()));
        }
        drop(Payload::decode(input).map(|found| assert!(found.body.len() <= input.len())));
    });
}

/// Damaged snapshots and random bytes are refused.
#[test]
fn snapshots() {
    let written = crate::snapshot::sample();
    let read = |bytes: &[u8]| -> Result<Summary, SnapshotError> {
        let mut reader = Reader::new();
        for piece in bytes.chunks(100) {
            reader.push(piece, &mut |block| {
                assert!(
                    block.rows().count() > 0,
                    "a frame without rows was never written"
                );
                Ok(())
            })?;
        }
        reader.finish()
    };

    read(&written).expect("whole");
    fuzz_target!(|input: &[u8]| {
        let hurt = damage(&written, input);
        assert_eq!(
            read(&hurt).is_ok(),
            hurt == written,
            "{} bytes of {}",
            hurt.len(),
            written.len()
        );
        assert!(read(input).is_err());
        // A valid start with random bytes where the next frame should be.
        assert!(read(&[&written[..12], input].concat()).is_err());
    });
}

/// After any damage, the change log is truncated to a prefix of whole lines, and has no entry that
/// the tables lack.
#[test]
fn change_logs() {
    let line = |seq: u64| format!("{{\"seq\":{seq},\"term\":1,\"ts\":\"\"}}\n");
    let written: String = (1..9).map(line).collect();
    fuzz_target!(|input: &[u8]| {
        for bytes in [damage(written.as_bytes(), input), input.to_vec()] {
            for applied in [0, 4, 8] {
                let (kept, last) = crate::tables::change_log::cut(&bytes, applied);
                assert!(bytes.starts_with(&kept) && last <= applied);
                assert!(kept.is_empty() || kept.ends_with(b"\n"));
            }
        }
    });
}
