//! Finds the buckets in the target that the source no longer has.
//!
//! An import gives each copied version a *source mark*, which names the store that it came from.
//! Buckets have no such mark. So a bucket is recognized by the marks of its versions, and an empty
//! one is reported only if it is public.

use crate::bucket::buckets;
use crate::error::Result;
use crate::job::{Job, Transfer};
use crate::listing::Listing;
use crate::report::Report;

/// The number of keys of a bucket that are searched for a source mark.
const KEYS_TO_RECOGNIZE: usize = 500;

/// Where the versions of a bucket come from. If they have several origins, the variant that is
/// declared last wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Empty,
    Clients,
    OtherSource,
    ThisSource,
}

/// Returns a report for each bucket in the target that may be from the source, and is not in
/// `present`.
pub async fn surplus_buckets(transfer: &Transfer, present: &[&str]) -> Result<Vec<Report>> {
    let mut reports = Vec::new();
    for bucket in buckets(&transfer.target).await? {
        if !present.contains(&bucket.as_str()) {
            reports.extend(examine(&mut Job::new(transfer.clone(), &bucket)).await?);
        }
    }
    Ok(reports)
}

async fn examine(job: &mut Job) -> Result<Option<Report>> {
    let mut origin = match origin(job, true).await {
        // The access key may be allowed to list only current objects, so try that instead.
        Err(error) if !error.is_transient() => origin(job, false).await?,
        found => found?,
    };
    if origin == Origin::OtherSource {
        // The source of a move can have had another address.
        job.learn_move().await?;
        if !job.moving.is_from_source {
            return Ok(None);
        }
        origin = Origin::ThisSource;
    }
    let is_public = job.is_public_here().await? == Some(true);

    let bucket = &job.bucket;
    let state = if is_public {
        ", which is public in kvfs"
    } else {
        ""
    };
    let mut report = Report::new(bucket);
    if origin == Origin::ThisSource {
        report.differ(format!(
            "{bucket}: the source no longer lists this bucket{state}; kvfs may have the only \
             copies of its objects, so keep it unless its data is no longer needed"
        ));
    } else if origin == Origin::Empty && is_public {
        report.leave_behind(format!(
            "{bucket}: the source may have removed this bucket{state}"
        ));
    } else {
        return Ok(None);
    }
    Ok(Some(report))
}

async fn origin(job: &Job, has_versions: bool) -> Result<Origin> {
    let mut listing = Listing::new(&job.transfer.target, &job.bucket, "", has_versions);
    let mut found = Origin::Empty;
    for _ in 0..KEYS_TO_RECOGNIZE {
        let Some((_, versions)) = listing.next().await? else {
            break;
        };
        for version in versions {
            if version.origin == job.origin {
                return Ok(Origin::ThisSource);
            }
            found = found.max(
                version
                    .mark
                    .map_or(Origin::Clients, |_| Origin::OtherSource),
            );
        }
    }
    Ok(found)
}
