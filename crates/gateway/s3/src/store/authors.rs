//! Reads who has written versions and made changes.
//!
//! The authors are no part of the rows that lookups, lists and feeds return. So notifications and
//! replication, which pass these rows on, cannot reveal them.

use api::Query;
use domain::author::Author;
use domain::feed::Cursor;
use domain::level::OPTIONS_LEVEL;
use domain::{BucketName, LogPosition, ObjectKey};
use iam::Identities;
use s3_wire::error::Result;

use super::{Store, refused};

impl Store {
    /// Returns the author of each version or delete marker, which is given by its key and number.
    pub(crate) async fn authors_of_versions(
        &self,
        bucket: &BucketName,
        versions: Vec<(ObjectKey, LogPosition)>,
    ) -> Result<Vec<Option<String>>> {
        let count = versions.len();
        self.authors(count, Query::version_authors(bucket.clone(), versions))
            .await
    }

    /// Returns the author of the change directly before each cursor.
    pub(crate) async fn authors_of_changes(
        &self,
        bucket: &BucketName,
        cursors: Vec<Cursor>,
    ) -> Result<Vec<Option<String>>> {
        let count = cursors.len();
        self.authors(count, Query::change_authors(bucket.clone(), cursors))
            .await
    }

    async fn authors(
        &self,
        count: usize,
        query: Query<Vec<Option<Author>>>,
    ) -> Result<Vec<Option<String>>> {
        if count == 0
            || !self
                .objects
                .has_level(OPTIONS_LEVEL)
                .await
                .map_err(refused)?
        {
            return Ok(vec![None; count]);
        }
        let authors = self.query(query).await?;

        // An older copy of the identities would show a new user as removed.
        let directory = self.fresh_directory().await?;
        let describe = |author: &Option<Author>| Some(directory.describe_author(author.as_ref()?));
        Ok(authors.iter().map(describe).collect())
    }
}
