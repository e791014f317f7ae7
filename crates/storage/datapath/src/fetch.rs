//! Creates a missing file from the other files of its chunk or stripe.
//!
//! The node that gets the file runs this, so repairs use the disks and links of all nodes at once.
//! It reads a good replica, or enough shards to compute the missing one. Everything that is read or
//! computed is compared with its id, so a bad source does no harm. It is named in the result.

use api::chunk_store::fetch::{FETCH_WITHIN, Fetch, FetchError, Fetched};
use api::sync::Mutex;
use api::{ChunkError, ChunkStore};
use bytes::Bytes;
use domain::record::RepairCause;
use domain::{NodeId, Scheme};
use erasure::Codec;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};

use crate::Connect;
use crate::bad_copies::cause_of;

/// Executes `order`: reads with `connect`, and stores the file in `target`.
pub fn fetch<'a>(
    connect: &'a dyn Connect,
    target: &'a dyn ChunkStore,
    order: &'a Fetch,
) -> BoxFuture<'a, Fetched> {
    Box::pin(async move {
        let sources = Sources {
            connect,
            order,
            found: Mutex::default(),
        };
        let read = tokio::time::timeout(FETCH_WITHIN, sources.read_wanted()).await;
        let Findings { bad, is_cut_off } = sources.found.into_inner();
        let stored = match read {
            Ok(Ok(bytes)) => {
                let file = &order.files[usize::from(order.index)];
                let put = target.put(file.id, file.crc, bytes).await;
                put.map_err(FetchError::Refused)
            }
            Ok(Err(problem)) if is_cut_off => Err(FetchError::CutOff(problem)),
            Ok(Err(problem)) => Err(FetchError::Unreadable(problem)),
            Err(_) => Err(FetchError::CutOff(format!(
                "not read within {FETCH_WITHIN:?}"
            ))),
        };
        Fetched { stored, bad }
    })
}

/// Returns the file of `order`, without storing it.
pub fn read_file<'a>(
    connect: &'a dyn Connect,
    order: &'a Fetch,
) -> BoxFuture<'a, Result<Bytes, String>> {
    let sources = Sources {
        connect,
        order,
        found: Mutex::default(),
    };
    Box::pin(async move { sources.read_wanted().await })
}

struct Sources<'a> {
    connect: &'a dyn Connect,
    order: &'a Fetch,
    found: Mutex<Findings>,
}

#[derive(Default)]
struct Findings {
    bad: Vec<(u8, NodeId, RepairCause)>,
    /// Whether a node could not be asked.
    is_cut_off: bool,
}

impl Sources<'_> {
    async fn read_wanted(&self) -> Result<Bytes, String> {
        let index = self.order.index;
        let problem = match self.read(index, true).await {
            Ok(bytes) => return Ok(bytes),
            Err(problem) => problem,
        };
        let problem = match self.order.scheme {
            Some(scheme) => match self.compute(scheme).await {
                Ok(bytes) => return Ok(bytes),
                Err(problem) => problem,
            },
            None => problem,
        };
        self.read(index, false).await.map_err(|_| problem)
    }

    /// Reads a file from the first node that has it intact: of those whose replica counts, or of
    /// the others.
    async fn read(&self, index: u8, is_counted: bool) -> Result<Bytes, String> {
        let file = self.order.files.get(usize::from(index));
        let file = file.ok_or_else(|| format!("there is no file {index}"))?;
        let mut problem = "no node with a copy can be reached".to_string();
        let nodes = if is_counted {
            &file.counted
        } else {
            &file.doubtful
        };
        for node in nodes {
            let store = self.connect.connect_in_background(node);
            let error = match store.get(file.id, Some(file.crc)).await {
                Ok(bytes) if file.id.names(&bytes) => return Ok(bytes),
                Ok(_) => ChunkError::Damaged { id: file.id },
                Err(error) => error,
            };
            problem = format!("node {}: {error}", node.id);
            let mut found = self.found.lock();
            match cause_of(&error) {
                Some(cause) if is_counted => found.bad.push((index, node.id, cause)),
                Some(_) => {}
                None => found.is_cut_off = true,
            }
        }
        Err(problem)
    }

    /// Computes the wanted shard from the others.
    async fn compute(&self, scheme: Scheme) -> Result<Bytes, String> {
        let needed = scheme.data();
        let mut found = 0;
        let mut problem = String::new();
        let mut shards: Vec<Option<Vec<u8>>> = vec![None; self.order.files.len()];
        for is_counted in [true, false] {
            // Read as many at once as are needed, and others only if some of these fail.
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
                            shards[usize::from(index)] = Some(read.to_vec());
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

        let codec = Codec::new(needed, scheme.parity()).map_err(|error| error.to_string())?;
        let computed = codec.reconstruct(&mut shards);
        computed.map_err(|error| error.to_string())?;
        let index = usize::from(self.order.index);
        let bytes = shards.get_mut(index).and_then(Option::take);
        let bytes = bytes.filter(|bytes| self.order.files[index].id.names(bytes));
        let bytes =
            bytes.ok_or_else(|| format!("the computed shard {index} does not match its id"))?;
        Ok(bytes.into())
    }
}
