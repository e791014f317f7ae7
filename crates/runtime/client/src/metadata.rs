//! Sends metadata operations to the leader of the coordinators, over HTTP or as *frames*, small
//! binary messages that share one connection.
//!
//! The client knows the addresses of all coordinators and remembers which one led last. A
//! coordinator that is not the leader responds with the leader's address (503 with
//! [`routes::HEADER_LEADER`]), and the client continues there. If a coordinator cannot be reached,
//! the client tries the next one, each at most once. If all fail, the error is *unavailable*, and
//! nothing was changed. If a change was sent and its response is lost, the client returns *outcome
//! unknown* at once. Each change has a request number, so the caller can safely retry it.
//!
//! A slow disk makes a commit take seconds, and a retry would only add another commit. So after
//! half a second, the client asks the coordinator whether it still leads, and keeps waiting for as
//! long as it does. The client gives up on a silent coordinator after one second.

use std::time::Duration;

use ::http::{Method, StatusCode};
use api::metadata::{MetaError, VIEW_POLL};
use api::reads::Read;
use api::routes;
use api::rpc::{MetaReply, MetaRequest, Remote, Transport};
use async_trait::async_trait;
use domain::codec;
use platform::sync::{Mutex, watch};
use tokio::time::Instant;

use crate::calls::Calls;
use crate::frames::NoResponse;
use crate::http::Http;
use crate::leader::{LeaderFilter, LeaderSearch, leader_named};
use crate::request::{HttpError, HttpRequest, Reply, peer_name};

/// Timeout for one attempt, if the coordinator does not say that it leads.
const TRY: Duration = Duration::from_secs(1);

/// Timeout for one attempt at a coordinator that keeps confirming that it leads. It allows for four
/// disk syncs of two seconds each, and ends before the deadline of the gateway's own request.
const TRY_AT_LEADER: Duration = Duration::from_secs(9);

/// Maximum number of known addresses: those from the settings, and those of leaders that other
/// coordinators named.
const MAX_KNOWN: usize = 32;

/// The metadata of a cluster, over HTTP.
pub type HttpMetadata = Remote<Coordinators>;

/// Addresses of the coordinators, and which of them is the leader.
pub struct Coordinators {
    http: Http,
    /// `None` if all requests use HTTP.
    calls: Option<Calls>,
    known: Mutex<Vec<String>>,
    filter: Option<LeaderFilter>,
    leader: watch::Sender<String>,
    /// The coordinator that was last asked whether it leads, when, and its response.
    asked: tokio::sync::Mutex<Option<(String, Instant, bool)>>,
}

/// Returns the metadata of the coordinators at `addresses` (`host:port`, at least one).
pub fn http_metadata(http: Http, addresses: Vec<String>) -> HttpMetadata {
    let leader = watch::Sender::new(addresses.first().cloned().unwrap_or_default());
    Remote(Coordinators {
        http,
        calls: None,
        known: Mutex::new(addresses),
        filter: None,
        leader,
        asked: tokio::sync::Mutex::default(),
    })
}

/// Does the same as [`http_metadata`] for a gateway, whose frequent requests use frames.
pub fn framed_metadata(http: Http, addresses: Vec<String>) -> HttpMetadata {
    Remote(Coordinators {
        calls: Some(Calls::new(http.clone(), routes::COORD_RPC)),
        ..http_metadata(http, addresses).0
    })
}

