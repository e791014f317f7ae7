//! The rules that keep a restore into running servers from doing harm.

use admin_api::endpoints::RECOVER;
use admin_api::recovery::restore::{CHALLENGE, DESCRIBE, Proof, RESTORE, UPLOAD};
use admin_api::recovery::{RecoveryOptions, RecoveryRequest};
use bytes::Bytes;
use http::StatusCode;
use membership::secret_proof::Prover;
use recovery::command::Outcome::{AlreadyRestored, Planned, Refused, Restored};
use simtest::key_service::master_key;

use super::*;
use crate::operations::master_keys::restart_with;

/// The machine on which the operator practises a restore.
const SPARE: usize = 5;

#[test]
fn new_servers_create_no_store_and_serve_only_with_the_data() {
    on_one_thread(async {
        let store = start_store(THREE).await;
        let site = &store.site;
        store.replace_machines().await;
        pass(40 * SECOND).await;
        for nth in 0..3 {
            assert_eq!(generation(site, nth), None);
            site.clients[nth].probe("/healthz").await.unwrap();
            assert_unavailable(site, nth).await;
        }

        let command = store.command(1, "");
        command.kill_at(&command.copying).await;
        pass(15 * SECOND).await;
        for nth in 0..3 {
            assert_unavailable(site, nth).await;
        }
        expect(site, 0, "kvfs cluster resume --force", 4, "all data").await;
        store.command(2, "").expect(Restored).await;
        store.assert_at(Moment::Earlier, 0..3).await;

        // The servers still have the setting that made them wait.
        site.cluster.power_cut();
        site.switch_all_on();
        store.assert_at(Moment::Earlier, 0..3).await;
    })
}

#[test]
fn drill_with_the_usual_settings_changes_nothing_in_the_real_store() {
    on_one_thread(async {
        let store = start_store(THREE).await;
        let site = &store.site;
        let before = generation(site, 0);
        site.switch_on_with(SPARE, &site.machines[&0], |config| {
            config.awaits_restore = true
        });
        pass(15 * SECOND).await;
        assert_unavailable(site, SPARE).await;

        // The second drill finds the store of the first one.
        for (at, point, moment) in [
            ("2h ago", store.earlier, Moment::Earlier),
            ("1h ago", store.later, Moment::Later),
        ] {
            let mut command = store.command(SPARE, "--rollback --force");
            command.options.at = Some(at.into());
            command.point = point;
            assert_eq!(command.plan(Restored).await.servers, [name(SPARE)]);
            store.assert_at(moment, [SPARE]).await;
            pass(10 * SECOND).await;
        }

        put(site, 0, 10..11).await;
        store.assert_at(Moment::Later, 0..3).await;
        assert!((0..3).all(|nth| generation(site, nth) == before));
        let status = site.status(0).await.unwrap();
        assert_eq!((status.nodes.len(), status.hold_deletes), (3, None));
    })
}

#[test]
fn waiting_server_joins_no_restore_whose_plan_leaves_it_out() {
    on_one_thread(async {
        let store = start_store(ONE).await;
        let site = &store.site;
        site.switch_on_with(SPARE, &site.machines[&0], |config| {
            config.awaits_restore = true
        });
        pass(10 * SECOND).await;
        let plan = store.command(0, "--rollback").plan(Restored).await;
        assert_eq!(plan.servers, [name(0)]);

        pass(30 * SECOND).await;
        assert_eq!(generation(site, SPARE), None);
        assert_unavailable(site, SPARE).await;
        assert_eq!(site.status(0).await.unwrap().nodes.len(), 1);
    })
}

#[test]
fn rollback_needs_its_own_flag_and_names_the_lost_writes() {
    on_one_thread(async {
        let store = start_store(ONE).await;
        let before = generation(&store.site, 0);
        for flags in ["", "--force"] {
            let plan = store.command(0, flags).plan(Refused).await;
            assert!(plan.blockers[0].text.contains("--rollback"), "{plan:?}");
        }
        let plan = store.command(0, "--rollback --dry-run").plan(Planned).await;
        assert!(plan.is_rollback && plan.knows_losses, "{plan:?}");
        assert_eq!(plan.later_names, ["data/1", "data/5"]);

        pass(10 * SECOND).await;
        assert_eq!(generation(&store.site, 0), before);
        store.assert_at(Moment::Later, [0]).await;
    })
}

