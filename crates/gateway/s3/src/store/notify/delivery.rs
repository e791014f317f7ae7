//! Sends the events of one round to a webhook or a message broker, the *target*.
//!
//! Events come from the bucket's *feed*, the numbered list of its changes. A *round* delivers one
//! page of them. Afterwards, the target's cursor in the feed can move up to the first undelivered
//! event.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::broker::{Broker, Message, PublishError, Publisher};
use api::http_client::{HttpClient, IgnoreBody, TrustedCa};
use domain::BucketName;
use domain::encryption::Parent;
use domain::feed::Listed;
use domain::record::ObjectName;
use domain::version::VersionId;
use futures_util::{FutureExt, StreamExt, stream};
use http::header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER};
use iam::targets::{Receiver, Webhook};
use platform::retry::retry_after_s;
use platform::sync::Mutex;
use s3_wire::error::S3Error;
use s3_wire::settings::notification::{Rule, Source};
use serde_json::Value;
use tokio::time::Instant;

use super::throttle::Throttle;
use crate::store::{ObjectLookup, Store};

/// Time after which a round sends no further request. Progress is saved only between rounds, so
/// short rounds keep a failover from repeating many events.
const ROUND: Duration = Duration::from_secs(1);

/// Number of failures after which a round sends no further request.
const MAX_FAILURES: usize = 16;

/// A change that matches a notification rule.
pub(super) struct Event<'a> {
    rule: &'a Rule,
    change: &'a Listed,
    document: Value,
}

impl<'a> Event<'a> {
    pub fn new(rule: &'a Rule, source: &Source<'_>, change: &'a Listed) -> Option<Self> {
        let document = rule.document(source, change)?;
        Some(Self {
            rule,
            change,
            document,
        })
    }

    pub fn number(&self) -> u64 {
        self.change.number
    }

    fn message(&self, bucket: &BucketName) -> Message {
        // The document has the prefix `s3:` only for a rule in MinIO's form.
        let name = self.document["Records"][0]["eventName"].as_str();
        let name = name.unwrap_or_default().trim_start_matches("s3:");
        Message {
            bucket: bucket.to_string(),
            key: self.change.row.key.as_bytes().to_vec(),
            event_name: format!("s3:{name}"),
            body: self.document.to_string().into(),
        }
    }
}

/// For each target that has asked for a pause, the time at which the pause ends. A pause applies to
/// the events of all buckets.
#[derive(Default)]
pub(super) struct Pauses(Mutex<BTreeMap<String, Instant>>);

impl Pauses {
    pub fn holds(&self, target: &str) -> bool {
        self.0
            .lock()
            .get(target)
            .is_some_and(|end| Instant::now() < *end)
    }

    fn extend(&self, target: &str, pause: Duration) {
        let now = Instant::now();
        let mut ends = self.0.lock();
        ends.retain(|_, end| now < *end);
        let end = ends.entry(target.into()).or_insert(now);
        *end = (now + pause).max(*end);
    }
}

/// Delivers a bucket's events to a target.
pub(super) struct Delivery<'a> {
    pub store: &'a Store,
    pub client: &'a dyn HttpClient,
    pub publisher: &'a dyn Publisher,
    pub pauses: &'a Pauses,
    pub bucket: &'a BucketName,
    pub target: &'a str,
    pub receiver: Receiver,
}

/// The result for one key: the numbers of the delivered events, and the first undelivered event
/// with its error, if any.
type Sent = (Vec<u64>, Option<(u64, Option<PublishError>)>);

/// What a round may still do before it sends no further event.
struct Allowance {
    deadline: Instant,
    /// A round stops after a few failures, so that a target that is down does not get a request for
    /// every event of the page.
    failures: Mutex<usize>,
}

