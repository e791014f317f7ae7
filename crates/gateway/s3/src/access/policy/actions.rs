//! The actions of S3 that policies name.

use super::template::Template;

/// The actions on a bucket or its objects.
#[rustfmt::skip]
pub(super) const ACTIONS: &[&str] = &[
    "s3:AbortMultipartUpload", "s3:BypassGovernanceRetention", "s3:DeleteBucket",
    "s3:DeleteBucketPolicy", "s3:DeleteObject", "s3:DeleteObjectTagging", "s3:DeleteObjectVersion",
    "s3:DeleteObjectVersionTagging", "s3:GetBucketAcl", "s3:GetBucketCORS", "s3:GetBucketLocation",
    "s3:GetBucketObjectLockConfiguration", "s3:GetBucketOwnershipControls", "s3:GetBucketPolicy",
    "s3:GetBucketPolicyStatus", "s3:GetBucketPublicAccessBlock", "s3:GetBucketTagging",
    "s3:GetBucketVersioning", "s3:GetEncryptionConfiguration", "s3:GetLifecycleConfiguration",
    "s3:GetObject", "s3:GetObjectAcl", "s3:GetObjectAttributes", "s3:GetObjectLegalHold",
    "s3:GetObjectRetention", "s3:GetObjectTagging", "s3:GetObjectVersion", "s3:GetObjectVersionAcl",
    "s3:GetObjectVersionAttributes", "s3:GetObjectVersionTagging", "s3:ListBucket",
    "s3:ListBucketMultipartUploads", "s3:ListBucketVersions", "s3:ListMultipartUploadParts",
    "s3:PutBucketAcl", "s3:PutBucketCORS", "s3:PutBucketObjectLockConfiguration",
    "s3:PutBucketOwnershipControls", "s3:PutBucketPolicy", "s3:PutBucketPublicAccessBlock",
    "s3:PutBucketTagging", "s3:PutBucketVersioning", "s3:PutEncryptionConfiguration",
    "s3:PutLifecycleConfiguration", "s3:PutObject",
    "s3:PutObjectAcl", "s3:PutObjectLegalHold", "s3:PutObjectRetention", "s3:PutObjectTagging",
    "s3:PutObjectVersionAcl", "s3:PutObjectVersionTagging", "s3:ReplicateObject",
    "s3:GetBucketNotification", "s3:ListenBucketNotification", "s3:PutBucketNotification",
];

/// The actions that concern no existing bucket, so that only an identity policy can allow them.
pub(super) const ACCOUNT_ACTIONS: &[&str] = &["s3:CreateBucket", "s3:ListAllMyBuckets"];

/// Returns the action of a request that names a version, if it has one of its own.
pub fn with_version(action: &'static str) -> &'static str {
    match action {
        "s3:DeleteObject" => "s3:DeleteObjectVersion",
        "s3:DeleteObjectTagging" => "s3:DeleteObjectVersionTagging",
        "s3:GetObject" => "s3:GetObjectVersion",
        "s3:GetObjectAcl" => "s3:GetObjectVersionAcl",
        "s3:GetObjectAttributes" => "s3:GetObjectVersionAttributes",
        "s3:GetObjectTagging" => "s3:GetObjectVersionTagging",
        "s3:PutObjectAcl" => "s3:PutObjectVersionAcl",
        "s3:PutObjectTagging" => "s3:PutObjectVersionTagging",
        other => other,
    }
}

/// Returns whether a pattern in lower case, such as `s3:get*`, stands for an action.
pub(super) fn is_named(action: &str, pattern: &Template) -> bool {
    if pattern.is_exact() {
        return pattern.text().eq_ignore_ascii_case(action);
    }
    pattern.matches(&action.to_ascii_lowercase(), &|_, _| None) == Some(true)
}

/// Returns the actions on buckets and objects that a pattern stands for.
pub(super) fn actions_of(pattern: &Template) -> impl Iterator<Item = &'static str> {
    let all = ACTIONS.iter().copied();
    all.filter(move |action| is_named(action, pattern))
}

/// Returns the usual spelling of an action of S3.
pub fn s3_action(text: &str) -> Option<&'static str> {
    let mut all = ACTIONS.iter().chain(ACCOUNT_ACTIONS).copied();
    all.find(|action| action.eq_ignore_ascii_case(text))
}
