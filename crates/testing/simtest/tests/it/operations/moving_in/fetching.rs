//! The fetch stores only verified bytes, within its limits, and no client notices it.

use std::collections::BTreeSet;
use std::sync::Arc;

use admin_api::endpoints::PUT_ACCESS_KEY;
use admin_api::keys::NewAccessKey;
use admin_api::status::warning::WarningCode;
use bytes::Bytes;
use domain::LogPosition;
use domain::change::Change;
use domain::moving::SourceError;
use meta::Batch;
use platform::sync::Mutex;
use sim::cluster::on_one_thread;
use simtest::requests::put_bytes;
use simtest::server_client::ServerClient;

use super::clients::{REPLICA, replication_rule, send};
use super::model::Object;
use super::oracle::remote_bodies;
use super::world::{ADDRESS, TARGET, World};
use super::{LARGE, PLAIN, SMALL, SPACE_FOR_SMALL, VERSIONED, simulate};
use crate::http_gateway::with_apis;
use crate::operations::phases::listen_to;
use crate::support::{SECOND, assert_stored, pass, start};

/// The limits of one server: its downloads, and those together with one further claim of objects.
const MAX_DOWNLOADS: usize = 64;
const MAX_CLAIMED: usize = MAX_DOWNLOADS + 32;

#[test]
fn an_object_that_does_not_fit_waits_and_blocks_no_other() {
    simulate(async |world| {
        world.switch_with(&[("a", LARGE)]).await;
        world.switch_with(&[("b", SMALL)]).await;
        world.set_space(SPACE_FOR_SMALL);
        world
            .until_move("one is fetched", |state| state.fetched.count == 1)
            .await;
        let waits = WarningCode::MoveWaits;
        world.until_warning(waits, "no further object fits").await;
        assert_eq!(world.moves()[0].remote.bytes, LARGE as u64);
        assert!(world.put(PLAIN, "new", Object::of(LARGE + 1)).await);
        world.check_all().await;
    });
}

#[test]
fn damaged_bytes_are_not_stored_with_any_kind_of_etag() {
    simulate(async |world| {
        let count = add_each_kind(world);
        world.switch().await;
        world.source.state().damages = true;
        world.set_space(None);
        world
            .until_all("the damage is reported", |state| {
                state.remote.count == 0 || state.source_error() == Some(&SourceError::Corrupt)
            })
            .await;
        assert_eq!(world.moves()[1].remote.count, count);

        // The parts that were stored meanwhile are damaged too, and must be replaced.
        world.source.state().damages = false;
        world.fetch_all().await;
        world.source.retire();
        world.check_all().await;
    });
}

#[test]
fn damaged_bytes_reach_neither_a_client_nor_a_copy() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL)]).await;
        world.source.state().damages = true;
        // Another encryption makes the store copy the bytes.
        let copy = "PUT /plain/b x-amz-copy-source:/plain/a x-amz-server-side-encryption:AES256";
        for line in ["GET /plain/a", copy] {
            let response = world.send(line, "").await;
            let has_failed = response.status != 200 || response.text().contains("<Error>");
            assert!(has_failed, "{line}: {response:?}");
        }
        assert!(world.source.state().damaged_downloads >= 4);

        world.source.state().damages = false;
        world.check_all().await;
    });
}

#[test]
fn bytes_that_always_contradict_their_etag_are_served_stored_and_logged() {
    #[rustfmt::skip]
    let objects = [
        // key         parts  encryption      wrong ETag
        ("encrypted",  0,     Some("AES256"), true),
        ("parts",      3,     None,           true),
        ("right",      0,     None,           false),
        ("whole",      0,     None,           true),
    ];
    simulate(async |world| {
        for (nth, (key, parts, encryption, has_wrong_etag)) in objects.into_iter().enumerate() {
            let object = Object {
                parts,
                encryption,
                has_wrong_etag,
                ..Object::of(3000 + nth)
            };
            world.source.write(PLAIN, key, Some(object));
        }
        world.switch().await;
        world.check_all().await;

        let logged = Arc::new(Mutex::new(BTreeSet::<&str>::new()));
        let keys = logged.clone();
        let listening = listen_to("moving", move |line| {
            let all = objects.iter().map(|object| object.0);
            keys.lock().extend(all.filter(|key| line.has("key", key)));
        });
        world.fetch_all().await;
        drop(listening);
        assert_eq!(*logged.lock(), BTreeSet::from(["parts", "whole"]));

        world.allow_freeing().await;
        world.until_freed(objects.len()).await;
        world.source.retire();
        world.check_all().await;
    });
}

