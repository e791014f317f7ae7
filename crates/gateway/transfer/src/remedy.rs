//! Chooses the advice with which an import ends the line of a difference.
//!
//! An import copies from a *source* store into kvfs. Operators paste the commands in this advice,
//! so each command names exactly the object that differs.

use std::fmt::{self, Display};

use bootstrap::shell;
use client::ErrorCode;
use http::StatusCode;

use crate::error::TransferError;
use crate::job::{Moving, Options, Skipped};
use crate::plan::Version;
use crate::properties::compliance_until;

/// The remedy for a difference that an error has caused. It follows the text of that error.
pub(crate) const AGAIN: &str = "once the cause is gone, run the import again";

/// The remedy for a version of the source that an import cannot add to a bucket that has moved in.
pub(crate) const BY_HAND: &str = "if you need the source's version, download it with an S3 client; \
    then delete it in the source";

/// The condition of all advice to import one key with `--overwrite`. An import takes the key as a
/// prefix, so the flag applies to longer keys too.
const UNLESS_OTHERS: &str =
    "unless clients have changed other keys in kvfs that begin with this key";

/// The reason why a run only reports a difference that an import can repair. It is displayed as its
/// remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unrepaired {
    /// The run only compares.
    Comparing,
    /// The bucket in kvfs would make the copies public.
    PublicBucket,
    /// The source has changed during each pass over the bucket.
    ChangingSource,
    /// A client of kvfs has changed a key while the import was writing it.
    ChangingTarget,
}

impl Unrepaired {
    /// Returns the reason. `has_raced_here` says whether a condition of the previous pass has
    /// failed in kvfs.
    pub fn of(options: &Options, would_expose: bool, has_raced_here: bool) -> Self {
        if options.only_compares {
            Self::Comparing
        } else if would_expose {
            Self::PublicBucket
        } else if has_raced_here {
            Self::ChangingTarget
        } else {
            Self::ChangingSource
        }
    }
}

impl Display for Unrepaired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Comparing => {
                "stop the writes to the source, and run the import again without --compare"
            }
            Self::PublicBucket => {
                "the bucket may be public in kvfs, so first follow the line about its policy"
            }
            Self::ChangingSource => "stop the writes to the source, and run the import again",
            Self::ChangingTarget => {
                "stop the writes to this bucket in kvfs and in the source, and run the import again"
            }
        })
    }
}

/// Returns the remedy for an error with which the source has refused to send an object.
pub(crate) fn for_refused_read(error: &TransferError) -> String {
    // Stores refuse to read an object with SSE-C with status 400. No error code is specific to that
    // case, so the advice states it as a condition.
    if error.status() == Some(StatusCode::BAD_REQUEST) && !error.is_transient() {
        format!(
            "if it is encrypted with a customer's key (SSE-C), copy and check it yourself with an \
             S3 client that has the key; otherwise, {AGAIN}"
        )
    } else {
        AGAIN.into()
    }
}

/// Returns the remedy for an error with which the source has refused to send the versioning of a
/// bucket.
pub(crate) fn for_unread_versioning(error: &TransferError, options: &Options) -> String {
    let repair = if error.is_one_of(&[ErrorCode::AccessDenied]) {
        "give the source's access key the permission s3:GetBucketVersioning"
    } else {
        AGAIN
    };
    let skip = options.skip_syntax.word("versions");
    format!("{repair}, or pass {skip} to import only the current objects")
}

/// Returns the remedy for a bucket in kvfs that lacks object lock, and keeps its settings.
pub(crate) fn for_missing_lock(options: &Options) -> String {
    let without = if options.skipped.contains(&Skipped::Settings) {
        format!(" without {}", options.skip_syntax.word("settings"))
    } else {
        String::new()
    };
    let skip = options.skip_syntax.word("locks");
    format!("import the whole bucket{without} to enable it, or pass {skip} to import without locks")
}

/// Returns the remedy for a copy that differs from its `original`. `delete` is the command that
/// deletes the copy, and `is_newest` says whether the source has no later version of the key.
pub(crate) fn for_other_content(
    delete: &str,
    original: &Version,
    is_newest: bool,
    moving: Moving,
) -> String {
    // No import would copy the original again, and the store would then delete it too.
    if moving.is_moved_in {
        return "download the source's version with an S3 client at once, because kvfs may delete \
                it there, and upload it to kvfs"
            .into();
    }
    // A version can only be added as the newest one, so the later ones must be copied again too.
    let import = match (original.is_recorded(), is_newest) {
        (false, true) => "import again",
        (false, false) => "import again with --delete",
        (true, true) => "import only this key again with --overwrite",
        (true, false) => "import only this key again with --delete --overwrite",
    };
    let advice = format!("delete the copy with {delete}, and {import}");
    if original.is_recorded() {
        format!("{advice}, {UNLESS_OTHERS}")
    } else {
        advice
    }
}

