//! The server's plans for draining and removing disks, and what the store reports about disks.

use admin_api::diagnostics::EventInfo;
use admin_api::endpoints::requests::{AccessKeySwitch, NodeDrain};
use admin_api::endpoints::{
    ADVANCE_REMOVAL, DRAIN_NODE, PLAN_REMOVAL, PLAN_REPAIRS, START_DRAIN, STATUS, SWITCH_ACCESS_KEY,
};
use admin_api::removal::{DrainPlan, RemovalStep, RemovalTarget};
use admin_api::repair::WhatIf;
use admin_api::{AdminCode, AdminError};
use domain::registry::NodeState;
use domain::view::Health;
use sim::cluster::on_one_thread;
use sim::configs::ROOT_USER;
use sim::mounts::MountFault;

use super::*;

const SECOND_DISK: &str = "2.server1.kvfs:9002";

#[test]
fn only_a_removal_collects_garbage_early() {
    on_one_thread(async {
        let site = with_garbage(Shape::of(&[4])).await;
        expect(&site, 0, "kvfs disk drain server1:2", 0, "").await;
        until(&site, 0, |status| status.nodes[1].has_only_garbage).await;
        pass(30 * SECOND).await;
        let status = site.status(0).await.unwrap();
        assert!(status.garbage > 0 && status.nodes[1].copies > 0);

        expect(&site, 0, "kvfs disk remove server1:2", 0, "removed").await;
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn drain_never_converts_objects() {
    on_one_thread(async {
        let site = start(Shape::of(&[6])).await;
        assert!(put_large(&site, 0).await);
        until(&site, 0, |status| status.data.stripes > 0).await;

        let admin = site.clients[0].admin();
        let refused = admin.send(&START_DRAIN, &harmless_drain(SECOND_DISK)).await;
        assert_eq!(refused.unwrap_err().code(), Some(AdminCode::StripesTooWide));
        expect(&site, 0, "kvfs cluster redundancy", 0, "4+2").await;
    })
}

#[test]
fn steps_are_recorded_as_the_requests_of_their_caller() {
    on_one_thread(async {
        let site = start(Shape::of(&[4])).await;
        let admin = site.clients[0].signed_admin();
        let mut next = Some(first_step(&site, SECOND_DISK).await);
        while let Some(step) = next {
            pass(SECOND).await;
            next = admin.send(&ADVANCE_REMOVAL, &step).await.unwrap().next;
        }
        pass(5 * SECOND).await;

        let changes = texts(&site, "changed").await;
        for action in ["drain_node", "remove_node"] {
            let start = format!("{action} on server1:/mnt/d2, by admin with the key ");
            assert!(
                changes.iter().any(|text| text.starts_with(&start)),
                "{changes:?}"
            );
        }
        assert!(!changes.concat().contains("advance_removal"), "{changes:?}");
    })
}

#[test]
fn drain_does_not_begin_if_its_key_is_revoked_during_the_forecast() {
    on_one_thread(async {
        let site = start(Shape::of(&[3, 1, 1])).await;
        let admin = site.clients[0].signed_admin();

        // The forecast probes all disks, so it waits for a server that is cut off.
        site.isolate(if site.leads(2) { 1 } else { 2 });
        let disk = harmless_drain(SECOND_DISK);
        let (drained, ()) = tokio::join!(admin.send(&START_DRAIN, &disk), async {
            pass(SECOND / 5).await;
            let off = AccessKeySwitch {
                id: ROOT_USER.into(),
                enabled: false,
            };
            let with_token = site.clients[0].admin();
            with_token.query(&SWITCH_ACCESS_KEY, &off).await.unwrap();
        });
        assert!(
            matches!(drained, Err(AdminError::Refused(_))),
            "{drained:?}"
        );
        let nodes = site.status(0).await.unwrap().nodes;
        assert!(nodes.iter().all(|node| node.state == NodeState::In));
    })
}

#[test]
fn drain_does_not_begin_with_a_warning_that_was_not_shown() {
    on_one_thread(async {
        let site = start(Shape::of(&[3, 3, 2])).await;
        expect(&site, 0, "kvfs cluster redundancy 4+2", 0, "").await;
        assert!(put_large(&site, 0).await);
        until(&site, 0, |status| status.data.stripes > 0).await;
        until_verdict(&site, 0, HealthCode::Safe).await;

        let admin = site.clients[0].admin();
        let outdated = harmless_drain("2.server3.kvfs:9002");
        let refused = admin.send(&START_DRAIN, &outdated).await;
        assert!(
            matches!(&refused, Err(AdminError::Conflict(why)) if why.contains("has changed")),
            "{refused:?}"
        );
        expect(&site, 0, "kvfs disk drain server3:2", 0, "being moved").await;
    })
}

#[test]
fn removal_does_not_begin_if_it_costs_more_than_was_confirmed() {
    on_one_thread(async {
        let site = start(Shape::of(&[4])).await;
        let step = first_step(&site, SECOND_DISK).await;
        expect(&site, 0, "kvfs disk remove server1:4", 0, "removed").await;

        let admin = site.clients[0].admin();
        let refused = admin.send(&ADVANCE_REMOVAL, &step).await;
        assert!(
            matches!(&refused, Err(AdminError::Conflict(why)) if why.contains("has changed")),
            "{refused:?}"
        );
        let nodes = admin.fetch(&STATUS).await.unwrap().nodes;
        assert!(nodes.iter().all(|node| node.state == NodeState::In));
    })
}

#[test]
fn removal_stops_when_the_disk_is_used_again() {
    on_one_thread(async {
        let site = start(Shape::of(&[4])).await;
        let admin = site.clients[0].signed_admin();
        let first = first_step(&site, SECOND_DISK).await;
        let next = admin.send(&ADVANCE_REMOVAL, &first).await.unwrap().next;
        let undo = NodeDrain::new(SECOND_DISK, false);
        admin.send(&DRAIN_NODE, &undo).await.unwrap();

        let refused = admin.send(&ADVANCE_REMOVAL, &next.unwrap()).await;
        assert!(refused.unwrap_err().to_string().contains("is used again"));
        pass(5 * SECOND).await;
        let changes = texts(&site, "changed").await;
        let last = changes.last().unwrap();
        assert!(last.starts_with("keep_node on server1:/mnt/d2"), "{last}");
    })
}

#[test]
fn plan_copies_nothing_to_a_server_that_is_down() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 2, 3])).await;
        put(&site, 0, 5..40).await;
        until_verdict(&site, 0, HealthCode::Safe).await;
        site.cluster.kill(Server(2));
        until(&site, 0, |status| {
            let down = status
                .nodes
                .iter()
                .filter(|node| node.health == Health::Down);
            down.count() == 3
        })
        .await;

        let what_if = WhatIf {
            lose: vec!["1.server3.kvfs:9002".into()],
            ..WhatIf::default()
        };
        let admin = site.clients[0].admin();
        let plan = admin.send(&PLAN_REPAIRS, &Some(what_if)).await.unwrap();
        let mut takers = plan.nodes.iter().filter(|node| node.copies > 0);
        assert!(plan.copies + plan.waiting > 0, "{plan:?}");
        assert!(
            takers.all(|node| !node.addr.contains("server3")),
            "{plan:?}"
        );

        pass(5 * SECOND).await;
        let down = texts(&site, "server-down").await;
        assert_eq!(down, ["Server server3 does not respond"]);
        site.switch_on(2);
        until_verdict(&site, 0, HealthCode::Safe).await;
        pass(5 * SECOND).await;
        let up = texts(&site, "server-up").await;
        assert_eq!(up, ["Server server3 is responding again"]);
    })
}

