//! Accepts connections and passes their requests to a router.
//!
//! `axum::serve` has no limit for the number of connections and no timeout for headers, so this
//! server uses hyper directly. It closes idle connections at the limit (see `admission`), those
//! whose headers do not arrive soon (see `heads`), and those that are too slow (see `paced`). It
//! limits the memory for the bodies of unknown callers (see `anonymous`). If a handler panics, the
//! request gets status 500 and the process continues. At shutdown, the server accepts no more
//! connections, closes idle ones, and gives running requests some time to finish.
//!
//! [`serve_stream`] works with any stream: a socket, or a `tokio::io::duplex` in tests.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::routes::HEADER_REQUEST_ID;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::response::IntoResponse;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use http::{Extensions, HeaderValue, Method, Request, Response, StatusCode, Version, header};
use hyper::service::service_fn;
use hyper::upgrade::Upgraded;
use hyper_util::rt::{TokioIo, TokioTimer};
use platform::sync::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::admission::{Admission, Slot};
use crate::anonymous::Charge;
use crate::date::DateHeader;
use crate::half_close::HalfClose;
use crate::handshake::handshake;
use crate::heads::{HeadWatch, Turns};
use crate::paced::{PacedBody, PacedStream, Slowest, reason_of_cut};
use crate::proxies::{self, TrustedProxies};
use crate::respond::{Respond, Service};
use crate::tls::ServerTls;

/// Limits of a server.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// Maximum number of connections with a request. A few more may be open, for health probes.
    /// See [`max_connections`].
    pub max_connections: usize,
    /// Timeout for the header of a request, and for the first request of a connection.
    pub header_timeout: Duration,
    /// Time for which a connection can be idle between two requests.
    pub idle_timeout: Duration,
    /// The speed of a connection is measured in windows ([`platform::pace`]). A window ends when
    /// the server has waited this long for the client in total.
    pub pace_window: Duration,
    /// Minimum speed at which a client must read a response.
    pub slowest: Slowest,
    /// Time for which a client may read more slowly than `slowest`. It does not apply while
    /// `slowest` is raised because memory is short.
    pub send_timeout: Duration,
    /// Time for running requests to finish after the start of a shutdown.
    pub drain: Duration,
    /// Size of a connection's read buffer. This also limits the request header: above about this
    /// size, the response is 431. Bodies of responses are sent without being copied into a
    /// buffer.
    pub buffer_bytes: usize,
    /// Whether the clients are external programs. Such clients must send a `Host`, and still get
    /// the response to a read after they have closed their sending side. Processes of the cluster,
    /// in contrast, close a connection to cancel a request at once.
    pub is_public: bool,
    /// The reverse proxies that are trusted to name the client in their headers.
    pub proxies: TrustedProxies,
    /// The source of the header `Date`.
    pub date: DateHeader,
}

/// Upper limit for the default number of connections, even if the process may open more files.
const MOST_CONNECTIONS: usize = 16_384;

/// Returns the maximum number of connections for a server that sets aside `files` open files for
/// each of them.
///
/// The default for `files` is 2, so a limit of 1,024 files allows 512 connections. The other files
/// are for chunks, logs and connections to other processes, so that clients cannot use up all of
/// them. A gateway needs a higher value, because a request uses connections to several data nodes.
pub fn max_connections(files: usize) -> usize {
    let limit = usize::try_from(crate::system::file_limit()).unwrap_or(usize::MAX);
    MOST_CONNECTIONS.min(limit / files)
}

/// Returns the configured number of connections, but at most half of the limit of open files. The
/// other half stays free for chunks, logs and connections to other processes.
pub fn allowed_connections(configured: usize) -> usize {
    let allowed = usize::try_from(crate::system::file_limit() / 2).unwrap_or(usize::MAX);
    if configured > allowed {
        tracing::warn!(
            configured,
            allowed,
            "lowered the limit of connections, because this process may open too few files; raise \
             the limit of open files with `ulimit -n`, or with LimitNOFILE in systemd"
        );
    }
    configured.min(allowed)
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self {
            max_connections: max_connections(2),
            header_timeout: Duration::from_secs(10),
            // Load balancers keep idle connections for 60 s. They must close first, or they could
            // send a request on a connection that this server is closing.
            idle_timeout: Duration::from_secs(75),
            pace_window: Duration::from_secs(30),
            slowest: Slowest::default(),
            send_timeout: Duration::from_secs(30),
            drain: Duration::from_secs(10),
            // This is large enough to read a chunk with few system calls. And if all 16,384
            // connections send endless headers, they hold only 1 GiB until the header timeout.
            buffer_bytes: 64 << 10,
            is_public: false,
            proxies: TrustedProxies::default(),
            date: DateHeader::default(),
        }
    }
}

