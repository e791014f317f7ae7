//! Webhook targets that hang or ask for a pause, and events that are sent late, in simulated time.

use std::sync::Arc;
use std::time::Duration;

use admin_api::buckets::history::{NewTarget, Target};
use api::http_client::HttpClient;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{Request, Response};
use iam::targets;
use platform::sync::Mutex;
use s3::store::Notifier;
use serde_json::{Value, json};
use sim::cluster::{Cluster, on_one_thread};
use sim::options::Options;
use tokio::time::{Instant, sleep};

use super::add_users;
use super::failover::Gateway;

#[test]
fn a_target_that_hangs_for_1000_buckets_delays_no_other() {
    check_delay(1, 1000);
}

#[test]
fn more_hanging_targets_than_rounds_delay_no_other() {
    check_delay(70, 1);
}

#[test]
fn retry_after_pauses_all_buckets_of_its_target() {
    on_one_thread(async {
        let (_cluster, gateway) = start().await;
        subscribe(&gateway, "busy", 2).await;
        subscribe(&gateway, "healthy", 1).await;
        let hooks = Hooks::start(&gateway);
        gateway.send_request("PUT /busy-0/a", "").await;
        let first = hooks.request("busy", 0).await.at;

        gateway.send_request("PUT /busy-1/a", "").await;
        gateway.send_request("PUT /healthy-0/a", "").await;
        assert_eq!((hooks.request("healthy", 0).await.at - first).as_secs(), 0);
        assert_eq!((hooks.request("busy", 1).await.at - first).as_secs(), 30);
    });
}

#[test]
fn a_late_event_never_has_the_headers_of_a_newer_object() {
    on_one_thread(async {
        let (_cluster, gateway) = start().await;
        subscribe(&gateway, "healthy", 1).await;
        for headers in [
            "content-type:text/plain",
            "content-type:image/png x-amz-meta-my-id:7",
        ] {
            gateway
                .send_request(&format!("PUT /healthy-0/a {headers}"), "")
                .await;
        }

        let hooks = Hooks::start(&gateway);
        let replaced = hooks.request("healthy", 0).await.object;
        assert_eq!(replaced["contentType"], Value::Null);
        let current = hooks.request("healthy", 1).await.object;
        assert_eq!(current["contentType"], "image/png");
        let expected = json!({ "content-type": "image/png", "X-Amz-Meta-My-Id": "7" });
        assert_eq!(current["userMetadata"], expected);
    });
}

#[test]
fn an_event_passes_many_keys_that_fail() {
    on_one_thread(async {
        for name in ["refuses", "fails"] {
            let (_cluster, gateway) = start().await;
            subscribe(&gateway, name, 1).await;
            for nth in 0..=40 {
                gateway
                    .send_request(&format!("PUT /{name}-0/k{nth}"), "")
                    .await;
            }

            let hooks = Hooks::start(&gateway);
            hooks.request(name, 100).await;
            let is_sent = hooks
                .0
                .lock()
                .iter()
                .any(|event| event.object["key"] == "k40");
            assert!(is_sent, "{name}");
        }
    });
}

/// Each of the `hanging` targets has an event in each of its `buckets`.
fn check_delay(hanging: usize, buckets: usize) {
    on_one_thread(async {
        let (_cluster, gateway) = start().await;
        subscribe(&gateway, "healthy", 1).await;
        for target in 0..hanging {
            subscribe(&gateway, &format!("hangs{target}"), buckets).await;
            let put = async |nth| {
                gateway
                    .send_request(&format!("PUT /hangs{target}-{nth}/a"), "")
                    .await;
            };
            stream::iter(0..buckets).for_each_concurrent(50, &put).await;
        }

        // The puts come before, around and after the first timeouts.
        let hooks = Hooks::start(&gateway);
        hooks.request("hangs0", 0).await;
        for (nth, pause_ms) in [0, 9800, 500].into_iter().enumerate() {
            sleep(Duration::from_millis(pause_ms)).await; // waits: on a paused clock
            gateway.send_request("PUT /healthy-0/a", "").await;
            let written = Instant::now();
            let delay = hooks.request("healthy", nth).await.at - written;
            // A gateway looks for events every 200 ms.
            assert!(delay.as_millis() <= 250, "event {nth} took {delay:?}");
        }
    });
}

async fn start() -> (Cluster, Gateway) {
    let mut options = Options {
        coordinators: 1,
        streams: true,
        message_time: Duration::from_millis(1),
        ..Options::new(1)
    };
    options.coord.scrub_period = Duration::ZERO;
    let cluster = Cluster::start(options).await.unwrap();
    add_users(&cluster).await;
    let gateway = Gateway::start(&cluster, 0).await;
    (cluster, gateway)
}

/// Adds a target, and the buckets `NAME-0` and so on that send to it.
async fn subscribe(gateway: &Gateway, name: &str, buckets: usize) {
    let target = Target {
        name: name.into(),
        url: format!("http://{name}/"),
        accounts: vec!["alice".into()],
        bandwidth: None,
    };
    let new = NewTarget {
        target,
        token: None,
        ca: None,
    };
    targets::put(&*gateway.store, &new).await.unwrap();
    let rules = format!(
        "<NotificationConfiguration><QueueConfiguration><Queue>arn:minio:sqs::{name}:webhook\
         </Queue><Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>"
    );
    let create = async |nth| {
        gateway
            .send_request(&format!("PUT /{name}-{nth}"), "")
            .await;
        gateway
            .send_request(&format!("PUT /{name}-{nth}?notification"), &rules)
            .await;
    };
    stream::iter(0..buckets)
        .for_each_concurrent(50, &create)
        .await;
}

/// All webhooks. The name of the host decides about the response.
#[derive(Default)]
struct Hooks(Mutex<Vec<Arrival>>);

#[derive(Clone)]
struct Arrival {
    host: String,
    at: Instant,
    object: Value,
}

impl Hooks {
    fn start(gateway: &Gateway) -> Arc<Self> {
        let hooks = Arc::new(Self::default());
        let notifier = Notifier {
            store: Arc::downgrade(&gateway.store),
            outside: hooks.clone(),
            publisher: Arc::new(sim::brokers::SimBrokers::default()),
            region: "us-east-1".into(),
        };
        tokio::spawn(notifier.run());
        hooks
    }

    /// Waits for a request to a host, for at most 40 s.
    async fn request(&self, host: &str, nth: usize) -> Arrival {
        for _ in 0..4000 {
            if let Some(found) = self
                .0
                .lock()
                .iter()
                .filter(|event| event.host == host)
                .nth(nth)
            {
                return found.clone();
            }
            sleep(Duration::from_millis(10)).await; // waits: on a paused clock
        }
        panic!("{host} did not get request {nth}");
    }
}

#[async_trait]
impl HttpClient for Hooks {
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        let host = request.uri().host().unwrap();
        let document: Value = serde_json::from_slice(request.body()).unwrap();
        self.0.lock().push(Arrival {
            host: host.into(),
            at: Instant::now(),
            object: document["Records"][0]["s3"]["object"].clone(),
        });
        let response = match host {
            "healthy" => Response::builder(),
            "refuses" => Response::builder().status(400),
            "fails" => Response::builder().status(500),
            "busy" => Response::builder().status(429).header("retry-after", 30),
            _ => {
                sleep(Duration::from_secs(10)).await; // waits: on a paused clock
                return Err("timeout after 10 s".into());
            }
        };
        Ok(response.body(Bytes::new()).unwrap())
    }
}
