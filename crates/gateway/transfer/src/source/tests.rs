//! Tests the client against a source that sends scripted responses, and records the requests.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use async_trait::async_trait;
use client::{Connector, Endpoint};
use domain::moving::freeing::{SourceRules, Verdict};
use futures_util::StreamExt;
use platform::sync::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::*;
use crate::remote::{Credentials, Settings};

/// The ETag of `123456789`.
const ETAG: &str = "25f9e794323b453885f5181f1b624d0b";

/// Responds to one request on each connection.
#[derive(Clone, Default)]
struct Script {
    responses: Arc<Mutex<VecDeque<String>>>,
    requests: Arc<Mutex<Vec<String>>>,
}

#[async_trait]
impl Connector for Script {
    async fn connect(&self, _: &str) -> io::Result<Box<dyn client::Stream>> {
        let (ours, mut theirs) = tokio::io::duplex(1 << 16);
        let script = self.clone();
        tokio::spawn(async move {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(char::from(theirs.read_u8().await?));
            }
            script.requests.lock().push(head);
            let response = script.responses.lock().pop_front().unwrap_or_default();
            theirs.write_all(response.as_bytes()).await
        });
        Ok(Box::new(ours))
    }
}

impl Script {
    /// Returns the method of each request so far.
    fn methods(&self) -> String {
        let requests = self.requests.lock().clone();
        let methods = requests.iter().filter_map(|head| head.split(' ').next());
        Vec::from_iter(methods).join(" ")
    }
}

fn scripted(responses: Vec<String>) -> (Source, Script) {
    let script = Script::default();
    script.responses.lock().extend(responses);
    let remote = Remote::new(Settings {
        name: "source.test".into(),
        endpoint: Endpoint::at("source.test", false).unwrap(),
        connector: Arc::new(script.clone()),
        credentials: Credentials::fixed("id".into(), "secret".into()),
        region: "us-east-1".into(),
        is_virtual: Some(false),
        bucket: None,
        timeout: Duration::from_secs(600),
    });
    (
        Source::new(remote, "s3+http://source.test".into(), 0xab),
        script,
    )
}

/// Returns a response. Each line of `headers` ends with `\n`.
fn response(status: u16, headers: &str, body: &str) -> String {
    let headers = headers.replace('\n', "\r\n");
    let length = body.len();
    format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\nx-amz-request-id: 1\r\n\
         content-length: {length}\r\n{headers}\r\n{body}"
    )
}

fn bare(status: u16) -> String {
    response(status, "", "")
}

fn error(status: u16, code: &str) -> String {
    response(status, "", &format!("<Error><Code>{code}</Code></Error>"))
}

/// Returns the response to a HEAD of [`original`], with further headers.
fn head(further: &str) -> String {
    let headers =
        format!("etag: \"{ETAG}\"\nlast-modified: Thu, 01 Jan 1970 00:00:05 GMT\n{further}");
    response(200, &headers, "").replace("content-length: 0", "content-length: 9")
}

fn content(status: u16, further: &str, body: &str) -> String {
    response(status, &format!("etag: \"{ETAG}\"\n{further}"), body)
}

fn original(id: Option<&str>) -> SourceVersion {
    SourceVersion {
        key: "k".into(),
        id: id.map(Into::into),
        etag: ETAG.into(),
        size: 9,
        modified_ms: 5999,
        is_marker: false,
    }
}

fn permit(original: &SourceVersion) -> Permit {
    Permit {
        verdict: Verdict::Free,
        deadline: Instant::now() + Duration::from_secs(3600),
        has_versions: original.id.is_some(),
    }
}

