//! Some steps of a restore take hours in a large store. These tests put a proxy between the command
//! and a small store, which makes those steps last, and which fails some requests.

use std::collections::BTreeSet;
use std::io;

use admin_api::endpoints::{AUDIT_HOLD, HOLD, STATUS};
use admin_api::recovery::meta_admin::{InventoryCheckState, InventoryReport};
use admin_api::recovery::restore::{DESCRIBE, RestoreSituation};
use admin_api::repair::Reason;
use async_trait::async_trait;
use axum::Router;
use axum::body::to_bytes;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bootstrap::server::{ServerOptions, serve_stream};
use client::{Connector, Http, HttpRequest, Stream};
use http::StatusCode;
use platform::sync::Mutex;
use recovery::command::Outcome::Restored;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sim::configs::ROOT_PASSWORD;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::*;

/// Gets the path of a request and the body of its successful response. Returns the body that the
/// command gets, or `None` for status 503.
type Alter = dyn FnMut(&str, Vec<u8>) -> Option<Vec<u8>> + Send;

#[test]
fn restore_waits_for_a_long_switch_and_for_the_restart_after_it() {
    on_one_thread(async {
        let store = lost_store().await;
        let mut stopwatch = Stopwatch::default();
        let command = behind_proxy(&store, move |path, body| {
            if path != DESCRIBE.path {
                return Some(body);
            }
            // The switch lasts longer than the 300 s that the command allows for a restart.
            match stopwatch.seconds() {
                0..320 => altered(&body, |situation| {
                    *situation = RestoreSituation::Switching { server: "a".into() }
                }),
                320..360 => None,
                _ => Some(body),
            }
        });
        command.expect(Restored).await;
        store.assert_at(Moment::Earlier, [0]).await;
    })
}

#[test]
fn restore_outlasts_an_outage_after_a_long_first_check_of_the_disks() {
    on_one_thread(async {
        let store = lost_store().await;
        let mut stopwatch = Stopwatch::default();
        let command = behind_proxy(&store, move |path, body| {
            if path != STATUS.route.path {
                return Some(body);
            }
            // The check lasts longer than the 60 s that the command allows for an outage.
            match stopwatch.seconds() {
                0..70 => altered(&body, |status: &mut ClusterStatus| {
                    status.data.reason_codes = vec![Reason::InventoryUnchecked]
                }),
                70..100 => None,
                _ => Some(body),
            }
        });
        command.expect(Restored).await;
        store.assert_at(Moment::Earlier, [0]).await;
    })
}

#[test]
fn restore_repeats_a_long_comparison_that_a_starting_disk_has_missed() {
    on_one_thread(async {
        let store = lost_store().await;
        let mut stopwatch = Stopwatch::default();
        let mut comparisons = 0;
        let command = behind_proxy(&store, move |path, body| {
            comparisons += u32::from(path == AUDIT_HOLD.route.path);
            if path != HOLD.route.path || comparisons != 1 {
                return Some(body);
            }
            altered(&body, |report: &mut InventoryReport| {
                // This is longer than the 60 s for which the command waits for a starting disk.
                if stopwatch.seconds() < 70 {
                    report.state = InventoryCheckState::Running;
                }
                report.silent_nodes = vec!["a disk that is starting".into()];
                report.chunks_unseen = 1;
            })
        });
        // This also asserts that the unseen chunk is not reported as a lost object.
        command.expect(Restored).await;
    })
}

#[test]
fn restore_ignores_a_comparison_from_before_an_election() {
    on_one_thread(async {
        let store = lost_store().await;
        let mut comparisons = 0;
        let command = behind_proxy(&store, move |path, body| {
            comparisons += u32::from(path == AUDIT_HOLD.route.path);
            if path != HOLD.route.path || comparisons != 1 {
                return Some(body);
            }
            altered(&body, |report: &mut InventoryReport| {
                *report = InventoryReport {
                    state: InventoryCheckState::Done,
                    index: report.index - 1,
                    objects_hurt: 5,
                    ..InventoryReport::default()
                }
            })
        });
        command.expect(Restored).await;
    })
}

