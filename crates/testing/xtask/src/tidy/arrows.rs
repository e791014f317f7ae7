//! Checks the dependencies between the crates of the workspace.

use std::collections::BTreeSet;

use super::Finding;
use super::tree::Tree;

/// Each crate and the crates that it may use. It may also use their dependencies. `ARCHITECTURE.md`
/// contains the same table.
#[rustfmt::skip]
const TABLE: &[(&str, &[&str])] = &[
    ("domain", &[]),
    ("erasure", &[]),
    ("lanes", &[]),
    ("meta", &["domain"]),
    ("platform", &["domain"]),
    ("api", &["platform"]),
    ("admin-api", &["api"]),
    ("bootstrap", &["admin-api"]),
    ("client", &["bootstrap"]),
    ("brokers", &["client"]),
    ("simio", &["api"]),
    ("dn", &["datapath", "bootstrap"]),
    ("datapath", &["api", "erasure", "lanes"]),
    ("objects", &["datapath"]),
    ("consensus", &["meta", "api"]),
    ("coord", &["recovery", "health", "datapath", "client", "bootstrap"]),
    ("membership", &["client", "bootstrap"]),
    ("health", &["membership"]),
    ("recovery", &["consensus", "health"]),
    ("fsck", &["consensus", "erasure"]),
    ("s3-wire", &["datapath"]),
    ("iam", &["s3-wire", "bootstrap"]),
    ("s3", &["iam", "objects"]),
    ("edge", &["objects", "client", "bootstrap"]),
    ("web", &["bootstrap"]),
    ("admin", &["moving", "web", "health"]),
    ("server", &["dn", "coord", "edge", "admin", "membership", "replication", "brokers"]),
    ("cli", &["minio", "offsite", "fsck", "simio"]),
    ("offsite", &["recovery", "datapath", "fsck"]),
    ("minio", &["server"]),
    ("transfer", &["client", "iam"]),
    ("replication", &["transfer", "s3"]),
    ("moving", &["transfer", "s3"]),
    ("demos", &["client", "bootstrap"]),
    ("lab", &["sim", "demos", "edge", "web"]),
    ("sim", &["server", "fsck", "simio"]),
    ("kvfs", &["dn", "coord", "edge", "s3", "web", "cli", "demos", "lab"]),
    ("harness", &["cli", "demos", "needs", "testkit"]),
    ("course", &["datapath", "testkit"]),
    ("xtask", &["needs"]),
    ("testkit", &["simio", "meta"]),
    ("simtest", &["sim", "cli"]),
    ("needs", &[]),
    ("bench", &["harness"]),
];

/// The folders in `crates`, from the lowest layer to the highest. A crate uses only its own group
/// and lower ones.
#[rustfmt::skip]
const GROUPS: [&str; 10] = [
    "core", "runtime", "storage", "control", "gateway", "server", "tools", "learn", "kvfs",
    "testing",
];

/// Crates that run as separate processes. They must not depend on each other, even if the table
/// allows it.
const PROCESSES: &[&str] = &["edge", "coord", "dn", "s3", "web"];

/// The page with the same table.
const MAP: &str = "ARCHITECTURE.md";

/// Finds crates that are missing in the table, dependencies that it does not allow, and processes
/// that depend on each other.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, package) in &tree.packages {
        let Some(allowed) = allowed(name) else {
            let what = format!("crate `{name}` is missing in the table of dependencies");
            let remedy = "Add it to the table in tidy/arrows.rs of xtask, and in ARCHITECTURE.md.";
            findings.push(Finding::error(&package.manifest, 1, what, remedy));
            continue;
        };
        for dependency in ours(tree, name).filter(|dependency| !allowed.contains(dependency)) {
            let line = tree.line_of(&package.manifest, dependency);
            let what = format!("`{name}` may not use `{dependency}`");
            let may = allowed.iter().copied().collect::<Vec<_>>().join(", ");
            let may = if may.is_empty() {
                "no crate of the workspace".to_string()
            } else {
                may
            };
            let remedy = format!(
                "It may use: {may}. Move the code to a lower crate, \
                     or pass it in as a trait of `api`."
            );
            findings.push(Finding::error(&package.manifest, line, what, remedy));
        }
        findings.extend(process_that_knows_another(tree, name));
        findings.extend(use_of_a_higher_group(tree, name));
        findings.extend(not_on_the_map(tree, name));
    }

    findings
}

fn process_that_knows_another(tree: &Tree, name: &str) -> Option<Finding> {
    let known = PROCESSES.contains(&name).then(|| reached(tree, name))?;
    let other = PROCESSES
        .iter()
        .find(|other| **other != name && known.contains(**other))?;
    let manifest = &tree.packages.get(name)?.manifest;
    let what = format!("the process `{name}` depends on the process `{other}`");
    let remedy = "Only `server` may combine processes, with traits of `api`.";
    Some(Finding::error(
        manifest,
        tree.line_of(manifest, other),
        what,
        remedy,
    ))
}

