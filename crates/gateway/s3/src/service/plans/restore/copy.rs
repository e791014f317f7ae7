//! Brings back an old version of an object, by copying it to a new, current version.
//!
//! `CopyObject` carries the content, the headers and the tags, but gives the copy a private ACL. So
//! the request repeats the ACL of the version, and the object is never visible without it. The copy
//! is then compared with its original, and each property that it lacks is reported as a [`Gap`].
//!
//! A retention or a legal hold is not copied. The old version keeps it, and a second lock, which
//! nobody has asked for, could be impossible to remove.

use std::collections::BTreeSet;

use axum::http::{Method, StatusCode};
use domain::ObjectKey;
use domain::record::ObjectName;
use domain::timestamp::parse_rfc3339_ms;
use futures_util::StreamExt;
use iam::access::acl::{Acl, Grantee, Permission};
use md5::{Digest, Md5};
use s3_wire::attributes::STORAGE_CLASS;
use s3_wire::encryption::TARGET;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::plans::restore::Gap;
use s3_wire::query::encode;
use s3_wire::settings::website::REDIRECT_LOCATION;
use s3_wire::xml::Element;

use super::listing::Entry;
use super::token;
use crate::model::VersionId;
use crate::service::operations::latest::Unchanged;
use crate::service::plans::steps::{Reply, Step, Steps};
use crate::store::{ObjectLookup, Opened};

const ENCRYPTION: [&str; 2] = [TARGET, "x-amz-server-side-encryption-aws-kms-key-id"];
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const HOLD: &str = "x-amz-object-lock-legal-hold";

const NEEDS_CLIENT_KEY: &str = "it is encrypted with a customer's key (SSE-C), so only an S3 \
    client that has this key can read or copy it";

/// A key that a restore changes.
pub(super) struct Key<'a> {
    steps: &'a Steps<'a>,
    text: &'a str,
    pub name: ObjectName,
    /// Its newest entry, as the scan has seen it.
    current: &'a Entry,
}

impl<'a> Key<'a> {
    pub fn new(steps: &'a Steps<'a>, text: &'a str, current: &'a Entry) -> Result<Self> {
        let name = ObjectName {
            bucket: steps.call.bucket_name()?.clone(),
            key: ObjectKey::parse(text.as_bytes()).map_err(|_| token::invalid())?,
        };
        // A step without a key would concern the bucket.
        if text.is_empty() {
            return Err(token::invalid());
        }
        Ok(Self {
            steps,
            text,
            name,
            current,
        })
    }

    /// Returns the headers of a version. The response to a `HEAD` has no message, so this adds one.
    pub async fn head(&self, id: VersionId) -> Result<Reply> {
        let found = self.read(Method::HEAD, None, id).await;
        found.map_err(|error| match error.code {
            // A plain read can be invalid in only one way.
            Code::InvalidRequest => S3Error::new(error.code, NEEDS_CLIENT_KEY),
            Code::AccessDenied => S3Error::new(error.code, "you may not read its old version"),
            Code::NoSuchVersion => S3Error::new(error.code, "its old version no longer exists"),
            _ => error,
        })
    }

    /// Returns whether the version `copy` has all that a restore of `source` would have: its
    /// content, headers, tags, encryption and ACL. The caller must be allowed to read `source`.
    pub async fn is_copy(&self, copy: VersionId, source: &Entry) -> Result<bool> {
        match self.compare(copy, source.id).await {
            // Objects that cannot be read are not known to be equal.
            Err(error) if !is_transient(&error) => Ok(false),
            compared => compared,
        }
    }

    /// Makes a copy of `source` the current version, if the key is still in `state`. Returns the
    /// copy, and the properties that it lacks.
    pub async fn restore(&self, source: &Entry, state: Unchanged) -> Result<(Entry, Vec<Gap>)> {
        let original = self.head(source.id).await?;
        let acl = self.acl(source.id).await?;

        let key = encode(self.text.as_bytes());
        let path = format!("/{}/{key}?versionId={}", self.name.bucket, source.id);
        let mut private = vec![
            ("x-amz-copy-source", path),
            ("x-amz-copy-source-if-match", quoted(&source.etag)),
        ];
        // `CopyObject` drops these headers, or takes them from the bucket.
        for name in [REDIRECT_LOCATION, STORAGE_CLASS]
            .into_iter()
            .chain(ENCRYPTION)
        {
            let value = original.headers.get(name).map(|value| value.as_bytes());
            private.extend(value.map(|value| (name, String::from_utf8_lossy(value).into())));
        }
        let spellings = acl.iter().flat_map(|acl| acl.spellings(&acl.owner));
        let grants = Vec::from_iter(spellings.take(1).flatten());

        let mut gaps = Vec::new();
        let shared = [&private[..], &grants].concat();
        let reply = match self.write(Method::PUT, shared, state).await {
            // The content matters more than its ACL, which the bucket or a policy may forbid.
            Err(error) if !grants.is_empty() && is_refusal(&error) => {
                gaps.push(lost_acl(&error.message));
                self.write(Method::PUT, private, state).await?
            }
            copied => copied?,
        };
        let result = Element::parse(&reply.body, "CopyObjectResult")?;
        let copy = Entry {
            size: source.size,
            etag: result.required("ETag")?.trim_matches('"').into(),
            is_marker: false,
            ..self.written(&reply)
        };

        match acl {
            None => gaps.push(unreadable_acl()),
            Some(acl) if gaps.is_empty() => gaps.extend(self.acl_gap(copy.id, acl).await),
            Some(_) => {}
        }
        if self.lacks_lock(copy.id, &original).await {
            gaps.push(gap(
                "its retention or legal hold protects only the old version".into(),
            ));
        }
        Ok((copy, gaps))
    }