#[test]
fn restore_waits_until_a_new_leader_knows_the_free_space() {
    on_one_thread(async {
        let store = lost_store().await;
        let mut stopwatch = Stopwatch::default();
        let mut has_listed = false;
        let command = behind_proxy(&store, move |path, body| {
            has_listed |= path == ORDER_ROUTE.path;
            if path != STATUS.route.path || !has_listed {
                return Some(body);
            }
            // The command waits 10 s for free space, and this outage must not count towards them.
            match stopwatch.seconds() {
                0..9 => None,
                9..14 => altered(&body, |status: &mut ClusterStatus| {
                    for node in &mut status.nodes {
                        (node.writable_bytes, node.free_bytes) = (None, None);
                    }
                }),
                _ => Some(body),
            }
        });
        command.expect(Restored).await;
    })
}

#[test]
fn fill_ends_the_hold_although_every_other_response_is_lost() {
    on_one_thread(async {
        let (_lost, far) = start_backup(ONE).await;
        let site = far.start_restored(1, far.points().await[0], &[1]).await;
        let mut has_just_failed = BTreeSet::new();
        let admin = through_proxy(&site, move |path, body| {
            if path == ORDER_ROUTE.path || has_just_failed.remove(path) {
                return Some(body);
            }
            has_just_failed.insert(path.to_string());
            None
        });
        let restored = fill(&far.open().await, &StoreClient(admin)).await;
        assert_eq!(restored.unwrap().hold, None);
        assert_eq!(site.status(0).await.unwrap().hold_deletes, None);
        read(&site, 0, 0..5).await;
    })
}

/// Returns a store of one server, whose machine has been exchanged for an empty one.
async fn lost_store() -> BackedUp {
    let store = Box::pin(BackedUp::start(1, ONE)).await;
    store.replace_machines().await;
    store
}

/// Returns the command, whose responses pass through `alter`.
fn behind_proxy(
    store: &BackedUp,
    alter: impl FnMut(&str, Vec<u8>) -> Option<Vec<u8>> + Send + 'static,
) -> Recover<'_> {
    Recover {
        admin: through_proxy(&store.site, alter),
        ..store.command(0, "")
    }
}

fn through_proxy(
    site: &Site,
    alter: impl FnMut(&str, Vec<u8>) -> Option<Vec<u8>> + Send + 'static,
) -> HttpAdmin {
    let clock = site.cluster.clock();
    let proxy = Proxy {
        to_server: Http::new(site.cluster.connector(), clock.clone(), None),
        alter: Arc::new(Mutex::new(Box::new(alter))),
    };
    let http = Http::new(Arc::new(proxy), clock.clone(), None);
    HttpAdmin::new(http, vec![Server(0).address()], ROOT_PASSWORD)
}

fn altered<T: Serialize + DeserializeOwned>(
    json: &[u8],
    change: impl FnOnce(&mut T),
) -> Option<Vec<u8>> {
    let mut value = serde_json::from_slice(json).unwrap();
    change(&mut value);
    Some(serde_json::to_vec(&value).unwrap())
}

/// Measures the simulated time since it was first read.
#[derive(Default)]
struct Stopwatch(Option<Instant>);

impl Stopwatch {
    fn seconds(&mut self) -> u64 {
        self.0.get_or_insert_with(Instant::now).elapsed().as_secs()
    }
}

/// Forwards requests to the first server, and alters its responses.
#[derive(Clone)]
struct Proxy {
    to_server: Http,
    alter: Arc<Mutex<Box<Alter>>>,
}

impl Proxy {
    async fn forward(self, request: Request) -> Response {
        let (head, body) = request.into_parts();
        let forwarded = HttpRequest::new(head.method, head.uri.to_string())
            .header("authorization", format!("Bearer {ROOT_PASSWORD}"))
            .timeout(60 * SECOND)
            .body(to_bytes(body, usize::MAX).await.unwrap());
        let body = match self.to_server.send(&Server(0).address(), &forwarded).await {
            Ok(reply) if reply.status.is_success() => {
                self.alter.lock()(head.uri.path(), reply.body.to_vec())
            }
            Ok(reply) => return (reply.status, reply.headers, reply.body).into_response(),
            Err(_) => None,
        };
        body.ok_or(StatusCode::SERVICE_UNAVAILABLE).into_response()
    }
}

#[async_trait]
impl Connector for Proxy {
    async fn connect(&self, _: &str) -> io::Result<Box<dyn Stream>> {
        let proxy = self.clone();
        let router = Router::new().fallback(move |request: Request| proxy.clone().forward(request));
        let (near, far) = tokio::io::duplex(1 << 16);
        let options = ServerOptions::default();
        tokio::spawn(serve_stream(far, router, options, CancellationToken::new()));
        Ok(Box::new(near))
    }
}
