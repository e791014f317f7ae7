//! `cargo install --git` builds the last commit with the newest versions of its dependencies.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use harness::{Servers, scenario};
use tokio::process::Command;

use super::contents::{check, put};

#[test]
#[ignore = "soak test"]
fn cargo_install_builds_a_working_server_soak() {
    scenario::run(&[], from_git());
}

/// Installs as the manual says. The server must then store objects, and return them.
async fn from_git() -> Result<()> {
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let url = format!("file://{}", checkout.canonicalize()?.display());
    let root = tempfile::tempdir()?;

    // A user has neither `.cargo/config.toml` nor its flags.
    let status = Command::new("cargo")
        .args(["install", "--git", &url, "kvfs", "--root"])
        .arg(root.path())
        .current_dir(root.path())
        .env_remove("RUSTFLAGS")
        .env_remove("CARGO_TARGET_DIR")
        .kill_on_drop(true)
        .status()
        .await
        .context("running cargo")?;
    ensure!(status.success(), "`cargo install --git {url} kvfs` failed");

    let mut servers = Servers::new(1, 1)?;
    servers[0].binary = root.path().join("bin/kvfs");
    servers.start().await?;
    put(&servers[0], 0..3).await?;
    check(&servers[0], 0..3).await
}
