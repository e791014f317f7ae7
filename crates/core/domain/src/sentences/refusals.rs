//! The refusals whose words the state machine stores: in the replies that a lease keeps for the
//! retries of its gateway, and in the result of a fork. Gateways pass these words on to clients.

use crate::BucketName;

/// Refuses a change for which the history of a bucket has no space. `problem` continues the
/// sentence, as in `has 10 versions`.
pub fn history_is_full(bucket: &BucketName, problem: &str) -> String {
    format!(
        "the history of bucket {bucket} {problem}: wait until some expire, or have the limit \
         raised with `kvfs bucket history`"
    )
}

/// Refuses a change that needs a history.
pub fn no_history(bucket: &BucketName) -> String {
    format!("bucket {bucket} has no history: `kvfs bucket history {bucket} --keep 7d` begins one")
}

/// Refuses the removal of a bucket that has a history.
pub fn bucket_has_history(bucket: &BucketName) -> String {
    format!(
        "bucket {bucket} has a history: an administrator must first end it with `kvfs bucket \
         history {bucket} --off`"
    )
}

/// Refuses a compression setting for a further bucket, such as a fork.
pub fn too_many_compression_settings(limit: usize) -> String {
    format!(
        "{limit} buckets already have their own compression setting, which is the limit. Remove \
         one with `kvfs bucket compression BUCKET --reset`"
    )
}
