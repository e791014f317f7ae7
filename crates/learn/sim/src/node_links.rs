//! Calls to data nodes through the simulated network, and the bugs that can be injected there.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use api::chunk_store::fetch::{Fetch, Fetched};
use api::chunk_store::{
    ChunkPart, DiskHeaderUpdate, Held, Listing, MerkleSummary, NodeIdentity, Stored,
};
use api::{ChunkError, ChunkStore, NodeStatus};
use async_trait::async_trait;
use bytes::Bytes;
use datapath::Connect;
use domain::record::HoldingRow;
use domain::view::NodeView;
use domain::{ChunkId, Crc32c, NodeId, Token};
use meta::query;

use crate::directory::Directory;
use crate::injected_bug::InjectedBug;
use crate::network::{Letter, Network};
use crate::power::Process;
use crate::process_id::ProcessId;

/// The connections of one machine to all others.
#[derive(Clone)]
pub struct Links {
    pub(crate) from: ProcessId,
    pub(crate) network: Arc<Network>,
    pub(crate) directory: Arc<Directory>,
}

impl Links {
    /// Returns the connections of `from`.
    pub fn new(from: ProcessId, network: Arc<Network>, directory: Arc<Directory>) -> Self {
        Self {
            from,
            network,
            directory,
        }
    }
}

impl Connect for Links {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        match self.directory.number_of(&node.name) {
            Some(nth) => Arc::new(NodeLink {
                links: self.clone(),
                nth,
            }),
            None => Arc::new(NodeLink {
                links: self.clone(),
                nth: usize::MAX,
            }),
        }
    }
}

/// The connection to a data node.
#[derive(Clone)]
struct NodeLink {
    links: Links,
    nth: usize,
}

/// The data node that receives a call, and the process that runs it.
type There = (Arc<dyn ChunkStore>, Arc<Process>);

impl NodeLink {
    async fn there(&self, letter: &Letter) -> Result<There, ChunkError> {
        if !self
            .links
            .network
            .travel(self.links.from, ProcessId::Node(self.nth), letter)
            .await
        {
            return Err(no_response("the request was lost"));
        }
        match self.links.directory.node(self.links.from, self.nth) {
            Some((store, process)) if !process.is_over() => Ok((store, process)),
            _ => Err(no_response("connection refused")),
        }
    }

    async fn back<T>(
        &self,
        process: &Process,
        letter: &Letter,
        response: Result<T, ChunkError>,
    ) -> Result<T, ChunkError> {
        // A process that has lost power cannot respond.
        if process.is_over() {
            return Err(no_response("the connection broke"));
        }
        if self
            .links
            .network
            .travel(
                ProcessId::Node(self.nth),
                self.links.from,
                &letter.response(),
            )
            .await
        {
            response
        } else {
            Err(no_response("the response was lost"))
        }
    }

    /// Delivers a message a second time, later, if the network repeats it.
    fn perhaps_again<F>(&self, again: impl FnOnce(There) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send,
    {
        let to = ProcessId::Node(self.nth);
        let Some(after) = self.links.network.echo(self.links.from, to) else {
            return;
        };
        let line = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(after).await;
            if let Some((store, process)) = line.links.directory.node(line.links.from, line.nth)
                && !process.is_over()
            {
                again((store, process)).await;
            }
        });
    }

    async fn put_now(&self, id: ChunkId, crc: Crc32c, bytes: Bytes) -> Result<Stored, ChunkError> {
        let again = bytes.clone();
        self.perhaps_again(move |(store, _)| async move { drop(store.put(id, crc, again).await) });
        let node = ProcessId::Node(self.nth);
        carry!(self, Letter::about("data", id), store => async {
            self.links.network.recorder.writing(node, id);
            store.put(id, crc, bytes).await
        })
    }
}

fn no_response(reason: &str) -> ChunkError {
    ChunkError::Unreachable {
        reason: reason.into(),
    }
}

/// Sends a call to the node and returns its response.
macro_rules! carry {
    ($line:ident, $letter:expr, $store:ident => $call:expr) => {{
        let letter = $letter;
        let ($store, process) = $line.there(&letter).await?;
        let response = tokio::select! {
            biased;
            () = process.ended() => Err(no_response("the connection broke")),
            response = $call => response,
        };
        $line.back(&process, &letter, response).await
    }};
}
use carry;

