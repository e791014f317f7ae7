//! Creates nodes for tests, on different disks and behind different transports.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use api::ChunkStore;
use async_trait::async_trait;
use axum::Router;
use axum::body::Body;
use bootstrap::Secret;
use bootstrap::server::{ServerOptions, serve_stream};
use bytes::Bytes;
use client::{Connector, Http, HttpChunkStore, Stream};
use dn::{Node, Options, SegmentSizes};
use domain::{ChunkId, NodeId};
use platform::{Clock, Disk};
use testkit::chunk_suite::{Damage, Subject};
use testkit::clock::SimClock;
use testkit::entropy::SeededEntropy;
use testkit::sim_disk::SimDisk;
use tokio_util::sync::CancellationToken;

/// The wall clock time in tests.
pub const NOW_MS: u64 = 1_750_000_000_000;

/// Where a simulated node keeps its chunks.
pub const HOME: &str = "/data/dn1";

/// Options that keep nothing in reserve.
pub fn no_reserve() -> Options {
    Options {
        reserve_bytes: Some(0),
        ..Options::default()
    }
}

/// Options that keep nothing in reserve, and store small chunks in segments.
pub fn packing() -> Options {
    Options {
        segments: Some(SegmentSizes {
            first: 16 << 10,
            largest: 64 << 10,
        }),
        ..no_reserve()
    }
}

pub async fn open(
    disk: Arc<dyn Disk>,
    home: &Path,
    options: Options,
) -> Result<Node, dn::OpenError> {
    let entropy = Arc::new(SeededEntropy::new(11));
    Node::open(
        disk,
        Arc::new(SimClock::new(NOW_MS)),
        entropy,
        home.to_owned(),
        options,
    )
    .await
}

/// A formatted node on `disk`.
pub async fn node_on(disk: &SimDisk, options: Options) -> Node {
    let node = open(Arc::new(disk.clone()), Path::new(HOME), options)
        .await
        .expect("opens");
    node.format(7, 1, NodeId(3)).await.expect("formats");
    node
}

pub fn path_of(home: &Path, id: ChunkId) -> PathBuf {
    let hex = id.to_hex();
    home.join("chunks").join(&hex[..2]).join(&hex[2..])
}

pub fn secret() -> Secret {
    Secret::new("sixteen bytes or more").expect("long enough")
}

/// Returns a body of `pieces` frames of 1 KiB, and a counter of the frames that were read.
pub fn counted_body(pieces: usize) -> (Body, Arc<AtomicUsize>) {
    let read = Arc::new(AtomicUsize::new(0));
    let count = read.clone();
    let piece = move |_| {
        count.fetch_add(1, Ordering::Relaxed);
        Ok::<_, io::Error>(Bytes::from(vec![7; 1024]))
    };
    (
        Body::from_stream(futures_util::stream::iter((0..pieces).map(piece))),
        read,
    )
}

/// Connects to a router in this process and counts how often.
pub struct Direct {
    pub router: Router,
    pub connections: AtomicUsize,
}

impl Direct {
    pub fn to(router: Router) -> Arc<Self> {
        Arc::new(Self {
            router,
            connections: AtomicUsize::new(0),
        })
    }
}

#[async_trait]
impl Connector for Direct {
    async fn connect(&self, _: &str) -> io::Result<Box<dyn Stream>> {
        self.connections.fetch_add(1, Ordering::Relaxed);
        let (here, there) = tokio::io::duplex(64 << 10);
        tokio::spawn(serve_stream(
            there,
            self.router.clone(),
            ServerOptions::default(),
            CancellationToken::new(),
        ));
        Ok(Box::new(here))
    }
}

/// `node` behind HTTP and the cluster secret.
pub fn behind_http(node: &Node) -> HttpChunkStore {
    let clock: Arc<dyn Clock> = Arc::new(SimClock::new(NOW_MS));
    let router = dn::http::router(node.clone(), Some(secret()), clock.clone());
    HttpChunkStore::new(
        Http::new(Direct::to(router), clock, Some(secret().share())),
        "dn1:8080",
    )
}

/// The same as [`behind_http`], with an open connection for small requests.
pub async fn in_frames(node: &Node) -> HttpChunkStore {
    let store = behind_http(node).with_frames();
    while !store.uses_frames() {
        // The first request opens the connection in the background.
        let _ = store.touch(ChunkId::of(b"nothing")).await;
        tokio::task::yield_now().await;
    }
    store
}

/// The transport by which a test reaches a node.
#[derive(Clone, Copy, Debug)]
pub enum Access {
    InProcess,
    Http,
    Frames,
}

/// A node as the suite's subject: on any disk, in this process or behind HTTP.
pub struct DiskSubject {
    disk: Arc<dyn Disk>,
    home: PathBuf,
    access: Access,
    options: Options,
    node: Option<Node>,
    store: Option<Box<dyn ChunkStore>>,
}

impl DiskSubject {
    pub async fn new(disk: Arc<dyn Disk>, home: &Path, access: Access, options: Options) -> Self {
        let mut subject = Self {
            disk,
            home: home.to_owned(),
            access,
            options,
            node: None,
            store: None,
        };
        subject.reopen().await;
        subject
    }
}

#[async_trait]
impl Subject for DiskSubject {
    fn store(&self) -> &dyn ChunkStore {
        self.store.as_deref().expect("open")
    }

    async fn reopen(&mut self) -> bool {
        (self.node, self.store) = (None, None);
        let node = loop {
            match open(self.disk.clone(), &self.home, self.options.clone()).await {
                Ok(node) => break node,
                // The server's last connection still holds the old node, until the task of that
                // connection ends.
                Err(dn::OpenError::Disk { source, .. })
                    if source.kind() == io::ErrorKind::ResourceBusy =>
                {
                    tokio::task::yield_now().await;
                }
                Err(error) => panic!("{error}"),
            }
        };

        self.store = Some(match self.access {
            Access::InProcess => Box::new(node.clone()),
            Access::Http => Box::new(behind_http(&node)),
            Access::Frames => Box::new(in_frames(&node).await),
        });

        self.node = Some(node);
        true
    }

    fn damage(&self, id: ChunkId, damage: Damage) -> bool {
        let directory = dn::directory::open(self.disk.clone(), &self.home).expect("opens");
        let mut bytes = directory.read(id).expect("read").expect("it is there");
        match damage {
            Damage::Emptied => bytes.clear(),
            Damage::Truncated => bytes.truncate(bytes.len() - 1),
            Damage::FlippedBit => bytes[7] ^= 1,
        }
        directory.write(id, &bytes).expect("write");
        true
    }
}