#[test]
fn rollback_needs_each_server_unless_it_is_named_as_lost() {
    on_one_thread(async {
        let store = start_store(THREE).await;
        let site = &store.site;
        site.cluster.stop(Server(2)).await;
        pass(10 * SECOND).await;
        let plan = store.command(0, "--rollback --force").plan(Refused).await;
        assert_eq!(plan.absent_servers, [name(2)]);
        store.assert_at(Moment::Later, 0..2).await;

        let mut command = store.command(0, "--rollback");
        command.options.lost = vec![name(2)];
        assert_eq!(command.plan(Restored).await.servers, [name(0), name(1)]);
        store.assert_at(Moment::Earlier, 0..2).await;

        site.switch_on(2);
        for _ in 0..20 {
            pass(SECOND).await;
            assert_ne!(observe(site, 2, 1).await, Some(Moment::Later));
        }
        store.assert_at(Moment::Earlier, 0..2).await;
    })
}

#[test]
fn servers_switch_only_after_all_have_stopped() {
    on_one_thread(async {
        let store = start_store(THREE).await;
        let site = &store.site;
        let before = generation(site, 0);
        let command = store.command(0, "--rollback");
        let meanwhile = async {
            command.applying.notified().await;
            site.isolate(2);
            for _ in 0..30 {
                pass(SECOND).await;
                assert_eq!(generation(site, 0), before);
            }
            site.cluster.network().mend();
        };
        tokio::join!(meanwhile, command.expect(Restored));
        assert!(generation(site, 0) > before);
        store.assert_at(Moment::Earlier, 0..3).await;
    })
}

#[test]
fn operator_can_give_up_a_restore_whose_server_is_lost() {
    on_one_thread(async {
        let store = start_store(THREE).await;
        let site = &store.site;
        let before = generation(site, 1).unwrap();

        // The restore cannot commit while one server is cut off, and the other one stops for it.
        let command = store.command(0, "--rollback");
        let has_stalled = async {
            command.applying.notified().await;
            site.isolate(2);
            pass(20 * SECOND).await;
        };
        tokio::select! {
            biased;
            () = has_stalled => {}
            ended = Box::pin(command.run()) => panic!("the command has ended too early: {ended:?}"),
        }
        site.wipe(0);
        site.cluster.network().mend();

        let choose = format!("kvfs cluster choose {before}");
        until_printed(site, 1, &choose).await;
        assert_unavailable(site, 1).await;
        expect(site, 1, &choose, 0, "").await;
        store.assert_at(Moment::Later, 1..3).await;
        put(site, 1, 10..11).await;
        assert!((1..3).all(|nth| generation(site, nth) == Some(before)));
    })
}

#[test]
fn restore_needs_a_fresh_proof_of_the_cluster_secret() {
    on_one_thread(async {
        let store = start_store(ONE).await;
        let client = &store.site.clients[0];
        let refused = Some(AdminErrorKind::Refused);
        let mut command = store.command(0, "--rollback --force");
        command.secret = Secret::new(&"a".repeat(64)).unwrap();
        assert_eq!(kind_of(&command.run().await.unwrap_err()), refused);

        let options = Bytes::from_static(b"{}");
        for admin in [client.admin(), client.signed_admin()] {
            for route in [&DESCRIBE, &RESTORE, &UPLOAD] {
                let error = admin.forward(route, "", options.clone()).await.err();
                assert_eq!(error.map(|error| error.kind()), refused, "{}", route.path);
            }
        }

        // Whoever has recorded a request learns no secret, and cannot repeat that request.
        let admin = client.admin();
        let challenge = admin.forward(&CHALLENGE, "", Bytes::new()).await.unwrap();
        let challenge = serde_json::from_slice(&challenge).unwrap();
        let prover = Prover::new(&store.secret);
        let Proof { challenge, proof } = prover.prove(challenge, &DESCRIBE, &options);
        let query = format!("challenge={challenge}&proof={proof}");
        assert!(!query.contains(&store.secret.expose_text()));
        for is_first in [true, false] {
            let response = admin.forward(&DESCRIBE, &query, options.clone()).await;
            assert_eq!(response.is_ok(), is_first, "{response:?}");
        }
        store.assert_at(Moment::Later, [0]).await;

        // A recovery from the disks needs no proof.
        let request = RecoveryRequest::Plan(RecoveryOptions {
            dry_run: true,
            ..RecoveryOptions::default()
        });
        for admin in [client.admin(), client.signed_admin()] {
            let error = admin.send(&RECOVER, &request).await.err();
            assert_ne!(error.map(|error| error.kind()), refused);
        }
    })
}

