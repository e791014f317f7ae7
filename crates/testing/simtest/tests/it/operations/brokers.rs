//! Events reach a message broker that fails, hangs and loses acknowledgements, and whole servers
//! go on meanwhile.
//!
//! The puts of a key have the lengths 1, 2 and so on, so the key and the length name an event.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use admin_api::buckets::history::{NewTarget, Target, TargetCheckOptions};
use admin_api::endpoints::{CHECK_TARGET, PUT_TARGET};
use admin_api::keys::NewAccessKey;
use admin_api::{AdminError, AdminErrorKind};
use api::broker::{Broker, Message, PublishError, Publisher};
use async_trait::async_trait;
use client::s3::S3Path;
use futures_util::{StreamExt, stream};
use http::HeaderMap;
use platform::sync::Mutex;
use serde_json::Value;
use sim::cluster::on_one_thread;
use sim::configs::SERVER_BUCKET;
use simtest::server_client::ServerClient;
use tokio::time::Instant;

use super::*;
use crate::support::MS;

const URL: &str = "kafka://k1.test,k2.test/uploads";
const PASSWORD: &str = "sésame: @ouvre";
const REFUSAL: &str = "the broker refuses the login";
const FULL: &str = "a queue is full";

#[test]
fn each_key_arrives_in_order_while_the_broker_and_the_servers_fail() {
    on_one_thread(async {
        let (site, broker) = start_with_broker(THREE).await;
        broker.set(Mode::Flaky);
        write(&site, 0..20, 4).await;
        broker.set(Mode::Frozen);
        write(&site, 20..40, 4).await;

        // One of these servers has claimed the cursor, and dies with messages in flight.
        for nth in 0..3 {
            site.cluster.kill(Server(nth));
            pass(15 * SECOND).await;
            site.switch_on(nth);
            site.clients[nth].until_serving().await.unwrap();
        }
        broker.set(Mode::Flaky);
        write(&site, 40..60, 4).await;
        until_waiting(&site, 0).await;

        let first = broker.first_arrivals();
        assert_eq!(first.len(), 60);
        for (key, lengths) in first {
            assert_eq!(lengths, [1, 2, 3, 4], "{key}");
        }
        assert!(broker.0.lock().arrived.len() > 240, "nothing was repeated");
    })
}

#[test]
fn cursor_passes_only_acknowledged_events() {
    on_one_thread(async {
        let (site, broker) = start_with_broker(Shape::of(&[1])).await;
        broker.set(Mode::LosesAcknowledgements("1"));
        for key in 0..3 {
            write(&site, key..key + 1, 2).await;
        }
        pass(60 * SECOND).await;

        // The other keys go on, but neither the cursor nor the key's second event passes the first.
        let first = broker.first_arrivals();
        assert_eq!((&*first["1"], &*first["2"]), (&[1][..], &[1, 2][..]));
        assert_eq!(site.status(0).await.unwrap().readers[0].waiting, 4);

        broker.set(Mode::Up);
        until_waiting(&site, 0).await;
        assert_eq!(broker.first_arrivals()["1"], [1, 2]);
    })
}

#[test]
fn a_key_that_is_refused_for_good_repeats_no_other_event() {
    on_one_thread(async {
        let (site, broker) = start_with_broker(Shape::of(&[1])).await;
        broker.set(Mode::Refuses("0"));
        write(&site, 0..40, 2).await;
        pass(120 * SECOND).await;
        assert_eq!(broker.copies().into_values().collect::<Vec<_>>(), [2; 39]);

        // Such a refusal leaves no copies, so the pause stays short.
        broker.set(Mode::Up);
        pass(11 * SECOND).await;
        assert_eq!(broker.copies().into_values().collect::<Vec<_>>(), [2; 40]);
    })
}

#[test]
fn a_full_queue_repeats_only_the_oldest_event_and_ever_more_rarely() {
    on_one_thread(async {
        let (site, broker) = start_with_full_queue().await;
        pass(90 * SECOND).await;
        let early = broker.copies();
        assert!(early["0"] <= 8, "{early:?}");
        assert_eq!(early.values().filter(|copies| **copies > 1).count(), 1);
        assert!(early.len() <= 16, "{early:?}");

        pass(1200 * SECOND).await;
        let mut late = broker.copies();
        let repeats = late.insert("0".into(), early["0"]).unwrap() - early["0"];
        assert!((4..=7).contains(&repeats), "{repeats}");
        assert_eq!(late, early);
        let warning = until_warning(&site, 0, WarningCode::ReaderBehind).await;
        assert!(warning.text.ends_with(FULL), "{warning:?}");

        // The full queue lacks the other events of the first round, so they come once more.
        broker.set(Mode::Up);
        pass(320 * SECOND).await;
        let mut all = broker.copies();
        assert_eq!(all.len(), 40);
        all.remove("0");
        for (key, copies) in all {
            assert_eq!(copies, 1 + usize::from(early.contains_key(&key)), "{key}");
        }
    })
}

