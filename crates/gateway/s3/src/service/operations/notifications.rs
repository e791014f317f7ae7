//! The rules for event notifications, and the stream of events that `mc watch` reads.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use domain::BucketName;
use domain::feed::{Cursor, Listed, MAX_CHANGES, PageQuery, Start};
use futures_util::stream;
use iam::Identities;
use iam::access::{AccessRequest, Budget, Caller, Case, authorize};
use platform::shares::Permit;
use s3_wire::error::{Code, Result};
use s3_wire::operation::Operation;
use s3_wire::settings::notification::{self, Rule, Source};
use tokio::time::Instant;

use super::changes::{CONFIGURE, LOOK_EVERY, first_page, invalid};
use crate::model::{Bucket, Setting};
use crate::service::context::RequestContext;
use crate::service::origin::Origin;
use crate::service::signer::Signer;
use crate::service::{S3Service, document, empty, set};

/// The permission to read the stream.
const LISTEN: &str = "s3:ListenBucketNotification";

/// The stream shows keys, so a `Deny` of this permission refuses it too.
const LIST: &str = "s3:ListBucket";

/// Maximum size of a document with rules, in bytes.
const MAX_DOCUMENT: usize = 64 << 10;

/// Time after which an idle stream gets an empty line, so that proxies keep it open.
const PING_EVERY: Duration = Duration::from_secs(5);
const PING: &str = "{\"Records\":[]}\n";

pub(in crate::service) async fn rules(call: &RequestContext<'_>) -> Result<Response> {
    if call.operation == Operation::GetBucketNotificationConfiguration {
        let bucket = call.bucket("s3:GetBucketNotification", None).await?;
        return Ok(document(notification::document(&bucket.notifications)));
    }
    let bucket = call.bucket(CONFIGURE, None).await?;
    let rules = notification::parse(call.document(MAX_DOCUMENT).await?)?;
    let directory = call.store().fresh_directory().await?;
    for rule in &rules {
        let found = directory.receiver(&rule.target, &bucket.acl.owner);
        found.map_err(|why| invalid(format!("The Queue {} cannot be used: {why}.", rule.arn)))?;
    }
    let setting = Setting::Notifications(rules);
    call.store()
        .set_bucket(call.bucket_name()?, &bucket, setting)
        .await?;
    Ok(empty(StatusCode::OK))
}

pub(in crate::service) async fn listen(call: &RequestContext<'_>) -> Result<Response> {
    let bucket = call.bucket(LISTEN, None).await?;
    if call.is_denied(&bucket, LIST, call.target()?) {
        return Err(Code::AccessDenied.into());
    }
    let rule = Rule {
        arn: "arn:minio:".into(),
        events: call.parameters("events"),
        prefix: call.parameter("prefix").unwrap_or_default().into(),
        suffix: call.parameter("suffix").unwrap_or_default().into(),
        ..Rule::default()
    };
    rule.check_events()?;

    let watcher = Watcher {
        _place: call.watcher()?,
        cursor: first_page(call, &bucket, &query(Start::Last(0))).await?.end,
        s3_service: call.s3_service.clone(),
        signer: call.signer.clone(),
        origin: call.origin,
        headers: call.headers.clone(),
        name: call.bucket_name()?.clone(),
        bucket,
        rule,
        ping_at: Instant::now(),
    };
    // After an error the stream ends, and the client asks again.
    let lines = stream::unfold(watcher, |mut watcher| async move {
        let lines = watcher.next().await.ok()?;
        Some((Ok::<_, Infallible>(lines), watcher))
    });
    let mut response = Response::new(Body::from_stream(lines));
    set(&mut response, "content-type", "text/event-stream");
    set(&mut response, "cache-control", "no-cache");
    set(&mut response, "x-accel-buffering", "no");
    Ok(response)
}

fn query(start: Start) -> PageQuery {
    PageQuery {
        start,
        prefix: Vec::new(),
        limit: MAX_CHANGES,
        is_for_restore: false,
    }
}

/// A client that reads the stream.
struct Watcher {
    _place: Permit,
    s3_service: S3Service,
    signer: Option<Signer>,
    origin: Origin,
    headers: HeaderMap,
    name: BucketName,
    /// The bucket's settings against which the request was authorized.
    bucket: Arc<Bucket>,
    rule: Rule,
    cursor: Cursor,
    ping_at: Instant,
}

impl Watcher {
    /// Returns the next lines. Fails if the permissions of the client may have changed.
    async fn next(&mut self) -> Result<String> {
        let store = &self.s3_service.store;
        let lines = loop {
            let page = store
                .changes(&self.name, &query(Start::After(self.cursor)))
                .await?;
            self.cursor = page.end;
            let source = Source {
                bucket: &self.name,
                owner: &self.bucket.acl.owner,
                region: self.s3_service.settings.own_region(),
                feed: page.start,
            };
            let line = |change: &Listed| {
                // As in MinIO, a stream has the key as it is. Only targets get it encoded.
                let mut document = self.rule.document(&source, change)?;
                let key = String::from_utf8_lossy(change.row.key.as_bytes());
                document["Records"][0]["s3"]["object"]["key"] = key.into();
                Some(document.to_string() + "\n")
            };
            let lines: String = page.changes.iter().filter_map(line).collect();
            if !lines.is_empty() {
                break lines;
            }
            if self.ping_at <= Instant::now() {
                break PING.into();
            }
            if page.end.after == page.newest {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };

        self.ping_at = Instant::now() + PING_EVERY;
        if let Some(signer) = self.signer.clone() {
            signer
                .at(self.s3_service.clock.wall_ms())
                .check_still_valid()?;
        }
        let is_same = store.bucket(&self.name).await?.changed_at == self.bucket.changed_at;
        (is_same && self.is_allowed())
            .then_some(lines)
            .ok_or(Code::OperationAborted.into())
    }

    /// Returns whether the request would be allowed now. A condition can depend on the time.
    fn is_allowed(&self) -> bool {
        let access = AccessRequest {
            caller: self
                .signer
                .as_ref()
                .map_or(&Caller::Anonymous, |signer| &signer.caller),
            action: LISTEN,
            resource: &format!("arn:aws:s3:::{}", self.name),
            grant: None,
            case: Case::Exact,
            values: &|key, _| match key {
                "s3:prefix" => Some(vec![notification::literal_prefix(&self.rule.prefix).into()]),
                _ => self.origin.value(&self.s3_service, key, &self.headers),
            },
            budget: &Budget::default(),
        };
        let list = AccessRequest {
            action: LIST,
            ..access
        };
        authorize(self.bucket.scope(), &access).is_allowed()
            && !authorize(self.bucket.scope(), &list).is_denied()
    }
}
