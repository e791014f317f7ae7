//! A store whose metadata is outdated lets its operator save what it has, but never suggests that
//! an object does not exist, and accepts no key that may have been revoked.

use std::path::Path;

use bootstrap::client_file::ClientFile;
use client::s3::S3Path;
use client::{Http, HttpRequest, Native, NativeError, S3};
use http::HeaderMap;
use sim::cluster::on_one_thread;
use sim::configs::SERVER_BUCKET;

use super::*;

/// The part of an error message that names the cause.
const CAUSE: &str = "outdated copy of the metadata";

/// The objects that are put between a snapshot and the regression to it.
const LOST: Range<u64> = 100..103;

/// The objects that are put after the regression.
const LATER: Range<u64> = 200..203;

const S3_PORT: u16 = 9000;
const WEBSITE_PORT: u16 = 9003;

/// Lets everybody read the folder `public`, but not list the bucket.
const PUBLIC_FOLDER: &str = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow",
    "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/public/*"}]}"#;

/// Lets everybody list the bucket, but not read its objects.
const PUBLIC_LIST: &str = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow",
    "Principal": "*", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::listed"}]}"#;

const VERSIONING: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

const WEBSITE: &str = "<WebsiteConfiguration><IndexDocument><Suffix>index</Suffix></IndexDocument>\
    <ErrorDocument><Key>public/error</Key></ErrorDocument></WebsiteConfiguration>";

#[test]
fn no_server_denies_an_object_while_the_metadata_is_outdated() {
    on_one_thread(async {
        let (site, lost_version) = roll_back_a_majority().await;
        let mut faults = Vec::new();
        for server in 0..3 {
            let responses = [
                signed_requests(&site, server, &lost_version).await,
                anonymous_requests(&site, server).await,
                native_requests(&site, server).await,
            ];
            for (request, expected, found) in responses.concat() {
                // The response to a HEAD has no body that could name the cause.
                let lacks_cause =
                    expected == 503 && !request.contains("HEAD") && !found.text.contains(CAUSE);
                if found.status != expected || lacks_cause {
                    faults.push(format!("server {server}, {request}: {found:?}"));
                }
            }
        }
        assert!(faults.is_empty(), "{}", faults.join("\n"));
    })
}

#[test]
fn operator_rescues_both_histories_from_outdated_metadata() {
    on_one_thread(async {
        let (site, _) = roll_back_a_majority().await;
        let status = site.run(0, "kvfs status").await.text;
        let sentences = Vec::from_iter(status.split_whitespace()).join(" ");
        for part in [
            "clients can read only public objects, and cannot write",
            "HTTP status 503",
            "`kvfs cp -r`",
        ] {
            assert!(sentences.contains(part), "{status}");
        }
        assert_eq!(simtest::health::contradiction(&status), None);

        for server in 0..3 {
            let listing = rescue(&site, server, "GET /data?list-type=2 outdated")
                .await
                .text;
            let is_listed = |nth: u64| listing.contains(&format!("<Key>{nth}</Key>"));
            assert!(LATER.into_iter().all(is_listed), "{listing}");
            assert!(!LOST.into_iter().any(is_listed), "{listing}");
            for nth in LATER {
                let object = rescue(&site, server, &format!("GET /data/{nth}")).await;
                assert_eq!(object.status, 200, "{object:?}");
            }
        }
        let recover = "kvfs cluster recover --history earlier";
        expect(&site, 0, recover, 0, "is given up").await;

        // The recovered store knows again which objects do not exist.
        for server in 0..3 {
            site.clients[server].until_serving().await.unwrap();
            let given_up = send(&site, server, "GET /data/200", "").await;
            assert_eq!(given_up.status, 404, "{given_up:?}");
        }
        put(&site, 0, LATER).await;
        for server in 0..3 {
            read(&site, server, LOST).await;
            read(&site, server, LATER).await;
        }
    })
}

#[derive(Clone, Debug)]
struct Response {
    status: u16,
    /// The body, or the message of an error.
    text: String,
}

/// A request, the status that it must get, and its response.
type Case = (String, u16, Response);

