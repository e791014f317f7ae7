//! A file from `kvfs meta backup` that is given to running servers is a rollback.

use admin_api::recovery::restore::RestoreOptions;
use membership::secret_proof::Prover;
use recovery::command::Outcome::{AlreadyRestored, Planned, Refused, Restored};
use recovery::command::RestoreClient;
use recovery::{BackupFile, RestoreSource, Source};

use super::*;
use crate::operations::backups::backed_up::REVOKED_KEY;

#[test]
fn file_needs_the_cluster_secret_and_the_rollback_flag() {
    on_one_thread(async {
        let store = start_store().await;
        let before = generation(&store.site, 0);
        let mut command = store.file_command(Moment::Earlier, "--rollback --force");
        command.secret = Secret::new(&"a".repeat(64)).unwrap();
        let error = command.run().await.unwrap_err();
        assert_eq!(kind_of(&error), Some(AdminErrorKind::Refused));

        for flags in ["", "--force"] {
            let command = store.file_command(Moment::Earlier, flags);
            let plan = command.plan(Refused).await;
            assert!(plan.blockers[0].text.contains("--rollback"), "{plan:?}");
        }
        let command = store.file_command(Moment::Earlier, "--rollback --dry-run");
        let plan = command.plan(Planned).await;
        assert_eq!(plan.later_names, ["data/1", "data/5"]);
        assert_eq!(plan.disabled_keys, [REVOKED_KEY]);

        pass(10 * SECOND).await;
        assert_eq!(generation(&store.site, 0), before);
        store.assert_at(Moment::Later, [0]).await;
    })
}

#[test]
fn rollback_to_a_file_pauses_the_store_and_keeps_revocations() {
    on_one_thread(async {
        let store = start_store().await;
        let command = store.file_command(Moment::Earlier, "--rollback");
        let restored = command.expect(Restored).await;
        assert_eq!(restored.source, Some(Source::File));
        store.assert_at(Moment::Earlier, [0]).await;
        store.assert_key_is_disabled().await;
        assert!(restored.is_paused && store.is_paused().await);

        let site = &store.site;
        expect(site, 0, "kvfs cluster recover", 0, "nothing to recover").await;
        assert!(store.hold().await.unwrap().is_cluster_restore());
        expect(site, 0, "kvfs cluster resume", 0, "no longer on hold").await;
        assert!(!store.is_paused().await && !store.is_on_hold().await);
    })
}

#[test]
fn repeated_command_changes_nothing_unless_it_names_a_time() {
    on_one_thread(async {
        let store = start_store().await;
        let site = &store.site;
        let mut command = store.file_command(Moment::Earlier, "--rollback --force");
        command.expect(Restored).await;
        let switched = generation(site, 0);
        put(site, 0, 10..11).await;

        assert!(command.expect(AlreadyRestored).await.is_paused);
        expect(site, 0, "kvfs cluster resume", 0, "").await;
        assert!(!command.expect(AlreadyRestored).await.is_paused);
        assert_eq!(generation(site, 0), switched);
        read(site, 0, 10..11).await;

        let now_ms = site.cluster.clock().wall_ms();
        command.options.at = Some(domain::timestamp::rfc3339(now_ms));
        command.expect(Restored).await;
        store.assert_at(Moment::Earlier, [0]).await;
        assert_eq!(get(site, 0, 10).await.unwrap(), None);
    })
}

#[test]
fn objects_whose_chunks_are_gone_need_force() {
    on_one_thread(async {
        let store = start_store().await;
        let site = &store.site;
        expect(site, 0, "kvfs gc --apply", 0, "").await;
        let command = store.file_command(Moment::Earlier, "--rollback");
        let refused = command.expect(Refused).await;
        assert_eq!(refused.lost_names, ["data/0", "data/1"]);
        store.assert_at(Moment::Later, [0]).await;

        let command = store.file_command(Moment::Earlier, "--rollback --force");
        let restored = command.run().await.unwrap();
        assert_eq!((restored.outcome, restored.lost_objects), (Restored, 2));
        assert!(restored.has_lost_objects, "{restored:?}");
        site.clients[0].until_serving().await.unwrap();
        read(site, 0, 2..5).await;
        get(site, 0, 0).await.unwrap_err();

        expect(site, 0, "kvfs cluster resume", 4, "2 objects lack chunks").await;
        store.return_to_later_file().await;
    })
}

