//! Hostile and broken clients: wrong requests, damaged records, and slow or silent connections.

mod crowd;
mod flood;
pub(crate) mod fuzz;
mod hostile;
mod idle;
mod internal_requests;
mod not_http;
mod requests;
pub mod wire;

use anyhow::Result;

use crate::report::run;
use crate::section::Section;

/// Returns the sections of this suite.
pub fn sections() -> Vec<Section> {
    vec![
        Section::test(
            "hostile",
            "wrong requests, each with its exact answer",
            |quick| run(hostile::run(quick)),
        ),
        Section::long(
            "flood",
            "a thousand S3 clients without a secret, in bounded memory",
            |_| run(flood::run()),
        ),
        Section::long("fuzz", "every parser, with a million inputs", |_| {
            fuzz::run()
        }),
        Section::long("idle", "ten thousand idle connections", |_| {
            run(crowd::run())
        }),
    ]
}

/// Holds idle connections in a separate program, which has its own limit of open files.
pub async fn helper(arguments: &[String]) -> Result<()> {
    idle::hold(arguments).await
}
