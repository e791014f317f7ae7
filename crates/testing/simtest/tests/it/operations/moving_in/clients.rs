//! The requests of the store's clients, and their comparison with the model.

use bytes::Bytes;
use cli::restore_plan::Candidates;
use client::s3::S3Path;
use client::{HttpError, Payload, S3};
use futures_util::future::join_all;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use s3_wire::plans::restore::{Apply, Check, Goal, HistoryGoal, Reach, Scan, Scope, Start};
use s3_wire::plans::{PARAMETER, PlanRequest};
use s3_wire::settings::replication::arn_of;
use s3_wire::xml::Element;
use sim::process_id::ProcessId::Server;
use tokio::time::Instant;

use super::model::{Listed, Model, Object};
use super::world::World;
use super::{PLAIN, VERSIONED};
use crate::support::{SECOND, pass};

/// The bucket to which [`VERSIONED`] can be replicated. It gets the current objects.
pub const REPLICA: &str = "replica";

const ENCRYPTION: &str = "x-amz-server-side-encryption";

/// The attempts of a request, one second apart. They outlast an election.
const ATTEMPTS: usize = 15;

/// The response to a request.
#[derive(Debug)]
pub struct Response {
    /// 0 if the response was missing or incomplete. `body` then has the error.
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// A request that changes the store.
enum Write<'a> {
    /// An S3 request in the form of [`send`], with its body.
    Request(String, Bytes),
    /// The requests of `kvfs undo` for a key of [`PLAIN`].
    Undo(&'a str),
}

impl Response {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    fn may_be_repeated(&self) -> bool {
        self.status == 0 || self.status == 503
    }
}

impl World {
    /// Sends a request in the form of [`send`] with the root key.
    pub async fn send(&self, line: &str, body: &str) -> Response {
        let body = Bytes::copy_from_slice(body.as_bytes());
        send(self.s3(), line, body).await
    }

    /// Sends a request that can be repeated, and that must succeed.
    pub async fn ok(&self, line: &str, body: &str) -> Response {
        let mut response = self.send(line, body).await;
        for _ in 1..ATTEMPTS {
            if response.may_be_repeated() {
                pass(SECOND).await;
                response = self.send(line, body).await;
            }
        }
        assert!(
            (200..300).contains(&response.status),
            "{line}: {response:?}"
        );
        response
    }

    /// Asserts the status of a request without a body.
    pub async fn expect_status(&self, line: &str, status: u16) {
        let response = self.send(line, "").await;
        assert_eq!(response.status, status, "{line}: {}", response.text());
    }

    /// Puts an object. Like the other writes, it returns `false` if a fault has prevented that.
    pub async fn put(&mut self, bucket: &str, key: &str, object: Object) -> bool {
        let line = format!("PUT /{bucket}/{key} {}", encryption_header(&object));
        let write = Write::Request(line, object.bytes.clone());
        self.replace(bucket, key, Some(object), &write).await
    }

    /// Copies the version with the path `from`, whose content is `object`.
    pub async fn copy(&mut self, from: &str, bucket: &str, key: &str, object: Object) -> bool {
        let encryption = encryption_header(&object);
        let line = format!("PUT /{bucket}/{key} x-amz-copy-source:{from} {encryption}");
        let write = Write::Request(line, Bytes::new());
        self.replace(bucket, key, Some(object), &write).await
    }

    /// Deletes the current object of a key.
    pub async fn delete(&mut self, bucket: &str, key: &str) -> bool {
        let write = Write::Request(format!("DELETE /{bucket}/{key}"), Bytes::new());
        self.replace(bucket, key, None, &write).await
    }

    /// Deletes the version of a key at this position, where the oldest one has 0.
    pub async fn delete_version(&mut self, bucket: &str, key: &str, nth: usize) -> bool {
        self.check_list(bucket).await;
        let mut after = self.model.clone();
        let id = after.versions(bucket, key).remove(nth).id.unwrap();
        let line = format!("DELETE /{bucket}/{key}?versionId={id}");
        let write = Write::Request(line, Bytes::new());
        self.write(bucket, after, &write).await
    }

    /// Brings back what the last change of a key of [`PLAIN`] has replaced or deleted.
    pub async fn undo(&mut self, key: &str) -> bool {
        let object = self.model.replaced[key].clone();
        self.replace(PLAIN, key, Some(object), &Write::Undo(key))
            .await
    }

    /// Lets a bucket keep what is replaced or deleted from now on.
    pub async fn keep_history(&self, bucket: &str) {
        let line = format!("kvfs bucket history {bucket} --keep 1d");
        self.expect(&line, 0, "").await;
    }

    /// Creates a bucket that shares the objects of [`PLAIN`].
    pub async fn fork(&mut self, name: &str) {
        let line = format!("kvfs bucket fork {PLAIN} {name}");
        self.expect(&line, 0, "").await;
        let keys = self.model.buckets[PLAIN].clone();
        self.model.buckets.insert(name.to_string(), keys);
    }