#[test]
fn rollback_is_given_up_if_chunks_were_deleted_since_its_plan() {
    on_one_thread(async {
        let store = start_store().await;
        let site = &store.site;
        let before = generation(site, 0);
        let collect_garbage = expect(site, 0, "kvfs gc --apply", 0, "");
        let error = apply_after(&store, collect_garbage).await.unwrap_err();
        let text = error.to_string();
        assert!(text.contains("have lost chunks of 2 objects"), "{text}");

        store.assert_at(Moment::Later, [0]).await;
        put(site, 0, 10..11).await;
        assert_eq!(generation(site, 0), before);
    })
}

#[test]
fn needless_recovery_does_not_replace_a_restore_that_waits_with_its_plan() {
    on_one_thread(async {
        let store = start_store().await;
        let line = "kvfs cluster recover --dry-run";
        let dry_run = expect(&store.site, 0, line, 0, "nothing to recover");
        apply_after(&store, dry_run).await.unwrap();

        let command = store.file_command(Moment::Earlier, "--rollback");
        let restored = command.expect(Restored).await;
        assert!(restored.plan.is_none(), "the first job has not committed");
        store.assert_at(Moment::Earlier, [0]).await;
    })
}

#[test]
fn new_servers_refuse_a_file() {
    on_one_thread(async {
        let store = start_store().await;
        store.replace_machines().await;
        let command = store.file_command(Moment::Later, "--rollback --force");
        let plan = command.plan(Refused).await;
        let text = &plan.blockers[0].text;
        assert!(text.contains("has only the metadata"), "{plan:?}");
        assert_eq!(generation(&store.site, 0), None);

        store.command(0, "").expect(Restored).await;
        store.assert_at(Moment::Earlier, [0]).await;
    })
}

#[test]
fn servers_refuse_the_file_of_another_store() {
    on_one_thread(async {
        let store = start_store().await;
        let other = Box::pin(BackedUp::with_files(2, ONE)).await;
        let before = generation(&store.site, 0);
        let command = Recover {
            far: &other.far,
            ..store.file_command(Moment::Earlier, "--rollback --force")
        };
        let error = command.run().await.unwrap_err();
        assert_eq!(kind_of(&error), Some(AdminErrorKind::Conflict));
        assert!(error.to_string().contains("another store"), "{error}");
        assert_eq!(generation(&store.site, 0), before);
        store.assert_at(Moment::Later, [0]).await;
    })
}

/// Plans the rollback to the earlier file, and applies that plan after `meanwhile`, as if the
/// operator had hesitated at the prompt.
async fn apply_after(store: &BackedUp, meanwhile: impl Future<Output = ()>) -> Result<()> {
    let disk = Arc::new(store.far.disk.clone());
    let file = BackupFile::open(disk, Moment::Earlier.file(), &()).await?;
    let options = RestoreOptions {
        target: file.id(),
        is_file: true,
        rollback: true,
        ..RestoreOptions::default()
    };
    let client = RestoreClient {
        admin: &store.site.clients[0].admin(),
        prover: &Prover::new(&store.secret),
    };
    let loaded = file.load(false).await?;
    let job = client.begin(&options, &loaded.point).await?;
    let upload = client.upload(&job, loaded.candidate, loaded.disk, |_| {});
    upload.await?;
    let plan = client.plan(&job, |_| {}).await?;
    assert!(plan.blockers.is_empty(), "{plan:?}");

    Box::pin(meanwhile).await;
    Ok(client.apply(&job, |_| {}).await?)
}

async fn start_store() -> BackedUp {
    Box::pin(BackedUp::with_files(1, ONE)).await
}
