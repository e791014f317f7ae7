//! Checks that the manual and the messages of the program agree.
//!
//! A release prints its links for years. So each link must be in `released_links.txt`, whose
//! targets another rule keeps from disappearing. In the other direction, readers search the output
//! for a message that the manual quotes. If the message was reworded, they conclude that the
//! problem is gone.
//!
//! A quote is text between backticks that reads like a sentence, or that follows a word such as
//! "says". Its fixed parts, between `…`, colons and digits, must each occur in a string of the
//! program or in its recorded output. Blocks of sample output are not checked.

use super::Finding;
use super::tree::Tree;
use crate::manual::RELEASED_LINKS;
use crate::markdown::replace_prose;

const LIST: &str = "crates/testing/xtask/src/released_links.txt";

const ALERTS: &str = "docs/operations/alerts.yml";

/// The status and the alerts append the code of a warning to this path. A test of `cli` ensures
/// that each code has an anchor there.
const WARNINGS: &str = "docs/operations/recover/warnings.md";

/// The words with which the manual introduces the text of a message.
const INTRODUCTIONS: [&str; 8] = [
    "error",
    "message",
    "prints",
    "reports",
    "says",
    "warning",
    "warns",
    "warns that",
];

/// Words that are common in sentences, but occur in no command or setting. They mark a quote as a
/// message wherever it stands, for example in a table or in a list of alternatives.
#[rustfmt::skip]
const SENTENCE_WORDS: &[&str] = &[
    "and", "are", "be", "but", "can", "cannot", "could", "does", "for", "has", "have", "if", "in",
    "is", "its", "no", "not", "of", "than", "the", "this", "to", "was", "were", "will", "with",
];

/// The beginnings of the paths of the pages whose quotes are checked.
const QUOTING_PAGES: &[&str] = &["docs/operations/", "README.md"];

/// The messages of other programs that the manual quotes.
const OF_OTHER_PROGRAMS: &[&str] = &["Failed to parse server response", "no errors were found"];

/// Real output of `kvfs status`, which a test keeps current. The status composes its sentences from
/// parts, so they appear in no single string.
const RECORDED_OUTPUT: &str = "crates/testing/simtest/tests/statuses.txt";

/// Minimum number of words of a quote that is checked. A shorter one is usually a name or a value,
/// and not the text of a message.
const MIN_WORDS: usize = 3;

/// Finds links to the manual that a message or an alert prints, and that the list lacks.
pub fn check_links(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut demand = |path: &str, line: usize, link: &str| {
        if !RELEASED_LINKS.lines().any(|listed| listed == link) {
            let what = format!("users see the link `{link}`, but nothing protects its target");
            findings.push(Finding::error(
                path,
                line,
                what,
                format!("Add it to {LIST}."),
            ));
        }
    };
    for (path, number, line) in shipped_lines(tree) {
        for link in links_in(line) {
            demand(path, number, link);
        }
    }

    let warnings = tree.files.get(WARNINGS).map_or("", String::as_str);
    for (number, line) in (1..).zip(warnings.lines()) {
        let anchor = line.strip_prefix("<a id=\"");
        if let Some((code, _)) = anchor.and_then(|rest| rest.split_once('"')) {
            demand(WARNINGS, number, &format!("{WARNINGS}#{code}"));
        }
    }
    findings
}

/// Finds messages that the manual quotes, and that the program does not contain.
pub fn check_quotes(tree: &Tree) -> Vec<Finding> {
    // Join the lines without their indentation and trailing backslashes, so that a string which
    // continues over several lines is found in one piece.
    let recorded = tree.files.get(RECORDED_OUTPUT).map_or("", String::as_str);
    let lines = shipped_lines(tree).into_iter().map(|(_, _, line)| line);
    let program: String = lines
        .chain(recorded.lines())
        .map(|line| line.trim_start().trim_end_matches('\\'))
        .collect();
    // Ignore case, because a quote at the beginning of a sentence may be capitalized.
    let program = program.to_lowercase();

    let mut findings = Vec::new();
    for (path, page) in &tree.files {
        let may_quote = QUOTING_PAGES.iter().any(|start| path.starts_with(start));
        if !may_quote || !path.ends_with(".md") {
            continue;
        }
        replace_prose(page, |number, line| {
            for text in quoted_texts(line).filter(|text| !program.contains(&text.to_lowercase())) {
                let what = format!("no message contains `{text}`");
                let remedy = "Quote the real output, with `…` in place of the parts that vary.";
                findings.push(Finding::error(path, number, what, remedy));
            }
            String::new()
        });
    }
    findings
}

