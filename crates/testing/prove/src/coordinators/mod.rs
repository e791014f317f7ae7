//! Groups of coordinators: failures, partitions, replacements and backups.

mod backups;
mod commits;
mod failover;
mod linear;
mod lost;
mod partitions;
pub mod proxy;
pub(crate) mod race;
mod registers;
mod restarts;
mod unauthenticated;

use anyhow::Result;
use needs::Need;

use crate::namespace::run_inside;
use crate::report::run;
use crate::section::Section;

/// Returns the sections of this suite.
pub fn sections() -> Vec<Section> {
    vec![
        Section::long(
            "commits",
            "what a commit costs, alone and with others",
            |quick| run(commits::run(quick)),
        )
        .with_goals()
        .needs(&[Need::Tracing]),
        Section::test(
            "failover",
            "the leader is killed, and no client notices",
            |quick| run(failover::run(quick)),
        )
        .with_goals(),
        Section::test(
            "partitions",
            "servers are cut off and paused: linearizable",
            |quick| run_inside("partitions", quick),
        )
        .needs(&[Need::Namespaces]),
        Section::long(
            "links",
            "links are slow, or lose one direction: linearizable",
            |quick| run_inside("links", quick),
        )
        .needs(&[Need::Namespaces]),
        Section::long("clocks", "clocks jump: linearizable", |quick| {
            run_inside("clocks", quick)
        })
        .needs(&[
            Need::Namespaces,
            Need::File(partitions::FAKETIME, "faketime"),
        ]),
        Section::long("race", "fifty writers at once, and one winner", |quick| {
            run(race::run(quick))
        }),
        Section::test(
            "unauthenticated",
            "every path of every listener, without the right credentials",
            |quick| run(unauthenticated::run(quick)),
        ),
        Section::long("lost", "coordinators that lose their disks", |quick| {
            run(lost::run(quick))
        }),
        Section::test(
            "restarts",
            "everything restarted, and nodes that are not themselves",
            |quick| run(restarts::run(quick)),
        ),
        Section::test("backups", "under load, damaged, and restored", |quick| {
            run(backups::run(quick))
        }),
    ]
}

/// Runs the part that needs its own network namespace.
pub fn inside(name: &str, quick: bool) -> Result<()> {
    run(partitions::inside(name, quick))
}
