//! Builds the documentation of the code, to find broken links in its comments.

use std::path::Path;

use anyhow::Result;

use crate::steps::{self, cargo};

/// Runs `cargo doc`, and fails on a warning. `.cargo/config.toml` includes the private items.
pub fn check(root: &Path) -> Result<()> {
    let mut doc = cargo(root, &["doc", "--no-deps", "--locked", "--keep-going"]);
    // Unlike `RUSTDOCFLAGS`, this adds to the configured flags.
    doc.arg("--config=build.rustdocflags=['-Dwarnings']");
    steps::run(doc)
}