/// Returns the path, number and text of each line whose strings can reach a user.
fn shipped_lines(tree: &Tree) -> Vec<(&str, usize, &str)> {
    let mut lines = Vec::new();
    for source in &tree.sources {
        if source.path.starts_with("crates/testing/") {
            continue;
        }
        let texts = tree.files[&source.path].lines();
        for ((number, line), text) in source.numbered().zip(texts) {
            let is_comment = line.code.trim().is_empty() && !line.comment.trim().is_empty();
            if !line.test && !is_comment {
                lines.push((source.path.as_str(), number, text));
            }
        }
    }
    for (path, text) in &tree.files {
        let is_console = path.starts_with("crates/gateway/web/page/");
        if path == ALERTS || path.starts_with("packaging/") || is_console {
            let numbered = (1..).zip(text.lines());
            lines.extend(numbered.map(|(number, line)| (path.as_str(), number, line)));
        }
    }
    lines
}

/// Returns the paths of pages in a line, with their anchors.
fn links_in(line: &str) -> impl Iterator<Item = &str> {
    let is_separator =
        |character: char| !character.is_alphanumeric() && !"/.#-_".contains(character);
    line.split(is_separator)
        .filter_map(|word| Some(&word[word.find("docs/")?..]))
        .map(|link| link.trim_end_matches(['.', '#']))
        .filter(|link| link.ends_with(".md") || link.contains(".md#"))
}

/// Returns the fixed parts of the messages that a line of the manual quotes.
fn quoted_texts(line: &str) -> impl Iterator<Item = &str> {
    let introduces = |prose: &str| {
        let prose = prose.trim_end();
        INTRODUCTIONS.iter().any(|words| prose.ends_with(words))
    };
    let prose = line.split('`').step_by(2);
    let quotes = line.split('`').skip(1).step_by(2);
    prose
        .zip(quotes)
        .filter(move |(prose, quote)| {
            is_sentence(quote) || introduces(prose) && !quote.starts_with("kvfs ")
        })
        .filter(|(_, quote)| !OF_OTHER_PROGRAMS.contains(quote))
        .flat_map(|(_, quote)| quote.split(may_vary))
        .map(str::trim)
        .filter(|text| text.split(' ').count() >= MIN_WORDS)
}

/// Returns whether a quote reads like a sentence, and not like a command or a setting.
fn is_sentence(quote: &str) -> bool {
    quote.split(' ').any(|word| SENTENCE_WORDS.contains(&word))
        && !quote.split(' ').any(|word| word.starts_with('-'))
        && !quote.contains(['=', '"', '|', '<', '>', '{', '$'])
}

/// Returns whether the program may insert a value at this character of a quote.
fn may_vary(character: char) -> bool {
    matches!(character, '…' | ':' | '0'..='9')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree::planted;

    const SOURCE: &str = "crates/a/src/lib.rs";

    #[test]
    fn printed_link_must_be_listed() {
        #[rustfmt::skip]
        let table = [
            (SOURCE,                "f(\"see docs/s3.md#limits.\");",                 0),
            (SOURCE,                "f(\"see docs/s3.md#other\");",                   1),
            (SOURCE,                "f(\"text\\ndocs/operations/new.md says more\");", 1),
            (SOURCE,                "f(\"kvfs get docs/plan.odt\");",                 0),
            (SOURCE,                "//! See `docs/internals/format.md`.",            0),
            ("crates/a/tests/a.rs", "f(\"docs/operations/new.md\");",                 0),
            (ALERTS,                "url: docs/operations/new.md",                    1),
            (ALERTS,                "url: docs/s3.md#{{ code }}",                     0),
            (WARNINGS,              "<a id=\"disk-failed\"></a>",                     0),
            (WARNINGS,              "<a id=\"new-code\"></a>",                        1),
        ];
        for (path, text, findings) in table {
            let tree = planted(&[], &[(path, text)]);
            assert_eq!(check_links(&tree).len(), findings, "{path}: {text}");
        }
    }

    #[test]
    fn quoted_message_must_exist() {
        // The middle line of this string has neither code nor a comment.
        let source = "f(\"server {name}: the copy is \\\n  from before \\\n  a change\");\n";
        let table = [
            ("It warns that `the copy is from before a change`.", 0),
            ("It warns that `the backup is from before a change`.", 1),
            ("It says `server a: the copy is … before a change`.", 0),
            ("Use `any other long text`, which prints `kvfs a b c`.", 0),
            ("| `the backup is from before` | Wait. |", 1),
            ("Wait for `The copy is` or `the backup is`.", 1),
            ("Wait until `the copy is 3 from before a change`.", 0),
            ("Wait until `the store is safe`.", 0),
            ("Run `cp --to the disk`, and set `name = not a message`.", 0),
            ("restic ends with `no errors were found`.", 0),
        ];
        for (page, findings) in table {
            let files = [
                (SOURCE, source),
                (RECORDED_OUTPUT, "data  the store is safe\n"),
                ("docs/operations/a.md", page),
            ];
            let tree = planted(&[], &files);
            assert_eq!(check_quotes(&tree).len(), findings, "{page}");
        }
    }
}
