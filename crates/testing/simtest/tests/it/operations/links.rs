//! Links that carry heartbeats, but no large packets.

use sim::cluster::on_one_thread;
use sim::network::LinkFault;

use super::*;

#[test]
fn leader_with_a_wrong_mtu_becomes_unready_and_is_named() {
    for limit in [1400, 8000] {
        on_one_thread(async {
            let site = start(THREE).await;
            let leader = (0..3).find(|nth| site.leads(*nth)).unwrap();
            let others = [(leader + 1) % 3, (leader + 2) % 3];
            let network = site.cluster.network();
            for other in others {
                network.fail_link(Server(leader), Server(other), LinkFault::DropsAbove(limit));
                network.fail_link(Server(other), Server(leader), LinkFault::DropsAbove(limit));
            }
            pass(30 * SECOND).await;

            assert!(!site.leads(leader), "{limit}");
            assert!(site.clients[leader].probe("/readyz").await.is_err());
            put(&site, others[0], 0..8).await;
            let warning = until_warning(&site, others[1], WarningCode::ServerDown).await;
            assert_eq!(warning.subject, Server(leader).to_string());
            assert!(warning.text.contains("MTU"), "{warning:?}");

            network.mend();
            site.clients[leader].until_serving().await.unwrap();
            read(&site, leader, 0..8).await;
        })
    }
}

#[test]
fn third_server_may_not_stop_beside_a_broken_link() {
    for [from, to, third] in [[1, 0, 2], [1, 2, 0]] {
        on_one_thread(async {
            let site = start(THREE).await;
            let network = site.cluster.network();
            network.fail_link(Server(from), Server(to), LinkFault::DropsAbove(1400));
            pass(120 * SECOND).await;

            let line = format!("kvfs cluster check --without {}", Server(third));
            for _ in 0..10 {
                expect(&site, third, &line, 11, "").await;
                pass(SECOND).await;
            }
            until_printed(&site, third, "MTU").await;

            network.mend();
            expect(&site, third, &format!("{line} --wait 2m"), 0, "may stop").await;
        })
    }
}
