//! The timeouts, retries and limits of the transport, as its clients see them.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use domain::sigv4::AccessKey;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, Method};
use platform::sync::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, sleep};

use crate::native::tests::Epoch;
use crate::s3::S3Path;
use crate::transport::Transport;
use crate::{Connector, Http, HttpError, HttpRequest, Native, NativeError, S3, Stream};

/// A server that sends the same bytes on each connection, and then only reads. If it has no bytes
/// to send, it closes the connection.
struct Server {
    response: Option<&'static str>,
    /// The addresses of the connections that have ended, in order.
    closed: Arc<Mutex<Vec<String>>>,
}

#[async_trait::async_trait]
impl Connector for Server {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        let (near, mut far) = tokio::io::duplex(4096);
        let response = self.response;
        let closed = self.closed.clone();
        let address = address.to_string();
        tokio::spawn(async move {
            far.read_u8().await.unwrap();
            if let Some(response) = response {
                far.write_all(response.as_bytes()).await.unwrap();
                far.read_to_end(&mut Vec::new()).await.unwrap();
            }
            closed.lock().push(address);
        });
        Ok(Box::new(near))
    }
}

fn server(response: Option<&'static str>) -> Arc<Server> {
    let closed = Arc::default();
    Arc::new(Server { response, closed })
}

async fn ask_s3(server: Arc<Server>, method: Method) -> NativeError {
    let key = AccessKey {
        id: "id".into(),
        secret: "secret".into(),
        region: "region".into(),
    };
    let s3 = S3::new(server, Arc::new(Epoch), "a:1", key);
    let asking = s3.send_request(method, S3Path::default(), HeaderMap::new(), "");
    asking.await.unwrap_err()
}

#[tokio::test(start_paused = true)]
async fn stall_in_any_part_of_a_response_ends_after_a_minute() {
    for response in [
        "",
        "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 9\r\n\r\n{half",
        "HTTP/1.1 503 Busy\r\ncontent-length: 9\r\n\r\nhalf",
    ] {
        let server = server(Some(response));
        let begun = Instant::now();
        ask_s3(server.clone(), Method::GET).await;
        assert_eq!(begun.elapsed().as_secs(), 60, "{response}");

        let native = Native::new(server, Arc::new(Epoch), "a:1", "v1", b"secret");
        native.buckets(None).await.unwrap_err();
        assert_eq!(begun.elapsed().as_secs(), 120, "{response}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_piece_of_an_upload_restarts_the_timeout() {
    let native = Native::new(server(Some("")), Arc::new(Epoch), "a:1", "v1", b"secret");
    let body = stream::iter(0..3).then(|_| async {
        // waits: the clock is paused
        sleep(Duration::from_secs(50)).await;
        io::Result::Ok(Bytes::from("x"))
    });

    let begun = Instant::now();
    let sent = native.upload("b", b"k", None, HeaderMap::new(), body).await;
    assert!(matches!(sent, Err(NativeError::Unreachable { .. })));
    assert_eq!(begun.elapsed().as_secs(), 3 * 50 + 60);
}

#[tokio::test(start_paused = true)]
async fn only_reads_are_sent_again() {
    for (method, attempts) in [
        (Method::GET, 2),
        (Method::HEAD, 2),
        (Method::PUT, 1),
        (Method::POST, 1),
        (Method::DELETE, 1),
    ] {
        let server = server(None);
        ask_s3(server.clone(), method.clone()).await;
        assert_eq!(server.closed.lock().len(), attempts, "{method}");
    }
}

#[tokio::test(start_paused = true)]
async fn long_responses_are_refused() {
    for response in [
        "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n",
        "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nab\r\n2\r\ncd\r\n",
    ] {
        let http = Http::new(server(Some(response)), Arc::new(Epoch), None);
        let request = HttpRequest::new(Method::GET, "/").max_reply_bytes(3);
        let sent = http.send("a:1", &request).await;
        assert!(matches!(sent, Err(HttpError::Invalid { .. })), "{sent:?}");
    }
}

/// A connection whose reads fail after this many polls, as if a TLS alert had arrived.
struct RefusedAfter(u32);

impl AsyncRead for RefusedAfter {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.0 == 0 {
            let alert = rustls::Error::AlertReceived(rustls::AlertDescription::UnknownCA);
            return Poll::Ready(Err(io::Error::other(alert)));
        }
        self.0 -= 1;
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

#[async_trait::async_trait]
impl Connector for RefusedAfter {
    async fn connect(&self, _: &str) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(tokio::io::join(Self(self.0), tokio::io::sink())))
    }
}

async fn assert_alert_is_reported(transport: Transport) {
    let request = HttpRequest::new(Method::GET, "/").once();
    let request = request.timeout(Duration::from_secs(600));
    let error = transport.exchange("a:1", &request).await.unwrap_err();
    let expected = "it ended the TLS connection (UnknownCA)";
    assert!(error.to_string().contains(expected), "{error}");
}

#[tokio::test(start_paused = true)]
async fn single_connection_reports_an_early_tls_alert() {
    for polls in 0..200 {
        let transport = Transport::new(Arc::new(RefusedAfter(polls)));
        assert_alert_is_reported(transport.on_one_connection()).await;
    }
}

/// Hyper's pool does not yield between its check of a connection and the request. So only another
/// thread can fail the connection at that moment, and that takes many attempts.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn pool_reports_an_early_tls_alert() {
    for polls in (0..100).cycle().take(2000) {
        assert_alert_is_reported(Transport::new(Arc::new(RefusedAfter(polls)))).await;
    }
}

