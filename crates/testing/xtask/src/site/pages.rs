//! Converts the files of the repository to those of the site.
//!
//! | In the repository | In the site |
//! |---|---|
//! | `docs/book/log.md`, `docs/s3.md` | `log.md`, `s3.md`; mdBook converts them to HTML |
//! | `docs/adr/README.md`, `README.md` | `adr/index.md`, `index.md` |
//! | `docs/book/README.md` | `book.md` |
//! | `crates/storage/dn/src/lib.rs` | `crates/storage/dn/src/lib.rs.html`, which shows the text |
//! | a link to `kvfs lab` | the recorded story, in the page |

use std::collections::{BTreeMap, BTreeSet};

use crate::docs::Origin;
use crate::manual::{self, Entry};
use crate::markdown::{links, replace_links, replace_prose, resolve};

/// Texts of files by their paths.
pub type Files = BTreeMap<String, String>;

/// Directory of the book.
const BOOK: &str = "docs/book/";

/// Directory of Markdown files that are test scripts, and not pages for readers.
const PRACTICE: &str = "crates/kvfs/tests/practice/";

/// Address of the lab in the links of pages.
const LAB: &str = "http://127.0.0.1:8010/?";

/// The instruction that precedes a link to the lab. It is removed, because the site plays
/// recordings without a running lab.
const START: &str = "start `kvfs lab`, and ";

/// Page with a list of all source files.
const LIST: &str = "files.html";

/// Page with the contents of the book.
const CONTENTS: &str = "contents.md";

/// A simulated demo that the web page of `kvfs lab` can play.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Story<'a> {
    pub name: &'a str,
    /// The name of a bug to inject into the simulation.
    pub plant: Option<&'a str>,
}

impl<'a> Story<'a> {
    /// Parses the target of a link. Returns `None` if it is not a link to the lab.
    fn parse(link: &'a str) -> Option<Self> {
        let query = link.strip_prefix(LAB)?;
        let value = |name| query.split('&').find_map(|pair| pair.strip_prefix(name));
        Some(Self {
            name: value("story=")?,
            plant: value("plant="),
        })
    }
}

/// Returns all stories that the pages link to.
pub fn stories(files: &Files) -> BTreeSet<Story<'_>> {
    let pages = files.iter().filter(|(path, _)| path.starts_with(BOOK));
    pages
        .flat_map(|(_, text)| {
            let links = links(text).into_iter();
            links.filter_map(move |link| Story::parse(&text[link.span?]))
        })
        .collect()
}

/// Returns the files of the site.
pub fn convert(files: &Files) -> Files {
    let mut site = Files::new();
    for (path, text) in files {
        let text = match path.rsplit_once('.') {
            Some((_, "md")) => page(files, path, text),
            Some((_, "svg")) => text.clone(),
            _ if path.starts_with(BOOK) => text.clone(),
            _ => html(path, &format!("<h1>{path}</h1><pre>{}</pre>", escape(text))),
        };
        site.insert(place(path), text);
    }
    site.insert(LIST.into(), list(files));
    // mdBook does not show its summary as a page, but other pages have links to it.
    let summary = &site[CONTENTS];
    let listed = manual::entries(files.get(manual::INDEX).map_or("", String::as_str));
    let before = format!("\n[Contents]({CONTENTS})\n{}\n# ", manual_summary(&listed));
    let after = format!("{}\n---\n", reference(files, &listed));
    let summary = summary.replacen("\n# ", &before, 1);
    let summary = summary.replacen("\n---\n", &after, 1);
    // Insert the README at the top of the summary, because mdBook makes the first entry the start
    // page.
    let summary = summary.replacen("\n[", "\n[kvfs](index.md)\n\n[", 1);
    site.insert("SUMMARY.md".into(), summary);
    site
}

/// Returns where a file of the repository is in the site.
pub fn place(path: &str) -> String {
    if let Some(file) = path.strip_prefix(BOOK) {
        return match file {
            "SUMMARY.md" => CONTENTS.into(),
            file => file.replace("README", "book"),
        };
    }
    if path.ends_with(".png") || path.ends_with(".svg") {
        return path.into();
    }
    if !path.ends_with(".md") {
        return format!("{path}.html");
    }
    let page = path.strip_prefix("docs/").unwrap_or(path);
    page.replace("README", "index")
}

