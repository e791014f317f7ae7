//! What only the source has is never denied, never called safe, and not lost in a rollback.

use std::collections::BTreeMap;

use admin_api::status::data_health::HealthCode;
use admin_api::status::warning::WarningCode;
use anyhow::Result;
use bytes::Bytes;
use domain::BucketName;
use offsite::{BackupRunReport, Catalog, UnreadableObject};

use super::disasters::{RECOVER, RECOVER_BY_FORCE, RESUME, missing_at_source};
use super::model::Object;
use super::world::{FREES_WITHIN, World, lazy};
use super::{LARGE, PLAIN, SMALL, SPACE_FOR_SMALL, simulate};
use crate::operations::backups::other_site::OtherSite;
use crate::operations::until_verdict;
use crate::support::pass;

#[test]
fn a_source_that_is_down_or_lacks_the_bucket_has_lost_nothing() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL)]).await;
        world.source.crash();
        world.expect_status("GET /plain/a", 503).await;
        world.expect_status("HEAD /plain/a", 200).await;
        world
            .expect_status("PUT /plain/a if-none-match:*", 412)
            .await;
        world.check_list(PLAIN).await;

        world.source.start();
        let buckets = std::mem::take(&mut world.source.state().buckets);
        world.expect_status("GET /plain/a", 503).await;
        world.set_space(None);
        let waits = WarningCode::MoveWaits;
        world.until_warning(waits, "still has the bucket").await;
        assert_eq!(world.moves()[0].lost.count, 0);

        world.source.state().buckets = buckets;
        world.fetch_all().await;
        world.check_all().await;
    });
}

#[test]
fn the_next_import_mends_what_the_source_has_deleted_or_replaced() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL), ("b", LARGE)]).await;
        world.keep_history(PLAIN).await;
        world.source.write(PLAIN, "a", None);
        world.source.write(PLAIN, "b", Some(Object::of(LARGE + 1)));

        world.expect_status("GET /plain/a", 500).await;
        world.expect_status("GET /plain/b", 500).await;
        world
            .until_move("both are lost", |state| state.lost.count == 2)
            .await;
        let lacks = WarningCode::SourceLacksData;
        world.until_warning(lacks, "--delete --overwrite").await;
        until_health(world, HealthCode::Unreadable).await;

        // The history must not keep the lost contents, or the move could never end.
        world.switch().await;
        world.fetch_all().await;
        until_health(world, HealthCode::Safe).await;
        world.check_all().await;
    });
}

#[test]
fn the_status_names_the_versions_that_share_a_lost_object() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL)]).await;
        world.keep_history(PLAIN).await;
        let object = Object::of(SMALL);
        assert!(world.copy("/plain/a", PLAIN, "twin", object).await);
        world.source.write(PLAIN, "a", None);

        // This time the fetch finds the loss, and not a client.
        world.set_space(None);
        let lacks = WarningCode::SourceLacksData;
        let command = "kvfs rm plain/a --version null";
        world.until_warning(lacks, command).await;
        world.expect_status("GET /plain/twin", 500).await;

        assert!(world.delete_version(PLAIN, "a", 0).await);
        world.until_warning(lacks, "plain/twin").await;
        assert!(world.delete_version(PLAIN, "twin", 0).await);
        until_health(world, HealthCode::Safe).await;
        assert_eq!(world.moves()[0].remote.count, 0);
    });
}

#[test]
fn an_object_that_was_given_up_while_the_source_lacked_its_drive_is_not_freed() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL)]).await;
        world.allow_freeing().await;
        let drive = world.source.state().buckets.remove(PLAIN).unwrap();
        let empty = BTreeMap::new();
        world.source.state().buckets.insert(PLAIN.into(), empty);
        world.expect_status("GET /plain/a", 500).await;
        let lacks = WarningCode::SourceLacksData;
        world.until_warning(lacks, "has all its drives").await;

        world.source.crash();
        assert!(world.delete_version(PLAIN, "a", 0).await);
        world.source.state().buckets.insert(PLAIN.into(), drive);
        world.source.start();
        let incomplete = WarningCode::MoveIncomplete;
        world.until_warning(incomplete, "such as a").await;
        pass(FREES_WITHIN).await;
        assert_eq!(world.source.freed(), 0);

        world.import(lazy()).await;
        world.model = world.source.model();
        world.check_list(PLAIN).await;
        world.fetch_all().await;
        world.until_freed(1).await;
        world.check_all().await;
    });
}

