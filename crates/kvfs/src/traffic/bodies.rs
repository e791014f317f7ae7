//! Counts the bytes in the bodies of clients' requests and of their responses.
//!
//! A short body costs one atomic addition of its announced length. A long one is counted while it
//! is transferred, so that a large object is spread over its real time, and a cancelled transfer
//! counts only what was sent.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use api::routes::OperationName;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::response::Response;
use bootstrap::metrics::{Counters, Metrics};
use futures_util::future::BoxFuture;
use http_body::{Frame, SizeHint};

use crate::deferred_router::DeferredRouter;
use crate::path_router::Respond;

/// The longest body that is counted at once. It fits into the buffer of a socket.
const SHORT_BYTES: u64 = 64 << 10;

/// An API of a gateway.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Api {
    S3,
    Native,
}

/// The metrics of received and sent bytes.
pub struct ByteCounters {
    metrics: Metrics,
    received: Counters,
    sent: Counters,
}

impl ByteCounters {
    pub fn register(metrics: &Metrics) -> Self {
        let counters = |name, help| metrics.counters(name, help, &["api"]);
        Self {
            metrics: metrics.clone(),
            received: counters("kvfs_received_bytes", "Bytes in the bodies of requests"),
            sent: counters("kvfs_sent_bytes", "Bytes in the bodies of responses"),
        }
    }

    /// Returns a service that passes requests to `inner` and counts their bytes.
    pub fn counting(&self, api: Api, inner: DeferredRouter) -> impl Respond {
        Counting {
            api,
            inner,
            received: self.tally(&self.received, api),
            sent: self.tally(&self.sent, api),
        }
    }

    /// Returns a number that each scrape moves to `counters`, whose look-up is too slow for
    /// requests.
    fn tally(&self, counters: &Counters, api: Api) -> Arc<AtomicU64> {
        let label = match api {
            Api::S3 => "s3",
            Api::Native => "native",
        };
        let tally = Arc::new(AtomicU64::new(0));
        let (counters, bytes) = (counters.clone(), tally.clone());
        self.metrics.before_each_scrape(move || {
            counters.add(&[label], bytes.swap(0, Ordering::Relaxed));
            std::future::ready(())
        });
        tally
    }
}

struct Counting {
    api: Api,
    inner: DeferredRouter,
    received: Arc<AtomicU64>,
    sent: Arc<AtomicU64>,
}

impl Respond for Counting {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        let responding = self
            .inner
            .respond(request.map(|body| count(body, &self.received)));
        Box::pin(async move {
            let mut response = responding.await;
            // A request that is refused before its operation is known is traffic of S3 too.
            if self.api == Api::S3 && response.extensions().get::<OperationName>().is_none() {
                response
                    .extensions_mut()
                    .insert(OperationName("s3.Unknown"));
            }
            response.map(|body| count(body, &self.sent))
        })
    }
}

fn count(body: Body, tally: &Arc<AtomicU64>) -> Body {
    match body.size_hint().exact() {
        Some(0) => body,
        Some(bytes @ ..=SHORT_BYTES) => {
            tally.fetch_add(bytes, Ordering::Relaxed);
            body
        }
        _ => Body::new(Counted {
            body,
            tally: tally.clone(),
        }),
    }
}

struct Counted {
    body: Body,
    tally: Arc<AtomicU64>,
}

impl HttpBody for Counted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            let bytes = frame.data_ref().map_or(0, Bytes::len);
            self.tally.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::super::totals::Totals;
    use super::*;
    use crate::path_router::forward;
    use axum::Router;

    #[tokio::test]
    async fn long_bodies_count_when_they_are_transferred() {
        let metrics = Metrics::new();
        let inner = DeferredRouter::new(String::new);
        inner.set(Router::new().fallback(|body: Bytes| async move { body.repeat(2) }));
        let router = ByteCounters::register(&metrics)
            .counting(Api::S3, inner)
            .into_router();
        let send = |bytes| forward(&router, Request::new(Body::from(vec![0; bytes])));
        let counted = async || {
            let totals = Totals::parse(&metrics.render().await);
            (totals.received_bytes, totals.sent_bytes)
        };

        send(5).await;
        assert_eq!(counted().await, (5, 10));

        let body = send(100_000).await.into_body();
        assert_eq!(body.size_hint().exact(), Some(200_000));
        assert_eq!(counted().await, (100_005, 10));
        axum::body::to_bytes(body, usize::MAX).await.unwrap();
        assert_eq!(counted().await, (100_005, 200_010));
    }

    #[tokio::test]
    async fn early_refusals_are_requests_of_s3() {
        let counters = ByteCounters::register(&Metrics::new());
        for (api, expected) in [(Api::S3, Some("s3.Unknown")), (Api::Native, None)] {
            let router = counters
                .counting(api, DeferredRouter::new(String::new))
                .into_router();
            let response = forward(&router, Request::default()).await;
            let name = response.extensions().get::<OperationName>();
            assert_eq!(name.map(|it| it.0), expected);
        }
    }
}