#[test]
fn a_queue_that_is_read_slowly_causes_few_repeats() {
    on_one_thread(async {
        let (site, broker) = start_with_full_queue().await;
        for _ in 0..40 {
            pass(20 * SECOND).await;
            broker.set(Mode::Full { free: 1 });
        }
        until_waiting(&site, 0).await;
        let copies = broker.copies();
        assert!(copies.values().all(|copies| *copies <= 6), "{copies:?}");
    })
}

#[test]
fn a_key_that_is_refused_after_a_full_queue_holds_up_no_other_key() {
    on_one_thread(async {
        let (_site, broker) = start_with_full_queue().await;
        pass(20 * SECOND).await;
        broker.set(Mode::Refuses("0"));
        pass(120 * SECOND).await;
        assert_eq!(broker.copies().len(), 40);
    })
}

#[test]
fn a_changed_target_ends_the_pause_for_a_full_queue() {
    on_one_thread(async {
        let (site, broker) = start_with_full_queue().await;
        pass(200 * SECOND).await;
        let calls = broker.calls();
        while broker.calls() == calls {
            pass(SECOND).await;
        }

        broker.set(Mode::Up);
        let admin = site.clients[0].admin();
        let other = new_target("amqp://mq.test?exchange=other");
        admin.send(&PUT_TARGET, &other).await.unwrap();
        pass(20 * SECOND).await;
        assert_eq!(broker.copies().len(), 40);
    })
}

#[test]
fn frozen_broker_delays_no_upload_start_or_shutdown() {
    let times = |mode| {
        on_one_thread(async {
            let (site, broker) = start_with_broker(Shape::of(&[1])).await;
            broker.set(mode);
            write(&site, 0..20, 1).await;
            pass(SECOND).await;
            assert!(broker.calls() > 0);

            let begun = Instant::now();
            write(&site, 0..20, 2).await;
            let written = Instant::now();
            site.cluster.stop(Server(0)).await.unwrap().unwrap();
            let stopped = Instant::now();
            site.switch_on(0);
            site.clients[0].until_serving().await.unwrap();
            [written - begun, stopped - written, stopped.elapsed()]
        })
    };
    let (usual, frozen) = (times(Mode::Up), times(Mode::Frozen));
    let mut pairs = usual.iter().zip(&frozen);
    assert!(
        pairs.all(|(usual, frozen)| *frozen <= *usual + SECOND),
        "{usual:?} {frozen:?}"
    );
}

#[test]
fn backlog_drains_without_a_pause_between_its_pages() {
    on_one_thread(async {
        let (site, broker) = start_with_broker(Shape::of(&[1])).await;
        broker.set(Mode::Down);
        let events = domain::feed::MAX_CHANGES as u64 + 100;
        write(&site, 0..events, 1).await;
        broker.set(Mode::Up);
        until_waiting(&site, 0).await;

        // Each message takes 1 ms, and a gateway that waits for new events sleeps for 200 ms.
        let arrived = &broker.0.lock().arrived;
        assert_eq!(arrived.len() as u64, events);
        let gaps = arrived.windows(2).map(|pair| pair[1].0 - pair[0].0);
        let longest = gaps.max().unwrap();
        assert!(longest < 100 * MS, "{longest:?}");
    })
}

#[test]
fn broker_is_contacted_only_for_events_and_its_refusal_is_shown() {
    on_one_thread(async {
        let (site, broker) = start_with_broker(Shape::of(&[1])).await;
        site.restart(0).await;
        site.clients[0].until_serving().await.unwrap();
        pass(60 * SECOND).await;
        assert_eq!(broker.calls(), 0);

        broker.set(Mode::Down);
        write(&site, 0..1, 1).await;
        pass(310 * SECOND).await;
        let warning = until_warning(&site, 0, WarningCode::ReaderBehind).await;
        assert!(warning.text.ends_with(REFUSAL), "{warning:?}");

        broker.set(Mode::Up);
        until_waiting(&site, 0).await;
        let state = broker.0.lock();
        let (_, to, message) = &state.arrived[0];
        let token = format!("ann:{PASSWORD}");
        assert_eq!(*to, Broker::parse(URL, Some(&token)).unwrap());
        assert_eq!(message.bucket, SERVER_BUCKET);
        assert_eq!(message.event_name, "s3:ObjectCreated:Put");
    })
}

