//! Decides who may do what.
//!
//! Permissions come from three places. The *ACL* of a bucket or object grants a few permissions to
//! users or groups. The *policy* of a bucket allows or denies single operations, with conditions.
//! The *public access block* limits the permissions of the public, so that one mistake does not
//! publish a bucket.
//!
//! A request is allowed if no statement of the policy denies it, and if the owner, the ACL or the
//! policy allows it. These permissions belong to accounts. A user or role within an account also
//! needs a policy of its own: see [`caller`]. One function decides all requests: [`authorize`].

pub mod acl;
pub mod arn;
mod authorization;
mod budget;
pub mod lock;
pub mod policy;
pub mod survey;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use crate::wire::xml::{NAMESPACE, XmlWriter};

use acl::{Acl, Permission};
pub use authorization::{BucketRules, Scope, Verdict, authorize};
pub use budget::Budget;
pub use policy::caller::{self, Caller, MemberKind};

/// Returns the values of a request for a condition key. `None` if it has none. With `true`, a
/// `Deny` looks for a match: the name of a tag can then have any case, and values count that the
/// request only implies.
pub type Values<'a> = &'a dyn Fn(&str, bool) -> Option<Vec<String>>;

/// The public access block of a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicAccess {
    /// Refuse new public ACLs.
    pub block_acls: bool,
    /// Ignore the public permissions in ACLs.
    pub ignore_acls: bool,
    /// Refuse new public policies.
    pub block_policy: bool,
    /// If the policy is public, only the owner can use the bucket.
    pub restrict: bool,
}

impl PublicAccess {
    /// The block of `kvfs bucket access --block-public`.
    pub const BLOCKED: Self = Self {
        block_acls: true,
        ignore_acls: true,
        block_policy: true,
        restrict: true,
    };

    /// Returns its XML document.
    pub fn document(self) -> String {
        XmlWriter::document("PublicAccessBlockConfiguration", NAMESPACE, |xml| {
            xml.text("BlockPublicAcls", self.block_acls);
            xml.text("IgnorePublicAcls", self.ignore_acls);
            xml.text("BlockPublicPolicy", self.block_policy);
            xml.text("RestrictPublicBuckets", self.restrict);
        })
    }
}

/// Who owns the objects that other users write into a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of S3")]
pub enum Ownership {
    BucketOwnerEnforced,
    BucketOwnerPreferred,
    ObjectWriter,
}

impl Ownership {
    /// Returns the name in documents and headers.
    pub fn name(self) -> &'static str {
        match self {
            Self::BucketOwnerEnforced => "BucketOwnerEnforced",
            Self::BucketOwnerPreferred => "BucketOwnerPreferred",
            Self::ObjectWriter => "ObjectWriter",
        }
    }

    /// Returns the setting with this name.
    pub fn parse(name: &str) -> Option<Self> {
        let all = [
            Self::BucketOwnerEnforced,
            Self::BucketOwnerPreferred,
            Self::ObjectWriter,
        ];
        all.into_iter().find(|permission| permission.name() == name)
    }
}

/// A request that needs permission.
#[derive(Clone, Copy)]
pub struct AccessRequest<'c, 'a> {
    /// Who sends it.
    pub caller: &'c Caller,
    /// The name of the permission in policies, for example `s3:GetObject`.
    pub action: &'a str,
    /// The bucket or object, for example `arn:aws:s3:::bucket/key`.
    pub resource: &'a str,
    /// The ACL that can give the right, and its name there. `None` if only the owner of the bucket
    /// and its policy can give it.
    pub grant: Option<(&'a Acl, Permission)>,
    /// The requests that it stands for.
    pub case: Case,
    /// The values for conditions, except those about the caller.
    pub values: Values<'a>,
    /// The work that its policies may still cause.
    pub budget: &'a Budget,
}

/// The requests that an [`AccessRequest`] stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Case {
    /// Only itself.
    Exact,
    /// It must be allowed with any tags that the object might have. A delete of versions that names
    /// none must be allowed for each.
    AnyTags,
    /// Its key is a prefix, and only the caller is known. A refusal holds for all such requests.
    Best,
    /// The same, but a permission holds for all of them.
    Worst,
}

/// Returns the value of a condition key about the time.
pub fn time_value(key: &str, now_ms: u64) -> Option<Vec<String>> {
    match key {
        "aws:currenttime" => Some(vec![domain::timestamp::rfc3339(now_ms)]),
        "aws:epochtime" => Some(vec![(now_ms / 1000).to_string()]),
        _ => None,
    }
}
