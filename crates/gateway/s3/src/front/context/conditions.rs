//! Judges a request by policies and ACLs, and gives their conditions the values of the request.

use domain::encryption::Parent;

use super::{RequestContext, Resource};
use crate::access::AccessRequest;
use crate::access::acl::{Acl, Permission};
use crate::access::caller::IdentityDecision;
use crate::access::policy::{Decision, Policy, with_version};
use crate::front::authorization::allows;
use crate::store::{Bucket, Versioning};
use crate::wire::address::parse_source;

impl RequestContext<'_> {
    /// Returns whether the caller has a right. The ACL in `grant` can give it, if there is one.
    pub fn is_authorized(
        &self,
        bucket: &Bucket,
        action: &'static str,
        grant: Option<(&Acl, Permission)>,
        target: Resource<'_>,
    ) -> bool {
        // Without versioning, `versionId=null` is only another name for the object.
        let is_alias = target.version.is_some() && bucket.versioning == Versioning::Never;
        if is_alias && self.is_denied(bucket, action, target) {
            return false;
        }
        let action = target.version.map_or(action, |_| with_version(action));
        self.evaluate(action, grant, target, |access| allows(bucket, access))
    }

    /// Returns whether the caller has a right, whichever tags the object has.
    pub fn is_authorized_with_any_tags(
        &self,
        bucket: &Bucket,
        action: &'static str,
        grant: Option<(&Acl, Permission)>,
        target: Resource<'_>,
    ) -> bool {
        self.evaluate(action, grant, target, |access| {
            let has_unknown_tags = true;
            allows(
                bucket,
                &AccessRequest {
                    has_unknown_tags,
                    ..*access
                },
            )
        })
    }

    /// Returns whether a policy denies exactly this action.
    pub fn is_denied(&self, bucket: &Bucket, action: &'static str, target: Resource<'_>) -> bool {
        self.evaluate(action, None, target, |access| {
            let denies =
                |it: &Policy| matches!(it.evaluate(access, &bucket.acl.owner), Decision::Deny(_));
            bucket.policy.as_ref().is_some_and(denies)
                || matches!(self.caller.own_right(access), IdentityDecision::Denied(_))
        })
    }

    /// Returns what the caller's own policies say about an action on a bucket that need not exist,
    /// or on `*` for all buckets.
    pub fn own_right(&self, action: &'static str, bucket: &str) -> IdentityDecision<'_> {
        let now_ms = self.front.clock.wall_ms();
        self.caller.own_right(&AccessRequest {
            caller: &self.caller,
            action,
            resource: &format!("arn:aws:s3:::{bucket}"),
            grant: None,
            has_unknown_tags: false,
            values: &|name, _| match name.strip_prefix("s3:") {
                Some(header) if header.starts_with("x-amz-") => {
                    Some(vec![self.header(header)?.into()])
                }
                _ => self.origin.value(name, self.headers, now_ms),
            },
        })
    }

    fn evaluate(
        &self,
        action: &'static str,
        grant: Option<(&Acl, Permission)>,
        target: Resource<'_>,
        verdict: impl FnOnce(&AccessRequest<'_>) -> bool,
    ) -> bool {
        let resource = match target.key {
            Some(key) if !is_list(action) => format!("arn:aws:s3:::{}/{key}", target.bucket),
            _ => format!("arn:aws:s3:::{}", target.bucket),
        };
        let access = AccessRequest {
            caller: &self.caller,
            action,
            resource: &resource,
            grant,
            has_unknown_tags: false,
            values: &|name, any_case| self.value(name, any_case, action, target),
        };
        verdict(&access)
    }

    /// Returns the value for a condition of a policy.
    fn value(
        &self,
        name: &str,
        any_case: bool,
        action: &str,
        target: Resource<'_>,
    ) -> Option<Vec<String>> {
        let one = |value: Option<&str>| value.map(|value| vec![value.to_string()]);
        let tag = |tags: &[(String, String)], key: &str| {
            let fits = |found: &str| found == key || any_case && found.eq_ignore_ascii_case(key);
            let found = tags.iter().filter(|(found, _)| fits(found));
            let values: Vec<String> = found.map(|(_, value)| value.clone()).collect();
            (!values.is_empty()).then_some(values)
        };
        if let Some((group, key)) = name.split_once('/') {
            return match group {
                "s3:existingobjecttag" => tag(target.tags, key),
                _ => tag(&self.new_tags().ok()?, key),
            };
        }
        if let Some(rest) = name.strip_prefix("s3:x-amz-server-side-encryption")
            && let Some(envelope) = self.envelope.get()
        {
            return one(match (rest, &envelope.parent) {
                ("", Parent::Named { is_kms: true, .. }) => Some("aws:kms"),
                ("", Parent::Named { .. }) | ("-customer-algorithm", Parent::Client { .. }) => {
                    Some("AES256")
                }
                (
                    "-aws-kms-key-id",
                    Parent::Named {
                        name, is_kms: true, ..
                    },
                ) => Some(name),
                _ => None,
            });
        }
        match name {
            // All spellings of a key are the same key.
            "s3:x-amz-server-side-encryption-aws-kms-key-id" => {
                one(self.header(&name[3..]).map(domain::encryption::key_name))
            }
            _ if name.starts_with("aws:") => {
                self.origin
                    .value(name, self.headers, self.front.clock.wall_ms())
            }
            "s3:prefix" | "s3:delimiter" | "s3:max-keys" if !is_list(action) => None,
            "s3:prefix" => match target.key {
                // Users who may list a prefix may know whether an object in it exists.
                Some(key) => Some(vec![key.to_string()]),
                None => one(Some(self.parameter("prefix").unwrap_or_default())),
            },
            "s3:delimiter" | "s3:max-keys" => one(self.parameter(&name[3..])),
            "s3:versionid" => target.version.map(|version| vec![version.to_string()]),
            "s3:x-amz-copy-source" => {
                let (source, _) = parse_source(self.header("x-amz-copy-source")?).ok()?;
                Some(vec![source.to_string()])
            }
            "s3:requestobjecttagkeys" => {
                let tags = self.new_tags().ok().filter(|tags| !tags.is_empty())?;
                Some(tags.into_iter().map(|(key, _)| key).collect())
            }
            _ => one(self.header(name.strip_prefix("s3:")?)),
        }
    }
}

fn is_list(action: &str) -> bool {
    action.starts_with("s3:ListBucket")
}