#[test]
fn waiting_events_go_to_the_broker_that_replaces_a_bridge() {
    on_one_thread(async {
        let (site, broker) = start_with_broker(Shape::of(&[1])).await;
        let admin = site.clients[0].admin();
        // The bridge admits no account of this store, so its events wait without any request.
        let mut bridge = new_target("http://bridge.test/");
        bridge.token = None;
        bridge.target.accounts = vec!["nobody".into()];
        admin.send(&PUT_TARGET, &bridge).await.unwrap();
        write(&site, 0..3, 1).await;
        pass(5 * SECOND).await;
        assert_eq!(broker.calls(), 0);

        admin.send(&PUT_TARGET, &new_target(URL)).await.unwrap();
        until_waiting(&site, 0).await;
        assert_eq!(broker.first_arrivals().len(), 3);

        let mut other_site = new_target("s3+http://b.test/photos");
        other_site.token = Some("id:secret".into());
        let refusal = admin.send(&PUT_TARGET, &other_site).await.unwrap_err();
        assert!(refusal.to_string().contains("another kind"), "{refusal}");
    })
}

#[test]
fn only_the_administrator_chooses_an_address() {
    on_one_thread(async {
        let (site, broker) = start_with_broker(Shape::of(&[1])).await;
        let key = NewAccessKey {
            id: "alice".into(),
            secret: "the secret of alice".into(),
            user: "alice".into(),
        };
        coordinator(&site).put_access_key(&key).await.unwrap();
        pass(5 * SECOND).await;
        let alice = ServerClient::with_key(&site.cluster, 0, &key.id, &key.secret);
        let bucket = S3Path {
            bucket: "own",
            key: b"",
            query: &[],
        };
        let created = alice
            .s3()
            .send_request(Method::PUT, bucket, HeaderMap::new(), "");
        created.await.unwrap();

        let (admin, new) = (alice.signed_admin(), new_target("kafka://other.test/t"));
        let options = TargetCheckOptions { contact: true };
        let tested = admin.call(&CHECK_TARGET, &options, &new).await.map(drop);
        let stored = admin.send(&PUT_TARGET, &new).await.map(drop);
        for result in [tested, stored] {
            let kind = result.as_ref().map_err(AdminError::kind);
            assert_eq!(kind, Err(AdminErrorKind::Refused));
        }
        for arn in ["arn:minio:sqs::1:kafka", "arn:minio:sqs::other.test:amqp"] {
            let refusal = set_rule(&alice, "own", arn).await.unwrap_err();
            assert!(refusal.contains("alice has no target"), "{refusal}");
        }
        let state = broker.0.lock();
        assert_eq!((state.tests, state.calls), (0, 0));
    })
}

