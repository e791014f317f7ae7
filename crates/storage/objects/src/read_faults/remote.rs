//! Tests of reads and fetches of a remote body, whose bytes are still at the source of a move.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use api::ErrorCode;
use api::moving::{SourceBytes, Sources, Verifier};
use api::reads::FoundContent;
use async_trait::async_trait;
use bytes::Bytes;
use domain::change::moving::{MoveChange, MoveStep};
use domain::change::{Change, WrittenUnits};
use domain::moving::{Loss, RemoteBody, SourceError, SourceVersion};
use domain::{BucketName, ChunkId};
use futures_util::{StreamExt, TryStreamExt, stream};
use platform::sync::Mutex;

use super::Stored;
use crate::ObjectError;

const SIZE: usize = 1000;

/// How the source responds to one request.
#[derive(Clone)]
enum Response {
    Whole,
    /// Sends this number of bytes, and then fails.
    FailsAfter(usize),
    /// Sends this number of bytes, and then ends without an error.
    EndsAfter(usize),
    /// Sends this number of wrong bytes, and then ends without an error.
    Damages(usize),
    /// Sends one byte more than was asked for.
    TooLong,
    Hangs,
    Fails(SourceError),
}

/// A source that gives the scripted responses in order.
struct ScriptedSource {
    bytes: Bytes,
    script: Mutex<VecDeque<Response>>,
}

struct ScriptedBytes {
    frames: VecDeque<Result<Bytes, SourceError>>,
    /// The right bytes, if the download is of the whole original.
    whole: Option<Bytes>,
}

struct Comparison {
    expected: Bytes,
    found: Vec<u8>,
}

#[async_trait]
impl Sources for ScriptedSource {
    async fn read(
        &self,
        _: &RemoteBody,
        range: Range<u64>,
    ) -> Result<Box<dyn SourceBytes>, SourceError> {
        let bytes = self.bytes.slice(range.start as usize..range.end as usize);
        let whole = (bytes.len() == SIZE).then(|| bytes.clone());
        let response = self.script.lock().pop_front();
        let frames = match response.expect("a request too many") {
            Response::Whole => vec![Ok(Bytes::new()), Ok(bytes)],
            Response::FailsAfter(count) => vec![Ok(bytes.slice(..count)), Err(unreachable())],
            Response::EndsAfter(count) => vec![Ok(bytes.slice(..count))],
            Response::Damages(count) => {
                let wrong = Bytes::from_iter(bytes[..count].iter().map(|byte| !byte));
                vec![Ok(wrong)]
            }
            Response::TooLong => vec![Ok(bytes), Ok(Bytes::from_static(b"x"))],
            Response::Hangs => std::future::pending().await,
            Response::Fails(error) => return Err(error),
        };
        let frames = frames.into();
        Ok(Box::new(ScriptedBytes { frames, whole }))
    }

    async fn check(&self, body: &RemoteBody) -> Result<(), SourceError> {
        self.read(body, 0..1).await.map(drop)
    }
}

#[async_trait]
impl SourceBytes for ScriptedBytes {
    async fn next(&mut self) -> Result<Option<Bytes>, SourceError> {
        self.frames.pop_front().transpose()
    }

    fn verifier(&self) -> Option<Box<dyn Verifier>> {
        Some(Box::new(Comparison {
            expected: self.whole.clone()?,
            found: Vec::new(),
        }))
    }
}

#[async_trait]
impl Verifier for Comparison {
    async fn add(&mut self, frame: &Bytes) {
        self.found.extend_from_slice(frame);
    }

    async fn confirms(self: Box<Self>) -> bool {
        self.expected == self.found
    }
}

fn unreachable() -> SourceError {
    SourceError::Unreachable("minio.internal refuses connections".into())
}

/// Returns an object whose first lookup finds a remote body. With `is_fetched`, later lookups find
/// its chunks.
async fn remote_object(script: &[Response], is_fetched: bool) -> (Stored, RemoteBody) {
    let stored = Stored::new(&[SIZE]).await;
    let mut found = stored.meta.found.lock().clone().expect("the object exists");
    let remote = RemoteBody {
        id: found.row.body,
        source: "minio".into(),
        bucket: BucketName::parse("b").expect("a bucket"),
        version: SourceVersion {
            key: "k".into(),
            id: None,
            etag: "etag".into(),
            size: SIZE as u64,
            modified_ms: 0,
            is_marker: false,
        },
        has_parts: false,
        envelope: None,
        loss: None,
    };

    let fetched = FoundContent {
        extents: 1,
        first: found.first.clone(),
        ..FoundContent::default()
    };
    let unfetched = FoundContent {
        remote: Some(Box::new(remote.clone())),
        ..FoundContent::default()
    };
    found.set_content(unfetched.clone());
    *stored.meta.found.lock() = Some(found);
    *stored.meta.content.lock() = Some(if is_fetched { fetched } else { unfetched });
    stored.objects.set_sources(Arc::new(ScriptedSource {
        bytes: stored.bytes.clone(),
        script: Mutex::new(script.iter().cloned().collect()),
    }));
    (stored, remote)
}