impl Delivery<'_> {
    /// Sends the events of each key in order. Returns the number of the first undelivered event,
    /// and the error that holds it back, if any. `failed` counts the failures of each event.
    pub async fn send_all(
        &self,
        mut keys: Vec<Vec<Event<'_>>>,
        arrived: &mut BTreeSet<u64>,
        failed: &mut BTreeMap<u64, u64>,
        throttle: &mut Throttle,
    ) -> (Option<u64>, Option<String>) {
        let Some((oldest, others)) = keys.split_first_mut() else {
            return (None, None);
        };
        let oldest = oldest[0].number();
        if let Some(why) = self.broker().and_then(|to| throttle.holds(to, oldest)) {
            return (Some(oldest), Some(why.to_owned()));
        }

        // The key with the oldest event stays first, because that event holds the cursor back. Sort
        // the other keys by their failures. A round ends after a few failures, so keys that keep
        // failing would otherwise starve the rest.
        others.sort_by_key(|events| failed.get(&events[0].number()).copied());

        let allowance = Allowance {
            deadline: Instant::now() + ROUND,
            failures: Mutex::new(MAX_FAILURES),
        };
        let sends: Vec<_> = keys
            .into_iter()
            .map(|events| self.send_key(events, &allowance).boxed())
            .collect();
        let results: Vec<_> = stream::iter(sends)
            .buffer_unordered(throttle.window())
            .collect()
            .await;

        let has_delivered = results.iter().any(|(done, _)| !done.is_empty());
        arrived.extend(results.iter().flat_map(|(done, _)| done));
        let left: BTreeMap<_, _> = results.into_iter().filter_map(|(_, left)| left).collect();
        for (number, _) in left.iter().filter(|(_, error)| error.is_some()) {
            *failed.entry(*number).or_default() += 1;
        }
        let Some((&first, error)) = left.first_key_value() else {
            throttle.widen();
            return (None, None);
        };
        debug_assert!(
            !arrived.contains(&first),
            "the event that holds the cursor has not arrived"
        );

        let mut errors = left.values().flatten();
        let partial = errors.find(|error| matches!(error, PublishError::Partial(_)));
        if let Some((to, partial)) = self.broker().zip(partial) {
            throttle.hold(to, first, partial.to_string());
        } else if has_delivered {
            throttle.widen();
        }
        (
            Some(first),
            error.as_ref().or(partial).map(ToString::to_string),
        )
    }

    fn broker(&self) -> Option<&Broker> {
        match &self.receiver {
            Receiver::Webhook(_) => None,
            Receiver::Broker(broker) => Some(broker),
        }
    }

    async fn send_key(&self, events: Vec<Event<'_>>, allowance: &Allowance) -> Sent {
        let mut done = Vec::new();
        for event in events {
            let number = event.number();
            let is_down = *allowance.failures.lock() == 0;
            if is_down || allowance.deadline <= Instant::now() || self.pauses.holds(self.target) {
                return (done, Some((number, None)));
            }
            if let Err(error) = self.send(event).await {
                let mut failures = allowance.failures.lock();
                *failures = match error {
                    PublishError::Failed(_) => failures.saturating_sub(1),
                    PublishError::Partial(_) => 0,
                };
                return (done, Some((number, Some(error))));
            }
            done.push(number);
        }
        (done, None)
    }

    async fn send(&self, mut event: Event<'_>) -> Result<(), PublishError> {
        if event.rule.needs_version(event.change) {
            self.describe(&mut event).await.map_err(|error| {
                PublishError::Failed(format!("the lookup of its object failed: {error}"))
            })?;
        }
        match &self.receiver {
            Receiver::Webhook(webhook) => {
                let posted = self.post(webhook, &event).await;
                posted.map_err(PublishError::Failed)
            }
            Receiver::Broker(broker) => {
                let message = event.message(self.bucket);
                self.publisher.publish(self.target, broker, message).await
            }
        }
    }

    async fn post(&self, webhook: &Webhook, event: &Event<'_>) -> Result<(), String> {
        let mut request = http::Request::post(&webhook.url)
            .header(CONTENT_TYPE, "application/json")
            .extension(IgnoreBody);
        if let Some(value) = &webhook.authorization {
            request = request.header(AUTHORIZATION, value);
        }
        if let Some(ca) = &webhook.ca {
            request = request.extension(TrustedCa(ca.clone()));
        }
        let request = request.body(event.document.to_string().into());
        let request = request.map_err(|error| error.to_string())?;

        let response = self.client.send(request).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(());
        }
        let asked = response.headers().get(RETRY_AFTER);
        let now_ms = self.store.clock.wall_ms();
        let Some(seconds) = asked.and_then(|value| retry_after_s(value.to_str().ok()?, now_ms))
        else {
            return Err(format!("it responds with {status}"));
        };
        self.pauses
            .extend(self.target, Duration::from_secs(seconds));
        Err(format!(
            "it responds with {status}, and gets a pause of {seconds} s"
        ))
    }

    /// Adds the object's details that the feed lacks, unless the version has been replaced or
    /// removed.
    async fn describe(&self, event: &mut Event<'_>) -> Result<(), S3Error> {
        let row = &event.change.row;
        let name = ObjectName {
            bucket: self.bucket.clone(),
            key: row.key.clone(),
        };
        let version = row.version.unwrap_or(VersionId::Null);
        let found = self.store.find_with(&name, Some(version), false).await?;
        let (_, ObjectLookup::Object(opened)) = found else {
            return Ok(());
        };
        let object = &opened.object;
        if object.origin.written_at > row.at {
            return Ok(());
        }

        // With SSE-C, only the holder of the key can read the headers.
        let headers = match opened.content.envelope().map(|envelope| &envelope.parent) {
            Some(Parent::Client { .. }) => &[][..],
            _ => &object.attributes.headers,
        };
        event
            .rule
            .describe(&mut event.document, object.size, &object.etag, headers);
        Ok(())
    }
}
