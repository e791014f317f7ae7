//! The credentials that have signed a request.

use std::sync::Arc;

use api::MetaError;
use domain::author::{Author, Principal};
use domain::keys_version::KeysVersion;
use futures_util::future::BoxFuture;
use iam::Identities;
use iam::access::Caller;
use iam::credentials::{identify, revocation_mark};
use platform::sync::Mutex;
use s3_wire::error::{Code, Result, S3Error};

use super::S3Service;
use super::origin::Signing;
use crate::store::Store;

/// The access key id of a request, and its caller.
#[derive(Clone)]
pub(super) struct Signer {
    store: Arc<Store>,
    pub id: String,
    secret: Vec<u8>,
    token: Option<String>,
    /// For a link that was shared from a console session, its revocation mark: a text that changes
    /// when the key's user is revoked or replaced. See [`Self::with_mark`].
    mark: Option<String>,
    pub caller: Caller,
    /// On whose behalf the request changes objects.
    pub purpose: Purpose,
    /// Wall clock at the start of the request. Expiry is checked against this time, so that a long
    /// upload does not fail if its credentials expire meanwhile.
    begun_ms: u64,
}

/// Why a signer changes objects, which decides the author that the changes record.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// The changes are the signer's own.
    Own,
    /// The signer imports the objects of another store.
    Import,
    /// The signer is another site, which replicates its changes.
    Replication,
}

impl Signer {
    /// Returns the signer with this id, if `verify` accepts the request with its secret.
    pub fn verify<T>(
        s3_service: &S3Service,
        id: &str,
        token: Option<String>,
        verify: impl FnOnce(&[u8], i64) -> Result<T>,
    ) -> Result<(Self, T)> {
        let begun_ms = s3_service.clock.wall_ms();
        let with_id = |error: S3Error| match error.code {
            Code::InvalidAccessKeyId | Code::SignatureDoesNotMatch => {
                error.detail("AWSAccessKeyId", id)
            }
            _ => error,
        };
        let credential =
            identify(&*s3_service.store, id, token.as_deref(), begun_ms).map_err(with_id)?;
        let verified = verify(&credential.secret, (begun_ms / 1000) as i64).map_err(with_id)?;
        let signer = Self {
            store: s3_service.store.clone(),
            id: id.into(),
            secret: credential.secret,
            token,
            mark: None,
            caller: credential.caller,
            purpose: Purpose::Own,
            begun_ms,
        };
        Ok((signer, verified))
    }

    /// Returns a signer that is valid only while its user has this revocation mark.
    pub fn with_mark(mut self, mark: Option<&str>) -> Result<Self> {
        self.mark = mark.map(String::from);
        self.check_mark()?;
        Ok(self)
    }

    fn check_mark(&self) -> Result<()> {
        if self.mark.is_some() && self.mark != revocation_mark(&self.store.directory(), &self.id) {
            return Err(S3Error::new(Code::InvalidToken, "The link was revoked."));
        }
        Ok(())
    }

    /// Returns the caller with its current policies, if the credentials still exist.
    pub fn current_caller(&self) -> Result<Caller> {
        let credential = identify(&*self.store, &self.id, self.token.as_deref(), self.begun_ms)?;
        self.check_mark()?;
        let now = credential.caller;
        // The id may have got another secret, or have been given to another user.
        let is_same = credential.secret == self.secret
            && now.account() == self.caller.account()
            && now.member().map(|member| &member.id)
                == self.caller.member().map(|member| &member.id);
        is_same
            .then_some(now)
            .ok_or(Code::InvalidAccessKeyId.into())
    }

    /// Returns whether the signer has the root key (the administrator's access key), according to
    /// the store's cached record.
    pub fn is_root(&self) -> bool {
        matches!(self.caller, Caller::Account(_)) && self.store.is_root(&self.id)
    }

    /// Returns the signer of a request that begins at this time.
    pub fn at(self, begun_ms: u64) -> Self {
        Self { begun_ms, ..self }
    }

