//! `kvfs sign`.

use anyhow::{Result, anyhow};
use bootstrap::durations;
use clap::Args;
use client::Native;
use serde_json::json;

use crate::objects::target::RemotePath;
use crate::session::Session;

/// Sign a URL: prints `path?query`, which permits METHOD on PATH without other credentials.
#[derive(Args)]
pub struct Sign {
    /// GET, PUT, HEAD or DELETE.
    #[arg(required_unless_present = "method_flag")]
    method: Option<String>,
    /// The encoded path of the URL, or BUCKET/KEY.
    #[arg(required_unless_present = "path_flag")]
    path: Option<String>,
    /// METHOD, as an option.
    #[arg(
        long = "method",
        value_name = "METHOD",
        conflicts_with = "method",
        requires = "path_flag"
    )]
    method_flag: Option<String>,
    /// PATH, as an option. METHOD is GET by default.
    #[arg(long = "path", value_name = "PATH", conflicts_with = "path")]
    path_flag: Option<String>,
    /// Text to print before the path, such as http://127.0.0.1:9000.
    #[arg(long, default_value = "")]
    base: String,
    /// Time for which the URL is valid.
    #[arg(long, default_value = "15m")]
    ttl: String,
}

impl Sign {
    /// Runs the command.
    pub fn run(self, session: &mut Session<'_>) -> Result<()> {
        let native = session.signer()?;
        let ttl = durations::parse(&self.ttl)
            .map_err(|error| anyhow!("--ttl {:?}: {error}", self.ttl))?;
        let method = self.method.or(self.method_flag);
        let method = method.map_or("GET".into(), |method| method.to_uppercase());
        let path = self.path.or(self.path_flag).unwrap_or_default();
        let path = if path.starts_with('/') {
            path
        } else {
            let target = RemotePath::object(&path)?;
            Native::object_path(&target.bucket, &target.key)
        };

        let signed = native.sign(&method, &path, ttl.as_secs() as i64);
        let url = format!("{}{signed}", self.base);
        session.show(&json!({ "url": url }), |out, _| writeln!(out, "{url}"))
    }
}
