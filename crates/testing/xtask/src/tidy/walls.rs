//! Checks that certain crates do not use certain names and libraries.

use super::Finding;
use super::tree::Tree;
use crate::source::{Source, has_word};

/// Names that a crate must not use.
struct Wall {
    /// Name of the crate.
    inside: &'static str,
    /// Names and libraries that the crate must not use.
    absent: &'static [&'static str],
    /// The reason.
    why: &'static str,
    /// The advice in a finding.
    remedy: &'static str,
}

const ELSEWHERE: &str = "Do this in another crate, and pass in the result.";

const WALLS: &[Wall] = &[
    Wall {
        inside: "datapath",
        absent: &["http", "Uri", "hyper", "axum"],
        why: "datapath does not handle URLs",
        remedy: ELSEWHERE,
    },
    Wall {
        inside: "objects",
        absent: &["http", "Uri", "hyper", "axum"],
        why: "objects does not depend on HTTP",
        remedy: ELSEWHERE,
    },
    Wall {
        inside: "meta",
        absent: &["openraft", "raft"],
        why: "meta does not depend on the consensus protocol",
        remedy: ELSEWHERE,
    },
    Wall {
        inside: "consensus",
        absent: &["pub async fn"],
        why: "each crate that awaits it would compile Raft again",
        remedy: "Return a `BoxFuture` from a plain function.",
    },
    Wall {
        inside: "erasure",
        absent: &["ChunkId", "chunk", "Chunk"],
        why: "erasure does not depend on chunks",
        remedy: ELSEWHERE,
    },
    Wall {
        inside: "dn",
        absent: &["admin-api", "admin_api"],
        why: "the crates that store data do not depend on the admin API",
        remedy: "Return a value, and convert it to a message in a higher crate.",
    },
    without_sockets("platform"),
    without_sockets("api"),
    without_sockets("admin-api"),
];

const fn without_sockets(inside: &'static str) -> Wall {
    Wall {
        inside,
        absent: &[
            "tokio::net",
            "hyper",
            "axum",
            "reqwest",
            "std::net",
            "std::fs",
        ],
        why: "the crates of interfaces open no sockets and no files",
        remedy: ELSEWHERE,
    }
}

/// Libraries that only one crate may use, and this crate.
const CONFINED: &[(&str, &str)] = &[
    ("openraft", "consensus"),
    ("raft-log", "consensus"),
    ("redb", "consensus"),
];

/// Crates that may use the real disk, clock and random numbers. All others access them with traits.
const REAL: &[&str] = &[
    "bootstrap",
    "kvfs",
    "cli",
    "minio",
    "transfer",
    "demos",
    "fsck",
    "testkit",
    "sim",
    "needs",
    "harness",
    "bench",
    "xtask",
];

/// The names through which code would reach those resources directly, and the trait to use instead.
const SEAMS: &[(&str, &str)] = &[
    ("std::fs", "`platform::Disk`"),
    ("tokio::fs", "`platform::Disk`"),
    ("std::time::Instant", "`platform::Clock`"),
    ("SystemTime::now", "`platform::Clock`"),
    ("getrandom", "`platform::Entropy`"),
];

/// Lock types whose locking order the tests cannot check, unlike those of `platform::sync`. Each
/// comes with the files that may use it anyway, mostly because they need a `Condvar`.
const UNCHECKED_LOCKS: &[(&[&str], &[&str])] = &[
    (&["tokio::sync", "watch"], &["platform/src/sync/watch.rs"]),
    (&["borrow_watched"], &["consensus/src/raft/metrics.rs"]),
    (
        &["parking_lot"],
        &[
            "disk_threads.rs",
            "log_queue.rs",
            "datapath/src/compute/queue.rs",
            "watchdog/tests.rs",
        ],
    ),
    (&["std::sync", "RwLock"], &[]),
    (
        &["std::sync", "Mutex"],
        &["erasure/src/cache.rs", "demos/src/requests.rs"],
    ),
];

/// Finds forbidden names and libraries.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let walls = WALLS.iter().flat_map(|wall| behind(tree, wall));
    walls
        .chain(confined(tree))
        .chain(seams(tree))
        .chain(unchecked_locks(tree))
        .collect()
}

