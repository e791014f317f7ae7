//! Compares the current public interface with the list in `tests/interface.txt`.
//!
//! The first word of a line is its kind. Each test checks the kinds that it can observe. The header
//! of the list states its rules.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Seek, Write};

/// Path of the list, from the directory of the crate.
pub const LIST: &str = "tests/interface.txt";

/// Path of the items that have left the list.
pub const REMOVED: &str = "tests/interface-removed.txt";

/// The beginning of the header's last line, which counts the items of both files.
const TOTAL: &str = "# Items in both files: ";

/// Fails if the listed items of `kinds` differ from `current`, or if a line has left the list
/// without moving to [`REMOVED`]. With `KVFS_UPDATE=1`, adds the new items to the list. Never
/// removes an item.
pub fn check(kinds: &[&str], current: &BTreeSet<String>) {
    let may_add = std::env::var_os("KVFS_UPDATE").is_some();
    let mut file = File::options()
        .read(true)
        .write(may_add)
        .open(LIST)
        .unwrap();
    // Several tests can add to the list at the same time.
    file.lock().unwrap();
    let mut text = String::new();
    file.read_to_string(&mut text).unwrap();
    let mut listed: BTreeSet<String> = items(&text).map(String::from).collect();

    // Count before anything is added, so that a new item cannot make up for a deleted one.
    let (header, rest) = text.split_once(TOTAL).unwrap();
    let total: usize = rest.lines().next().unwrap().parse().unwrap();
    let removed = items(&std::fs::read_to_string(REMOVED).unwrap()).count();
    assert!(
        listed.len() + removed >= total,
        "lines were deleted from {LIST}. Restore them, or move them to {REMOVED}"
    );

    if may_add {
        listed.extend(current.iter().cloned());
    }
    let total = listed.len() + removed;
    let expected = format!("{header}{TOTAL}{total}\n{}", lines(listed.iter()));
    if may_add {
        file.rewind().unwrap();
        file.write_all(expected.as_bytes()).unwrap();
        file.set_len(expected.len() as u64).unwrap();
    }

    let is_checked = |item: &&String| kinds.contains(&item.split(' ').next().unwrap_or_default());
    let gone = lines(listed.difference(current).filter(is_checked));
    assert!(
        gone.is_empty(),
        "these items of {LIST} are gone. Programs rely on them, so restore them, or write an \
         upgrade step and move them to {REMOVED}:\n{gone}"
    );
    let new = lines(current.difference(&listed));
    assert!(
        new.is_empty(),
        "these items are new. Run this test with KVFS_UPDATE=1, and commit {LIST}:\n{new}"
    );
    assert!(
        may_add || text == expected,
        "{LIST} is not sorted, or its count is too low: run this test with KVFS_UPDATE=1"
    );
}

/// Returns the lines of a list, without its comments and empty lines.
pub fn items(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn lines<'a>(items: impl Iterator<Item = &'a String>) -> String {
    items.map(|item| format!("{item}\n")).collect()
}
