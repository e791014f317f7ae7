//! Finds words for which the field has a usual term (`docs/style.md`, section 2).
//!
//! The rule reads names, comments and strings, one line at a time. Some words remain in released
//! output, so they are refused only in names.

use super::Finding;
use super::tree::Tree;
use crate::source::Source;

/// Words that no Rust file may contain, in lower case, each with its replacement.
const WORDS: &[(&str, &str)] = &[
    ("/// the most ", "Maximum"),
    ("answer", "response, respond"),
    ("broke off", "was interrupted"),
    ("carried out", "executed"),
    ("carries out", "executes"),
    ("carry out", "execute"),
    ("carry_out", "dispatch"),
    ("does its part", "is ready"),
    ("draws a token", "generates a token"),
    ("entity tag", "ETag"),
    ("greet", "gossip"),
    ("home = datadir", "data_dir"),
    ("home: &datadir", "data_dir"),
    ("home: datadir", "data_dir"),
    ("insight", "diagnostics"),
    ("metadata are", "metadata is"),
    ("named key", "KMS key"),
    ("second truth", "split brain"),
    ("the present ", "the current"),
    ("the rights", "the permissions"),
    ("these metadata", "this metadata"),
    ("|it:", "a name for the value"),
    ("|it|", "a name for the value"),
];

/// Words that no name may contain, in lower case, each with its replacement. This also keeps them
/// out of new JSON fields. A released field keeps its word with `#[serde(rename = "…")]`.
const WORDS_IN_NAMES: &[(&str, &str)] = &[
    ("doubt", "warning, possible loss"),
    ("doubts", "warnings, possible losses"),
    ("floors", "low watermarks"),
    ("lapse", "degraded mode"),
    ("lapsed", "degraded"),
    ("misreadings", "rejected arguments"),
    ("obstacle", "blocker"),
    ("obstacles", "blockers"),
    ("outlook", "failure forecast"),
    ("rehearsal", "restore test"),
    ("rehearse", "test the restore"),
    ("restamp", "update the disk header"),
    ("rights", "permissions"),
    ("standing", "chunk health"),
    ("tails", "log replicas"),
    ("witness", "regression counter"),
];

/// Released names that the code must spell out: a log field, an operation and a script.
const FROZEN_NAMES: &[&str] = &["witness = regression_counter", "RIGHTS", " rights "];

/// Correct uses of [`WORDS`], such as the answer to a person's question. Their case matters.
const LEGITIMATE: &[&str] = &[
    "answer to \"",
    "answer to the question",
    "answers the question",
    "opposite answers",
    "of the metadata are",
    "of all metadata are",
    "The most recent",
    "The most urgent",
];

/// Text that users or other releases depend on.
const FROZEN: &[&str] = &[
    // A route, a key derivation label and a stored reply.
    "\"/v1/servers/greeting\"",
    "\"kvfs entity tag\"",
    "\"late answers\"",
    // Serialized fields and variants.
    "\"answer\"",
    "\"answers\"",
    "    Answer(ReadResponse)",
    "    Answers,",
    "KeyedAnswer",
    "MetaReply::Answer",
    "Seen::Answers",
    // Names of demos and of a planted bug.
    "any-k-shards-answer-a-read",
    "any_k_shards_answer_a_read",
    "followers-answer-at-once",
    "followers_answer_at_once",
    "early-answers",
    "EarlyAnswers",
    // Error messages.
    "entity tag may not match the part's entity tag",
    "found an answer,",
    "it did not answer",
    "needs an expected answer",
    "no answer in time",
    "requests was answered",
    "{store} answers",
];

/// Checks all Rust files except this one.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in &tree.files {
        if path.ends_with(".rs") && !path.ends_with("tidy/vocabulary.rs") {
            findings.extend(find(path, text));
        }
    }
    findings.extend(tree.sources.iter().flat_map(find_in_names));
    findings
}

fn find_in_names(source: &Source) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (number, line) in source.numbered() {
        if FROZEN_NAMES.iter().any(|name| line.code.contains(name)) {
            continue;
        }
        let words = words_of_names(&line.code);
        for &(word, usual) in WORDS_IN_NAMES {
            if words.contains(word) && words.split(' ').any(|found| found == word) {
                findings.push(finding(&source.path, number, word, usual));
            }
        }
    }
    findings
}

/// Splits all names in `code` into words in lower case, with spaces between them.
fn words_of_names(code: &str) -> String {
    let mut words = String::new();
    let mut follows_lower_case = false;
    for letter in code.chars() {
        if !letter.is_ascii_alphabetic() || follows_lower_case && letter.is_ascii_uppercase() {
            words.push(' ');
        }
        if letter.is_ascii_alphabetic() {
            words.push(letter.to_ascii_lowercase());
        }
        follows_lower_case = letter.is_ascii_lowercase();
    }
    words
}

fn finding(path: &str, line: usize, word: &str, usual: &str) -> Finding {
    let what = format!("`{}` is not the usual term", word.trim());
    let remedy = format!("Write instead: {usual}. See docs/style.md.");
    Finding::error(path, line, what, remedy)
}

fn find(path: &str, text: &str) -> Vec<Finding> {
    let mut text = text.to_owned();
    for &allowed in FROZEN.iter().chain(LEGITIMATE) {
        text = text.replace(allowed, " ");
    }
    text.make_ascii_lowercase();

    let mut findings = Vec::new();
    for &(word, usual) in WORDS.iter().filter(|entry| text.contains(entry.0)) {
        for (index, line) in text.lines().enumerate() {
            if line.contains(word) {
                findings.push(finding(path, index + 1, word, usual));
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
        for (path, text, expected) in [
            ("new.rs", "fn carry_out() {}", 1),
            ("new.rs", "/// Greets a server.", 1),
            ("new.rs", "warn!(\"a backup broke off\");", 1),
            ("new.rs", "mac(b\"kvfs entity tag\");", 0),
            ("new.md", "entity tag", 0),
            ("new.rs", "let home = DataDir::real(path);", 1),
            ("new.rs", "let home = tempdir();", 0),
            ("new.rs", "MetaReply::Answer(response)", 0),
            ("new.rs", "MetaReply::Answer(answer)", 1),
            ("new.rs", "answers.map(|it| it.0)", 2),
            ("new.rs", "struct OlderWitness;", 1),
            ("new.rs", "let has_tails = MAX_OBSTACLES;", 2),
            ("new.rs", "let details = outstanding;", 0),
            ("new.rs", "#[serde(rename = \"witness\")]", 0),
            ("new.rs", "var(\"HOME\")", 0),
        ] {
            let tree = planted(&[], &[(path, text)]);
            assert_eq!(check(&tree).len(), expected, "{path}: {text}");
        }
    }
}
