//! Requests to services outside of the store, such as OIDC providers.
//!
//! Only the operator chooses their addresses, so a client cannot make a gateway call an arbitrary
//! address.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::{Request, Response};

/// The longest response, in bytes.
pub const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// A request extension which says that only the status and headers of the response are needed. The
/// body is dropped, so it may be long, slow or broken.
#[derive(Clone, Copy)]
pub struct IgnoreBody;

/// A request extension with the CAs, in PEM, that verify the server in place of the client's own.
#[derive(Clone)]
pub struct TrustedCa(pub String);

/// An HTTP client with a deadline. It follows redirects only within an origin.
#[async_trait]
pub trait HttpClient: Send + Sync + 'static {
    /// Sends a request. The error says why there is no complete response.
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String>;
}

/// Creates a client from the file with its trusted certificate authorities, and its timeout.
pub type NewClient = fn(Option<PathBuf>, Duration) -> Arc<dyn HttpClient>;
