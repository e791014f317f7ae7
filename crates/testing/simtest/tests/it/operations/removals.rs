//! No removal stops a store that works, whichever servers and disks are down.

use admin_api::AdminError;
use admin_api::endpoints::requests::NodeDrain;
use admin_api::endpoints::{CHANGE_MEMBERS, DRAIN_NODE};
use admin_api::status::CoordChange;
use sim::cluster::on_one_thread;
use sim::mounts::MountFault;
use simtest::site::REPAIR_AFTER;

use super::*;

/// Returns a store whose third server has been off for so long that its copies were repaired.
async fn without_third_server() -> Site {
    let site = start(Shape::of(&[3, 1, 1])).await;
    site.cluster.stop(Server(2)).await;
    pass(REPAIR_AFTER + 10 * SECOND).await;
    until_verdict(&site, 0, HealthCode::Safe).await;
    site
}

#[test]
fn server_is_not_removed_while_the_majority_needs_its_vote() {
    on_one_thread(async {
        let site = without_third_server().await;
        expect(&site, 0, "kvfs cluster remove server2", 4, "start server3").await;
        put(&site, 0, 5..6).await;

        // The refusal advises this order.
        expect(&site, 0, "kvfs cluster remove server3", 0, "removed").await;
        expect(&site, 0, "kvfs cluster remove server2", 0, "removed").await;
        site.wipe(1);
        read(&site, 0, 0..6).await;
    })
}

#[test]
fn server_without_disks_keeps_a_vote_that_is_needed() {
    on_one_thread(async {
        let site = start(Shape::of(&[3, 1, 1])).await;
        let leader = with_role(&site.status(0).await.unwrap(), ServerRole::Leader)[0];
        let (leaving, off) = if leader == 2 { (2, 1) } else { (1, 2) };

        // The command has passed its checks when the other server stops.
        let remove = format!("kvfs cluster remove {}", Server(leaving));
        tokio::join!(expect(&site, 0, &remove, 4, "were removed, but"), async {
            pass(SECOND).await;
            site.cluster.kill(Server(off));
        });
        put(&site, 0, 5..6).await;

        // The server also remains a Raft voter after a restart.
        site.restart(leaving).await;
        until(&site, 0, |_| true).await;

        site.switch_on(off);
        until(&site, 0, |status| status.servers.len() == 2).await;
        read(&site, 0, 0..6).await;
    })
}

#[test]
fn voter_is_not_removed_right_after_another_has_stopped() {
    on_one_thread(async {
        let site = start(THREE).await;
        let status = site.status(0).await.unwrap();
        let leader = with_role(&status, ServerRole::Leader)[0];
        let voters = with_role(&status, ServerRole::Voter);
        let admin = site.clients[leader].admin();
        let members = admin.coordinators().await.unwrap();
        let name = Server(voters[0]).to_string();
        let node = members
            .iter()
            .find(|member| member.addr.starts_with(&name))
            .unwrap()
            .node;

        site.cluster.kill(Server(voters[1]));
        let refused = admin
            .send(&CHANGE_MEMBERS, &CoordChange::Remove { node })
            .await;
        let off = Server(voters[1]).to_string();
        assert!(
            matches!(&refused, Err(AdminError::Conflict(why)) if why.contains(&off)),
            "{refused:?}"
        );
        put(&site, leader, 5..6).await;
    })
}

#[test]
fn disk_is_not_drained_while_puts_need_it() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        site.mounts(0).fail("/mnt/d3".as_ref(), MountFault::Dead);
        pass(15 * SECOND).await;
        let remove = "kvfs disk remove server1:2";
        for line in [remove, "kvfs node drain 2.server1.kvfs:9002"] {
            expect(&site, 0, line, 4, "down: server1:/mnt/d3").await;
        }
        put(&site, 0, 5..6).await;

        expect(&site, 0, "kvfs disk remove server1:3", 0, "").await;
        expect(&site, 0, remove, 0, "one disk is left").await;
        put(&site, 0, 6..7).await;
        read(&site, 0, 0..7).await;
    })
}

#[test]
fn only_one_of_two_simultaneous_drains_takes_the_spare_disk() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 1, 1])).await;
        site.mounts(0).fail("/mnt/d2".as_ref(), MountFault::Dead);
        pass(15 * SECOND).await;
        let leader = with_role(&site.status(0).await.unwrap(), ServerRole::Leader)[0];
        let drain = async |address: &str| {
            let admin = site.clients[leader].admin();
            admin
                .send(&DRAIN_NODE, &NodeDrain::new(address, true))
                .await
        };
        let (one, other) = tokio::join!(drain("1.server2.kvfs:9002"), drain("1.server3.kvfs:9002"));
        assert_ne!(one.is_ok(), other.is_ok(), "{one:?}, {other:?}");
        put(&site, 0, 5..6).await;
    })
}
