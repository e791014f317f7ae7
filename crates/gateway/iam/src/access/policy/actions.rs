//! The actions of S3 that policies name, and what kvfs does with each.
//!
//! The list is that of AWS's Service Authorization Reference, as of September 2026. MinIO has added
//! `s3:ListenBucketNotification`.

use self::On::{Account, Bucket, Object};
use self::Support::{Checked, Unused};
use super::template::Template;
use crate::access::Budget;

/// Whether kvfs implements an operation that needs an action.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Support {
    Checked,
    /// kvfs does not implement the operation. Policies can name the action, but it has no effect.
    Unused,
}

/// The resource of an action.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum On {
    Object,
    Bucket,
    /// The action concerns no existing bucket, so a bucket policy cannot name it.
    Account,
}

#[rustfmt::skip]
const TABLE: &[(Support, On, &[&str])] = &[
    (Checked, Object, &[
        "s3:AbortMultipartUpload", "s3:BypassGovernanceRetention", "s3:DeleteObject",
        "s3:DeleteObjectTagging", "s3:DeleteObjectVersion", "s3:DeleteObjectVersionTagging",
        "s3:GetObject", "s3:GetObjectAcl", "s3:GetObjectAttributes", "s3:GetObjectLegalHold",
        "s3:GetObjectRetention", "s3:GetObjectTagging", "s3:GetObjectVersion",
        "s3:GetObjectVersionAcl", "s3:GetObjectVersionAttributes", "s3:GetObjectVersionTagging",
        "s3:ListMultipartUploadParts", "s3:PutObject", "s3:PutObjectAcl", "s3:PutObjectLegalHold",
        "s3:PutObjectRetention", "s3:PutObjectTagging", "s3:PutObjectVersionAcl",
        "s3:PutObjectVersionTagging", "s3:ReplicateDelete", "s3:ReplicateObject",
    ]),
    (Checked, Bucket, &[
        "s3:DeleteBucket", "s3:DeleteBucketPolicy", "s3:GetBucketAcl", "s3:GetBucketCORS",
        "s3:GetBucketLocation", "s3:GetBucketNotification", "s3:GetBucketObjectLockConfiguration",
        "s3:GetBucketOwnershipControls", "s3:GetBucketPolicy", "s3:GetBucketPolicyStatus",
        "s3:GetBucketPublicAccessBlock", "s3:GetBucketTagging", "s3:GetBucketVersioning",
        "s3:GetEncryptionConfiguration", "s3:GetLifecycleConfiguration", "s3:ListBucket",
        "s3:ListBucketMultipartUploads", "s3:ListBucketVersions", "s3:ListenBucketNotification",
        "s3:PutBucketAcl", "s3:PutBucketCORS", "s3:PutBucketNotification",
        "s3:PutBucketObjectLockConfiguration", "s3:PutBucketOwnershipControls",
        "s3:PutBucketPolicy", "s3:PutBucketPublicAccessBlock", "s3:PutBucketTagging",
        "s3:PutBucketVersioning", "s3:PutEncryptionConfiguration", "s3:PutLifecycleConfiguration",
        "s3:DeleteBucketWebsite", "s3:GetBucketWebsite", "s3:PutBucketWebsite",
        "s3:GetReplicationConfiguration", "s3:PutReplicationConfiguration",
    ]),
    (Checked, Account, &[
        "s3:CreateBucket", "s3:ListAllMyBuckets",
    ]),
    (Unused, Object, &[
        "s3:DeleteObjectAnnotation", "s3:DeleteObjectVersionAnnotation", "s3:GetObjectAnnotation",
        "s3:GetObjectTorrent", "s3:GetObjectVersionAnnotation",
        "s3:GetObjectVersionAnnotationForReplication", "s3:GetObjectVersionForReplication",
        "s3:GetObjectVersionTorrent", "s3:InitiateReplication", "s3:ListObjectAnnotations",
        "s3:ListObjectVersionAnnotations", "s3:ObjectOwnerOverrideToBucketOwner",
        "s3:PutObjectAnnotation", "s3:PutObjectVersionAnnotation",
        "s3:ReplicateObjectAnnotation", "s3:ReplicateTags", "s3:RestoreObject",
        "s3:UpdateObjectEncryption",
    ]),
    (Unused, Bucket, &[
        "s3:AllowVendedLogDeliveryForResource", "s3:CreateBucketMetadataTableConfiguration",
        "s3:DeleteBucketMetadataTableConfiguration",
        "s3:GetAccelerateConfiguration", "s3:GetAnalyticsConfiguration", "s3:GetBucketAbac",
        "s3:GetBucketLogging", "s3:GetBucketMetadataTableConfiguration",
        "s3:GetBucketRequestPayment",
        "s3:GetIntelligentTieringConfiguration", "s3:GetInventoryConfiguration",
        "s3:GetMetricsConfiguration", "s3:ListTagsForResource",
        "s3:PauseReplication", "s3:PutAccelerateConfiguration", "s3:PutAnalyticsConfiguration",
        "s3:PutBucketAbac", "s3:PutBucketLogging", "s3:PutBucketRequestPayment",
        "s3:PutIntelligentTieringConfiguration",
        "s3:PutInventoryConfiguration", "s3:PutMetricsConfiguration",
        "s3:TagResource", "s3:UntagResource",
        "s3:UpdateBucketMetadataAnnotationTableConfiguration",
        "s3:UpdateBucketMetadataInventoryTableConfiguration",
        "s3:UpdateBucketMetadataJournalTableConfiguration",
    ]),
    (Unused, Account, &[
        "s3:AssociateAccessGrantsIdentityCenter", "s3:CreateAccessGrant",
        "s3:CreateAccessGrantsInstance", "s3:CreateAccessGrantsLocation", "s3:CreateAccessPoint",
        "s3:CreateAccessPointForObjectLambda", "s3:CreateJob", "s3:CreateMultiRegionAccessPoint",
        "s3:CreateStorageLensGroup", "s3:DeleteAccessGrant", "s3:DeleteAccessGrantsInstance",
        "s3:DeleteAccessGrantsInstanceResourcePolicy", "s3:DeleteAccessGrantsLocation",
        "s3:DeleteAccessPoint", "s3:DeleteAccessPointForObjectLambda",
        "s3:DeleteAccessPointPolicy", "s3:DeleteAccessPointPolicyForObjectLambda",
        "s3:DeleteJobTagging", "s3:DeleteMultiRegionAccessPoint",
        "s3:DeleteStorageLensConfiguration", "s3:DeleteStorageLensConfigurationTagging",
        "s3:DeleteStorageLensGroup", "s3:DescribeJob",
        "s3:DescribeMultiRegionAccessPointOperation", "s3:DissociateAccessGrantsIdentityCenter",
        "s3:GetAccessGrant", "s3:GetAccessGrantsInstance", "s3:GetAccessGrantsInstanceForPrefix",
        "s3:GetAccessGrantsInstanceResourcePolicy", "s3:GetAccessGrantsLocation",
        "s3:GetAccessPoint", "s3:GetAccessPointConfigurationForObjectLambda",
        "s3:GetAccessPointForObjectLambda", "s3:GetAccessPointPolicy",
        "s3:GetAccessPointPolicyForObjectLambda", "s3:GetAccessPointPolicyStatus",
        "s3:GetAccessPointPolicyStatusForObjectLambda", "s3:GetAccountPublicAccessBlock",
        "s3:GetDataAccess", "s3:GetJobTagging", "s3:GetMultiRegionAccessPoint",
        "s3:GetMultiRegionAccessPointPolicy", "s3:GetMultiRegionAccessPointPolicyStatus",
        "s3:GetMultiRegionAccessPointRoutes", "s3:GetStorageLensConfiguration",
        "s3:GetStorageLensConfigurationTagging", "s3:GetStorageLensDashboard",
        "s3:GetStorageLensGroup", "s3:ListAccessGrants", "s3:ListAccessGrantsInstances",
        "s3:ListAccessGrantsLocations", "s3:ListAccessPoints",
        "s3:ListAccessPointsForObjectLambda", "s3:ListCallerAccessGrants", "s3:ListJobs",
        "s3:ListMultiRegionAccessPoints", "s3:ListStorageLensConfigurations",
        "s3:ListStorageLensGroups", "s3:PutAccessGrantsInstanceResourcePolicy",
        "s3:PutAccessPointConfigurationForObjectLambda", "s3:PutAccessPointPolicy",
        "s3:PutAccessPointPolicyForObjectLambda", "s3:PutAccessPointPublicAccessBlock",
        "s3:PutAccountPublicAccessBlock", "s3:PutJobTagging",
        "s3:PutMultiRegionAccessPointPolicy", "s3:PutStorageLensConfiguration",
        "s3:PutStorageLensConfigurationTagging", "s3:SubmitMultiRegionAccessPointRoutes",
        "s3:UpdateAccessGrantsLocation", "s3:UpdateJobPriority", "s3:UpdateJobStatus",
        "s3:UpdateStorageLensGroup",
    ]),
];

