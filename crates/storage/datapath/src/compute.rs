//! Threads for hashing, compression and erasure coding.
//!
//! A chunk takes milliseconds to hash. On a thread of the runtime, all small requests would wait
//! for that. So long jobs go to one queue, which has a thread for each core.
//!
//! | Module | Contents |
//! |---|---|
//! | `queue` | the threads |
//! | `schedule` | the order of the jobs, and which hashes run together |
//! | `hashing` | the hashes of bodies and chunks, as their callers see them |
//! | `hash_job` | the work for one piece of a hash |
//! | `contention` | finds out whether the threads have to wait for a core |
//!
//! The queue needs no length limit, because the data of each job is already counted in the [byte
//! budget](crate::ByteBudget), except for the two pieces of each [`RunningHash`]. In a
//! single-threaded runtime, such as the simulator, each job runs immediately in the caller's
//! thread.

mod contention;
mod hash_job;
mod hashing;
mod queue;
mod schedule;

use bytes::Bytes;
use domain::record::ChunkRef;
use domain::{ChunkId, Crc32c};
use futures_util::FutureExt;
use futures_util::future::{Either, ready};
pub use lanes::{Algorithm, Hasher, LANES, Message};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;

pub use self::hash_job::hash_side_by_side;
pub use self::hashing::RunningHash;
pub(crate) use self::hashing::describe_each;
use self::queue::QUEUE;

/// Jobs of up to this length run inline, because they take little longer than a handoff to another
/// thread and back.
const SHORT_BYTES: usize = 64 << 10;

/// Returns whether work on this many bytes should stay in the caller's thread.
pub fn is_inline(bytes: usize) -> bool {
    let has_threads = |runtime: Handle| runtime.runtime_flavor() != RuntimeFlavor::CurrentThread;
    bytes <= SHORT_BYTES || !Handle::try_current().is_ok_and(has_threads)
}

/// Starts a job that reads this many bytes. The job runs even if the future is never polled.
pub fn run<T: Send + 'static>(
    bytes: usize,
    job: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> + Send {
    if is_inline(bytes) {
        return Either::Left(ready(job()));
    }
    let (done, result) = oneshot::channel();
    QUEUE.push_function(Box::new(move || drop(done.send(job()))));
    Either::Right(result.map(|result| result.expect("a job panicked")))
}

/// Returns the id, the length and the checksum of a chunk. Hashes it unless its id is `known`.
pub async fn describe(bytes: Bytes, known: Option<ChunkId>) -> ChunkRef {
    if known.is_none() && !is_inline(bytes.len()) {
        // The box keeps the future of a short chunk small.
        return Box::pin(describe_each(&[bytes])).await[0];
    }
    ChunkRef {
        id: known.unwrap_or_else(|| ChunkId::of(&bytes)),
        length: bytes.len() as u32,
        crc: Crc32c::of(&bytes),
    }
}

/// Returns the MD5 of `bytes`.
pub async fn md5(bytes: Bytes) -> [u8; 16] {
    let mut hash = RunningHash::new(Algorithm::Md5);
    hash.add(&[bytes]);
    hash.finish().await.finish()
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use testkit::entropy::random_bytes;

    use super::*;

    /// Hashes 20 chunks at once, each as a whole and in pieces of many lengths.
    async fn each_caller_gets_the_result_of_its_own_job() {
        let chunk = |nth: usize| Bytes::from(random_bytes(&mut (nth as u64 + 1), nth * 200_001));
        let check = |bytes: Bytes| async move {
            let mut hashes = Algorithm::ALL.map(RunningHash::new);
            let mut rest = bytes.clone();
            // Short pieces follow long ones, and must not overtake them.
            for length in [300_007, 10, 0, 70_001, 65_536, 63].into_iter().cycle() {
                let mut piece = rest.split_to(length.min(rest.len()));
                let frames = [piece.split_to(piece.len() / 3), Bytes::new(), piece];
                for hash in &mut hashes {
                    hash.add(&frames);
                    hash.catch_up().await;
                }
                if rest.is_empty() {
                    break;
                }
            }
            let [in_pieces, sha256] = hashes;
            let mut alone = Hasher::new(Algorithm::Md5);
            alone.update(&bytes);
            let alone: [u8; 16] = alone.finish();
            assert_eq!(in_pieces.finish().await.finish(), alone);
            assert_eq!(md5(bytes.clone()).await, alone);

            let expected = describe(bytes.clone(), Some(ChunkId::of(&bytes))).await;
            assert_eq!(
                ChunkId::from_bytes(sha256.finish().await.finish()),
                expected.id
            );
            assert_eq!(describe(bytes, None).await, expected);
        };
        for checked in join_all((0..20).map(chunk).map(check).map(tokio::spawn)).await {
            checked.unwrap();
        }

        let chunks: Vec<_> = (0..11).map(chunk).collect();
        for (bytes, chunk) in chunks.iter().zip(describe_each(&chunks).await) {
            assert_eq!(
                chunk,
                describe(bytes.clone(), Some(ChunkId::of(bytes))).await
            );
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn threads_compute_the_right_hashes() {
        each_caller_gets_the_result_of_its_own_job().await;
    }

    #[tokio::test]
    async fn single_thread_computes_the_right_hashes() {
        each_caller_gets_the_result_of_its_own_job().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn long_job_leaves_the_runtime_free() {
        let (go, told) = std::sync::mpsc::channel();
        let (begin, has_begun) = oneshot::channel();
        let job = move || begin.send(()).is_ok() && told.recv().is_ok();
        let long = tokio::spawn(async { run(1 << 20, job).await });
        has_begun.await.unwrap();
        tokio::spawn(async move { go.send(()) })
            .await
            .unwrap()
            .unwrap();
        assert!(long.await.unwrap());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn panic_ends_only_its_caller() {
        for _ in 0..=std::thread::available_parallelism().unwrap().get() {
            let failed = tokio::spawn(run(1 << 20, || panic!("on purpose")));
            assert!(failed.await.is_err_and(|error| error.is_panic()));
        }
        assert_eq!(run(1 << 20, || 7).await, 7);
    }
}
