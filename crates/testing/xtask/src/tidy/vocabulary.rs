//! Finds words for which the field has a usual term (`docs/style.md`, section 2).
//!
//! The rule reads names, comments and strings, one line at a time.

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

/// Further words that the core files and those in [`STRICT_PATHS`] must not contain.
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

/// Prefixes of paths. Add one when its files are clean, and never remove one.
const STRICT_PATHS: &[&str] = &[
    "crates/control/membership/",
    "crates/control/recovery/",
    "crates/gateway/admin/",
    "crates/gateway/s3/src/front",
    "crates/server/",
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

    let mut findings = Vec::new();
    for (path, text) in &tree.files {
        if !path.ends_with(".rs") || path.ends_with("tidy/vocabulary.rs") {
            continue;
        }
        let mut words = EVERYWHERE.to_vec();
        let is_core = core_table.contains(&format!("](../../{path})"));
        if is_core || STRICT_PATHS.iter().any(|prefix| path.starts_with(prefix)) {
            words.extend_from_slice(STRICT);
        }

        let mut text = text.to_ascii_lowercase();
        for &literal in FROZEN {
            text = text.replace(literal, "");
        }
        words.retain(|&(word, _)| text.contains(word));
        for (word, usual) in words {
            for (index, line) in text.lines().enumerate() {
                if line.contains(word) {
                    let what = format!("`{}` is not the usual term", word.trim());
                    let remedy = format!("Write instead: {usual}. See docs/style.md.");
                    findings.push(Finding::error(path, index + 1, what, remedy));
                }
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
            ("other.rs", "answers.map(|it| it.0)", 0),
        ] {
            let tree = planted(&[], &[(core_files::PAGE, guide), (path, text)]);
            assert_eq!(check(&tree).len(), expected, "{path}: {text}");
        }
    }
}
