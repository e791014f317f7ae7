//! The credentials that have signed a request.

use std::sync::Arc;

use super::Front;
use crate::access::Caller;
use crate::cluster::Cluster;
use crate::iam::credentials::identify;
use crate::wire::error::{Code, Result, S3Error};

/// The access key id of a request, and its caller.
#[derive(Clone)]
pub(super) struct Signer {
    store: Arc<Cluster>,
    pub id: String,
    token: Option<String>,
    pub caller: Caller,
    /// Wall clock at the start of the request. Credentials may expire during a long upload.
    begun_ms: u64,
}

impl Signer {
    /// Returns the signer with this id, if `verify` accepts the request with its secret.
    pub fn verify<T>(
        front: &Front,
        id: &str,
        token: Option<String>,
        verify: impl FnOnce(&[u8], i64) -> Result<T>,
    ) -> Result<(Self, T)> {
        let begun_ms = front.clock.wall_ms();
        let credential = identify(&*front.store, id, token.as_deref(), begun_ms)?;
        let verified = verify(&credential.secret, (begun_ms / 1000) as i64)?;
        let signer = Self {
            store: front.store.clone(),
            id: id.into(),
            token,
            caller: credential.caller,
            begun_ms,
        };
        Ok((signer, verified))
    }

    /// Returns the caller with its present policies, if the credentials still exist.
    pub fn current_caller(&self) -> Result<Caller> {
        let now = identify(&*self.store, &self.id, self.token.as_deref(), self.begun_ms)?.caller;
        // The id may have been given to another user.
        let is_same = now.account() == self.caller.account()
            && now.member().map(|it| &it.id) == self.caller.member().map(|it| &it.id);
        is_same
            .then_some(now)
            .ok_or(Code::InvalidAccessKeyId.into())
    }

    /// Returns the signer of a request that begins at this time.
    pub fn at(self, begun_ms: u64) -> Self {
        Self { begun_ms, ..self }
    }

    /// A client can hold its body back for a long time. So the credentials must still exist at the
    /// end of the body, for the same caller with the same policies.
    pub fn check_still_valid(&self) -> Result<()> {
        if self.current_caller()? != self.caller {
            let message = "The policies of the caller have changed in the meantime. Try again.";
            return Err(S3Error::new(Code::ServiceUnavailable, message));
        }
        Ok(())
    }
}

/// Returns whether an error can mean that the credentials are newer than this gateway's copy.
pub(super) fn may_be_new(error: &S3Error) -> bool {
    matches!(error.code, Code::InvalidAccessKeyId | Code::InvalidToken)
}
