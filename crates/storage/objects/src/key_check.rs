//! Checks a request against access keys that are as new as the metadata that it reads or changes.
//!
//! A gateway checks signatures with its own copy of the access keys, which is stale if the gateway
//! was paused or cut off. So each lookup of a request returns the current version of the keys, and
//! each commit names the version with which the request was checked. If there is a newer version,
//! the gateway fetches those keys and checks the request again. This is optimistic concurrency
//! control.
//!
//! Example: a put is checked at version 7, and its commit is refused with version 8. If that change
//! has removed its key, the put fails. Otherwise the same commit is sent with version 8, and the
//! client notices nothing.
//!
//! **Guarantee:** a request that is sent after the removal of its key was acknowledged reads and
//! changes nothing. **Cost:** no message while the keys stay the same. **Limits:** a put writes its
//! chunks before it is refused, and a response that has begun is not stopped.

use std::sync::Arc;

use api::MetaError;
use api::metadata::Changed;
use api::reads::{Read, ReadResponse};
use domain::author::Author;
use domain::change::{Change, ChangeOptions, NewBody, Refusal};
use domain::encryption::Parent;
use domain::keys_version::KeysVersion;
use futures_util::future::BoxFuture;
use platform::sync::Mutex;

use crate::error::ObjectError;
use crate::lease::ChangeNumber;
use crate::service::Objects;

/// After this many rechecks, a commit is sent without a version and is therefore not checked again.
/// Otherwise constant changes of other access keys could starve it. This is safe, because each
/// recheck has used keys that were read after the request arrived.
const RECHECKS: usize = 3;

tokio::task_local! {
    static CURRENT: KeyCheck;
}

/// The credentials of a request.
pub trait Credentials: Send + Sync + 'static {
    /// Returns whether the credentials still give the same permissions with keys of at least this
    /// version.
    fn recheck(&self, version: KeysVersion) -> BoxFuture<'_, Result<bool, MetaError>>;

    /// Returns the author of the request's changes, for those that [imply](Change::implied_author)
    /// none.
    fn author(&self) -> Option<Author> {
        None
    }

    /// Returns a name for the sender, so that its uploads leave memory for those of others.
    fn client(&self) -> String {
        String::new()
    }
}

/// The keys with which one request was checked. Clones share their state.
#[derive(Clone)]
pub struct KeyCheck(Arc<Shared<dyn Credentials>>);

struct Shared<C: ?Sized> {
    state: Mutex<State>,
    credentials: C,
}

#[derive(Clone, Copy, Default)]
struct State {
    version: KeysVersion,
    /// Whether a lookup or commit of the request has already compared its version of the keys with
    /// the newest one.
    is_compared: bool,
    /// Whether a change of this request was executed. Later lookups then skip the check, because
    /// the client must not get a refusal for a request that has taken effect.
    has_committed: bool,
    is_revoked: bool,
}

impl KeyCheck {
    /// Begins a check. The caller must have read `version` before it verified the credentials, so
    /// that the keys it used are at least that new.
    pub fn new(version: KeysVersion, credentials: impl Credentials) -> Self {
        let state = Mutex::new(State {
            version,
            ..State::default()
        });
        Self(Arc::new(Shared { state, credentials }))
    }

    /// Applies the check to the lookups and commits of `work`, but not of tasks that it spawns.
    pub fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), work)
    }

    /// Returns whether newer keys have changed the permissions of the request.
    pub fn is_revoked(&self) -> bool {
        self.state().is_revoked
    }

    pub(crate) fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    pub(crate) fn client(&self) -> String {
        self.0.credentials.client()
    }

    /// Returns the check of the current request, or `None` for background work. Fails if the
    /// request has lost its credentials.
    fn unless_revoked() -> Result<Option<Self>, ObjectError> {
        match Self::current() {
            Some(check) if check.is_revoked() => Err(ObjectError::Revoked),
            check => Ok(check),
        }
    }

    fn state(&self) -> State {
        *self.0.state.lock()
    }
}