#[tokio::test]
async fn only_the_listed_version_is_deleted() {
    use Freed::{Changed, Deleted, Gone, Locked};

    let plain = original(None);
    let null = original(Some("null"));
    let named = original(Some("v1"));
    let marker = SourceVersion {
        etag: String::new(),
        size: 0,
        is_marker: true,
        ..null.clone()
    };
    let twice = |response: String| vec![response; 2];
    let same = head("");
    let with_id = head("x-amz-version-id: v1\n");
    let other_etag = twice(same.replace("25f9", "0000"));
    let other_length = twice(same.replace("length: 9", "length: 8"));
    let other_time = twice(same.replace(":05 ", ":06 "));
    let no_time = twice(same.replace("last-modified", "date"));
    let retained = head("x-amz-object-lock-retain-until-date: 2999-01-01T00:00:00Z\n");
    let released = head("x-amz-object-lock-retain-until-date: 2001-01-01T00:00:00Z\n");
    let held = head("x-amz-object-lock-legal-hold: ON\n");
    let of_marker = response(405, "x-amz-delete-marker: true\n", "");
    let new_marker = response(204, "x-amz-delete-marker: true\n", "");
    let done = || bare(204);
    #[rustfmt::skip]
    let cases = [
        // case                 original responses                               result   deletes
        ("unchanged",           &plain,  vec![same.clone(), done()],             Deleted, 1),
        ("unchanged, by id",    &named,  vec![with_id, done()],                  Deleted, 1),
        ("another ETag",        &null,   other_etag,                             Changed, 0),
        ("another length",      &null,   other_length,                           Changed, 0),
        ("written again",       &null,   other_time,                             Changed, 0),
        ("no time",             &null,   no_time,                                Changed, 0),
        ("the id is ignored",   &named,  twice(same.clone()),                    Changed, 0),
        ("versioning began",    &plain,  vec![same.clone(), new_marker.clone()], Changed, 1),
        ("a failed condition",  &plain,  vec![same.clone(), bare(412)],          Changed, 1),
        ("no conditions",       &plain,  vec![same.clone(), bare(501), done()],  Deleted, 2),
        ("missing",             &named,  vec![bare(404)],                        Gone,    0),
        ("a retention",         &null,   vec![retained],                         Locked,  0),
        ("an ended retention",  &null,   vec![released, done()],                 Deleted, 1),
        ("a legal hold",        &null,   vec![held],                             Locked,  0),
        ("a marker",            &marker, vec![of_marker.clone(), new_marker],    Deleted, 1),
        ("a marker replaced",   &marker, twice(same),                            Changed, 0),
        ("replaced by one",     &null,   vec![of_marker],                        Changed, 0),
    ];
    for (case, original, responses, expected, deletes) in cases {
        let (source, script) = scripted(responses);
        let freed = source.free("b", original, permit(original)).await;
        assert_eq!(freed, Ok(expected), "{case}");
        assert_eq!(
            script.methods().matches("DELETE").count(),
            deletes,
            "{case}"
        );

        let query = original.id.as_ref().map(|id| format!("?versionId={id}"));
        let path = format!(" /b/k{} HTTP", query.unwrap_or_default());
        let reader = format!("{}: {:032x}", api::moving::HEADER_READER, 0xab);
        let requests = script.requests.lock().clone();
        for request in requests {
            assert!(request.contains(&path), "{case}: {request}");
            assert!(request.contains(&reader), "{case}: {request}");
            assert!(!request.contains("bypass"), "{case}: {request}");
        }
    }
}

#[tokio::test]
async fn nothing_is_deleted_after_an_error_or_with_an_old_verdict() {
    let original = original(None);
    for (responses, methods) in [
        (vec![bare(508)], "HEAD"),
        (vec![bare(405)], "HEAD"),
        (vec![head(""), bare(503), bare(204)], "HEAD DELETE"),
    ] {
        let (source, script) = scripted(responses);
        let freed = source.free("b", &original, permit(&original)).await;
        assert!(freed.is_err(), "{freed:?}");
        assert_eq!(script.methods(), methods);
    }

    let (source, script) = scripted(vec![head(""), bare(204)]);
    let old = Permit {
        deadline: Instant::now(),
        ..permit(&original)
    };
    assert_eq!(source.free("b", &original, old).await, Ok(Freed::TooLate));
    assert_eq!(script.methods(), "");
}

/// Returns the name of a result's variant.
fn kind<T>(result: &SourceResult<T>) -> &'static str {
    match result {
        Ok(_) => "found",
        Err(SourceError::Lost(Loss::Missing)) => "missing",
        Err(SourceError::Lost(Loss::Changed)) => "changed",
        Err(SourceError::Unreachable(_)) => "unreachable",
        Err(SourceError::Refused(_)) => "refused",
        Err(SourceError::OwnAddress) => "own address",
        Err(SourceError::Corrupt) => "corrupt",
    }
}

#[tokio::test]
async fn only_the_right_store_can_report_a_loss() {
    let range = |range: &str| content(206, &format!("content-range: bytes {range}\n"), "34");
    let missing = || error(404, "NoSuchVersion");
    let replaced = range("2-3/9").replace("25f9", "0000");
    let cases = [
        (vec![range("2-3/9")], "found"),
        (vec![range("0-1/9")], "unreachable"),
        (vec![content(200, "", "12")], "unreachable"),
        (vec![range("2-3/10")], "changed"),
        (vec![replaced, bare(200)], "changed"),
        (vec![bare(412), bare(200)], "changed"),
        (vec![missing(), bare(200)], "missing"),
        (vec![missing(), bare(404)], "refused"),
        (vec![missing(), bare(503)], "unreachable"),
        (vec![bare(404), bare(200)], "refused"),
        (vec![error(404, "NoSuchBucket")], "refused"),
        (vec![error(508, "KvfsOwnSource")], "own address"),
    ];
    for (responses, expected) in cases {
        let (source, _) = scripted(responses.clone());
        let read = source.read("b", &original(Some("v1")), 2..4).await;
        assert_eq!(kind(&read), expected, "{responses:?}");
    }

    let first_byte = content(206, "content-range: bytes 0-0/9\n", "1");
    for (responses, expected) in [
        (vec![head("")], "found"),
        (vec![bare(404), first_byte], "found"),
        (vec![bare(404), missing(), bare(200)], "missing"),
        (vec![bare(403)], "refused"),
    ] {
        let (source, _) = scripted(responses.clone());
        let described = source.describe("b", &original(None)).await;
        assert_eq!(kind(&described), expected, "{responses:?}");
    }
}

