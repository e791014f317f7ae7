//! Static websites, with real clients.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use client::HttpRequest;
use harness::{Machine, Servers, free_port, scenario};
use http::Method;
use needs::Need;
use tokio::process::Command;

use super::contents::{lose_data_dirs, recover};

#[test]
fn site_is_published_and_rolled_back() {
    let needs = [Need::Program("aws"), Need::Program("chromium")];
    scenario::run(&needs, deploy());
}

/// Publishes the directory `KVFS_BOOK`, such as `target/book`, or else a page with a script.
async fn deploy() -> Result<()> {
    let mut servers = Servers::new(3, 1)?;
    for machine in servers.iter_mut() {
        machine.set("KVFS_WEBSITE_ADDR", &format!("127.0.0.1:{}", free_port()?));
    }
    servers.set("KVFS_WEBSITE_DOMAIN", "localhost");
    servers.set("KVFS_DEFAULT_HISTORY", "1d");
    servers.start().await?;
    let first = &servers[0];
    for (path, text) in [
        ("good/index.html", "<body><script src=toc.js></script>"),
        ("good/toc.js", "document.body.className = 'chapter-item'"),
        ("bad/index.html", "<body>broken"),
    ] {
        std::fs::create_dir_all(first.dir.join(path).with_file_name(""))?;
        std::fs::write(first.dir.join(path), text)?;
    }
    let site = std::env::var("KVFS_BOOK").unwrap_or("good".into());
    // Only a script that was loaded adds this to the page, also in the book.
    let is_whole = |page: &str| page.contains("chapter-item");

    aws(first, &["mb", "s3://book"]).await?;
    aws(first, &["sync", &site, "s3://book"]).await?;
    aws(
        first,
        &["website", "s3://book", "--index-document", "index.html"],
    )
    .await?;
    ensure!(fetch(first, "").await?.contains("403 Forbidden"));
    first
        .kvfs(&["bucket", "access", "book", "--read", "public"])
        .await?;
    let page = visit(first).await?;
    ensure!(is_whole(&page), "{page}");
    let index = std::fs::read_to_string(first.dir.join(&site).join("index.html"))?;
    for machine in &servers[1..] {
        let page = fetch(machine, "").await?;
        ensure!(page == index, "{page}");
    }
    ensure!(fetch(first, "ui/").await?.contains("404 Not Found"));

    first.kvfs(&["snapshot", "create", "book", "good"]).await?;
    aws(first, &["sync", "--delete", "bad", "s3://book"]).await?;
    ensure!(fetch(&servers[1], "").await?.contains("broken"));
    first
        .kvfs(&["restore", "book", "--snapshot", "good"])
        .await?;

    servers.stop().await?;
    lose_data_dirs(&mut servers).await?;
    recover(&servers[0], &[]).await?;
    servers.start().await?;
    ensure!(is_whole(&visit(&servers[2]).await?));
    Ok(())
}

/// Runs `aws s3` with the root key.
pub async fn aws(machine: &Machine, words: &[&str]) -> Result<()> {
    let access: BTreeMap<String, String> =
        serde_json::from_value(machine.kvfs(&["keys", "env"]).await?)?;
    let mut command = Command::new("aws");
    command
        .args(["--endpoint-url", &access["AWS_ENDPOINT_URL"], "s3"])
        .args(words);
    command
        .envs(access)
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env_remove("AWS_SESSION_TOKEN");
    let output = command.current_dir(&machine.dir).output().await?;
    ensure!(output.status.success(), "aws {words:?}: {output:?}");
    Ok(())
}

/// Returns a page without a browser, whose start costs more than a second.
async fn fetch(machine: &Machine, path: &str) -> Result<String> {
    let address = &machine.variables["KVFS_WEBSITE_ADDR"];
    let host = address.replace("127.0.0.1", "book.localhost");
    let request = HttpRequest::new(Method::GET, format!("/{path}")).header("host", host);
    let reply = crate::one_key::http().send(address, &request).await?;
    Ok(String::from_utf8_lossy(&reply.body).into())
}

/// Returns the start page in Chromium, after its scripts have run.
async fn visit(machine: &Machine) -> Result<String> {
    let host = machine.variables["KVFS_WEBSITE_ADDR"].replace("127.0.0.1", "book.localhost");
    let profile = tempfile::tempdir()?;
    let output = Command::new("chromium")
        .args([
            "--headless",
            "--no-sandbox",
            "--no-proxy-server",
            "--dump-dom",
        ])
        .arg("--disable-background-networking")
        .arg("--host-resolver-rules=MAP book.localhost 127.0.0.1, MAP * ~NOTFOUND")
        .arg(format!("--user-data-dir={}", profile.path().display()))
        .arg(format!("http://{host}/"))
        .kill_on_drop(true)
        .output()
        .await?;
    ensure!(output.status.success(), "chromium: {output:?}");
    Ok(String::from_utf8_lossy(&output.stdout).into())
}
