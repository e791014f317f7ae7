//! Compares the current public interface with the list in `tests/interface.txt`.
//!
//! The first word of a line is its kind. Each test checks the kinds that it can observe.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Seek, Write};

/// Path of the list, from the directory of the crate.
const LIST: &str = "tests/interface.txt";

/// Fails if the listed items of `kinds` differ from `current`. With `KVFS_UPDATE=1`, adds the new
/// ones to the list. Never removes an item.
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
    let mut listed: BTreeSet<String> = text.lines().map(String::from).collect();

    if may_add {
        listed.extend(current.iter().cloned());
        text = lines(listed.iter());
        file.rewind().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file.set_len(text.len() as u64).unwrap();
    }

    let is_checked = |item: &&String| kinds.contains(&item.split(' ').next().unwrap_or_default());
    let gone = lines(listed.difference(current).filter(is_checked));
    assert!(
        gone.is_empty(),
        "these items of {LIST} are gone. Programs rely on them, so restore them:\n{gone}"
    );
    let new = lines(current.difference(&listed));
    assert!(
        new.is_empty(),
        "these items are new. Run this test with KVFS_UPDATE=1, and commit {LIST}:\n{new}"
    );
    assert!(
        text == lines(listed.iter()),
        "{LIST} is not sorted: run this test with KVFS_UPDATE=1"
    );
}

fn lines<'a>(items: impl Iterator<Item = &'a String>) -> String {
    items.map(|item| format!("{item}\n")).collect()
}