#[async_trait]
impl ChunkStore for NodeLink {
    async fn put(&self, id: ChunkId, crc: Crc32c, bytes: Bytes) -> Result<Stored, ChunkError> {
        match self.planted() {
            Some(InjectedBug::EarlyAnswers) => self.respond_early(id, crc, bytes).await,
            _ => self.put_now(id, crc, bytes).await,
        }
    }

    async fn fetch(&self, order: &Fetch) -> Result<Fetched, ChunkError> {
        if self.planted() == Some(InjectedBug::CopiesAreNotStored) {
            let (stored, bad) = (Ok(self.respond_only().await?), Vec::new());
            return Ok(Fetched { stored, bad });
        }
        let again = order.clone();
        self.perhaps_again(move |(store, _)| async move { drop(store.fetch(&again).await) });
        let (node, id) = (
            ProcessId::Node(self.nth),
            order.files[usize::from(order.index)].id,
        );
        carry!(self, Letter::about("fetch", id), store => async {
            self.links.network.recorder.writing(node, id);
            store.fetch(order).await
        })
    }

    async fn touch(&self, id: ChunkId) -> Result<Stored, ChunkError> {
        carry!(self, Letter::about("have you?", id), store => store.touch(id))
    }

    async fn get(&self, id: ChunkId, crc: Option<Crc32c>) -> Result<Bytes, ChunkError> {
        carry!(self, Letter::about("get", id), store => store.get(id, crc))
    }

    async fn get_range(
        &self,
        id: ChunkId,
        crc: Crc32c,
        range: Range<u32>,
    ) -> Result<ChunkPart, ChunkError> {
        carry!(self, Letter::about("get", id), store => store.get_range(id, crc, range))
    }

    async fn stat(&self, ids: &[ChunkId]) -> Result<Vec<Held>, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.stat(ids))
    }

    async fn tokens(&self, ids: &[ChunkId]) -> Result<Vec<(ChunkId, Token)>, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.tokens(ids))
    }

    async fn delete(&self, id: ChunkId, token: Token) -> Result<(), ChunkError> {
        let token = match self.planted() {
            Some(InjectedBug::DeletesIgnoreTokens) => {
                self.present_token(id).await?.unwrap_or(token)
            }
            _ => token,
        };
        self.perhaps_again(move |(store, _)| async move { drop(store.delete(id, token).await) });
        carry!(self, Letter::about("delete", id), store => store.delete(id, token))
    }

    async fn inventory(
        &self,
        after: Option<ChunkId>,
        limit: usize,
    ) -> Result<Vec<ChunkId>, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.inventory(after, limit))
    }

    async fn merkle(&self) -> Result<MerkleSummary, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.merkle())
    }

    async fn merkle_bucket(&self, bucket: u8) -> Result<Vec<ChunkId>, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.merkle_bucket(bucket))
    }

    async fn deep_scan(&self, bucket: u8) -> Result<Vec<Held>, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.deep_scan(bucket))
    }

    async fn listing(&self, bucket: u8, newest: usize) -> Result<Listing, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.listing(bucket, newest))
    }

    async fn tally(&self, first: u8) -> Result<Vec<HoldingRow>, ChunkError> {
        let rows = carry!(self, Letter::routine("probe"), store => store.tally(first))?;
        match self.planted() {
            Some(bug @ (InjectedBug::InventoryChecksSkipFiles | InjectedBug::SumsIgnoreNames)) => {
                self.wrong_tally(bug, first, rows).await
            }
            _ => Ok(rows),
        }
    }

    async fn verify(&self, id: ChunkId, from_disk: bool) -> Result<(), ChunkError> {
        if self.planted() == Some(InjectedBug::VerificationsReadNothing) {
            return Ok(());
        }
        carry!(self, Letter::routine("probe"), store => store.verify(id, from_disk))
    }

    async fn status(&self) -> Result<NodeStatus, ChunkError> {
        let status: NodeStatus = carry!(self, Letter::routine("probe"), store => store.status())?;
        let identity = status.identity.map(|identity| self.as_known(identity));
        Ok(NodeStatus { identity, ..status })
    }

    async fn format(
        &self,
        cluster_id: u128,
        generation: u64,
        node: NodeId,
    ) -> Result<NodeIdentity, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.format(cluster_id, generation, node))
    }

    async fn set_regression_counter(
        &self,
        regression_counter: u64,
    ) -> Result<NodeIdentity, ChunkError> {
        let identity = carry!(
            self,
            Letter::routine("probe"),
            store => store.set_regression_counter(regression_counter)
        )?;
        Ok(self.as_known(identity))
    }

    async fn update_disk_header(
        &self,
        disk_header: DiskHeaderUpdate,
    ) -> Result<NodeIdentity, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.update_disk_header(disk_header))
    }

    async fn set_backups(&self, list: Bytes) -> Result<(), ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.set_backups(list.clone()))
    }

    async fn backups(&self) -> Result<Option<Bytes>, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.backups())
    }
}

