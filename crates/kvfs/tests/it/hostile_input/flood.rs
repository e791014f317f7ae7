//! Clients without a secret try to use up the memory of the S3 API. They get clear refusals, and
//! other clients are served.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use bootstrap::SystemClock;
use bootstrap::server::max_connections;
use client::Native;
use domain::timestamp::rfc3339;
use futures_util::future::try_join_all;
use harness::content::Content;
use harness::report::{at_most, number};
use harness::{Servers, scenario};
use platform::Clock;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::wire::{RawResponse, request, respond_to};

/// Maximum memory that a flood may take, above that of the idle store.
const MOST_MIB: u64 = 256;

/// Connections in each flood.
const CONNECTIONS: usize = 1000;

#[test]
#[ignore = "soak test"]
fn anonymous_clients_cannot_exhaust_memory_soak() {
    scenario::run(&[], run());
}

/// Sends each kind of request on all connections at once.
async fn run() -> Result<()> {
    bootstrap::system::raise_file_limit();
    let mut servers = Servers::started(1, 6).await?;
    let server = &servers[0];
    let user = server.streaming_s3();
    user.create_bucket("docs").await?;
    put_and_get(&user).await?;

    let idle_kib = server.running()?.memory_kib("VmRSS")?;
    // The store accepts fewer connections if this system allows few open files.
    let count = CONNECTIONS.min(max_connections(8) * 9 / 10);
    for (what, bytes) in requests(harness::ROOT_USER) {
        let address = &server.address;
        let (first, last) = bytes.split_at(bytes.len() - 1);
        let held = try_join_all((0..count).map(|_| begin(address, first))).await?;
        put_and_get(&user).await.context(what)?;

        let mut refusals = BTreeMap::<String, usize>::new();
        for mut stream in held {
            // The store may have refused the request already.
            stream.write_all(last).await.ok();
            *refusals
                .entry(code(&respond_to(&mut stream).await))
                .or_default() += 1;
        }
        number(what, format!("{refusals:?}"));
        let is_clear = |code: &String| code.starts_with('4') || code == "503 SlowDown";
        ensure!(refusals.keys().all(is_clear), "{what}: {refusals:?}");
    }

    let most_kib = server
        .running()?
        .memory_kib("VmHWM")?
        .saturating_sub(idle_kib);
    at_most("memory above idle", most_kib >> 10, MOST_MIB, "MiB")?;
    servers.stop().await
}

/// Returns the requests, with their descriptions. The id of a key is in every presigned URL.
fn requests(id: &str) -> [(&'static str, Vec<u8>); 5] {
    let time = rfc3339(SystemClock::new().wall_ms()).replace(['-', ':'], "");
    let (day, time) = (&time[..8], format!("{}Z", &time[..15]));
    let repeating = |bytes: usize| {
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={id}/{day}/us-east-1/s3/aws4_request, \
             SignedHeaders={}host;x-amz-content-sha256;x-amz-date, Signature={}",
            "a;".repeat(bytes / 4),
            "0".repeat(64)
        );
        let headers = [
            ("a", &*"x".repeat(bytes / 2)),
            ("x-amz-date", &time),
            ("x-amz-content-sha256", "UNSIGNED-PAYLOAD"),
            ("authorization", &authorization),
        ];
        request("GET /", &headers, b"")
    };
    let sending = |line: &str, media: &str, begin: &str, bytes: usize| {
        let body = format!("{begin}{}", "x".repeat(bytes));
        let length = body.len().to_string();
        let headers = [("content-type", media), ("content-length", &length)];
        request(line, &headers, body.as_bytes())
    };

    let field = "--b\r\nContent-Disposition: form-data; name=\"policy\"\r\n\r\n";
    let form = "multipart/form-data; boundary=b";
    [
        ("a repeated header name, 100 KB", repeating(100_000)),
        ("a repeated header name, 15 KB", repeating(15_000)),
        (
            "tags",
            sending("PUT /none/k?tagging", "text/xml", "", 500_000),
        ),
        (
            "keys",
            sending("POST /docs?delete", "text/xml", "", 500_000),
        ),
        ("a form", sending("POST /docs", form, field, 500_000)),
    ]
}

/// Opens a connection and sends as many of the bytes as the store takes.
async fn begin(address: &str, bytes: &[u8]) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(bytes).await.ok();
    Ok(stream)
}

/// Returns the status of a response, and its S3 code if it has one.
fn code(response: &RawResponse) -> String {
    let code = response
        .text
        .split(['<', '>'])
        .skip_while(|part| *part != "Code")
        .nth(1);
    format!("{} {}", response.status, code.unwrap_or_default())
}

async fn put_and_get(user: &Native) -> Result<()> {
    let content = Content {
        seed: 1,
        size: 1 << 20,
    };
    content.put(user, "docs", "k").await?;
    content.check(user, "docs", "k").await
}
