//! What gateways need for a [move](domain::moving): access to its source, and metadata reads.
//!
//! A *body* is the content of an object version. A *remote body* only names its *original*, a
//! version in another S3 store, which is the *source*.

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use domain::moving::freeing::{VerdictQuery, Verdicts};
use domain::moving::space::FetchSpace;
use domain::moving::{MoveState, RemoteBody, RemotePage, SourceError};
use domain::{BucketName, LogPosition};
use serde::{Deserialize, Serialize};

/// The header with which a store names itself in each request to a source. Its value is the id of
/// the cluster, as 32 hex digits. A gateway refuses a request with its own id, because the source's
/// former address can lead to the store, where the same key finds the same versions.
pub const HEADER_READER: &str = "x-amz-kvfs-moving-to";

/// The sources of all moves.
#[async_trait]
pub trait Sources: Send + Sync + 'static {
    /// Begins to read a range of the original, which is not empty. Succeeds only if the response
    /// has the original's ETag and exactly this range, so the bytes are never those of another
    /// version. [`SourceError::Lost`] requires that the source has the bucket.
    async fn read(
        &self,
        body: &RemoteBody,
        range: Range<u64>,
    ) -> Result<Box<dyn SourceBytes>, SourceError>;

    /// Succeeds if the source has the original, with its ETag and its length. Reads no bytes.
    async fn check(&self, body: &RemoteBody) -> Result<(), SourceError>;
}

/// A running download from a source.
#[async_trait]
pub trait SourceBytes: Send {
    /// Returns the next bytes, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, SourceError>;

    /// Begins a verification, if the download is of a whole original whose digest is known.
    fn verifier(&self) -> Option<Box<dyn Verifier>>;
}

/// Verifies all bytes of an original. They can come from several downloads, and from the disks.
#[async_trait]
pub trait Verifier: Send {
    /// Adds the next bytes.
    async fn add(&mut self, frame: &Bytes);

    /// Returns whether the bytes are those that the source has. This can read them again.
    async fn confirms(self: Box<Self>) -> bool;
}

/// The content of [`Read::Moving`](crate::reads::Read::Moving). Only a store that has reached
/// [`MOVING_LEVEL`](domain::level::MOVING_LEVEL) can decode it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MovingRead {
    /// The states of all moves.
    States,
    /// A page of the remote bodies of a move.
    Bodies {
        /// The bucket that moves.
        bucket: BucketName,
        /// Only bodies after this one.
        after: Option<LogPosition>,
        /// Leaves out the bodies whose fetch a lease other than this one has claimed.
        for_lease: Option<LogPosition>,
    },
    /// What this store has of some versions of the source.
    Verdicts(VerdictQuery),
    /// The space on the disks. Only the leader responds, because it probes the nodes.
    Space,
}

/// The response to a [`MovingRead`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    missing_docs,
    reason = "the variants of `MovingRead` have the same names"
)]
pub enum MovingResponse {
    States(Vec<MoveState>),
    Bodies(RemotePage),
    Verdicts(Verdicts),
    Space(FetchSpace),
}
