//! Reads change feeds, and moves cursors in them. A feed is the ordered list of the changes to a
//! bucket's objects, and a cursor is a reader's position in that list.

use api::Query;
use domain::BucketName;
use domain::change::{Change, FeedChange, Outcome};
use domain::feed::{Cursor, MirrorStep, Page, PageQuery, Step};
use s3_wire::error::Result;

use super::attributes::shown_etag;
use super::{Store, refused, unexpected};
use crate::model::DecidedAt;

impl Store {
    /// Switches the feed of a bucket on, unless it has one.
    pub async fn open_feed(&self, bucket: &BucketName, decided_at: DecidedAt) -> Result<()> {
        self.step(bucket, Step::Open, decided_at).await.map(drop)
    }

    /// Returns a page of changes, with ETags in the form that S3 clients see.
    pub async fn changes(&self, bucket: &BucketName, query: &PageQuery) -> Result<Page> {
        let query = Query::changes(bucket.clone(), query.clone());
        let page = self.query(query).await?;
        let mut page = page.map_err(|refusal| refused(refusal.into()))?;
        for change in &mut page.changes {
            for object in change.row.before.iter_mut().chain(&mut change.row.after) {
                object.etag = shown_etag(&object.etag);
            }
        }
        Ok(page)
    }

    /// Returns since when a feed has recorded changes, in Unix milliseconds.
    pub async fn feed_began(&self, bucket: &BucketName) -> Result<u64> {
        self.query(Query::feed_began(bucket.clone())).await
    }

    /// Applies `step` to the cursor of a *mirror*, a client that copies the bucket to another
    /// store. `owner` and `name` identify the cursor. Returns the cursor's position, and whether
    /// the mirror must first compare all keys. Returns `None` if the cursor was removed.
    pub async fn mirror(
        &self,
        bucket: &BucketName,
        name: &str,
        owner: String,
        step: MirrorStep,
        decided_at: DecidedAt,
    ) -> Result<Option<(Cursor, bool)>> {
        let name = name.into();
        match self
            .step(bucket, Step::Mirror { name, owner, step }, decided_at)
            .await?
        {
            Outcome::Cursor { at, is_comparing } => Ok(Some((at, is_comparing))),
            Outcome::Done => Ok(None),
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn step(
        &self,
        bucket: &BucketName,
        step: Step,
        settings: DecidedAt,
    ) -> Result<Outcome> {
        let change = Change::Feed(FeedChange::Step {
            bucket: bucket.clone(),
            settings,
            step,
        });
        self.objects.commit(change).await.map_err(refused)
    }
}