    /// Fails unless the credentials still exist, for the same caller with the same policies. This
    /// is checked at the end of a body, because a client can hold its body back for a long time.
    pub fn check_still_valid(&self) -> Result<()> {
        if self.current_caller()? != self.caller {
            return Err(policies_changed());
        }
        Ok(())
    }
}

/// A request extension that stands in for a signature in the steps of a plan. Only code in this
/// process can attach an extension, so no client can send one.
#[derive(Clone)]
pub(super) struct Delegation {
    /// Who has signed the request for the plan.
    pub signer: Signer,
    pub signing: Signing,
}

impl Delegation {
    /// Returns the signer with its current policies, if its credentials still exist.
    pub fn current_signer(&self) -> Result<Signer> {
        Ok(Signer {
            caller: self.signer.current_caller()?,
            ..self.signer.clone()
        })
    }
}

/// The signer of a request, as soon as it is known. A form's signer is known only once its body is
/// read.
pub(super) type SignerSlot = Arc<Mutex<Option<Signer>>>;

/// The credentials that are checked again when a request discovers that the keys have changed.
pub(super) struct RequestCredentials {
    pub store: Arc<Store>,
    pub signer: SignerSlot,
}

impl objects::Credentials for RequestCredentials {
    fn author(&self) -> Option<Author> {
        let directory = self.store.directory();
        let signer = self.signer.lock();
        let Some(signer) = &*signer else {
            return Some(Author::Client(Principal::Anonymous));
        };
        Some(match signer.purpose {
            Purpose::Own => Author::Client(directory.principal_of(&signer.caller)),
            Purpose::Import => Author::Import(directory.principal_of(&signer.caller)),
            Purpose::Replication => Author::OtherSite,
        })
    }

    fn client(&self) -> String {
        let signer = self.signer.lock();
        let caller = signer
            .as_ref()
            .map_or(&Caller::Anonymous, |signer| &signer.caller);
        format!("{}/{}", caller.account().unwrap_or_default(), caller.name())
    }

    fn recheck(&self, version: KeysVersion) -> BoxFuture<'_, std::result::Result<bool, MetaError>> {
        Box::pin(async move {
            self.store.catch_up(version).await?;
            Ok(self
                .signer
                .lock()
                .as_ref()
                .is_none_or(|signer| signer.check_still_valid().is_ok()))
        })
    }
}

/// Verifies a signature. If the failure may be due to outdated cached access keys, refreshes the
/// cache and tries once more. Credentials are refused only after a successful refresh.
pub(super) async fn with_new_keys<T>(
    s3_service: &S3Service,
    verify: impl Fn() -> Result<T>,
) -> Result<T> {
    let error = match verify() {
        Ok(verified) => return Ok(verified),
        Err(error) => error,
    };
    let refreshed = if may_be_new(&error) {
        s3_service.store.until_keys_change().await
    } else if error.code == Code::SignatureDoesNotMatch {
        // The secret may have just been changed.
        s3_service.store.read_keys_once().await
    } else {
        return Err(error);
    };
    verify().map_err(|error| {
        let depends_on_keys = may_be_new(&error) || error.code == Code::SignatureDoesNotMatch;
        if depends_on_keys && refreshed.is_err() {
            let message = "The credentials match none of the access keys that this server knows, \
                           and it cannot read the newest keys. Try again.";
            return S3Error::new(Code::ServiceUnavailable, message);
        }
        error
    })
}

/// Returns whether an error can mean that the credentials are newer than this gateway's copy.
pub(super) fn may_be_new(error: &S3Error) -> bool {
    matches!(error.code, Code::InvalidAccessKeyId | Code::InvalidToken)
}

/// Returns the error for a request that was allowed by earlier policies, and cannot be repeated.
pub(super) fn policies_changed() -> S3Error {
    let message = "The policies of the caller have changed in the meantime. Try again.";
    S3Error::new(Code::ServiceUnavailable, message)
}
