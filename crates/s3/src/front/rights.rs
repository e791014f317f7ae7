//! Combines policy, ACL, owner and public access block.

use crate::access::acl::Acl;
use crate::access::policy::Decision;
use crate::access::{AccessRequest, Ownership};
use crate::store::Bucket;

/// Returns whether a request is allowed.
pub(super) fn allows(bucket: &Bucket, access: &AccessRequest<'_>) -> bool {
    let is_owner = |acl: &Acl| !acl.owner.is_empty() && access.caller.name() == acl.owner;
    let block = bucket.public_access.unwrap_or_default();
    let has_public_policy = || bucket.policy.as_ref().is_some_and(|it| it.is_public());
    if block.restrict && !is_owner(&bucket.acl) && has_public_policy() {
        return false;
    }
    let policy = bucket.policy.as_ref();
    match policy.map_or(Decision::Silent, |policy| policy.judge(access)) {
        // The owner can always repair the policy.
        Decision::Deny => is_owner(&bucket.acl) && access.action.ends_with("BucketPolicy"),
        Decision::Allow => true,
        Decision::Silent => {
            // If ACLs are disabled, the owner of the bucket owns everything in it.
            let has_acls = bucket.ownership != Some(Ownership::BucketOwnerEnforced);
            match access.grant.filter(|_| has_acls) {
                None => is_owner(&bucket.acl),
                Some((acl, permission)) => {
                    // Objects that were written without S3 belong to the owner of the bucket.
                    let has_owner = !acl.owner.is_empty();
                    is_owner(if has_owner { acl } else { &bucket.acl })
                        || acl.grants(access.caller, permission, !block.ignore_acls)
                }
            }
        }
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
    use crate::access::acl::Permission;
    use crate::access::{Caller, PublicAccess};

    #[test]
    fn rights_come_from_owner_acl_and_policy() {
        let owner = Caller::User("owner".into());
        let other = Caller::User("other".into());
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
            let may = |caller: &Caller| {
                let access = AccessRequest {
                    caller,
                    action: "s3:GetObject",
                    resource: "arn:aws:s3:::b/k",
                    grant: Some((&acl, Permission::Read)),
                    values: &|_, _| None,
                };
                allows(&bucket, &access)
            };
            let found = (may(&owner), may(&other), may(&Caller::Anonymous));
            assert_eq!(
                found,
                (for_owner, for_other, for_all),
                "{canned} {policy:?} {block:?}"
            );
        }
    }
}
