//! Decides a request: for S3, IAM and STS, and for `kvfs user check`.
//!
//! 1. A `Deny` in any policy refuses the request.
//! 2. If the caller's credentials are limited by a session policy, that policy must allow the
//!    request.
//! 3. The bucket must allow the request to the caller's account: as its owner, by its ACL or by its
//!    policy. To assume a role, the role's trust policy must allow the request.
//! 4. A *member* of an account (a user or role) also needs a policy of its own that allows the
//!    request. Within the owner's account, it is enough that the bucket allows the request to this
//!    member by name, or to all callers.
//! 5. In a *fork*, a bucket that began as a copy of another bucket's objects, the member's own
//!    policy is not enough, and the fork must allow the request too. Otherwise a member could read
//!    objects in the fork that a `Deny` protects in the source bucket.
//! 6. Whatever a bucket allows, only the owner's account can read or change its policy, and an
//!    anonymous client cannot change its ACL. So granting `s3:*` does not hand the bucket over.
//!
//! A `Deny` is compared with the effect of a request, and not only with its text. For example, it
//! sees the KMS key that will encrypt an object even if no header names that key, and the version
//! that a delete will destroy.
//!
//! If a request may have come from several addresses, such as those in forwarding headers, it must
//! be allowed for each of them. So forging an address can only take access away from a client.

use std::cell::Cell;
use std::fmt;
use std::net::IpAddr;

use domain::encryption::{BucketEncryption, DEFAULT_KEY, Encryption, key_name};
use domain::version::Versioning;

use super::acl::Acl;
use super::arn::account_number;
use super::caller::{IdentityDecision, Source};
use super::policy::{
    CLIENT_ALGORITHM, Decision, ENCRYPTION, KMS_KEY, Policy, PrincipalMatch, without_version,
};
use super::{AccessRequest, Caller, OTHER_SOURCE_IPS, Ownership, PublicAccess, SOURCE_IP};

/// The account, bucket or role whose rules apply to a request, besides the caller's own policies.
#[derive(Clone, Copy)]
pub enum Scope<'a> {
    /// The caller's account, with its identities and its list of buckets.
    Account,
    /// A bucket, or an object in it.
    Bucket(BucketRules<'a>),
    /// A role that the caller wants to assume.
    Role {
        /// The name of its account.
        account: &'a str,
        /// Its trust policy.
        trust: &'a Policy,
    },
}

/// The settings of a bucket that decide about access.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "the names are those of S3")]
pub struct BucketRules<'a> {
    pub acl: &'a Acl,
    pub policy: Option<&'a Policy>,
    pub public_access: PublicAccess,
    pub ownership: Option<Ownership>,
    pub versioning: Versioning,
    pub encryption: Option<&'a BucketEncryption>,
    pub is_fork: bool,
}

/// Why a request is allowed or refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    /// A statement denies the request.
    DeniedBy(Source<'a>),
    /// A statement denies this other action, which has the same effect as the requested one because
    /// versioning is not enabled.
    TwinDeniedBy(&'static str, Source<'a>),
    /// Evaluating the policies would exceed the amount of work that one request may cause.
    TooCostly,
    /// The session policy does not allow the request.
    OutsideSession,
    /// No policy allows the request to the user or role.
    NotForMember,
    /// The bucket is a fork, and its policy does not allow the request to the user or role.
    NotInFork,
    /// The bucket does not allow the request to the caller's account.
    NotForAccount,
    /// The policies allow the request, but it is reserved for the account that owns the bucket.
    OnlyForOwner,
    /// The role does not trust the caller.
    NotTrusted,
    /// A statement allows the request.
    AllowedBy(Source<'a>),
    /// The caller's account is the owner, or an ACL allows the request.
    AllowedByAcl,
}

impl Verdict<'_> {
    /// Returns whether the request is allowed.
    pub fn is_allowed(self) -> bool {
        matches!(self, Self::AllowedBy(_) | Self::AllowedByAcl)
    }

    /// Returns whether the request is refused in a way that no `Allow` can override.
    pub fn is_denied(self) -> bool {
        matches!(
            self,
            Self::DeniedBy(_) | Self::TwinDeniedBy(..) | Self::TooCostly
        )
    }
}

