//! Keeps the releases before 0.9 out of the code and the pages. Their running programs need not
//! work with this version, so only the data that they have stored is a reason to name them.
//!
//! A number such as 0.5 can also be a quantity. It counts as a release only after one of the
//! [`LEADING_WORDS`], on the same line.

use super::Finding;
use super::tree::Tree;

/// Words after which a number is a release, in lower case.
const LEADING_WORDS: &[&str] = &[
    "kvfs",
    "leader of",
    "older than",
    "release",
    "releases",
    "releases before",
    "server of",
    "servers of",
    "since",
    "site of",
    "store from before",
    "store of",
    "stores of",
];

/// The beginnings of the paths that may name these releases.
const ALLOWED: &[&str] = &[
    // Readers of stored data.
    "crates/control/consensus/src/migration",
    "crates/control/consensus/src/tables/position.rs",
    "crates/control/recovery/src/generation/restore_record.rs",
    "crates/core/domain/src/change/site.rs",
    "crates/core/meta/src/feed/read.rs",
    "crates/core/meta/src/sites.rs",
    "crates/gateway/replication/src/versions/deletes.rs",
    "crates/tools/cli/src/identities/oidc/role.rs",
    "crates/tools/cli/src/migration",
    "crates/tools/minio/src/first_start/later.rs",
    "crates/tools/minio/src/first_start/marks.rs",
    "crates/tools/minio/src/launch/drive_list/migration.rs",
    "crates/tools/minio/src/launch/ranges.rs",
    "crates/tools/offsite/src/format.rs",
    "crates/tools/offsite/src/identity.rs",
    "crates/tools/offsite/src/restore.rs",
    "crates/tools/offsite/src/selection.rs",
    // Tests that open old stores, or that run old binaries.
    "crates/kvfs/tests/it/formats",
    "crates/kvfs/tests/it/releases.rs",
    "crates/kvfs/tests/it/servers/upgrade.rs",
    "crates/testing/xtask/src/tidy/old_releases.rs",
    // Pages on upgrades and on stored data.
    "CHANGELOG.md",
    "docs/appendix/upgrade-from-",
    "docs/internals/backup-format.md",
];

/// Finds the other lines that name a release before 0.9.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in &tree.files {
        if ALLOWED.iter().any(|allowed| path.starts_with(allowed)) {
            continue;
        }
        for (index, line) in text.lines().enumerate() {
            if let Some(release) = old_release(line) {
                let what =
                    format!("release {release} matters only for the data that it has stored");
                let remedy = "Describe today's behaviour. If this file reads that data, \
                    add it to `ALLOWED` in tidy/old_releases.rs.";
                findings.push(Finding::error(path, index + 1, what, remedy));
            }
        }
    }
    findings
}

/// Returns the first release from 0.1 to 0.8 that the line names.
fn old_release(line: &str) -> Option<&str> {
    line.match_indices(" 0.").find_map(|(start, _)| {
        let (before, number) = (&line[..start], &line[start + 1..]);
        let mut digits = number["0.".len()..].chars();
        let is_old = matches!(digits.next(), Some('1'..='8'))
            && !digits.next().is_some_and(|next| next.is_ascii_digit());
        let before = before.to_lowercase();
        let is_release = LEADING_WORDS.iter().any(|words| before.ends_with(words));
        (is_old && is_release).then(|| &number[.."0.1".len()])
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree::planted;

    #[test]
    fn releases_are_told_from_quantities() {
        for (line, expected) in [
            ("Release 0.7.0 omits it.", Some("0.7")),
            ("It takes 0.5 s, or more for a server of 0.8", Some("0.8")),
            ("at least 0.8 times", None),
            ("Release 0.9.0 and release 0.10.0", None),
            ("It ends with kvfs 0.", None),
        ] {
            assert_eq!(old_release(line), expected, "{line}");
        }
    }

    #[test]
    fn only_listed_paths_may_name_an_old_release() {
        let passes = |path| check(&planted(&[], &[(path, "// Release 0.6")])).is_empty();
        assert!(passes("CHANGELOG.md"));
        assert!(passes("crates/tools/offsite/src/format.rs"));
        assert!(!passes("crates/tools/offsite/src/runner.rs"));
        assert!(!passes("README.md"));
    }
}