impl Objects {
    /// Checks the current request against the newest keys, unless one of its lookups or commits has
    /// already done so.
    pub fn confirm_keys(&self) -> BoxFuture<'_, Result<(), ObjectError>> {
        Box::pin(async move {
            if KeyCheck::current().is_some_and(|check| !check.state().is_compared) {
                self.checked_read(&Read::Cluster).await?;
            }
            Ok(())
        })
    }

    /// Reads the current version of the keys.
    pub fn keys_version(&self) -> BoxFuture<'_, Result<KeysVersion, ObjectError>> {
        Box::pin(async move {
            let (version, _) = self
                .retrying(|| self.inner.meta.keyed_read(&Read::Cluster))
                .await?;
            self.note_keys(version);
            Ok(self.newest_keys())
        })
    }

    /// Returns the newest version that a reply, the current request or the gateway's view of the
    /// cluster has shown.
    pub(crate) fn newest_keys(&self) -> KeysVersion {
        let of_request = KeyCheck::current().map(|check| check.state().version);
        KeysVersion::from(&*self.view())
            .max(*self.inner.newest_keys.lock())
            .max(of_request.unwrap_or_default())
    }

    /// Sends a read with retries. If the response shows that the access keys have changed, checks
    /// the current request again.
    pub(crate) async fn checked_read(&self, read: &Read) -> Result<ReadResponse, ObjectError> {
        let meta = &self.inner.meta;
        let Some(check) = KeyCheck::unless_revoked()?.filter(|check| !check.state().has_committed)
        else {
            return self.retrying(|| meta.read(read)).await;
        };
        let (version, response) = self.retrying(|| meta.keyed_read(read)).await?;
        self.recheck(&check, version).await?;
        Ok(response)
    }

    /// Sends a change, which is executed only if the keys still allow the current request.
    pub(crate) async fn checked_change(
        &self,
        request: &ChangeNumber,
        change: &Change,
        names_author: bool,
    ) -> Result<Changed, ObjectError> {
        let check = KeyCheck::unless_revoked()?;
        let mut options = ChangeOptions::default();
        if names_author {
            let of_request = || check.as_ref()?.0.credentials.author();
            options.author = change.implied_author().or_else(of_request);
        }
        let mut rechecks = 0;
        loop {
            options.keys = check
                .as_ref()
                .filter(|_| rechecks < RECHECKS)
                .map(|check| check.state().version);
            let changed = self.send_change(request, change, &options).await?;
            let Some(check) = &check else {
                return Ok(changed);
            };
            let Err(Refusal::OldKeys(version)) = changed.outcome else {
                let mut state = check.0.state.lock();
                state.is_compared = true;
                state.has_committed |= changed.outcome.is_ok();
                return Ok(changed);
            };

            rechecks += 1;
            self.recheck(check, version).await?;
            // KMS keys share their version with the access keys, so the new version may also have
            // disabled the KMS key that encrypts this object. Fail in that case.
            if let Some(envelope) = change.body().and_then(NewBody::envelope)
                && matches!(envelope.parent, Parent::Named { .. })
            {
                self.parent_key(envelope, None).await?;
            }
        }
    }

    /// Checks the credentials again if `version` is newer than their last check.
    async fn recheck(&self, check: &KeyCheck, version: KeysVersion) -> Result<(), ObjectError> {
        if version > check.state().version {
            self.note_keys(version);
            if !self
                .retrying(|| check.0.credentials.recheck(version))
                .await?
            {
                check.0.state.lock().is_revoked = true;
                return Err(ObjectError::Revoked);
            }
        }
        let mut state = check.0.state.lock();
        state.version = state.version.max(version);
        state.is_compared = true;
        Ok(())
    }

    fn note_keys(&self, version: KeysVersion) {
        let mut newest = self.inner.newest_keys.lock();
        *newest = version.max(*newest);
    }
}