impl fmt::Display for Verdict<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let statement = |source: &Source<'_>| {
            format!(
                "{} of {}",
                source.policy.describe(source.statement),
                source.label
            )
        };
        match self {
            Self::DeniedBy(source) => write!(f, "{} denies it", statement(source)),
            Self::TwinDeniedBy(action, source) => write!(
                f,
                "{} denies {action}, which has the same effect unless versioning is enabled",
                statement(source)
            ),
            Self::AllowedBy(source) => write!(f, "{} allows it", statement(source)),
            Self::TooCostly => f.write_str(
                "its policies take too long to check; name fewer keys, or use fewer wildcards",
            ),
            Self::OutsideSession => f.write_str("the session policy does not allow it"),
            Self::NotForMember => f.write_str("no statement allows it"),
            Self::NotInFork => {
                f.write_str("the bucket is a fork, and its policy does not allow it")
            }
            Self::NotForAccount => f.write_str("the bucket does not allow it to this account"),
            Self::OnlyForOwner => {
                f.write_str("only the account that owns a bucket can read or change its policy")
            }
            Self::NotTrusted => f.write_str("the trust policy does not allow it"),
            Self::AllowedByAcl => f.write_str("the owner or an ACL allows it"),
        }
    }
}

/// The reason for a refusal that only an address in the forwarding headers has caused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedAddress {
    allowed: String,
    refused: String,
}

impl fmt::Display for RefusedAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { allowed, refused } = self;
        write!(
            f,
            "it is allowed for {allowed}, but not for {refused} in the forwarding headers"
        )
    }
}

/// Returns whether a request is allowed, and the statement that decides.
pub fn authorize<'a>(scope: Scope<'a>, access: &AccessRequest<'a, '_>) -> Verdict<'a> {
    authorize_with_address(scope, access).0
}

/// Like [`authorize`], but also returns the forwarded address if only that refuses the request.
pub fn authorize_with_address<'a>(
    scope: Scope<'a>,
    access: &AccessRequest<'a, '_>,
) -> (Verdict<'a>, Option<RefusedAddress>) {
    let tests_address = Cell::new(false);
    let mut verdict = for_address(scope, access, &|| {
        tests_address.set(true);
        (access.values)(SOURCE_IP, false)
    });
    if !tests_address.get() {
        return (verdict, None);
    }

    let is_allowed_for_peer = verdict.is_allowed();
    let mut refused = None;
    for address in (access.values)(OTHER_SOURCE_IPS, false).unwrap_or_default() {
        let is_known = address.parse::<IpAddr>().is_ok();
        let other = for_address(scope, access, &|| is_known.then(|| vec![address.clone()]));
        // Keep the strictest verdict. An explicit denial also replaces a mere lack of permission,
        // because some users of this function only check `is_denied`.
        if other.is_denied() || verdict.is_allowed() && !other.is_allowed() {
            verdict = other;
            refused = Some(is_known.then_some(address));
        }
    }
    let refused = refused.filter(|_| is_allowed_for_peer && verdict != Verdict::TooCostly);
    let named = |address: Option<String>| address.unwrap_or_else(|| "an unknown address".into());
    let reason = refused.map(|refused| RefusedAddress {
        allowed: named((access.values)(SOURCE_IP, false).and_then(|mut all| all.pop())),
        refused: named(refused),
    });
    (verdict, reason)
}

