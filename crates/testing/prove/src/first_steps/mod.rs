//! The first minutes of a user: settings, and habits from the Go version.

mod go_version;
pub(crate) mod sandbox;
mod settings;

use needs::Need;

use crate::report::run;
use crate::section::Section;

/// Returns the sections of this suite.
pub fn sections() -> Vec<Section> {
    vec![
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
    ]
}
