//! Clients write while gateways and leaders are killed, and the receiver of the events stops.
//!
//! Each key gets four puts with the lengths 1 to 4, and then one that is refused. So the key and
//! the length of an event name its put.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use admin_api::endpoints::STATUS;
use anyhow::{Context, Result, bail, ensure};
use axum::{Json, Router};
use client::NativeError;
use client::s3::S3Path;
use futures_util::{StreamExt, TryStreamExt, stream};
use harness::report::number;
use harness::{RoleCluster, Scale, Shape, Stopwatch, eventually_within, free_port, scenario};
use http::{HeaderMap, Method, StatusCode};
use platform::sync::{Mutex, watch};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use crate::s3_load::retry::{Gateways, is_transient};

const BUCKET: &str = "told";
const PUTS_OF_KEY: u64 = 4;
const WRITERS: usize = 32;

/// Time limit of each wait. After a gateway is killed, another one takes over its events only when
/// its lease expires, which takes a minute.
const WITHIN: Duration = Duration::from_secs(600);

const RULES: &str = "<NotificationConfiguration><QueueConfiguration><Queue>arn:kvfs:sqs:::hook\
    </Queue><Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>";

/// The events that have arrived, in their order.
#[derive(Default)]
struct Arrivals {
    /// The sequencer and the length of the events of each key.
    keys: BTreeMap<String, Vec<(String, u64)>>,
    times: Vec<Stopwatch>,
}

type Events = Arc<Mutex<Arrivals>>;

#[test]
#[ignore = "soak test"]
fn each_put_reaches_the_webhook_despite_failures_soak() {
    scenario::run(&[], run(Scale::Soak));
}

async fn run(scale: Scale) -> Result<()> {
    let (keys, rounds) = if scale.is_small() {
        (300, 1)
    } else {
        (25_000, 4)
    };
    let home = tempfile::tempdir()?;
    let shape = Shape {
        coords: 3,
        edges: 2,
        nodes: 3,
    };
    let mut cluster = RoleCluster::of(shape).start(home.path()).await?;
    let gateways = Gateways::connect(cluster.s3_clients().await?).await?;
    let (events, address) = (Events::default(), format!("127.0.0.1:{}", free_port()?));
    let mut receiver = receive(&address, &events).await?;
    let (url, gateway) = (format!("http://{address}/"), &cluster.edge().address);
    cluster
        .kvfs(&["target", "add", "hook", &url, "--endpoint", gateway])
        .await?;
    put(&gateways, "", &[], HeaderMap::new(), Vec::new()).await?;
    put(
        &gateways,
        "",
        &[("notification", "")],
        HeaderMap::new(),
        RULES.into(),
    )
    .await?;

    let (written, mut progress) = watch::channel(0);
    let writing = stream::iter(0..keys).map(async |nth| {
        write(&gateways, &nth.to_string()).await?;
        written.send_modify(|count| *count += 1);
        anyhow::Ok(())
    });
    let faults = async {
        for nth in 0..5 * rounds {
            let due = (nth + 1) * keys / (5 * rounds + 1);
            progress.wait_for(|count| *count >= due).await.map(drop)?;
            match nth % 5 {
                0 => drop(receiver.take()),
                1 => {
                    let leader = cluster.until_led().await?;
                    cluster.kill_coord(leader).await?;
                    cluster.restart_coord(leader).await?;
                }
                2 => receiver = receive(&address, &events).await?,
                // Restart each of the two gateways in turn, so that one restart hits the gateway
                // that is delivering.
                edge if scale.is_small() => cluster.restart_edge(edge - 3).await?,
                edge => {
                    cluster.kill_edge(edge - 3).await?;
                    cluster.start_edge(edge - 3).await?;
                }
            }
        }
        anyhow::Ok(())
    };
    let first_put = Stopwatch::start();
    tokio::try_join!(
        writing.buffer_unordered(WRITERS).try_collect::<()>(),
        faults
    )?;

    number(
        "the puts have taken",
        format!("{:.0?}", first_put.elapsed()),
    );

    let begun = Stopwatch::start();
    eventually_within(WITHIN, "no event waits", || async {
        let readers = cluster.admin().fetch(&STATUS).await?.readers;
        ensure!(
            readers.iter().any(|reader| reader.waiting == 0),
            "{readers:?}"
        );
        Ok(())
    })
    .await?;
    number(
        "acknowledged puts, and refused ones",
        format!("{}, {keys}", keys as u64 * PUTS_OF_KEY),
    );
    number(
        "leaders killed, and gateways",
        format!("{rounds}, {}", 2 * rounds),
    );
    number(
        "the last event has arrived after",
        format!("{:.0?}", begun.elapsed()),
    );
    let arrivals = events.lock();
    report_pace(&arrivals.times);
    check(&arrivals, keys)
}