/// The actions that `kvfs bucket access` and the console grant to readers. The public gets only the
/// first one, so it can read objects whose names it knows, but cannot list them.
pub const READER_ACTIONS: &[&str] = &[
    "s3:GetObject",
    "s3:GetObjectVersion",
    "s3:GetObjectAttributes",
    "s3:GetObjectTagging",
    "s3:GetObjectVersionTagging",
    "s3:GetBucketLocation",
    "s3:ListBucket",
    "s3:ListBucketVersions",
];

/// The actions that writers are granted in addition to those of readers.
pub const WRITER_ACTIONS: &[&str] = &[
    "s3:PutObject",
    "s3:PutObjectTagging",
    "s3:DeleteObject",
    "s3:AbortMultipartUpload",
    "s3:ListMultipartUploadParts",
    "s3:ListBucketMultipartUploads",
];

/// Pairs of an action and its counterpart for requests that name a version.
#[rustfmt::skip]
const TWINS: [(&str, &str); 8] = [
    ("s3:DeleteObject", "s3:DeleteObjectVersion"),
    ("s3:DeleteObjectTagging", "s3:DeleteObjectVersionTagging"),
    ("s3:GetObject", "s3:GetObjectVersion"),
    ("s3:GetObjectAcl", "s3:GetObjectVersionAcl"),
    ("s3:GetObjectAttributes", "s3:GetObjectVersionAttributes"),
    ("s3:GetObjectTagging", "s3:GetObjectVersionTagging"),
    ("s3:PutObjectAcl", "s3:PutObjectVersionAcl"),
    ("s3:PutObjectTagging", "s3:PutObjectVersionTagging"),
];