    /// Adds a delete marker, if the key is still in `state`, and returns it.
    pub async fn hide(&self, state: Unchanged) -> Result<Entry> {
        let reply = self.write(Method::DELETE, Vec::new(), state).await?;
        Ok(self.written(&reply))
    }

    async fn compare(&self, copy: VersionId, source: VersionId) -> Result<bool> {
        let (Some(ours), Some(theirs)) = (self.open(copy).await?, self.open(source).await?) else {
            return Ok(false);
        };
        let (one, other) = (&ours.object, &theirs.object);
        // If the store has encrypted the copy of a multipart object, that copy has the ETag of a
        // single part. Only the bytes can then show that both are equal.
        let needs_bytes = one.etag != other.etag;
        let may_be_rewritten = other.etag.contains('-') && !one.etag.contains('-');
        if one.size != other.size
            || (needs_bytes && !may_be_rewritten)
            || set(&one.attributes.headers) != set(&other.attributes.headers)
            || set(&one.attributes.tags) != set(&other.attributes.tags)
        {
            return Ok(false);
        }

        // These steps also show that the caller may read both objects.
        let (copied, original) = (self.head(copy).await?, self.head(source).await?);
        // The copy of an unencrypted object gets the default encryption of the bucket.
        let encryption = |reply| ENCRYPTION.map(|name| Reply::header(reply, name));
        if original.header(TARGET).is_some() && encryption(&original) != encryption(&copied) {
            return Ok(false);
        }
        // An ACL that the caller may not read cannot be restored either, and so counts as equal.
        if let Some(wanted) = self.acl(source).await? {
            let found = self.acl(copy).await?;
            if found.is_none_or(|found| shared_grants(&found) != shared_grants(&wanted)) {
                return Ok(false);
            }
        }
        Ok(!needs_bytes || self.digest(copy).await? == self.digest(source).await?)
    }

    async fn digest(&self, id: VersionId) -> Result<Vec<u8>> {
        let id = id.to_string();
        let query = [("versionId", id.as_str())];
        let step = Step {
            key: self.text,
            query: &query,
            ..Step::default()
        };
        let response = self.steps.stream(step).await?;
        let mut body = response.into_body().into_data_stream();
        let mut digest = Md5::new();
        while let Some(bytes) = body.next().await {
            let unreadable = |error: axum::Error| {
                S3Error::new(
                    Code::InternalError,
                    format!("A version cannot be read: {error}"),
                )
            };
            digest.update(bytes.map_err(unreadable)?);
        }
        Ok(digest.finalize().to_vec())
    }

    /// Finds a version, without a check of permissions. It serves only to find out whether the
    /// headers and tags of two versions are equal.
    async fn open(&self, id: VersionId) -> Result<Option<Box<Opened>>> {
        Ok(
            match self.steps.call.store().find(&self.name, Some(id)).await?.1 {
                ObjectLookup::Object(opened) => Some(opened),
                ObjectLookup::Marker { .. } | ObjectLookup::Nothing => None,
            },
        )
    }

    /// Returns the ACL of a version, or `None` if the caller may not read it.
    async fn acl(&self, id: VersionId) -> Result<Option<Acl>> {
        let document = match self.read(Method::GET, Some("acl"), id).await {
            Err(error) if error.code == Code::AccessDenied => return Ok(None),
            reply => reply?.body,
        };
        let root = Element::parse(&document, "AccessControlPolicy")?;
        let owner = root.child("Owner")?.map(|owner| owner.text_of("ID"));
        let owner = owner.transpose()?.flatten().unwrap_or_default();
        Acl::parse(&document, owner.trim(), &|_| true).map(Some)
    }

