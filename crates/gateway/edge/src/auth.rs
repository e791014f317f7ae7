//! Checks signatures before anything else, so that a request without a valid one does not even
//! learn which paths exist.

use std::sync::Arc;

use api::{Clock, Metadata};
use axum::http::request::Parts;
use domain::urlkey::{self, Presented, UrlKey, UrlKeyError};
use domain::view::ClusterView;
use percent_encoding::percent_decode_str;
use tokio::sync::watch;

use crate::path;

/// The current URL keys.
#[derive(Clone)]
pub struct UrlKeys(watch::Receiver<Arc<Vec<UrlKey>>>);

impl UrlKeys {
    /// Keeps the keys up to date until the last clone is dropped.
    pub fn follow(meta: Arc<dyn Metadata>, view: watch::Receiver<Arc<ClusterView>>) -> Self {
        Self(objects::follow_keys(view, true, move || {
            let meta = meta.clone();
            async move { meta.url_keys().await }
        }))
    }

    /// Returns whether there is a key. Without one, all requests are rejected.
    pub fn ready(&self) -> bool {
        !self.0.borrow().is_empty()
    }

    /// Waits for the first key.
    pub async fn until_ready(&self) {
        // This cannot fail, because the sender exists as long as there is a receiver.
        self.0.clone().wait_for(|keys| !keys.is_empty()).await.ok();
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

    /// Checks the signature of a request.
    pub(crate) fn check(&self, parts: &Parts, clock: &dyn Clock) -> Result<(), UrlKeyError> {
        let Auth::UrlKey(keys) = self else {
            return Ok(());
        };
        let pairs: Vec<(String, String)> =
            query_pairs(parts.uri.query().unwrap_or_default()).collect();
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

        let path = path::decode(parts.uri.path());
        let now = (clock.wall_ms() / 1000) as i64;
        urlkey::verify(
            &keys.0.borrow(),
            parts.method.as_str(),
            &path,
            &presented,
            now,
        )
    }
}

/// Returns the form-decoded pairs of a query.
pub(crate) fn query_pairs(query: &str) -> impl Iterator<Item = (String, String)> + '_ {
    let decode = |text: &str| {
        let spaced = text.replace('+', " ");
        percent_decode_str(&spaced).decode_utf8_lossy().into_owned()
    };
    query
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(move |pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decode(key), decode(value))
        })
}
