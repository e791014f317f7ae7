//! Calls [`authorize_with_address`] for a request, or for the puts with the same effect.

use axum::http::{HeaderMap, HeaderName};
use domain::ObjectKey;
use domain::encryption::{Encryption, Envelope};
use iam::access::acl::{Acl, Permission};
use iam::access::policy::with_version;
use iam::access::{AccessRequest, Case, Scope, Verdict, authorize_with_address};
use s3_wire::attributes::STORAGE_CLASS;
use s3_wire::error::{Code, Result, S3Error};

use super::conditions::is_list;
use super::{RequestContext, Resource};
use crate::model::{Attributes, Bucket, Upload};
use crate::store::Opened;

/// The ACL that can give a permission, and the name of the permission there.
type Grant<'a> = Option<(&'a Acl, Permission)>;

/// The prefixes of the headers that describe a new object, and that conditions can ask for.
#[rustfmt::skip]
const OF_OBJECTS: [&str; 4] = [
    "x-amz-acl", "x-amz-grant-", "x-amz-server-side-encryption", STORAGE_CLASS,
];

impl RequestContext<'_> {
    /// Fails unless the caller has a permission for the bucket or object that the request names.
    pub fn require(&self, bucket: &Bucket, action: &'static str, grant: Grant<'_>) -> Result<()> {
        let refuses = |verdict: Verdict<'_>| !verdict.is_allowed();
        match self.refusal(bucket, action, grant, self.target()?, Case::Exact, refuses) {
            None => Ok(()),
            Some(Verdict::OnlyForOwner) => Err(S3Error::new(
                Code::MethodNotAllowed,
                "Only the account that owns a bucket can read or change its policy.",
            )),
            Some(_) => Err(Code::AccessDenied.into()),
        }
    }

    /// Returns whether the caller has a permission. The ACL in `grant` can give it, if there is
    /// one.
    pub fn is_authorized(
        &self,
        bucket: &Bucket,
        action: &'static str,
        grant: Grant<'_>,
        target: Resource<'_>,
    ) -> bool {
        let refuses = |verdict: Verdict<'_>| !verdict.is_allowed();
        self.refusal(bucket, action, grant, target, Case::Exact, refuses)
            .is_none()
    }

    /// Returns whether the caller has a permission, whichever tags the object has.
    pub fn is_authorized_with_any_tags(
        &self,
        bucket: &Bucket,
        action: &'static str,
        grant: Grant<'_>,
        target: Resource<'_>,
    ) -> bool {
        let refuses = |verdict: Verdict<'_>| !verdict.is_allowed();
        self.refusal(bucket, action, grant, target, Case::AnyTags, refuses)
            .is_none()
    }

    /// Returns whether a policy denies an action.
    pub fn is_denied(&self, bucket: &Bucket, action: &'static str, target: Resource<'_>) -> bool {
        let refuses = Verdict::is_denied;
        self.refusal(bucket, action, None, target, Case::Exact, refuses)
            .is_some()
    }

    /// Returns what the caller's own policies say about an action on a bucket that need not exist,
    /// or on `*` for all buckets.
    pub fn own_permission(&self, action: &'static str, bucket: &str) -> Verdict<'_> {
        let access = AccessRequest {
            caller: &self.caller,
            action,
            resource: &format!("arn:aws:s3:::{bucket}"),
            grant: None,
            case: Case::Exact,
            values: &|name, _| self.value_of_request(name),
            budget: &self.budget,
        };
        let (verdict, address) = authorize_with_address(Scope::Account, &access);
        self.audit
            .note_verdict(&access, verdict, address, self.caller.account(), false);
        verdict
    }

    /// Fails if evaluating the policies has exceeded the amount of work that one request may cause.
    pub fn check_budget(&self) -> Result<()> {
        if !self.budget.is_spent() {
            return Ok(());
        }
        let message = format!("The request is refused, because {}.", Verdict::TooCostly);
        Err(S3Error::new(Code::AccessDenied, message))
    }

    /// Returns whether the caller may add to an upload, or complete it.
    ///
    /// Only the request that begins an upload names the encryption, the ACL, the tags and the lock.
    /// So conditions on these are evaluated against the stored upload.
    pub fn may_continue(&self, bucket: &Bucket, upload: Option<&Upload>) -> Result<bool> {
        let stored = upload.map(|upload| (&upload.attributes, upload.envelope.as_ref()));
        self.may_write_parts(bucket, stored)
    }

    /// Returns whether the caller may repeat the completion that has written this object. The
    /// upload is gone, so the object stands in for it.
    pub fn may_complete_again(&self, bucket: &Bucket, opened: &Opened) -> Result<bool> {
        let stored = (&opened.object.attributes, opened.content.envelope());
        self.may_write_parts(bucket, Some(stored))
    }

    fn may_write_parts(
        &self,
        bucket: &Bucket,
        stored: Option<(&Attributes, Option<&Envelope>)>,
    ) -> Result<bool> {
        let (write, target) = (Some((&bucket.acl, Permission::Write)), self.target()?);
        let may_put =
            |put: &RequestContext<'_>| put.is_authorized(bucket, "s3:PutObject", write, target);
        let (Some((attributes, envelope)), Some(key)) = (stored, target.key) else {
            return Ok(may_put(self));
        };
        // Remove the headers that describe a new object. They have no effect on an upload that has
        // already begun, so they must not satisfy a condition.
        let mut others = self.headers.clone();
        for name in self.headers.keys() {
            if OF_OBJECTS
                .iter()
                .any(|prefix| name.as_str().starts_with(prefix))
            {
                others.remove(name);
            }
        }

        // If the upload has the bucket's default encryption, its first request may have named no
        // encryption. So try both forms.
        let default = bucket
            .encryption
            .as_ref()
            .map(|setting| setting.encryption());
        let is_default = default.is_some()
            && envelope.and_then(|envelope| Encryption::of(envelope, None)) == default;
        for envelope in [envelope].into_iter().chain(is_default.then_some(None)) {
            let object = Described {
                key,
                attributes,
                envelope,
            };
            let is_allowed = self.any_put_of(bucket, &others, object, |mut put| {
                put.operation = self.operation;
                may_put(&put)
            })?;
            if is_allowed {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Builds each put request that would write the described object, and returns whether `accepts`
    /// is true for any of them. There are several, because different headers can give the same ACL
    /// or storage class. Each put also has the headers in `others`.
    pub fn any_put_of(
        &self,
        bucket: &Bucket,
        others: &HeaderMap,
        object: Described<'_>,
        mut accepts: impl FnMut(RequestContext<'_>) -> bool,
    ) -> Result<bool> {
        let attributes = object.attributes;
        for spelling in spellings(bucket, attributes) {
            let mut headers = others.clone();
            for (name, value) in spelling {
                let value = value.try_into().map_err(|_| Code::InternalError)?;
                headers.insert(HeaderName::from_static(name), value);
            }
            let mut put =
                self.as_put(&headers, Some(attributes.tags.clone()), object.key.clone())?;
            put.new_lock = attributes.lock.into();
            put.envelope = object.envelope.cloned();
            if accepts(put) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the verdict on an action if it is one that `refuses`, and records it for `kvfs why`.
    fn refusal<'v>(
        &'v self,
        bucket: &'v Bucket,
        action: &'static str,
        grant: Grant<'_>,
        target: Resource<'_>,
        case: Case,
        refuses: fn(Verdict<'v>) -> bool,
    ) -> Option<Verdict<'v>> {
        if self.origin.is_replication {
            return None;
        }
        let action = target.version.map_or(action, |_| with_version(action));
        let resource = match target.key {
            Some(key) if !is_list(action) => {
                ["arn:aws:s3:::", target.bucket.as_str(), "/", &key.text()].concat()
            }
            _ => format!("arn:aws:s3:::{}", target.bucket),
        };
        let access = AccessRequest {
            caller: &self.caller,
            action,
            resource: &resource,
            grant,
            case,
            values: &|name, any_case| self.value(name, any_case, action, target),
            budget: &self.budget,
        };
        let (verdict, address) = authorize_with_address(bucket.scope(), &access);
        if refuses(verdict) {
            let is_minor = is_list(action) && target.key.is_some();
            self.audit
                .note_verdict(&access, verdict, address, Some(&bucket.acl.owner), is_minor);
        }
        refuses(verdict).then_some(verdict)
    }
}

/// An object that a request writes without describing it in its headers.
#[derive(Clone, Copy)]
pub(in crate::service) struct Described<'a> {
    pub key: &'a ObjectKey,
    pub attributes: &'a Attributes,
    pub envelope: Option<&'a Envelope>,
}

/// Returns each alternative set of headers with which a put would give an object this ACL and
/// storage class.
fn spellings(bucket: &Bucket, attributes: &Attributes) -> Vec<Vec<(&'static str, String)>> {
    let acls = attributes.acl.spellings(&bucket.acl.owner);
    let class = attributes.storage_class();
    let with_class = |acl: &Vec<_>| [acl.clone(), vec![(STORAGE_CLASS, class.into())]].concat();
    let named: Vec<_> = acls.iter().map(with_class).collect();
    if class == "STANDARD" {
        [acls, named].concat()
    } else {
        named
    }
}
