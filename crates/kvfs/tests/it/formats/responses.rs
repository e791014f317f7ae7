//! Requests to a golden store, with the responses of the version that wrote it. A golden store is a
//! saved store that all later releases must open.
//!
//! This version must give the same responses. It may add fields and elements.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use bootstrap::SystemClock;
use client::s3::S3Path;
use client::{NativeError, S3, TcpConnector};
use domain::ChunkId;
use domain::sigv4::AccessKey;
use harness::RoleCluster;
use http::{HeaderMap, HeaderName};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::support::{Requests, wait};

/// The file with the requests and responses, in the directory of the store.
pub const FILE: &str = "responses.jsonl";

/// Headers that describe what is stored.
#[rustfmt::skip]
const HEADERS: [&str; 10] = [
    "etag", "content-type", "last-modified", "x-amz-version-id", "x-amz-meta-color",
    "x-amz-tagging-count", "x-amz-object-lock-mode", "x-amz-object-lock-retain-until-date",
    "x-amz-object-lock-legal-hold", "x-kvfs-author",
];

/// The fields of a node that are stored. The others describe the moment or the machine.
#[rustfmt::skip]
const OF_NODES: [&str; 9] =
    ["id", "name", "addr", "state", "class", "domain", "weight", "incarnation", "lost"];

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Request {
    /// The arguments of `kvfs`.
    Command(Vec<String>),
    /// The path and query of a get without other credentials.
    Url(String),
    S3(S3Request),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct S3Request {
    /// The id and the secret of an access key.
    pub key: (String, String),
    /// Such as `GET bucket/key?versionId=1`, without percent-encoding.
    pub line: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub body: String,
}

#[derive(Serialize, Deserialize)]
struct Exchange {
    request: Request,
    response: Value,
}

/// Sends the requests in order, and returns the contents of [`FILE`].
pub fn record(store: &RoleCluster, requests: Vec<Request>) -> String {
    let line = |request: Request| {
        let response = send(store, &request);
        serde_json::to_string(&Exchange { request, response }).unwrap() + "\n"
    };
    requests.into_iter().map(line).collect()
}

/// Repeats the recorded requests, if the store has any.
pub fn check(store: &RoleCluster) {
    let Ok(file) = fs::File::open(store.dir.join("kvfs-data").join(FILE)) else {
        return;
    };
    for exchange in serde_json::Deserializer::from_reader(file).into_iter() {
        let Exchange { request, response } = exchange.unwrap();
        let found = send(store, &request);
        assert!(
            contains(&found, &response),
            "{request:?}\nrecorded: {response}\n   found: {found}"
        );
    }
}

/// Returns whether `found` equals `recorded`, except for further fields.
fn contains(found: &Value, recorded: &Value) -> bool {
    match (found, recorded) {
        (Value::Object(found), Value::Object(recorded)) => recorded.iter().all(|(name, value)| {
            found
                .get(name)
                .is_some_and(|actual| contains(actual, value))
        }),
        (Value::Array(found), Value::Array(recorded)) => {
            let mut pairs = found.iter().zip(recorded);
            found.len() == recorded.len() && pairs.all(|(actual, value)| contains(actual, value))
        }
        _ => found == recorded,
    }
}

fn send(store: &RoleCluster, request: &Request) -> Value {
    let mut response = match request {
        Request::Command(arguments) => {
            let arguments = arguments.iter().map(String::as_str);
            let mut arguments: Vec<_> = arguments.chain(["--output", "json"]).collect();
            // Golden stores never change, so they name this command as it was called then.
            if arguments.starts_with(&["bucket", "policy"]) {
                arguments[1] = "redundancy";
            }
            let output = super::run(&store.dir, &arguments);
            serde_json::from_slice(&output.stdout).unwrap()
        }
        Request::Url(target) => match store.raw("GET", target, &[], b"") {
            response if response.status == 200 => {
                describe(|name| response.header(name), &response.body)
            }
            refused => json!({ "status": refused.status }),
        },
        Request::S3(request) => request.send(store),
    };
    remove_volatile(&mut response);
    response
}

impl S3Request {
    /// Sends the request, and describes the response.
    pub fn send(&self, store: &RoleCluster) -> Value {
        self.send_bytes(store, self.body.clone().into_bytes())
    }

    /// Like [`Self::send`], with a body that need not be text.
    pub fn send_bytes(&self, store: &RoleCluster, body: Vec<u8>) -> Value {
        let key = AccessKey {
            id: self.key.0.clone(),
            secret: self.key.1.clone().into_bytes(),
            region: "us-east-1".into(),
        };
        let (connector, clock) = (Arc::new(TcpConnector), Arc::new(SystemClock::new()));
        let s3 = S3::new(connector, clock, &store.edge().address, key);

        let (method, target) = self.line.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        let query = query.split('&').filter(|pair| !pair.is_empty());
        let query = query.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let target = S3Path {
            bucket,
            key: key.as_bytes(),
            query: &query.collect::<Vec<_>>(),
        };
        let header = |(name, value): (&String, &String)| {
            (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())
        };
        let headers: HeaderMap = self.headers.iter().map(header).collect();

        let sent = s3.send_request(method.parse().unwrap(), target, headers, body);
        match wait(async { Ok(sent.await) }) {
            Ok((headers, body)) => {
                let header = |name: &str| {
                    headers
                        .get(name)
                        .map_or("", |value| value.to_str().unwrap())
                };
                describe(|name| header(name).into(), &body)
            }
            Err(NativeError::Refused { status, .. }) => json!({ "status": status.as_u16() }),
            Err(error) => panic!("{}: {error}", self.line),
        }
    }
}

/// Describes a successful response: its headers, and its XML elements or the hash of its body.
fn describe(header: impl Fn(&str) -> String, body: &[u8]) -> Value {
    let mut response = json!({});
    for name in HEADERS.into_iter().filter(|name| !header(name).is_empty()) {
        response[name] = header(name).into();
    }
    match std::str::from_utf8(body) {
        Ok(xml) if xml.starts_with("<?xml") => response["xml"] = json!(elements(xml)),
        _ => response["sha256"] = ChunkId::of(body).to_string().into(),
    }
    response
}

/// Returns the texts of the innermost elements, by their names and in order.
fn elements(xml: &str) -> BTreeMap<&str, Vec<&str>> {
    let mut elements = BTreeMap::<_, Vec<_>>::new();
    for (name, text) in xml.split('<').filter_map(|part| part.split_once('>')) {
        if !text.trim().is_empty() {
            elements.entry(name).or_default().push(text);
        }
    }
    elements
}

fn remove_volatile(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            if fields.contains_key("incarnation") {
                fields.retain(|name, _| OF_NODES.contains(&name.as_str()));
            }
            // `Location` contains the port, which differs in each run.
            fields.remove("Location");
            fields.remove("RequestId");
            fields.remove("last_used_at");
            fields.values_mut().for_each(remove_volatile);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_volatile),
        _ => {}
    }
}
