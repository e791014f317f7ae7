//! Operations on the policy of a bucket.

use axum::http::StatusCode;
use axum::response::Response;
use iam::Identities;
use iam::access::MemberKind;
use iam::access::arn::{Arn, is_number};
use iam::access::policy::{self, Policy};
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::operation::Operation;
use s3_wire::plans::access::OLD_POLICY;
use s3_wire::xml::{NAMESPACE, XmlWriter};

use super::buckets::change;
use crate::model::Setting;
use crate::service::context::RequestContext;
use crate::service::{document, empty, set};

pub(in crate::service) async fn policy(call: &RequestContext<'_>) -> Result<Response> {
    match call.operation {
        Operation::GetBucketPolicy => {
            let bucket = call.bucket("s3:GetBucketPolicy", None).await?;
            let policy = bucket.policy.clone().ok_or(Code::NoSuchBucketPolicy)?;
            let mut response = document(policy.text().into());
            set(&mut response, "content-type", "application/json");
            Ok(response)
        }
        Operation::GetBucketPolicyStatus => {
            let bucket = call.bucket("s3:GetBucketPolicyStatus", None).await?;
            let is_public = bucket.acl.is_public()
                || bucket
                    .policy
                    .as_ref()
                    .is_some_and(|policy| policy.is_public());
            let text = XmlWriter::document("PolicyStatus", NAMESPACE, |xml| {
                xml.text("IsPublic", is_public);
            });
            Ok(document(text))
        }
        Operation::DeleteBucketPolicy => {
            let bucket = call.bucket("s3:DeleteBucketPolicy", None).await?;
            check_unchanged(call, bucket.policy.as_ref())?;
            change(call, &bucket, Setting::Policy(None)).await
        }
        _ => {
            let bucket = call.bucket("s3:PutBucketPolicy", None).await?;
            check_unchanged(call, bucket.policy.as_ref())?;
            let text = call.document(policy::MAX_BYTES).await?;
            let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
            let text = String::from_utf8(text.to_vec())
                .map_err(|_| S3Error::new(Code::MalformedPolicy, "The policy is not UTF-8."))?;
            // Refresh the identities. Another gateway may just have created a user, which changes
            // what that user's ARN means.
            if text.contains("user/") || text.contains("role/") {
                call.store().fresh_directory().await?;
            }
            let policy =
                Policy::for_bucket(text, bucket.policy.as_ref(), &|arn| is_member(call, arn))?;
            let name = call.bucket_name()?.as_str();
            policy.check_resources(name)?;
            let exists = |account: &str, member: Option<(MemberKind, &str)>| {
                let directory = call.store().directory();
                call.store().account(account).is_some_and(|account| {
                    member.is_none_or(|(kind, name)| directory.has_member(&account, kind, name))
                })
            };
            policy.check_denials(name, bucket.policy.as_ref(), &exists)?;
            let is_blocked = bucket.public_access.is_some_and(|block| block.block_policy);
            if is_blocked && policy.is_public() {
                return Err(S3Error::new(
                    Code::AccessDenied,
                    "The bucket forbids public policies.",
                ));
            }
            let policy = policy.bound(bucket.policy.as_ref(), &*call.store().directory());
            // Do not store an identical policy, because any change of the settings makes running
            // puts fail.
            if bucket.policy.as_ref() == Some(&policy) {
                return Ok(empty(StatusCode::NO_CONTENT));
            }
            change(call, &bucket, Setting::Policy(Some(policy))).await
        }
    }
}

/// Compare-and-swap for the policy. Otherwise, a plan that reads, changes and writes it could bring
/// back a statement that was removed meanwhile.
fn check_unchanged(call: &RequestContext<'_>, current: Option<&Policy>) -> Result<()> {
    match call.header(OLD_POLICY) {
        Some(seen) if seen != policy::digest(current.map(Policy::text)) => {
            Err(Code::ConcurrentModification.into())
        }
        _ => Ok(()),
    }
}

/// Returns whether an ARN in a new policy names a user or role within an account. If not, an ARN
/// that ends in `user/alice` names the account `alice`.
fn is_member(call: &RequestContext<'_>, arn: &Arn<'_>) -> bool {
    let store = call.store();
    store.account(arn.account).is_some_and(|account| {
        arn.kind != "user"
            || is_number(arn.account)
            || !store.is_user(arn.rest)
            || store
                .directory()
                .has_member(&account, MemberKind::User, arn.name())
    })
}
