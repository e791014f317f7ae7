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
#[cfg(test)]
mod fuzz;
pub mod grants;
pub mod lock;
pub mod policy;
pub mod survey;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use s3_wire::xml::{NAMESPACE, XmlWriter};

use acl::{Acl, Permission};
pub use authorization::{
    BucketRules, RefusedAddress, Scope, Verdict, authorize, authorize_with_address,
};
pub use budget::Budget;
pub use policy::caller::{self, Caller, MemberKind};

/// Returns the values that a request has for a condition key, or `None` if it has none. If the
/// second argument is `true`, the lookup is widened so that a `Deny` cannot be evaded: tag names
/// then match in any case, and values that the request only implies count too.
pub type Values<'a> = &'a dyn Fn(&str, bool) -> Option<Vec<String>>;

/// The condition key for the address of the client.
pub const SOURCE_IP: &str = "aws:sourceip";

/// The condition key under which [`Values`] returns further addresses from which the request may
/// have come. A value that is not an IP address means that one such address is unknown. Policies
/// cannot name this key.
pub const OTHER_SOURCE_IPS: &str = "kvfs:othersourceips";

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
    /// The block of a new bucket. An upload with a public ACL succeeds, but publishes nothing.
    pub const OF_NEW_BUCKET: Self = Self {
        block_acls: false,
        ignore_acls: true,
        block_policy: false,
        restrict: false,
    };

    /// The block of `kvfs bucket access --block-public`.
    pub const BLOCKED: Self = Self {
        block_acls: true,
        ignore_acls: true,
        block_policy: true,
        restrict: true,
    };

    /// Returns the flags with their names in S3.
    pub fn flags(self) -> [(&'static str, bool); 4] {
        [
            ("BlockPublicAcls", self.block_acls),
            ("IgnorePublicAcls", self.ignore_acls),
            ("BlockPublicPolicy", self.block_policy),
            ("RestrictPublicBuckets", self.restrict),
        ]
    }

    /// Returns the block as an XML document.
    pub fn document(self) -> String {
        XmlWriter::document("PublicAccessBlockConfiguration", NAMESPACE, |xml| {
            for (name, is_set) in self.flags() {
                xml.text(name, is_set);
            }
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
    /// The sender of the request.
    pub caller: &'c Caller,
    /// The name of the permission in policies, for example `s3:GetObject`.
    pub action: &'a str,
    /// The bucket or object, for example `arn:aws:s3:::bucket/key`.
    pub resource: &'a str,
    /// The ACL that can grant the action, and the permission that the ACL must contain. `None` if
    /// only bucket ownership and policies can grant the action.
    pub grant: Option<(&'a Acl, Permission)>,
    /// Whether this is one exact request, or represents a set of requests.
    pub case: Case,
    /// The values for conditions, except those about the caller.
    pub values: Values<'a>,
    /// Limits the work that evaluating the policies may still cause.
    pub budget: &'a Budget,
}

/// The set of requests that an [`AccessRequest`] represents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Case {
    /// Exactly one request.
    Exact,
    /// The same request for an object whose tags are unknown, so it must be allowed whatever the
    /// tags are. If the request deletes versions without naming one, it must also be allowed for
    /// every version.
    AnyTags,
    /// All requests of the caller for object keys that have the resource as a prefix, evaluated
    /// with the assumptions that are best for the caller. If this case is refused, all such
    /// requests are refused.
    Best,
    /// The same requests, evaluated with the assumptions that are worst for the caller. If this
    /// case is allowed, all such requests are allowed.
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
