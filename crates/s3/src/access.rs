//! Decides who may do what.
//!
//! Permissions come from three places. The *ACL* of a bucket or object grants a few rights to users
//! or groups. The *policy* of a bucket allows or denies single operations, with conditions. The
//! *public access block* limits the rights of the public, so that one mistake does not publish a
//! bucket.
//!
//! A request is allowed if no statement of the policy denies it, and if the owner, the ACL or the
//! policy allows it.

pub mod acl;
pub mod lock;
pub mod policy;

use serde::{Deserialize, Serialize};

use acl::{Acl, Permission};

/// Who sends a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A client without a signature.
    Anonymous,
    /// The user whose access key has signed the request.
    User(String),
}

impl Caller {
    /// Returns the name of the user. Empty for anonymous callers.
    pub fn name(&self) -> &str {
        match self {
            Self::Anonymous => "",
            Self::User(name) => name,
        }
    }
}

/// The public access block of a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicAccess {
    /// Refuse new public ACLs.
    pub block_acls: bool,
    /// Ignore the public rights in ACLs.
    pub ignore_acls: bool,
    /// Refuse new public policies.
    pub block_policy: bool,
    /// If the policy is public, only the owner can use the bucket.
    pub restrict: bool,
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
        all.into_iter().find(|it| it.name() == name)
    }
}

/// A request that needs permission.
pub struct AccessRequest<'a> {
    /// Who sends it.
    pub caller: &'a Caller,
    /// The name of the right in policies, for example `s3:GetObject`.
    pub action: &'a str,
    /// The bucket or object, for example `arn:aws:s3:::bucket/key`.
    pub resource: &'a str,
    /// The ACL that can give the right, and its name there. `None` if only the owner of the bucket
    /// and its policy can give it.
    pub grant: Option<(&'a Acl, Permission)>,
    /// The values for the conditions of the policy. `None` if the request has no such value. With
    /// `true`, the name of a tag can have any case.
    pub values: &'a dyn Fn(&str, bool) -> Option<Vec<String>>,
}
