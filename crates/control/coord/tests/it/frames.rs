//! Tests the requests that a gateway sends as frames on a shared connection instead of HTTP, and
//! what happens when that connection fails.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use api::metadata::Changed;
use api::rpc::{MetaReply, MetaRequest, Remote, Transport};
use api::{MetaError, Metadata};
use async_trait::async_trait;
use bootstrap::server::{ServerOptions, serve_stream};
use bootstrap::{Secret, peer_layer};
use client::{Connector, Http, HttpMetadata, Stream, framed_metadata};
use domain::LogPosition;
use domain::change::{Change, Outcome, Session};
use futures_util::future::join_all;
use platform::sync::Mutex;
use testkit::clock::SimClock;
use tokio::task::JoinSet;

const SECRET: &str = "the secret of this cluster";

/// A coordinator that accepts each change, and the network in front of it.
#[derive(Default)]
struct Network {
    connections: Mutex<JoinSet<()>>,
    changes: AtomicUsize,
    /// Whether the coordinator dies after its next change, before it responds.
    is_doomed: AtomicBool,
}

#[derive(Clone, Default)]
struct Coordinator(Arc<Network>);

#[async_trait]
impl Transport for Coordinator {
    async fn carry(&self, request: MetaRequest) -> Result<MetaReply, MetaError> {
        if let MetaRequest::Extent(_, length) = request {
            let reason = "x".repeat(length as usize);
            return Err(MetaError::Failed { reason });
        }
        self.0.changes.fetch_add(1, SeqCst);
        if self.0.is_doomed.load(SeqCst) {
            self.0.connections.lock().abort_all();
            std::future::pending::<()>().await;
        }
        let outcome = Ok(Outcome::Done);
        Ok(MetaReply::Changed(Changed { index: 1, outcome }))
    }
}

#[async_trait]
impl Connector for Coordinator {
    async fn connect(&self, _: &str) -> io::Result<Box<dyn Stream>> {
        if self.0.is_doomed.load(SeqCst) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let (here, there) = tokio::io::duplex(64 << 10);
        let router = coord::http::rpc_router(Arc::new(Remote(self.clone())));
        let router = peer_layer::guard(router, Some(secret(SECRET)), clock());
        let serving = serve_stream(there, router, ServerOptions::default(), Default::default());
        self.0.connections.lock().spawn(serving);
        Ok(Box::new(here))
    }
}

fn secret(text: &str) -> Secret {
    Secret::new(text).unwrap()
}

fn clock() -> Arc<SimClock> {
    Arc::new(SimClock::new(1_700_000_000_000))
}

async fn change(meta: &HttpMetadata) -> Result<Changed, MetaError> {
    let session = Session {
        lease: LogPosition::new(1, 0),
        request: 1,
        lowest: 1,
    };
    let bucket = domain::BucketName::parse("bucket").unwrap();
    meta.change(session, Change::DeleteBucket { bucket }).await
}

/// Returns a client that has had time to open its connection.
async fn client(coordinator: &Coordinator, text: &str) -> HttpMetadata {
    let http = Http::new(
        Arc::new(coordinator.clone()),
        clock(),
        Some(secret(text).share()),
    );
    let meta = framed_metadata(http, vec!["coord:1".into()]);
    change(&meta).await.ok();
    // waits: on a paused clock, until all other tasks are idle
    tokio::time::sleep(Duration::from_millis(1)).await;
    meta
}

#[tokio::test(start_paused = true)]
async fn changes_share_a_connection_that_needs_the_secret() {
    let coordinator = Coordinator::default();
    let stranger = client(&coordinator, "the secret of another cluster").await;
    assert!(matches!(
        change(&stranger).await,
        Err(MetaError::Refused { .. })
    ));
    assert_eq!(coordinator.0.changes.load(SeqCst), 0);

    let meta = client(&coordinator, SECRET).await;
    let before = coordinator.0.connections.lock().len();
    let responses = join_all((0..100).map(|_| change(&meta))).await;
    assert!(responses.iter().all(Result::is_ok));
    assert_eq!(coordinator.0.changes.load(SeqCst), 101);
    assert_eq!(coordinator.0.connections.lock().len(), before);
}

#[tokio::test(start_paused = true)]
async fn response_of_any_length_arrives() {
    let meta = client(&Coordinator::default(), SECRET).await;
    for length in [10, 65_530, 65_540, 1 << 20] {
        let response = meta.extent(LogPosition::new(1, 0), length).await;
        let reason = "x".repeat(length as usize);
        assert!(
            response.err() == Some(MetaError::Failed { reason }),
            "{length}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn change_whose_response_was_lost_is_not_reported_as_refused() {
    let coordinator = Coordinator::default();
    let meta = client(&coordinator, SECRET).await;
    coordinator.0.is_doomed.store(true, SeqCst);
    let response = change(&meta).await;
    assert_eq!(coordinator.0.changes.load(SeqCst), 2);
    assert!(
        matches!(response, Err(MetaError::OutcomeUnknown { .. })),
        "{response:?}"
    );
}
