//! `cargo xtask quick`: `cargo test` with incremental compilation.
//!
//! The profile of the tests compiles each crate as one unit, so an edit compiles its crate and all
//! above it again. Another profile would also compile all libraries a second time. A wrapper
//! changes only the crates of the workspace, and cargo keeps their output apart.

use std::path::Path;

use anyhow::Result;

use crate::steps;

/// Passes `words` to `cargo test`. Returns whether it succeeded.
pub fn run(root: &Path, words: &[&str]) -> Result<bool> {
    let status = steps::cargo(root, &[&["test"], words].concat())
        .env(
            "RUSTC_WORKSPACE_WRAPPER",
            root.join(".config/quick-rustc.sh"),
        )
        .env("QUICK_CACHE", steps::target(root)?.join("quick"))
        .status()?;
    Ok(status.success())
}