/// A server that counts its connections, and responds to each request after a second.
#[derive(Default)]
struct Counting(AtomicUsize);

#[async_trait::async_trait]
impl Connector for Counting {
    async fn connect(&self, _: &str) -> io::Result<Box<dyn Stream>> {
        self.0.fetch_add(1, Ordering::Relaxed);
        let (near, mut far) = tokio::io::duplex(4096);
        tokio::spawn(async move {
            let mut request = Vec::new();
            while let Ok(byte) = far.read_u8().await {
                request.push(byte);
                if request.ends_with(b"\r\n\r\n") {
                    // waits: the clock is paused
                    sleep(Duration::from_secs(1)).await;
                    let response = b"HTTP/1.1 204 No Content\r\n\r\n";
                    far.write_all(response).await.unwrap();
                }
            }
        });
        Ok(Box::new(near))
    }
}

#[tokio::test(start_paused = true)]
async fn bursts_of_requests_reuse_all_connections() {
    const BURST: usize = 300;
    let server = Arc::new(Counting::default());
    let http = Http::new(server.clone(), Arc::new(Epoch), None);
    let request = HttpRequest::new(Method::GET, "/");
    for _ in 0..3 {
        let burst = (0..BURST).map(|_| http.send("a:1", &request));
        try_join_all(burst).await.unwrap();
        // waits: the clock is paused, and the connections return to the pool meanwhile
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(server.0.load(Ordering::Relaxed), BURST);
}

#[test]
fn idle_connections_close_in_the_same_order_in_each_run() {
    #[tokio::main(flavor = "current_thread", start_paused = true)]
    async fn run() -> Vec<String> {
        let server = server(Some("HTTP/1.1 204 No Content\r\n\r\n"));
        let http = Http::new(server.clone(), Arc::new(Epoch), None);
        let request = HttpRequest::new(Method::GET, "/");
        for port in 1..=12 {
            http.send(&format!("a:{port}"), &request).await.unwrap();
        }
        assert!(server.closed.lock().is_empty());

        // waits: the clock is paused
        sleep(Duration::from_secs(20)).await;
        server.closed.lock().clone()
    }

    let first = run();
    assert_eq!(first.len(), 12);
    assert_eq!(run(), first);
}
