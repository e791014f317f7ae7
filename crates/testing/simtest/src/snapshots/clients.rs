//! The S3 requests of a run, and the record of those that were acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use admin_api::keys::access_key_id;
use api::headers::ACCEPT_OUTDATED;
use bootstrap::client_file::ClientFile;
use bytes::Bytes;
use client::NativeError;
use client::s3::S3Path;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use sim::configs::{SERVER_BUCKET, SERVER_DIR};
use sim::process_id::ProcessId::Server;
use tokio::time::timeout;

use super::{Promise, Run, seconds};

/// Time after which a client gives up a request.
const REQUEST_SECONDS: u64 = 2;

/// Number of attempts of a request that must succeed. They leave time for several elections.
pub(super) const ATTEMPTS: usize = 10;

/// An object, which is written at most once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Object(u32);

/// The acknowledged changes.
#[derive(Default)]
pub(super) struct Ledger {
    count: u32,
    /// Whether each object must exist or must be gone.
    pub exists: BTreeMap<Object, bool>,
    /// The objects that a sole voter has acknowledged before it could hear from the others.
    pub alone: BTreeSet<Object>,
}

impl Object {
    /// Returns the content. Every second object is empty, so that its put needs no data disk.
    fn content(self) -> Bytes {
        self.to_string().repeat(self.0 as usize % 2).into()
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "object-{:04}", self.0)
    }
}

impl Run<'_> {
    /// Sends one put of a new object. Returns the object if the put was acknowledged.
    pub(super) async fn try_put(&mut self, server: usize) -> Result<Object, String> {
        let object = Object(self.ledger.count);
        self.ledger.count += 1;
        let response = self.send(server, Method::PUT, object, object.content());
        response.await.map_err(|error| error.to_string())?;
        self.notes.counts.acknowledged += 1;
        self.ledger.exists.insert(object, true);
        Ok(object)
    }

    /// Sends puts until `count` are acknowledged.
    pub(super) async fn put(&mut self, server: usize, count: usize) -> Result<(), String> {
        let (mut done, mut failures) = (0, 0);
        while done < count {
            match self.try_put(server).await {
                Ok(_) => done += 1,
                Err(error) if failures == ATTEMPTS => {
                    return Err(format!("{} accepts no puts: {error}", Server(server)));
                }
                Err(_) => {
                    failures += 1;
                    self.pass(seconds(1)).await;
                }
            }
        }
        Ok(())
    }

    /// Deletes the first object.
    pub(super) async fn delete_first(&mut self, server: usize) -> Result<(), String> {
        let object = Object(0);
        let response = self.send(server, Method::DELETE, object, Bytes::new());
        response.await.map_err(|error| error.to_string())?;
        self.ledger.exists.insert(object, false);
        Ok(())
    }

    /// Returns whether a server has an object. Wrong bytes break a promise.
    pub(super) async fn has(&mut self, server: usize, object: Object) -> Result<bool, String> {
        match self.send(server, Method::GET, object, Bytes::new()).await {
            Ok(bytes) => {
                if bytes != object.content() {
                    let how = format!("{} returns wrong bytes for {object}", Server(server));
                    self.report(Promise::RightResponses, how);
                }
                Ok(true)
            }
            Err(NativeError::Refused { status, .. }) if status == StatusCode::NOT_FOUND => {
                Ok(false)
            }
            Err(error) => Err(format!("{} on {}: {error}", object, Server(server))),
        }
    }

    /// Compares the responses of a server with the ledger, for the first `limit` objects and the
    /// last one. Stops at the first request that fails, which breaks no promise by itself.
    pub(super) async fn read(&mut self, server: usize, limit: usize) -> Result<(), String> {
        let mut objects = Vec::from_iter(self.ledger.exists.clone());
        let last = objects.pop();
        objects.truncate(limit);
        objects.sort_by_key(|(_, exists)| !exists);
        for (object, exists) in objects.into_iter().chain(last) {
            if self.has(server, object).await? != exists {
                let verb = if exists {
                    "denies"
                } else {
                    "serves the deleted"
                };
                let how = format!("{} {verb} {object}", Server(server));
                self.report(Promise::RightResponses, how);
            }
        }
        Ok(())
    }

    /// Returns the objects of the ledger that a server lists, or `None` if the listing fails.
    pub(super) async fn list(&self, server: usize) -> Option<BTreeSet<Object>> {
        let target = S3Path {
            bucket: SERVER_BUCKET,
            key: b"",
            query: &[("list-type", "2")],
        };
        // List as `kvfs ls` does on a server, which works even if the metadata is outdated.
        let path = Path::new(SERVER_DIR).join("client.toml");
        let file =
            String::from_utf8(platform::disk::read(self.site.files(server), &path).ok()?).ok()?;
        let secret = ClientFile::parse(&file).ok()?.access_secret?;
        let s3 = self.site.clients[server].s3().clone();
        let s3 = s3.with_key(&access_key_id(&secret), secret.as_bytes());
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT_OUTDATED, HeaderValue::from_static("true"));

        let request = s3.send_request(Method::GET, target, headers, "");
        let (_, body) = timeout(seconds(REQUEST_SECONDS), request)
            .await
            .ok()?
            .ok()?;
        let text = String::from_utf8_lossy(&body);
        let objects = self.ledger.exists.keys().copied();
        Some(BTreeSet::from_iter(objects.filter(|object| {
            text.contains(&format!("<Key>{object}</Key>"))
        })))
    }

    async fn send(
        &mut self,
        server: usize,
        method: Method,
        object: Object,
        body: Bytes,
    ) -> Result<Bytes, NativeError> {
        self.notes.counts.operations += 1;
        let key = object.to_string();
        let request = self.site.clients[server].send(method, key.as_bytes(), body);
        let response = timeout(seconds(REQUEST_SECONDS), request).await;
        response.map_err(|elapsed| NativeError::Unreachable {
            address: Server(server).address(),
            reason: elapsed.to_string(),
        })?
    }
}
