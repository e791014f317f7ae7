//! The store deletes at the source only what the operator has allowed, and what is safely here.

use std::io;
use std::sync::Arc;

use admin_api::status::warning::WarningCode;
use async_trait::async_trait;
use client::{Connector, Stream};
use domain::moving::freeing::{Freeing, Halt};
use domain::moving::{MoveState, SourceError};
use sim::process_id::ProcessId::Server;
use simtest::site::Shape;
use transfer::Options;

use super::disasters::RESUME;
use super::model::Object;
use super::source::Rule;
use super::world::{ADDRESS, FREES_WITHIN, OTHER_ADDRESS, TARGET, World, lazy};
use super::{LARGE, PLAIN, SMALL, SPACE_FOR_SMALL, VERSIONED, simulate, simulate_on};
use crate::support::{SECOND, pass};

const EXPIRATION: Rule = Rule {
    subresource: "lifecycle",
    document: Some(
        "<LifecycleConfiguration><Rule><Status>Enabled</Status><Expiration/></Rule>\
         </LifecycleConfiguration>",
    ),
};

#[test]
fn nothing_is_freed_without_a_permission_from_after_the_last_recovery() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL), ("b", LARGE)]).await;
        fetch_the_small_object(world).await;
        assert!(!world.plan_freeing(None).await.is_allowed);
        check_nothing_more_is_freed(world, 0).await;

        world.allow_freeing().await;
        world.until_freed(1).await;

        // The power fails directly after the delete, and the fetch must outlast that.
        world.lose_metadata(true).await;
        assert_eq!(world.recover().await.code, 0);
        world.until_serving().await;
        let stopped = WarningCode::FreeingStopped;
        world.until_warning(stopped, "--free-source").await;
        world.fetch_all().await;
        check_nothing_more_is_freed(world, 1).await;

        world.allow_freeing().await;
        world.until_freed(2).await;
        world.source.retire();
        world.check_all().await;
    });
}

#[test]
fn a_drill_fetches_and_frees_nothing() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL)]).await;
        world.allow_freeing().await;
        // The metadata backup on the disks gets the permission.
        pass(15 * SECOND).await;

        let moves = world.drill().await;
        let of_copy = moves.first().expect("the copy is recovered");
        assert_eq!(of_copy.fetched.count, 1);
        assert_eq!(of_copy.freeing, Freeing::Restored);
        assert_eq!(world.source.freed(), 0);
        world.check_all().await;
    });
}

#[test]
fn nothing_is_freed_while_deletes_are_on_hold() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL)]).await;
        world.fetch_all().await;
        let far = world.add_backup().await;
        let point = world.back_up(&far).await;
        world.restore(&far, &point, false).await;

        world.allow_freeing().await;
        check_nothing_more_is_freed(world, 0).await;
        assert_eq!(world.moves()[0].freeing, Freeing::OnHold);

        world.expect(RESUME, 0, "no longer on hold").await;
        world.until_freed(1).await;
    });
}

#[test]
fn nothing_is_freed_while_a_server_with_a_copy_is_down() {
    let result = simulate_on(Shape::of(&[1, 1, 1]), async |world| {
        world.switch_with(&[("a", SMALL)]).await;
        world.fetch_all().await;
        world
            .until_all("the copy is safe", MoveState::is_finished)
            .await;

        world.site.cluster.kill(Server(2));
        pass(10 * SECOND).await;
        world.allow_freeing().await;
        world
            .until_move("the copy lacks redundancy", |state| {
                state.end.iter().any(|end| end.unprotected.count == 1)
            })
            .await;
        check_nothing_more_is_freed(world, 0).await;

        world.site.switch_on(2);
        world.until_freed(1).await;
        world.until_serving().await;
        world.source.retire();
        world.check_all().await;
    });
    result.unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn a_late_write_to_the_source_stops_all_deletes() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL)]).await;
        world.allow_freeing().await;
        pass(2 * SECOND).await;
        world.source.write(PLAIN, "late", Some(Object::of(LARGE)));
        let stopped = WarningCode::FreeingStopped;
        world.until_warning(stopped, "the key late").await;

        world.fetch_all().await;
        let incomplete = WarningCode::MoveIncomplete;
        world.until_warning(incomplete, "such as late").await;
        check_nothing_more_is_freed(world, 0).await;

        // The warning advises an ordinary import, and then the same permission again.
        world.import(Options::default()).await;
        world.model.write(PLAIN, "late", Some(Object::of(LARGE)));
        world.allow_freeing().await;
        world.until_freed(2).await;
        world.source.retire();
        world.check_all().await;
    });
}

