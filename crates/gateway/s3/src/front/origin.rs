//! Where a request comes from, as the conditions of policies see it.

use std::net::{IpAddr, SocketAddr};

use axum::extract::ConnectInfo;
use axum::http::HeaderMap;
use axum::http::request::Parts;
use bootstrap::proxies::ForwardedTls;

use super::Front;
use crate::access::time_value;

/// The connection of a request.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    /// Where the client is, if it is known.
    pub peer: Option<IpAddr>,
    /// Whether the client has connected over TLS, to the gateway or to a trusted proxy.
    pub is_tls: bool,
}

impl Origin {
    pub fn of(front: &Front, parts: &Parts) -> Self {
        let peer = parts.extensions.get::<ConnectInfo<SocketAddr>>();
        let forwarded = parts.extensions.get::<ForwardedTls>();
        Self {
            peer: peer.map(|peer| peer.0.ip()),
            is_tls: forwarded.map_or(front.settings.is_tls, |it| it.0),
        }
    }

    /// Returns the value of a condition key that requests of all APIs have.
    pub fn value(self, key: &str, headers: &HeaderMap, now_ms: u64) -> Option<Vec<String>> {
        let header = |name| Some(vec![headers.get(name)?.to_str().ok()?.to_string()]);
        match key {
            "aws:sourceip" => self.peer.map(|peer| vec![peer.to_string()]),
            "aws:referer" => header("referer"),
            "aws:useragent" => header("user-agent"),
            "aws:securetransport" => Some(vec![self.is_tls.to_string()]),
            _ => time_value(key, now_ms),
        }
    }
}