    /// Replicates [`VERSIONED`] to [`REPLICA`], which is in the same store.
    pub async fn replicate(&self) {
        self.ok(&format!("PUT /{REPLICA}"), "").await;
        let url = format!("s3+http://{}/{REPLICA}", Server(0).address());
        self.put_target(REPLICA, url, &["admin"]).await;
        let line = format!("PUT /{VERSIONED}?replication");
        self.ok(&line, &replication_rule(REPLICA)).await;
    }

    /// Waits until [`REPLICA`] has each current object of [`VERSIONED`]. A restored store replaces
    /// no copy there without a resync, so this starts one if the status advises it.
    pub async fn until_replicated(&self) {
        let begun = Instant::now();
        let mut has_resynced = false;
        for key in self.model.buckets[VERSIONED].keys() {
            let Some(object) = self.model.current(VERSIONED, key) else {
                continue;
            };
            let line = format!("GET /{REPLICA}/{key}");
            let what = format!("the replica of {key} has {object:?}");
            loop {
                let response = self.send(&line, "").await;
                if response.status == 200 && response.body == object.bytes {
                    break;
                }
                let warnings = self.status().await.warnings;
                let mut texts = warnings.iter().map(|warning| &warning.text);
                if !has_resynced && texts.any(|text| text.contains("--resync")) {
                    let arn = arn_of(REPLICA);
                    let resync = format!("PUT /{VERSIONED}?replication-reset&arn={arn}");
                    self.ok(&resync, "").await;
                    has_resynced = true;
                }
                self.keep_waiting(&what, begun, 2 * SECOND).await;
            }
        }
        self.note("all is replicated");
    }

    /// Compares the lists of all buckets with the model, and reads all versions.
    pub async fn check_all(&mut self) {
        for bucket in Vec::from_iter(self.model.buckets.keys().cloned()) {
            self.check_list(&bucket).await;
        }

        let objects = self.model.objects();
        let mut reads = Vec::new();
        for (path, object) in &objects {
            reads.push(self.check_read(path, object, 0));
        }
        join_all(reads).await;
    }

    /// Compares the list of a bucket with the model.
    pub async fn check_list(&mut self, bucket: &str) {
        let listed = self.list(bucket).await;
        if let Err(difference) = self.model.compare(bucket, &listed) {
            panic!("{difference}");
        }
    }

    /// Reads a version from the byte `start` on. The store must send its bytes, unless the source
    /// is down and still has them.
    pub async fn check_read(&self, path: &str, object: &Object, start: usize) {
        let mut line = format!("GET {path}");
        if start > 0 {
            line += &format!(" range:bytes={start}-");
        }

        for _ in 0..ATTEMPTS {
            let response = self.send(&line, "").await;
            if response.status == 200 || response.status == 206 {
                let is_equal = response.body == object.bytes.slice(start..);
                assert!(is_equal, "{line} has other bytes than {object:?}");
                let is_encrypted = response.headers.contains_key(ENCRYPTION);
                let is_exposed = object.encryption.is_some() && !is_encrypted;
                assert!(!is_exposed, "{line} is not {object:?}, but plaintext");
                return;
            }

            let is_at_source = self.source.has(object);
            let failure = format!(
                "{line} ({object:?}; at the source: {is_at_source}) has failed with {}: {}",
                response.status,
                response.text()
            );
            assert!(response.may_be_repeated(), "{failure}");
            if is_at_source && !self.source.is_up() {
                return;
            }
            self.note(failure);
            pass(SECOND).await;
        }
        panic!("{line} keeps failing");
    }

    fn s3(&self) -> &S3 {
        self.site.clients[self.server].s3()
    }

    async fn list(&self, bucket: &str) -> Vec<Listed> {
        let document = self.ok(&format!("GET /{bucket}?versions"), "").await.body;
        let root = Element::parse(&document, "ListVersionsResult").unwrap();
        let mut listed = Vec::new();
        for entry in &root.children {
            if entry.name == "Version" || entry.name == "DeleteMarker" {
                let has_bytes = entry.name == "Version";
                listed.push(Listed {
                    key: entry.required("Key").unwrap().to_string(),
                    id: entry.required("VersionId").unwrap().to_string(),
                    length: has_bytes.then(|| entry.required("Size").unwrap().parse().unwrap()),
                });
            }
        }
        listed
    }

    /// Sends a write that gives a key this object, or that deletes it.
    async fn replace(
        &mut self,
        bucket: &str,
        key: &str,
        object: Option<Object>,
        write: &Write<'_>,
    ) -> bool {
        self.note(format!("a client gives {bucket}/{key} {object:?}"));
        let mut after = self.model.clone();
        after.write(bucket, key, object);
        self.write(bucket, after, write).await
    }