#[test]
fn an_object_that_changes_between_the_list_and_its_delete_stays() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL)]).await;
        world.fetch_all().await;
        let other = Object {
            bytes: vec![7_u8; SMALL].into(),
            ..Object::default()
        };
        world.source.state().replacement = Some(other.clone());

        world.allow_freeing().await;
        let halted = Freeing::Halted(Halt::SourceChanged { key: "a".into() });
        world
            .until_move("the deletes stop", |state| state.freeing == halted)
            .await;
        assert!(world.source.has(&other));
        world.check_all().await;
    });
}

#[test]
fn versions_go_oldest_first_up_to_one_that_is_locked_or_unknown() {
    simulate(async |world| {
        let source = world.source.clone();
        for object in [Some(Object::of(101)), None, Some(Object::of(0))] {
            source.write(VERSIONED, "free", object);
        }
        for object in [Object::of(102), locked(103), Object::of(104)] {
            source.write(VERSIONED, "held", Some(object));
        }
        world.switch().await;
        source.write(VERSIONED, "free", Some(Object::of(105)));
        pass(2 * SECOND).await;

        world.fetch_all().await;
        world.allow_freeing().await;
        world.until_freed(4).await;
        let incomplete = WarningCode::MoveIncomplete;
        world.until_warning(incomplete, "such as free").await;

        let left = source.model().objects();
        let lengths = Vec::from_iter(left.iter().map(|(_, object)| object.bytes.len()));
        assert_eq!(lengths, [105, 103, 104]);
        assert_eq!(world.moves()[1].freeing, Freeing::Allowed);
        source.retire();
        world.check_all().await;
    });
}

#[test]
fn the_store_does_not_take_itself_for_the_source() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL), ("b", LARGE)]).await;
        fetch_the_small_object(world).await;
        world.allow_freeing().await;

        // The store has the same access key, and the same id, ETag and time for each object.
        let cluster = &world.site.cluster;
        let to_store: Arc<dyn Connector> = Arc::new(ToStore(cluster.connector()));
        cluster.add_host(ADDRESS, move |_| to_store.clone());
        world.source.crash();
        world.source.start();

        let waits = WarningCode::MoveWaits;
        world.until_warning(waits, "leads to this store").await;
        let state = world.moves().remove(0);
        assert_eq!(state.source_error(), Some(&SourceError::OwnAddress));
        check_nothing_more_is_freed(world, 0).await;
        world.check_list(PLAIN).await;
        world.expect_status("GET /plain/b", 503).await;

        let url = format!("s3+http://{OTHER_ADDRESS}");
        world.put_target(TARGET, url, &[]).await;
        world.fetch_all().await;
        let halted = Freeing::Halted(Halt::AddressChanged);
        assert_eq!(world.moves()[0].freeing, halted);

        world.allow_freeing().await;
        world.until_freed(2).await;
        world.check_all().await;
    });
}

