//! Converts the names of MinIO's users, groups and policies to names that are valid in IAM.
//!
//! The import of policies from MinIO and the lookup of an OIDC token's policy claim must convert
//! names in the same way.

use domain::ChunkId;

use super::parameters::is_in_names;

/// MinIO's built-in policies: for each, its name, its S3 actions, and the equivalent built-in
/// policy of kvfs.
#[rustfmt::skip]
pub const CANNED: [(&str, &[&str], &str); 4] = [
    ("consoleAdmin", &["s3:*"],                                 "AdministratorAccess"),
    ("readonly",     &["s3:GetBucketLocation", "s3:GetObject"], "ObjectReadAccess"),
    ("readwrite",    &["s3:*"],                                 "AmazonS3FullAccess"),
    ("writeonly",    &["s3:PutObject"],                         "ObjectWriteAccess"),
];

/// The longest name of a user or a group.
pub const MAX_HOLDER: usize = 64;

/// The longest name of a policy.
pub const MAX_POLICY: usize = 128;

/// Returns the name that a MinIO name gets in kvfs: the name itself if it is valid in IAM, and
/// otherwise its [`substitute`].
pub fn local(name: &str, max_length: usize) -> String {
    if name.len() <= max_length && name.chars().all(is_in_names) {
        name.into()
    } else {
        substitute(name)
    }
}

/// Returns a valid name that ends with a hash of the original, so that two names stay different.
pub fn substitute(name: &str) -> String {
    let plain = name.replace(|character: char| !character.is_ascii_alphanumeric(), "-");
    format!("{plain:.48}-{:.8}", ChunkId::of(name.as_bytes()).to_hex())
}

/// Returns the name of one part of a policy that an import has split because it is too long. The
/// numbers begin with 1.
pub fn of_part(policy: &str, number: usize) -> String {
    if number == 1 {
        policy.into()
    } else {
        local(&format!("{policy}+part{number}"), MAX_POLICY)
    }
}