/// Lets two of three servers continue from an old state, until the third returns and reveals that.
/// Also returns the id of a version that only the third server knows.
async fn roll_back_a_majority() -> (Site, String) {
    let site = start(THREE).await;
    for (request, body) in [
        ("PUT /data?versioning", VERSIONING),
        ("PUT /data?policy", PUBLIC_FOLDER),
        ("PUT /data?website", WEBSITE),
        ("PUT /data/public/old", "old"),
        ("PUT /data/public/error", "There is no such page."),
        ("DELETE /data/4", ""),
        ("PUT /listed", ""),
        ("PUT /listed?policy", PUBLIC_LIST),
        ("PUT /listed/private", "private"),
    ] {
        change(&site, request, body).await;
    }
    pass(10 * SECOND).await;
    site.cluster.stop(Server(2)).await;
    pass(10 * SECOND).await;
    let image = site.files(0).image();

    put(&site, 0, LOST).await;
    for request in ["PUT /data/4", "PUT /data/public/lost", "PUT /lost"] {
        change(&site, request, "").await;
    }
    let path = S3Path {
        bucket: SERVER_BUCKET,
        key: b"1",
        query: &[],
    };
    let s3 = site.clients[0].s3();
    let stored = s3.send_request(Method::PUT, path, HeaderMap::new(), "new");
    let (headers, _) = stored.await.unwrap();
    let lost_version = headers["x-amz-version-id"].to_str().unwrap().to_owned();
    pass(25 * SECOND).await;
    site.cluster.kill(Server(1));
    site.cluster.kill(Server(0));

    for server in 0..3 {
        site.cluster.configure(Server(server), |config| {
            config.gateway.as_mut().unwrap().website_addr = Some(format!(":{WEBSITE_PORT}"));
        });
    }
    site.restore(0, &image);
    site.switch_on(0);
    site.switch_on(2);
    pass(30 * SECOND).await;
    put(&site, 0, LATER).await;
    pass(15 * SECOND).await;
    site.switch_on(1);
    until(&site, 0, |status| status.outdated.is_some()).await;
    pass(30 * SECOND).await;
    (site, lost_version)
}

async fn signed_requests(site: &Site, server: usize, lost_version: &str) -> Vec<Case> {
    let version = format!("GET /data/1?versionId={lost_version}");
    #[rustfmt::skip]
    let requests = [
        ("GET /data/1",                       200),
        ("HEAD /data/1",                      200),
        ("GET /data/1?tagging",               200),
        ("HEAD /data",                        200),
        ("GET /data/100",                     503),
        ("HEAD /data/100",                    503),
        (version.as_str(),                    503),
        // The store has only a delete marker for this key.
        ("GET /data/4",                       503),
        ("GET /data/100?tagging",             503),
        ("GET /data/100?acl",                 503),
        ("GET /data/100?attributes",          503),
        ("GET /data/100?retention",           503),
        ("PUT /data/copy from /data/100",     503),
        ("PUT /data/copy from /lost/key",     503),
        ("DELETE /data/100 of-size 100",      503),
        ("GET /lost/key",                     503),
        ("HEAD /lost",                        503),
        ("GET /lost?location",                503),
        ("GET /",                             503),
        ("GET /data?list-type=2&prefix=100",  503),
        ("GET /data",                         503),
        ("GET /data?versions",                503),
        ("GET /data?uploads",                 503),
        ("GET /lost?list-type=2",             503),
        // A rescue needs listings, and must learn which settings a bucket lacks.
        ("GET / outdated",                    200),
        ("GET /data?list-type=2 outdated",    200),
        ("GET /data?versions outdated",       200),
        ("GET /lost?list-type=2 outdated",    404),
        ("GET /data?lifecycle",               404),
    ];
    let mut cases = Vec::new();
    for (request, status) in requests {
        let built_in = rescue(site, server, request).await;
        cases.push((format!("built-in key: {request}"), status, built_in));
        let root = send(site, server, request, "").await;
        cases.push((format!("root key: {request}"), 503, root));
    }
    cases
}

async fn anonymous_requests(site: &Site, server: usize) -> Vec<Case> {
    #[rustfmt::skip]
    let requests = [
        (S3_PORT,      "store", "/data/public/old",  200),
        // A caller who may not list usually gets 403 for a missing key.
        (S3_PORT,      "store", "/data/public/lost", 503),
        // That caller still cannot tell a missing key from a private object.
        (S3_PORT,      "store", "/data/100",         503),
        (S3_PORT,      "store", "/data/1",           503),
        (S3_PORT,      "store", "/listed",           503),
        // For a caller who may list, 403 never stands for a missing key.
        (S3_PORT,      "store", "/listed/private",   403),
        (S3_PORT,      "store", "/listed/missing",   503),
        (WEBSITE_PORT, "data",  "/public/old",       200),
        (WEBSITE_PORT, "data",  "/public/lost",      503),
        (WEBSITE_PORT, "lost",  "/",                 503),
        (WEBSITE_PORT, "listed", "/",               503),
    ];
    let http = Http::new(site.cluster.connector(), site.cluster.clock().clone(), None);
    let mut cases = Vec::new();
    for (port, host, path, status) in requests {
        let address = format!("{}:{port}", Server(server));
        let request = HttpRequest::new(Method::GET, path).header("host", host);
        let reply = http.send(&address, &request).await.unwrap();
        let response = Response {
            status: reply.status.as_u16(),
            text: String::from_utf8_lossy(&reply.body).into(),
        };
        cases.push((format!("anonymous {host}:{port}{path}"), status, response));
    }
    cases
}