fn use_of_a_higher_group(tree: &Tree, name: &str) -> Option<Finding> {
    let level = |name: &str| {
        let folder = tree.packages[name].manifest.split('/').nth(1)?;
        GROUPS.iter().position(|group| *group == folder)
    };
    let own = level(name)?;
    let higher = ours(tree, name).find(|used| level(used) > Some(own))?;

    let manifest = &tree.packages[name].manifest;
    let what = format!("`{name}` uses `{higher}`, which is in a higher group");
    let remedy = format!("Move the code to `{}` or below.", GROUPS[own]);
    Some(Finding::error(
        manifest,
        tree.line_of(manifest, higher),
        what,
        remedy,
    ))
}

fn not_on_the_map(tree: &Tree, name: &str) -> Option<Finding> {
    let map = tree.files.get(MAP)?;
    let what = format!("crate `{name}` is missing in the table");
    let remedy = "Add a row with its purpose and the crates that it may use.";
    (!map.contains(&format!("| `{name}` |"))).then(|| Finding::error(MAP, 1, what, remedy))
}

/// Returns the crates that `name` may use, or `None` if it is not in the table.
fn allowed(name: &str) -> Option<BTreeSet<&'static str>> {
    let (_, direct) = TABLE.iter().find(|(known, _)| *known == name)?;
    let further = direct.iter().filter_map(|used| allowed(used)).flatten();
    Some(direct.iter().copied().chain(further).collect())
}

/// Returns the direct dependencies of `name` in this workspace.
fn ours<'a>(tree: &'a Tree, name: &str) -> impl Iterator<Item = &'a str> {
    let dependencies = tree
        .packages
        .get(name)
        .map_or(&[][..], |package| &package.dependencies);
    dependencies
        .iter()
        .map(String::as_str)
        .filter(|dependency| tree.packages.contains_key(*dependency))
}

/// Returns all dependencies of `name` in this workspace, including indirect ones.
fn reached<'a>(tree: &'a Tree, name: &str) -> BTreeSet<&'a str> {
    let mut reached = BTreeSet::new();
    let mut open: Vec<&str> = ours(tree, name).collect();
    while let Some(next) = open.pop() {
        if reached.insert(next) {
            open.extend(ours(tree, next));
        }
    }
    reached
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::tidy::tree::planted;

    fn whats(tree: &Tree) -> Vec<String> {
        check(tree)
            .into_iter()
            .map(|finding| finding.what)
            .collect()
    }

    #[test]
    fn allowed_dependencies_pass() {
        let tree = planted(
            &[
                ("domain", &["serde"]),
                ("api", &["domain"]),
                ("client", &["api", "domain"]),
                ("testkit", &["api"]),
            ],
            &[],
        );
        assert_eq!(whats(&tree), [""; 0]);
    }

    #[test]
    fn forbidden_dependencies_are_found() {
        let manifest = (
            "crates/domain/Cargo.toml",
            "[dependencies]\nserde = \"1\"\napi.workspace = true\n",
        );
        let tree = planted(
            &[("domain", &["serde", "api"]), ("api", &["domain"])],
            &[manifest],
        );
        let findings = check(&tree);
        assert_eq!(findings.len(), 1);
        assert_eq!(
            (findings[0].line, findings[0].what.as_str()),
            (3, "`domain` may not use `api`")
        );
    }

    #[test]
    fn use_of_a_higher_group_is_found() {
        let mut tree = planted(&[("api", &["domain"]), ("domain", &[])], &[]);
        for (name, group) in [("api", "core"), ("domain", "testing")] {
            tree.packages.get_mut(name).unwrap().manifest =
                format!("crates/{group}/{name}/Cargo.toml");
        }
        assert_eq!(
            whats(&tree),
            ["`api` uses `domain`, which is in a higher group"]
        );
    }

    #[test]
    fn unknown_crates_are_found() {
        assert_eq!(
            whats(&planted(&[("util", &[])], &[])),
            ["crate `util` is missing in the table of dependencies"]
        );
    }

    #[test]
    fn crates_missing_in_architecture_md_are_found() {
        let tree = planted(
            &[("domain", &[]), ("meta", &[])],
            &[(MAP, "| `domain` | the words |\n")],
        );
        assert_eq!(whats(&tree), ["crate `meta` is missing in the table"]);
    }

    #[test]
    fn indirect_dependency_between_processes_is_found() {
        let tree = planted(
            &[("edge", &["objects"]), ("objects", &["dn"]), ("dn", &[])],
            &[],
        );
        assert_eq!(
            whats(&tree),
            [
                "the process `edge` depends on the process `dn`",
                "`objects` may not use `dn`"
            ]
        );
    }

    #[test]
    fn table_has_no_cycles_and_no_unknown_crates() {
        for (name, used) in TABLE {
            assert!(
                used.iter()
                    .all(|used| TABLE.iter().any(|(row, _)| row == used)),
                "{name}"
            );
            assert!(!allowed(name).unwrap().contains(name), "{name}");
        }
    }

    #[test]
    fn binary_may_use_every_crate_but_those_for_testing() {
        let testing = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let kvfs = allowed("kvfs").unwrap();
        for (name, _) in TABLE.iter().filter(|(name, _)| *name != "kvfs") {
            assert_eq!(kvfs.contains(name), !testing.join(name).is_dir(), "{name}");
        }
    }
}
