//! Checks that the pure crates, which only compute, use no runtime, sockets, files, clocks or
//! random numbers.

use super::Finding;
use super::tree::Tree;

const PURE: &[&str] = &["domain", "erasure", "lanes", "meta"];

/// Libraries that pure crates may use.
const LIBRARIES: &[&str] = &[
    "serde",
    "serde_json",
    "postcard",
    "md-5",
    "sha2",
    "aws-lc-rs",
    "aws-lc-sys",
    "hmac",
    "crc-fast",
    "bytes",
    "const-hex",
    "ipnet",
    "jiff",
    "thiserror",
    "subtle",
    "percent-encoding",
    "schemars",
];

/// Names that must not occur in their code outside of tests, and what to do instead.
#[rustfmt::skip]
const BANNED: &[(&str, &str)] = &[
    ("std::fs", "Take bytes as arguments. Files are accessed with the trait `Disk`."),
    ("std::net", "Return a value, and let the caller send it."),
    ("SystemTime", "Take the time as an argument."),
    ("Instant", "Take the time as an argument."),
    ("Timestamp::now", "Take the time as an argument."),
    ("ZonedDateTime", "Compute in UTC. Time zones and the clock belong to the machine."),
    ("jiff::tz", "Compute in UTC. Time zones are read from the machine's files."),
    ("in_tz", "Compute in UTC. Time zones are read from the machine's files."),
    ("tokio", "Pure code does not wait. Return the steps to take."),
    ("async", "Pure code does not wait. Return the steps to take."),
    ("std::thread", "Pure code does not wait. Return the steps to take."),
    ("rand", "Take random numbers as arguments."),
    ("getrandom", "Take random numbers as arguments."),
    ("std::process", "Return an error and let the process decide."),
    ("std::env", "Take settings as arguments."),
    ("println!", "Return text and let the caller print it."),
    ("eprintln!", "Return text and let the caller print it."),
];

/// Finds forbidden libraries and names in pure crates.
pub fn check(tree: &Tree) -> Vec<Finding> {
    PURE.iter()
        .flat_map(|name| libraries(tree, name).into_iter().chain(names(tree, name)))
        .collect()
}

fn libraries(tree: &Tree, name: &str) -> Vec<Finding> {
    let Some(package) = tree.packages.get(name) else {
        return Vec::new();
    };
    let foreign = package.dependencies.iter().filter(|dependency| {
        !LIBRARIES.contains(&dependency.as_str())
            && !tree.packages.contains_key(dependency.as_str())
    });

    let finding = |dependency: &String| {
        let what = format!("the pure crate `{name}` may not use the library `{dependency}`");
        let remedy = format!("Pure crates use only: {}.", LIBRARIES.join(", "));
        Finding::error(
            &package.manifest,
            tree.line_of(&package.manifest, dependency),
            what,
            remedy,
        )
    };

    foreign.map(finding).collect()
}

fn names(tree: &Tree, name: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    for source in tree.sources_of(name) {
        for (banned, remedy) in BANNED {
            for line in source.names(banned) {
                let what = format!("the pure crate `{name}` uses `{banned}`");
                findings.push(Finding::error(&source.path, line, what, *remedy));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree::planted;

    fn found(text: &str) -> Vec<(usize, String)> {
        let tree = planted(
            &[("domain", &["serde"])],
            &[("crates/domain/src/a.rs", text)],
        );
        check(&tree)
            .into_iter()
            .map(|finding| (finding.line, finding.what))
            .collect()
    }

    #[test]
    fn forbidden_names_are_found() {
        #[rustfmt::skip]
        let table = [
            ("//! Docs.\nuse std::fs::File;\n", "std::fs"),
            ("//! Docs.\nuse std::{fmt, net};\n", "std::net"),
            ("//! Docs.\nfn a(t: std::time::SystemTime) {}\n", "SystemTime"),
            ("//! Docs.\nuse std::time::{Duration, Instant};\n", "Instant"),
            ("//! Docs.\nfn a() { jiff::Timestamp::now(); }\n", "Timestamp::now"),
            ("//! Docs.\nfn a() { jiff::ZonedDateTime::now(); }\n", "ZonedDateTime"),
            ("//! Docs.\nuse jiff::{civil, tz::TimeZone};\n", "jiff::tz"),
            ("//! Docs.\nfn a(t: Date) { t.in_tz(\"Asia/Seoul\"); }\n", "in_tz"),
            ("//! Docs.\nasync fn a() {}\n", "async"),
            ("//! Docs.\nfn a() -> u64 { rand::random() }\n", "rand"),
            ("//! Docs.\nfn a() { println!(\"x\"); }\n", "println!"),
            ("//! Docs.\nfn a() { std::process::abort() }\n", "std::process"),
        ];
        for (text, name) in table {
            assert_eq!(
                found(text),
                [(2, format!("the pure crate `domain` uses `{name}`"))],
                "{text}"
            );
        }
    }

    #[test]
    fn tests_and_comments_may_use_them() {
        assert_eq!(
            found("//! Never touches `std::fs`.\n#[cfg(test)]\nmod tests {\n    use std::fs;\n}\n"),
            []
        );
        assert_eq!(
            found("use std::time::Duration;\nlet operand = \"tokio\";\n"),
            []
        );
    }

    #[test]
    fn forbidden_libraries_are_found() {
        let manifest = (
            "crates/meta/Cargo.toml",
            "[dependencies]\ntokio.workspace = true\n",
        );
        let tree = planted(
            &[("meta", &["domain", "tokio"]), ("domain", &["sha2"])],
            &[manifest],
        );
        let findings = check(&tree);
        assert_eq!(findings.len(), 1);
        assert_eq!(findings[0].line, 2);
        assert_eq!(
            findings[0].what,
            "the pure crate `meta` may not use the library `tokio`"
        );
    }
}
