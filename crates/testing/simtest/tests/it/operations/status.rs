//! What `kvfs status` reports agrees with what clients see.

use sim::cluster::on_one_thread;
use sim::process_id::ProcessId::Server;

use super::*;

const MAINTENANCE: &str = "/minio/health/cluster?maintenance=true";

#[test]
fn second_server_must_not_stop_even_a_moment_after_the_first() {
    on_one_thread(async {
        let site = start(THREE).await;
        expect(
            &site,
            0,
            "kvfs status",
            0,
            "clients can continue if any one server stops",
        )
        .await;
        expect(&site, 0, "kvfs cluster check", 0, "any one server may stop").await;
        expect(
            &site,
            0,
            "kvfs cluster check --without server1,server2",
            11,
            "no majority",
        )
        .await;
        expect(
            &site,
            0,
            "kvfs cluster check --without typo",
            3,
            "no server or failure domain",
        )
        .await;
        site.clients[1].probe(MAINTENANCE).await.unwrap();

        site.cluster.kill(Server(2));
        expect(
            &site,
            0,
            "kvfs cluster check --without server2",
            11,
            "down already: server3",
        )
        .await;
        assert!(
            site.clients[1]
                .probe(MAINTENANCE)
                .await
                .unwrap_err()
                .contains("must not stop")
        );
    })
}

#[test]
fn check_knows_the_quorum_of_each_bucket() {
    on_one_thread(async {
        let site = start(THREE).await;
        expect(
            &site,
            0,
            "kvfs bucket redundancy data --copies 3 --write-quorum 3",
            0,
            "",
        )
        .await;
        pass(2 * SECOND).await;
        expect(
            &site,
            0,
            "kvfs cluster check --without server2",
            10,
            "3 disks are needed",
        )
        .await;
    })
}

#[test]
fn server_that_is_off_counts_once() {
    on_one_thread(async {
        // In the second case, the repair queue is too long for one report.
        for (shape, puts, disks_may_fail) in [(THREE, 10, 1), (Shape::of(&[2, 2]), 600, 0)] {
            let site = start(shape).await;
            site.cluster.kill(Server(1));
            put(&site, 0, 5..puts).await;
            pass(8 * SECOND).await;
            expect(
                &site,
                0,
                "kvfs status --check",
                10,
                "reduced: no data is lost",
            )
            .await;
            expect(&site, 0, "kvfs status", 0, "server2:/mnt/d1").await;
            assert_eq!(
                site.status(0).await.unwrap().data.disks_may_fail,
                Some(disks_may_fail)
            );
        }
    })
}

#[test]
fn scheme_that_does_not_fit_has_a_warning() {
    on_one_thread(async {
        let coded = |disks| Shape {
            scheme: Some("4+2"),
            ..Shape::of(disks)
        };
        let site = start(coded(&[4])).await;
        expect(&site, 0, "kvfs status", 0, "4+2 needs 6 disks").await;

        let site = start(coded(&[4, 1, 1])).await;
        expect(
            &site,
            0,
            "kvfs status",
            0,
            "the loss of server1 makes large objects unreadable",
        )
        .await;
        expect(
            &site,
            0,
            "kvfs status",
            0,
            "clients are interrupted if server1 stops",
        )
        .await;
        expect(
            &site,
            0,
            "kvfs cluster check --without server2",
            0,
            "may stop",
        )
        .await;
    })
}

#[test]
fn cut_off_server_says_whom_it_misses() {
    on_one_thread(async {
        let site = start(THREE).await;
        for other in [1, 2] {
            site.cluster
                .network()
                .set_cut(Server(0), Server(other), true);
        }
        pass(5 * SECOND).await;
        for line in ["kvfs status", "kvfs cluster list", "kvfs cluster check"] {
            expect(
                &site,
                0,
                line,
                5,
                "has 1; server2 does not respond; server3 does not respond",
            )
            .await;
        }
        let refusal = site.clients[0].probe("/v1/admin/status").await.unwrap_err();
        assert!(refusal.contains("repair the network"), "{refusal}");
    })
}

#[test]
fn wrong_clock_has_a_warning() {
    on_one_thread(async {
        let site = start(THREE).await;
        for (wall_ms, expected) in [
            (site.cluster.clock().wall_ms() + 3_600_000, "60 min ahead"),
            (0, "min behind"),
        ] {
            site.cluster.kill(Server(2));
            site.cluster.set_clock(Server(2), wall_ms);
            site.switch_on(2);
            pass(5 * SECOND).await;
            let warning = until_warning(&site, 0, WarningCode::ClockSkew).await;
            assert!(
                warning.subject == "server3" && warning.text.contains(expected),
                "{warning:?}"
            );
        }
    })
}

#[test]
fn server_that_opens_no_connections_has_a_warning() {
    on_one_thread(async {
        let site = start(THREE).await;
        site.cluster.network().hold(|message| {
            message.from == Server(2) && message.to != message.from && !message.is_response
        });
        assert_eq!(
            until_warning(&site, 0, WarningCode::ServerUnready)
                .await
                .subject,
            "server3"
        );
    })
}

#[test]
fn text_folds_the_failed_backup_into_the_failed_server_and_json_keeps_it() {
    on_one_thread(async {
        // The backup needs both disks, and the first server stays the leader.
        let site = start(Shape::of(&[1, 1])).await;
        site.cluster.kill(Server(1));
        until_warning(&site, 0, WarningCode::BackupFails).await;
        pass(10 * SECOND).await;

        let text = site.run(0, "kvfs status").await.text;
        assert!(text.contains("server server2 does not respond"), "{text}");
        assert!(!text.contains("backup of the metadata failed"), "{text}");
        let warnings = site.status(0).await.unwrap().warnings;
        assert!(
            warnings
                .iter()
                .any(|warning| warning.code == WarningCode::BackupFails)
        );
    })
}
