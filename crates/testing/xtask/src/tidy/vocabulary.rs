//! Finds words for which the field has a usual term (`docs/style.md`, section 2).
//!
//! The rule reads names, comments and strings, one line at a time.

use std::collections::BTreeSet;

use super::Finding;
use super::tree::Tree;
use crate::core_files;

/// Words that no Rust file may contain, in lower case, each with its replacement.
const EVERYWHERE: &[(&str, &str)] = &[
    ("broke off", "was interrupted"),
    ("carried out", "executed"),
    ("carries out", "executes"),
    ("carry out", "execute"),
    ("carry_out", "dispatch"),
    ("do not answer", "do not respond"),
    ("does its part", "is ready"),
    ("does not answer", "does not respond"),
    ("draws a token", "generates a token"),
    ("entity tag", "ETag"),
    ("greet", "gossip"),
    ("insight", "diagnostics"),
    ("named key", "KMS key"),
    ("second truth", "split brain"),
    ("these metadata", "this metadata"),
];

/// Further words that only the files in [`EXEMPT`] may contain.
const STRICT: &[(&str, &str)] = &[
    ("/// the most ", "Maximum"),
    ("answer", "response"),
    ("home", "data_dir"),
    ("metadata are", "metadata is"),
    ("the present ", "the current"),
    ("the rights", "the permissions"),
    ("|it:", "a name for the value"),
    ("|it|", "a name for the value"),
];

/// The list of older files that still contain [`STRICT`] words. It only shrinks.
const EXEMPT: &str = ".config/lint/old-words.txt";

/// Correct uses of [`STRICT`] words. Their case matters.
const LEGITIMATE: &[&str] = &[
    "HOME",
    "home/",
    "home_dir",
    "home directory",
    "of the metadata are",
    "of all metadata are",
    "The most recent",
    "The most urgent",
];

/// Literals that other releases depend on: a route, a key derivation label and a stored reply.
const FROZEN: &[&str] = &[
    "\"/v1/servers/greeting\"",
    "\"kvfs entity tag\"",
    "\"late answers\"",
];

/// Checks all Rust files except this one.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let guide = tree.files.get(core_files::PAGE).map_or("", String::as_str);
    let core_table = guide.split(core_files::TOTAL).next().unwrap_or_default();

    let list = tree.files.get(EXEMPT).map_or("", String::as_str);

    let mut findings = Vec::new();
    let mut exempt = BTreeSet::new();
    for (index, path) in list.lines().enumerate() {
        if path.is_empty() || path.starts_with('#') {
            continue;
        }
        let problem = match tree.files.get(path) {
            None => "does not exist",
            Some(_) if core_table.contains(&format!("](../../{path})")) => "is a core file",
            Some(text) if find(path, text, STRICT).is_empty() => "has no old words",
            Some(_) => {
                exempt.insert(path);
                continue;
            }
        };
        let what = format!("{path} {problem}");
        findings.push(Finding::error(EXEMPT, index + 1, what, "Remove this line."));
    }

    for (path, text) in &tree.files {
        if !path.ends_with(".rs") || path.ends_with("tidy/vocabulary.rs") {
            continue;
        }
        findings.extend(find(path, text, EVERYWHERE));
        if !exempt.contains(path.as_str()) {
            findings.extend(find(path, text, STRICT));
        }
    }
    findings
}

fn find(path: &str, text: &str, words: &[(&str, &str)]) -> Vec<Finding> {
    let mut text = text.to_owned();
    for &allowed in FROZEN.iter().chain(LEGITIMATE) {
        text = text.replace(allowed, " ");
    }
    text.make_ascii_lowercase();

    let mut findings = Vec::new();
    for &(word, usual) in words.iter().filter(|entry| text.contains(entry.0)) {
        for (index, line) in text.lines().enumerate() {
            if line.contains(word) {
                let what = format!("`{}` is not the usual term", word.trim());
                let remedy = format!("Write instead: {usual}. See docs/style.md.");
                findings.push(Finding::error(path, index + 1, what, remedy));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree::planted;

    #[test]
    fn only_files_with_old_words_are_exempt() {
        let guide = (core_files::PAGE, "| [a](../../core.rs) |");
        for (listed, path, text, expected) in [
            ("old.rs", "old.rs", "answer", 0),
            ("old.rs", "old.rs", "answer, greet", 1),
            ("old.rs", "old.rs", "response", 1),
            ("gone.rs", "old.rs", "response", 1),
            ("core.rs", "core.rs", "answer", 2),
        ] {
            let tree = planted(&[], &[guide, (EXEMPT, listed), (path, text)]);
            assert_eq!(check(&tree).len(), expected, "{listed}: {text}");
        }
    }

    #[test]
    fn old_words_are_refused() {
        let guide = "| [a](../../core.rs) |\n| **In all** |\n| [b](../../other.rs) |";
        for (path, text, expected) in [
            ("new.rs", "fn carry_out() {}", 1),
            ("new.rs", "/// Greets a server.", 1),
            ("new.rs", "warn!(\"a backup broke off\");", 1),
            ("new.rs", "mac(b\"kvfs entity tag\");", 0),
            ("new.md", "entity tag", 0),
            ("core.rs", "answers.map(|it| it.0)", 2),
            ("crates/server/src/new.rs", "answers.map(|it| it.0)", 2),
            ("other.rs", "answers.map(|it| it.0)", 2),
            ("new.rs", "var(\"HOME\")", 0),
        ] {
            let tree = planted(&[], &[(core_files::PAGE, guide), (path, text)]);
            assert_eq!(check(&tree).len(), expected, "{path}: {text}");
        }
    }
}
