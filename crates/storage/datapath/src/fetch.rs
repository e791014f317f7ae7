//! Creates a missing file from the other files of its chunk or stripe.
//!
//! This code runs on the node that needs the file, so repairs use the disks and links of all nodes
//! at once. The node reads a good replica, or enough shards to compute the missing one. The id of a
//! file is its hash, and everything that is read or computed is verified against its id, so a bad
//! source does no harm. The result lists the bad sources.
//!
//! Each attempt first reserves its [memory](crate::background): one file for a copy, or K + 1
//! shards for a computation. Only the memory of the new file stays reserved while it is written.

use std::time::Duration;

use api::chunk_store::fetch::{FETCH_WITHIN, Fetch, FetchError, Fetched};
use api::{ChunkError, ChunkStore};
use bytes::Bytes;
use domain::record::RepairCause;
use domain::sentences::source_failure_sentence;
use domain::{NodeId, Scheme};
use erasure::{Codec, ShardSet};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use platform::pages::Gathered;
use platform::sync::Mutex;

use crate::bad_copies::cause_of;
use crate::{BackgroundMemory, Connect, Reservation};

/// Maximum time that a fetch waits for memory. A longer wait would use up the time for its reads,
/// and its sources would then wrongly seem unreachable.
const MEMORY_WITHIN: Duration = Duration::from_secs(2);

const NO_SOURCE: &str = "no node with a copy can be reached";

/// Fetches the file that `order` describes from other nodes, and stores it in `target`. `connect`
/// opens the connections to those nodes.
///
/// A source in this process has no connection that could time out. If it does not respond within
/// `local_timeout`, the next source is tried. With `None`, it may use all the time of the fetch.
///
/// Fails with [`ChunkError::Busy`] if other work holds the `memory`. The caller should try again.
pub fn fetch<'a>(
    connect: &'a dyn Connect,
    target: &'a dyn ChunkStore,
    order: &'a Fetch,
    memory: &'a BackgroundMemory,
    local_timeout: Option<Duration>,
) -> BoxFuture<'a, Result<Fetched, ChunkError>> {
    Box::pin(async move {
        let mut sources = Sources::new(connect, order, memory);
        sources.local_timeout = local_timeout;
        let read = tokio::time::timeout(FETCH_WITHIN, sources.read_wanted()).await;
        let Findings { bad, is_cut_off } = sources.found.into_inner();
        let stored = match read {
            Ok(Ok((bytes, _reservation))) => {
                let file = &order.files[usize::from(order.index)];
                let put = target.put(file.id, file.crc, bytes).await;
                put.map_err(FetchError::Refused)
            }
            Ok(Err(NotRead::NoMemory)) => return Err(ChunkError::Busy),
            Ok(Err(NotRead::Failed(problem))) if is_cut_off => Err(FetchError::CutOff(problem)),
            Ok(Err(NotRead::Failed(problem))) => Err(FetchError::Unreadable(problem)),
            Err(_) => Err(FetchError::CutOff(format!(
                "not read within {FETCH_WITHIN:?}"
            ))),
        };
        Ok(Fetched { stored, bad })
    })
}

/// Returns the file that `order` describes, without storing it. The caller must reserve the memory
/// for the result, and set a timeout.
pub fn read_file<'a>(
    connect: &'a dyn Connect,
    order: &'a Fetch,
    memory: &'a BackgroundMemory,
) -> BoxFuture<'a, Result<Bytes, String>> {
    Box::pin(async move {
        loop {
            match Sources::new(connect, order, memory).read_wanted().await {
                Ok((bytes, _)) => return Ok(bytes),
                Err(NotRead::Failed(problem)) => return Err(problem),
                Err(NotRead::NoMemory) => {}
            }
        }
    })
}

struct Sources<'a> {
    connect: &'a dyn Connect,
    order: &'a Fetch,
    memory: &'a BackgroundMemory,
    local_timeout: Option<Duration>,
    found: Mutex<Findings>,
}

#[derive(Default)]
struct Findings {
    bad: Vec<(u8, NodeId, RepairCause)>,
    /// Whether any source node could not be reached.
    is_cut_off: bool,
}

/// The reason why the wanted file was not read.
enum NotRead {
    NoMemory,
    Failed(String),
}

impl<'a> Sources<'a> {
    fn new(connect: &'a dyn Connect, order: &'a Fetch, memory: &'a BackgroundMemory) -> Self {
        Self {
            connect,
            order,
            memory,
            local_timeout: None,
            found: Mutex::default(),
        }
    }

