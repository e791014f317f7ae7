//! Lists a bucket in the source of a move.
//!
//! The requests are those of an import. The metadata knows a version by what the import's list has
//! shown, and a store may show other times or ETags in another kind of list.

use std::collections::BTreeSet;

use domain::moving::{SourceError, SourceVersion};

use super::{Source, SourceResult, failure};
use crate::listing::Listing;
use crate::settings::versioning;

/// The keys of a bucket in order, each with all its versions.
pub struct Versions {
    listing: Listing,
    has_versions: bool,
}

impl Source {
    /// Begins a list of a whole bucket.
    pub async fn list(&self, bucket: &str) -> SourceResult<Versions> {
        let status = versioning(&self.remote, bucket).await;
        let has_versions = !status.map_err(|error| failure(&error))?.is_empty();
        Ok(Versions {
            listing: Listing::new(&self.remote, bucket, "", has_versions),
            has_versions,
        })
    }

    /// Returns whether a bucket has any version. A bucket that the access key may not list counts
    /// as one that has.
    pub async fn may_have_objects(&self, bucket: &str) -> SourceResult<bool> {
        let first = async {
            let mut versions = self.list(bucket).await?;
            let has_key = versions.next_key().await?.is_some();
            Ok::<_, SourceError>(has_key || !versions.unnamed().is_empty())
        };
        match first.await {
            Err(SourceError::Refused(_)) => Ok(true),
            found => found,
        }
    }
}

impl Versions {
    /// Returns whether the bucket has versioning, or has ever had it.
    pub fn has_versions(&self) -> bool {
        self.has_versions
    }

    /// Returns the versions of the next key, the oldest first. `None` at the end.
    pub async fn next_key(&mut self) -> SourceResult<Option<Vec<SourceVersion>>> {
        let entry = self.listing.next_in_source().await;
        let Some((key, versions)) = entry.map_err(|error| failure(&error))? else {
            return Ok(None);
        };
        let originals = versions
            .iter()
            .map(|version| version.to_source(&key, self.has_versions));
        Ok(Some(originals.collect()))
    }

    /// Returns the keys so far that are not UTF-8, with percent-encoding. No import copies them.
    pub fn unnamed(&self) -> &BTreeSet<String> {
        &self.listing.unnamed
    }
}