/// Decides a request as if `address` were its value for `aws:SourceIp`.
fn for_address<'a>(
    scope: Scope<'a>,
    access: &AccessRequest<'a, '_>,
    address: &dyn Fn() -> Option<Vec<String>>,
) -> Verdict<'a> {
    access.budget.begin_decision();
    let access = &AccessRequest {
        values: &|key, widely| match key {
            SOURCE_IP => address(),
            _ => resolved(scope, access, key, widely),
        },
        ..*access
    };
    let verdict = match scope {
        Scope::Account => by_own_policies(access.caller.own_permission(access)),
        Scope::Role { account, trust } => for_role(account, trust, access),
        Scope::Bucket(bucket) => {
            let verdict = reserve_for_owner(for_bucket(bucket, access), bucket, access);
            let twin = twin(bucket, access).filter(|_| !verdict.is_denied());
            let denial = twin.and_then(|action| {
                match for_bucket(bucket, &AccessRequest { action, ..*access }) {
                    Verdict::DeniedBy(source) => Some(Verdict::TwinDeniedBy(action, source)),
                    _ => None,
                }
            });
            denial.unwrap_or(verdict)
        }
    };
    if access.budget.is_spent() {
        return Verdict::TooCostly;
    }
    verdict
}

/// Returns the values of a condition key, including those that follow from the scope, such as the
/// bucket's owner or its default encryption.
fn resolved(
    scope: Scope<'_>,
    access: &AccessRequest<'_, '_>,
    key: &str,
    widely: bool,
) -> Option<Vec<String>> {
    let sent = |key| (access.values)(key, widely);
    let bucket = match scope {
        Scope::Bucket(bucket) => Some(bucket),
        Scope::Account | Scope::Role { .. } => None,
    };
    let implied = || {
        let is_put = widely && access.action == "s3:PutObject" && sent(CLIENT_ALGORITHM).is_none();
        match (sent(ENCRYPTION), bucket.filter(|_| is_put)?.encryption) {
            (None, default) => default.map(BucketEncryption::encryption),
            (Some(kind), _) => (kind == ["aws:kms"]).then(|| Encryption::Named(DEFAULT_KEY.into())),
        }
    };
    match key {
        "aws:resourceaccount" | "s3:resourceaccount" => {
            let owner = bucket
                .map(|bucket| &*bucket.acl.owner)
                .or(access.caller.account());
            Some(vec![account_number(owner?)])
        }
        ENCRYPTION => sent(key).or_else(|| match implied()? {
            Encryption::Named(_) => Some(vec!["aws:kms".into()]),
            _ => Some(vec!["AES256".into()]),
        }),
        // A KMS key can be written as a name, an alias or an ARN. Reduce each form to the name, so
        // that all forms match the same conditions.
        KMS_KEY => match sent(key) {
            Some(ids) => Some(ids.iter().map(|id| key_name(id).into()).collect()),
            None => match implied()? {
                Encryption::Named(name) => Some(vec![name]),
                _ => None,
            },
        },
        _ => sent(key),
    }
}

/// Refuses the requests that no policy and no ACL can allow to this caller.
fn reserve_for_owner<'a>(
    verdict: Verdict<'a>,
    bucket: BucketRules<'_>,
    access: &AccessRequest<'_, '_>,
) -> Verdict<'a> {
    let account = access.caller.account();
    match access.action {
        _ if !verdict.is_allowed() => verdict,
        "s3:GetBucketPolicy" | "s3:PutBucketPolicy" | "s3:DeleteBucketPolicy"
            if account != Some(&bucket.acl.owner) =>
        {
            Verdict::OnlyForOwner
        }
        "s3:PutBucketAcl" if account.is_none() => Verdict::NotForAccount,
        _ => verdict,
    }
}