/// A listening socket that accepts no requests yet. So its address is known before the process is
/// ready.
pub struct Server {
    connections: Connections,
    address: SocketAddr,
    tls: Option<Arc<ServerTls>>,
}

/// A connection: a socket, or a pipe in a simulation.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

/// New connections, each with the address of its client.
pub type Connections = BoxStream<'static, (Box<dyn Socket>, SocketAddr)>;

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Server({})", self.address)
    }
}

impl Server {
    /// Creates a server for the connections that arrive at `address`.
    pub fn new(address: SocketAddr, connections: Connections) -> Self {
        Self {
            connections,
            address,
            tls: None,
        }
    }

    /// Listens on `address`: `host:port`, or `:port` for all interfaces. With port 0, the system
    /// chooses one.
    pub async fn bind(address: &str) -> io::Result<Self> {
        let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
        for candidate in candidates(address).await? {
            match listen(candidate) {
                Ok(listener) => {
                    let address = listener.local_addr()?;
                    let next = |listener| async move {
                        let (stream, client) = accept(&listener).await;
                        let socket: Box<dyn Socket> = Box::new(stream);
                        Some(((socket, client), listener))
                    };
                    return Ok(Self::new(address, stream::unfold(listener, next).boxed()));
                }
                Err(error) => last = error,
            }
        }

        Err(io::Error::new(
            last.kind(),
            format!("cannot listen on {address:?}: {last}"),
        ))
    }

    /// Returns the address on which it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits for a connection, closes it, and returns the address of its client.
    pub async fn first_client(mut self) -> Option<SocketAddr> {
        self.connections.next().await.map(|(_, client)| client)
    }

    /// Enables TLS, if given.
    pub fn with_tls(mut self, tls: Option<Arc<ServerTls>>) -> Self {
        self.tls = tls;
        self
    }

    /// Serves `router` until `shutdown` is cancelled and all requests have finished, or the drain
    /// timeout has passed.
    ///
    /// Dropping the future closes all connections.
    pub fn run(
        self,
        router: impl Respond,
        options: ServerOptions,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        self.accept_all(router.into_service(), options, shutdown)
    }

    /// The accept loop. It is not generic, so that it is compiled only in this crate.
    fn accept_all(
        mut self,
        router: Service,
        options: ServerOptions,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let connections = TaskTracker::new();
            let cut = CancellationToken::new();
            let _cut_on_drop = cut.clone().drop_guard();
            let admission = Admission::new(options.max_connections);

            while let Some(Some((stream, client))) =
                shutdown.run_until_cancelled(self.connections.next()).await
            {
                let permit = admission.make_room().await;
                let cut = cut.child_token();
                let slot = admission.add(cut.clone());
                let tls = self.tls.clone();
                let router = router.clone();
                let options = options.clone();
                let shutdown = shutdown.clone();
                let serving = serve_socket(stream, slot, client, tls, router, options, shutdown);
                let serving = platform::workers::watched("connection", serving);
                connections.spawn(async move {
                    let _permit = permit;
                    tokio::select! {
                        () = serving => {}
                        () = cut.cancelled() => {}
                    }
                });
            }

            drop(self.connections);
            connections.close();
            if tokio::time::timeout(options.drain, connections.wait())
                .await
                .is_err()
            {
                tracing::warn!(
                    left = connections.len(),
                    "aborted requests that were still running when the time for the shutdown (the \
                     drain timeout) had passed"
                );
                cut.cancel();
                connections.wait().await;
            }
        })
    }
}

