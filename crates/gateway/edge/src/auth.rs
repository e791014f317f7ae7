//! Checks signatures before anything else, so that a request without a valid one does not even
//! learn which paths exist.

use std::sync::Arc;
use std::time::Duration;

use api::{ErrorCode, MetaError, Metadata};
use axum::http::request::Parts;
use axum::http::{Method, Uri};
use domain::keys_version::KeysVersion;
use domain::urlkey::{self, Presented, UrlKey, UrlKeyError};
use domain::view::ClusterView;
use futures_util::future::BoxFuture;
use objects::{Credentials, FollowedKeys, KeyCheck, ObjectError, Objects};
use platform::Clock;
use platform::sync::watch;

use crate::path;
use crate::reply::Failure;

/// Maximum time for which a request with a wrong signature waits while the gateway refreshes its
/// keys. The request may be signed with a key that was just created.
const NEWS_WITHIN: Duration = Duration::from_secs(1);

/// The current URL keys, which are the secrets that sign the URLs of the native (non-S3) API.
#[derive(Clone)]
pub struct UrlKeys(Arc<FollowedKeys<UrlKey>>);

impl UrlKeys {
    /// Keeps the keys up to date until the last clone is dropped.
    pub fn follow(meta: Arc<dyn Metadata>, view: watch::Receiver<Arc<ClusterView>>) -> Self {
        Self(FollowedKeys::start(view, true, move || {
            let meta = meta.clone();
            Box::pin(async move { meta.url_keys().await })
        }))
    }

    /// Returns whether there is a key. Without one, all requests are rejected.
    pub fn ready(&self) -> bool {
        !self.0.current().is_empty()
    }

    /// Waits for the first key.
    pub async fn until_ready(&self) {
        // This cannot fail, because `self` owns the sender.
        self.0
            .subscribe()
            .wait_for(|keys| !keys.is_empty())
            .await
            .ok();
    }
}

/// Authentication of requests.
#[derive(Clone)]
pub enum Auth {
    /// Requests need a signature with one of these keys.
    UrlKey(UrlKeys),
    /// All requests are accepted (`EDGE_SKIP_AUTH=1`).
    Skip,
}

impl Auth {
    /// Returns why no request can be accepted yet.
    pub fn not_ready(&self) -> Option<&'static str> {
        match self {
            Auth::UrlKey(keys) if !keys.ready() => Some("no URL key is known yet"),
            Auth::UrlKey(_) | Auth::Skip => None,
        }
    }

    /// Checks the signature of a request. Returns `None` if none is needed.
    pub(crate) async fn check(
        &self,
        parts: &Parts,
        clock: &dyn Clock,
        objects: &Objects,
    ) -> Result<Option<KeyCheck>, Failure> {
        let Auth::UrlKey(UrlKeys(keys)) = self else {
            return Ok(None);
        };
        let version = keys.version();
        let signed = SignedUrl {
            keys: keys.clone(),
            method: parts.method.clone(),
            uri: parts.uri.clone(),
            begun_s: (clock.wall_ms() / 1000) as i64,
        };
        let mut verified = signed.verify();
        if may_be_new(&verified) {
            let news =
                async { Ok::<_, ObjectError>(keys.catch_up(objects.keys_version().await?).await?) };
            let refreshed = tokio::time::timeout(NEWS_WITHIN, news).await;
            verified = signed.verify();
            if may_be_new(&verified) && !matches!(refreshed, Ok(Ok(()))) {
                let why = "the signature matches none of the URL keys that this server knows, and \
                           it cannot read the newest keys; try again";
                return Err(Failure::new(ErrorCode::Unavailable, why));
            }
        }
        verified.map_err(|error| Failure::new(ErrorCode::Unsigned, error.to_string()))?;
        Ok(Some(KeyCheck::new(version, signed)))
    }
}

/// Returns whether a refusal can mean that the key is newer than this gateway's copy.
fn may_be_new(verified: &Result<(), UrlKeyError>) -> bool {
    matches!(
        verified,
        Err(UrlKeyError::UnknownKid | UrlKeyError::Mismatch)
    )
}

/// The signed parts of a request.
struct SignedUrl {
    keys: Arc<FollowedKeys<UrlKey>>,
    method: Method,
    uri: Uri,
    /// The Unix time at which the request began. Expiry is checked against this time, so that a
    /// long upload does not fail if its URL expires meanwhile.
    begun_s: i64,
}

impl Credentials for SignedUrl {
    fn recheck(&self, version: KeysVersion) -> BoxFuture<'_, Result<bool, MetaError>> {
        Box::pin(async move {
            self.keys.catch_up(version).await?;
            Ok(self.verify().is_ok())
        })
    }
}

impl SignedUrl {
    fn verify(&self) -> Result<(), UrlKeyError> {
        let pairs: Vec<(String, String)> =
            query_pairs(self.uri.query().unwrap_or_default()).collect();
        let first = |name: &str| {
            pairs
                .iter()
                .find(|(key, _)| key == name)
                .map(|(_, value)| value.as_str())
        };

        let presented = Presented {
            sig: first("sig"),
            exp: first("exp"),
            kid: first("kid"),
        };

        let path = path::decode(self.uri.path());
        urlkey::verify(
            &self.keys.current(),
            self.method.as_str(),
            &path,
            &presented,
            self.begun_s,
        )
    }
}

/// Returns the form-decoded pairs of a query.
pub(crate) fn query_pairs(query: &str) -> impl Iterator<Item = (String, String)> + '_ {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    api::query::pairs(query).map(move |(name, value)| (text(&name), text(&value)))
}
