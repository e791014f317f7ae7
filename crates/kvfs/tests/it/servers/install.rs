//! `cargo install --git` builds the last commit with the newest versions of its dependencies,
//! and the binary needs no more than the first processors with x86-64 had.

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

#[test]
#[ignore = "soak test"]
#[cfg(target_arch = "x86_64")]
fn server_works_on_a_kvm64_processor_soak() {
    use std::os::unix::fs::PermissionsExt;

    scenario::run(&[needs::Need::Program("qemu-x86_64")], async {
        let mut servers = Servers::new(1, 6)?;
        let script = servers.home.path().join("kvfs");
        let real = std::mem::replace(&mut servers[0].binary, script.clone());
        let text = format!("#!/bin/sh\nexec qemu-x86_64 -cpu kvm64 {real:?} \"$@\"\n");
        std::fs::write(&script, text)?;
        std::fs::set_permissions(&script, PermissionsExt::from_mode(0o755))?;
        servers.start().await?;

        // Hashes, ciphers and the erasure code all choose their instructions at run time.
        put(&servers[0], 0..3).await?;
        super::contents::put_encrypted(&servers[0], 3..6).await?;
        check(&servers[0], 0..6).await?;
        let s3 = servers[0].streaming_s3();
        let striped = harness::content::Content {
            seed: 1,
            size: 5 << 20,
        };
        striped.put(&s3, super::contents::BUCKET, "striped").await?;
        striped.check(&s3, super::contents::BUCKET, "striped").await
    });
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
