//! Brings back an old version of an object, by copying it to a new, current version.
//!
//! `CopyObject` carries the content, the headers and the tags, but gives the copy a private ACL. So
//! the request repeats the ACL of the version, and the object is never visible without it. The copy
//! is then compared with its original, and each property that it lacks is reported as a [`Gap`].
//!
//! A retention or a legal hold is not copied. The old version keeps it, and a second lock, which
//! nobody has asked for, could be impossible to remove.

use std::collections::BTreeSet;

use domain::timestamp::parse_rfc3339_ms;
use futures_util::future::BoxFuture;
use http::{HeaderMap, Method, StatusCode};
use iam::access::acl::{Acl, Grantee, Permission};
use s3_wire::xml::Element;

use super::Listed;
use crate::error::Result;
use crate::properties::{HOLD, UNTIL};
use crate::remote::{Remote, Request, text};

/// A property of a version that its restored copy lacks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Gap {
    /// The caller may not read the ACL of the version, so the copy is private.
    #[error("its ACL was not restored, because reading it needs s3:GetObjectVersionAcl")]
    UnreadableAcl,
    /// The store has refused or ignored the ACL, for this reason.
    #[error("its ACL was not restored: {0}")]
    Acl(String),
    /// The version belongs to this account, and the copy to another one.
    #[error("its owner, the account {0}, was not restored")]
    Owner(String),
    /// The version has a legal hold, or a longer retention than the copy.
    #[error("its retention or legal hold protects only the old version")]
    Lock,
}

impl Remote {
    /// Makes a copy of an old `version` the current object of its key, provided that `current`, an
    /// object or a delete marker, is still the newest entry. Otherwise it fails with an error for
    /// which [`is_overtaken`](crate::TransferError::is_overtaken) holds.
    pub fn restore_version<'a>(
        &'a self,
        bucket: &'a str,
        version: &'a Listed,
        current: &'a Listed,
    ) -> BoxFuture<'a, Result<Vec<Gap>>> {
        Box::pin(async move {
            let found = self.head(bucket, version).await?;
            let acl = self.acl(bucket, version).await?;
            let put = Request::new(Method::PUT, bucket, &version.key);
            let private = if current.is_marker {
                put.header("if-none-match", "*")?
            } else {
                put.header("if-match", &format!("\"{}\"", current.etag))?
            };
            let mut shared = private.clone();
            let spellings = acl.iter().flat_map(|acl| acl.spellings(&acl.owner));
            for (name, value) in spellings.take(1).flatten() {
                shared = shared.header(name, &value)?;
            }

            let to = (bucket, version.key.as_str());
            let has_grants = shared.headers != private.headers;
            let copy = |headers| self.copy_found(bucket, version, &found, to, headers);
            let mut gaps = Vec::new();
            let response = match copy(shared.headers).await {
                // The content matters more than its ACL, which the bucket or a policy may forbid.
                Err(error)
                    if has_grants
                        && matches!(
                            error.status(),
                            Some(StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN)
                        ) =>
                {
                    gaps.push(Gap::Acl(error.to_string()));
                    copy(private.headers).await?
                }
                copied => copied?,
            };

            let copy = Listed {
                version_id: text(&response, "x-amz-version-id").map(Into::into),
                ..version.clone()
            };
            match acl {
                None => gaps.push(Gap::UnreadableAcl),
                Some(acl) if gaps.is_empty() => gaps.extend(self.acl_gap(bucket, &copy, acl).await),
                Some(_) => {}
            }
            if self.lacks_lock(bucket, &copy, &found).await {
                gaps.push(Gap::Lock);
            }
            Ok(gaps)
        })
    }

    /// Returns whether two objects grant the same to others than their owners. An ACL that the
    /// caller may not read cannot be restored either, and so counts as equal.
    pub(super) async fn shares_alike(
        &self,
        bucket: &str,
        copy: &Listed,
        original: &Listed,
    ) -> Result<bool> {
        let Some(theirs) = self.acl(bucket, original).await? else {
            return Ok(true);
        };
        let ours = self.acl(bucket, copy).await?;
        Ok(ours.is_some_and(|ours| shared_grants(&ours) == shared_grants(&theirs)))
    }

    /// Returns the ACL of an object, or `None` if the caller may not read it.
    async fn acl(&self, bucket: &str, object: &Listed) -> Result<Option<Acl>> {
        let request = object.request(Method::GET, bucket).with("acl", "");
        let document = match self.fetch(&request).await {
            Err(error) if error.status() == Some(StatusCode::FORBIDDEN) => return Ok(None),
            document => document?,
        };
        let parse = || {
            let root = Element::parse(&document, "AccessControlPolicy")?;
            let owner = root.child("Owner")?.map(|owner| owner.text_of("ID"));
            let owner = owner.transpose()?.flatten().unwrap_or_default();
            Acl::parse(&document, owner.trim(), &|_| true)
        };
        let acl = parse().map_err(|error| self.broken(format!("{request}: {}", error.message)))?;
        Ok(Some(acl))
    }

    /// Compares the ACL of a new copy with the one that it should have.
    async fn acl_gap(&self, bucket: &str, copy: &Listed, wanted: Acl) -> Option<Gap> {
        // An object of the native API has neither an owner nor grants.
        if wanted.owner.is_empty() {
            return None;
        }
        match self.acl(bucket, copy).await {
            Ok(Some(found)) if found.owner != wanted.owner => Some(Gap::Owner(wanted.owner)),
            Ok(Some(found)) if shared_grants(&found) == shared_grants(&wanted) => None,
            Ok(Some(_)) => Some(Gap::Acl("the store ignores the ACL of an upload".into())),
            Ok(None) => Some(Gap::UnreadableAcl),
            Err(error) => Some(Gap::Acl(format!("its check has failed: {error}"))),
        }
    }

    /// Returns whether a new copy is less protected than the version with the headers `original`.
    /// The bucket's default retention may have given it as much.
    async fn lacks_lock(&self, bucket: &str, copy: &Listed, original: &HeaderMap) -> bool {
        let until_ms = |headers: &HeaderMap| text(headers, UNTIL).and_then(parse_rfc3339_ms);
        if text(original, HOLD) == Some("ON") {
            return true;
        }
        if until_ms(original) <= Some(self.now_ms().cast_signed()) {
            return false;
        }
        let found = self.head(bucket, copy).await;
        !found.is_ok_and(|found| until_ms(&found) >= until_ms(original))
    }
}

/// Returns the grants to others than the owner.
fn shared_grants(acl: &Acl) -> BTreeSet<&(Grantee, Permission)> {
    let owner = Grantee::User(acl.owner.clone());
    acl.grants.iter().filter(|grant| grant.0 != owner).collect()
}
