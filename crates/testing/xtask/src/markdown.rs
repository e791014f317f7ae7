//! Finds and replaces the links of a Markdown page.

use std::ops::Range;

use pulldown_cmark::{CodeBlockKind, Event, LinkType, Options, Parser, Tag};

/// A link or an image with its target, or the definition of a link by reference.
pub struct Link {
    /// Counted from 1.
    pub line: usize,
    pub target: String,
    /// Where the target is in the page. `None` if it is written with escapes.
    pub span: Option<Range<usize>>,
}

/// Parses a page, with the extensions that GitHub and mdBook share.
pub fn parse(page: &str) -> Parser<'_> {
    let options =
        Options::ENABLE_TABLES | Options::ENABLE_FOOTNOTES | Options::ENABLE_STRIKETHROUGH;
    Parser::new_ext(page, options)
}

/// Returns the links of a page, in the order of their targets.
pub fn links(page: &str) -> Vec<Link> {
    // Each entry has the text from the end of a link's label onwards, and the target in it.
    let mut found: Vec<(Range<usize>, String)> = Vec::new();
    let parser = parse(page);
    for (_, definition) in parser.reference_definitions().iter() {
        let span = definition.span.clone();
        let label = page[span.clone()].find("]:").unwrap_or(0);
        found.push((span.start + label..span.end, definition.dest.to_string()));
    }
    for (event, span) in parser.into_offset_iter() {
        if let Event::Start(
            Tag::Link {
                link_type,
                dest_url,
                ..
            }
            | Tag::Image {
                link_type,
                dest_url,
                ..
            },
        ) = event
            && link_type == LinkType::Inline
        {
            let label = page[span.clone()].rfind("](").unwrap_or(0);
            found.push((span.start + label..span.end, dest_url.to_string()));
        }
    }
    found.sort_by_key(|(rest, _)| rest.start);

    let links = found.into_iter().map(|(rest, target)| {
        let start = page[rest.clone()].find(&target).map(|at| rest.start + at);
        Link {
            line: page[..rest.start].matches('\n').count() + 1,
            span: start.map(|start| start..start + target.len()),
            target,
        }
    });
    links.collect()
}

/// Returns `page`, with the target of each link replaced by the result of `target`.
pub fn replace_links(page: &str, mut target: impl FnMut(&Link) -> String) -> String {
    let mut result = String::with_capacity(page.len());
    let mut copied = 0;
    for link in links(page) {
        if let Some(span) = link.span.as_ref().filter(|span| !span.is_empty()) {
            result += &page[copied..span.start];
            result += &target(&link);
            copied = span.end;
        }
    }
    result + &page[copied..]
}

/// Returns `page`, with each line outside of fenced code replaced by the result of `line`, which
/// gets its number and its text.
pub fn replace_prose(page: &str, mut line: impl FnMut(usize, &str) -> String) -> String {
    let events = parse(page).into_offset_iter();
    let fenced = Vec::from_iter(events.filter_map(|(event, span)| {
        matches!(
            event,
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(_)))
        )
        .then_some(span)
    }));

    let mut result = String::with_capacity(page.len());
    let mut start = 0;
    for (number, whole) in (1..).zip(page.split_inclusive('\n')) {
        let end = start + whole.len();
        let old = whole.trim_end_matches(['\r', '\n']);
        if fenced
            .iter()
            .any(|code| code.start < end && start < code.end)
        {
            result += old;
        } else {
            result += &line(number, old);
        }
        result.push('\n');
        start = end;
    }
    result
}

/// Converts `target`, a path relative to the page `from`, to a path relative to the root. Returns
/// `None` if it is outside of the root.
pub fn resolve(from: &str, target: &str) -> Option<String> {
    let mut names: Vec<&str> = from.split('/').collect();
    names.pop();
    for name in target.trim_end_matches('/').split('/') {
        match name {
            "." => {}
            ".." => drop(names.pop()?),
            name => names.push(name),
        }
    }
    Some(names.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_in_code_stay() {
        let page = "[a](b.md) and `[a](b.md)`, ![c](<d.svg> \"D\")\n```\n[a](b.md)\n```\n";
        let new = replace_links(page, |link| format!("{}/{}", link.line, link.target));
        let expected = "[a](1/b.md) and `[a](b.md)`, ![c](<1/d.svg> \"D\")\n```\n[a](b.md)\n```\n";
        assert_eq!(new, expected);
    }

    #[test]
    fn nested_links_and_definitions_are_replaced() {
        let page = "[![a](a)](a) and [b][b]\n\n[b]: b\n";
        let new = replace_links(page, |link| format!("{}/{}", link.line, link.target));
        assert_eq!(new, "[![a](1/a)](1/a) and [b][b]\n\n[b]: 3/b\n");
    }

    #[test]
    fn fence_within_a_longer_fence_is_code() {
        let page = "a\n````\n```\nb\n````\nc\n";
        let new = replace_prose(page, |number, line| format!("{number}{line}"));
        assert_eq!(new, "1a\n````\n```\nb\n````\n6c\n");
    }
}
