//! Credentials that a gateway does not know cost it at most one read of the metadata.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use api::rpc::{MetaReply, MetaRequest, Remote, Transport, respond_to};
use api::{MetaError, Metadata};
use async_trait::async_trait;
use futures_util::future::join_all;
use s3::store::Store;
use sim::cluster::on_one_thread;
use tower::ServiceExt;

use super::signer::sign;
use super::{Run, add_users};
use crate::support::{SECOND, pass, start, with_calls};

#[test]
fn invented_key_or_secret_causes_one_read() {
    on_one_thread(async {
        let cluster = start(with_calls()).await;
        add_users(&cluster).await;
        let counter = Counter {
            metadata: cluster.metadata(0),
            reads: Arc::default(),
            fails: Arc::default(),
        };
        let clock = cluster.clock().clone();
        let store = Store::new(
            cluster.gateway(0).unwrap(),
            Arc::new(Remote(counter.clone())),
            clock.clone(),
            Arc::new(testkit::entropy::SeededEntropy::new(1)),
        );
        let run = Run::new(Arc::new(store), clock, None, None);
        pass(3 * SECOND).await;

        let send = async |id: &str| {
            let mut request = run.request("- GET /docs/a", "");
            let key = (id, &b"an invented secret"[..]);
            let now_ms = run.clock.wall_ms();
            sign("GET", ("/docs/a", ""), request.headers_mut(), key, now_ms);
            let response = run.router.clone().oneshot(request).await.unwrap();
            response.status().as_u16()
        };
        let take_reads = || counter.reads.swap(0, Ordering::Relaxed);
        let mut found = Vec::new();
        for fails in [false, true] {
            counter.fails.store(fails, Ordering::Relaxed);
            for id in ["invented", "alice"] {
                take_reads();
                found.push((send(id).await, take_reads()));
            }
        }
        assert_eq!(found, [(403, 1), (403, 1), (503, 1), (503, 1)]);

        // Requests that arrive during a read share the next one.
        counter.fails.store(false, Ordering::Relaxed);
        let statuses = join_all((0..50).map(|_| send("invented"))).await;
        assert_eq!((statuses, take_reads()), (vec![403; 50], 2));
    });
}

/// Counts the requests with which a gateway reads its keys and identities, and can fail them.
#[derive(Clone)]
struct Counter {
    metadata: Arc<dyn Metadata>,
    reads: Arc<AtomicU64>,
    fails: Arc<AtomicBool>,
}

#[async_trait]
impl Transport for Counter {
    async fn carry(&self, request: MetaRequest) -> Result<MetaReply, MetaError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        if self.fails.load(Ordering::Relaxed) {
            let reason = "there is no leader".into();
            return Err(MetaError::Unavailable { reason });
        }
        respond_to(&*self.metadata, request).await
    }
}
