//! The links between simulated sites. They can fail, and they can imitate bugs of the sender.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bootstrap::server::{ServerOptions, serve_stream};
use client::{Connector, Stream};
use domain::codec;
use http::{Method, StatusCode};
use platform::sync::Mutex;
use s3::replicas::{ARRIVALS_HEADER, Action, MIN_SITE_LEVEL, Reply, digest, parse_batch};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::SENDER_HEADERS;
use crate::s3::{Run, element_text};
use crate::support::{MS, pass};

/// A fault of the link in one direction.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    /// No request arrives.
    Cut,
    /// The target executes each change, but the sender does not learn that.
    LosesResponses,
    /// One bit is flipped in the content of each stream, which is a request that carries one large
    /// object.
    DamagesStreams,
    /// The target reports that its bucket has received one change fewer than it really has.
    ForgetsAnArrival,
    /// The link is cut after this many further streams.
    CutAfterStreams(usize),
    /// The target states this feature level, or none, as a site of an older release does.
    StatesLevel(Option<u32>),
}

/// A bug that the convergence test must find.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Bug {
    /// A batch counts as sent although the link was cut.
    IgnoresErrors,
    /// Changes of tags travel without the clocks that order them.
    ForgetsClocks,
}

#[derive(Default)]
pub struct Links {
    services: Mutex<BTreeMap<usize, Arc<Run>>>,
    pub state: Mutex<State>,
    /// While this queue exists, each request waits in it until the test delivers the request.
    pub held: Mutex<Option<VecDeque<HeldRequest>>>,
}

/// A request that has not reached its target yet. It fails if it is dropped.
pub struct HeldRequest {
    pub from: usize,
    pub to: usize,
    /// Whether the request is a GET, which changes nothing.
    pub is_probe: bool,
    admit: oneshot::Sender<Turn>,
}

/// The permission to run a request. Dropping it tells the test that the request has ended.
type Turn = oneshot::Sender<()>;

impl HeldRequest {
    /// Lets the target execute the request, and waits until it has done so.
    pub async fn deliver(self) {
        let (turn, ended) = oneshot::channel();
        // If the sender has cancelled the request, the `Turn` is dropped at once.
        drop(self.admit.send(turn));
        ended.await.expect_err("a turn is only dropped");
    }
}

#[derive(Default)]
pub struct State {
    /// The faults, by sender and receiver.
    pub faults: BTreeMap<(usize, usize), Fault>,
    pub bug: Option<Bug>,
    /// The number of requests that only ask for the identity of a target.
    pub probes: usize,
    /// The number of all other requests.
    pub posts: usize,
    /// The number of streams that have arrived.
    pub streams: usize,
    /// The length of the bodies of all requests.
    pub bytes: usize,
    /// The number of lists, with which senders recognize their targets.
    pub lists: usize,
}

impl Links {
    /// Sends the requests for a site to this gateway from now on.
    pub fn attach(&self, site: usize, service: Run) {
        let replaced = self.services.lock().insert(site, Arc::new(service));
        drop(replaced);
    }

    pub fn connector(self: &Arc<Self>, from: usize) -> Arc<dyn Connector> {
        let links = self.clone();
        Arc::new(FromSite { links, from })
    }

    pub fn fail(&self, from: usize, to: usize, fault: Fault) {
        self.state.lock().faults.insert((from, to), fault);
    }

    /// Cuts both directions between two sites.
    pub fn cut(&self, one: usize, other: usize) {
        self.fail(one, other, Fault::Cut);
        self.fail(other, one, Fault::Cut);
    }

    pub fn mend(&self) {
        self.state.lock().faults.clear();
    }

    /// Adds a request to the queue, if requests are held.
    fn hold(&self, from: usize, to: usize, is_probe: bool) -> Option<oneshot::Receiver<Turn>> {
        let (admit, admitted) = oneshot::channel();
        self.held.lock().as_mut()?.push_back(HeldRequest {
            from,
            to,
            is_probe,
            admit,
        });
        Some(admitted)
    }

