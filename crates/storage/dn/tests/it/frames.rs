//! Small requests on one connection, long chunks on others, and what happens when they break.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use api::chunk_store::ChunkPart;
use api::frames::Frames;
use api::{ChunkError, ChunkStore, bulk};
use async_trait::async_trait;
use axum::Router;
use bootstrap::server::{ServerOptions, serve_stream};
use bytes::Bytes;
use client::{Connector, Http, HttpChunkStore, Stream};
use dn::Node;
use domain::{ChunkId, Crc32c};
use futures_util::FutureExt;
use futures_util::future::join_all;
use platform::sync::Mutex;
use testkit::clock::SimClock;
use testkit::sim_disk::SimDisk;
use tokio::io::{
    AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter, DuplexStream, ReadBuf,
};
use tokio_util::sync::CancellationToken;

use crate::support::{NOW_MS, in_frames, no_reserve, node_on, packing, secret};

/// Connects to a router in this process. All connections can be closed, or lost without a sign.
struct Breakable {
    router: Router,
    connections: Mutex<Connections>,
}

#[derive(Default)]
struct Connections {
    count: usize,
    closed: CancellationToken,
    is_lost: Arc<AtomicBool>,
}

impl Breakable {
    fn to(router: Router) -> Arc<Self> {
        let connections = Mutex::default();
        Arc::new(Self {
            router,
            connections,
        })
    }

    fn close_all(&self) {
        std::mem::take(&mut self.connections.lock().closed).cancel();
    }

    /// From now on, nothing arrives from the other side of the current connections.
    fn lose_all(&self) {
        let lost = std::mem::take(&mut self.connections.lock().is_lost);
        lost.store(true, Ordering::Relaxed);
    }
}

/// A connection that can be lost.
struct Fragile {
    inner: DuplexStream,
    is_lost: Arc<AtomicBool>,
}