async fn read(stored: &Stored, range: Range<u64>) -> Result<Vec<u8>, ObjectError> {
    let body = stored.open().await.read(range).await?;
    Ok(body.try_collect::<Vec<Bytes>>().await?.concat())
}

fn steps(stored: &Stored) -> Vec<MoveStep> {
    let changes = stored.meta.changes.lock().clone();
    let step = |change: Change| match change {
        Change::Move(MoveChange { step, .. }) => Some(step),
        _ => None,
    };
    changes.into_iter().filter_map(step).collect()
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_read_continues_at_its_offset() {
    use Response::{EndsAfter, Fails, FailsAfter, Hangs, TooLong, Whole};

    let freed = Fails(SourceError::Lost(Loss::Missing));
    let cases = [
        ("no fault", vec![Whole], false),
        ("errors", vec![FailsAfter(7), FailsAfter(9), Whole], false),
        ("an early end", vec![EndsAfter(7), Whole], false),
        ("a long response", vec![TooLong, Whole], false),
        ("no response", vec![Hangs, Whole], false),
        ("fetched during the read", vec![FailsAfter(7)], true),
        ("freed before the read", vec![freed], true),
    ];
    for (case, script, is_fetched) in cases {
        let (stored, _) = remote_object(&script, is_fetched).await;
        let bytes = read(&stored, 100..900).await;
        assert!(bytes == Ok(stored.bytes[100..900].to_vec()), "{case}");
        assert!(steps(&stored).is_empty(), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_whole_read_is_verified_across_its_interruptions() {
    use Response::{Damages, FailsAfter, Whole};

    #[rustfmt::skip]
    let cases = [
        // script                     fetched  succeeds
        (vec![Whole],                 false,   true),
        (vec![FailsAfter(7), Whole],  false,   true),
        (vec![FailsAfter(7)],         true,    true),
        (vec![Damages(SIZE)],         false,   false),
        (vec![Damages(7), Whole],     false,   false),
        (vec![Damages(7)],            true,    false),
    ];
    for (nth, (script, is_fetched, succeeds)) in cases.into_iter().enumerate() {
        let (stored, _) = remote_object(&script, is_fetched).await;
        let expected = if succeeds {
            Ok(stored.bytes.to_vec())
        } else {
            Err(ObjectError::Source(SourceError::Corrupt))
        };
        assert!(
            read(&stored, 0..SIZE as u64).await == expected,
            "case {nth}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_source_never_looks_like_a_missing_object() {
    let cases = [
        (unreachable(), ErrorCode::Unavailable),
        (SourceError::OwnAddress, ErrorCode::Unavailable),
        (SourceError::Lost(Loss::Missing), ErrorCode::Internal),
        (SourceError::Lost(Loss::Changed), ErrorCode::Internal),
    ];
    for (failure, code) in cases {
        let script = vec![Response::Fails(failure.clone()); 2];
        let (stored, remote) = remote_object(&script, false).await;
        let error = read(&stored, 0..10).await.unwrap_err();
        assert_eq!(error.code(), code, "{failure}");
        assert!(!error.to_string().contains("minio.internal"), "{error}");

        // waits: the clock is paused, and a background task sends the report.
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        let mut expected = Vec::new();
        if let SourceError::Lost(loss) = failure {
            expected.push(MoveStep::NoteLoss {
                body: remote.id,
                loss: Some(loss),
            });
        }
        assert_eq!(steps(&stored), expected);
    }
}

#[tokio::test]
async fn a_fetch_commits_only_verified_bytes_with_all_their_copies() {
    let (stored, remote) = remote_object(&[], false).await;
    let bytes = stored.bytes.clone();

    let damaged = stream::iter([Ok(bytes.clone()), Err(SourceError::Corrupt)]);
    let outcome = stored
        .objects
        .complete_remote(&remote, damaged.boxed())
        .await;
    assert_eq!(outcome, Err(ObjectError::Source(SourceError::Corrupt)));
    let short = stream::iter([Ok(bytes.slice(1..))]);
    let outcome = stored.objects.complete_remote(&remote, short.boxed()).await;
    assert!(outcome.is_err());
    assert!(steps(&stored).is_empty());

    let whole = stream::iter([Ok(bytes.clone())]);
    let outcome = stored.objects.complete_remote(&remote, whole.boxed()).await;
    assert_eq!(outcome, Ok(()));
    let Some(MoveStep::Complete { body, content }) = steps(&stored).pop() else {
        panic!("the fetch was not committed");
    };
    let Some(WrittenUnits::Chunks(chunks)) = content.into_units() else {
        panic!("the fetch has no chunks");
    };
    assert_eq!(body, remote.id);
    assert_eq!(chunks[0].chunk.id, ChunkId::of(&bytes));
    assert_eq!((chunks[0].quorum, chunks[0].responses.len()), (3, 3));
}