/// Returns the advice to import one key with `flags` that undo the work of clients. In an import of
/// the whole bucket, they would undo it for all other keys too.
pub(crate) fn import_of_key(bucket: &str, key: &str, flags: &str) -> String {
    let url = format!("s3://{bucket}/{key}");
    let url = shell::quote(&url);
    format!("import only {url} with {flags}, {UNLESS_OTHERS}")
}

/// Returns the remedy for a copy whose delete has failed. `retention` is the mode and the date of
/// the copy's retention, or empty.
pub(crate) fn for_failed_delete(retention: &str, now_ms: u64) -> String {
    match compliance_until(retention, now_ms) {
        Some(until) => format!(
            "its retention in COMPLIANCE mode prevents every delete until {until}, so run the \
             import again after that time"
        ),
        None => AGAIN.into(),
    }
}

/// Returns the command that deletes a version from kvfs, in backticks. Without an id, the command
/// deletes the current object.
pub(crate) fn delete_command(bucket: &str, key: &str, id: Option<&str>) -> String {
    let object = shell::quote(&format!("{bucket}/{key}"));
    match id {
        Some(id) => format!("`kvfs rm {object} --version {id}`"),
        None => format!("`kvfs rm {object}`"),
    }
}

#[cfg(test)]
mod tests {
    use domain::moving::freeing::Verdict;

    use super::*;

    fn refused(status: StatusCode, code: ErrorCode) -> TransferError {
        TransferError::Refused {
            store: "the source".into(),
            request: "GET".into(),
            status,
            code,
            message: String::new(),
            retry_after: None,
        }
    }

    #[test]
    fn only_a_comparison_advises_to_drop_compare() {
        let cases = [
            (true, false, false, Unrepaired::Comparing),
            (false, true, false, Unrepaired::PublicBucket),
            (false, false, false, Unrepaired::ChangingSource),
            (false, false, true, Unrepaired::ChangingTarget),
        ];
        for (only_compares, would_expose, has_raced_here, expected) in cases {
            let options = Options {
                only_compares,
                ..Options::default()
            };
            let reason = Unrepaired::of(&options, would_expose, has_raced_here);
            assert_eq!(reason, expected);
            assert_eq!(reason.to_string().contains("--compare"), only_compares);
        }
    }

    #[test]
    fn bad_request_may_mean_a_customer_key() {
        let status = StatusCode::BAD_REQUEST;
        let invalid = refused(status, ErrorCode::Other("InvalidRequest".into()));
        assert!(for_refused_read(&invalid).contains("yourself with an S3 client"));
        let timeout = refused(status, ErrorCode::RequestTimeout);
        assert_eq!(for_refused_read(&timeout), AGAIN);
        let denied = refused(StatusCode::FORBIDDEN, ErrorCode::AccessDenied);
        assert_eq!(for_refused_read(&denied), AGAIN);
    }

    #[test]
    fn denied_versioning_names_the_permission_first() {
        let denied = refused(StatusCode::FORBIDDEN, ErrorCode::AccessDenied);
        assert_eq!(
            for_unread_versioning(&denied, &Options::default()),
            "give the source's access key the permission s3:GetBucketVersioning, or pass --skip \
             versions to import only the current objects"
        );
    }

    #[test]
    fn missing_lock_names_the_skipped_settings() {
        let mut options = Options::default();
        assert!(for_missing_lock(&options).starts_with("import the whole bucket to enable it"));
        options.skipped.push(Skipped::Settings);
        assert!(for_missing_lock(&options).contains("bucket without --skip settings to enable"));
    }

    #[test]
    fn a_differing_copy_is_deleted_only_if_an_import_can_replace_it() {
        let advice = |verdict: Option<Verdict>, is_moved_in: bool| {
            let original = Version {
                verdict,
                ..Version::default()
            };
            let moving = Moving {
                is_moved_in,
                ..Moving::default()
            };
            for_other_content("`kvfs rm b/k`", &original, true, moving)
        };
        assert!(advice(None, false).ends_with("`kvfs rm b/k`, and import again"));
        assert!(advice(Some(Verdict::Safe), false).contains("with --overwrite, unless"));
        assert!(!advice(Some(Verdict::Safe), true).contains("kvfs rm"));
    }

    #[test]
    fn failed_delete_names_a_retention_that_is_in_force() {
        let locked = "COMPLIANCE 2090-01-01T00:00:00.000Z";
        assert!(for_failed_delete(locked, 0).contains("until 2090-01-01T00:00:00.000Z"));
        let year_2096_ms = 4_000_000_000_000;
        assert_eq!(for_failed_delete(locked, year_2096_ms), AGAIN);
        assert_eq!(
            for_failed_delete("GOVERNANCE 2090-01-01T00:00:00.000Z", 0),
            AGAIN
        );
        assert_eq!(for_failed_delete("", 0), AGAIN);
    }

    #[test]
    fn delete_command_names_the_version_and_quotes_the_key() {
        assert_eq!(
            delete_command("b", "a/k", Some("7")),
            "`kvfs rm b/a/k --version 7`"
        );
        assert_eq!(
            delete_command("b", "it's $x", None),
            r#"`kvfs rm "b/it's "'$x'`"#
        );
    }
}