/// Returns the counterpart of `action` for a request that names a version, or else `action` itself.
pub fn with_version(action: &str) -> &str {
    let twins = TWINS.iter().find(|pair| pair.0 == action);
    twins.map_or(action, |pair| pair.1)
}

/// The reverse of [`with_version`]. Returns `None` for all other actions.
pub fn without_version(action: &str) -> Option<&'static str> {
    TWINS
        .iter()
        .find(|pair| pair.1 == action)
        .map(|pair| pair.0)
}

/// Returns the canonical spelling of an action, if kvfs implements it.
pub fn s3_action(text: &str) -> Option<&'static str> {
    let mut all = checked().map(|(action, _)| action);
    all.find(|action| action.eq_ignore_ascii_case(text))
}

/// Returns the implemented actions on a bucket or its objects, each with `true` if it is about an
/// object.
pub fn bucket_actions() -> impl Iterator<Item = (&'static str, bool)> {
    let in_buckets = checked().filter(|action| action.1 != Account);
    in_buckets.map(|(action, on)| (action, on == Object))
}

/// Returns all actions with their resources.
pub(super) fn known() -> impl Iterator<Item = (&'static str, On)> {
    checked().chain(with(Unused))
}

/// Returns the actions that kvfs implements, each with its kind of resource.
pub(super) fn checked() -> impl Iterator<Item = (&'static str, On)> {
    with(Checked)
}

/// Returns whether a pattern in lower case, such as `s3:get*`, stands for an action.
pub(super) fn is_named(action: &str, pattern: &Template) -> bool {
    if pattern.is_exact() {
        return pattern.text().eq_ignore_ascii_case(action);
    }
    let action = action.to_ascii_lowercase();
    pattern.matches(&action, &|_, _| None, &Budget::default()) == Some(true)
}

/// Returns whether `entry`, a name or pattern from a statement's `Action` field, matches `action`.
pub fn names_action(entry: &str, action: &str) -> bool {
    let pattern = Template::parse(&entry.to_ascii_lowercase(), true, &|_| None);
    pattern.is_ok_and(|pattern| is_named(action, &pattern))
}

/// Returns the implemented actions on buckets and objects that a pattern matches.
pub(super) fn actions_of(pattern: &Template) -> impl Iterator<Item = (&'static str, On)> {
    checked().filter(move |(action, on)| {
        *on != Account && is_validated(action) && is_named(action, pattern)
    })
}

/// Returns whether a statement with this action is checked for condition keys that the action never
/// has. Website actions are exempt, because policies that are already stored may combine them with
/// any condition, and must stay valid.
pub(super) fn is_validated(action: &str) -> bool {
    !action.ends_with("Website")
}

fn with(support: Support) -> impl Iterator<Item = (&'static str, On)> {
    let rows = TABLE.iter().filter(move |row| row.0 == support);
    rows.flat_map(|(_, on, actions)| actions.iter().map(|action| (*action, *on)))
}