#[async_trait]
impl Transport for Coordinators {
    async fn carry(&self, request: MetaRequest) -> Result<MetaReply, MetaError> {
        let body = codec::encode(&request);
        let timeout = if request.is_watch() {
            VIEW_POLL + TRY
        } else {
            TRY_AT_LEADER
        };

        let ask = HttpRequest::new(Method::POST, routes::COORD_RPC)
            .body(body)
            .timeout(timeout);
        // The HTTP client must not retry a change. If the first attempt was applied, and the retry
        // cannot connect, the error would wrongly say that nothing was changed.
        let ask = if request.changes() { ask.once() } else { ask };
        let mut search = LeaderSearch::new(Some(self.leader.get()), self.filter.as_ref());
        let mut next = search.next(&self.known.lock());
        while let Some(address) = next {
            let response = if request.is_watch() {
                self.ask_while_it_leads(&address, &ask, &request).await
            } else {
                self.ask_while_responsive(&address, &ask, &request).await
            };

            match response {
                Err(MetaError::NotLeader { leader }) => {
                    let reason = format!("{} is not the leader", peer_name(&address));
                    search.failed(address, reason, leader);
                }
                Err(MetaError::Unavailable { reason }) => search.failed(address, reason, None),
                // Only the caller may retry the change. Make its next attempt go to another
                // coordinator.
                Err(error @ MetaError::OutcomeUnknown { .. }) => {
                    search.failed(address, error.to_string(), None);
                    let another = search.next(&self.known.lock());
                    if let Some(another) = another {
                        self.leads(&another);
                    }
                    return Err(error);
                }
                response => {
                    self.leads(&address);
                    return response;
                }
            }
            next = search.next(&self.known.lock());
        }

        Err(MetaError::Unavailable {
            reason: search.reasons(),
        })
    }
}

impl Coordinators {
    /// Sends requests only to the coordinators that `filter` accepts.
    pub fn with_filter(self, filter: LeaderFilter) -> Self {
        let filter = Some(filter);
        Self { filter, ..self }
    }

    /// Sends further requests to `address` first.
    fn leads(&self, address: &str) {
        let changed = self.leader.send_if_modified(|leader| {
            let changed = leader != address;
            if changed {
                *leader = address.into();
            }
            changed
        });
        if changed {
            let mut known = self.known.lock();
            if !known.iter().any(|known| known == address) && known.len() < MAX_KNOWN {
                known.push(address.into());
            }
        }
    }

    /// Sends a request that may stay open for long. Gives up as soon as another coordinator is
    /// known to be the leader.
    async fn ask_while_it_leads(
        &self,
        address: &str,
        ask: &HttpRequest,
        request: &MetaRequest,
    ) -> Result<MetaReply, MetaError> {
        let mut leader = self.leader.subscribe();
        let sent_to = leader.get_and_update();
        let deposed = async {
            leader
                .wait_for(|leader| sent_to == address && leader != address)
                .await
                .map(drop)
                .ok();
        };

        tokio::select! {
            biased;
            response = self.send_request(address, ask, request) => response,
            () = deposed => Err(MetaError::Unavailable {
                reason: format!("{} is no longer the leader", peer_name(address)),
            }),
        }
    }

    /// Sends a request. Gives up after [`TRY`], unless the coordinator says that it leads.
    async fn ask_while_responsive(
        &self,
        address: &str,
        ask: &HttpRequest,
        request: &MetaRequest,
    ) -> Result<MetaReply, MetaError> {
        let silent = async {
            let earliest = Instant::now() + TRY;
            loop {
                tokio::time::sleep(TRY / 2).await;
                if !self.says_it_leads(address).await {
                    return tokio::time::sleep_until(earliest).await;
                }
            }
        };

        tokio::select! {
            biased;
            response = self.send_request(address, ask, request) => response,
            () = silent => {
                let peer = peer_name(address);
                let reason = format!("no response from {peer}, and no sign that it is the leader");
                Err(if request.changes() {
                    MetaError::OutcomeUnknown { reason }
                } else {
                    MetaError::Unavailable { reason }
                })
            }
        }
    }

    /// Asks a coordinator whether it leads. Requests that wait at the same time share the response.
    async fn says_it_leads(&self, address: &str) -> bool {
        let mut asked = self.asked.lock().await;
        if let Some((known, at, leads)) = &*asked
            && known == address
            && at.elapsed() < TRY / 2
        {
            return *leads;
        }
        let request = HttpRequest::new(Method::GET, "/v1/coord/healthz").timeout(TRY / 2);
        let reply = tokio::time::timeout(TRY / 2, self.http.send(address, &request)).await;
        let role = |reply: Reply| serde_json::from_slice::<serde_json::Value>(&reply.body).ok();
        let health = reply.ok().and_then(Result::ok).and_then(role);
        let leads = health.is_some_and(|health| health["role"] == "leader");
        *asked = Some((address.into(), Instant::now(), leads));
        leads
    }