#[tokio::test]
async fn an_original_that_versioning_has_hidden_is_not_lost() {
    let responses = vec![bare(412), bare(200), content(200, "", "123456789")];
    let (source, script) = scripted(responses);
    let read = source.read("b", &original(None), 0..9).await;
    assert_eq!(kind(&read), "found");
    let requests = script.requests.lock().clone();
    assert!(requests[2].contains("/b/k?versionId=null "), "{requests:?}");
}

#[tokio::test(start_paused = true)]
async fn a_failure_names_its_original_only_if_the_source_works() {
    let error = SourceError::Unreachable("it is damaged".into());
    let named = SourceError::Unreachable("for b/k, it is damaged".into());
    for (status, expected) in [(200, Some(named)), (503, None)] {
        let (source, _) = scripted(vec![bare(status)]);
        let found = source.single_failure("b", &original(None), &error).await;
        assert_eq!(found, expected);
    }
}

#[tokio::test]
async fn damaged_bytes_never_arrive_completely() {
    let cut_off = content(200, "", "123456789").replace("6789", "");
    for (response, expected) in [
        (content(200, "", "123456789"), "found"),
        (content(200, "", "123450789"), "corrupt"),
        (cut_off, "unreachable"),
    ] {
        let (source, _) = scripted(vec![response]);
        let reading = source.read("b", &original(None), 0..9).await.unwrap();
        let proof = Proof::of(ETAG, reading.headers(), 1);
        let accept = |digest: Digest| proof.confirms(&[(digest, 9)]);
        let frames = reading.checked(proof.digester(), Box::new(accept));
        let frames: Vec<_> = frames.collect().await;

        assert_eq!(kind(frames.last().unwrap()), expected);
        let bytes: usize = frames.iter().flatten().map(|frame| frame.len()).sum();
        assert_eq!(bytes == 9, expected == "found");
    }
}

#[tokio::test]
async fn a_source_that_refuses_a_list_with_metadata_is_listed_without() {
    let page = "<ListBucketResult><IsTruncated>false</IsTruncated><Contents><Key>k</Key>\
                <Size>9</Size><LastModified>2020-01-01T00:00:00Z</LastModified></Contents>\
                </ListBucketResult>";
    let (source, script) = scripted(vec![
        response(200, "", "<VersioningConfiguration/>"),
        error(400, "InvalidArgument"),
        response(200, "", page),
    ]);
    let mut list = source.list("b").await.unwrap();
    assert_eq!(list.next_key().await.unwrap().unwrap()[0].key, "k");

    let requests = script.requests.lock().clone();
    let has_metadata = requests.iter().map(|head| head.contains("metadata=true"));
    assert_eq!(Vec::from_iter(has_metadata), [false, true, false]);
}

#[tokio::test]
async fn rules_are_absent_only_if_the_source_says_so() {
    let none = || error(404, "NoSuchLifecycleConfiguration");
    let hidden = SourceRules {
        is_hidden: true,
        ..SourceRules::default()
    };
    for (last, expected) in [
        (none(), Some(SourceRules::default())),
        (error(501, "NotImplemented"), Some(SourceRules::default())),
        (error(403, "AccessDenied"), Some(hidden)),
        (response(200, "", "<Other/>"), Some(hidden)),
        (error(403, "InvalidAccessKeyId"), None),
        (error(404, "NoSuchBucket"), None),
        (bare(404), None),
    ] {
        let (source, _) = scripted(vec![none(), none(), last.clone()]);
        assert_eq!(source.rules("b").await.ok(), expected, "{last}");
    }
}

#[test]
fn clocks_differ_only_by_what_a_date_proves() {
    // The request is sent at 100.2 s, and its response arrives at 100.3 s.
    for (date_s, expected) in [(100, 0), (101, 700), (99, -201), (160, 59_700), (9999, 0)] {
        assert_eq!(lead_ms(date_s, 100_200, 100_300), expected, "{date_s}");
    }
}