    async fn carry(self: Arc<Self>, from: usize, to: usize, request: Request) -> Response {
        let (parts, body) = request.into_parts();
        let Ok(mut body) = to_bytes(body, usize::MAX).await.map(Vec::from) else {
            return StatusCode::BAD_GATEWAY.into_response();
        };
        self.state.lock().bytes += body.len();
        self.state.lock().lists += usize::from(parts.uri.to_string().contains("list-type"));
        pass(20 * MS).await;
        let _turn = match self.hold(from, to, parts.method == Method::GET) {
            None => None,
            Some(admitted) => match admitted.await {
                Ok(turn) => Some(turn),
                Err(_) => return StatusCode::BAD_GATEWAY.into_response(),
            },
        };
        let is_post = parts.method == Method::POST;
        let is_stream = parts
            .uri
            .query()
            .is_some_and(|query| query.contains("length="));
        let (fault, bug) = self.state.lock().count((from, to), is_post, is_stream);
        let service = self.services.lock()[&to].clone();

        match (fault, bug) {
            (Some(Fault::Cut), Some(Bug::IgnoresErrors)) if !is_post => {}
            (Some(Fault::Cut), Some(Bug::IgnoresErrors)) if !is_stream => {
                let replies = vec![Reply::Done; parse_batch(&body).unwrap().len()];
                let of_store = [("x-amz-request-id", "1")];
                return (of_store, codec::encode(&replies)).into_response();
            }
            (Some(Fault::Cut), _) => return StatusCode::BAD_GATEWAY.into_response(),
            (Some(Fault::DamagesStreams), _) if is_stream => {
                let middle = body.len() / 2;
                body[middle] ^= 1;
            }
            _ => {}
        }
        let request = if bug == Some(Bug::ForgetsClocks) && is_post && !is_stream {
            let batch = without_clocks(&body);
            let digest = digest(&batch);
            let head = format!("ann POST /docs?kvfs-replicas=1&digest={digest} {SENDER_HEADERS}");
            service.request(&head, batch)
        } else {
            Request::from_parts(parts, Body::from(body))
        };

        let mut response = service.router.clone().oneshot(request).await.unwrap();
        if let Some(Fault::StatesLevel(level)) = fault
            && !is_post
        {
            return with_level(response, level).await;
        }
        if fault == Some(Fault::LosesResponses) && is_post {
            return StatusCode::BAD_GATEWAY.into_response();
        }
        if fault == Some(Fault::ForgetsAnArrival) {
            response.headers_mut().remove(ARRIVALS_HEADER);
        }
        if fault == Some(Fault::ForgetsAnArrival) && !is_post {
            let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
            let text = String::from_utf8_lossy(&body);
            let count: u64 = element_text(&text, "Arrivals").unwrap().parse().unwrap();
            let fewer = text.replace(&format!(">{count}<"), &format!(">{}<", count - 1));
            return fewer.into_response();
        }
        response
    }
}

impl State {
    /// Counts a request, and returns what happens to it.
    fn count(
        &mut self,
        link: (usize, usize),
        is_post: bool,
        is_stream: bool,
    ) -> (Option<Fault>, Option<Bug>) {
        let mut fault = self.faults.get(&link).copied();
        match fault {
            Some(Fault::CutAfterStreams(0)) => fault = Some(Fault::Cut),
            Some(Fault::CutAfterStreams(left)) if is_stream => {
                self.faults.insert(link, Fault::CutAfterStreams(left - 1));
            }
            _ => {}
        }
        self.posts += usize::from(is_post);
        self.probes += usize::from(!is_post);
        self.streams += usize::from(is_stream && fault != Some(Fault::Cut));
        (fault, self.bug)
    }
}

/// Replaces the level in the document with which a target describes itself.
async fn with_level(response: Response, level: Option<u32>) -> Response {
    let (mut parts, body) = response.into_parts();
    parts.headers.remove(http::header::CONTENT_LENGTH);
    let body = to_bytes(body, usize::MAX).await.unwrap();
    let element = |level: u32| format!("<Level>{level}</Level>");
    let stated = level.map(element).unwrap_or_default();
    let text = String::from_utf8_lossy(&body).replace(&element(MIN_SITE_LEVEL), &stated);
    Response::from_parts(parts, Body::from(text))
}

fn without_clocks(batch: &[u8]) -> Vec<u8> {
    let mut altered = Vec::new();
    for (mut item, content) in parse_batch(batch).unwrap() {
        if let Action::Offer(version) | Action::Put(version) = &mut item.action {
            version.replica.clocks = Default::default();
        }
        codec::append(&item, &mut altered);
        altered.extend_from_slice(content);
    }
    altered
}

/// Connects one site to addresses such as `site-1:9000`.
struct FromSite {
    links: Arc<Links>,
    from: usize,
}

#[async_trait]
impl Connector for FromSite {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        let site = address
            .trim_start_matches("site-")
            .trim_end_matches(":9000");
        let to: usize = site.parse().expect(address);
        let links = self.links.clone();
        let from = self.from;
        let carry = move |request: Request| links.clone().carry(from, to, request);
        let router: Router = Router::new().fallback(carry);

        let (near, far) = tokio::io::duplex(1 << 16);
        let options = ServerOptions::default();
        tokio::spawn(serve_stream(far, router, options, CancellationToken::new()));
        Ok(Box::new(near))
    }
}
