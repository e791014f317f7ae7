//! Combines the caller's policies with a bucket's policy, ACL, owner and public access block.
//!
//! 1. A `Deny` in any policy refuses.
//! 2. A session policy must allow the request.
//! 3. The bucket must allow it to the caller's account: as its owner, by its ACL or by its policy.
//! 4. A user or role also needs a policy of its own that allows it. Within the owner's account, it
//!    is enough that the bucket allows it to this member by name, or to all callers.

use std::fmt;

use crate::access::acl::Acl;
use crate::access::caller::{IdentityDecision, Source};
use crate::access::policy::{Decision, PrincipalMatch};
use crate::access::{AccessRequest, Caller, Ownership};
use crate::store::Bucket;

/// Why a request is allowed or refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict<'a> {
    DeniedBy(Source<'a>),
    OutsideSession,
    /// Nothing allows it to the user or role.
    NotForMember,
    /// Nothing allows it to the account.
    NotForAccount,
    AllowedBy(Source<'a>),
    /// The account is the owner, or an ACL allows it.
    AllowedByAcl,
}

impl Verdict<'_> {
    pub fn is_allowed(self) -> bool {
        matches!(self, Self::AllowedBy(_) | Self::AllowedByAcl)
    }
}

impl fmt::Display for Verdict<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let statement =
            |it: &Source<'_>| format!("{} of {}", it.policy.describe(it.statement), it.label);
        match self {
            Self::DeniedBy(source) => write!(f, "{} denies it", statement(source)),
            Self::AllowedBy(source) => write!(f, "{} allows it", statement(source)),
            Self::OutsideSession => f.write_str("the session policy does not allow it"),
            Self::NotForMember => f.write_str("no statement allows it"),
            Self::NotForAccount => f.write_str("the bucket does not allow it to this account"),
            Self::AllowedByAcl => f.write_str("the owner or an ACL allows it"),
        }
    }
}

impl<'a> From<IdentityDecision<'a>> for Verdict<'a> {
    /// Decides about something that belongs to the caller's account, and has no policy itself.
    fn from(right: IdentityDecision<'a>) -> Self {
        match right {
            IdentityDecision::Denied(source) => Self::DeniedBy(source),
            IdentityDecision::OutsideSession => Self::OutsideSession,
            IdentityDecision::ImplicitDeny => Self::NotForMember,
            IdentityDecision::Allowed(source) => Self::AllowedBy(source),
            IdentityDecision::OfAccount => Self::AllowedByAcl,
        }
    }
}

/// Returns whether a request is allowed.
pub(super) fn allows(bucket: &Bucket, access: &AccessRequest<'_>) -> bool {
    decide(bucket, access).is_allowed()
}

/// Returns why a request is allowed or refused.
pub(super) fn decide<'a>(bucket: &'a Bucket, access: &AccessRequest<'a>) -> Verdict<'a> {
    let own = access.caller.own_right(access);
    if matches!(
        own,
        IdentityDecision::Denied(_) | IdentityDecision::OutsideSession
    ) {
        return own.into();
    }

    let owns = |acl: &Acl| access.caller.account() == Some(&acl.owner);
    let block = bucket.public_access.unwrap_or_default();
    let has_public_policy = || bucket.policy.as_ref().is_some_and(|it| it.is_public());
    if block.restrict && !owns(&bucket.acl) && has_public_policy() {
        return Verdict::NotForAccount;
    }

    if let Some(policy) = &bucket.policy {
        let label = "the bucket policy";
        let source = |statement| Source {
            label,
            policy,
            statement,
        };
        // The owner can always repair the policy. Its users cannot.
        let repairs = own == IdentityDecision::OfAccount && access.action.ends_with("BucketPolicy");
        match policy.evaluate(access, &bucket.acl.owner) {
            Decision::Deny(_) if repairs && owns(&bucket.acl) => return Verdict::AllowedByAcl,
            Decision::Deny(at) => return Verdict::DeniedBy(source(at)),
            Decision::Allow(at, meant)
                if own.is_given() || meant != PrincipalMatch::AsAccount && owns(&bucket.acl) =>
            {
                return Verdict::AllowedBy(source(at));
            }
            Decision::Allow(..) | Decision::ImplicitDeny => {}
        }
    }

    // If ACLs are disabled, the owner of the bucket owns everything in it.
    let has_acls = bucket.ownership != Some(Ownership::BucketOwnerEnforced);
    let grant = access.grant.filter(|_| has_acls);
    let grants = |caller| grant.is_some_and(|(acl, it)| acl.grants(caller, it, !block.ignore_acls));
    if !own.is_given() {
        let is_public = owns(&bucket.acl) && grants(&Caller::Anonymous);
        return if is_public {
            Verdict::AllowedByAcl
        } else {
            Verdict::NotForMember
        };
    }
    // Objects that were written without S3 belong to the owner of the bucket.
    let acl = grant
        .map(|(acl, _)| acl)
        .filter(|acl| !acl.owner.is_empty());
    if owns(acl.unwrap_or(&bucket.acl)) || grants(access.caller) {
        own.into()
    } else {
        Verdict::NotForAccount
    }
}

/// Returns whether the objects that other users write belong to the owner of the bucket, although
/// ACLs work. That holds for the buckets that `kvfs` commands or the console have created or
/// shared. Otherwise, the owner could not read such an object, and its writer would keep it after
/// losing the right to the bucket.
pub(super) fn owns_new_objects(bucket: &Bucket) -> bool {
    let is_shared = || bucket.policy.as_ref().is_some_and(|it| it.is_managed());
    bucket.ownership.is_none() && (bucket.owns_objects || is_shared())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::PublicAccess;
    use crate::access::acl::Permission;

    #[test]
    fn rights_come_from_owner_acl_and_policy() {
        let owner = Caller::Account("owner".into());
        let other = Caller::Account("other".into());
        let allow = r#"{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",
            "Resource":"arn:aws:s3:::b/*"}]}"#;
        let deny = &allow.replace("Allow", "Deny");
        let none = PublicAccess::default();
        let ignore = PublicAccess {
            ignore_acls: true,
            ..none
        };
        let restrict = PublicAccess {
            restrict: true,
            ..none
        };
        #[rustfmt::skip]
        let table = [
            // canned ACL, policy, block, owner, other, anonymous
            ("private", None, none, true, false, false),
            ("public-read", None, none, true, true, true),
            ("public-read", None, ignore, true, false, false),
            ("authenticated-read", None, none, true, true, false),
            ("private", Some(allow), none, true, true, true),
            ("private", Some(allow), restrict, true, false, false),
            ("public-read", Some(&**deny), none, false, false, false),
            ("public-read", Some("damaged"), none, false, false, false),
        ];
        for (canned, policy, block, for_owner, for_other, for_all) in table {
            let acl = Acl::canned(canned, "owner", "owner").unwrap();
            let bucket = Bucket {
                acl: acl.clone(),
                policy: policy.map(|text| text.to_string().into()),
                public_access: Some(block),
                ..Bucket::default()
            };
            let is_authorized = |caller: &Caller| {
                let access = AccessRequest {
                    caller,
                    action: "s3:GetObject",
                    resource: "arn:aws:s3:::b/k",
                    grant: Some((&acl, Permission::Read)),
                    has_unknown_tags: false,
                    values: &|_, _| None,
                };
                allows(&bucket, &access)
            };
            let found = (
                is_authorized(&owner),
                is_authorized(&other),
                is_authorized(&Caller::Anonymous),
            );
            assert_eq!(
                found,
                (for_owner, for_other, for_all),
                "{canned} {policy:?} {block:?}"
            );
        }
    }
}
