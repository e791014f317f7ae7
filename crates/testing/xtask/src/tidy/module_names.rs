//! Refuses modules that are named after the age of their code, and not after its purpose.

use super::Finding;
use super::tree::Tree;

/// The names that no module may have.
const REFUSED: [&str; 2] = ["compat", "legacy"];

/// Finds declarations of modules with one of these names, also of inline modules.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for source in &tree.sources {
        for (number, line) in source.numbered() {
            let words = line.code.split([' ', ';', '{']);
            let declared = words.skip_while(|word| *word != "mod").nth(1);
            if let Some(name) = declared.filter(|name| REFUSED.contains(name)) {
                let what = format!("the name `{name}` does not say what this module does");
                let remedy = "Move a reader of old data to its feature, or to `migration`.";
                findings.push(Finding::error(&source.path, number, what, remedy));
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
    fn only_declarations_with_a_refused_name_are_found() {
        for (code, expected) in [
            ("mod compat;", 1),
            ("pub(crate) mod legacy;", 1),
            ("    mod compat {}", 1),
            ("mod compatibility;", 0),
            ("use hyper_util::client::legacy;", 0),
            ("// mod legacy;", 0),
        ] {
            let findings = check(&planted(&[], &[("crates/a/src/lib.rs", code)]));
            assert_eq!(findings.len(), expected, "{code}");
        }
    }
}
