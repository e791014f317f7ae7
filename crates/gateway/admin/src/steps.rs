//! Sends the steps of a plan as admin requests of the plan's caller.
//!
//! Each step passes [`Audited`](crate::Audited) and [`AccessCheck`](crate::AccessCheck) like a
//! request from the network. So the caller's key must still be valid and have the permission of the
//! step's endpoint. The step has its own line in the audit log with the caller's key and address,
//! and names the caller in the events.

use std::net::SocketAddr;
use std::sync::Arc;

use admin_api::endpoints::{ADVANCE_REMOVAL, START_DRAIN};
use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use bootstrap::respond::{Respond, Service};
use client::HttpAdmin;
use futures_util::future::BoxFuture;
use platform::request_id;
use s3::service::AdminCaller;

/// The way from a handler back to the admin API of its gateway.
pub struct Steps {
    /// The admin API behind its audit log and its access check.
    pub service: Service,
    /// Returns a client that sends requests with the admin token to a router in this process.
    pub connect: Box<dyn Fn(Router) -> HttpAdmin + Send + Sync>,
}

/// A request extension with the holder of the access key that has signed the enclosing request.
#[derive(Clone)]
pub(crate) struct StepOf(pub AdminCaller);

/// The facts about the sender of a request that its steps inherit.
#[derive(Clone)]
pub(crate) struct Sender {
    /// `None` for the admin token.
    holder_of_key: Option<AdminCaller>,
    peer: Option<ConnectInfo<SocketAddr>>,
    agent: Option<HeaderValue>,
    request_id: Option<Arc<str>>,
}

struct OnBehalf {
    sender: Sender,
    next: Service,
}

/// Returns whether the endpoints at `path` change things only through steps. The logs then need no
/// entry for the enclosing request, which a removal repeats every second.
pub(crate) fn only_sends_steps(path: &str) -> bool {
    [START_DRAIN.route.path, ADVANCE_REMOVAL.route.path].contains(&path)
}

impl Steps {
    /// Returns a client whose requests count as those of `sender`.
    pub(crate) fn client_for(&self, sender: &Sender) -> HttpAdmin {
        let on_behalf = OnBehalf {
            sender: sender.clone(),
            next: self.service.clone(),
        };
        (self.connect)(on_behalf.into_router())
    }
}

impl Sender {
    pub fn of(parts: &Parts) -> Self {
        Self {
            holder_of_key: parts.extensions.get().cloned(),
            peer: parts.extensions.get().copied(),
            agent: parts.headers.get(header::USER_AGENT).cloned(),
            request_id: request_id::current(),
        }
    }
}

impl Respond for OnBehalf {
    fn respond(&self, mut request: Request) -> BoxFuture<'_, Response> {
        let sender = self.sender.clone();
        if let Some(who) = sender.holder_of_key {
            // Without the token, only the key's own permission can admit the step.
            request.headers_mut().remove(header::AUTHORIZATION);
            request.extensions_mut().insert(StepOf(who));
        }
        if let Some(peer) = sender.peer {
            request.extensions_mut().insert(peer);
        }
        if let Some(agent) = sender.agent {
            request.headers_mut().insert(header::USER_AGENT, agent);
        }
        let response = self.next.respond(request);
        Box::pin(request_id::scope(sender.request_id, response))
    }
}
