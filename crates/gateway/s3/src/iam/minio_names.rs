//! Gives the names that MinIO accepts a form that IAM accepts.
//!
//! The import of policies and the lookup of a token's policy claim must agree on these.

use domain::ChunkId;

use super::parameters::is_in_names;

/// MinIO's own policies: their names, their actions of S3, and the built-in policy for each.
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

/// Returns a valid name as it is, and the [`substitute`] of any other.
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

/// Returns the name of a part of a long policy. The numbers begin with 1.
pub fn of_part(policy: &str, number: usize) -> String {
    if number == 1 {
        policy.into()
    } else {
        local(&format!("{policy}+part{number}"), MAX_POLICY)
    }
}