/// Injected bugs of this connection.
impl NodeLink {
    fn planted(&self) -> Option<InjectedBug> {
        self.links.directory.planted()
    }

    /// Acknowledges the put at once, and stores the chunk later.
    async fn respond_early(
        &self,
        id: ChunkId,
        crc: Crc32c,
        bytes: Bytes,
    ) -> Result<Stored, ChunkError> {
        let response = self.respond_only().await?;
        let line = self.clone();
        let (from, to) = (self.links.from, ProcessId::Node(self.nth));
        let pace = self.links.network.draw(from, to, |random| random.below(20));
        let pace = Duration::from_millis(pace);
        tokio::spawn(async move {
            tokio::time::sleep(pace).await;
            drop(line.put_now(id, crc, bytes).await);
        });
        Ok(response)
    }

    /// Acknowledges a put without storing the chunk.
    async fn respond_only(&self) -> Result<Stored, ChunkError> {
        let identity = self.identity().await?;
        let token = Token {
            boot: identity.boot,
            draw: 0,
        };

        Ok(Stored {
            incarnation: identity.incarnation,
            token,
            present: false,
        })
    }

    async fn identity(&self) -> Result<NodeIdentity, ChunkError> {
        let identity = self.status().await?.identity;
        identity.ok_or_else(|| no_response("the node is not formatted"))
    }

    /// Hides differences from the inventory check, which compares a node's files with the metadata.
    /// The node reports a checksum for each part of the chunk id space. This function replaces some
    /// of these checksums with the ones that the metadata expects.
    async fn wrong_tally(
        &self,
        bug: InjectedBug,
        first: u8,
        mut rows: Vec<HoldingRow>,
    ) -> Result<Vec<HoldingRow>, ChunkError> {
        let identity = self.identity().await?;
        let coordinator = self.links.directory.coordinator_itself(0);
        let coordinator = coordinator.ok_or_else(|| no_response("no coordinator runs"))?;
        let tables = coordinator.group().stale_read();
        let tables = tables.map_err(|error| no_response(&error.to_string()))?;
        for (part, row) in (first..=u8::MAX).zip(&mut rows) {
            let expected = query::holding(&tables, identity.node, identity.incarnation, part);
            let expected = expected.map_err(|error| no_response(&error.to_string()))?;
            let is_hidden = match bug {
                InjectedBug::InventoryChecksSkipFiles => part >= 0x80,
                _ => row.files == expected.files,
            };
            if is_hidden {
                *row = expected;
            }
        }
        Ok(rows)
    }

    /// With the bug `RestartsAreNotNoticed`, replaces the node's boot number with a constant, which
    /// hides its restarts.
    fn as_known(&self, identity: NodeIdentity) -> NodeIdentity {
        match self.planted() {
            Some(InjectedBug::RestartsAreNotNoticed) => NodeIdentity {
                boot: 1,
                ..identity
            },
            _ => identity,
        }
    }

    async fn present_token(&self, id: ChunkId) -> Result<Option<Token>, ChunkError> {
        Ok(self.stat(&[id]).await?.pop().map(|held| held.token))
    }
}