/// Returns another action with the same effect as the requested one. A `Deny` of either action
/// refuses both.
fn twin(bucket: BucketRules<'_>, access: &AccessRequest<'_, '_>) -> Option<&'static str> {
    let is_null = || (access.values)("s3:versionid", false).is_none_or(|ids| ids == ["null"]);
    match (access.action, bucket.versioning) {
        (_, Versioning::Enabled) => None,
        // Unless versioning is enabled, both actions destroy the version `null`.
        ("s3:DeleteObject", _) => Some("s3:DeleteObjectVersion"),
        ("s3:DeleteObjectVersion", _) if is_null() => Some("s3:DeleteObject"),
        // Without versioning, `versionId=null` is only another name for the object.
        (action, Versioning::Never) => without_version(action),
        _ => None,
    }
}

fn by_own_policies(permission: IdentityDecision<'_>) -> Verdict<'_> {
    match permission {
        IdentityDecision::Denied(source) => Verdict::DeniedBy(source),
        IdentityDecision::OutsideSession => Verdict::OutsideSession,
        IdentityDecision::ImplicitDeny => Verdict::NotForMember,
        IdentityDecision::Allowed(source) => Verdict::AllowedBy(source),
        IdentityDecision::OfAccount => Verdict::AllowedByAcl,
    }
}

fn for_role<'a>(account: &str, policy: &'a Policy, access: &AccessRequest<'a, '_>) -> Verdict<'a> {
    let own = by_own_policies(access.caller.own_permission(access));
    let source = |statement| Source {
        label: "the trust policy",
        policy,
        statement,
    };
    match policy.evaluate(access, account) {
        _ if own.is_denied() || own == Verdict::OutsideSession => own,
        Decision::Deny(at) => Verdict::DeniedBy(source(at)),
        Decision::ImplicitDeny => Verdict::NotTrusted,
        Decision::Allow(at, meant) if meant == PrincipalMatch::ByName || own.is_allowed() => {
            Verdict::AllowedBy(source(at))
        }
        Decision::Allow(..) => own,
    }
}

