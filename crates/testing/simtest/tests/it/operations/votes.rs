//! The cluster chooses its Raft voters and its leader so that the store keeps running.

use admin_api::endpoints::CHANGE_MEMBERS;
use admin_api::repair::GcReport;
use admin_api::status::CoordChange;
use sim::cluster::on_one_thread;
use sim::configs::SERVER_DIR;
use sim::process_id::ProcessId::Server;
use tokio::time::Instant;

use super::*;
use crate::support::MS;

#[test]
fn each_rack_may_fail_after_a_join_rack_by_rack() {
    on_one_thread(async {
        let site = start(Shape {
            has_racks: true,
            ..Shape::of(&[1; 6])
        })
        .await;
        for rack in 0..3 {
            let other = (2 * rack + 2) % 6;
            expect(
                &site,
                other,
                &format!("kvfs cluster check --without rack{} --wait 1m", rack + 1),
                0,
                "may stop",
            )
            .await;
            site.cluster.cut(&[Server(2 * rack), Server(2 * rack + 1)]);
            pass(3 * SECOND).await;
            put(&site, other, 5..6).await;
            read(&site, other, 0..6).await;
            site.switch_all_on();
        }
    })
}

#[test]
fn three_new_servers_are_ready_within_seven_seconds() {
    for seed in 1..=3 {
        on_one_thread(async {
            let begun = tokio::time::Instant::now();
            let site = Site::start(seed, Shape::of(&[1; 3])).await.unwrap();
            assert!(begun.elapsed() < 7 * SECOND, "{:?}", begun.elapsed());
            let status = site.status(0).await.unwrap();
            assert_eq!(with_role(&status, ServerRole::Voter).len(), 2);
        })
    }
}

#[test]
fn servers_are_not_safe_before_they_vote() {
    on_one_thread(async {
        let site = start(Shape::of(&[1; 3])).await;
        until_verdict(&site, 0, HealthCode::Safe).await;
        let admin = site.clients[0].admin();
        let members = admin.coordinators().await.unwrap();
        let node = members.iter().rfind(|member| !member.leader).unwrap().node;
        let removal = CoordChange::Remove { node };
        admin.send(&CHANGE_MEMBERS, &removal).await.unwrap();
        expect(&site, 0, "kvfs status --check", 12, "2 of 3 voters").await;

        let status = until_verdict(&site, 0, HealthCode::Safe).await;
        assert_eq!(with_role(&status, ServerRole::Voter).len(), 2);
    })
}

#[test]
fn vote_leaves_a_lost_server_with_its_copies() {
    on_one_thread(async {
        let site = start(Shape::of(&[1; 5])).await;
        let status = site.status(0).await.unwrap();
        let leader = with_role(&status, ServerRole::Leader)[0];
        let voters = with_role(&status, ServerRole::Voter);
        site.cluster.kill(Server(voters[0]));

        let check = format!("kvfs cluster check --without {}", Server(leader));
        expect(&site, leader, &check, 11, "needs 2 of its 3 voting servers").await;
        expect(&site, leader, &(check + " --wait 2m"), 0, "may stop").await;
        site.cluster.kill(Server(leader));
        pass(3 * SECOND).await;
        put(&site, voters[1], 5..6).await;

        // The first server returns without a vote.
        site.switch_all_on();
        until(&site, voters[0], |status| {
            with_role(status, ServerRole::Learner) == [voters[0]]
        })
        .await;
        read(&site, voters[0], 0..6).await;
    })
}

#[test]
fn two_remaining_servers_have_one_voter() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 2, 2])).await;
        expect(&site, 0, "kvfs cluster remove server3", 0, "").await;
        site.wipe(2);
        let status = until(&site, 0, |status| {
            with_role(status, ServerRole::Learner).len() == 1
        })
        .await;
        let learner = with_role(&status, ServerRole::Learner)[0];
        site.cluster.kill(Server(learner));
        put(&site, 1 - learner, 5..6).await;
        read(&site, 1 - learner, 0..6).await;
    })
}

#[test]
fn five_servers_that_shrink_to_two_have_one_voter() {
    on_one_thread(async {
        let site = start(Shape::of(&[1; 5])).await;
        for nth in 0..3 {
            let remove = format!("kvfs cluster remove {}", Server(nth));
            expect(&site, 3, &remove, 0, "").await;
        }

        // The operator may stop a server as soon as the command has ended.
        let status = site.status(3).await.unwrap();
        until(&site, 3, |status| {
            with_role(status, ServerRole::Learner).len() == 1
        })
        .await;
        assert_eq!(with_role(&status, ServerRole::Voter).len(), 0);
    })
}

#[test]
fn leader_with_a_full_system_disk_hands_over() {
    on_one_thread(async {
        let site = start(THREE).await;
        let full = with_role(&site.status(0).await.unwrap(), ServerRole::Leader)[0];
        site.files(full).mount(SERVER_DIR.as_ref(), Some(60 << 20));
        pass(5 * SECOND).await;
        for server in 0..3 {
            put(&site, server, 5..6).await;
        }

        let term = site.status(0).await.unwrap().consensus.term;
        let warning = until_warning(&site, 0, WarningCode::CoordinatorFull).await;
        assert!(
            warning
                .text
                .contains(&format!("{} has a full disk", Server(full))),
            "{warning:?}"
        );
        pass(20 * SECOND).await;
        assert_eq!(site.status(0).await.unwrap().consensus.term, term);
    })
}

#[test]
fn leader_behind_a_firewall_hands_over() {
    on_one_thread(async {
        let site = start(THREE).await;
        let closed = with_role(&site.status(0).await.unwrap(), ServerRole::Leader)[0];
        site.cluster.network().hold(move |message| {
            message.to == Server(closed) && message.from != message.to && !message.is_response
        });
        pass(25 * SECOND).await;
        for server in [(closed + 1) % 3, (closed + 2) % 3] {
            put(&site, server, 5..6).await;
            read(&site, server, 0..6).await;
        }
    })
}

#[test]
fn garbage_collection_fails_if_its_leader_is_cut_off() {
    // The cut comes before the barrier is committed, or while the leader waits for the leases.
    for delay_ms in [0, 50, 500] {
        on_one_thread(async {
            let site = start(THREE).await;
            let leader = with_role(&site.status(0).await.unwrap(), ServerRole::Leader)[0];
            expect(&site, leader, "kvfs gc --apply", 0, "deleted").await;

            let partition = async {
                pass(delay_ms * MS).await;
                site.isolate(leader);
            };
            let begun = Instant::now();
            let (output, ()) = tokio::join!(site.run(leader, "kvfs gc --apply --json"), partition);
            assert_eq!(output.code, 5, "{delay_ms} ms: {}", output.error);
            assert!(begun.elapsed() < 60 * SECOND, "{delay_ms} ms");
            let report: GcReport = serde_json::from_str(&output.text).unwrap();
            let cause = report.note.unwrap();
            assert!(output.error.contains(&format!("has not finished: {cause}")));
        })
    }
}
