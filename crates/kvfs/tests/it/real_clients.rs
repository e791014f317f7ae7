//! Connections, proxies, paths and files as real clients and operators have them.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use harness::RoleCluster;
use serde_json::{Value, json};

use crate::s3_guards::{User, expect, run, start_with, text, with_bucket};
use crate::support::{self, Requests, kvfs};

/// Lets everybody read and write `docs`, under a condition.
fn share(store: &RoleCluster, condition: &Value) {
    let policy = json!({ "Statement": {
        "Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:PutObject"],
        "Resource": "arn:aws:s3:::docs/*", "Condition": condition,
    }});
    let stored = User::admin(store).send_request("PUT /docs?policy=", &[], &policy.to_string());
    expect(&stored, 204, "");
}

/// Sends all bytes, closes the sending side, and returns everything that comes back.
fn half_closed(store: &RoleCluster, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(&store.edge().address).unwrap();
    stream.write_all(request).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn each_request_gets_its_response() {
    let store = with_bucket();
    let size = 40 << 20;
    let mut large = format!("PUT /docs/a HTTP/1.1\r\nhost: x\r\ncontent-length: {size}\r\n\r\n");
    large += &"x".repeat(size);
    let refused = half_closed(&store, large.as_bytes());
    assert!(refused.starts_with("HTTP/1.1 403"), "{refused}");
    assert!(refused.contains("Connection: close"), "{refused}");

    share(&store, &json!({}));
    let put = "PUT /docs/a HTTP/1.1\r\nhost: x\r\nexpect: 100-continue\r\n";
    let empty = format!("{put}content-length: 0\r\n\r\n");
    // A put is cancelled if its client closes the sending side.
    let mut stream = TcpStream::connect(&store.edge().address).unwrap();
    stream.write_all(empty.as_bytes()).unwrap();
    let mut stored = String::new();
    let mut reader = std::io::BufReader::new(stream);
    while stored.matches("\r\n\r\n").count() < 2 {
        let read = std::io::BufRead::read_line(&mut reader, &mut stored).unwrap();
        assert!(read > 0, "{stored}");
    }
    let expected = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200";
    assert!(stored.starts_with(expected), "{stored}");
    let is_closed = stored.to_lowercase().contains("connection: close");
    assert!(!is_closed, "{stored}");

    // Only S3 spells the standard headers as AWS does.
    #[rustfmt::skip]
    let spellings = [
        ("HEAD /docs/a", "Content-Length Content-Type Date ETag Last-Modified x-amz-request-id"),
        ("GET /docs/missing", "Content-Length Content-Type Date Vary x-amz-id-2"),
        ("GET /healthz", "content-length date"),
    ];
    for (line, names) in spellings {
        let request = format!("{line} HTTP/1.1\r\nhost: x\r\n\r\n");
        let response = half_closed(&store, request.as_bytes());
        for name in names.split(' ') {
            assert!(response.contains(&format!("\n{name}: ")), "{response}");
        }
    }

    for (request, status) in [
        ("GET /healthz HTTP/1.1\r\n\r\n", " 400 "),
        (
            "GET /healthz HTTP/1.1\r\nhost: a\r\nhost: b\r\n\r\n",
            " 400 ",
        ),
        ("GET /healthz HTTP/1.0\r\n\r\n", " 200 "),
    ] {
        let response = half_closed(&store, request.as_bytes());
        assert!(response.contains(status), "{request}: {response}");
    }
}

#[test]
fn only_trusted_proxies_name_the_client() {
    let forwarded = [
        ("x-forwarded-for", "192.0.2.7"),
        ("x-forwarded-proto", "https"),
    ];
    for (proxies, status, address) in [
        ("10.0.0.1", 403, "127.0.0.1"),
        ("127.0.0.0/8", 200, "192.0.2.7"),
    ] {
        let variables = [
            ("UP_TRUSTED_PROXIES", proxies),
            ("UP_S3_AUDIT_LOG", "audit.log"),
        ];
        let store = start_with(&variables);
        run(&store, "mb docs");
        let condition = json!({
            "IpAddress": { "aws:SourceIp": "192.0.2.0/24" },
            "Bool": { "aws:SecureTransport": "true" },
        });
        share(&store, &condition);
        assert_eq!(
            store.raw("PUT", "/docs/a", &forwarded[..1], b"x").status,
            403
        );
        assert_eq!(store.raw("PUT", "/docs/b", &forwarded, b"x").status, status);

        let mut deadline = harness::Deadline::default();
        let line = loop {
            let log = std::fs::read_to_string(store.dir.join("audit.log")).unwrap_or_default();
            if let Some(line) = log.lines().find(|line| line.contains("\"key\":\"b\"")) {
                break line.to_string();
            }
            assert!(deadline.pause(), "{log}");
        };
        assert!(
            line.contains(&format!("\"address\":\"{address}\"")),
            "{line}"
        );
    }
}

#[test]
fn signatures_decide_between_buckets_and_own_paths() {
    let store = support::up();
    let admin = User::admin(&store);
    for bucket in ["metrics", "healthz", "minio"] {
        expect(
            &admin.send_request(&format!("PUT /{bucket}"), &[], ""),
            200,
            "",
        );
        expect(
            &admin.send_request(&format!("GET /{bucket}"), &[], ""),
            200,
            "<ListBucketResult",
        );
    }
    expect(
        &admin.send_request("PUT /minio/health/live", &[], "mine"),
        200,
        "",
    );
    expect(
        &admin.send_request("GET /minio/health/live", &[], ""),
        200,
        "mine",
    );

    expect(&store.raw("GET", "/metrics", &[], b""), 200, "kvfs_");
    for check in ["live", "ready", "cluster", "cluster/read"] {
        let path = format!("/minio/health/{check}");
        expect(&store.raw("GET", &path, &[], b""), 200, "status");
    }
    let maintenance = "/minio/health/cluster?maintenance=true";
    expect(&store.raw("GET", maintenance, &[], b""), 501, "maintenance");
}

#[test]
fn a_wrong_signature_shows_what_has_arrived_without_cookies() {
    let store = with_bucket();
    let headers = [("x-forwarded-host", "ignored"), ("cookie", "id=secret")];
    let mut admin = User::admin(&store);
    admin.key.secret = b"another secret".into();
    let refused = admin.send_request("GET /docs", &headers, "");
    expect(&refused, 403, "&#10;host:kvfs&#10;");
    assert!(!text(&refused.body).contains("id=secret"));

    let mut admin = User::admin(&store);
    admin.key.region = "auto".into();
    expect(&admin.send_request("GET /docs", &[], ""), 200, "");
}

#[test]
fn directories_of_a_file_server_are_skipped() {
    let store = with_bucket();
    expect(
        &User::admin(&store).send_request("PUT /docs/a", &[], "kept"),
        200,
        "",
    );
    for place in [
        "meta",
        "meta/log",
        "nodes",
        "nodes/node-1/tmp",
        "nodes/node-1/segments",
    ] {
        for name in [".snapshot", "lost+found"] {
            let path = store.dir.join("kvfs-data").join(place).join(name);
            std::fs::create_dir(path).unwrap();
        }
    }
    let store = support::restart(store, true);
    expect(
        &User::admin(&store).send_request("GET /docs/a", &[], ""),
        200,
        "kept",
    );
}

#[test]
fn commands_read_secrets_and_files_as_people_save_them() {
    let store = with_bucket();
    let token = format!("\u{feff}{}\r\n", store.admin_token);
    let mut list = kvfs(&store.dir);
    let listed = list
        .args(["keys", "list"])
        .env("KVFS_ADMIN_TOKEN", token)
        .output()
        .unwrap();
    assert!(listed.status.success(), "{listed:?}");

    let file = std::fs::read_to_string(store.dir.join("kvfs-data/client.toml")).unwrap();
    let file = format!("\u{feff}{}", file.replace('\n', "\r\n"));
    let bytes: Vec<u8> = file.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(store.dir.join("windows.toml"), bytes).unwrap();
    run(&store, "--client windows.toml keys list");
}

#[test]
fn files_get_the_type_of_their_extension() {
    let store = with_bucket();
    std::fs::create_dir(store.dir.join("site")).unwrap();
    for name in ["site/cat.PNG", "site/a.css", "site/plain"] {
        std::fs::write(store.dir.join(name), "x").unwrap();
    }
    run(&store, "cp -r site docs");
    run(&store, "put site/cat.PNG docs/cat");
    run(&store, "put site/plain docs/page.html");
    run(
        &store,
        "put site/cat.PNG docs/own --content-type text/x-own",
    );
    for (key, media) in [
        ("a.css", "text/css"),
        ("plain", "application/octet-stream"),
        ("cat", "image/png"),
        ("page.html", "text/html"),
        ("own", "text/x-own"),
    ] {
        let found = User::admin(&store).send_request(&format!("GET /docs/{key}"), &[], "");
        assert_eq!(found.header("content-type"), media, "{key}");
    }
}