fn for_bucket<'a>(bucket: BucketRules<'a>, access: &AccessRequest<'a, '_>) -> Verdict<'a> {
    let caller = access.caller;
    let own = caller.own_permission(access);
    if let IdentityDecision::Denied(source) = own {
        return Verdict::DeniedBy(source);
    }

    let owns = |acl: &Acl| caller.account() == Some(&acl.owner);
    let mut by_policy = None;
    if let Some(policy) = bucket.policy {
        let source = |statement| Source {
            label: "the bucket policy",
            policy,
            statement,
        };
        // The owning account can always replace the policy, so that it cannot lock itself out. Its
        // users have no such exemption.
        let repairs = own == IdentityDecision::OfAccount && access.action.ends_with("BucketPolicy");
        match policy.evaluate(access, &bucket.acl.owner) {
            Decision::Deny(_) if repairs && owns(bucket.acl) => return Verdict::AllowedByAcl,
            Decision::Deny(at) => return Verdict::DeniedBy(source(at)),
            Decision::Allow(at, meant)
                if own.is_given() || meant != PrincipalMatch::AsAccount && owns(bucket.acl) =>
            {
                by_policy = Some(source(at));
            }
            Decision::Allow(..) | Decision::ImplicitDeny => {}
        }
    }

    let block = bucket.public_access;
    if own == IdentityDecision::OutsideSession {
        return Verdict::OutsideSession;
    }
    if block.restrict && !owns(bucket.acl) && bucket.policy.is_some_and(Policy::is_public) {
        return Verdict::NotForAccount;
    }
    if let Some(source) = by_policy {
        debug_assert!(
            own.is_given() || owns(bucket.acl),
            "a member of another account also needs a policy of its own"
        );
        return Verdict::AllowedBy(source);
    }

    // If ACLs are disabled, the owner of the bucket owns everything in it.
    let has_acls = bucket.ownership != Some(Ownership::BucketOwnerEnforced);
    let grant = access.grant.filter(|_| has_acls);
    let grants = |caller| {
        grant.is_some_and(|(acl, permission)| acl.grants(caller, permission, !block.ignore_acls))
    };
    let needs_grant = bucket.is_fork && owns(bucket.acl) && caller.member().is_some();
    if needs_grant || !own.is_given() {
        let is_public = owns(bucket.acl) && grants(&Caller::Anonymous);
        return if is_public {
            Verdict::AllowedByAcl
        } else if needs_grant {
            Verdict::NotInFork
        } else {
            Verdict::NotForMember
        };
    }
    // Objects that were written through the native API have no owner, and belong to the owner of
    // the bucket.
    let acl = grant
        .map(|(acl, _)| acl)
        .filter(|acl| !acl.owner.is_empty());
    if owns(acl.unwrap_or(bucket.acl)) || grants(caller) {
        by_own_policies(own)
    } else {
        Verdict::NotForAccount
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Budget;
    use crate::access::Case;
    use crate::access::acl::Permission;

    #[test]
    fn permissions_come_from_owner_acl_and_policy() {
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
            let parsed = policy.map(|text| Policy::from(text.to_string()));
            let bucket = BucketRules {
                acl: &acl,
                policy: parsed.as_ref(),
                public_access: block,
                ownership: None,
                versioning: Versioning::Never,
                encryption: None,
                is_fork: false,
            };
            let is_authorized = |caller: &Caller| {
                let access = AccessRequest {
                    caller,
                    action: "s3:GetObject",
                    resource: "arn:aws:s3:::b/k",
                    grant: Some((&acl, Permission::Read)),
                    case: Case::Exact,
                    values: &|_, _| None,
                    budget: &Budget::default(),
                };
                authorize(Scope::Bucket(bucket), &access).is_allowed()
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

    #[test]
    fn every_possible_address_must_be_allowed() {
        let text = r#"{"Statement":[
            {"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::b/*",
             "Condition":{"IpAddress":{"aws:SourceIp":"10.0.0.0/8"}}},
            {"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::b/*",
             "Condition":{"IpAddress":{"aws:SourceIp":"10.6.6.6"}}}]}"#;
        let policy = Policy::from(text.to_string());
        let acl = Acl::canned("private", "owner", "owner").unwrap();
        let bucket = BucketRules {
            acl: &acl,
            policy: Some(&policy),
            public_access: PublicAccess::default(),
            ownership: None,
            versioning: Versioning::Never,
            encryption: None,
            is_fork: false,
        };
        #[rustfmt::skip]
        let table = [
            // peer, other addresses, allowed, denied
            ("10.0.0.1",  "",                   true,  false),
            ("10.0.0.1",  "10.0.0.2",           true,  false),
            ("10.0.0.1",  "192.0.2.7",          false, false),
            ("10.0.0.1",  "192.0.2.7 10.0.0.2", false, false),
            ("192.0.2.7", "10.0.0.2",           false, false),
            ("192.0.2.7", "10.6.6.6",           false, true),
            ("10.6.6.6",  "192.0.2.7",          false, true),
            ("10.0.0.1",  "unknown",            false, true),
        ];
        for (peer, others, is_allowed, is_denied) in table {
            let access = AccessRequest {
                caller: &Caller::Anonymous,
                action: "s3:GetObject",
                resource: "arn:aws:s3:::b/k",
                grant: None,
                case: Case::Exact,
                values: &|key, _| match key {
                    SOURCE_IP => Some(vec![peer.into()]),
                    OTHER_SOURCE_IPS => Some(others.split_whitespace().map(String::from).collect()),
                    _ => None,
                },
                budget: &Budget::default(),
            };
            let (verdict, reason) = authorize_with_address(Scope::Bucket(bucket), &access);
            let first = others.split(' ').next().unwrap();
            let expected = (peer == "10.0.0.1" && !is_allowed).then(|| RefusedAddress {
                allowed: peer.into(),
                refused: first.replace("unknown", "an unknown address"),
            });
            assert_eq!(reason, expected, "{peer} {others}");
            assert_eq!(verdict.is_allowed(), is_allowed, "{peer} {others}");
            assert_eq!(verdict.is_denied(), is_denied, "{peer} {others}");
        }
    }
}
