//! Finds source folders with so many entries that they probably have more than one subject.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use super::tree::Tree;

/// The crates whose folders are checked.
const CRATES: [&str; 7] = [
    "platform",
    "api",
    "admin-api",
    "s3-wire",
    "iam",
    "s3",
    "server",
];

/// Maximum number of entries in a folder. A listing of that length fits on one screen.
const MAX_ENTRIES: usize = 25;

/// Finds folders with too many entries. An entry is a Rust file, or a folder that contains one, so
/// the corpus of a fuzzer may have any size.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut folders = BTreeMap::<&str, BTreeSet<&str>>::new();
    for source in CRATES.iter().flat_map(|name| tree.sources_of(name)) {
        let mut path = source.path.as_str();
        while let Some((folder, entry)) = path.rsplit_once('/') {
            folders.entry(folder).or_default().insert(entry);
            if folder.ends_with("/src") {
                break;
            }
            path = folder;
        }
    }

    folders.retain(|_, entries| entries.len() > MAX_ENTRIES);
    let finding = |(folder, entries): (&str, BTreeSet<&str>)| {
        let count = entries.len();
        let what = format!("this folder has {count} entries, and the limit is {MAX_ENTRIES}");
        let remedy = "Move the files of one subject into a folder of their own.";
        Finding::error(folder, 1, what, remedy)
    };
    folders.into_iter().map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree::planted;

    #[test]
    fn crowded_folders_are_found() {
        // Each case has the `lib.rs` of `api`, and `count` files whose paths follow a pattern.
        #[rustfmt::skip]
        let cases = [
            // pattern                    count  crowded folder
            ("api/src/m#.rs",             24,    None),
            ("api/src/m#.rs",             25,    Some("crates/api/src")),
            ("api/src/m#/inner.rs",       25,    Some("crates/api/src")),
            ("api/src/disks/m#.rs",       25,    None),
            ("api/src/disks/m#.rs",       26,    Some("crates/api/src/disks")),
            ("api/src/corpus/input#.xml", 26,    None),
            ("api/tests/m#.rs",           26,    None),
            ("cli/src/m#.rs",             26,    None),
        ];
        for (pattern, count, expected) in cases {
            let path =
                |number: usize| format!("crates/{pattern}").replace('#', &number.to_string());
            let paths = Vec::from_iter((0..count).map(path));
            let mut files = Vec::from_iter(paths.iter().map(|path| (path.as_str(), "")));
            files.push(("crates/api/src/lib.rs", ""));

            let findings = check(&planted(&[("api", &[]), ("cli", &[])], &files));
            let found = Vec::from_iter(findings.iter().map(|finding| finding.file.as_str()));
            assert_eq!(found, expected.as_slice(), "{count} times {pattern}");
        }
    }
}
