//! Clients for the HTTP APIs of kvfs. They implement the traits of the `api` crate, so callers can
//! use a remote process like a local one.
//!
//! All HTTP requests go through a [`Transport`], which has the connections, timeouts and limits.
//! Four clients use it:
//!
//! - [`Http`] signs with the cluster secret. [`HttpChunkStore`] uses it to access a data node.
//! - [`Native`] calls the native object API, and signs its URLs.
//! - [`S3`] signs with an access key.
//! - [`ExternalClient`] calls webhooks, OIDC providers and collectors of traces.

pub mod admin;
pub mod backups;
mod bulk;
pub mod calls;
mod chunk_store;
pub mod connect;
mod download;
pub mod error;
mod evidence;
mod external;
mod frames;
pub mod http;
pub mod iam;
mod leader;
pub mod metadata;
mod names;
pub mod native;
pub mod request;
pub mod s3;
mod server_link;
#[cfg(test)]
mod tests;
mod tls;
mod transport;

pub use admin::HttpAdmin;
pub use calls::Calls;
pub use chunk_store::HttpChunkStore;
pub use connect::{Connector, Stream, TcpConnector};
pub use domain::sentences::TlsProblem;
pub use download::{Download, bare_etag};
pub use error::{ErrorCode, NativeError};
pub use external::{Endpoint, ExternalClient, ExternalConnector};
pub use frames::NoResponse;
pub use http::Http;
pub use leader::LeaderFilter;
pub use metadata::{HttpMetadata, framed_metadata, http_metadata};
pub use native::Native;
pub use request::{HttpError, HttpRequest, Reply, not_a_store};
pub use s3::S3;
pub use server_link::ServerLink;
pub use tls::TlsConnector;
pub use transport::{Payload, Transport};
