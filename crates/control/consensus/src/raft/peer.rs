//! A connection to another member.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::raft::regression::Followers;
use crate::raft::transport::{self, Transport, Unreachable};
use crate::wire::{self, ClusterKey, MemberRequest, Message, PeerResponse};

/// Pause before a request without a response is sent again.
const RESEND_AFTER: Duration = Duration::from_millis(200);

/// Another member.
#[derive(Clone)]
pub(crate) struct Peer {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) followers: Arc<Followers>,
    pub(crate) key: ClusterKey,
    /// The id of this member.
    pub(crate) me: u64,
    pub(crate) id: u64,
    pub(crate) address: String,
}

impl Peer {
    /// Sends a request to the member.
    pub(crate) async fn send_request(
        &self,
        ask: MemberRequest,
        timeout: Duration,
    ) -> Result<PeerResponse, Unreachable> {
        let (address, message) = self.envelope(ask);
        let response =
            transport::send_request(&*self.transport, &address, &message, timeout).await?;
        self.check_rollback(response)
    }

    /// Sends a request until the member responds, for at most `retry_for` after the first failure.
    /// A refusal is final.
    pub(crate) async fn send_with_retries(
        &self,
        ask: MemberRequest,
        timeout: Duration,
        retry_for: Duration,
    ) -> Result<PeerResponse, Unreachable> {
        let mut first_failure = None;
        loop {
            let (address, message) = self.envelope(ask.clone());
            let call = self
                .transport
                .call(&address, wire::encode(&message), timeout);
            let error = match call.await {
                Ok(bytes) => {
                    return self.check_rollback(transport::decode_response(&address, &bytes)?);
                }
                Err(error) => error,
            };
            if first_failure.get_or_insert_with(Instant::now).elapsed() >= retry_for {
                return Err(error);
            }
            tokio::time::sleep(RESEND_AFTER).await;
        }
    }

    /// Records and fails if the member responds that it has regressed.
    fn check_rollback(&self, response: PeerResponse) -> Result<PeerResponse, Unreachable> {
        if matches!(response, PeerResponse::OnlyVoterRegressed(_)) {
            self.followers.note_only_voter(self.id);
        }
        if let PeerResponse::Regressed(why) | PeerResponse::OnlyVoterRegressed(why) = response {
            self.followers.note_regression(self.id, why.clone());
            return Err(Unreachable {
                to: self.address.clone(),
                why,
            });
        }

        Ok(response)
    }

    /// Sends a request and ignores the content of the response, which may be a refusal.
    /// Fails only if there is no response.
    pub(crate) async fn notify(
        &self,
        ask: MemberRequest,
        timeout: Duration,
    ) -> Result<(), Unreachable> {
        let (address, message) = self.envelope(ask);
        self.transport
            .call(&address, wire::encode(&message), timeout)
            .await
            .map(drop)
    }

    /// Returns the current address of the member, and the message for a request.
    fn envelope(&self, ask: MemberRequest) -> (String, Message) {
        let message = Message::Member {
            key: self.key,
            from: self.me,
            to: self.id,
            ask,
        };
        let found = self.transport.address_of(self.id);
        (found.unwrap_or_else(|| self.address.clone()), message)
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn confused(&self, response: &impl std::fmt::Debug) -> Unreachable {
        Unreachable {
            to: self.address.clone(),
            why: format!("it sent an unexpected response: {response:?}"),
        }
    }
}