/// Marks requests that arrived over TLS, so that addresses in responses can start with `https`.
#[derive(Clone, Copy, Debug)]
pub struct OverTls;

/// A request extension with the TLS version of the request's connection, such as `1.3`.
#[derive(Clone, Copy, Debug)]
pub struct TlsVersion(pub &'static str);

/// Serves a connection, after the TLS handshake if TLS is enabled. The timeout for the handshake is
/// the one for headers.
async fn serve_socket(
    stream: Box<dyn Socket>,
    slot: Arc<Slot>,
    client: SocketAddr,
    tls: Option<Arc<ServerTls>>,
    router: Service,
    options: ServerOptions,
    shutdown: CancellationToken,
) {
    // The policies of S3 can depend on the client's address. A dual-stack listener reports an IPv4
    // client as `::ffff:a.b.c.d`, which no handler should have to know.
    let client = SocketAddr::new(client.ip().to_canonical(), client.port());
    let mut facts = Extensions::new();
    facts.insert(ConnectInfo(client));
    let Some(tls) = tls else {
        return serve_with(stream, slot, router, facts, options, shutdown).await;
    };
    match tokio::time::timeout(
        options.header_timeout,
        handshake(stream, &tls, options.is_public),
    )
    .await
    {
        Ok(Ok((stream, version))) => {
            facts.insert(OverTls);
            facts.insert(TlsVersion(version));
            serve_with(stream, slot, router, facts, options, shutdown).await
        }
        Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
        Err(_) => tracing::debug!("TLS handshake timed out"),
    }
}

/// Lets a handler use the connection for something else than HTTP. It is in the extensions of a
/// request with the header `Upgrade`.
#[derive(Clone)]
pub struct Takeover {
    shutdown: CancellationToken,
    next: Arc<Mutex<Option<BoxFuture<'static, ()>>>>,
}

impl Takeover {
    /// Calls `serve` with the connection after the response to `request`, which must have status
    /// 101. `serve` should end soon after the token is cancelled.
    pub fn after<F: Future<Output = ()> + Send + 'static>(
        &self,
        request: &mut Request<Body>,
        serve: impl FnOnce(TokioIo<Upgraded>, CancellationToken) -> F + Send + 'static,
    ) {
        let (upgrade, shutdown) = (hyper::upgrade::on(request), self.shutdown.clone());
        *self.next.lock() = Some(Box::pin(async move {
            if let Ok(connection) = upgrade.await {
                serve(TokioIo::new(connection), shutdown).await;
            }
        }));
    }
}

/// Serves the requests of one connection until it is closed. If `shutdown` is cancelled, finishes
/// the current request first.
pub async fn serve_stream(
    stream: impl Socket + 'static,
    router: impl Respond,
    options: ServerOptions,
    shutdown: CancellationToken,
) {
    serve_boxed(Box::new(stream), router.into_service(), options, shutdown).await;
}

/// Serves a connection. This function is not `async`, so that hyper's server is compiled only in
/// this crate.
fn serve_boxed(
    stream: Box<dyn Socket>,
    router: Service,
    options: ServerOptions,
    shutdown: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(serve_with(
        stream,
        Admission::new(1).add(CancellationToken::new()),
        router,
        Extensions::new(),
        options,
        shutdown,
    ))
}

