//! Checks that one job begins each new generation of the metadata, and that one function writes its
//! records. A second caller would have to decide again what a recovery or a restore must keep.

use super::Finding;
use super::tree::Tree;

/// The crates that define the functions below, and may use them freely.
const DEFINING_CRATES: [&str; 2] = ["crates/control/consensus/", "crates/core/meta/"];

const JOB: &str = "crates/control/recovery/src/job.rs";
const WRITER: &str = "crates/control/recovery/src/generation/write.rs";

/// Each function, with the only file that may call it.
const CALLERS: [(&str, &str); 4] = [
    ("stage_restore", JOB),
    ("add_succession", WRITER),
    ("add_ancestor", WRITER),
    ("prepare_data_restore", WRITER),
];

/// Finds the code outside of tests that calls or imports these functions in any other file.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for source in &tree.sources {
        let mut directories = DEFINING_CRATES.iter();
        if directories.any(|directory| source.path.starts_with(directory)) {
            continue;
        }
        for (function, caller) in CALLERS {
            if source.path == caller {
                continue;
            }
            findings.extend(source.names(function).into_iter().map(|line| {
                let what = format!("only {caller} may call `{function}`");
                let remedy = "Run the job of `recovery`, and add new records to its `generation`.";
                Finding::error(&source.path, line, what, remedy)
            }));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree::planted;

    #[test]
    fn each_function_has_one_caller() {
        let command = "crates/tools/cli/src/restore.rs";
        let in_tests = "#[cfg(test)]\nmod tests {\n    use meta::add_ancestor;\n}";
        #[rustfmt::skip]
        let cases = [
            // file                               code                                    findings
            (JOB,                                 "consensus::stage_restore();",          0),
            (JOB,                                 "meta::add_succession();",              1),
            (WRITER,                              "meta::add_succession();",              0),
            (WRITER,                              "consensus::stage_restore();",          1),
            (command,                             "use meta::{add_ancestor as add};",     1),
            (command,                             "offsite::prepare_data_restore();",     1),
            (command,                             "// See `stage_restore`.",              0),
            (command,                             in_tests,                               0),
            ("crates/control/coord/tests/a.rs",   "consensus::stage_restore();",          0),
            ("crates/control/consensus/src/a.rs", "meta::add_ancestor();",                0),
            ("crates/core/meta/src/a.rs",         "pub fn add_succession() {}",           0),
        ];
        for (path, code, expected) in cases {
            let findings = check(&planted(&[], &[(path, code)]));
            assert_eq!(findings.len(), expected, "{path}: {code}");
        }
    }
}
