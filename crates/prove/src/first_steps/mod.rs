//! The first minutes of a user: documentation, demos, settings, and habits from the Go version.

mod demos;
mod docs;
mod go_version;
pub(crate) mod sandbox;
mod settings;

use needs::Need;

use crate::report::run;
use crate::section::Section;

/// Returns the sections of this suite.
pub fn sections() -> Vec<Section> {
    vec![
        Section::long("demos", "five demos, as they are and sabotaged", |_| {
            run(demos::run())
        })
        .with_goals(),
        Section::test(
            "settings",
            "wrong settings, each with its exact message",
            |_| run(settings::run()),
        ),
        Section::test(
            "go-version",
            "the commands of the Go version's users, unchanged",
            |_| run(go_version::run()),
        )
        .needs(&[
            Need::Namespaces,
            Need::Program("curl"),
            Need::Program("openssl"),
        ]),
        Section::test("docs", "every command of the documentation", |_| {
            run(docs::run())
        })
        .needs(&[
            Need::Namespaces,
            Need::Program("curl"),
            Need::Program("openssl"),
            Need::Program("aws"),
        ]),
    ]
}