#[derive(Clone, Copy, Default)]
pub enum Mode {
    #[default]
    Up,
    Down,
    /// Stores each message, but responds to none.
    Frozen,
    /// Refuses some messages, and stores others without an acknowledgement.
    Flaky,
    /// Stores the messages of this key without an acknowledgement.
    LosesAcknowledgements(&'static str),
    /// Refuses the messages of this key, like a partition that lacks its replicas.
    Refuses(&'static str),
    /// Stores each message in one queue, while another queue takes only this many more.
    Full {
        free: usize,
    },
}

#[derive(Default)]
pub struct FakeBroker(Mutex<State>);

#[derive(Default)]
struct State {
    mode: Mode,
    calls: usize,
    tests: usize,
    arrived: Vec<(Instant, Broker, Message)>,
}

impl FakeBroker {
    pub fn set(&self, mode: Mode) {
        self.0.lock().mode = mode;
    }

    /// Returns the number of attempts to publish.
    pub fn calls(&self) -> usize {
        self.0.lock().calls
    }

    /// Returns how many messages have arrived for each key.
    fn copies(&self) -> BTreeMap<String, usize> {
        let mut copies = BTreeMap::new();
        for (_, _, message) in &self.0.lock().arrived {
            let key = String::from_utf8(message.key.clone()).unwrap();
            *copies.entry(key).or_default() += 1;
        }
        copies
    }

    /// Returns the lengths in the events of each key, in the order in which they first arrived.
    pub fn first_arrivals(&self) -> BTreeMap<String, Vec<u64>> {
        let (mut seen, mut keys) = (BTreeSet::new(), BTreeMap::<_, Vec<_>>::new());
        for (_, _, message) in &self.0.lock().arrived {
            let document: Value = serde_json::from_slice(&message.body).unwrap();
            let length = document["Records"][0]["s3"]["object"]["size"].as_u64();
            let key = String::from_utf8(message.key.clone()).unwrap();
            if seen.insert((key.clone(), length)) {
                keys.entry(key).or_default().push(length.unwrap());
            }
        }
        keys
    }
}

#[async_trait]
impl Publisher for FakeBroker {
    async fn publish(
        &self,
        _: &str,
        broker: &Broker,
        message: Message,
    ) -> Result<(), PublishError> {
        pass(MS).await;
        let refusal = Err(PublishError::Failed(REFUSAL.into()));
        let silence = Err(PublishError::Failed("the broker has not responded".into()));
        let (result, is_frozen) = {
            let mut state = self.0.lock();
            state.calls += 1;
            let mode = state.mode;
            let result = match mode {
                Mode::Down => return refusal,
                Mode::Refuses(key) if message.key == key.as_bytes() => return refusal,
                Mode::Flaky if state.calls.is_multiple_of(19) => return refusal,
                Mode::Flaky if state.calls.is_multiple_of(13) => silence,
                Mode::Frozen => silence,
                Mode::LosesAcknowledgements(key) if message.key == key.as_bytes() => silence,
                Mode::Full { free: 0 } => Err(PublishError::Partial(FULL.into())),
                Mode::Full { free } => {
                    state.mode = Mode::Full { free: free - 1 };
                    Ok(())
                }
                Mode::Up | Mode::Flaky | Mode::Refuses(_) | Mode::LosesAcknowledgements(_) => {
                    Ok(())
                }
            };
            state
                .arrived
                .push((Instant::now(), broker.clone(), message));
            (result, matches!(mode, Mode::Frozen))
        };
        if is_frozen {
            pass(10 * SECOND).await;
        }
        result
    }

    async fn test(&self, _: &Broker) -> Result<(), String> {
        self.0.lock().tests += 1;
        Ok(())
    }
}

/// Starts servers whose bucket sends the events of puts to the target `kafka-1`.
pub async fn start_with_broker(shape: Shape) -> (Site, Arc<FakeBroker>) {
    let site = Site::start(1, shape).await.unwrap();
    let broker = Arc::new(FakeBroker::default());
    site.cluster.brokers().set(broker.clone());
    let client = &site.clients[0];
    let admin = client.admin();
    admin.send(&PUT_TARGET, &new_target(URL)).await.unwrap();
    let rule = set_rule(client, SERVER_BUCKET, "arn:minio:sqs::1:kafka");
    rule.await.unwrap();
    (site, broker)
}

/// Starts a server on which one event for each of 40 keys meets a full queue. Key 0 is the oldest.
async fn start_with_full_queue() -> (Site, Arc<FakeBroker>) {
    let (site, broker) = start_with_broker(Shape::of(&[1])).await;
    broker.set(Mode::Down);
    write(&site, 0..1, 1).await;
    write(&site, 1..40, 1).await;
    broker.set(Mode::Full { free: 0 });
    (site, broker)
}

pub async fn until_waiting(site: &Site, count: u64) {
    let has_count =
        |status: &ClusterStatus| status.readers.iter().any(|reader| reader.waiting == count);
    until(site, 0, has_count).await;
}

fn coordinator(site: &Site) -> coord::Coordinator {
    site.cluster.coordinator().unwrap()
}

fn new_target(url: &str) -> NewTarget {
    NewTarget {
        target: Target {
            name: "kafka-1".into(),
            url: url.into(),
            accounts: vec![domain::usage::NATIVE_OWNER.into()],
            bandwidth: None,
        },
        token: Some(format!("ann:{PASSWORD}")),
        ca: None,
    }
}

async fn set_rule(client: &ServerClient, bucket: &str, arn: &str) -> Result<(), String> {
    let rules = format!(
        "<NotificationConfiguration><QueueConfiguration><Queue>{arn}</Queue>\
         <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>"
    );
    let path = S3Path {
        bucket,
        key: b"",
        query: &[("notification", "")],
    };
    let sent = client
        .s3()
        .send_request(Method::PUT, path, HeaderMap::new(), rules);
    sent.await.map(drop).map_err(|error| error.to_string())
}

/// Puts each key this many times.
async fn write(site: &Site, keys: Range<u64>, times: usize) {
    let write_key = async |key: u64| {
        let key = key.to_string();
        for length in 1..=times {
            let body = "x".repeat(length).into();
            let sent = site.clients[0].send(Method::PUT, key.as_bytes(), body);
            sent.await.unwrap();
        }
    };
    stream::iter(keys).for_each_concurrent(20, &write_key).await;
}