#[test]
fn repeated_command_never_rolls_back_a_second_time() {
    on_one_thread(async {
        let store = start_store(ONE).await;
        let site = &store.site;
        let first = store.command(0, "--rollback");
        first.kill_at(&first.copying).await;
        let switched = generation(site, 0);

        // By now, `2h ago` names the next restore point.
        let mut repeated = store.command(0, "--rollback --force");
        repeated.point = store.later;
        let restored = repeated.expect(Restored).await;
        assert_eq!(restored.point.unwrap().name, store.earlier.to_string());
        assert!(restored.data.unwrap().bytes >= 70_000);
        store.assert_at(Moment::Earlier, [0]).await;

        put(site, 0, 10..11).await;
        assert!(repeated.expect(AlreadyRestored).await.is_paused);
        expect(site, 0, "kvfs cluster resume", 0, "").await;
        site.restart(0).await;
        site.clients[0].until_serving().await.unwrap();
        assert!(!repeated.expect(AlreadyRestored).await.is_paused);
        assert_eq!(generation(site, 0), switched);
        read(site, 0, 10..11).await;
    })
}

#[test]
fn no_recovery_releases_the_hold_of_a_restore() {
    on_one_thread(async {
        let store = start_store(Shape::of(&[3])).await;
        let site = &store.site;
        store.command(0, "--rollback").expect(Restored).await;
        store.assert_at(Moment::Earlier, [0]).await;
        store.far.restore_data(site).await;
        expect(site, 0, "kvfs cluster recover", 0, "nothing to recover").await;
        assert!(store.is_on_hold().await);

        pass(10 * SECOND).await;
        let restored = generation(site, 0);
        lose_data_dirs(site).await;
        site.switch_all_on();
        pass(15 * SECOND).await;
        expect(site, 0, "kvfs cluster recover", 0, "5 objects").await;
        store.assert_at(Moment::Earlier, [0]).await;
        assert!(generation(site, 0) > restored);
        assert!(store.is_on_hold().await);

        // The first command may have been interrupted, so a repeated one does its last steps again.
        let recovered = generation(site, 0);
        expect(site, 0, "kvfs cluster recover", 0, "stays in place").await;
        assert_eq!(generation(site, 0), recovered);
        assert!(store.is_on_hold().await);

        expect(site, 0, "kvfs cluster resume", 0, "no longer on hold").await;
        assert!(!store.is_on_hold().await);
        expect(site, 0, "kvfs cluster recover", 0, "nothing to recover").await;
    })
}

#[test]
fn only_resume_ends_the_whole_pause() {
    for (line, is_paused) in [
        ("kvfs meta release-hold --force", true),
        ("kvfs cluster resume", false),
    ] {
        on_one_thread(async {
            let store = start_store(ONE).await;
            store.command(0, "--rollback").expect(Restored).await;
            store.assert_at(Moment::Earlier, [0]).await;
            expect(&store.site, 0, line, 0, "").await;

            let status = store.site.status(0).await.unwrap();
            let mut codes = status.warnings.iter().map(|warning| warning.code);
            let warns = codes.any(|code| code == WarningCode::RulesPaused);
            assert_eq!(warns, is_paused, "{line}");
            assert_eq!(status.hold_deletes, None, "{line}");
        })
    }
}

