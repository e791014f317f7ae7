//! Looks up the values that a request has for the condition keys of policies.
//!
//! A header or parameter that the operation ignores has no value. Otherwise, a client could satisfy
//! a condition with a text that has no effect.

use domain::encryption::Parent;
use domain::timestamp::rfc3339;
use iam::access::lock::{ObjectLock, Retention};
use iam::access::policy::{CLIENT_ALGORITHM, ENCRYPTION, KMS_KEY, has_value};
use s3_wire::address::parse_source;
use s3_wire::operation::Operation::{
    self, CompleteMultipartUpload, CopyObject, CreateMultipartUpload, DeleteObject, ListChanges,
    ListMultipartUploads, ListObjectVersions, ListObjects, ListObjectsV2, MoveMirror, PutObject,
    PutRemoteObject, RevertChanges,
};
use s3_wire::settings::lifecycle::DAY_MS;
use s3_wire::settings::notification::literal_prefix;

use super::{RequestContext, Resource};
use crate::replicas::pairing::PAIRED_CONDITION_KEY;

impl RequestContext<'_> {
    /// Returns the value of a condition key for one action on a bucket or object.
    pub(super) fn value(
        &self,
        name: &str,
        any_case: bool,
        action: &str,
        target: Resource<'_>,
    ) -> Option<Vec<String>> {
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

        let value = match name {
            "s3:requestobjecttagkeys" => {
                let tags = self.new_tags().ok().filter(|tags| !tags.is_empty())?;
                return Some(tags.into_iter().map(|(key, _)| key).collect());
            }
            // A stream of events shows keys just as a list does, so its prefix counts as
            // `s3:prefix` too.
            "s3:prefix"
                if self.operation == Operation::ListenBucketNotification
                    && action.starts_with("s3:List") =>
            {
                literal_prefix(self.parameter("prefix").unwrap_or_default()).into()
            }
            _ if !has_value(action, name) => return None,
            // A request for a missing object checks `s3:ListBucket` to choose between 404 and 403.
            // Use the object key as the prefix, so that a user who may list that prefix gets the
            // 404.
            "s3:prefix" if target.key.is_some() => target.key?.to_string(),
            "s3:prefix" => self.list_parameter("prefix").unwrap_or_default().into(),
            "s3:delimiter" | "s3:max-keys" => self.list_parameter(&name[3..])?.into(),
            "s3:versionid" => target.version?.to_string(),
            "s3:x-amz-copy-source" => {
                let (source, _) = parse_source(self.header("x-amz-copy-source")?).ok()?;
                let read = self.audit.source.lock().clone();
                read.unwrap_or(source).to_string()
            }
            "s3:objectcreationoperation" => creates_object(self.operation).to_string(),
            // Only `*` counts, because `If-None-Match` with an ETag would still let the put replace
            // an object.
            "s3:if-none-match" if creates_object(self.operation) => self
                .header("if-none-match")
                .filter(|value| value.trim() == "*")?
                .trim()
                .into(),
            "s3:if-match" if creates_object(self.operation) || self.operation == DeleteObject => {
                self.header("if-match")?.replace('"', "")
            }
            _ if name.starts_with("s3:object-lock-") => self.lock_value(name)?,
            _ if name.starts_with(ENCRYPTION) && self.envelope.is_some() => {
                self.envelope_value(name)?.into()
            }
            _ => return self.value_of_request(name),
        };
        Some(vec![value])
    }

    /// Returns the value of a condition key that depends on no bucket and no action.
    pub(super) fn value_of_request(&self, name: &str) -> Option<Vec<String>> {
        match name.strip_prefix("s3:") {
            Some(header) if header.starts_with("x-amz-") => Some(vec![self.header(header)?.into()]),
            Some("locationconstraint") => Some(vec![self.location.get()?.clone()]),
            _ if name == PAIRED_CONDITION_KEY => Some(vec![self.is_paired().to_string()]),
            _ => self.origin.value(self.s3_service, name, self.headers),
        }
    }

    /// Returns a parameter of a list, if it limits what the response shows.
    fn list_parameter(&self, name: &str) -> Option<&str> {
        let has_effect = match self.operation {
            ListObjects | ListObjectsV2 | ListObjectVersions => true,
            ListMultipartUploads => name != "max-keys",
            // Only the prefix limits these operations. A restore also checks the permissions for
            // each of its keys.
            ListChanges | MoveMirror | RevertChanges => name == "prefix",
            _ => false,
        };
        self.parameter(name).filter(|_| has_effect)
    }

    fn envelope_value(&self, name: &str) -> Option<&str> {
        match (name, &self.envelope.as_ref()?.parent) {
            (ENCRYPTION, Parent::Named { is_kms: true, .. }) => Some("aws:kms"),
            (ENCRYPTION, Parent::Named { .. }) | (CLIENT_ALGORITHM, Parent::Client { .. }) => {
                Some("AES256")
            }
            (
                KMS_KEY,
                Parent::Named {
                    name, is_kms: true, ..
                },
            ) => Some(name),
            _ => None,
        }
    }

    fn lock_value(&self, name: &str) -> Option<String> {
        let lock = self
            .new_lock
            .get()
            .copied()
            .or_else(|| self.lock_in_headers())?;
        if name == "s3:object-lock-legal-hold" {
            return Some(if lock.legal_hold? { "ON" } else { "OFF" }.into());
        }
        let Retention { mode, until_ms } = lock.retention?;
        Some(match name {
            "s3:object-lock-mode" => mode.name().into(),
            "s3:object-lock-retain-until-date" => rfc3339(until_ms),
            _ => {
                let left_ms = until_ms.saturating_sub(self.s3_service.clock.wall_ms());
                left_ms.div_ceil(DAY_MS).to_string()
            }
        })
    }

    /// Returns the object lock that the headers ask for, if the operation creates an object. An
    /// invalid retention is ignored here, and refused after the permission check.
    fn lock_in_headers(&self) -> Option<ObjectLock> {
        let mode = self.header("x-amz-object-lock-mode");
        let both = mode.zip(self.header("x-amz-object-lock-retain-until-date"));
        let lock = ObjectLock {
            retention: both.and_then(|(mode, until)| Retention::new(mode, until).ok()),
            legal_hold: self
                .header("x-amz-object-lock-legal-hold")
                .map(|value| value == "ON"),
        };
        matches!(
            self.operation,
            PutObject | PutRemoteObject | CopyObject | CreateMultipartUpload
        )
        .then_some(lock)
    }
}

pub(super) fn is_list(action: &str) -> bool {
    action.starts_with("s3:ListBucket")
}

fn creates_object(operation: Operation) -> bool {
    matches!(
        operation,
        PutObject | PutRemoteObject | CopyObject | CompleteMultipartUpload
    )
}
