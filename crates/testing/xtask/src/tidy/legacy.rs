//! Keeps today's code from depending on the modules that only serve old releases, and makes
//! each module `compat` say which release needs it.

use super::Finding;
use super::tree::Tree;

/// The files below `crates` that may use a module `legacy`, apart from those modules.
const IMPORTERS: &[&str] = &[
    "control/consensus/src/fuzz.rs",
    "control/consensus/src/group/opening.rs",
    "control/consensus/src/log.rs",
    "control/consensus/src/recovery/recover.rs",
    "kvfs/src/commands/config_show.rs",
    "kvfs/src/main.rs",
    "kvfs/src/variables.rs",
    "server/src/lib.rs",
    "tools/cli/src/lib.rs",
];

/// Finds other files that use a module `legacy`.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for source in &tree.sources {
        let path = source.path.trim_start_matches("crates/");
        if path.contains("/src/legacy") || IMPORTERS.contains(&path) || path.contains("/xtask/") {
            continue;
        }
        for (line, name) in source.imports().into_iter().chain(source.paths()) {
            // Match `legacy` only directly below a crate's root, where kvfs has these modules.
            // Otherwise paths such as `hyper_util::client::legacy` would match too.
            if name.split("::").skip(1).find(|part| *part != "super") == Some("legacy") {
                let what = format!("`{name}` only serves old releases");
                let remedy = "Move what today's code needs out of `legacy`.";
                findings.push(Finding::error(&source.path, line, what, remedy));
            }
        }
    }
    findings
}

/// Finds modules `compat` whose comments do not name the last release that needs them.
pub fn check_compat(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for source in &tree.sources {
        let names_release = source.lines.iter().any(|line| {
            let comment = line.comment.to_lowercase();
            let rest = comment.split_once("last needed by ");
            rest.is_some_and(|(_, rest)| rest.contains(|c: char| c.is_ascii_digit()))
        });
        if source.path.ends_with("/compat.rs") && !names_release {
            let what = "this module does not say which release needs it".to_string();
            let remedy = "End each item's comment with a line like `Last needed by release 0.7.`";
            findings.push(Finding::error(&source.path, 1, what, remedy));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree::planted;

    #[test]
    fn only_listed_files_may_import_legacy() {
        let passes = |path| check(&planted(&[], &[(path, "use crate::legacy::up;")])).is_empty();
        assert!(passes("crates/kvfs/src/main.rs"));
        assert!(passes("crates/kvfs/src/legacy/processes.rs"));
        assert!(!passes("crates/kvfs/src/settings.rs"));
    }

    #[test]
    fn compat_modules_must_name_a_release() {
        let passes = |path, text| check_compat(&planted(&[], &[(path, text)])).is_empty();
        let compat = "crates/kvfs/src/compat.rs";
        assert!(passes(compat, "/// Last needed by release 0.7."));
        assert!(!passes(compat, "/// Last needed by old releases."));
        assert!(passes("crates/kvfs/src/settings.rs", "/// Any comment."));
    }
}
