//! The interface to the [change feeds](domain::feed) of a store.

use async_trait::async_trait;
use domain::encryption::Envelope;
use domain::feed::{Cursor, MirrorStep, Page, PageQuery, Reversal};
use domain::{BucketName, ObjectKey};

use super::{Attributes, DecidedAt, NewMarker};
use crate::wire::error::Result;

/// The state of a key before a change.
pub struct Replaced {
    /// The key.
    pub key: ObjectKey,
    /// Whether the key had an object.
    pub existed: bool,
    /// The attributes of that object, if a history keeps it.
    pub attributes: Option<Attributes>,
    /// Its envelope, if it is encrypted.
    pub envelope: Option<Envelope>,
}

/// The feeds of all buckets.
#[async_trait]
pub trait Feeds: Send + Sync {
    /// Switches the feed of a bucket on, unless it has one.
    async fn open(&self, bucket: &BucketName, decided_at: DecidedAt) -> Result<()>;
    /// Returns some changes. Their entity tags are those that clients see.
    async fn changes(&self, bucket: &BucketName, query: &PageQuery) -> Result<Page>;
    /// Returns what the change before each place has replaced. `None` if that change is gone.
    async fn replaced(
        &self,
        bucket: &BucketName,
        places: Vec<Cursor>,
    ) -> Result<Vec<Option<Replaced>>>;
    /// Gives keys an earlier state, in one commit. Returns a result for each.
    async fn revert(
        &self,
        bucket: &BucketName,
        keys: Vec<Reversal>,
        marker: NewMarker,
        decided_at: DecidedAt,
    ) -> Result<Vec<Result<()>>>;
    /// Takes a step with the cursor that `owner` has under `name`. Returns its place, and whether
    /// it must compare first, unless it was removed.
    async fn mirror(
        &self,
        bucket: &BucketName,
        name: &str,
        owner: String,
        step: MirrorStep,
        decided_at: DecidedAt,
    ) -> Result<Option<(Cursor, bool)>>;
}
