//! Usage and quotas in a real store: the commands, the errors of both APIs, and the metrics.

use client::s3::S3Path;
use harness::RoleCluster;
use http::{HeaderMap, Method};
use serde_json::{Value, json};

use crate::support::{self, Requests, noise};

/// Runs a command that must succeed, and returns its JSON.
fn kvfs(store: &RoleCluster, line: &str) -> Value {
    let arguments: Vec<_> = line.split(' ').chain(["--output", "json"]).collect();
    let output = store.run(&arguments);
    assert!(output.status.success(), "{line}: {output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Runs a command that must fail, and returns its error.
fn refused(store: &RoleCluster, line: &str) -> String {
    let output = store.run(&line.split(' ').collect::<Vec<_>>());
    assert!(!output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Sends a put to S3 that must fail. Returns the error with its status and code.
fn refused_by_s3(store: &RoleCluster, bucket: &str, key: &str, body: &'static str) -> String {
    support::wait(async {
        let (s3, key, query) = (store.s3().await?, key.as_bytes(), &[]);
        let target = S3Path { bucket, key, query };
        let put = s3
            .send_request(Method::PUT, target, HeaderMap::new(), body)
            .await;
        Ok(format!("{:?}", put.unwrap_err()))
    })
}

fn metrics(store: &RoleCluster) -> String {
    String::from_utf8(store.raw("GET", "/metrics", &[], b"").body).unwrap()
}

#[test]
fn both_apis_obey_a_quota_until_it_is_removed() {
    let store = support::up();
    std::fs::write(store.dir.join("file"), "12345").unwrap();
    std::fs::write(store.dir.join("large"), noise(16 << 20, 1)).unwrap();
    kvfs(&store, "put file docs/a");
    kvfs(&store, "bucket quota docs --size 9");
    let both = kvfs(&store, "bucket quota docs --objects 7");
    assert_eq!(both["quota"], json!({ "bytes": 9, "objects": 7 }));

    for file in ["file", "large"] {
        let error = refused(&store, &format!("put {file} docs/b"));
        assert!(
            error.contains("quota of bucket docs, which is 9 bytes"),
            "{error}"
        );
    }
    let error = refused_by_s3(&store, "docs", "b", "12345");
    assert!(
        error.contains("403") && error.contains("QuotaExceeded"),
        "{error}"
    );
    kvfs(&store, "put file docs/a");

    let one = kvfs(&store, "bucket quota docs --size none");
    assert_eq!(one["quota"], json!({ "bytes": null, "objects": 7 }));
    kvfs(&store, "put file docs/b");
    kvfs(&store, "bucket quota docs --reset");
    let expected = json!({
        "bucket": "docs", "owner": "admin", "is_counted": true, "objects": 2, "bytes": 10,
        "upload_bytes": 0, "quota": { "bytes": null, "objects": null },
    });
    assert_eq!(kvfs(&store, "usage")["buckets"], json!([expected]));
    assert!(refused(&store, "usage absent").contains("not found"));
    assert!(!metrics(&store).contains("docs"));
}

#[test]
fn a_body_that_cannot_fit_is_refused_before_it_is_sent() {
    let store = support::up();
    kvfs(&store, "mb docs");
    kvfs(&store, "bucket quota docs --size 4");
    let target = store.run(&["sign", "PUT", "docs/k"]).stdout;
    let target = String::from_utf8(target).unwrap();

    // The gateway checks the quota before it reads a short body only because it has just refused
    // the long one.
    for length in [1 << 30, 5] {
        let head = format!(
            "PUT {} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nExpect: 100-continue\r\n\
            Content-Length: {length}\r\n\r\n",
            target.trim()
        );
        let response = support::send(&store.edge().address, head.as_bytes());
        assert_eq!(response.status, 403, "{length} bytes");
        assert!(response.error().contains("quota"), "{}", response.error());
    }
}

#[test]
fn a_store_at_its_limit_of_buckets_starts_and_refuses_more() {
    let store = support::up();
    kvfs(&store, "mb first");
    assert_eq!(kvfs(&store, "bucket limit")["bucket_limit"], 10_000);
    kvfs(&store, "bucket limit 1");

    let store = support::restart(store, true);
    assert!(refused(&store, "mb second").contains("kvfs bucket limit"));
    let error = refused_by_s3(&store, "second", "", "");
    assert!(
        error.contains("400") && error.contains("TooManyBuckets"),
        "{error}"
    );
    kvfs(&store, "rb first");
    kvfs(&store, "mb second");
}

#[test]
fn metrics_show_buckets_if_a_setting_allows_it() {
    let home = tempfile::tempdir().unwrap();
    let store = support::up_in(home, &[], &[("UP_BUCKET_METRICS", "true")]);
    std::fs::write(store.dir.join("file"), "12345").unwrap();
    kvfs(&store, "put file docs/a");
    kvfs(&store, "bucket quota docs --size 9");
    let text = metrics(&store);
    for (name, value) in [("bytes", 5), ("objects", 1), ("quota_bytes", 9)] {
        let line = format!("kvfs_bucket_{name}{{bucket=\"docs\"}} {value}\n");
        assert!(text.contains(&line), "{line} is not in {text}");
    }

    kvfs(&store, "rm docs/a");
    kvfs(&store, "rb docs");
    assert!(!metrics(&store).contains("docs"));
}
