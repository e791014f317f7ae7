//! `kvfs share`: a presigned URL of S3.

use anyhow::{Context, Result};
use bootstrap::browsers::link_type;
use bootstrap::{SystemClock, durations};
use clap::Args;
use client::NativeError;
use client::s3::S3Path;
use domain::sigv4::Unsigned;
use domain::timestamp::{parse_rfc3339_ms, rfc3339};
use http::{HeaderMap, HeaderValue, Method, header};
use platform::Clock;
use s3_wire::query::encode;
use serde_json::json;
use transfer::files::Listed;

use super::api::explain;
use super::target::RemotePath;
use crate::errors::NotFound;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// The longest validity that Signature Version 4 allows.
const MAX_SECONDS: u64 = 7 * 86_400;

/// Print a link that lets anybody download or upload one object.
#[derive(Args)]
#[command(after_help = "\
The link is a presigned URL. It has the permissions of your access key, and stops working when \
that key does.
Examples:
  kvfs share photos/cat.jpg --for 7d
  curl -T report.pdf \"$(kvfs share inbox/report.pdf --upload)\"")]
pub struct Share {
    /// BUCKET/KEY.
    object: String,
    /// Keep the link valid for this long, at most 7d.
    #[arg(long = "for", default_value = "1d", value_name = "DURATION", value_parser = seconds)]
    seconds: u32,
    /// Allow a PUT that creates or replaces the object, and no download.
    #[arg(long)]
    upload: bool,
}

impl Share {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let target = RemotePath::object(&self.object)?;
        let key_end_ms = key_end_ms(session).await?;
        self.check(session, &target).await?;

        let base = session.public_url().await?;
        let endpoint = client::Endpoint::parse(&base);
        let endpoint = endpoint.with_context(|| format!("invalid public URL {base}"))?;
        let method = if self.upload { "PUT" } else { "GET" };
        let whole = encode(&target.key);
        let path = format!("/{}/{}", target.bucket, whole.replace("%2F", "/"));
        let token = session.session_token()?;
        let token = token.map(|token| format!("X-Amz-Security-Token={}", encode(token.as_bytes())));
        let content_type = if self.upload {
            None
        } else {
            type_parameter(session, &target).await
        };
        let parameters: Vec<String> = token.iter().cloned().chain(content_type).collect();
        let request = Unsigned {
            method,
            // Sign the host without a default port (80 or 443), because clients omit that from the
            // `Host` header.
            host: &endpoint.authority(),
            path: &path,
            query: &parameters,
            headers: &[],
            payload: None,
        };
        let now_ms = SystemClock::new().wall_ms();
        let query = session
            .access_key()?
            .presign(&request, now_ms, self.seconds);
        if path.split('/').any(|segment| matches!(segment, "." | "..")) {
            eprintln!("warning: browsers remove . and .. from a link; use `curl --path-as-is`");
        }

        let scheme = if endpoint.is_tls { "https" } else { "http" };
        let url = format!("{scheme}://{}{path}?{query}", request.host);
        let asked_end_ms = (now_ms / 1000 + u64::from(self.seconds)) * 1000;
        let early_end_ms = key_end_ms.filter(|end_ms| *end_ms < asked_end_ms);
        let expires_at = rfc3339(early_end_ms.unwrap_or(asked_end_ms));
        if early_end_ms.is_some() {
            eprintln!("warning: the link ends at {expires_at}, when your access key expires");
        } else if token.is_some() {
            eprintln!("warning: the link ends early if your temporary credentials expire first");
        }
        let json = json!({ "url": url, "method": method, "expires_at": expires_at });
        session.show(&json, |out, _| writeln!(out, "{url}"))
    }

    /// Fails if it is already clear that the link would not work.
    async fn check(&self, session: &Session<'_>, target: &RemotePath) -> Result<()> {
        let store = crate::objects::api::s3(session)?;
        if !self.upload {
            return store
                .head(&target.bucket, &target.listed())
                .await
                .map(drop)
                .map_err(explain);
        }
        match store.head(&target.bucket, &Listed::default()).await {
            Err(error) if error.status().is_some_and(|status| status == 404) => {
                Err(NotFound(format!("bucket {} not found", target.bucket)).into())
            }
            // Ignore other errors, because a caller may upload without having the permission to see
            // the bucket.
            _ => Ok(()),
        }
    }
}

/// Returns the parameter with which a browser shows the object correctly, if it needs one. An
/// object that is empty or cannot be read needs none, and the link itself reports any error.
async fn type_parameter(session: &Session<'_>, target: &RemotePath) -> Option<String> {
    let path = S3Path {
        bucket: &target.bucket,
        key: &target.key,
        query: &[],
    };
    let range = HeaderValue::from_static(link_type::SAMPLE_RANGE);
    let headers = HeaderMap::from_iter([(header::RANGE, range)]);
    let store = session.s3().ok()?;
    let response = store.send_request(Method::GET, path, headers, "").await;
    let (headers, sample) = response.ok()?;
    let needed = link_type::needed(&headers, &sample)?;
    Some(format!(
        "{}={}",
        link_type::PARAMETER,
        encode(needed.as_bytes())
    ))
}

/// Returns when the access key expires. Returns `None` if the key does not expire, or if the store
/// does not report the time.
async fn key_end_ms(session: &Session<'_>) -> Result<Option<u64>> {
    match session.s3()?.iam("GetCallerIdentity", &[]).await {
        Ok(caller) => Ok(parse_rfc3339_ms(caller.get("KvfsExpires")).map(i64::cast_unsigned)),
        Err(error) if is_unusable_key(&error) => Err(error.into()),
        // Only warn, so that a link for an upload can be signed while the store is down.
        Err(error) => {
            eprintln!(
                "warning: cannot tell whether your access key expires before the link: {}",
                OneLine(error)
            );
            Ok(None)
        }
    }
}

fn is_unusable_key(error: &NativeError) -> bool {
    // S3 and STS have different codes for an unknown key.
    let code = error.code().map(ToString::to_string);
    matches!(
        code.as_deref(),
        Some("InvalidAccessKeyId" | "InvalidClientTokenId")
    )
}

fn seconds(text: &str) -> Result<u32, String> {
    match durations::parse(text)?.as_secs() {
        seconds @ 1..=MAX_SECONDS => Ok(seconds as u32),
        _ => Err("expected 1s to 7d".into()),
    }
}