#[test]
fn neither_the_status_nor_a_backup_is_complete_before_the_fetch() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL), ("b", LARGE)]).await;
        until_health(world, HealthCode::Moving).await;
        let only_there = "only at the source";
        world.expect("kvfs status --check", 12, only_there).await;
        let accepting = "kvfs status --check --accept moving";
        world.expect(accepting, 0, "still read from").await;

        let far = world.add_backup().await;
        let earlier = world.back_up(&far).await;
        assert_eq!(earlier.remote_objects, 2);
        let error = read_from_backup(&far, &earlier).await.unwrap_err();
        let cause = error.downcast_ref::<UnreadableObject>();
        assert!(matches!(cause, Some(UnreadableObject::Remote)), "{error:#}");

        world.fetch_all().await;
        until_health(world, HealthCode::Safe).await;
        let later = world.back_up(&far).await;
        assert_eq!(later.remote_objects, 0);
        let found = read_from_backup(&far, &later).await.unwrap();
        assert!(found == Object::of(SMALL).bytes.to_vec());
    });
}

#[test]
fn a_rollback_to_before_the_fetch_of_a_freed_object_keeps_its_chunks() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL), ("b", LARGE)]).await;
        let far = world.add_backup().await;
        let earlier = world.back_up(&far).await;
        world.set_space(SPACE_FOR_SMALL);
        world.allow_freeing().await;
        world.until_freed(1).await;
        let later = world.back_up(&far).await;

        let refused = world.roll_back(&far, &earlier, false).await;
        assert_eq!(missing_at_source(&refused), 1);
        world.check_all().await;

        world.restore(&far, &earlier, true).await;
        world.expect(RESUME, 4, "restore later metadata").await;
        world.expect("kvfs meta release-hold", 4, "source").await;
        world.check_hold().await;
        world.expect_status("GET /plain/a", 500).await;

        world.restore(&far, &later, false).await;
        world.expect(RESUME, 0, "no longer on hold").await;
        world.check_all().await;
    });
}

#[test]
fn the_hold_of_a_rollback_waits_for_a_source_that_is_down() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL), ("b", LARGE)]).await;
        let far = world.add_backup().await;
        let point = world.back_up(&far).await;
        world.source.crash();

        let refused = world.roll_back(&far, &point, false).await;
        assert_eq!(missing_at_source(&refused), 2);
        world.restore(&far, &point, true).await;
        world.expect(RESUME, 4, "does not respond").await;
        world.check_hold().await;

        world.source.start();
        world.expect(RESUME, 0, "no longer on hold").await;
        world.check_all().await;
    });
}

#[test]
fn a_recovery_gives_up_only_the_objects_that_its_plan_has_shown() {
    simulate(async |world| {
        world.switch_with(&[("a", SMALL), ("b", LARGE)]).await;
        world.source.crash();
        world.lose_metadata(false).await;

        let counted = "2 objects are only at the source";
        world.expect(RECOVER_BY_FORCE, 4, counted).await;
        world.check_hold().await;
        world.until_serving().await;
        assert!(world.put(PLAIN, "new", Object::of(SMALL + 1)).await);

        let shown = "may lose  2 objects";
        let dry_run = format!("{RECOVER} --dry-run");
        assert!(world.run_on(0, &dry_run).await.text.contains(shown));
        world.expect(RECOVER_BY_FORCE, 0, shown).await;
        assert_eq!(world.status().await.hold_deletes, None);

        world.source.start();
        world.check_all().await;
    });
}

/// Waits for a state of the data, and checks that the status does not contradict itself.
async fn until_health(world: &World, code: HealthCode) {
    Box::pin(until_verdict(&world.site, 0, code)).await;
    let checked = Box::pin(simtest::health::check(&world.site, 0)).await;
    checked.unwrap_or_else(|problem| panic!("{problem}"));
}

/// Reads the object `a` from a restore point, as `kvfs backup get` does.
async fn read_from_backup(far: &OtherSite, run: &BackupRunReport) -> Result<Vec<u8>> {
    let repository = Box::pin(far.open()).await;
    let catalog = Box::pin(Catalog::open(&repository, run.point)).await?;
    let bucket = BucketName::parse(PLAIN).unwrap();
    let object = catalog.find(&bucket, b"a", None)?.object;

    let mut found = Vec::<u8>::new();
    let collect = async |bytes: Bytes| -> Result<()> {
        found.extend_from_slice(&bytes);
        Ok(())
    };
    catalog
        .read(&object, &|_| Err("no key".into()), collect, &|_| {})
        .await?;
    Ok(found)
}
