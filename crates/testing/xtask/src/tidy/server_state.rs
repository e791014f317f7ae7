//! Checks that only the start of a server sees its whole state. The signatures of all other code
//! then say which parts that code may touch.

use super::Finding;
use super::tree::Tree;
use crate::source::{Source, has_word};

/// Finds the code outside `server::start` that uses `start::state`, and the declarations that would
/// let such code compile.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for source in tree.sources_of("server") {
        let lines = if source.path.ends_with("/src/start.rs") {
            exports(source)
        } else if source.path.contains("/src/start/") {
            continue;
        } else {
            source.names("crate::start::state")
        };
        findings.extend(lines.into_iter().map(|line| {
            let what = "only `server::start` may see the whole `State` of a server";
            let remedy = "Take the parts that the code needs, and pass them in from `start`.";
            Finding::error(&source.path, line, what, remedy)
        }));
    }
    findings
}

/// Returns the lines that make the module `state`, or an item of it, visible to other modules.
fn exports(start: &Source) -> Vec<usize> {
    let lines = start.shipped();
    lines
        .filter(|(_, line)| line.code.starts_with("pub") && has_word(&line.code, "state"))
        .map(|(number, _)| number)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree::planted;

    #[test]
    fn state_stays_inside_start() {
        #[rustfmt::skip]
        let cases = [
            // file              code                                        findings
            ("disks/mounts.rs",  "use crate::start::state::State;",          1),
            ("disks/mounts.rs",  "use crate::start::{run, state::State};",   1),
            ("status.rs",        "fn f(_: &crate::start::state::State) {}",  1),
            ("start.rs",         "pub mod state;",                           1),
            ("start.rs",         "pub(crate) use state::State;",             1),
            ("start.rs",         "mod state;",                               0),
            ("start/serving.rs", "use crate::start::state::State;",          0),
            ("admin.rs",         "use axum::extract::State;",                0),
        ];
        for (file, code, expected) in cases {
            let path = format!("crates/server/src/{file}");
            let findings = check(&planted(&[("server", &[])], &[(&path, code)]));
            assert_eq!(findings.len(), expected, "{file}: {code}");
        }
    }
}
