//! Finds unfinished code, notes about later work, and disabled tests.

use super::Finding;
use super::tree::Tree;
use crate::source::{Source, has_word};

/// Macros for missing code or for debugging.
const MACROS: &[&str] = &["todo!", "unimplemented!", "dbg!"];

/// Markers of notes, in comments and code.
const NOTES: &[&str] = &["TODO", "FIXME", "XXX"];

/// Finds leftovers in all Rust files.
pub fn check(tree: &Tree) -> Vec<Finding> {
    tree.sources.iter().flat_map(in_code).collect()
}

fn in_code(source: &Source) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (number, line) in source.numbered() {
        let mut find = |what: String, remedy: &str| {
            findings.push(Finding::error(&source.path, number, what, remedy))
        };
        for name in MACROS.iter().filter(|name| has_word(&line.code, name)) {
            find(
                format!("found `{name}`"),
                "Write the code, or return an error that says what is not supported.",
            );
        }
        for note in NOTES
            .iter()
            .filter(|note| has_word(&line.comment, note) || has_word(&line.code, note))
        {
            find(
                format!("found a note `{note}`"),
                "Do it now, or open an issue and delete the note.",
            );
        }
        if line.code.contains("#[ignore") {
            find(
                "found a disabled test".into(),
                "Repair or delete it. Slow tests belong in `prove`.",
            );
        }
    }

    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree::planted;

    fn lines(path: &str, text: &str) -> Vec<usize> {
        check(&planted(&[], &[(path, text)]))
            .into_iter()
            .map(|finding| finding.line)
            .collect()
    }

    #[test]
    fn leftovers_are_found() {
        let table = [
            ("fn a() { todo!() }", 1),
            ("fn a() { unimplemented!(\"later\") }", 1),
            ("let x = dbg!(1);", 1),
            ("// TODO: more", 1),
            ("/* FIXME */", 1),
            ("#[ignore = \"slow\"]", 1),
            ("let todo = \"TODO\"; // the method", 0),
        ];
        for (text, findings) in table {
            assert_eq!(lines("crates/a/src/a.rs", text).len(), findings, "{text}");
        }
    }
}
