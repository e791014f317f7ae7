//! Tests of the console in front of a router that echoes each request.

use std::time::Duration;

use axum::Router;
use tower::ServiceExt;

use super::*;

struct StoppedClock;

impl Clock for StoppedClock {
    fn wall_ms(&self) -> u64 {
        1_790_000_000_000
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

/// Returns a console in front of a router that responds with the request that it gets.
fn console() -> Router {
    let key = |id: &str, user: &str| Credential {
        id: id.into(),
        secret: format!("secret of {id}").into_bytes(),
        user: user.into(),
    };
    let keys = vec![key("KV1", "admin"), key("KV2", "alice")];
    let console = Console {
        admin_token: Some("the admin token".into()),
        admin_user: "admin",
        root_key: None,
        public_url: None,
        allows_plain_http: false,
        sign_on: None,
        access_keys: watch::channel(Arc::new(keys)).1,
        region: "us-east-1".into(),
        domain: Some("s3.example.org".into()),
        clock: Arc::new(StoppedClock),
    };
    let seen = |request: Request| async move {
        let headers = request.headers();
        let names = [header::AUTHORIZATION, header::ORIGIN];
        let found = names
            .iter()
            .filter_map(|name| headers.get(name)?.to_str().ok());
        let found: Vec<_> = found.collect();
        format!("{} {}", request.uri(), found.join(" "))
    };
    in_front_of(Router::new().fallback(seen), console).into_router()
}

/// Sends `METHOD PATH` with headers and a body. Returns the response and its body.
async fn send_request(
    console: &Router,
    line: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> (Response, String) {
    let (method, path) = line.split_once(' ').unwrap();
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Body::from(body.to_string())).unwrap();
    let (head, body) = console.clone().oneshot(request).await.unwrap().into_parts();
    let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
    let text = String::from_utf8_lossy(&body).into_owned();
    (Response::from_parts(head, Body::empty()), text)
}

/// Signs in and returns the header with the session.
async fn sign_in(console: &Router, credentials: &str) -> String {
    let (response, body) = send_request(console, "POST /v1/session", &[], credentials).await;
    assert_eq!(response.status(), StatusCode::OK, "{body}");
    let reply: serde_json::Value = serde_json::from_str(&body).unwrap();
    format!("Bearer {}", reply["session"].as_str().unwrap())
}

const ADMIN: &str = r#"{"token": "the admin token"}"#;
const ALICE: &str = r#"{"id": "KV2", "secret": "secret of KV2"}"#;

#[tokio::test]
async fn sessions_become_the_admin_token_or_a_signature() {
    let console = console();
    let admin = sign_in(&console, ADMIN).await;
    let headers = [("authorization", &*admin), ("origin", "http://a")];
    let (_, seen) = send_request(&console, "POST /v1/admin/dns", &headers, "").await;
    assert_eq!(seen, "/v1/admin/dns Bearer the admin token");

    let (_, seen) = send_request(&console, "GET /b/k?versions", &headers, "").await;
    assert!(seen.starts_with("/b/k?X-Amz-Algorithm="), "{seen}");
    assert!(seen.contains("Credential=KV1%2F") && seen.contains("&versions="));
    assert!(!seen.contains("Bearer"), "{seen}");

    let alice = sign_in(&console, ALICE).await;
    let headers = [("authorization", &*alice)];
    let (_, seen) = send_request(&console, "GET /v1/admin/status", &headers, "").await;
    assert_eq!(
        seen, "/v1/admin/status ",
        "a key does not become the admin token"
    );
    let link = r#"{"path": "/b/k", "seconds": 60}"#;
    let (_, link) = send_request(&console, "POST /v1/session/link", &headers, link).await;
    assert!(link.contains("Credential=KV2%2F"), "{link}");
}

#[tokio::test]
async fn shared_links_only_read_objects() {
    let console = console();
    let alice = sign_in(&console, ALICE).await;
    let headers = [("authorization", &*alice)];
    for (path, query, status) in [
        ("/b/k", "versionId=1&response-content-type=a", 200),
        ("/", "Action=GetSessionToken", 400),
        ("/?Action=AssumeRole&a=/k", "", 400),
        ("/b/", "", 400),
        ("/b/k", "acl", 400),
        ("/b/k", "kvfs-mark=next", 400),
    ] {
        let body = json!({ "path": path, "query": query, "seconds": 60 }).to_string();
        let (response, _) = send_request(&console, "POST /v1/session/link", &headers, &body).await;
        assert_eq!(response.status().as_u16(), status, "{path} {query}");
    }
}

#[tokio::test]
async fn requests_without_a_valid_session_get_nothing() {
    let console = console();
    let forged = [("authorization", "Bearer kvfs-session.admin.9999999999.00")];
    for line in ["GET /v1/admin/status", "GET /b", "POST /v1/session/link"] {
        let (response, _) = send_request(&console, line, &forged, "").await;
        assert_eq!(response.status(), StatusCode::UNAUTHORIZED, "{line}");
    }
    let (response, _) = send_request(&console, "POST /v1/session/link", &[], "").await;
    assert_eq!(response.status(), StatusCode::UNAUTHORIZED);

    // Requests without a session keep their credentials.
    let token = [("authorization", "Bearer x"), ("origin", "http://a")];
    let (_, seen) = send_request(&console, "GET /v1/admin/status", &token, "").await;
    assert_eq!(seen, "/v1/admin/status Bearer x http://a");
}

#[tokio::test]
async fn a_recent_signature_signs_in_without_the_secret() {
    let console = console();
    let now_s = StoppedClock.wall_ms() / 1000;
    for (id, secret, time_s, status) in [
        ("KV1", "secret of KV1", now_s, 200),
        ("KV2", "secret of KV2", now_s - 900, 200),
        ("KV2", "secret of KV2", now_s - 901, 401),
        ("KV2", "secret of KV2", now_s + 901, 401),
        ("KV1", "secret of KV2", now_s, 401),
    ] {
        let signature = admin_api::keys::sign_on::sign_in_signature(id, secret.as_bytes(), time_s);
        let body = json!({ "id": id, "time_s": time_s, "signature": signature }).to_string();
        let (response, _) = send_request(&console, "POST /v1/session", &[], &body).await;
        assert_eq!(response.status().as_u16(), status, "{body}");
    }
}

#[tokio::test]
async fn links_are_exchanged_for_sessions() {
    let console = console();
    let wrong = r#"{"token": "a wrong token"}"#;
    let (response, body) = send_request(&console, "POST /v1/session", &[], wrong).await;
    assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
    assert!(!body.contains("a wrong token"), "{body}");

    for credentials in [ADMIN, ALICE] {
        let wanted = credentials.replace('}', r#", "wants_link": true}"#);
        let link = sign_in(&console, &wanted).await;
        let headers = [("authorization", &*link)];
        let (_, seen) = send_request(&console, "GET /b", &headers, "").await;
        assert!(!seen.contains("X-Amz-"), "{seen}");

        let link = link.strip_prefix("Bearer ").unwrap();
        let renewal = json!({ "link": link, "wants_link": true }).to_string();
        let (response, _) = send_request(&console, "POST /v1/session", &[], &renewal).await;
        assert_eq!(response.status(), StatusCode::FORBIDDEN);

        let session = sign_in(&console, &json!({ "link": link }).to_string()).await;
        let headers = [("authorization", &*session)];
        let (response, seen) = send_request(&console, "GET /b", &headers, "").await;
        assert!(seen.contains("X-Amz-Signature"), "{seen}");
        assert_eq!(response.headers()[header::CACHE_CONTROL], "no-store");

        let again = json!({ "link": link }).to_string();
        let (response, _) = send_request(&console, "POST /v1/session", &[], &again).await;
        assert_eq!(response.status(), StatusCode::FORBIDDEN);
    }
    let forged = r#"{"link": "kvfs-link.admin.9999999999.00"}"#;
    let (response, _) = send_request(&console, "POST /v1/session", &[], forged).await;
    assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn ten_wrong_secrets_pause_the_sign_in() {
    for right in [ADMIN, ALICE] {
        let console = console();
        let wrong = right.replace("\"}", "?\"}");
        for _ in 0..10 {
            sign_in(&console, right).await;
            let (response, _) = send_request(&console, "POST /v1/session", &[], &wrong).await;
            assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
        }
        let (response, _) = send_request(&console, "POST /v1/session", &[], right).await;
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
    }
}

#[tokio::test]
async fn paths_belong_to_the_console_or_to_others() {
    let console = console();
    let browser = ("accept", "text/html,*/*");
    let (gateway, bucket) = (("host", "a:8000"), ("host", "b.S3.example.org:8000"));
    // Path, headers, owner
    #[rustfmt::skip]
    let cases = [
        ("/", vec![browser, gateway], "redirect"),
        ("/ui", vec![], "redirect"),
        ("/ui/", vec![gateway], "console"),
        ("/ui/view.js", vec![gateway], "console"),
        ("/", vec![gateway], "S3"),
        ("/?x", vec![browser, gateway], "S3"),
        ("/", vec![browser, ("authorization", "AWS4")], "S3"),
        ("/uiq/key", vec![gateway], "S3"),
        ("/", vec![browser, bucket], "bucket"),
        ("/ui/key", vec![bucket], "bucket"),
        ("/v1/b", vec![gateway], "API"),
    ];
    for (path, headers, owner) in cases {
        let (response, body) = send_request(&console, &format!("GET {path}"), &headers, "").await;
        let policy = response.headers().get(header::CONTENT_SECURITY_POLICY);
        let policy = policy.map(|policy| policy.to_str().unwrap());
        let found = match policy {
            _ if response.status().is_redirection() => "redirect",
            Some(sandbox::OWN_ORIGIN) => "S3",
            Some(_) => "console",
            None if path.starts_with("/v1/") => "API",
            None if body.starts_with(path) => "bucket",
            None => "nobody",
        };
        assert_eq!(found, owner, "{path} {headers:?}");
    }

    let (response, _) = send_request(&console, "PUT /ui/index.html", &[], "an object").await;
    assert_eq!(response.status(), StatusCode::METHOD_NOT_ALLOWED);
}

#[tokio::test]
async fn paused_zip_downloads_leave_room_for_others() {
    let console = console();
    let mut paused = Vec::new();
    for (credentials, share) in [(ALICE, 8), (ADMIN, 4)] {
        let session = sign_in(&console, credentials).await.replace("Bearer ", "");
        for nth in 0..=share {
            let form = Body::from(format!("session={session}&bucket=docs&name=a"));
            let request = Request::builder().method("POST").uri(ZIP).body(form);
            let response = console.clone().oneshot(request.unwrap()).await.unwrap();
            assert_eq!(response.status().is_success(), nth < share);
            paused.push(response);
        }
    }
}

mod fuzz {
    use std::panic::AssertUnwindSafe;

    use testkit::fuzz::edit;
    use testkit::fuzz_target;

    use super::*;

    #[test]
    fn console_refuses_every_body_without_a_secret() {
        #[rustfmt::skip]
        let samples = [
            (SESSION,  r#"{|"id"|:|"KV2"|,|"time_s"|:|1790000000|,|"signature"|:|"00"|}"#),
            (SESSION,  r#"{|"link"|:|"kvfs-link.admin.1.00"|,|"wants_link"|:|false|}"#),
            (PROVIDER, r#"{|"issuer"|:|"a"|,"redirect_uri":"b","state":"c","nonce":"d"|,"verifier":"e"|}"#),
            (ZIP,      "session|=|kvfs-session|.|admin|.|1|.|00|&|bucket|=|docs|&|name|=|a%2F"),
        ];
        #[rustfmt::skip]
        let words = [
            "\"token\"", "\"secret\"", "\"$serde_json::private::RawValue\"", "{", "[", "\"", ":", ",",
            "null", "18446744073709551615", "&", "=", "%", "%ff", "%0a", "+",
        ];
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().build().unwrap();
        let runtime = AssertUnwindSafe(&runtime);
        fuzz_target!(|input: &[u8]| {
            let (nth, input) = input.split_first().unwrap_or((&0, &[]));
            let (path, sample) = samples[usize::from(*nth) % samples.len()];
            let request = Request::post(path).body(Body::from(edit(sample, input, &words)));
            let response = runtime.block_on(console().oneshot(request.unwrap()));
            assert!(response.unwrap().status().is_client_error());
        });
    }
}
