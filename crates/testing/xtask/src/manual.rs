//! Reads the contents of the manual from its index, for tidy and for the site.

use crate::markdown::resolve;

/// The index. Each part is a heading with a list of links.
pub const INDEX: &str = "docs/operations/README.md";

/// The links into the manual that the binaries, charts and alerts of the releases since 0.9 print,
/// one per line, and links of the README and the changelog, which the archive contains without the
/// manual. `cargo xtask tidy` requires that each link which this version prints is listed. Keep a
/// link for as long as a release that prints it can run beside this one.
pub const RELEASED_LINKS: &str = include_str!("released_links.txt");

/// A page that the index lists.
pub struct Entry<'a> {
    pub part: &'a str,
    pub title: &'a str,
    /// Path relative to the root.
    pub path: String,
}

/// Returns the pages in the order of `index`.
pub fn entries(index: &str) -> Vec<Entry<'_>> {
    let mut part = "";
    let mut entries = Vec::new();
    for line in index.lines() {
        part = line.strip_prefix("## ").unwrap_or(part);
        entries.extend(entry(part, line));
    }
    entries
}

fn entry<'a>(part: &'a str, line: &'a str) -> Option<Entry<'a>> {
    let (title, rest) = line.strip_prefix("- [")?.split_once("](")?;
    let path = resolve(INDEX, rest.split_once(')')?.0)?;
    Some(Entry { part, title, path })
}
