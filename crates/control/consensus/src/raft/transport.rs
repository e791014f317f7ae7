//! Sends messages to other coordinators.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

use crate::wire::{self, Message, PeerResponse};

/// A member did not respond.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("coordinator {to} cannot be reached: {why}")]
pub struct Unreachable {
    /// Its address.
    pub to: String,
    /// The error.
    pub why: String,
}

/// Sends a request to a coordinator and returns its response. Requests may be lost, repeated and
/// reordered, but not changed.
#[async_trait]
pub trait Transport: Send + Sync + 'static {
    /// Sends `request` to the coordinator at `address`. Fails if there is no response within
    /// `timeout`.
    async fn call(
        &self,
        address: &str,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Unreachable>;

    /// Returns the address at which a member has been found, if that is more current than its
    /// address in the membership.
    fn address_of(&self, _member: u64) -> Option<String> {
        None
    }
}

/// The transport of a group of one. It reaches no other member.
#[derive(Clone, Copy, Debug, Default)]
pub struct Alone;

#[async_trait]
impl Transport for Alone {
    async fn call(&self, address: &str, _: Bytes, _: Duration) -> Result<Bytes, Unreachable> {
        Err(Unreachable {
            to: address.into(),
            why: "this is a group of one".into(),
        })
    }
}

/// Sends a message and decodes its response. A refusal is an error.
pub(crate) async fn send_request(
    transport: &dyn Transport,
    address: &str,
    message: &Message,
    timeout: Duration,
) -> Result<PeerResponse, Unreachable> {
    let bytes = transport
        .call(address, wire::encode(message), timeout)
        .await?;
    decode_response(address, &bytes)
}

/// Decodes the response from `address`. A refusal is an error.
pub(crate) fn decode_response(address: &str, bytes: &[u8]) -> Result<PeerResponse, Unreachable> {
    let lost = |why: String| Unreachable {
        to: address.into(),
        why,
    };
    match wire::decode(bytes).map_err(lost)? {
        PeerResponse::Refused(why) => Err(lost(why)),
        response => Ok(response),
    }
}