impl AsyncRead for Fragile {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_lost.load(Ordering::Relaxed) {
            return Poll::Pending;
        }
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl AsyncWrite for Fragile {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[async_trait]
impl Connector for Breakable {
    async fn connect(&self, _: &str) -> io::Result<Box<dyn Stream>> {
        let (inner, there) = tokio::io::duplex(64 << 10);
        let (router, closed, is_lost) = {
            let mut connections = self.connections.lock();
            connections.count += 1;
            let Connections {
                closed, is_lost, ..
            } = &*connections;
            (self.router.clone(), closed.clone(), is_lost.clone())
        };
        tokio::spawn(async move {
            let options = ServerOptions::default();
            // Like TLS, this may keep written bytes until they are flushed.
            let there = BufWriter::with_capacity(1 << 20, there);
            let serving = serve_stream(there, router, options, CancellationToken::new());
            closed.run_until_cancelled(serving).await;
        });
        Ok(Box::new(Fragile { inner, is_lost }))
    }
}

async fn put_and_get(store: &HttpChunkStore, nth: u32) {
    let bytes = Bytes::from(nth.to_le_bytes().repeat(500));
    let (id, crc) = (ChunkId::of(&bytes), Crc32c::of(&bytes));
    assert!(!store.put(id, crc, bytes.clone()).await.unwrap().present);
    assert!(store.touch(id).await.unwrap().present);
    assert_eq!(store.get_small(id, crc).await, Ok(bytes));
}

#[tokio::test(start_paused = true)]
async fn requests_share_a_connection_and_survive_its_end() {
    let node = node_on(&SimDisk::new(1), packing()).await;
    let clock = Arc::new(SimClock::new(NOW_MS));
    let connector = Breakable::to(dn::http::router(node, Some(secret()), clock.clone()));
    let http = Http::new(connector.clone(), clock, Some(secret().share()));
    let store = HttpChunkStore::new(http, "dn1:8080").with_frames();

    for round in 0..3 {
        // The first request opens the connection in the background.
        put_and_get(&store, round * 1000).await;
        // waits: until the next attempt to reconnect is due, on a paused clock
        tokio::time::sleep(Duration::from_secs(2)).await;
        put_and_get(&store, round * 1000 + 1).await;
        while !store.uses_frames() {
            tokio::task::yield_now().await;
        }

        let before = connector.connections.lock().count;
        join_all((2..300).map(|nth| put_and_get(&store, round * 1000 + nth))).await;
        assert_eq!(
            connector.connections.lock().count,
            before,
            "they share a connection"
        );
        connector.close_all();
    }
}

#[tokio::test]
async fn errors_are_the_same_as_in_the_process() {
    let node = node_on(&SimDisk::new(1), no_reserve()).await;
    let store = in_frames(&node).await;
    let (id, crc) = (ChunkId::of(b"a"), Crc32c::of(b"a"));
    let missing = Err(ChunkError::Missing { id });
    assert_eq!(store.get_small(id, crc).await, missing);

    let mismatch = store.put(id, crc, Bytes::from_static(b"b")).await;
    assert!(
        matches!(mismatch, Err(ChunkError::Mismatch { .. })),
        "{mismatch:?}"
    );

    let long = Bytes::from(vec![7; 100_000]);
    let (id, crc) = (ChunkId::of(&long), Crc32c::of(&long));
    store.put(id, crc, long).await.unwrap();
    let too_long = store.get_small(id, crc).await;
    assert!(
        matches!(too_long, Err(ChunkError::Mismatch { .. })),
        "{too_long:?}"
    );
}

/// A store behind connections that can be lost, with an open connection for small requests.
async fn fragile(node: &Node) -> (HttpChunkStore, Arc<Breakable>) {
    let clock = Arc::new(SimClock::new(NOW_MS));
    let connector = Breakable::to(dn::http::router(node.clone(), None, clock.clone()));
    let store = HttpChunkStore::new(Http::new(connector.clone(), clock, None), "dn1:8080");
    let store = store.with_frames();
    while !store.uses_frames() {
        let _ = store.touch(ChunkId::of(b"nothing")).await;
        tokio::task::yield_now().await;
    }
    (store, connector)
}

/// Regression test: with TLS and a full socket, the end of a response stayed in the node.
#[tokio::test(start_paused = true)]
async fn responses_are_flushed() {
    let node = node_on(&SimDisk::new(1), no_reserve()).await;
    let (store, _) = fragile(&node).await;
    for length in [100, 100_000] {
        let bytes = Bytes::from(vec![7; length]);
        let (id, crc) = (ChunkId::of(&bytes), Crc32c::of(&bytes));
        let stored = store.put(id, crc, bytes).await;
        assert!(stored.is_ok(), "{length} bytes: {stored:?}");
        assert!(store.uses_frames(), "{length} bytes");
    }
}

/// Regression test: requests used a connection for minutes after the network had lost it.
#[tokio::test(start_paused = true)]
async fn a_lost_connection_is_given_up() {
    let node = node_on(&SimDisk::new(1), no_reserve()).await;
    let (store, connector) = fragile(&node).await;
    connector.lose_all();
    let bytes = Bytes::from_static(b"bytes");
    let (id, crc) = (ChunkId::of(&bytes), Crc32c::of(&bytes));
    // The caller of this request gives up before its response is overdue.
    let hasty = tokio::time::timeout(Duration::from_millis(50), store.get_small(id, crc));
    assert!(hasty.await.is_err());
    // waits: until the response is late, on a paused clock
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(!store.uses_frames());
    // waits: until the connections of HTTP are not used again either
    tokio::time::sleep(Duration::from_secs(5)).await;
    store.put(id, crc, bytes).await.unwrap();
}

/// Regression test: a gateway that did not read its responses kept its request slots occupied, and
/// the requests of all other gateways waited for those slots.
#[tokio::test(start_paused = true)]
async fn others_continue_while_responses_cannot_be_sent() {
    let disk = SimDisk::new(1);
    let node = node_on(&disk, packing()).await;
    let (store, connector) = fragile(&node).await;
    let bytes = Bytes::from(vec![7; 60_000]);
    let (id, crc) = (ChunkId::of(&bytes), Crc32c::of(&bytes));
    store.put(id, crc, bytes).await.unwrap();
    // Then the segment is open, and further reads need no disk job.
    store.get_small(id, crc).await.unwrap();

    disk.hang();
    connector.lose_all();
    let touch = |n: u8| ChunkId::of(&[n]);
    let mut stuck: Vec<_> = (0..40).map(|n| store.touch(touch(n))).collect();
    let mut reads: Vec<_> = (0..10).map(|_| store.get_small(id, crc)).collect();
    // They are sent when they are first polled, and their responses never arrive.
    stuck
        .iter_mut()
        .for_each(|request| assert!(request.now_or_never().is_none()));
    reads
        .iter_mut()
        .for_each(|request| assert!(request.now_or_never().is_none()));
    while disk.held_jobs() < 16 {
        tokio::task::yield_now().await;
    }
    // waits: until the first responses fill the connection, on a paused clock
    tokio::time::sleep(Duration::from_millis(10)).await;
    disk.respond();
    let status = tokio::time::timeout(Duration::from_secs(1), node.status()).await;
    assert!(matches!(status, Ok(Ok(_))), "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn idle_connections_are_closed() {
    let node = node_on(&SimDisk::new(1), no_reserve()).await;
    let (store, _) = fragile(&node).await;
    // waits: for the limit, on a paused clock
    tokio::time::sleep(Duration::from_secs(11)).await;
    assert!(!store.uses_frames());
}

#[tokio::test(start_paused = true)]
async fn long_chunks_use_a_connection_again() {
    let options = no_reserve();
    let all = options.write_budget_bytes;
    let node = node_on(&SimDisk::new(1), options).await;
    let (store, connector) = fragile(&node).await;
    let before = connector.connections.lock().count;
    for nth in 0..5_u32 {
        let bytes = Bytes::from(nth.to_le_bytes().repeat(100_000));
        let (id, crc) = (ChunkId::of(&bytes), Crc32c::of(&bytes));
        let missing = store.get(id, Some(crc)).await;
        assert_eq!(missing, Err(ChunkError::Missing { id }));

        // The node has no memory for the chunk, and still receives it to its end.
        let share = node.reserve(all).unwrap();
        let busy = store.put(id, crc, bytes.clone()).await;
        assert_eq!(busy, Err(ChunkError::Busy));
        drop(share);

        assert!(!store.put(id, crc, bytes.clone()).await.unwrap().present);
        assert_eq!(store.get(id, Some(crc)).await, Ok(bytes.clone()));
        let range = 70_000..300_000;
        let part = store.get_range(id, crc, range.clone()).await;
        assert_eq!(part.ok(), ChunkPart::of(&bytes, &range));
    }
    assert_eq!(connector.connections.lock().count, before + 1);

    // Requests use HTTP until another connection is open.
    connector.close_all();
    let bytes = Bytes::from(vec![7; 100_000]);
    let (id, crc) = (ChunkId::of(&bytes), Crc32c::of(&bytes));
    store.put(id, crc, bytes.clone()).await.unwrap();
    assert_eq!(store.get(id, Some(crc)).await, Ok(bytes));
}

/// Regression test: the node responded, and then read the rest of the chunk as further requests.
#[tokio::test(start_paused = true)]
async fn connection_is_closed_if_a_long_chunk_stalls() {
    let node = node_on(&SimDisk::new(1), no_reserve()).await;
    let (_, connector) = fragile(&node).await;
    let mut connection = connector.connect("dn1:8080").await.unwrap();
    let opening = format!(
        "GET /frames HTTP/1.1\r\nhost: dn1\r\nconnection: upgrade\r\nupgrade: {}\r\n\r\n",
        bulk::PROTOCOL
    );
    connection.write_all(opening.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(connection.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101"));

    let put = bulk::Request {
        request_id: None,
        operation: bulk::Operation::Put {
            id: ChunkId::of(b"never sent"),
            crc: Crc32c(0),
            length: 100_000,
        },
    };
    let mut frame = Vec::new();
    Frames::default().encode(&put, &mut frame);
    connection.write_all(&frame).await.unwrap();

    let mut response = Vec::new();
    connection.read_to_end(&mut response).await.unwrap();
    assert!(response.is_empty(), "{response:?}");
}