#[test]
fn garbage_of_a_replaced_disk_is_not_missing() {
    on_one_thread(async {
        let site = with_garbage(Shape::of(&[3])).await;
        let before = site.status(0).await.unwrap().nodes.remove(1);
        site.take_away(0, "/mnt/d2".as_ref());
        site.restart(0).await;
        until(&site, 0, |status| status.nodes[1].directory.is_some()).await;
        expect(&site, 0, "kvfs disk replace server1:2 --force", 0, "").await;

        let status = until_verdict(&site, 0, HealthCode::Safe).await;
        let after = &status.nodes[1];
        assert!(status.garbage > 0);
        assert_ne!(after.incarnation, before.incarnation);
        assert_eq!(after.missing_bytes, None);
    })
}

#[test]
fn events_keep_the_name_of_a_disk_that_has_left() {
    on_one_thread(async {
        let mut site = start(Shape::of(&[4])).await;
        site.mounts(0).fail("/mnt/d4".as_ref(), MountFault::Dead);
        until_warning(&site, 0, WarningCode::DiskFailed).await;
        expect(&site, 0, "kvfs disk remove server1:4", 0, "removed").await;
        site.machines.get_mut(&0).unwrap().disks.pop();
        site.restart(0).await;
        until_verdict(&site, 0, HealthCode::Safe).await;

        let removed = texts(&site, "node-removed").await;
        assert_eq!(removed, ["Disk server1:/mnt/d4 was removed"]);
        let added = texts(&site, "node-added").await;
        assert!(added.contains(&"Disk server1:/mnt/d4 was added".into()));
    })
}

/// Starts a store that keeps garbage for an hour, and deletes some objects.
async fn with_garbage(shape: Shape) -> Site {
    let keep = |options: &mut sim::options::Options| options.coord.gc_delay = 3600 * SECOND;
    let site = Site::start_with(1, shape, keep).await.unwrap();
    put(&site, 0, 0..5).await;
    for nth in 10..20 {
        let key = nth.to_string();
        for (method, body) in [
            (Method::PUT, content(nth, 70_000)),
            (Method::DELETE, vec![]),
        ] {
            let sent = site.clients[0].send(method, key.as_bytes(), body.into());
            sent.await.unwrap();
        }
    }
    until(&site, 0, |status| status.garbage >= 10).await;
    site
}

fn harmless_drain(addr: &str) -> DrainPlan {
    DrainPlan {
        addr: addr.into(),
        warnings: Vec::new(),
    }
}

async fn first_step(site: &Site, addr: &str) -> RemovalStep {
    let target = RemovalTarget {
        addr: Some(addr.into()),
        server: None,
    };
    let admin = site.clients[0].admin();
    admin.query(&PLAN_REMOVAL, &target).await.unwrap().first
}

/// Returns the texts of the events of one kind.
async fn texts(site: &Site, kind: &str) -> Vec<String> {
    let output = site.run(0, "kvfs events --limit 1000 --json").await;
    let mut page: serde_json::Value = output.json().unwrap();
    let events: Vec<EventInfo> = serde_json::from_value(page["events"].take()).unwrap();
    let chosen = events.into_iter().filter(|event| event.kind == kind);
    chosen.map(|event| event.text).collect()
}
