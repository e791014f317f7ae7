//! A website from `kvfs apply`, through `kvfs import`, to its listener.

use anyhow::Result;
use client::HttpRequest;
use client::s3::S3Path;
use harness::{ROOT_PASSWORD, ROOT_USER, Servers, free_port};
use http::{HeaderMap, Method};

use crate::one_key::{Laptop, http};

#[tokio::test]
async fn an_import_brings_the_website_and_its_redirects() -> Result<()> {
    let source = Servers::started(1, 1).await?;
    let root = Laptop::root(&source[0]);
    root.write(
        "store.toml",
        "[buckets.\"a.example\"]\nwebsite = { index = \"start\" }",
    );
    root.says("apply store.toml", 0, "set the website");
    root.says("apply store.toml", 0, "nothing to change");
    root.says("bucket website a.example", 0, "it is not public");
    root.says("bucket access a.example --read public", 0, "");
    let mut headers = HeaderMap::new();
    headers.insert("x-amz-website-redirect-location", "/new".parse()?);
    let path = S3Path {
        bucket: "a.example",
        key: b"draft",
        query: &[],
    };
    source[0]
        .s3()
        .send_request(Method::PUT, path, headers, "")
        .await?;
    root.says("mv s3://a.example/draft s3://a.example/start", 0, "");

    let mut target = Servers::new(1, 1)?;
    let address = format!("127.0.0.1:{}", free_port()?);
    target[0].set("KVFS_WEBSITE_ADDR", &address).start().await?;
    let imported = std::process::Command::new(&target[0].binary)
        .args([
            "import",
            "--from",
            &format!("http://{}", source[0].address),
            "s3://a.example",
        ])
        .current_dir(&target[0].dir)
        .env_clear()
        .envs([
            ("AWS_ACCESS_KEY_ID", ROOT_USER),
            ("AWS_SECRET_ACCESS_KEY", ROOT_PASSWORD),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ])
        .output()?;
    assert!(imported.status.success(), "{imported:?}");

    for (path, status) in [
        ("/", 301),
        ("/metrics", 404),
        ("/healthz", 404),
        ("/ui/", 404),
    ] {
        let request = HttpRequest::new(Method::GET, path).header("host", "A.example");
        assert_eq!(
            http().send(&address, &request).await?.status,
            status,
            "{path}"
        );
    }
    Ok(())
}
