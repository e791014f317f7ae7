//! The list of demos. The scripts are part of the binary, so `kvfs demo` needs no files.

use crate::script::{self, Script, ScriptError};

macro_rules! scripts {
    ($($name:literal),* $(,)?) => {
        &[$((
            concat!("demos/", $name, ".demo"),
            include_str!(concat!("../../../../demos/", $name, ".demo")),
        )),*]
    };
}

/// Path and text of each script, in the recommended order.
const SCRIPTS: &[(&str, &str)] = scripts![
    "replication-survives-a-dead-node",
    "signed-urls-expire",
    "a-new-node-takes-its-share",
    "objects-are-cut-into-chunks",
    "content-says-where-to-cut",
    "any-rack-may-be-lost",
    "any-m-shards-may-be-lost",
    "any-k-shards-answer-a-read",
    "content-says-where-stripes-end",
    "a-request-chooses-w-and-r",
    "memory-does-not-grow-with-object-size",
    "a-group-elects-and-forgets-nothing",
    "without-a-majority-nothing-is-promised",
    "followers-answer-at-once",
    "a-lost-coordinator-is-taken-in-anew",
    "url-keys-rotate",
    "each-body-has-its-own-key",
    "only-what-shrinks-is-compressed",
    "a-feed-never-skips",
    "a-bucket-goes-back-in-time",
    "a-fork-copies-nothing",
    "events-wait-for-their-receiver",
    "a-mirror-continues-at-its-cursor",
    "heartbeats-notice-a-silent-node",
    "nodes-come-and-go-by-command",
    "metadata-come-back-from-a-backup",
    "backups-are-taken-by-themselves",
    "the-disks-are-enough",
    "a-backup-outlives-its-store",
    "two-sites-converge",
    "ask-before-a-server-stops",
    "coordinators-flap",
    "a-partition-causes-no-split-brain",
    "coordinators-know-where-everything-is",
    "placement-follows-the-registry",
    "replicas-follow-the-layout",
    "a-node-is-drained",
    "only-surplus-is-deleted",
    "stripes-move-one-shard",
    "repair-needs-no-operator",
    "lost-shards-are-computed",
    "damage-is-repaired",
    "an-audit-finds-a-deleted-file",
    "lost-data-is-named",
    "repair-keeps-its-limits",
    "nodes-fail-in-turn",
    "nodes-and-coordinators-fail",
];

/// Demos of the suite `chaos`, in which several faults follow each other under load.
const CHAOS: [&str; 2] = ["nodes-fail-in-turn", "nodes-and-coordinators-fail"];

/// Parses all scripts.
pub fn all() -> Result<Vec<Script>, ScriptError> {
    SCRIPTS
        .iter()
        .map(|(file, text)| script::parse(file, text))
        .collect()
}

/// Returns the demos with this name: `all` of them, those of the suite `chaos`, or the one with
/// this name or alias. Returns none if the name is unknown.
pub fn find(name: &str) -> Result<Vec<Script>, ScriptError> {
    let is_chosen = |header: &script::Header| match name {
        "all" => true,
        "chaos" => CHAOS.contains(&header.name.as_str()),
        _ => header.is_called(name),
    };
    let mut scripts = all()?;
    scripts.retain(|script| is_chosen(&script.header));
    Ok(scripts)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The demos that start the separate roles because those are their subject, with the reasons.
    /// The only other demos that may start them are the counterparts of [`go_scripts`].
    const ABOUT_SEPARATE_ROLES: [(&str, &str); 1] = [(
        "a-node-is-drained",
        "it drains a data node, takes it out of the registry, and stops its process",
    )];

    /// Returns the names of the Go version's scripts, from the last column of the table of its
    /// seasons. Their counterparts start the same processes as they do, so that readers can compare
    /// the two versions.
    fn go_scripts() -> Vec<&'static str> {
        let page = include_str!("../../../../docs/differences-from-the-go-version.md");
        let (_, section) = page.split_once("## Seasons").unwrap();
        let lines = section.lines().take_while(|line| !line.starts_with("## "));
        lines
            .filter_map(|row| row.strip_suffix('|')?.rsplit('|').next())
            .flat_map(|cell| cell.split('`').skip(1).step_by(2))
            .collect()
    }

    #[test]
    fn demos_start_servers_unless_they_have_a_reason() {
        let go_scripts = go_scripts();
        for script in all().unwrap() {
            let header = &script.header;
            let is_from_go = go_scripts.iter().any(|name| header.is_called(name));
            let mut exceptions = ABOUT_SEPARATE_ROLES.iter();
            let is_about_roles = exceptions.any(|(name, _)| *name == header.name);
            assert!(
                !script.uses("cluster") || is_from_go || is_about_roles,
                "{} starts the separate roles: begin it with `server` or `servers`, or give its \
                reason in ABOUT_SEPARATE_ROLES",
                script.file
            );
        }
    }

    #[test]
    fn each_exception_names_a_demo() {
        for name in go_scripts() {
            assert_eq!(find(name).unwrap().len(), 1, "{name}");
        }
        for (name, reason) in ABOUT_SEPARATE_ROLES {
            let scripts = find(name).unwrap();
            let is_needed = scripts.iter().any(|script| script.uses("cluster"));
            assert!(is_needed, "{name} no longer needs its exception: {reason}");
        }
    }

    #[test]
    fn scripts_parse_and_match_their_file_names() {
        let scripts = all().unwrap_or_else(|error| panic!("{error}"));
        for script in &scripts {
            assert_eq!(script.file, format!("demos/{}.demo", script.header.name));
        }

        let called = |header: &script::Header| {
            let letters = header.letters().map(str::to_string);
            letters.chain([header.name.clone()]).collect::<Vec<_>>()
        };

        let mut names: Vec<_> = scripts
            .iter()
            .flat_map(|script| called(&script.header))
            .collect();
        let all = names.len();
        names.sort();
        names.dedup();
        assert!(
            names.len() == all && all >= 2 * scripts.len(),
            "names and aliases must be unique"
        );

        let found = |name| find(name).unwrap().len();
        assert_eq!(
            ["alpha", "nothing", "chaos", "all"].map(found),
            [1, 0, CHAOS.len(), scripts.len()]
        );
    }
}