#[test]
fn a_move_whose_source_is_down_commits_nothing() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL)]).await;
        world.source.crash();
        world.set_space(None);
        let waits = WarningCode::MoveWaits;
        world.until_warning(waits, "start the source").await;
        pass(5 * SECOND).await;

        let stalled_at = world.oracle.tables().unwrap().index();
        pass(45 * SECOND).await;
        assert_eq!(steps_after(world, stalled_at).await, [""; 0]);

        world.source.start();
        world.fetch_all().await;
        assert!(!steps_after(world, stalled_at).await.is_empty());
    });
}

#[test]
fn the_work_in_progress_does_not_grow_with_the_bucket() {
    simulate(async |world| begin_fetches(world, 110).await);
}

/// This bucket has more objects than a page of the fetch, or than a request for verdicts.
#[test]
#[ignore = "soak test"]
fn the_work_in_progress_does_not_grow_with_the_bucket_soak() {
    simulate(async |world| {
        let count = 700;
        begin_fetches(world, count).await;
        world.fetch_all().await;
        world.allow_freeing().await;
        world.until_freed(count).await;
        world.check_all().await;
    });
}

#[test]
fn a_fetch_changes_nothing_that_clients_or_other_sites_see() {
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>\
                </ObjectLockConfiguration>";
    let hold = "<LegalHold><Status>ON</Status></LegalHold>";
    let tags = "<Tagging><TagSet><Tag><Key>t</Key><Value>1</Value></Tag></TagSet></Tagging>";
    simulate(async |world| {
        let count = add_each_kind(world);
        world.switch().await;
        world.keep_history(VERSIONED).await;
        world.ok("PUT /versioned?object-lock", lock).await;
        world.ok("PUT /versioned/0?legal-hold", hold).await;
        world.ok("PUT /versioned/1?tagging", tags).await;
        world.replicate().await;
        world.until_replicated().await;
        pass(10 * SECOND).await;

        let before = describe(world).await;
        assert_eq!(world.moves()[1].remote.count, count);
        world.fetch_all().await;
        pass(10 * SECOND).await;
        let after = describe(world).await;
        for (before, after) in before.iter().zip(&after) {
            assert_eq!(before, after);
        }
        world.source.retire();
        world.check_all().await;
    });
}