    /// Compares the ACL of a new copy with the one that it should have.
    async fn acl_gap(&self, copy: VersionId, wanted: Acl) -> Option<Gap> {
        // An object of the native API has neither an owner nor grants.
        if wanted.owner.is_empty() {
            return None;
        }
        Some(match self.acl(copy).await {
            Ok(Some(found)) if found.owner != wanted.owner => {
                let owner = wanted.owner;
                gap(format!("its owner, the account {owner}, was not restored"))
            }
            Ok(Some(found)) if shared_grants(&found) == shared_grants(&wanted) => return None,
            Ok(Some(_)) => lost_acl("the store ignores the ACL of an upload"),
            Ok(None) => unreadable_acl(),
            Err(error) => lost_acl(&format!("its check has failed: {}", error.message)),
        })
    }

    /// Returns whether a new copy is less protected than its original. The bucket's default
    /// retention may have given it as much.
    async fn lacks_lock(&self, copy: VersionId, original: &Reply) -> bool {
        let until_ms = |reply: &Reply| reply.header(UNTIL).and_then(parse_rfc3339_ms);
        if original.header(HOLD) == Some("ON") {
            return true;
        }
        if until_ms(original) <= Some(self.now_ms().cast_signed()) {
            return false;
        }
        let found = self.head(copy).await;
        !found.is_ok_and(|found| until_ms(&found) >= until_ms(original))
    }

    async fn read(&self, method: Method, part: Option<&str>, id: VersionId) -> Result<Reply> {
        let id = id.to_string();
        let mut query = vec![("versionId", id.as_str())];
        query.extend(part.map(|part| (part, "")));
        let step = Step {
            method,
            key: self.text,
            query: &query,
            ..Step::default()
        };
        self.steps.s3(step).await
    }

    async fn write(
        &self,
        method: Method,
        mut headers: Vec<(&'static str, String)>,
        state: Unchanged,
    ) -> Result<Reply> {
        // `state` is the stricter condition, but a policy can demand one of these headers.
        headers.push(if self.current.is_marker {
            ("if-none-match", "*".into())
        } else {
            ("if-match", quoted(&self.current.etag))
        });
        let headers = Vec::from_iter(headers.iter().map(|(name, value)| (*name, value.as_str())));
        let step = Step {
            method,
            key: self.text,
            headers: &headers,
            unchanged: Some(state),
            ..Step::default()
        };
        self.steps.s3(step).await.map_err(|error| match error.code {
            // If a client has deleted the key, `If-Match` fails with `NoSuchKey`.
            Code::PreconditionFailed | Code::NoSuchKey => overtaken(),
            _ => error,
        })
    }

    /// Returns the entry that a write has added, as a delete marker.
    fn written(&self, reply: &Reply) -> Entry {
        let id = reply.header("x-amz-version-id");
        Entry {
            id: id.and_then(|id| id.parse().ok()).unwrap_or(VersionId::Null),
            time_ms: self.now_ms(),
            size: 0,
            etag: String::new(),
            is_marker: true,
        }
    }

    fn now_ms(&self) -> u64 {
        self.steps.call.s3_service.clock.wall_ms()
    }
}

/// Returns whether an error concerns the store, and not one key.
pub(super) fn is_transient(error: &S3Error) -> bool {
    error.code.status().is_server_error()
}

pub(super) fn overtaken() -> S3Error {
    let message = "a client has changed it during the restore, and that change stays";
    S3Error::new(Code::PreconditionFailed, message)
}

fn is_refusal(error: &S3Error) -> bool {
    [StatusCode::BAD_REQUEST, StatusCode::FORBIDDEN].contains(&error.code.status())
}

fn gap(message: String) -> Gap {
    Gap {
        message,
        is_common: false,
    }
}

fn lost_acl(reason: &str) -> Gap {
    gap(format!("its ACL was not restored: {reason}"))
}

/// The missing permission usually concerns all objects, most of which were private.
fn unreadable_acl() -> Gap {
    Gap {
        message: "its ACL was not restored, because reading it needs s3:GetObjectVersionAcl. All \
            objects with such an ACL come back private"
            .into(),
        is_common: true,
    }
}

/// Returns the grants to others than the owner.
fn shared_grants(acl: &Acl) -> BTreeSet<&(Grantee, Permission)> {
    let owner = Grantee::User(acl.owner.clone());
    acl.grants.iter().filter(|grant| grant.0 != owner).collect()
}

fn set(pairs: &[(String, String)]) -> BTreeSet<&(String, String)> {
    pairs.iter().collect()
}

fn quoted(etag: &str) -> String {
    format!("\"{etag}\"")
}
