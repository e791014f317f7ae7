//! Finds words for which the field has a usual term (`docs/style.md`, section 2).
//!
//! The rule reads names, comments and strings, one line at a time.

use super::Finding;
use super::tree::Tree;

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
    findings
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
            ("new.rs", "var(\"HOME\")", 0),
        ] {
            let tree = planted(&[], &[(path, text)]);
            assert_eq!(check(&tree).len(), expected, "{path}: {text}");
        }
    }
}