/// Converts a page in Markdown.
fn page(files: &Files, path: &str, text: &str) -> String {
    let up = "../".repeat(place(path).matches('/').count());
    let mut first_story = None;
    let text = replace_links(text, |link| {
        let Some(query) = link.target.strip_prefix(LAB) else {
            return target(files, path, &up, &link.target);
        };
        let story = format!("{up}lab/index.html?{query}");
        first_story.get_or_insert_with(|| (link.line, story.clone()));
        story
    });

    replace_prose(&text, |number, line| {
        if let Some(Origin::Source { file, .. }) = Origin::parse(line) {
            let link = format!("{up}{}", place(file));
            return format!("<p class=\"origin\"><a href=\"{link}\">{file}</a></p>\n");
        }
        // Embed the lab's player at the first empty line after the page's first link to a story.
        if line.is_empty()
            && let Some((_, story)) = first_story.take_if(|(linked_at, _)| *linked_at < number)
        {
            return format!(
                "\n<div class=\"lab\"><iframe src=\"{}\" title=\"Recorded story\" \
                 loading=\"lazy\"></iframe></div>\n",
                escape(&story)
            );
        }
        link_files(files, &up, &line.replace(START, ""))
    })
}

/// Returns the target of a link in the site.
fn target(files: &Files, from: &str, up: &str, link: &str) -> String {
    let (to, anchor) = match link.find('#') {
        Some(at) => link.split_at(at),
        None => (link, ""),
    };
    let Some(path) = resolve(from, to).filter(|_| !to.is_empty() && !to.contains(':')) else {
        return link.into();
    };
    let index = format!("{path}/README.md");
    if files.contains_key(&path) {
        format!("{up}{}{anchor}", place(&path))
    } else if files.contains_key(&index) {
        format!("{up}{}{anchor}", place(&index))
    } else {
        format!("{up}{LIST}#{path}")
    }
}

/// Adds links to the names of source files, which are written as code.
fn link_files(files: &Files, up: &str, line: &str) -> String {
    let mut parts: Vec<String> = line.split('`').map(String::from).collect();
    for at in (1..parts.len() - 1).step_by(2) {
        let path = parts[at].clone();
        if path.starts_with("crates/") && files.contains_key(&path) && !parts[at - 1].ends_with('[')
        {
            parts[at - 1].push('[');
            parts[at + 1].insert_str(0, &format!("]({up}{})", place(&path)));
        }
    }
    parts.join("`")
}