    /// Sends a write that must lead to the state `after`. If its outcome is unknown, the list of
    /// the bucket shows whether it has taken effect.
    async fn write(&mut self, bucket: &str, mut after: Model, write: &Write<'_>) -> bool {
        for _ in 0..ATTEMPTS {
            let result = self.attempt(write).await;
            let listed = self.list(bucket).await;
            let Err(difference) = after.compare(bucket, &listed) else {
                self.model = after;
                return true;
            };

            assert!(result.is_err(), "after a successful write, {difference}");
            self.check_list(bucket).await;
            if self.has_full_disks || !self.source.is_up() {
                return false;
            }
            pass(SECOND).await;
        }
        panic!("a write keeps failing without a fault");
    }

    async fn attempt(&self, write: &Write<'_>) -> Result<(), String> {
        let server = Server(self.server);
        match write {
            Write::Request(line, body) => {
                let response = send(self.s3(), line, body.clone()).await;
                let text = response.text();
                self.note(format!("{server}: {line} -> {}", response.status));

                // A copy can report its error after the status.
                if (200..300).contains(&response.status) && !text.contains("<Error>") {
                    return Ok(());
                }
                let is_fault = response.may_be_repeated() || [200, 507].contains(&response.status);
                assert!(is_fault, "{line} has failed: {text}");
                self.note(&text);
                Err(text)
            }
            Write::Undo(key) => {
                let result = Box::pin(undo(self.s3(), key)).await;
                self.note(format!("{server}: undo {key} -> {result:?}"));
                result
            }
        }
    }
}

/// Sends a request such as `GET /bucket/key?name=value header:value`.
pub async fn send(s3: &S3, line: &str, body: Bytes) -> Response {
    let mut words = line.split_whitespace();
    let method: Method = words.next().unwrap().parse().unwrap();
    let target = &words.next().unwrap()[1..];
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    let query = Vec::from_iter(s3_wire::query::raw_pairs(query));
    let mut headers = HeaderMap::new();
    for word in words {
        let (name, value) = word.split_once(':').unwrap();
        let name: HeaderName = name.parse().unwrap();
        headers.insert(name, HeaderValue::from_str(value).unwrap());
    }

    let s3 = s3.clone().signing_headers();
    let path = S3Path {
        bucket,
        key: key.as_bytes(),
        query: &query,
    };
    let exchange = Box::pin(async {
        let mut download = s3.send(method, path, headers, Payload::Bytes(body)).await?;
        let received = download.bytes(1 << 20).await?;
        Ok::<_, HttpError>(Response {
            status: download.status.as_u16(),
            headers: download.headers,
            body: received,
        })
    });
    exchange.await.unwrap_or_else(|error| Response {
        status: 0,
        headers: HeaderMap::new(),
        body: error.to_string().into(),
    })
}

/// Returns the document of a rule that replicates to the target with this name.
pub fn replication_rule(target: &str) -> String {
    format!(
        "<ReplicationConfiguration><Rule><Status>Enabled</Status><Destination>\
         <Bucket>arn:aws:s3:::{target}</Bucket></Destination></Rule></ReplicationConfiguration>"
    )
}

fn encryption_header(object: &Object) -> String {
    let header = object.encryption.map(|name| format!("{ENCRYPTION}:{name}"));
    header.unwrap_or_default()
}

async fn undo(s3: &S3, key: &str) -> Result<(), String> {
    let scope = Scope {
        prefix: key.into(),
        reach: Reach::Key,
    };
    let goal = Goal::History(HistoryGoal {
        start: Start::LastChange,
        until: None,
        only_deletes: false,
        deletes_new: false,
    });
    let mut candidates = Candidates::default();
    let mut scan = Scan::Begin { scope, goal };
    let state = loop {
        let page = send_plan(s3, &scan).await?;
        candidates.add(page.candidates);
        if !page.more {
            break page.state;
        }
        scan = Scan::Continue { state: page.state };
    };

    let keys = Vec::from_iter(candidates.into_keys().into_iter().map(|found| found.ends));
    let checked = send_plan(s3, &Check { state, keys }).await?;
    let Some(planned) = checked.keys.into_iter().flatten().next() else {
        return Err("the history has nothing to bring back".into());
    };
    if let Some(error) = planned.error {
        return Err(error.message);
    }

    let apply = Apply {
        state: checked.state,
        steps: vec![planned.step],
    };
    let outcomes = send_plan(s3, &apply).await?.outcomes;
    let error = outcomes.into_iter().find_map(|outcome| outcome.error);
    error.map_or(Ok(()), |error| Err(error.message))
}

async fn send_plan<R: PlanRequest>(s3: &S3, request: &R) -> Result<R::Response, String> {
    let path = S3Path {
        bucket: PLAIN,
        key: b"",
        query: &[(PARAMETER, ""), ("name", R::NAME)],
    };
    let document = Bytes::from(serde_json::to_vec(request).unwrap());
    let sent = Box::pin(s3.send_signed_document(Method::PUT, path, document)).await;
    let response = sent.map_err(|error| error.to_string())?;
    Ok(serde_json::from_slice(&response).unwrap())
}
