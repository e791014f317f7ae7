//! Checks that links between the pages of this repository refer to existing files and headings.

use std::collections::BTreeSet;

use pulldown_cmark::{Event, Tag, TagEnd};

use super::Finding;
use super::tree::Tree;
use crate::manual::{INDEX, RELEASED_LINKS};
use crate::markdown::{links, parse, resolve};

/// Finds relative links in Markdown files to missing files or headings.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let pages = tree.files.iter().filter(|(path, _)| path.ends_with(".md"));
    pages
        .flat_map(|(path, text)| {
            links(text)
                .into_iter()
                .filter_map(|link| broken(tree, path, link.line, &link.target))
        })
        .collect()
}

/// Finds links into the manual that some release prints, but whose target no longer exists.
pub fn check_released(tree: &Tree) -> Vec<Finding> {
    let remedy = "Keep the page, and put an `<a id>` where the text of a removed heading is now.";
    RELEASED_LINKS
        .lines()
        .filter(|link| broken(tree, "README.md", 1, link).is_some())
        .map(|link| {
            let what = format!("a release prints `{link}`, which no longer exists");
            Finding::error(INDEX, 1, what, remedy)
        })
        .collect()
}

/// Returns what is wrong with `link` on the page at `path`, if anything.
fn broken(tree: &Tree, path: &str, line: usize, link: &str) -> Option<Finding> {
    if link.contains("://") || link.starts_with("mailto:") {
        return None;
    }
    let (target, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if target.is_empty() {
        Some(path.to_string())
    } else {
        resolve(path, target)
    };

    let Some(target) = target.filter(|target| is_there(tree, target)) else {
        let remedy = "Use a path relative to this page, to a file that git tracks.";
        return Some(Finding::error(
            path,
            line,
            format!("the link `{link}` refers to a missing file"),
            remedy,
        ));
    };

    let page = tree
        .files
        .get(&target)
        .filter(|_| target.ends_with(".md"))?;
    if anchor.is_empty() || anchors(page).contains(anchor) {
        return None;
    }
    let what = format!("the link `{link}` refers to a missing heading of {target}");
    Some(Finding::error(
        path,
        line,
        what,
        "Use the words of the heading in lowercase, with `-` for spaces.",
    ))
}

/// Returns whether `target` is a file or a directory of the repository.
pub fn is_there(tree: &Tree, target: &str) -> bool {
    let below = format!("{}/", target.trim_end_matches('/'));
    target.is_empty()
        || tree.files.contains_key(target)
        || tree.files.keys().any(|path| path.starts_with(&below))
}

/// Returns the anchors of a page: its headings, and each `<a id="…">`.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut heading = String::new();
    for event in parse(page) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading.push_str(&text),
            Event::End(TagEnd::Heading(_)) => {
                anchors.insert(anchor(&heading));
            }
            Event::Html(html) | Event::InlineHtml(html) => {
                for rest in html.split("<a id=\"").skip(1) {
                    anchors.extend(rest.split_once('"').map(|(id, _)| id.to_string()));
                }
            }
            _ => {}
        }
    }
    anchors
}

fn anchor(heading: &str) -> String {
    let kept = heading
        .to_lowercase()
        .chars()
        .filter(|c| c.is_alphanumeric() || " -_".contains(*c))
        .collect::<String>();
    kept.replace(' ', "-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree::planted;

    fn broken_links(page: &str) -> Vec<String> {
        let files = [
            ("docs/a/page.md", page),
            ("docs/b.md", "# One, two\n"),
            ("LICENSE", ""),
        ];
        check(&planted(&[], &files))
            .into_iter()
            .map(|finding| finding.what)
            .collect()
    }

    #[test]
    fn released_link_needs_its_page_and_anchor() {
        let page = "docs/s3.md";
        let missing = |files: &[(&str, &str)]| {
            check_released(&planted(&[], files))
                .iter()
                .filter(|finding| finding.what.contains(page))
                .count()
        };
        assert_eq!(missing(&[]), 2);
        assert_eq!(missing(&[(page, "# S3\n")]), 1);
        assert_eq!(missing(&[(page, "- <a id=\"limits\"></a>\n")]), 0);
    }

    #[test]
    fn links_to_missing_files_and_headings_are_found() {
        let table = [
            ("[b](../b.md)", None),
            ("[b](../b.md#one-two) and [c](../../LICENSE)", None),
            ("[dir](../a/)", None),
            ("[out](https://example.org/x.md)", None),
            ("`[code](nowhere.md)`\n```\n[code](nowhere.md)\n```\n", None),
            ("# Own heading\n[here](#own-heading)", None),
            ("# The `x` of [b](../b.md)\n[here](#the-x-of-b)", None),
            (
                "[b][c]\n\n[c]: c.md",
                Some("the link `c.md` refers to a missing file"),
            ),
            (
                "[b](b.md)",
                Some("the link `b.md` refers to a missing file"),
            ),
            (
                "[out](../../../x.md)",
                Some("the link `../../../x.md` refers to a missing file"),
            ),
            (
                "[b](../b.md#three)",
                Some("the link `../b.md#three` refers to a missing heading of docs/b.md"),
            ),
            (
                "[here](#no)",
                Some("the link `#no` refers to a missing heading of docs/a/page.md"),
            ),
        ];
        for (page, expected) in table {
            assert_eq!(
                broken_links(page).first().map(String::as_str),
                expected,
                "{page}"
            );
        }
    }
}