#[test]
fn only_the_move_gets_the_key_of_the_source() {
    let notification = "<NotificationConfiguration><QueueConfiguration>\
                        <Queue>arn:kvfs:sqs:::source</Queue><Event>s3:ObjectCreated:*</Event>\
                        </QueueConfiguration></NotificationConfiguration>";
    simulate(async |world| {
        world.switch_with(&[("a", SMALL)]).await;
        let key = NewAccessKey {
            id: "alice".into(),
            secret: "the secret of alice".into(),
            user: "alice".into(),
        };
        let admin = world.site.clients[0].admin();
        admin.send(&PUT_ACCESS_KEY, &key).await.unwrap();
        pass(2 * SECOND).await;
        let alice = ServerClient::with_key(&world.site.cluster, 0, &key.id, &key.secret);
        for (line, body, status) in [
            ("PUT /mine", "", 200),
            ("PUT /mine?kvfs-move", r#"{"source":"source"}"#, 403),
        ] {
            let response = send(alice.s3(), line, Bytes::from(body)).await;
            assert_eq!(response.status, status, "{line}: {}", response.text());
        }

        // Not even the administrator can open the target to buckets.
        let url = format!("s3+http://{ADDRESS}");
        let targets = world.put_target(TARGET, url, &["*"]).await;
        assert!(targets[0].is_source(), "{targets:?}");
        for (line, document) in [
            ("PUT /versioned?replication", replication_rule(TARGET)),
            ("PUT /versioned?notification", notification.to_string()),
        ] {
            let response = world.send(line, &document).await;
            let text = response.text();
            assert!(response.status == 400 && text.contains(TARGET), "{text}");
        }

        let remove = "kvfs target remove source";
        world.expect(remove, 4, "the only bytes").await;
        world.fetch_all().await;
        world.expect(remove, 0, "").await;
        assert!(world.moves().is_empty());
        world.check_all().await;
    });
}

#[test]
fn a_store_without_a_move_reads_nothing_about_moves() {
    on_one_thread(async {
        let cluster = start(with_apis()).await;
        let objects = cluster.objects().unwrap();
        put_bytes(&objects, b"first", b"creates the bucket")
            .await
            .unwrap();
        pass(5 * SECOND).await;

        let at_start = cluster.reads_about_moves();
        for nth in 0..20_u8 {
            put_bytes(&objects, b"key", &[nth]).await.unwrap();
            assert_stored(&objects, b"key", &[nth]).await;
            pass(SECOND).await;
        }
        assert_eq!(cluster.reads_about_moves(), at_start);

        // This shows that such a read would have been counted.
        objects.moves().await.unwrap();
        assert_eq!(cluster.reads_about_moves(), at_start + 1);
    });
}

/// Gives the source objects with and without parts and encryption, under the keys 0, 1 and so on.
/// Returns their number.
fn add_each_kind(world: &World) -> u64 {
    let mut count = 0;
    for encryption in [None, Some("AES256"), Some("aws:kms")] {
        for parts in [0, 3] {
            let object = Object {
                parts,
                encryption,
                ..Object::of(3000 + count)
            };
            let key = count.to_string();
            world.source.write(VERSIONED, &key, Some(object));
            count += 1;
        }
    }
    count as u64
}

/// Lets the store begin to fetch this number of objects from a slow source, and checks its limits.
async fn begin_fetches(world: &mut World, count: usize) {
    for nth in 0..count {
        let object = Object::of(10 + nth);
        world.source.write(PLAIN, &nth.to_string(), Some(object));
    }
    world.switch().await;
    world.source.state().pause = 10 * SECOND;
    world.set_space(None);
    let has_begun = || world.source.state().downloads > 0;
    world.until("the fetch has begun", has_begun).await;
    pass(5 * SECOND).await;

    let downloads = world.source.state().downloads;
    assert!((2..=MAX_DOWNLOADS).contains(&downloads), "{downloads}");
    let other_lease = Some(LogPosition(u64::MAX));
    let tables = world.oracle.tables().unwrap();
    let claimed = count - remote_bodies(&tables, other_lease).len();
    assert!((downloads..=MAX_CLAIMED).contains(&claimed), "{claimed}");
    world.source.state().pause = std::time::Duration::ZERO;
}

/// Returns the steps of moves that the log has after an index.
async fn steps_after(world: &World, index: u64) -> Vec<String> {
    let group = world.oracle.leader().unwrap();
    let mut steps = Vec::new();
    for entry in group.applied_entries(index + 1).await.unwrap() {
        if !entry.commands.is_empty() {
            for command in &Batch::decode(&entry.commands).unwrap().commands {
                if let Some(Change::Move(change)) = command.change() {
                    steps.push(format!("{:?}", change.step));
                }
            }
        }
    }
    steps
}

/// Returns what clients see of the objects of [`add_each_kind`] and of their replicas. Events and
/// replication follow the feed of the bucket, so its end is a part of that.
async fn describe(world: &World) -> Vec<String> {
    let feed = world.ok("GET /versioned?changes", "").await.body;
    let feed: serde_json::Value = serde_json::from_slice(&feed).unwrap();
    let replicas = format!("GET /{REPLICA}?versions");
    let mut lines = vec![
        feed["end"].as_str().unwrap().to_string(),
        world.ok("GET /versioned?versions", "").await.text(),
        world.ok(&replicas, "").await.text(),
    ];

    for (path, object) in world.model.objects() {
        let last_part = object.parts.max(1);
        for line in [
            format!("HEAD {path} x-amz-checksum-mode:ENABLED"),
            format!("HEAD {path}&partNumber={last_part}"),
            format!("GET {path}&tagging"),
        ] {
            let mut response = world.ok(&line, "").await;
            for name in ["date", "x-amz-id-2", "x-amz-request-id", "x-request-id"] {
                response.headers.remove(name);
            }
            let mut headers = Vec::from_iter(response.headers.iter().map(|one| format!("{one:?}")));
            headers.sort();
            lines.push(format!("{line}: {headers:?} {}", response.text()));
        }
    }
    lines
}