#[test]
fn servers_without_their_data_directories_roll_back_on_their_disks() {
    for shape in [Shape::of(&[3]), THREE] {
        on_one_thread(async {
            let store = start_store(shape).await;
            lose_data_dirs(&store.site).await;
            store.site.switch_all_on();
            pass(15 * SECOND).await;

            let restored = store.command(0, "--rollback").expect(Restored).await;
            // The disks still have most objects of the restore point.
            let sent_units = restored.data.unwrap().sent_units;
            assert!((1..5).contains(&sent_units), "{sent_units}");
            store.assert_at(Moment::Earlier, store.site.running()).await;
        })
    }
}

#[test]
fn second_rollback_can_choose_a_later_point() {
    on_one_thread(async {
        let store = start_store(ONE).await;
        store.command(0, "--rollback").expect(Restored).await;
        store.assert_at(Moment::Earlier, [0]).await;

        for (flags, outcome) in [("", Refused), ("--rollback", Restored)] {
            let mut command = store.command(0, flags);
            command.options.at = Some(store.later.id());
            command.point = store.later;
            command.expect(outcome).await;
        }
        store.assert_at(Moment::Later, [0]).await;
        assert!(store.is_on_hold().await);
    })
}

#[test]
fn plan_says_that_the_disks_are_too_full() {
    on_one_thread(async {
        let store = start_store(ONE).await;
        let mounts = store.site.mounts(0);
        mounts.fail("/mnt/d1".as_ref(), MountFault::Full(10_000));
        let plan = store.command(0, "--rollback").plan(Refused).await;
        assert!(plan.missing_bytes >= 70_000, "{plan:?}");
        let [blocker] = &plan.blockers[..] else {
            panic!("expected one blocker: {plan:?}");
        };
        assert!(blocker.text.contains("another restore point"), "{plan:?}");

        mounts.mend();
        store.command(0, "--rollback --dry-run").plan(Planned).await;
    })
}

#[test]
fn command_ends_only_when_all_servers_serve() {
    on_one_thread(async {
        let store = start_store(THREE).await;
        let restored = store.command(0, "--rollback").expect(Restored).await;
        assert!(restored.unready_servers.is_empty(), "{restored:?}");
        for nth in 0..3 {
            let found = observe(&store.site, nth, 1).await;
            assert_eq!(found, Some(Moment::Earlier), "server {nth}");
        }
    })
}

#[test]
fn repeated_command_gives_up_the_master_key_that_the_plan_lacked() {
    on_one_thread(async {
        let shape = Shape {
            has_vault: true,
            ..Shape::of(&[2])
        };
        let store = start_store(shape).await;
        let site = &store.site;
        restart_with(site, 0, master_key(2)).await;
        pass(10 * SECOND).await;
        let plan = store.command(0, "--rollback").plan(Refused).await;
        assert!(plan.lacks_master_key, "{plan:?}");

        // Kill the command while it waits for the switch, which goes on without it.
        let command = store.command(0, "--rollback --force");
        let has_applied = async {
            command.applying.notified().await;
            pass(SECOND / 5).await;
        };
        tokio::select! {
            biased;
            () = has_applied => {}
            ended = Box::pin(command.run()) => panic!("the command has ended too early: {ended:?}"),
        }
        pass(15 * SECOND).await;

        let restored = command.expect(Restored).await;
        assert!(restored.plan.is_none(), "{restored:?}");
        site.clients[0].until_serving().await.unwrap();
        until_warning(site, 0, WarningCode::KeyLost).await;
    })
}

async fn start_store(shape: Shape) -> BackedUp {
    let store = Box::pin(BackedUp::start(1, shape)).await;
    pass(10 * SECOND).await;
    store
}

fn name(server: usize) -> String {
    Server(server).to_string()
}

/// Asserts that a server is not ready, and responds to S3 with 503.
async fn assert_unavailable(site: &Site, server: usize) {
    let client = &site.clients[server];
    client.probe("/readyz").await.unwrap_err();
    for method in [Method::GET, Method::PUT] {
        match client.send(method, b"2", "".into()).await {
            Err(NativeError::Refused { status, .. }) => {
                assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE)
            }
            other => panic!("server {server} should respond with 503: {other:?}"),
        }
    }
}
