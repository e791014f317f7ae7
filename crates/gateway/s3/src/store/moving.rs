//! The changes and reads of a lazy import, which [moves](domain::moving) a bucket in from another
//! store, the *source*.

use domain::BucketName;
use domain::change::moving::{Adoption, MoveStep};
use domain::change::{Change, Precondition};
use domain::moving::freeing::Verdicts;
use domain::moving::{RemotePart, SourceVersion};
use domain::record::ObjectName;
use s3_wire::attributes::moving::RemoteContent;
use s3_wire::error::Result;

use super::attributes::{encode_checksum, stored_etag};
use super::objects::{new_version, stored, with_stored_tags};
use super::{Store, refused, refused_condition};
use crate::model::{Attributes, Stored, Summary};

impl Store {
    /// Returns the id of the cluster. `None` while this gateway has not learned it.
    pub(crate) fn known_cluster_id(&self) -> Option<u128> {
        Some(self.objects.view().cluster_id).filter(|id| *id != 0)
    }

    /// Begins the move of a bucket from the target with this name, unless it has begun.
    pub(crate) async fn begin_move(&self, bucket: &BucketName, source: String) -> Result<()> {
        let begun = self.objects.begin_move(bucket.clone(), source);
        begun.await.map_err(refused)
    }

    /// Does the same as [`Self::put`], for a version whose bytes stay in the source for now. It
    /// gets the ETag and the checksums of its original.
    pub(crate) async fn put_remote(
        &self,
        name: &ObjectName,
        attributes: &Attributes,
        content: RemoteContent,
        when: Precondition,
    ) -> Result<Stored> {
        let size = content.version.size;
        let summary = Summary {
            etag: content.version.etag.clone(),
            checksum: content.checksum,
        };
        let parts = Vec::from_iter(content.parts.iter().map(|part| RemotePart {
            size: part.size,
            attributes: encode_checksum(&part.checksum),
        }));
        let encryption = attributes.encryption.clone();
        let body = self
            .objects
            .new_remote_body(content.version, parts, encryption);
        let body = body.await.map_err(refused)?;

        let when = with_stored_tags(when);
        let put = new_version(name, attributes, &summary, body, size, when.clone());
        let outcome = self.objects.commit(Change::Put(put)).await;
        let outcome = outcome.map_err(|error| refused_condition(error, &when))?;
        stored(outcome, size, summary)
    }

    /// Returns what this store has of some versions in the source of a bucket.
    pub(crate) async fn verdicts(
        &self,
        bucket: &BucketName,
        versions: Vec<SourceVersion>,
    ) -> Result<Verdicts> {
        let verdicts = self.objects.verdicts(bucket.clone(), versions);
        verdicts.await.map_err(refused)
    }

    /// Records versions of the source whose copies exist. The copies are named with the ETags that
    /// S3 shows.
    pub(crate) async fn adopt_originals(
        &self,
        bucket: &BucketName,
        mut adoptions: Vec<Adoption>,
    ) -> Result<()> {
        for adoption in &mut adoptions {
            adoption.copy_etag = stored_etag(&adoption.copy_etag);
        }
        let step = MoveStep::Adopt(adoptions);
        let outcome = self.objects.move_step(bucket.clone(), step).await;
        outcome.map(drop).map_err(refused)
    }
}
