//! The requests with which an import takes part in the [move](domain::moving) of a bucket.
//!
//! An *original* is a version in the source. The store deletes an original only if it has a record
//! of it. A version that a lazy import creates without its bytes brings that record along. All
//! other copies, such as delete markers and the work of an ordinary import, are *adopted* here, in
//! batches.

use bootstrap::client_file::DEFAULT_REGION;
use domain::change::moving::Adoption;
use domain::moving::freeing::Verdicts;
use domain::moving::{MAX_BATCH, SourceVersion};
use http::Method;
use s3_wire::attributes::moving::NewMove;
use serde::Serialize;

use crate::error::{Result, TransferError};
use crate::job::{Job, Moving, Skipped};
use crate::remote::{Remote, Request};

/// Returns what a kvfs has of some versions in the source of its bucket. Each [`MAX_BATCH`]
/// versions take one request, and are judged without regard to the others.
pub async fn verdicts(
    target: &Remote,
    bucket: &str,
    versions: &[SourceVersion],
) -> Result<Verdicts> {
    let mut batches = versions.chunks(MAX_BATCH);
    let mut all = ask(target, bucket, batches.next().unwrap_or_default()).await?;
    for batch in batches {
        let more = ask(target, bucket, batch).await?;
        all.verdicts.extend(more.verdicts);
    }
    Ok(all)
}

/// Returns whether a kvfs may delete at the source of its bucket, or was allowed to in the past.
pub async fn is_moved_in(target: &Remote, bucket: &str) -> Result<bool> {
    let state = state(target, bucket).await?;
    Ok(state.is_some_and(|state| state.is_moved_in))
}

/// Returns the error for an import that would delete or overwrite in a bucket that has moved in.
pub fn undoes_move(bucket: &str) -> TransferError {
    TransferError::Invalid(format!(
        "the bucket {bucket} has moved to kvfs, and --free-source has allowed deletes at its \
         source, so --delete and --overwrite would destroy the only copies of objects; run the \
         import without them, or name only the other buckets"
    ))
}

/// Returns the URL of a target through which a kvfs reads this store as the source of a move.
pub fn target_url(source: &Remote) -> String {
    let settings = source.settings();
    let url = format!("s3+{}", settings.endpoint.url());
    if settings.region == DEFAULT_REGION {
        url
    } else {
        format!("{url}?region={}", settings.region)
    }
}

impl Job {
    /// Finds out whether the bucket has a move, and what that means for this import.
    pub(crate) async fn learn_move(&mut self) -> Result<()> {
        let Some(state) = state(&self.transfer.target, &self.bucket).await? else {
            return Ok(());
        };
        let options = &self.transfer.options;
        let url = state.url.as_deref();
        let is_from_source = url.is_some_and(|url| self.transfer.source.has_address_of(url));
        self.moving = Moving {
            // Only the administrator sees the URL. But nobody may take a read that the store passes
            // on to the source for a comparison of two copies.
            needs_verdicts: url.is_some() || state.is_moved_in || options.compares_content,
            is_from_source,
            records_originals: is_from_source && !options.only_compares,
            is_moved_in: state.is_moved_in,
        };
        Ok(())
    }

    /// Fails if this import would undo a move, or could not tell a move which versions it means,
    /// because it would list them without their ids. `versioning` is that of the source's bucket.
    pub(crate) fn check_move(&self, versioning: &Result<String>) -> Result<()> {
        let options = &self.transfer.options;
        if self.moving.is_moved_in && (options.deletes || options.overwrites) {
            return Err(undoes_move(&self.bucket));
        }
        if options.lazy_source.is_none() && !self.moving.is_moved_in {
            return Ok(());
        }

        let problem = match versioning {
            Err(error) if error.is_transient() => return Err(error.clone()),
            Err(error) => format!(
                "its versioning cannot be read: {error}; give the source's access key the \
                 permission s3:GetBucketVersioning"
            ),
            Ok(status) if !status.is_empty() && self.skips(Skipped::Versions) => format!(
                "it has versioning, and a move knows its versions by their ids, so leave out {}",
                self.skip_argument("versions")
            ),
            Ok(_) => return Ok(()),
        };
        Err(TransferError::Invalid(problem))
    }

    /// Begins the move of the bucket, if the import is lazy.
    pub(crate) async fn begin_move(&mut self) -> Result<()> {
        let options = &self.transfer.options;
        let Some(source) = options.lazy_source.clone() else {
            return Ok(());
        };
        if options.only_compares {
            return Ok(());
        }

        let request = self.request(Method::PUT, "").with("kvfs-move", "");
        let document = to_json(&NewMove { source });
        self.transfer.target.call(&request, &document).await?;
        self.moving.needs_verdicts = true;
        self.moving.is_from_source = true;
        self.moving.records_originals = true;
        Ok(())
    }

    /// Records originals whose copies exist.
    pub(crate) async fn adopt_originals(&self, adoptions: &[Adoption]) -> Result<()> {
        for batch in adoptions.chunks(MAX_BATCH) {
            let document = to_json(&batch);
            let request = self.request(Method::POST, "").with("kvfs-adopt", "");
            let request = request.with_digest(&document)?;
            self.transfer.target.call(&request, &document).await?;
        }
        Ok(())
    }
}

/// Encodes the document of a request.
pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the documents of a move contain no maps")
}

/// Returns the state of a bucket's move, without any verdict. Returns `None` if the bucket does not
/// exist, the access key may not list it, or the store is too old to have moves.
async fn state(target: &Remote, bucket: &str) -> Result<Option<Verdicts>> {
    match ask(target, bucket, &[]).await {
        Err(error @ TransferError::Refused { .. }) if !error.is_transient() => Ok(None),
        state => state.map(Some),
    }
}

async fn ask(target: &Remote, bucket: &str, versions: &[SourceVersion]) -> Result<Verdicts> {
    let request = Request::new(Method::POST, bucket, "").with("kvfs-verdicts", "");
    let document = to_json(&versions);
    let attempt = || async {
        let (_, body) = target.exchange(&request, &document).await?;
        match serde_json::from_slice::<Verdicts>(&body) {
            Ok(found) if found.verdicts.len() == versions.len() => Ok(found),
            _ => Err(target.broken(format!("its response to {request} is invalid"))),
        }
    };
    target.retrying(attempt).await
}