/// Does the same as [`serve_stream`], and adds `facts` about the connection to each request.
async fn serve_with(
    stream: Box<dyn Socket>,
    slot: Arc<Slot>,
    router: Service,
    facts: Extensions,
    options: ServerOptions,
    shutdown: CancellationToken,
) {
    let window = options.pace_window;
    let turns = Turns::default();
    let heads = HeadWatch::new(turns.clone(), options.header_timeout);
    let reader = PacedStream::new(
        stream,
        options.pace_window,
        options.slowest.clone(),
        options.send_timeout,
        heads,
        slot.clone(),
    );
    let takeover = Takeover {
        shutdown: shutdown.clone(),
        next: Arc::default(),
    };
    let next = takeover.next.clone();
    let (interim, unread) = (reader.interim.clone(), reader.unread.clone());
    let read_limit = reader.read_limit.clone();
    let is_handling = Arc::new(AtomicBool::new(false));
    let handling = is_handling.clone();
    let last_id = Arc::new(Mutex::new(None));
    let request_id = last_id.clone();
    let service = service_fn(move |mut request: Request<hyper::body::Incoming>| {
        let of_hyper = std::mem::replace(request.extensions_mut(), facts.clone());
        request.extensions_mut().extend(of_hyper);
        if request.headers().contains_key(header::UPGRADE) {
            request.extensions_mut().insert(takeover.clone());
        }
        let (turns, unread) = (turns.clone(), unread.clone());
        turns.step();
        let lacks_interim = expects_continue_without_body(&request) && !interim.queue();
        let has_body = !http_body::Body::is_end_stream(request.body());
        let charge = has_body.then(|| Charge::new(slot.anonymous_budget(), read_limit.clone()));
        let request = request.map(|body| PacedBody::new(body, window, unread.clone()));
        let mut request = match &charge {
            Some(charge) => charge.attach(request),
            None => request.map(Body::new),
        };
        let may_half_close = options.is_public && request.method().is_safe();
        let exchange = slot.begin();
        let admitted = check_host(&request, options.is_public)
            .and_then(|()| exchange.check(&request))
            .and_then(|()| proxies::rewrite(&options.proxies, &mut request));
        let router = router.clone();
        let handling = handling.clone();
        let request_id = request_id.clone();
        let date = options.date.clone();
        handling.store(may_half_close, Ordering::Relaxed);
        async move {
            let mut response = match admitted {
                Ok(()) => respond_to(&*router, request).await,
                Err(refusal) => refusal.into_response(),
            };
            *request_id.lock() = response
                .headers()
                .get(const { http::HeaderName::from_static(HEADER_REQUEST_ID) })
                .cloned();
            if let Some(charge) = charge {
                response = charge.correct(response);
            }
            handling.store(false, Ordering::Relaxed);
            response.headers_mut().insert(header::DATE, date.now());
            if lacks_interim || unread.get() && response.status().as_u16() >= 400 {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(header::CONNECTION, close);
            }
            // After a protocol upgrade, no further header arrives, so the header timeout must not
            // restart.
            if response.status() != StatusCode::SWITCHING_PROTOCOLS {
                turns.step();
            }
            Ok::<_, std::convert::Infallible>(exchange.end_with(response))
        }
    });

    let connection = hyper::server::conn::http1::Builder::new()
        .auto_date_header(false)
        .timer(TokioTimer::new())
        .header_read_timeout(options.idle_timeout)
        .max_buf_size(options.buffer_bytes.max(8 << 10)) // Hyper panics below 8 KiB.
        .writev(true)
        .serve_connection(TokioIo::new(HalfClose::new(reader, is_handling)), service)
        .with_upgrades();
    // The connection must be dropped at the end of this block. `next` is the handler of an upgraded
    // connection, and would wait for ever for its upgrade if the response 101 could not be sent.
    let ended = {
        tokio::pin!(connection);
        tokio::select! {
            ended = connection.as_mut() => ended,
            () = shutdown.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        }
    };

    if let Err(error) = ended {
        log_failure(&error, last_id.lock().as_ref());
    }
    let next = next.lock().take();
    if let Some(next) = next {
        next.await;
    }
}

/// Logs why a connection has ended. `id` is that of its last request.
fn log_failure(error: &hyper::Error, id: Option<&HeaderValue>) {
    if let Some(reason) = reason_of_cut(error) {
        let id = id.and_then(|id| id.to_str().ok());
        tracing::warn!(
            id,
            reason,
            "aborted a download whose client reads too slowly"
        );
    } else {
        tracing::debug!(%error, "connection failed");
    }
}

/// Returns whether `address` can only be reached from this machine. If so, a missing secret causes
/// a warning instead of an error.
///
/// The only host name that counts as loopback is `localhost`.
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost"
        || host
            .parse::<IpAddr>()
            .is_ok_and(|ip| ip.to_canonical().is_loopback())
}

fn expects_continue_without_body(request: &Request<hyper::body::Incoming>) -> bool {
    let expect = request.headers().get(header::EXPECT);
    expect.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"))
        && request.version() == Version::HTTP_11
        && http_body::Body::is_end_stream(request.body())
}

