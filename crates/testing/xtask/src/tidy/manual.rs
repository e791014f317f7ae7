//! Checks that the index lists each page of the manual, and that the manual is about `kvfs server`.
//!
//! `kvfs server` ignores the settings of the other roles, such as `kvfs up`. So an example with
//! those settings can pass its test, and still leave a reader who copies it to a server without TLS
//! or a backup.

use super::Finding;
use super::tree::Tree;
use crate::manual::{INDEX, entries};

/// Pages outside of the manual's directory that operators follow too.
const ALSO: [&str; 3] = ["README.md", "README.ko.md", "docs/s3.md"];

/// The generated page of commands, whose help texts also name other roles.
const COMMANDS: &str = "docs/operations/reference/commands.md";

const PREFIXES: [&str; 4] = ["UP_", "EDGE_", "COORD_", "DN_"];

/// Finds pages that the index lacks, and advice for other roles outside of the appendix.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let listed = entries(tree.files.get(INDEX).map_or("", String::as_str));
    let mut findings = Vec::new();
    for (path, text) in &tree.files {
        let is_manual = path.starts_with("docs/operations/") && path.ends_with(".md");
        let entry = listed.iter().find(|page| page.path == *path);
        if is_manual && entry.is_none() && path != INDEX {
            let what = "the index of the manual lacks this page";
            findings.push(Finding::error(path, 1, what, format!("Add it to {INDEX}.")));
        }

        if path == COMMANDS || !(is_manual || ALSO.contains(&path.as_str())) {
            continue;
        }
        for (at, line) in text.lines().enumerate() {
            if let Some(word) = of_another_role(line) {
                let what = format!("`{word}` does not apply to `kvfs server`");
                let remedy = "Use `kvfs server`, 9000 and `KVFS_…`, or move this to the appendix.";
                findings.push(Finding::error(path, at + 1, what, remedy));
            }
        }
    }
    findings
}

/// Returns a command, port or variable in `line` that belongs to another role.
fn of_another_role(line: &str) -> Option<&str> {
    let is_separator = |character: char| !character.is_ascii_alphanumeric() && character != '_';
    let words: Vec<&str> = line.split(is_separator).collect();
    if words.windows(2).any(|pair| pair == ["kvfs", "up"]) {
        return Some("kvfs up");
    }
    words
        .into_iter()
        .find(|word| *word == "8000" || PREFIXES.iter().any(|prefix| word.starts_with(*prefix)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree::planted;

    #[test]
    fn other_roles_belong_in_the_appendix() {
        let index = "## Use\n- [A](a.md)\n";
        let table = [
            ("docs/operations/a.md", "kvfs up &", 1),
            ("docs/operations/a.md", "http://host:8000/", 1),
            ("docs/operations/a.md", "set `EDGE_UI`", 1),
            ("docs/operations/a.md", "kvfs uploads BACKUP_DIR 18000", 0),
            ("docs/appendix/b.md", "kvfs up", 0),
            ("docs/operations/unlisted.md", "", 1),
            ("docs/book/a.md", "kvfs up", 0),
            ("README.md", "kvfs up", 1),
        ];
        for (path, text, findings) in table {
            let tree = planted(&[], &[(INDEX, index), (path, text)]);
            assert_eq!(check(&tree).len(), findings, "{path}: {text}");
        }
    }
}
