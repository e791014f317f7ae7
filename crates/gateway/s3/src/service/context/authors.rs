//! Shows the [authors](s3_wire::attributes::authors) of objects and changes to the administrator
//! and to operators.
//!
//! Their keys also sign for others: in presigned URLs, and in proxies, mirrors and replication
//! rules. So a request gets authors only if it asks for them, and is no link.

use admin_api::caller::AdminPermission;
use api::headers::WANT_AUTHOR;
use api::routes::FromSession;
use domain::feed::{Cursor, Page as FeedPage};
use domain::{LogPosition, ObjectKey};
use iam::access::Caller;
use iam::{ADMIN, operators};
use s3_wire::error::{Code, Result};

use super::RequestContext;
use crate::model::{Entry, Object, Page};

impl RequestContext<'_> {
    /// Returns the author of the object that the request names, if the caller gets to see it.
    pub async fn author_of_object(&self, object: &Object) -> Result<Option<String>> {
        if !self.shows_authors() {
            return Ok(None);
        }
        let name = self.object_name()?;
        let version = vec![(name.key, LogPosition(object.number))];
        // Boxed, so that the future of each read stays small.
        let authors = Box::pin(self.store().authors_of_versions(&name.bucket, version)).await?;
        Ok(authors.into_iter().next().flatten())
    }

    /// Returns the authors of the versions and delete markers of a page, in their order. The result
    /// is empty unless the caller gets to see them.
    pub async fn authors_of_versions(&self, page: &Page) -> Result<Vec<Option<String>>> {
        if !self.shows_authors() {
            return Ok(Vec::new());
        }
        let mut versions = Vec::new();
        for entry in &page.entries {
            if let (Entry::Object { key, .. } | Entry::Marker { key, .. }, Some(number)) =
                (entry, entry.place())
            {
                let key = ObjectKey::parse(key).map_err(|_| Code::InternalError)?;
                versions.push((key, number));
            }
        }
        let bucket = self.bucket_name()?;
        self.store().authors_of_versions(bucket, versions).await
    }

    /// Returns the authors of the changes of a page, in their order. The result is empty unless the
    /// caller gets to see them.
    pub async fn authors_of_changes(&self, page: &FeedPage) -> Result<Vec<Option<String>>> {
        if !self.shows_authors() {
            return Ok(Vec::new());
        }
        let cursors = page.changes.iter().map(|change| Cursor {
            after: change.number,
            ..page.end
        });
        let bucket = self.bucket_name()?;
        self.store()
            .authors_of_changes(bucket, cursors.collect())
            .await
    }

    fn shows_authors(&self) -> bool {
        // A parameter can stand for a header, but a proxy signs the parameters of its visitors.
        let is_parameter = |(name, _): &(String, String)| name.eq_ignore_ascii_case(WANT_AUTHOR);
        if self.header(WANT_AUTHOR).is_none() || self.query.iter().any(is_parameter) {
            return false;
        }
        let is_in_header = self
            .origin
            .signing
            .is_some_and(|signing| signing.is_in_header());
        if !is_in_header && self.extensions.get::<FromSession>().is_none() {
            return false;
        }
        match &self.caller {
            Caller::Account(account) => account == ADMIN,
            caller => {
                let value = |key: &str| self.origin.value(self.s3_service, key, self.headers);
                operators::permission_of(caller, &|key, _| value(key)) >= AdminPermission::Operate
            }
        }
    }
}
