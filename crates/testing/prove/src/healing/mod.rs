//! Repair without an operator: `cargo xtask prove healing`.
//!
//! Nodes, disks, files and coordinators fail while objects are written. The store must repair
//! everything by itself, and never say that it is safe when it is not. `kvfs fsck`, which shares no
//! code with the repairs, compares all records with all files.

mod devices;
mod fleet;
mod flips;
mod lost_coordinator;
mod many_disks;
mod model;
mod planted;
mod rebuild;
mod scale;
mod status_matches_fsck;

use crate::report::run;
use crate::section::Section;

/// Returns the sections of this suite.
pub fn sections() -> Vec<Section> {
    vec![
        Section::long(
            "status_matches_fsck",
            "random faults, and a status that fsck confirms",
            |quick| run(status_matches_fsck::run(quick)),
        ),
        Section::test(
            "devices",
            "simulated devices that fail behind the page cache",
            devices::run,
        ),
        Section::long(
            "planted",
            "bugs in repairs, which the status or fsck must contradict",
            planted::run,
        ),
        Section::test(
            "model",
            "all states of the protocol on a small cluster",
            model::run,
        ),
        Section::test(
            "disks",
            "the rebuild of one of many simulated disks",
            many_disks::run,
        ),
        Section::long("rebuild", "the speed of repairs", |quick| {
            run(rebuild::run(quick))
        })
        .with_goals(),
        Section::long("scale", "audits and scans of many records", |quick| {
            run(scale::run(quick))
        })
        .with_goals(),
        Section::test("flips", "damaged files on a node", |quick| {
            run(flips::run(quick))
        }),
        Section::long(
            "lost_coordinator",
            "the only coordinator loses its disk, and the data nodes have a backup",
            |quick| run(lost_coordinator::run(quick)),
        ),
    ]
}
