//! Each put reaches a webhook, while the webhook, the leader and the gateways fail.
//!
//! Each key gets four puts with the lengths 1 to 4, and then one that is refused. So the key and
//! the length of an event name its put.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use admin_api::buckets::history::{NewTarget, Target};
use api::http_client::HttpClient;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use http::{Request, Response};
use platform::sync::Mutex;
use s3::store::Notifier;
use sim::process_id::ProcessId;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::failover::{Gateway, restart_leader, start_cluster};
use super::leader_of;

const RULES: &str = "<NotificationConfiguration><QueueConfiguration><Queue>arn:kvfs:sqs:::hook\
    </Queue><Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>";

/// The time that the webhook needs for a response.
const RESPONSE_TIME: Duration = Duration::from_millis(100);

#[test]
fn each_put_reaches_the_webhook_in_order_despite_failures() {
    sim::cluster::on_one_thread(async {
        let cluster = start_cluster(2).await;
        let first = Gateway::start(&cluster, 0).await;
        let second = Gateway::start(&cluster, 1).await;
        subscribe(&first).await;
        let webhook = Arc::new(Webhook::default());
        let notifier = notify(&first, &webhook);
        write(&first, 0..4).await;

        webhook.0.lock().is_down = true;
        tokio::join!(write(&second, 4..8), restart_leader(&cluster));
        until("a request is refused", async || {
            webhook.0.lock().refused > 0
        })
        .await;
        webhook.0.lock().is_down = false;

        // The first gateway dies while it delivers a batch of events, and the second one must take
        // over.
        until("events arrive again", async || {
            webhook.0.lock().events.contains_key("4")
        })
        .await;
        notify(&second, &webhook);
        notifier.abort();
        cluster.kill(ProcessId::GATEWAY);
        write(&second, 8..12).await;
        until("no event waits", async || {
            let status = leader_of(&cluster).status().await.unwrap();
            status.readers.iter().any(|reader| reader.waiting == 0)
        })
        .await;

        let events = &webhook.0.lock().events;
        assert_eq!(events.len(), 12, "{events:?}");
        for (key, all) in events {
            let mut seen = BTreeSet::new();
            let firsts: Vec<_> = all.iter().filter(|event| seen.insert(*event)).collect();
            assert!(
                firsts.iter().map(|event| event.size).eq(1..=4),
                "{key}: {all:?}"
            );
            assert!(
                firsts.is_sorted_by(|a, b| a.sequencer < b.sequencer),
                "{key}: {all:?}"
            );
        }
    });
}

#[derive(Default)]
struct Webhook(Mutex<Arrivals>);

#[derive(Default)]
struct Arrivals {
    is_down: bool,
    refused: usize,
    requests: usize,
    /// The accepted events of each key, with repetitions.
    events: BTreeMap<String, Vec<Event>>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Event {
    sequencer: String,
    size: u64,
}

#[async_trait]
impl HttpClient for Webhook {
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        sleep(RESPONSE_TIME).await; // waits: on a paused clock
        let mut arrivals = self.0.lock();
        if arrivals.is_down {
            arrivals.refused += 1;
            return Err("connection refused".into());
        }
        // Now and then it fails, so that later events of the key must wait.
        arrivals.requests += 1;
        if arrivals.requests.is_multiple_of(19) {
            return Ok(Response::builder().status(500).body(Bytes::new()).unwrap());
        }

        let document: serde_json::Value = serde_json::from_slice(request.body()).unwrap();
        let object = &document["Records"][0]["s3"]["object"];
        let key = object["key"].as_str().unwrap().to_string();
        arrivals.events.entry(key).or_default().push(Event {
            sequencer: object["sequencer"].to_string(),
            size: object["size"].as_u64().unwrap(),
        });
        Ok(Response::default())
    }
}

async fn subscribe(gateway: &Gateway) {
    let target = Target {
        name: "hook".into(),
        url: "http://hook.test/".into(),
        accounts: vec!["alice".into()],
        bandwidth: None,
    };
    iam::targets::put(
        &*gateway.store,
        &NewTarget {
            target,
            token: None,
            ca: None,
        },
    )
    .await
    .unwrap();
    gateway.send_request("PUT /docs", "").await;
    gateway.send_request("PUT /docs?notification", RULES).await;
}

fn notify(gateway: &Gateway, webhook: &Arc<Webhook>) -> JoinHandle<()> {
    let notifier = Notifier {
        store: Arc::downgrade(&gateway.store),
        outside: webhook.clone(),
        publisher: Arc::new(sim::brokers::SimBrokers::default()),
        region: "us-east-1".into(),
    };
    tokio::spawn(notifier.run())
}

async fn write(gateway: &Gateway, keys: Range<usize>) {
    join_all(keys.map(async |key| {
        for length in 1..=4 {
            gateway
                .send_request(&format!("PUT /docs/{key}"), &"x".repeat(length))
                .await;
        }
        let only_new = format!("PUT /docs/{key} if-none-match:*");
        assert_eq!(gateway.send(&only_new, "refused").await.0, 412);
    }))
    .await;
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let begun = Instant::now();
    while !holds().await {
        assert!(begun.elapsed().as_secs() < 60, "timed out: {what}");
        sleep(RESPONSE_TIME).await; // waits: between two looks, on a paused clock
    }
}