/// Reports the pauses, which the faults cause, apart from the rate between them.
fn report_pace(times: &[Stopwatch]) {
    let gaps = times.windows(2).map(|pair| pair[1].after(pair[0]));
    let (pauses, others): (Vec<_>, Vec<_>) = gaps.partition(|gap| gap.as_secs() >= 2);
    number("pauses of 2 s or more", format!("{pauses:.0?}"));
    let rate = others.len() as f64 / others.iter().sum::<Duration>().as_secs_f64();
    number("events a second between them", format!("{rate:.0}"));
}

fn check(arrivals: &Arrivals, keys: usize) -> Result<()> {
    let (events, mut repeats) = (&arrivals.keys, 0);
    ensure!(
        events.len() == keys,
        "{} of {keys} keys have events",
        events.len()
    );
    for (key, all) in events {
        let lengths: BTreeSet<u64> = all.iter().map(|event| event.1).collect();
        ensure!(
            lengths.into_iter().eq(1..=PUTS_OF_KEY),
            "{key} has the events {all:?}"
        );
        let mut seen = BTreeSet::new();
        let first: Vec<_> = all.iter().filter(|event| seen.insert(&event.0)).collect();
        ensure!(
            first.is_sorted(),
            "the events of {key} are not in order: {all:?}"
        );
        repeats += all.len() - first.len();
    }
    number("events that have arrived again", repeats);
    Ok(())
}

/// Starts the receiver. It stops and closes its connections when the result is dropped.
async fn receive(address: &str, events: &Events) -> Result<Option<oneshot::Sender<()>>> {
    let (events, count) = (events.clone(), Arc::new(AtomicU64::new(0)));
    let handler = async move |Json(document): Json<Value>| {
        // Now and then it fails, so that later events of the key must wait.
        if count.fetch_add(1, Ordering::Relaxed) % 5000 == 100 {
            return StatusCode::INTERNAL_SERVER_ERROR;
        }
        let object = &document["Records"][0]["s3"]["object"];
        let event = (
            object["sequencer"].to_string(),
            object["size"].as_u64().unwrap_or(0),
        );
        let (mut arrivals, key) = (events.lock(), object["key"].to_string());
        arrivals.keys.entry(key).or_default().push(event);
        arrivals.times.push(Stopwatch::start());
        StatusCode::OK
    };
    let (stop, stopped) = oneshot::channel::<()>();
    let server = axum::serve(
        TcpListener::bind(address).await?,
        Router::new().fallback(handler),
    );
    tokio::spawn(
        server
            .with_graceful_shutdown(async { drop(stopped.await) })
            .into_future(),
    );
    Ok(Some(stop))
}

async fn write(gateways: &Gateways, key: &str) -> Result<()> {
    for length in 1..=PUTS_OF_KEY {
        put(
            gateways,
            key,
            &[],
            HeaderMap::new(),
            vec![7; length as usize],
        )
        .await?;
    }
    let only_new = HeaderMap::from_iter([(http::header::IF_NONE_MATCH, "*".parse()?)]);
    let refused = put(gateways, key, &[], only_new, vec![7; 99]).await;
    match refused.err().context("a put was not refused")?.downcast()? {
        NativeError::Refused { status, .. } if status == StatusCode::PRECONDITION_FAILED => Ok(()),
        other => bail!(other),
    }
}

/// Repeats a request until it has a definite result.
async fn put(
    gateways: &Gateways,
    key: &str,
    query: &[(&str, &str)],
    headers: HeaderMap,
    body: Vec<u8>,
) -> Result<()> {
    let (headers, body) = (&headers, &body);
    let place = S3Path {
        bucket: BUCKET,
        key: key.as_bytes(),
        query,
    };
    eventually_within(WITHIN, "a put is acknowledged", || async {
        let sending = gateways.retry(|s3| async move {
            Ok(s3
                .send_request(Method::PUT, place, headers.clone(), body.clone())
                .await?)
        });
        match sending.await {
            Err(error) if is_transient(&error) => Err(error),
            done => Ok(done.map(drop)),
        }
    })
    .await?
}