#[test]
fn a_later_import_does_not_undo_the_move() {
    simulate(async |world| {
        world.source.write(VERSIONED, "held", Some(locked(LARGE)));
        world.switch_with(&[("a", SMALL)]).await;
        world.fetch_all().await;
        world.allow_freeing().await;
        world.until_freed(1).await;
        assert!(world.delete_version(VERSIONED, "held", 0).await);

        // The source lacks an object of the store, and has one that a client has deleted here.
        check_imports_may_not_delete(world).await;
        for (address, options) in [(ADDRESS, lazy()), (OTHER_ADDRESS, Options::default())] {
            for report in world.try_import(address, options).await {
                assert!(report.is_equal() && report.copied == 0, "{report:?}");
            }
        }
        world.check_all().await;
    });
}

#[test]
fn a_rollback_to_before_the_permission_does_not_let_an_import_undo_the_move() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL)]).await;
        world.fetch_all().await;
        let far = world.add_backup().await;
        let point = world.back_up(&far).await;
        world.allow_freeing().await;
        world.until_freed(1).await;

        world.restore(&far, &point, false).await;
        world.expect(RESUME, 0, "no longer on hold").await;
        assert_eq!(world.moves()[0].freeing, Freeing::NotAllowed);
        check_imports_may_not_delete(world).await;
        world.check_all().await;
    });
}

#[test]
fn a_bucket_whose_deletes_could_have_further_effects_is_not_freed() {
    let replication = "<ReplicationConfiguration><Rule><Status>Enabled</Status></Rule>\
                       </ReplicationConfiguration>";
    let events = "<NotificationConfiguration><QueueConfiguration/></NotificationConfiguration>";
    #[rustfmt::skip]
    let cases = [
        ("replication",   Some(replication),    "replicates its deletes"),
        ("notification",  Some(events),         "would send an event"),
        ("lifecycle",     EXPIRATION.document,  "expires objects"),
        ("notification",  None,                 "does not show"),
    ];
    simulate(async |world| {
        world.switch_with(&[("a", SMALL), ("b", LARGE)]).await;
        let generation = world.plan_freeing(None).await.generation;
        for (subresource, document, expected) in cases {
            world.source.state().rule = Some(Rule {
                subresource,
                document,
            });
            let plan = world.plan_freeing(Some(generation)).await;
            let blockers = plan.buckets[0].blockers.concat();
            assert!(!plan.is_allowed && blockers.contains(expected), "{plan:?}");
            assert_eq!(world.moves()[0].freeing, Freeing::NotAllowed);
        }

        // A rule that is added after the permission stops the deletes before the first one.
        world.source.state().rule = None;
        world.allow_freeing().await;
        world.source.state().rule = Some(EXPIRATION);
        fetch_the_small_object(world).await;
        let halted = Freeing::Halted(Halt::SourceRules);
        world
            .until_move("the deletes stop", |state| state.freeing == halted)
            .await;
        let expires = WarningCode::SourceExpires;
        world.until_warning(expires, "disable that rule").await;
        assert_eq!(world.source.freed(), 0);
    });
}

/// Connects to the first server, whatever the address is.
struct ToStore(Arc<dyn Connector>);

#[async_trait]
impl Connector for ToStore {
    async fn connect(&self, _: &str) -> io::Result<Box<dyn Stream>> {
        let address = Server(0).address();
        self.0.connect(&address).await
    }
}

fn locked(length: usize) -> Object {
    Object {
        is_locked: true,
        ..Object::of(length)
    }
}

async fn fetch_the_small_object(world: &mut World) {
    world.set_space(SPACE_FOR_SMALL);
    world
        .until_move("one object is fetched", |state| state.fetched.count == 1)
        .await;
}

async fn check_nothing_more_is_freed(world: &World, count: usize) {
    pass(FREES_WITHIN).await;
    assert_eq!(world.source.freed(), count);
}

async fn check_imports_may_not_delete(world: &World) {
    for (address, deletes) in [(ADDRESS, true), (ADDRESS, false), (OTHER_ADDRESS, true)] {
        let options = Options {
            deletes,
            overwrites: !deletes,
            ..Options::default()
        };
        for report in world.try_import(address, options).await {
            let problems = report.problems.concat();
            assert!(problems.contains("has moved to kvfs"), "{report:?}");
        }
    }
}
