//! Clients for the HTTP APIs of kvfs. They implement the traits of the `api` crate, so callers can
//! use a remote process like a local one.
//!
//! [`Http`] sends requests. It pools connections, signs requests with the cluster secret, and has
//! timeouts. [`HttpChunkStore`] uses it to access a data node.

pub mod admin;
pub mod ask;
mod bulk;
pub mod calls;
mod chunk_store;
pub mod connect;
mod download;
mod frames;
pub mod http;
mod meta_admin;
pub mod metadata;
mod names;
pub mod native;
mod pieces;
pub mod pool;
pub mod s3;
mod tls;

pub use admin::HttpAdmin;
pub use ask::{Ask, HttpError, Reply};
pub use calls::Calls;
pub use chunk_store::HttpChunkStore;
pub use connect::{Connecting, Connector, Stream, TcpConnector};
pub use download::Download;
pub use frames::NoAnswer;
pub use http::Http;
pub use metadata::{HttpMetadata, framed_metadata, http_metadata};
pub use native::{Native, NativeError};
pub use s3::S3;
pub use tls::TlsConnector;
