//! Keeps the commands of kvfs out of the messages of the lower crates. These crates do not know
//! whether the store runs as servers or as separate roles, so their advice would be wrong for one
//! of the two, and a caller would have to rewrite it.

use super::Finding;
use super::tree::Tree;
use crate::source::Source;

/// The folders whose messages name no command.
const LOWER_CRATES: &[&str] = &[
    "crates/control/consensus/src/",
    "crates/core/domain/src/",
    "crates/core/meta/src/",
    "crates/storage/dn/src/",
    "crates/storage/objects/src/",
];

/// The module with the sentences that are part of a format, and can therefore never change.
const STORED_SENTENCES: &str = "crates/core/domain/src/sentences";

/// Finds the string literals that quote a command, outside of tests.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let is_checked = |source: &&Source| {
        LOWER_CRATES.iter().any(|dir| source.path.starts_with(dir))
            && !source.path.starts_with(STORED_SENTENCES)
    };
    let mut findings = Vec::new();
    for source in tree.sources.iter().filter(is_checked) {
        let lines = tree.files[&source.path].lines().zip(source.numbered());
        for (text, (number, line)) in lines {
            if !line.test && count_commands(text) > count_commands(&line.comment) {
                let what = "a message of this crate names a command";
                let remedy = "Return a typed error or refusal, and add the command in its caller.";
                findings.push(Finding::error(&source.path, number, what, remedy));
            }
        }
    }
    findings
}

fn count_commands(text: &str) -> usize {
    text.matches("`kvfs ").count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree::planted;

    #[test]
    fn commands_in_the_messages_of_lower_crates_are_found() {
        let message = r#"f("run `kvfs status`");"#;
        let in_test = format!("#[cfg(test)]\nmod tests {{\n{message}\n}}");
        #[rustfmt::skip]
        let cases = [
            ("core/meta/src/a.rs",             message,                             1),
            ("storage/dn/src/a.rs",            "f(\"run `kvfs \\\n    status`\");", 1),
            ("core/meta/src/a.rs",             "f(); // See `kvfs status`.",        0),
            ("core/meta/src/a.rs",             &in_test,                            0),
            ("core/domain/src/sentences/a.rs", message,                             0),
            ("control/coord/src/a.rs",         message,                             0),
        ];
        for (path, text, expected) in cases {
            let tree = planted(&[], &[(&format!("crates/{path}"), text)]);
            assert_eq!(check(&tree).len(), expected, "{path}: {text}");
        }
    }
}