async fn native_requests(site: &Site, server: usize) -> Vec<Case> {
    let file = client_file(site);
    let native = Native::new(
        site.cluster.connector(),
        site.cluster.clock().clone(),
        Server(server).address(),
        file.kid.clone(),
        &file.secret_bytes().unwrap(),
    );
    let mut cases = Vec::new();
    for (bucket, key, status) in [("data", "1", 200), ("data", "100", 503), ("lost", "1", 503)] {
        let get = native.get(bucket, key.as_bytes(), HeaderMap::new()).await;
        let get = response(get.map(|_| String::new()));
        cases.push((format!("native GET {bucket}/{key}"), status, get));
        let head = native.head(bucket, key.as_bytes()).await;
        let head = response(head.map(|_| String::new()));
        cases.push((format!("native HEAD {bucket}/{key}"), status, head));
    }
    for (native, status) in [(native.clone(), 503), (native.accepting_outdated(), 200)] {
        let objects = native.list("data", b"", None).await;
        cases.push((
            "native objects".into(),
            status,
            response(objects.map(|_| String::new())),
        ));
        let buckets = native.buckets(None).await;
        cases.push((
            "native buckets".into(),
            status,
            response(buckets.map(|_| String::new())),
        ));
    }
    cases
}

fn client_file(site: &Site) -> ClientFile {
    let path = Path::new(SERVER_DIR).join("client.toml");
    let text = String::from_utf8(platform::disk::read(site.files(0), &path).unwrap()).unwrap();
    ClientFile::parse(&text).unwrap()
}

async fn change(site: &Site, request: &str, body: &'static str) {
    let response = send(site, 0, request, body).await;
    assert_eq!(response.status, 200, "{request}: {response:?}");
}

/// Sends a request with the root key.
async fn send(site: &Site, server: usize, request: &str, body: &'static str) -> Response {
    send_with(site.clients[server].s3(), request, body).await
}

/// Sends a request with the built-in key.
async fn rescue(site: &Site, server: usize, request: &str) -> Response {
    let secret = client_file(site).access_secret.unwrap();
    let id = admin_api::keys::access_key_id(&secret);
    let s3 = site.clients[server]
        .s3()
        .clone()
        .with_key(&id, secret.as_bytes());
    send_with(&s3, request, "").await
}

/// Sends a request such as `GET /bucket/key?query`. The request can end with `from` and the source
/// of a copy, with `of-size` and the size that the object must have, or with `outdated`, which
/// accepts an outdated listing.
async fn send_with(s3: &S3, request: &str, body: &'static str) -> Response {
    let words = Vec::from_iter(request.split(' '));
    let (path, query) = words[1].split_once('?').unwrap_or((words[1], ""));
    let (bucket, key) = path[1..].split_once('/').unwrap_or((&path[1..], ""));
    let pairs = query.split_terminator('&');
    let pairs = Vec::from_iter(pairs.map(|pair| pair.split_once('=').unwrap_or((pair, ""))));
    let header = match words[2..] {
        ["from", source] => Some(("x-amz-copy-source", source)),
        ["of-size", size] => Some(("x-amz-if-match-size", size)),
        ["outdated"] => Some((api::headers::ACCEPT_OUTDATED, "true")),
        _ if query == "attributes" => Some(("x-amz-object-attributes", "ETag")),
        _ => None,
    };
    let mut headers = HeaderMap::new();
    if let Some((name, value)) = header {
        headers.insert(name, value.parse().unwrap());
    }

    let target = S3Path {
        bucket,
        key: key.as_bytes(),
        query: &pairs,
    };
    let sent = s3.send_request(words[0].parse().unwrap(), target, headers, body);
    let sent = sent.await;
    response(sent.map(|(_, body)| String::from_utf8_lossy(&body).into()))
}

/// Gives every successful response the status 200.
fn response(result: Result<String, NativeError>) -> Response {
    match result {
        Ok(text) => Response { status: 200, text },
        Err(NativeError::Refused {
            status, message, ..
        }) => Response {
            status: status.as_u16(),
            text: message,
        },
        Err(error) => panic!("{error}"),
    }
}