    /// Returns the wanted file, with the reservation of its memory.
    async fn read_wanted(&self) -> Result<(Bytes, Reservation), NotRead> {
        let index = self.order.index;
        let wanted = self.order.files.get(usize::from(index));
        let mut problem = NO_SOURCE.to_string();
        if wanted.is_some_and(|file| !file.counted.is_empty()) {
            let reservation = self.reserve(1).await?;
            match self.read(index, true).await {
                Ok(bytes) => return Ok((bytes, reservation)),
                Err(error) => problem = error,
            }
        }

        // The reservation above has been released by now. Waiting for more memory while holding
        // some could deadlock with other fetches.
        let sources = self.order.scheme.map_or(0, Scheme::data);
        let mut reservation = self.reserve(sources + 1).await?;
        let computed = match self.order.scheme {
            Some(scheme) => self.compute(scheme).await,
            None => Err(problem),
        };
        reservation.shrink_to(self.file_bytes());
        let read = match computed {
            Ok(bytes) => Ok(bytes),
            Err(problem) => self.read(index, false).await.map_err(|_| problem),
        };
        Ok((read.map_err(NotRead::Failed)?, reservation))
    }

    async fn reserve(&self, files: usize) -> Result<Reservation, NotRead> {
        let reserved = self
            .memory
            .for_transfer(files.saturating_mul(self.file_bytes()));
        tokio::time::timeout(MEMORY_WITHIN, reserved)
            .await
            .map_err(|_| NotRead::NoMemory)
    }

    fn file_bytes(&self) -> usize {
        self.order.file_bytes as usize
    }

    /// Reads a file from the first node that has it intact. `is_counted` selects the nodes to try:
    /// those whose replica the metadata counts as valid, or those with an uncertain replica.
    async fn read(&self, index: u8, is_counted: bool) -> Result<Bytes, String> {
        let file = self.order.files.get(usize::from(index));
        let file = file.ok_or_else(|| format!("there is no file {index}"))?;
        let mut problem = NO_SOURCE.to_string();
        let nodes = if is_counted {
            &file.counted
        } else {
            &file.doubtful
        };
        for node in nodes {
            let store = self.connect.connect_in_background(node);
            let get = store.get(file.id, Some(file.crc));
            let read = match self.local_timeout {
                Some(limit) if store.is_local() => {
                    tokio::time::timeout(limit, get).await.unwrap_or_else(|_| {
                        let reason = format!("its disk did not respond within {limit:?}");
                        Err(ChunkError::Unreachable { reason })
                    })
                }
                _ => get.await,
            };
            let error = match read {
                Ok(bytes) if file.id.names(&bytes) => return Ok(bytes),
                Ok(_) => ChunkError::Damaged { id: file.id },
                Err(error) => error,
            };
            problem = source_failure_sentence(node, &error);
            let mut found = self.found.lock();
            match cause_of(&error) {
                Some(cause) if is_counted => found.bad.push((index, node.id, cause)),
                Some(_) => {}
                None => found.is_cut_off = true,
            }
        }
        Err(problem)
    }

    /// Computes the wanted shard from other shards of its stripe.
    async fn compute(&self, scheme: Scheme) -> Result<Bytes, String> {
        let needed = scheme.data();
        let mut found = 0;
        let mut problem = String::new();
        let mut shards: Vec<Option<Bytes>> = vec![None; self.order.files.len()];
        for is_counted in [true, false] {
            // Read as many shards in parallel as are needed, and further shards only if some reads
            // fail.
            let is_missing = |index: &u8| shards.get(usize::from(*index)) == Some(&None);
            let mut missing: Vec<u8> = self
                .order
                .others
                .iter()
                .copied()
                .filter(is_missing)
                .collect();
            while found < needed && !missing.is_empty() {
                let next: Vec<u8> = missing.drain(..missing.len().min(needed - found)).collect();
                let mut reads = stream::iter(next)
                    .map(|index| async move { (index, self.read(index, is_counted).await) })
                    .buffered(needed);
                while let Some((index, read)) = reads.next().await {
                    match read {
                        Ok(read) => {
                            shards[usize::from(index)] = Some(read);
                            found += 1;
                        }
                        Err(error) if is_counted || problem.is_empty() => problem = error,
                        Err(_) => {}
                    }
                }
            }
        }
        if found < needed {
            return Err(format!("{found} of {needed} shards can be read; {problem}"));
        }

        let index = self.order.index;
        let bytes = rebuild(scheme, &shards, index).map_err(|error| error.to_string())?;
        match self.order.files.get(usize::from(index)) {
            Some(file) if file.id.names(&bytes) => Ok(bytes),
            _ => Err(format!("the computed shard {index} does not match its id")),
        }
    }
}

/// Computes the shard `index` from exactly K other shards, without copying them.
fn rebuild(scheme: Scheme, shards: &[Option<Bytes>], index: u8) -> Result<Bytes, erasure::Error> {
    let present = (0..=u8::MAX)
        .zip(shards)
        .filter(|(_, shard)| shard.is_some());
    let present: ShardSet = present.map(|(index, _)| index).collect();
    let sources: Vec<_> = shards.iter().flatten().collect();
    let length = sources.first().map_or(0, |shard| shard.len());

    let mut shard = Gathered::new(length);
    shard.pad(length);
    let codec = Codec::new(scheme.data(), scheme.parity())?;
    codec
        .rebuild(present, ShardSet::from_iter([index]))?
        .run(&sources, &mut [&mut shard])?;
    Ok(shard.finish())
}
