//! The change feeds of a cluster.

use api::Query;
use domain::BucketName;
use domain::change::{Change, FeedChange, Outcome, Refusal};
use domain::feed::{Cursor, KeptChange, MirrorStep, Page, PageQuery, Reversal, Step};
use domain::level::FEED_LEVEL;

use super::attributes::{self, shown_etag};
use super::{Cluster, refused, unexpected};
use crate::store::{DecidedAt, NewMarker, Replaced};
use crate::wire::error::{Code, Result, S3Error};

impl Cluster {
    /// Switches the feed of a bucket on, unless it has one.
    pub async fn open_feed(&self, bucket: &BucketName, decided_at: DecidedAt) -> Result<()> {
        self.step(bucket, Step::Open, decided_at).await.map(drop)
    }

    /// Returns some changes. Their entity tags are those that clients see.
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

    /// Returns what the change before each place has replaced. `None` if that change is gone.
    pub async fn replaced(
        &self,
        bucket: &BucketName,
        places: Vec<Cursor>,
    ) -> Result<Vec<Option<Replaced>>> {
        let rows = self.query(Query::kept(bucket.clone(), places)).await?;
        let replaced = |kept: KeptChange| {
            let object = kept.version.map(|it| attributes::object(kept.row.at, &it));
            Ok(Replaced {
                attributes: object.transpose()?.map(|it| it.attributes),
                envelope: kept.envelope,
                existed: kept.row.before.is_some(),
                key: kept.row.key,
            })
        };
        rows.into_iter()
            .map(|it| it.map(replaced).transpose())
            .collect()
    }

    /// Gives keys an earlier state, in one commit. Returns a result for each.
    pub async fn revert(
        &self,
        bucket: &BucketName,
        keys: Vec<Reversal>,
        marker: NewMarker,
        decided_at: DecidedAt,
    ) -> Result<Vec<Result<()>>> {
        let marker = attributes::of_marker(marker);
        let of_key = |refusal: Refusal| match refusal {
            Refusal::Changed => S3Error::new(
                Code::PreconditionFailed,
                "A client has changed it since the plan.",
            ),
            refusal => refused(refusal.into()),
        };
        match self
            .step(bucket, Step::Revert { keys, marker }, decided_at)
            .await?
        {
            Outcome::Reverted(results) => {
                Ok(results.into_iter().map(|it| it.map_err(of_key)).collect())
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Takes a step with the cursor that `owner` has under `name`. Returns its place, and whether
    /// it must compare first, unless it was removed.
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
        if !self.has_level(FEED_LEVEL).await? {
            let message = "Change feeds need newer coordinators: upgrade all.";
            return Err(S3Error::new(Code::ServiceUnavailable, message));
        }
        let change = Change::Feed(FeedChange::Step {
            bucket: bucket.clone(),
            settings,
            step,
        });
        self.objects.commit(change).await.map_err(refused)
    }
}
