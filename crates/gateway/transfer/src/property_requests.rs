//! Reads the *properties* of a version (its tags, retention and legal hold) in the source store,
//! and sets them on its copy in the target.

use client::ErrorCode;
use http::Method;

use crate::error::Result;
use crate::job::{Job, MARK, Skipped};
use crate::plan::Version;
use crate::properties::{Access, BYPASS, Kind};

impl Job {
    /// Returns the kinds of properties that this transfer copies.
    pub(crate) fn kinds(&self) -> impl Iterator<Item = Kind> + use<> {
        let (has_tags, has_lock) = (!self.skips(Skipped::Tags), self.has_lock);
        Kind::ALL.into_iter().filter(move |kind| {
            if *kind == Kind::Tags {
                has_tags
            } else {
                has_lock
            }
        })
    }

    /// Returns a property of a version in the source. With `trusts_list`, the value from the list
    /// is used once a request has shown that the access key may read this kind of property in the
    /// bucket.
    pub(crate) async fn property(
        &self,
        kind: Kind,
        key: &str,
        version: &Version,
        trusts_list: bool,
    ) -> Result<String> {
        let probe = || async {
            match self.ask_property(kind, key, version).await {
                Ok(_) => Ok(Access::Allowed),
                Err(error) if error.is_unsupported() => Ok(Access::Unsupported),
                Err(error) if error.is_race() || error.is_transient() => Err(error),
                Err(_) => Ok(Access::Refused),
            }
        };
        match self.access[kind as usize].get_or_try_init(probe).await? {
            Access::Unsupported => Ok(String::new()),
            Access::Allowed if trusts_list && version.listed.is_some() => {
                Ok(version.shown(kind).into())
            }
            Access::Allowed | Access::Refused => self.ask_property(kind, key, version).await,
        }
    }

    async fn ask_property(&self, kind: Kind, key: &str, version: &Version) -> Result<String> {
        let (subresource, root) = kind.names();
        let request = self.about(Method::GET, key, version, subresource);
        match self
            .transfer
            .source
            .send_request(&request, b"", root, |element| kind.parse(element))
            .await
        {
            Err(error)
                if error.is_one_of(&[
                    ErrorCode::NoSuchObjectLockConfiguration,
                    ErrorCode::NoSuchTagSet,
                ]) =>
            {
                Ok(String::new())
            }
            found => found,
        }
    }

    /// Changes a property of a copy, unless a client has changed or replaced the copy.
    pub(crate) async fn set_property(
        &self,
        kind: Kind,
        key: &str,
        copy: &Version,
        value: &str,
    ) -> Result<()> {
        let mark = copy.mark.as_ref().map_or("", |mark| &mark.id);
        let request = self.about(Method::PUT, key, copy, kind.names().0);
        let mut request = request.header(BYPASS, "true")?;
        // With the mark, kvfs refuses the request if a client has changed the copy. If that is
        // already known, the request goes without the mark, and the copy still counts as changed.
        if !copy.mark.as_ref().is_some_and(|mark| mark.is_changed) {
            request = request.header(MARK, &format!("{mark}@{}", copy.origin))?;
        }
        let document = kind.document(value);
        self.transfer
            .target
            .call(&request, document.as_bytes())
            .await
            .map(drop)
    }
}
