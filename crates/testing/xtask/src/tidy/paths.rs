//! Checks the paths that the pages about the code name in backticks, such as `meta::gc` or
//! `crates/server/src/lib.rs`. Unlike a link, such a path goes stale unnoticed when its code moves.

use pulldown_cmark::Event;

use super::Finding;
use super::links::is_there;
use super::tree::Tree;
use crate::markdown::parse;

/// The beginnings of the paths of the pages about the code.
const PAGES: [&str; 5] = [
    "ARCHITECTURE.md",
    "CONTRIBUTING.md",
    "crates/",
    "docs/development/",
    "docs/guide/",
];

/// Finds the paths of modules and files that do not exist.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, page) in &tree.files {
        let is_checked = path.ends_with(".md") && PAGES.iter().any(|start| path.starts_with(start));
        if !is_checked {
            continue;
        }
        for (event, span) in parse(page).into_offset_iter() {
            if let Event::Code(code) = event
                && is_stale(tree, &code)
            {
                let line = page[..span.start].matches('\n').count() + 1;
                let what = format!("`{code}` does not exist");
                let remedy = "Name the module or the file that has this code today.";
                findings.push(Finding::error(path, line, what, remedy));
            }
        }
    }
    findings
}

/// Returns whether `code` is a path into one of our crates that leads nowhere.
fn is_stale(tree: &Tree, code: &str) -> bool {
    if code.starts_with("crates/") {
        return !is_there(tree, code);
    }
    let Some((name, rest)) = code.split_once("::") else {
        return false;
    };
    let Some(package) = tree.packages.get(&name.replace('_', "-")) else {
        return false;
    };

    // Follow the files of the modules. The first name without a file is an item, which the code of
    // the last module must define or export.
    let mut directory = package.manifest.replace("Cargo.toml", "src");
    let mut module = format!("{directory}/lib.rs");
    for name in rest.split("::") {
        directory = format!("{directory}/{name}");
        let file = format!("{directory}.rs");
        if !tree.files.contains_key(&file) {
            let source = tree.sources.iter().find(|source| source.path == module);
            return source.is_none_or(|source| source.names(name).is_empty());
        }
        module = file;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree::planted;

    #[test]
    fn paths_that_lead_nowhere_are_found() {
        #[rustfmt::skip]
        let cases = [
            // page                  text                                  findings
            ("crates/a-b/README.md", "`a_b::gc::run`, `a_b::Node::get`",   0),
            ("crates/a-b/README.md", "`crates/a-b/src`, `std::fs`",        0),
            ("crates/a-b/README.md", "`a_b::moved`, `a_b::gc::Node`",      2),
            ("ARCHITECTURE.md",      "`crates/a-b/src/moved.rs`",          1),
            ("CHANGELOG.md",         "`a_b::moved`",                       0),
        ];
        for (page, text, expected) in cases {
            let files = [
                ("crates/a-b/src/lib.rs", "// It has moved.\nstruct Node;"),
                ("crates/a-b/src/gc.rs", "fn run() {}"),
                (page, text),
            ];
            let findings = check(&planted(&[("a-b", &[])], &files));
            assert_eq!(findings.len(), expected, "{page}: {text}");
        }
    }
}