fn check_host(request: &Request<Body>, is_needed: bool) -> Result<(), (StatusCode, String)> {
    let hosts = request.headers().get_all(header::HOST).iter().count();
    if is_needed && (hosts > 1 || hosts == 0 && request.version() == Version::HTTP_11) {
        let text = "the request must have exactly one header Host\n";
        return Err((StatusCode::BAD_REQUEST, text.into()));
    }
    Ok(())
}

/// Returns the router's response, or 500 if a handler panicked.
async fn respond_to(router: &dyn Respond, request: Request<Body>) -> Response<Body> {
    let (uri, is_head) = (request.uri().clone(), request.method() == Method::HEAD);
    // Continuing after a panic is safe: shared state is behind locks that cannot be poisoned.
    let responding = AssertUnwindSafe(async { router.respond(request).await });
    match responding.catch_unwind().await {
        Ok(mut response) if is_head => {
            let body = std::mem::take(response.body_mut());
            // A HEAD response announces the length that a GET would have. But responses with these
            // statuses have no `Content-Length` even for a GET (RFC 9110, section 8.6).
            let has_body = !matches!(response.status().as_u16(), ..200 | 204 | 304);
            if has_body && let Some(length) = http_body::Body::size_hint(&body).exact() {
                let entry = response.headers_mut().entry(header::CONTENT_LENGTH);
                entry.or_insert_with(|| length.into());
            }
            response
        }
        Ok(response) => response,
        Err(_) => {
            tracing::error!(
                path = uri.path(),
                "a handler panicked; this is a bug, see the panic message above"
            );
            let mut response = Response::new(Body::from(
                "internal error: the handler panicked, see the log of the server\n",
            ));
            *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
            response
        }
    }
}