    async fn send_request(
        &self,
        address: &str,
        ask: &HttpRequest,
        request: &MetaRequest,
    ) -> Result<MetaReply, MetaError> {
        let framed = match &self.calls {
            Some(calls) if uses_frames(request) => {
                calls.send_request(address, &ask.body, ask.timeout).await
            }
            _ => Err(NoResponse::NotSent),
        };
        match framed {
            Ok(body) => decode(address, &body),
            Err(NoResponse::Late) => {
                let (address, waited) = (address.into(), ask.timeout);
                Err(lost(&HttpError::Silent { address, waited }, request))
            }
            // The frame may have arrived, but a retry over HTTP is safe: the request number keeps
            // the change from being executed twice. If the retry fails, the first attempt may still
            // have been applied, so the outcome is unknown.
            Err(NoResponse::Lost) if request.changes() => {
                let again = self.ask_over_http(address, ask, request).await;
                let has_result = matches!(&again, Ok(MetaReply::Changed(it)) if it.outcome.is_ok());
                if has_result {
                    return again;
                }
                let reason = format!("the response from {} was lost", peer_name(address));
                Err(MetaError::OutcomeUnknown { reason })
            }
            Err(_) => self.ask_over_http(address, ask, request).await,
        }
    }

    async fn ask_over_http(
        &self,
        address: &str,
        ask: &HttpRequest,
        request: &MetaRequest,
    ) -> Result<MetaReply, MetaError> {
        let reply = self
            .http
            .send(address, ask)
            .await
            .map_err(|error| lost(&error, request))?;
        match reply.status {
            StatusCode::OK => decode(address, &reply.body),
            StatusCode::UNAUTHORIZED => Err(MetaError::Refused {
                reason: reply.text(),
            }),
            // During a rolling upgrade, the coordinator may be unable to decode a new kind of
            // change.
            StatusCode::BAD_REQUEST if request.changes() => Err(MetaError::Unavailable {
                reason: format!(
                    "the coordinator {} does not know this request: upgrade it",
                    peer_name(address)
                ),
            }),
            StatusCode::SERVICE_UNAVAILABLE if let Some(leader) = leader_named(&reply) => {
                Err(MetaError::NotLeader {
                    leader: Some(leader),
                })
            }
            status => Err(MetaError::Unavailable {
                reason: format!("{}: {status}: {}", peer_name(address), reply.text()),
            }),
        }
    }
}

/// Returns whether a request should use frames, because it is frequent and has a short response.
///
/// A gateway's lease renewals use HTTP. A renewal tells the coordinator to refuse the changes that
/// the gateway has given up on. Such a change may be stuck on the shared connection, and the
/// renewal must not wait behind it.
fn uses_frames(request: &MetaRequest) -> bool {
    use Read::{Admission, Bucket, PartsOfBody, Upload, Version};
    match request {
        MetaRequest::Extent(..) => true,
        MetaRequest::Read(read) | MetaRequest::KeyedRead(read) => matches!(
            read,
            Version { .. } | Bucket(_) | Admission(..) | Upload(..) | PartsOfBody(_)
        ),
        _ => request.change().is_some(),
    }
}

fn decode(address: &str, body: &[u8]) -> Result<MetaReply, MetaError> {
    codec::decode(body).unwrap_or_else(|error| {
        let peer = peer_name(address);
        let reason = format!("{peer} is not a kvfs coordinator: invalid response: {error}");
        Err(MetaError::Failed { reason })
    })
}

fn lost(error: &HttpError, request: &MetaRequest) -> MetaError {
    let reason = error.to_string();
    match error {
        HttpError::Silent { .. } | HttpError::Broken { .. } if request.changes() => {
            MetaError::OutcomeUnknown { reason }
        }
        _ => MetaError::Unavailable { reason },
    }
}