fn behind(tree: &Tree, wall: &Wall) -> Vec<Finding> {
    let remedy = format!("{}. {}", wall.why, wall.remedy);
    let mut findings = Vec::new();
    for absent in wall.absent {
        for source in tree.sources_of(wall.inside) {
            for line in source.names(absent) {
                let what = format!("`{}` must not use `{absent}`", wall.inside);
                findings.push(Finding::error(&source.path, line, what, &remedy));
            }
        }
        if let Some(package) = tree.packages.get(wall.inside)
            && package
                .dependencies
                .iter()
                .any(|dependency| dependency == absent)
        {
            let manifest = &package.manifest;
            let what = format!("`{}` must not depend on `{absent}`", wall.inside);
            findings.push(Finding::error(
                manifest,
                tree.line_of(manifest, absent),
                what,
                &remedy,
            ));
        }
    }

    findings
}

fn confined(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (library, home) in CONFINED {
        let elsewhere = tree.packages.iter().filter(|(name, _)| name != home);
        for (name, package) in
            elsewhere.filter(|(_, package)| package.dependencies.iter().any(|used| used == library))
        {
            let what = format!("`{name}` uses `{library}`, which only `{home}` may");
            let remedy = format!("Use the functions of `{home}`, or add new ones there.");
            findings.push(Finding::error(
                &package.manifest,
                tree.line_of(&package.manifest, library),
                what,
                remedy,
            ));
        }
    }

    findings
}

fn seams(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for name in tree
        .packages
        .keys()
        .filter(|name| !REAL.contains(&name.as_str()))
    {
        for source in tree.sources_of(name) {
            for (banned, seam) in SEAMS {
                for line in source.names(banned) {
                    let what = format!("`{name}` uses `{banned}` directly");
                    let remedy = format!(
                        "Use the trait {seam}, so that tests and simulations can replace it."
                    );
                    findings.push(Finding::error(&source.path, line, what, remedy));
                }
            }
        }
    }

    findings
}

fn unchecked_locks(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    let is_product = |source: &&Source| !source.path.starts_with("crates/testing");
    for source in tree.sources.iter().filter(is_product) {
        for (words, files) in UNCHECKED_LOCKS {
            if files.iter().any(|file| source.path.ends_with(file)) {
                continue;
            }
            for (number, line) in source.numbered() {
                if !line.test && words.iter().all(|word| has_word(&line.code, word)) {
                    let what = format!("tests cannot check `{}`", words.join("::"));
                    findings.push(Finding::error(
                        &source.path,
                        number,
                        what,
                        "Use `platform::sync`.",
                    ));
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

    fn whats(tree: &Tree) -> Vec<String> {
        check(tree)
            .into_iter()
            .map(|finding| finding.what)
            .collect()
    }

    #[test]
    fn forbidden_names_and_libraries_are_found() {
        let tree = planted(
            &[("datapath", &["http"]), ("meta", &[])],
            &[
                (
                    "crates/datapath/src/a.rs",
                    "//! Never sees http.\nfn a(at: &http::Uri) {}\n",
                ),
                ("crates/meta/src/a.rs", "//! Docs.\nuse openraft::LogId;\n"),
                (
                    "crates/meta/tests/a.rs",
                    "//! Docs.\nuse openraft::LogId;\n",
                ),
            ],
        );
        let expected = [
            "`datapath` must not use `http`",
            "`datapath` must not depend on `http`",
            "`datapath` must not use `Uri`",
            "`meta` must not use `openraft`",
        ];
        assert_eq!(whats(&tree), expected);
    }

    #[test]
    fn only_the_wrapper_may_use_the_watch_of_tokio() {
        let text = "//! Docs.\nuse tokio::sync::{mpsc, watch};\n";
        let files = [
            ("crates/dn/src/a.rs", text),
            ("crates/platform/src/sync/watch.rs", text),
        ];
        assert_eq!(
            whats(&planted(&[], &files)),
            ["tests cannot check `tokio::sync::watch`"]
        );
    }

    #[test]
    fn confined_libraries_are_found_in_other_crates() {
        let tree = planted(
            &[("coord", &["redb"]), ("consensus", &["redb", "openraft"])],
            &[],
        );
        assert_eq!(
            whats(&tree),
            ["`coord` uses `redb`, which only `consensus` may"]
        );
    }

    #[test]
    fn direct_use_of_a_real_resource_is_found() {
        let text = "//! Docs.\n\
            let now = std::time::Instant::now();\n\
            let later = tokio::time::Instant::now();\n";
        let files = [
            ("crates/dn/src/a.rs", text),
            ("crates/bootstrap/src/a.rs", text),
        ];
        let tree = planted(&[("dn", &[]), ("bootstrap", &[])], &files);
        assert_eq!(whats(&tree), ["`dn` uses `std::time::Instant` directly"]);
    }
}
