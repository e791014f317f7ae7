//! `cargo xtask tidy`: checks rules of this project that the compiler does not.
//!
//! Each rule is a function from facts about the repository to a list of findings, so it can be
//! tested with small examples. [`tree`] collects the facts once. A finding contains the place, the
//! problem and the solution.

mod arrows;
mod commands;
mod cycles;
mod docs;
mod folders;
mod generations;
mod leftovers;
mod lengths;
mod links;
mod machine;
mod manual;
mod module_names;
mod old_releases;
mod paths;
mod plain;
mod printed;
mod profiles;
mod purity;
mod quotes;
mod server_state;
pub mod tree;
mod vocabulary;
mod waits;
mod walls;

use std::fmt;
use std::path::Path;

use anyhow::Result;

use tree::Tree;

/// A violation of a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// Path relative to the root.
    file: String,
    /// Line number, starting at 1.
    line: usize,
    /// True for warnings, false for errors.
    warning: bool,
    /// Description of the problem.
    what: String,
    /// The solution.
    remedy: String,
}

/// A rule, which returns its violations.
type Rule = fn(&Tree) -> Vec<Finding>;

const RULES: &[Rule] = &[
    arrows::check,
    commands::check,
    cycles::check,
    purity::check,
    walls::check,
    docs::check,
    leftovers::check,
    waits::check,
    lengths::check,
    folders::check,
    server_state::check,
    generations::check,
    links::check,
    links::check_released,
    machine::check,
    manual::check,
    module_names::check,
    old_releases::check,
    paths::check,
    plain::check,
    printed::check_links,
    printed::check_quotes,
    profiles::check,
    quotes::check,
    vocabulary::check,
];

/// Checks the repository and prints the findings. Returns whether there were no errors.
pub fn run(root: &Path) -> Result<bool> {
    let tree = Tree::read(root)?;
    let mut findings: Vec<_> = RULES.iter().flat_map(|rule| rule(&tree)).collect();
    findings.sort();
    for finding in &findings {
        println!("{finding}");
    }
    let errors = findings.iter().filter(|finding| !finding.warning).count();
    let warnings = findings.len() - errors;
    println!(
        "tidy: {} files, {errors} errors, {warnings} warnings",
        tree.files.len()
    );
    Ok(errors == 0)
}

impl Finding {
    fn error(file: &str, line: usize, what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            file: file.into(),
            line,
            warning: false,
            what: what.into(),
            remedy: remedy.into(),
        }
    }

    fn warning(
        file: &str,
        line: usize,
        what: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self {
            warning: true,
            ..Self::error(file, line, what, remedy)
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.warning { "warning: " } else { "" };
        write!(
            f,
            "{}:{}: {kind}{}\n    {}",
            self.file, self.line, self.what, self.remedy
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finding_starts_with_path_and_line() {
        let finding = Finding::error("crates/a/src/lib.rs", 7, "it is wrong", "Make it right.");
        assert_eq!(
            finding.to_string(),
            "crates/a/src/lib.rs:7: it is wrong\n    Make it right."
        );
    }
}