/// Waits for the next connection.
async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                let _ = stream.set_nodelay(true); // A failure only increases latency.
                limit_unsent(&stream);
                return (stream, client);
            }
            Err(error) => {
                // Usually, the process has too many open files. Wait until some are closed.
                tracing::warn!(%error, "failed to accept a connection, will retry");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Maximum number of unsent bytes that the kernel queues for a slow client.
const MAX_UNSENT: u32 = 128 << 10;

/// Limits the kernel's send queue, so that the server notices the progress of a slow client.
///
/// By default, the kernel queues 4 MiB, and accepts more only when a third of that is sent. A
/// client that reads 45 KB/s would seem to stop for half a minute, and be disconnected.
fn limit_unsent(stream: &TcpStream) {
    if let Err(error) = crate::os::limit_unsent(stream, MAX_UNSENT) {
        tracing::debug!(%error, "slow clients may be disconnected");
    }
}

/// Returns the addresses to try, best first. For all interfaces, these are IPv6, which also accepts
/// IPv4, and then IPv4 alone.
async fn candidates(address: &str) -> io::Result<Vec<SocketAddr>> {
    let expected = |error: &dyn std::fmt::Display| {
        let message = format!(
            "invalid address {address:?}: expected one such as 127.0.0.1:8080, \
                 or :8080 for all interfaces: {error}"
        );
        io::Error::new(io::ErrorKind::InvalidInput, message)
    };

    if let Some(port) = address.strip_prefix(':') {
        let port: u16 = port
            .parse()
            .map_err(|error: std::num::ParseIntError| expected(&error))?;
        return Ok(vec![
            (Ipv6Addr::UNSPECIFIED, port).into(),
            (Ipv4Addr::UNSPECIFIED, port).into(),
        ]);
    }

    Ok(tokio::net::lookup_host(address)
        .await
        .map_err(|error| expected(&error))?
        .collect())
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv6() {
        TcpSocket::new_v6()?
    } else {
        TcpSocket::new_v4()?
    };
    socket.set_reuseaddr(true)?;
    socket
        .bind(address)
        .map_err(|error| explain_bind(error, address.port()))?;
    socket.listen(4096)
}

fn explain_bind(error: io::Error, port: u16) -> io::Error {
    if error.kind() != io::ErrorKind::PermissionDenied || port >= 1024 {
        return error;
    }
    let text = format!("{error}; a port below 1024 needs the capability CAP_NET_BIND_SERVICE");
    io::Error::new(error.kind(), text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::Router;
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Sends `request` over an in-memory stream and returns the complete response.
    async fn exchange(router: Router, request: &str) -> String {
        let (mut here, there) = tokio::io::duplex(1 << 16);
        let serving = tokio::spawn(serve_stream(
            there,
            router,
            ServerOptions::default(),
            CancellationToken::new(),
        ));
        here.write_all(request.as_bytes()).await.unwrap();
        let mut reply = String::new();
        here.read_to_string(&mut reply).await.unwrap();
        serving.await.unwrap();
        reply
    }

    #[test]
    fn denied_low_port_names_the_capability() {
        for (port, is_named) in [(80, true), (443, true), (9000, false)] {
            let error = explain_bind(io::ErrorKind::PermissionDenied.into(), port);
            assert_eq!(error.to_string().contains("CAP_NET_BIND"), is_named);
        }
    }

    #[tokio::test]
    async fn panic_in_handler_returns_500() {
        async fn bug() -> String {
            panic!("on purpose")
        }
        let router = Router::new()
            .route("/bug", get(bug))
            .route("/fine", get(|| async { "fine" }));
        let reply = exchange(
            router.clone(),
            "GET /bug HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n",
        )
        .await;
        assert!(reply.starts_with("HTTP/1.1 500 "), "{reply}");
        let reply = exchange(
            router,
            "GET /fine HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n",
        )
        .await;
        assert!(
            reply.starts_with("HTTP/1.1 200 ") && reply.ends_with("fine"),
            "{reply}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn incomplete_header_times_out_after_ten_seconds() {
        let begun = tokio::time::Instant::now();
        let reply = exchange(Router::new(), "GET / HTTP/1.1\r\nhost:").await;
        assert!(
            reply.is_empty() || reply.starts_with("HTTP/1.1 408"),
            "{reply}"
        );
        assert!(
            (9..12).contains(&begun.elapsed().as_secs()),
            "{:?}",
            begun.elapsed()
        );
    }

    #[tokio::test]
    async fn server_notices_the_progress_of_a_slow_client() {
        let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap());
        let mut client = client.await.unwrap();
        let (server, _) = accept(&listener).await;
        let piece = vec![7; 64 << 10];
        let is_full = async || {
            let writable = server.writable();
            let within = Duration::from_millis(500);
            tokio::time::timeout(within, writable).await.is_err()
        };
        while !is_full().await {
            let _ = server.try_write(&piece); // It fails when the queue is full.
        }

        let mut read = vec![0; 192 << 10];
        client.read_exact(&mut read).await.unwrap();
        let progress = tokio::time::timeout(Duration::from_secs(10), server.writable());
        progress.await.expect("more can be sent").unwrap();
    }

    #[tokio::test]
    async fn server_shuts_down_despite_an_idle_connection() {
        let server = Server::bind("127.0.0.1:0").await.unwrap();
        let (address, shutdown) = (server.address(), CancellationToken::new());
        let options = ServerOptions::default();

        let router = Router::new().route("/", get(|| async { "hello" }));
        let running = tokio::spawn(server.run(router, options, shutdown.clone()));

        let mut first = TcpStream::connect(address).await.unwrap();
        first
            .write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
            .await
            .unwrap();
        let mut start = [0; 12];
        first.read_exact(&mut start).await.unwrap();
        assert_eq!(&start, b"HTTP/1.1 200");

        shutdown.cancel();
        running.await.unwrap();
        assert!(
            TcpStream::connect(address).await.is_err(),
            "the port must be free again"
        );
    }

    #[test]
    fn is_loopback_recognizes_local_addresses() {
        for address in [
            "127.0.0.1:1",
            "localhost:1",
            "[::1]:1",
            "127.9.9.9:1",
            "[::ffff:127.0.0.1]:1",
        ] {
            assert!(is_loopback(address), "{address}");
        }

        for address in [
            ":8080",
            "0.0.0.0:1",
            "[::]:1",
            "10.0.0.1:1",
            "example.com:1",
            "localhost.evil.org:1",
        ] {
            assert!(!is_loopback(address), "{address}");
        }
    }
}
