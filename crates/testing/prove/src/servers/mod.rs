//! An operator's steps with `kvfs server` and its defaults: `cargo xtask prove servers`.
//!
//! No ordinary step may lose the store. The disks and the secret bring it back, a wrong start
//! changes nothing, and a roll stops before it destroys data.

mod contents;
mod filters;
pub mod gray;
mod install;
mod mixed_versions;
pub mod predictions;
mod recoveries;
mod reporting;
mod rolls;
mod starts;
mod table;
mod upgrade;
mod vault;
mod websites;

use std::path::PathBuf;

use needs::Need;

use self::table::{ONE, Procedure, SIX, THREE};
use crate::namespace::run_inside;
use crate::report::run;
use crate::section::Section;

const OLD_BINARY: &[Need] = &[Need::Variable(
    "KVFS_OLD_BIN",
    "a kvfs of the release 9fb3279",
)];

/// Returns the sections of this suite.
pub fn sections() -> Vec<Section> {
    of_procedures().into_iter().chain(of_features()).collect()
}

fn of_procedures() -> Vec<Section> {
    vec![
        Section::long(
            "table",
            "all data directories are lost after each procedure of the manual",
            |_| run(table::all()),
        ),
        Section::test(
            "lost_directory",
            "one server with a generated secret loses its working directory",
            |_| run(table::cell(ONE, Procedure::None)),
        ),
        Section::test(
            "new_secret",
            "three servers lose their data directories after a change of the secret",
            |_| run(table::cell(THREE, Procedure::ChangeSecret)),
        ),
        Section::long(
            "six_servers",
            "six servers lose their data directories after a new master key",
            |_| run(table::cell(SIX, Procedure::MasterKey)),
        ),
        Section::test(
            "moved_disks",
            "the disks of a stopped server go into a new machine",
            |_| run(recoveries::moved_disks()),
        ),
        Section::long(
            "lost_majority",
            "two of three servers are exchanged for empty ones",
            |_| run(recoveries::lost_majority()),
        ),
        Section::long(
            "lost_first",
            "the only voter of two servers is lost, and returns later",
            |_| run(recoveries::lost_first()),
        ),
        Section::long(
            "old_file",
            "a backup file from before new servers is restored",
            |_| run(recoveries::old_file()),
        ),
        Section::test(
            "old_directory",
            "a data directory with the old secret is put back",
            |_| run(recoveries::old_directory()),
        ),
        Section::test(
            "grown_from_up",
            "a store with nodes in its data directory loses that",
            |_| run(recoveries::grown_from_up()),
        ),
        Section::test(
            "rehearsal",
            "a backup on the disks cannot be restored",
            |_| run(recoveries::rehearsal()),
        ),
        Section::test(
            "wrong_starts",
            "starts with a wrong secret, name, disk or cluster change no file",
            |_| run(starts::wrong_starts()),
        ),
        Section::long(
            "second_store",
            "an empty machine creates a store in the place of a server",
            |_| run(starts::second_store()),
        ),
        Section::long(
            "one_name",
            "a second machine, and a clone, have the name of a server",
            |_| run(starts::one_name()),
        ),
        Section::test(
            "passwords",
            "a chosen secret, and an outdated root password",
            |_| run(starts::passwords()),
        ),
        Section::test(
            "exchange",
            "three machines are exchanged one by one",
            |_| run(rolls::exchange()),
        ),
        Section::test(
            "predictions",
            "each server stops in turn, and clients see what the check has said",
            |quick| run_inside("predictions", quick),
        )
        .needs(&[Need::Namespaces]),
        Section::long(
            "cold_starts",
            "one, two and five servers become ready, also with single copies",
            |_| run(rolls::cold_starts()),
        ),
        Section::test(
            "reads_only",
            "the server with the last disk stays in service",
            |_| run(rolls::reads_only()),
        ),
        Section::test(
            "logs_and_metrics",
            "each server logs and measures its part of a put",
            |_| run(reporting::logs_and_metrics()),
        ),
        Section::test(
            "poisoned_disk",
            "a server whose disk has failed a sync ends with 74",
            |_| run(reporting::poisoned_disk()),
        ),
        Section::long(
            "upgrade",
            "three servers are upgraded under load, get a new secret, and are recovered",
            |_| run(upgrade::rolling(&old_binary())),
        )
        .needs(OLD_BINARY),
        Section::long(
            "old_peers",
            "new servers become ready among those of an earlier release",
            |_| run(upgrade::old_peers(&old_binary())),
        )
        .needs(OLD_BINARY),
        Section::long(
            "old_secret",
            "an upgraded server loses the secret that an earlier release has generated",
            |_| run(upgrade::generated_secret(&old_binary())),
        )
        .needs(OLD_BINARY),
    ]
}

fn of_features() -> Vec<Section> {
    vec![
        Section::long(
            "drill",
            "a recovered copy of a disk gets a network, and the real store fails no request",
            |quick| run_inside("drill", quick),
        )
        .needs(&[Need::Namespaces]),
        Section::test(
            "hanging_at_start",
            "a server starts without a disk that hangs, and uses it later",
            |quick| run_inside("hanging_at_start", quick),
        )
        .needs(&[Need::Namespaces, Need::Fuse]),
        Section::long(
            "install",
            "`cargo install --git` with fresh dependencies gives a server that works",
            |_| run(install::from_git()),
        ),
        Section::long(
            "mixed_versions",
            "old and new servers hand over and send snapshots to each other, under load",
            |_| run(mixed_versions::roll()),
        )
        .needs(&[Need::Variable(
            mixed_versions::BINARY,
            "a kvfs of the release 1db3519",
        )]),
        Section::test(
            "filters",
            "`kvfs sync` and `aws s3 sync` choose the same files",
            |quick| run(filters::like_aws(quick)),
        )
        .needs(&[Need::Program("aws")]),
        Section::test(
            "website",
            "aws publishes a site, Chromium reads it, and a restore takes a deploy back",
            |_| run(websites::deploy()),
        )
        .needs(&[Need::Program("aws"), Need::Program("chromium")]),
        Section::long(
            "old_website",
            "no older server drops the setting of a website",
            |_| run(websites::upgrade(&old_binary())),
        )
        .needs(OLD_BINARY),
        Section::long(
            "vault",
            "Vault is sealed, refuses the token, rotates its key, and is gone",
            |_| run(vault::failures()),
        )
        .needs(&[Need::Conda("vault")]),
    ]
}

fn old_binary() -> PathBuf {
    std::env::var_os("KVFS_OLD_BIN").unwrap_or_default().into()
}
