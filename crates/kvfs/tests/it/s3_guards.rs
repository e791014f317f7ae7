//! The guards that isolate S3 users from each other and from the operator: limits that apply before
//! the signature is checked, permissions, keys, and the escaping of text.

use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use domain::sigv4::{AccessKey, Unsigned};
use harness::RoleCluster;
use serde_json::{Value, json};

use crate::support::{self, HttpResponse, Requests, kvfs, send};

type Headers<'a> = &'a [(&'a str, &'a str)];

/// A user with an access key.
pub struct User<'a> {
    store: &'a RoleCluster,
    pub key: AccessKey,
    host: &'a str,
}

impl<'a> User<'a> {
    fn with_secret(store: &'a RoleCluster, secret: &str) -> Self {
        let key = AccessKey {
            id: admin_api::keys::access_key_id(secret),
            secret: secret.into(),
            region: "us-east-1".into(),
        };
        let host = "kvfs";
        Self { store, key, host }
    }

    pub fn admin(store: &'a RoleCluster) -> Self {
        let path = store.dir.join("kvfs-data/secrets/access-key");
        Self::with_secret(store, &std::fs::read_to_string(path).unwrap())
    }

    fn create(store: &'a RoleCluster, name: &str) -> Self {
        let key = json_of(store, &format!("keys create {name}"));
        Self::with_secret(store, key["secret"].as_str().unwrap())
    }

    /// Sends `METHOD /PATH?QUERY` as a presigned URL that covers all headers.
    pub fn send_request(&self, line: &str, headers: Headers<'_>, body: &str) -> HttpResponse {
        let (method, target) = line.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let query: Vec<String> = query.split_terminator('&').map(String::from).collect();
        let signed = headers
            .iter()
            .map(|(name, value)| (*name, value.to_string()));
        let unsigned = Unsigned {
            method,
            host: self.host,
            path,
            query: &query,
            headers: &signed.collect::<Vec<_>>(),
            payload: None,
        };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let query = self.key.presign(&unsigned, now.as_millis() as u64, 600);

        let mut head = format!(
            "{method} {path}?{query} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n\
             content-length: {}\r\n",
            self.host,
            body.len()
        );
        for (name, value) in headers {
            head += &format!("{name}: {value}\r\n");
        }
        self.store.bytes(format!("{head}\r\n{body}").as_bytes())
    }

    fn status(&self, line: &str) -> u16 {
        self.send_request(line, &[], "").status
    }
}

pub fn start_with(variables: Headers<'_>) -> RoleCluster {
    support::up_in(tempfile::tempdir().unwrap(), &[], variables)
}