/// Returns the parts of the summary with the manual, in the order of its index.
fn manual_summary(listed: &[Entry<'_>]) -> String {
    let mut summary = format!("\n[The manual]({})\n", place(manual::INDEX));
    let mut part = "";
    for entry in listed {
        if entry.part != part {
            part = entry.part;
            summary += &format!("\n# Manual: {part}\n\n");
        }
        summary += &format!("- [{}]({})\n", entry.title, place(&entry.path));
    }
    summary
}

/// Returns the part of the summary with the pages that are in neither the book nor the manual.
fn reference(files: &Files, listed: &[Entry<'_>]) -> String {
    let is_manual =
        |path: &str| path == manual::INDEX || listed.iter().any(|page| page.path == path);
    let pages = files
        .iter()
        .filter(|(path, _)| path.ends_with(".md") && !path.starts_with(BOOK))
        .filter(|(path, _)| path.as_str() != "README.md" && !path.starts_with(PRACTICE))
        .filter(|(path, _)| !is_manual(path.as_str()));
    let mut pages: Vec<_> = pages
        .map(|(path, text)| {
            let title = text.lines().find_map(|line| line.strip_prefix("# "));
            (place(path).replace("/index.md", "/"), title.unwrap_or(path))
        })
        .collect();
    // The index page of a directory is written as `adr/` here, so it sorts before the other pages
    // in that directory.
    pages.sort();
    let mut summary = "\n# Design and development\n\n".to_string();
    for (path, title) in pages {
        let (indentation, path) = if path.ends_with('/') {
            ("", format!("{path}index.md"))
        } else if path.contains('/') {
            ("  ", path)
        } else {
            ("", path)
        };
        let language = if path.ends_with(".ko.md") {
            " (한국어)"
        } else {
            ""
        };
        summary += &format!("{indentation}- [{title}{language}]({path})\n");
    }
    summary
}

/// Returns a page with links to all source files.
fn list(files: &Files) -> String {
    let mut body = "<h1>Source files</h1>".to_string();
    let mut last = "";
    for path in files.keys().filter(|path| !path.ends_with(".md")) {
        let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
        if directory != last {
            body += &format!("<h2 id=\"{directory}\">{directory}</h2>");
            last = directory;
        }
        let name = path.rsplit('/').next().unwrap_or(path);
        body += &format!("<a href=\"{}\">{name}</a><br>\n", place(path));
    }
    html("Source files", &body)
}

/// Returns a page outside of the book.
fn html(title: &str, body: &str) -> String {
    format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <title>{title}</title><style>:root {{ color-scheme: light dark; font-family: system-ui }} \
         body {{ max-width: 110ch; margin: 1rem auto; padding: 0 1rem; overflow-wrap: anywhere }} \
         h1, h2 {{ font-size: 1.1rem }} \
         pre {{ overflow-x: auto; line-height: 1.4 }}</style>{body}</html>"
    )
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree;

    #[test]
    fn links_are_converted() {
        let page = "\
[a](../adr/README.md#one), [b](../../README.md), `crates/a.rs`, [c](../../demos)
<!-- source: crates/a.rs fn a -->
```rust
```
In slow motion: start `kvfs lab`, and open [this](http://127.0.0.1:8010/?story=x&t=1).

End.
";
        let expected = "\
[a](adr/index.md#one), [b](index.md), [`crates/a.rs`](crates/a.rs.html), [c](files.html#demos)
<p class=\"origin\"><a href=\"crates/a.rs.html\">crates/a.rs</a></p>

```rust
```
In slow motion: open [this](lab/index.html?story=x&t=1).

<div class=\"lab\"><iframe src=\"lab/index.html?story=x&amp;t=1\" title=\"Recorded story\" \
loading=\"lazy\"></iframe></div>

End.
";
        let files = [
            ("README.md", "# kvfs\n"),
            ("crates/a.rs", "fn a() {}"),
            ("demos/x.demo", ""),
            ("docs/adr/README.md", "# One\n"),
            ("docs/book/SUMMARY.md", "# Contents\n"),
            ("docs/book/page.md", page),
        ];
        let files = files.map(|(path, text)| (path.to_string(), text.to_string()));
        let files = files.into();
        assert_eq!(convert(&files)["page.md"], expected);
        assert_eq!(stories(&files).first().unwrap().name, "x");
    }

    #[test]
    fn summary_has_each_page_of_the_manual_once() {
        let site = convert(&tree::files(&crate::root().unwrap()).unwrap());
        let summary = &site["SUMMARY.md"];
        assert!(summary.contains("# Manual: Start\n\n- [Install](operations/start/install.md)\n"));
        for page in [
            "(index.md)",
            "(operations/index.md)",
            "(operations/deploy/tls.md)",
            "(s3.md)",
            "(crates/server/index.md)",
        ] {
            assert_eq!(summary.matches(page).count(), 1, "{page}");
        }
    }

    #[test]
    fn links_of_all_pages_lead_into_the_site() {
        let site = convert(&tree::files(&crate::root().unwrap()).unwrap());
        for (path, text) in site.iter().filter(|(path, _)| path.ends_with(".md")) {
            for link in links(text) {
                let target = link.target.split(['#', '?']).next().unwrap_or_default();
                let is_inside = !target.is_empty() && !target.contains(':');
                let to = resolve(path, target).filter(|_| is_inside);
                // The lab's page is added later.
                let works = to.is_none_or(|to| site.contains_key(&to) || to.starts_with("lab/"));
                assert!(works, "{path}: {}", link.target);
            }
        }
    }
}
