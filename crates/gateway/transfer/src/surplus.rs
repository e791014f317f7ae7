//! Finds the buckets in the target that the source no longer has.
//!
//! An import gives each copied version a *source mark*, which names the store that it came from.
//! Buckets have no such mark. So a bucket is recognized by the marks of its versions, and an empty
//! one is reported only if it is public.

use crate::bucket::buckets;
use crate::error::Result;
use crate::job::{Job, Transfer};
use crate::listing::Listing;
use crate::plan::Version;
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

/// The data that would be lost with a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Contents {
    /// Nothing but unchanged copies from this source.
    OnlyCopies,
    /// At least one version that a client or another import has written or changed.
    OtherData,
    /// The versions cannot be listed.
    Unknown,
}

impl Contents {
    /// Classifies one version. `origin` is the name of this source in source marks.
    fn of(version: &Version, origin: &str) -> Self {
        let is_unchanged = version.mark.as_ref().is_some_and(|mark| !mark.is_changed);
        // A delete marker has no data to lose.
        if version.is_marker || is_unchanged && version.origin == origin {
            Self::OnlyCopies
        } else {
            Self::OtherData
        }
    }

    /// Returns the advice for the bucket. It has a command that deletes the bucket only if no
    /// client would lose data.
    fn remedy(self, bucket: &str) -> String {
        let finding = match self {
            Self::OnlyCopies => {
                return format!(
                    "keep it, or delete it and all its objects with `kvfs rb {bucket} --force`"
                );
            }
            Self::OtherData => "it has objects",
            Self::Unknown => "its versions cannot be listed, and it may have objects",
        };
        format!(
            "{finding} that a client or another import has written or changed in kvfs, so keep \
             it, or save those objects before you remove the bucket"
        )
    }
}

/// Returns a report for each bucket in the target that may be from the source, and is not in
/// `present`.
pub async fn surplus_buckets(transfer: &Transfer, present: &[&str]) -> Result<Vec<Report>> {
    let mut reports = Vec::new();
    for bucket in buckets(&transfer.target).await? {
        if !present.contains(&bucket.as_str()) {
            reports.extend(examine(&Job::new(transfer.clone(), &bucket)).await?);
        }
    }
    Ok(reports)
}

async fn examine(job: &Job) -> Result<Option<Report>> {
    let origin = match origin(job, true).await {
        // The access key may be allowed to list only current objects, so try that instead.
        Err(error) if !error.is_transient() => origin(job, false).await?,
        found => found?,
    };
    if origin == Origin::OtherSource {
        return Ok(None);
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
        let remedy = contents(job).await?.remedy(bucket);
        report.differ(format!(
            "{bucket}: the source no longer lists this bucket{state}; {remedy}"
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

/// Lists the bucket up to the first version that is not a copy. A sample would not do, because any
/// key can be a client's.
async fn contents(job: &Job) -> Result<Contents> {
    let mut listing = Listing::new(&job.transfer.target, &job.bucket, "", true);
    listing.shows_own_keys = true;
    let is_other = |version: &Version| Contents::of(version, &job.origin) == Contents::OtherData;
    loop {
        match listing.next().await {
            Ok(Some((_, all))) if all.iter().any(is_other) => return Ok(Contents::OtherData),
            Ok(Some(_)) => {}
            Ok(None) if listing.unnamed.is_empty() => return Ok(Contents::OnlyCopies),
            // An import never copies a key that is not UTF-8.
            Ok(None) => return Ok(Contents::OtherData),
            Err(error) if error.is_transient() => return Err(error),
            Err(_) => return Ok(Contents::Unknown),
        }
    }
}

#[cfg(test)]
mod tests {
    use s3::store::SourceMark;

    use super::*;

    #[test]
    fn only_a_bucket_of_unchanged_copies_gets_the_delete_command() {
        let copy = |origin: &str, is_changed: bool| {
            let mut mark = SourceMark::new(Version::default().identity());
            mark.is_changed = is_changed;
            Version {
                mark: Some(mark),
                origin: origin.into(),
                ..Version::default()
            }
        };
        let cases = [
            ("a copy", copy("this", false), true),
            ("a changed copy", copy("this", true), false),
            ("another import", copy("other", false), false),
            ("a client's object", Version::default(), false),
        ];
        for (case, version, has_command) in cases {
            let remedy = Contents::of(&version, "this").remedy("b");
            assert_eq!(
                remedy.contains("`kvfs rb b --force`"),
                has_command,
                "{case}"
            );
        }
        assert!(!Contents::Unknown.remedy("b").contains("--force"));
    }
}
