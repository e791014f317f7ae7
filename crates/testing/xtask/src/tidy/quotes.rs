//! Checks that source code on the pages of the book is what the source files contain.

use anyhow::Context;

use super::Finding;
use super::tree::Tree;
use crate::docs::{PAGES, with_source};

/// Finds pages with outdated quotes.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let is_page = |path: &str| path.starts_with(PAGES) && path.ends_with(".md");
    let pages = tree.files.iter().filter(|(path, _)| is_page(path));
    pages
        .filter_map(|(path, page)| finding(tree, path, page))
        .collect()
}

fn finding(tree: &Tree, path: &str, page: &str) -> Option<Finding> {
    let read = |file: &str| {
        let text = tree.files.get(file).cloned();
        text.with_context(|| format!("there is no file {file}"))
    };
    let (what, remedy) = match with_source(path, page, &read) {
        Ok(new) if new == page => return None,
        Ok(_) => (
            "this page shows an older version of the source".to_string(),
            "Run `cargo xtask docs --source`, and read whether the text is still right.",
        ),
        Err(error) if path == crate::core_files::PAGE => (
            format!("{error:#}"),
            "List the files that hold the principles, and move tuning and features out of them.",
        ),
        Err(error) => (
            format!("{error:#}"),
            "Name a source file and the first words of one of its items.",
        ),
    };
    Some(Finding::error(path, 1, what, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree::planted;

    #[test]
    fn outdated_quotes_are_found() {
        let page = |quote: &str, words: &str| {
            format!("<!-- source: crates/a/src/lib.rs {words} -->\n```rust\n{quote}\n```\n")
        };
        let table = [
            (page("fn a() {}", "fn a"), 0),
            (page("fn a() { b() }", "fn a"), 1),
            (page("fn a() {}", "fn b"), 1),
            ("no quotes\n".into(), 0),
        ];
        for (page, findings) in table {
            let files = [
                ("crates/a/src/lib.rs", "//! A.\nfn a() {}\n"),
                ("docs/book/one.md", page.as_str()),
            ];
            assert_eq!(check(&planted(&[], &files)).len(), findings, "{page}");
        }
    }
}
