//! Keeps connections for further requests, and notices when a request is lost on its way to one.
//!
//! Hyper passes a request to the task of its connection through a channel. If the server closes the
//! connection at that moment, the request can enter the channel just after the task has emptied it
//! for the last time. It is then neither sent nor failed, and the caller waits for its whole
//! timeout. This happens when a server is killed or closes an idle connection.

use std::collections::BTreeMap;
use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::{Extensions, HeaderValue, Request, Response, header};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use platform::sync::Mutex;

use super::body::Body;
use super::line::{Connecting, Line, Liveness};
use crate::connect::Connector;

/// An error of hyper, or a lost request.
pub(super) type SendError = Box<dyn Error + Send + Sync>;

/// Interval between checks of the connection of a pending request.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Maximum number of bytes to read from a connection at once. Large enough to read a shard with few
/// system calls, small enough for many connections.
const READ_BYTES: usize = 128 << 10;

/// Maximum number of addresses with a connection pool. One more address discards all pools, which
/// closes the connections that are not in use.
const MAX_ADDRESSES: usize = 1024;

/// The limits for idle connections.
#[derive(Clone, Copy)]
pub(crate) struct PoolSettings {
    /// An idle connection is closed after this time.
    pub idle_timeout: Duration,
    /// Maximum number of idle connections to one address.
    pub max_idle: usize,
    /// Whether a request moves to another connection if its own closes before a byte is sent.
    pub moves_unsent: bool,
}

impl Default for PoolSettings {
    fn default() -> Self {
        Self {
            // Servers close idle connections after 10 s. Closing earlier makes it unlikely that a
            // server closes a connection just as it is reused.
            idle_timeout: Duration::from_secs(8),
            max_idle: usize::MAX,
            moves_unsent: true,
        }
    }
}

/// Connections to any number of addresses.
pub(super) struct Pool {
    pub connector: Arc<dyn Connector>,
    settings: PoolSettings,
    /// One hyper client for each address. A single client would close its connections in the order
    /// of a hash map, which would make simulations irreproducible.
    clients: Mutex<BTreeMap<String, Arc<Client<Connecting, Body>>>>,
}

impl Pool {
    pub fn new(connector: Arc<dyn Connector>, settings: PoolSettings) -> Self {
        Self {
            connector,
            settings,
            clients: Mutex::default(),
        }
    }

    /// Sends `request`, and returns the head of its response.
    pub async fn send(
        &self,
        address: &str,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, SendError> {
        let connection = capture_connection(&mut request);
        let response = self.client(address).request(request);
        let sent = unless_closed(&connection, response).await;
        sent.and_then(|response| Ok(response?))
            .map_err(|error| with_cause(error, liveness(&connection).as_deref()))
    }

    fn client(&self, address: &str) -> Arc<Client<Connecting, Body>> {
        let mut clients = self.clients.lock();
        if let Some(known) = clients.get(address) {
            return known.clone();
        }
        if clients.len() >= MAX_ADDRESSES {
            clients.clear();
        }

        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(self.settings.idle_timeout)
            .pool_max_idle_per_host(self.settings.max_idle)
            .retry_canceled_requests(self.settings.moves_unsent)
            .http1_writev(true)
            .http1_max_buf_size(READ_BYTES)
            .build(Connecting(self.connector.clone()));
        let client = Arc::new(client);
        clients.insert(address.into(), client.clone());
        client
    }
}

/// One connection to one address. Requests wait for each other.
#[derive(Default)]
pub(super) struct SingleConnection(tokio::sync::Mutex<Option<(SendRequest<Body>, Arc<Liveness>)>>);

impl SingleConnection {
    /// Like [`Pool::send`]. Connects if the connection is not open.
    pub async fn send(
        &self,
        connector: &dyn Connector,
        address: &str,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, SendError> {
        let host = HeaderValue::from_str(address)?;
        request.headers_mut().entry(header::HOST).or_insert(host);
        let target = request
            .uri()
            .path_and_query()
            .map_or("/", |target| target.as_str());
        *request.uri_mut() = target.parse()?;

        let mut kept = self.0.lock().await;
        let (mut sender, liveness) = match kept.take().filter(|(sender, _)| !sender.is_closed()) {
            Some(open) => open,
            None => {
                let line = Line::new(connector.connect(address).await?);
                let liveness = line.liveness();
                let (sender, connection) = http1::handshake(line).await?;
                tokio::spawn(connection);
                (sender, liveness)
            }
        };
        let explain = |error: hyper::Error| with_cause(error.into(), Some(&liveness));
        sender.ready().await.map_err(explain)?;
        let response = sender.send_request(request).await.map_err(explain)?;
        *kept = Some((sender, liveness));
        Ok(response)
    }
}

async fn unless_closed<T>(
    connection: &CaptureConnection,
    response: impl Future<Output = T>,
) -> Result<T, SendError> {
    let mut response = pin!(response);
    let mut was_closed = false;
    loop {
        if let Ok(response) = tokio::time::timeout(CHECK_EVERY, &mut response).await {
            return Ok(response);
        }
        // Fail only if the connection is closed at two checks in a row. That gives hyper time to
        // report the real cause, or to reconnect.
        let is_closed = liveness(connection).is_some_and(|line| line.is_closed());
        if was_closed && is_closed {
            return Err("the connection was closed without a response".into());
        }
        was_closed = is_closed;
    }
}

/// Returns the read error that has ended the connection, unless `error` already has an I/O error as
/// its cause.
///
/// Hyper discards an error that occurs before a connection has its first request. With TLS 1.3, a
/// server's refusal of the client's certificate arrives at just that time.
fn with_cause(error: SendError, line: Option<&Liveness>) -> SendError {
    let outermost: &(dyn Error + 'static) = &*error;
    let has_cause = std::iter::successors(Some(outermost), |&error| error.source())
        .any(|cause| cause.is::<std::io::Error>());
    match line.and_then(Liveness::read_error) {
        Some(cause) if !has_cause => cause.into(),
        _ => error,
    }
}

fn liveness(connection: &CaptureConnection) -> Option<Arc<Liveness>> {
    let mut extras = Extensions::new();
    if let Some(connected) = &*connection.connection_metadata() {
        connected.get_extras(&mut extras);
    }
    extras.remove()
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::Stream;

    /// A server that never responds, and closes each connection after ten and a half seconds.
    struct Closing;

    #[async_trait::async_trait]
    impl Connector for Closing {
        async fn connect(&self, _: &str) -> std::io::Result<Box<dyn Stream>> {
            let (here, there) = tokio::io::duplex(1024);
            tokio::spawn(async {
                // waits: the clock is paused
                tokio::time::sleep(Duration::from_millis(10_500)).await;
                drop(there);
            });
            Ok(Box::new(here))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lost_request_fails_soon_after_its_connection_is_closed() {
        let pool = Client::builder(TokioExecutor::new()).build(Connecting(Arc::new(Closing)));
        let mut request = Request::get("http://a/").body(String::new()).unwrap();
        let connection = capture_connection(&mut request);
        let lost = async {
            pool.request(request).await.unwrap_err();
            std::future::pending::<()>().await;
        };

        let begun = tokio::time::Instant::now();
        let ended = tokio::time::timeout(60 * CHECK_EVERY, unless_closed(&connection, lost));
        ended.await.unwrap().unwrap_err();
        assert_eq!(begun.elapsed().as_secs(), 12);
    }
}
