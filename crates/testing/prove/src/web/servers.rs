//! The console of `kvfs server`: its servers, and the settings of a bucket. The checks run in the
//! page, and are in `servers.js`.

use std::path::Path;

use anyhow::{Context, Result};
use bootstrap::process::Process;
use harness::{CLUSTER_SECRET, free_port};

use super::browser::Browser;
use super::console::sign_in;
use crate::report::number;

const CHECKS: &str = include_str!("servers.js");

/// Starts one server, lets a second one join, changes a bucket, and kills the second server.
pub async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    let first = format!("127.0.0.1:{}", free_port()?);
    let second = format!("127.0.0.1:{}", free_port()?);
    let _alpha = start(home.path(), "alpha", &["--cluster-addr", &first]).await?;
    let browser = Browser::start().await?;
    sign_in(&browser, &home.path().join("alpha")).await?;
    check(&browser, "oneServer").await?;

    let arguments = ["--cluster-addr", &second, "--join", &first];
    let mut beta = start(home.path(), "beta", &arguments).await?;
    for name in [
        "twoServers",
        "versioning",
        "lifecycle",
        "foreignRules",
        "concurrentRules",
        "redundancy",
        "deletedRecently",
    ] {
        check(&browser, name).await?;
    }

    beta.kill().await?;
    check(&browser, "deadServer").await
}

/// Starts a server with two disks in the directory `name`.
async fn start(home: &Path, name: &str, more: &[&str]) -> Result<Process> {
    let dir = home.join(name);
    for disk in ["d1", "d2"] {
        std::fs::create_dir_all(dir.join(disk))?;
    }
    let mut arguments = vec!["server", "d1", "d2", "--addr", "127.0.0.1:0"];
    arguments.extend_from_slice(more);
    let variables = [
        ("KVFS_NAME", name),
        ("KVFS_CLUSTER_SECRET", CLUSTER_SECRET),
        ("KVFS_ALLOW_SHARED_DISK", "true"),
    ];
    harness::start(&dir, name, &arguments, &variables).await
}

/// Runs one function of `servers.js` in the page.
async fn check(browser: &Browser, name: &str) -> Result<()> {
    let script = format!("(() => {{ {CHECKS}\n return globalThis.checks.{name}() }})()");
    browser.value(&script).await.context(name.to_string())?;
    number(name, "works");
    Ok(())
}
