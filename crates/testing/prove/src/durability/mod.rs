//! Durability of real files: crashes, syncs, full disks and faults.

mod crash_loop;
mod faults;
mod fsync_trace;
mod full_disk;
mod real_input;
mod simulated;
mod start;

use needs::Need;

use crate::report::run;
use crate::section::Section;

/// Returns the sections of this suite.
pub fn sections() -> Vec<Section> {
    vec![
        Section::test("start", "serves, and the next two commands work", |_| {
            run(start::run())
        })
        .with_goals(),
        Section::long(
            "input",
            "real files come back, in bounded memory",
            |quick| run(real_input::run(quick)),
        ),
        Section::test("crash", "kill -9 of servers under S3 writers", |quick| {
            run(crash_loop::run(quick))
        }),
        Section::test(
            "faults",
            "nodes killed, stopped and damaged under load",
            |quick| run(faults::run(quick)),
        )
        .with_goals(),
        Section::test("fsync", "no 201 before the disks have it", |quick| {
            run(fsync_trace::run(quick))
        })
        .needs(&[Need::Tracing]),
        Section::long(
            "model",
            "random operations and crashes against the model",
            simulated::run,
        ),
        Section::long(
            "servers",
            "simulated servers with S3 clients, under random faults",
            simulated::servers,
        ),
        Section::long(
            "operator",
            "a simulated operator changes servers and disks, and follows the advice",
            simulated::operator,
        ),
        Section::test("full", "a full disk, deletes, and on", |quick| {
            run(full_disk::run(quick))
        })
        .needs(&[Need::Mounts]),
    ]
}
