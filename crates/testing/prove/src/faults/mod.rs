//! Operational faults that once lost data or stopped the store: `cargo xtask prove faults`.
//!
//! Each section is an ordinary event, such as a restored disk image, a swapped address or a slow
//! client. It checks that acknowledged objects survive and that the rest of the store still works.

mod adopted_directory;
mod bad_entry;
mod bytes_read;
mod dead_disk;
pub(crate) mod full_file_system;
mod hanging_node;
mod hung_leader;
mod open_files;
mod redundancy;
mod restored_metadata;
mod rolled_back_coordinator;
mod slow_names;
mod swapped_addresses;

use needs::Need;

use crate::report::run;
use crate::section::Section;

/// Returns the sections of this suite.
pub fn sections() -> Vec<Section> {
    vec![
        Section::test(
            "restored_metadata",
            "a coordinator on an old copy of its directory",
            |quick| run(restored_metadata::run(quick)),
        ),
        Section::test(
            "adopted_directory",
            "a node with chunk files and no stamp",
            |quick| run(adopted_directory::run(quick)),
        ),
        Section::test("redundancy", "the status while a node is down", |quick| {
            run(redundancy::run(quick))
        }),
        Section::test(
            "open_files",
            "1,500 idle connections with 1,024 open files",
            open_files::prove,
        ),
        Section::test(
            "swapped_addresses",
            "addresses that change, and nodes that share a host",
            |quick| run(swapped_addresses::run(quick)),
        )
        .with_goals(),
        Section::test(
            "hung_leader",
            "the disk of the leading coordinator hangs",
            hung_leader::prove,
        )
        .with_goals()
        .needs(&[Need::Mounts]),
        Section::test(
            "full_file_system",
            "a node starts without free inodes or bytes",
            full_file_system::prove,
        )
        .needs(&[Need::Mounts]),
        Section::test(
            "rolled_back_coordinator",
            "a coordinator from an old image",
            rolled_back_coordinator::prove,
        ),
        Section::test("hanging_node", "data nodes whose disks hang", |quick| {
            run(hanging_node::run(quick))
        })
        .with_goals()
        .needs(&[Need::Mounts]),
        Section::test(
            "bad_entry",
            "log entries that stopped all coordinators",
            bad_entry::prove,
        ),
        Section::test(
            "bytes_read",
            "what nodes read for large downloads",
            |quick| run(bytes_read::run(quick)),
        )
        .with_goals(),
        Section::test("dead_disk", "file systems fail below nodes", |quick| {
            run(dead_disk::run(quick))
        })
        .with_goals()
        .needs(&[Need::Mounts, Need::Program("python3")]),
        Section::test(
            "slow_names",
            "the name of a dead coordinator times out",
            |quick| crate::namespace::run_inside("slow_names", quick),
        )
        .needs(&[Need::Namespaces]),
    ]
}

/// Runs the section `slow_names`, inside of its namespaces.
pub fn inside(quick: bool) -> anyhow::Result<()> {
    run(slow_names::inside(quick))
}