/// Runs a command that must succeed. Returns its stdout and its stderr.
pub fn run(store: &RoleCluster, line: &str) -> (String, String) {
    let output = store.run(&line.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{line}: {output:?}");
    (text(&output.stdout), text(&output.stderr))
}

fn json_of(store: &RoleCluster, line: &str) -> Value {
    serde_json::from_str(&run(store, &format!("{line} --output json")).0).unwrap()
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[track_caller]
pub fn expect(response: &HttpResponse, status: u16, word: &str) {
    let body = text(&response.body);
    assert_eq!(response.status, status, "{body}");
    assert!(body.contains(word), "{body}");
}

/// Starts a store with the bucket `docs`.
pub fn with_bucket() -> RoleCluster {
    let store = support::up();
    run(&store, "mb docs");
    store
}

/// The cases share a store. The first needs an empty bucket, and the last sets a policy.
#[test]
fn unusual_requests_are_handled_safely() {
    let store = with_bucket();
    keys_stay_text_in_the_output_of_commands(&store);
    a_header_cannot_be_signed_twice(&store);
    headers_and_query_have_a_limit_that_real_clients_fit(&store);
    session_tokens_are_refused(&store);
    a_batch_deletes_exactly_its_keys(&store);
    no_user_is_named_public(&store);
    a_download_can_have_any_file_name(&store);
    a_form_is_no_copy(&store);
}

fn a_header_cannot_be_signed_twice(store: &RoleCluster) {
    let unsigned = Unsigned {
        method: "GET",
        host: "kvfs",
        path: "/docs",
        query: &[],
        headers: &[("a", "1".into())],
        payload: None,
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let key = User::admin(store).key;
    let query = key.presign(&unsigned, now.as_millis() as u64, 600);
    let target = format!("/docs?{}", query.replace("=a%3B", "=a%3Ba%3B"));
    let response = store.raw("GET", &target, &[("a", "1")], b"");
    expect(&response, 400, "contains a twice");
}

fn headers_and_query_have_a_limit_that_real_clients_fit(store: &RoleCluster) {
    let admin = User::admin(store);
    let long = "x".repeat(16 << 10);
    for response in [
        admin.send_request("PUT /docs/a", &[("amz-sdk-invocation-id", &long)], ""),
        admin.send_request(&format!("GET /docs?prefix={long}"), &[], ""),
        store.raw("GET", "/docs/a", &[("referer", &long)], b""),
    ] {
        expect(&response, 400, "RequestHeaderSectionTooLarge");
    }

    let path = format!("/docs/{}", "%C3%BC".repeat(511));
    expect(
        &admin.send_request(&format!("PUT {path}"), &[], "x"),
        200,
        "",
    );
    let tags = (0..10).map(|nth| format!("{nth:0128}={nth:0256}"));
    let headers = [
        ("cookie", &*long),
        ("x-amz-copy-source", &path),
        ("x-amz-grant-read", &["id=admin"; 100].join(",")),
        ("x-amz-meta-a", &"m".repeat(2000)),
        ("x-amz-metadata-directive", "REPLACE"),
        ("x-amz-tagging", &tags.collect::<Vec<_>>().join("&")),
        ("x-amz-tagging-directive", "REPLACE"),
    ];
    let copied = admin.send_request(&format!("PUT {path}2"), &headers, "");
    expect(&copied, 200, "CopyObjectResult");
}

fn session_tokens_are_refused(store: &RoleCluster) {
    let admin = User::admin(store);
    let with = |token| admin.send_request("GET /docs", &[("x-amz-security-token", token)], "");
    expect(&with("t"), 400, "AWS_SESSION_TOKEN");
    expect(&with(""), 200, "");
    assert_eq!(admin.status("GET /docs?X-Amz-Security-Token=t"), 400);
}

fn a_batch_deletes_exactly_its_keys(store: &RoleCluster) {
    let admin = User::admin(store);
    for key in ["report", "report%09"] {
        assert_eq!(admin.status(&format!("PUT /docs/{key}")), 200);
    }
    let batch = "<Delete><Object><Key>report\t</Key></Object></Delete>";
    expect(
        &admin.send_request("POST /docs?delete=", &[], batch),
        200,
        "Deleted",
    );
    assert_eq!(admin.status("GET /docs/report"), 200);
    assert_eq!(admin.status("GET /docs/report%09"), 404);
}

#[test]
fn a_removed_first_key_stays_removed() {
    let store = with_bucket();
    let id = User::admin(&store).key.id;
    run(&store, &format!("keys remove {id}"));
    let store = support::restart(store, false);
    assert_eq!(json_of(&store, "keys list"), json!([]));
    assert!(!store.run(&["keys", "env"]).status.success());

    // Without its file, a new key is drawn.
    std::fs::remove_file(store.dir.join("kvfs-data/secrets/access-key")).unwrap();
    let store = support::restart(store, false);
    assert_ne!(User::admin(&store).key.id, id);
    assert_eq!(User::admin(&store).status("GET /docs"), 200);
}

#[test]
fn objects_in_a_shared_bucket_belong_to_its_owner() {
    let store = with_bucket();
    let admin = User::admin(&store);
    let bob = User::create(&store, "bob");
    assert_eq!(admin.status("PUT /from-s3"), 200);
    for bucket in ["docs", "from-s3"] {
        run(
            &store,
            &format!("bucket access {bucket} --write bob --unblock-public"),
        );
        let put = format!("PUT /{bucket}/k");
        let get = format!("GET /{bucket}/k");
        expect(
            &bob.send_request(&put, &[("x-amz-acl", "private")], "x"),
            200,
            "",
        );
        assert_eq!([admin.status(&get), bob.status(&get)], [200, 200]);

        run(&store, &format!("bucket access {bucket} --remove bob"));
        assert_eq!([admin.status(&get), bob.status(&get)], [200, 403]);
        let publish = |user: &User<'_>| {
            let acl = [("x-amz-acl", "public-read")];
            user.send_request(&format!("{put}?acl="), &acl, "").status
        };
        assert_eq!([publish(&bob), publish(&admin)], [403, 200]);
        assert_eq!(bob.status(&get), 200);
    }
}

#[test]
fn only_create_bucket_gives_objects_to_their_writers() {
    let store = with_bucket();
    let admin = User::admin(&store);
    let bob = User::create(&store, "bob");
    assert_eq!(admin.status("PUT /from-s3"), 200);
    let of_console = [("x-amz-kvfs-owns-objects", "true")];
    expect(
        &admin.send_request("PUT /console", &of_console, ""),
        200,
        "",
    );
    for (bucket, for_owner) in [("docs", 200), ("console", 200), ("from-s3", 403)] {
        run(&store, &format!("bucket access {bucket} --unblock-public"));
        let open = [("x-amz-acl", "public-read-write")];
        expect(
            &admin.send_request(&format!("PUT /{bucket}?acl="), &open, ""),
            200,
            "",
        );
        assert_eq!(bob.status(&format!("PUT /{bucket}/k")), 200);
        let status = admin.status(&format!("GET /{bucket}/k"));
        assert_eq!(status, for_owner, "{bucket}");
    }
}

#[test]
fn bucket_access_shows_the_acl_and_warns() {
    let store = with_bucket();
    let admin = User::admin(&store);
    let public = || {
        let (shown, _) = run(&store, "bucket access docs");
        shown
            .lines()
            .find(|line| line.starts_with("public"))
            .map(String::from)
    };
    admin.send_request("PUT /docs?acl=", &[("x-amz-acl", "public-read-write")], "");
    assert_eq!(public(), None);
    run(&store, "bucket access docs --unblock-public");
    let row = public().unwrap();
    assert!(
        row.contains("write") && row.contains("the ACL of the bucket"),
        "{row}"
    );

    assert_eq!(run(&store, "bucket access docs --write admin").1, "");
    let controls = "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership>\
                    </Rule></OwnershipControls>";
    admin.send_request("PUT /docs?ownershipControls=", &[], controls);
    let (_, warnings) = run(&store, "bucket access docs --write nobody");
    assert!(warnings.contains("there is no user nobody"), "{warnings}");
    assert!(warnings.contains("let writers own"), "{warnings}");
}

#[test]
fn a_deny_must_name_a_user_when_it_is_written() {
    let store = with_bucket();
    let admin = User::admin(&store);
    let policy = json!({ "Statement": {
        "Effect": "Deny", "Principal": { "AWS": "arn:aws:iam:::user/bob" },
        "Action": "s3:GetObject", "Resource": "arn:aws:s3:::docs/*",
    }});
    let put = || admin.send_request("PUT /docs?policy=", &[], &policy.to_string());
    expect(&put(), 400, "MalformedPolicy");

    // The gateway knows the key once it has accepted a request with it.
    let bob = User::create(&store, "bob");
    assert_eq!(bob.status("GET /"), 200);
    expect(&put(), 204, "");
    run(&store, &format!("keys remove {}", bob.key.id));
    run(&store, "bucket access docs --read public");
}

#[test]
fn a_name_that_is_used_again_gets_a_warning() {
    let store = with_bucket();
    run(&store, "mb other");
    let carol = User::create(&store, "carol");
    assert_eq!(carol.status("PUT /hers"), 200);
    run(&store, "bucket access docs --read carol");
    let (_, warning) = run(&store, &format!("keys remove {}", carol.key.id));
    assert!(warning.contains("the last key of carol"), "{warning}");

    let (_, warning) = run(&store, "keys create carol");
    assert!(warning.contains("buckets: docs, hers."), "{warning}");
    assert_eq!(run(&store, "keys create carol").1, "");
    assert_eq!(run(&store, "keys create dave").1, "");
    let without_token = store.raw("GET", "/v1/admin/rights?user=carol", &[], b"");
    assert_eq!(without_token.status, 401);
}

fn no_user_is_named_public(store: &RoleCluster) {
    let output = store.run(&["keys", "create", "public"]);
    let error = text(&output.stderr);
    assert!(error.contains("means everybody"), "{output:?}");
}

fn keys_stay_text_in_the_output_of_commands(store: &RoleCluster) {
    let key = "a\nb\u{1b}[2J\u{9b}";
    let put = User::admin(store).status("PUT /docs/a%0Ab%1B%5B2J%C2%9B");
    assert_eq!(put, 200);
    let escaped = "a\\u000ab\\u001b[2J\\u009b";
    assert_eq!(run(store, "ls docs").0, format!("{escaped}\n"));
    assert_eq!(json_of(store, "ls docs")[0]["key"], key);
    for command in ["stat", "inspect", "rm"] {
        let (shown, _) = run(store, &format!("{command} docs/{key}"));
        assert!(shown.contains(escaped), "{command}: {shown:?}");
    }
    let error = text(&store.run(&["put", key, "docs/k"]).stderr);
    assert!(error.contains("b\\u001b[2J"), "{error:?}");
}

#[test]
fn keys_env_quotes_its_values() {
    let dir = tempfile::tempdir().unwrap();
    let secret = r"a';touch ran;' $(touch ran) \' `touch ran`";
    let file = format!(
        "endpoint = 'h;touch ran'\nkid = 'v1'\nsecret = 's'\naccess_secret = {}",
        json!(secret)
    );
    std::fs::write(dir.path().join("client.toml"), file).unwrap();
    let mut env = kvfs(dir.path());
    env.args(["keys", "env", "--client", "client.toml"]);
    let exports = text(&env.env("AWS_SESSION_TOKEN", "t").output().unwrap().stdout);

    let script = r#"eval "$1"; printf %s "$AWS_SECRET_ACCESS_KEY$AWS_SESSION_TOKEN""#;
    let mut shell = Command::new("sh");
    shell.args(["-c", script, "sh", &exports]);
    shell.current_dir(dir.path()).env("AWS_SESSION_TOKEN", "t");
    assert_eq!(text(&shell.output().unwrap().stdout), secret);
    assert!(!dir.path().join("ran").exists());
}

#[test]
fn commands_use_the_region_of_the_store() {
    let store = start_with(&[("UP_S3_REGION", "eu-north-1")]);
    let (exports, _) = run(&store, "keys env");
    assert!(exports.contains("AWS_REGION=eu-north-1\n"), "{exports}");
    run(&store, "mb docs");
    run(&store, "bucket versions docs on");
}

#[test]
fn metrics_can_need_a_token() {
    let token = "the token for the metrics";
    for arguments in [&[][..], &["--processes"]] {
        let variables = [("KVFS_METRICS_TOKEN", token)];
        let store = support::up_in(tempfile::tempdir().unwrap(), arguments, &variables);
        let get = |token: &str| {
            let bearer = format!("Bearer {token}");
            store.raw("GET", "/metrics", &[("authorization", &bearer)], b"")
        };
        expect(&store.raw("GET", "/metrics", &[], b""), 401, "TOKEN");
        expect(&get(&token[1..]), 401, "TOKEN");
        expect(&get(token), 200, "kvfs_ready");
        assert_eq!(store.raw("GET", "/readyz", &[], b"").status, 200);
        support::wait(store.stop());
    }
    let store = start_with(&[("UP_METRICS", "false")]);
    assert_eq!(store.raw("GET", "/metrics", &[], b"").status, 503);
}

#[test]
fn every_path_of_a_subdomain_is_a_key() {
    let store = start_with(&[("UP_S3_DOMAIN", "s3.test")]);
    run(&store, "mb docs");
    let admin = User {
        host: "docs.s3.test",
        ..User::admin(&store)
    };
    for key in ["metrics", "healthz", "readyz", "v1/b", "v1/admin/keys"] {
        expect(
            &admin.send_request(&format!("PUT /{key}"), &[], "mine"),
            200,
            "",
        );
        let found = admin.send_request(&format!("GET /{key}"), &[], "");
        assert_eq!(text(&found.body), "mine", "{key}");
    }
    expect(&store.raw("GET", "/metrics", &[], b""), 200, "kvfs_ready");

    // A gateway with a name in the domain still serves requests with its own credentials.
    let bearer = format!("authorization: Bearer {}\r\n", store.admin_token);
    let signed = store.signed("GET", "/v1/b");
    for (target, header, word) in [("/v1/admin/keys", &*bearer, "admin"), (&signed, "", "docs")] {
        let request = format!(
            "GET {target} HTTP/1.1\r\nhost: gateway.s3.test\r\n{header}connection: close\r\n\r\n"
        );
        expect(&send(&store.edge().address, request.as_bytes()), 200, word);
    }
}

fn a_form_is_no_copy(store: &RoleCluster) {
    let policy = json!({ "Statement": {
        "Effect": "Allow", "Principal": "*", "Action": "s3:PutObject",
        "Resource": "arn:aws:s3:::docs/*",
        "Condition": { "StringLike": { "s3:x-amz-copy-source": "docs/*" } },
    }});
    let set = User::admin(store).send_request("PUT /docs?policy=", &[], &policy.to_string());
    expect(&set, 204, "");
    let fields = [("key", "k"), ("x-amz-copy-source", "docs/a"), ("file", "x")];
    let parts = fields.map(|(name, value)| {
        format!("--b\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
    });
    let form = parts.concat() + "--b--";
    let media = [("content-type", "multipart/form-data; boundary=b")];
    let response = store.raw("POST", "/docs", &media, form.as_bytes());
    expect(&response, 403, "AccessDenied");
}

fn a_download_can_have_any_file_name(store: &RoleCluster) {
    let admin = User::admin(store);
    assert_eq!(admin.status("PUT /docs/k"), 200);
    let line = "GET /docs/k?response-content-disposition=%ED%95%9C%EA%B8%80.txt";
    let response = admin.send_request(line, &[], "");
    assert_eq!(response.header("content-disposition"), "한글.txt");
}

#[test]
fn both_apis_write_to_one_audit_log() {
    let mut store = start_with(&[("UP_S3_AUDIT_LOG", "requests.jsonl")]);
    let status = |method, path| store.send_request(method, path, &[], b"").status;
    assert_eq!(status("PUT", "/v1/o/docs/a%20b"), 201);
    assert_eq!(User::admin(&store).status("GET /docs/a%20b"), 200);
    assert_eq!(
        store.raw("DELETE", "/v1/o/docs/a%20b", &[], b"").status,
        401
    );
    assert_eq!(status("DELETE", "/v1/o/docs/a%20b"), 204);
    support::wait(store.stop_everything());

    let log = std::fs::read_to_string(store.dir.join("requests.jsonl")).unwrap();
    let lines = log
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let lines = lines.filter(|line| line["bucket"] == "docs" && line["key"] == "a b");
    let found = lines.map(|line| json!([line["operation"], line["signature"], line["status"]]));
    let expected = json!([
        ["native.PutObject", "native", 201],
        ["s3.GetObject", "url", 200],
        ["native.DeleteObject", "", 401],
        ["native.DeleteObject", "native", 204],
    ]);
    assert_eq!(found.collect::<Value>(), expected);
    assert!(!log.contains(r#""operation":"""#), "{log}");
}

#[test]
fn sign_ins_and_administration_are_audited() {
    let mut store = start_with(&[("UP_S3_AUDIT_LOG", "requests.jsonl")]);
    let id = User::admin(&store).key.id.clone();
    for id in [id.as_str(), "a misplaced secret"] {
        let body = json!({ "id": id, "secret": "a wrong secret" }).to_string();
        let response = store.raw("POST", "/v1/session", &[], body.as_bytes());
        assert_eq!(response.status, 401);
    }
    assert_eq!(store.raw("GET", "/v1/admin/targets", &[], b"").status, 401);
    let bearer = format!("Bearer {}", store.admin_token);
    let headers = [("authorization", bearer.as_str())];
    let target = "/v1/admin/bucket/history?bucket=absent";
    let response = store.raw("POST", target, &headers, br#"{"action": "off"}"#);
    assert_ne!(response.status, 401);
    support::wait(store.stop_everything());

    let log = std::fs::read_to_string(store.dir.join("requests.jsonl")).unwrap();
    let lines = log
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let lines = lines.filter(|line| line["status"] == 401 && line["address"].is_string());
    let found = lines.map(|line| json!([line["operation"], line["resource"], line["access_key"]]));
    let expected = json!([
        ["console.SignIn", "POST /v1/session", id],
        ["console.SignIn", "POST /v1/session", null],
        ["admin.Request", "GET /v1/admin/targets", null],
    ]);
    assert_eq!(found.collect::<Value>(), expected);
    assert!(!log.contains(" secret"), "{log}");
    let named = r#""caller":"admin token","subject":"absent, off""#;
    assert!(log.contains(named), "{log}");
}
