//! A site does not replicate with a kvfs below the minimum level, and says which side to upgrade.

use domain::change::replica::Replica;
use domain::version::number::VersionNumber;
use domain::{ObjectKey, codec};
use s3::replicas::{Action, Item, MIN_SITE_LEVEL, digest};
use sim::cluster::on_one_thread;

use super::Sites;
use super::links::Fault;
use crate::support::{SECOND, pass};

#[test]
fn a_rule_waits_until_its_target_is_upgraded() {
    for level in [None, Some(MIN_SITE_LEVEL - 1)] {
        on_one_thread(async {
            let sites = Sites::pair(false).await;
            let (source, target) = (&sites.all[0], &sites.all[1]);
            sites.settle().await;
            sites.links.fail(0, 1, Fault::StatesLevel(level));
            // Let the result of the last probe expire.
            pass(5 * SECOND).await;

            let path = source.put("k", "x").await;
            pass(30 * SECOND).await;
            let problem = source.rules().await.remove(0).problem.unwrap_or_default();
            assert!(
                problem.contains("upgrade and start all servers of the target"),
                "{level:?}: {problem}"
            );
            assert_eq!(target.head(&path).await.status, 404);

            sites.links.mend();
            sites.settle_after_probes().await;
            assert_eq!(target.head(&path).await.status, 200);
        });
    }
}

#[test]
fn a_target_refuses_a_sender_that_must_be_upgraded() {
    on_one_thread(async {
        let sites = Sites::start(1, 1, 1).await;
        let target = &sites.all[0];
        target.accept_replicas(false).await;
        let batch = codec::encode(&Item {
            key: ObjectKey::parse(b"k").unwrap(),
            action: Action::Marker(Replica {
                number: VersionNumber(1),
                has_id: true,
                created_ms: 0,
                clocks: Default::default(),
            }),
        });
        let post = format!("POST /docs?kvfs-replicas=1&digest={}", digest(&batch));

        // An older sender does not say how many changes it expects, or does not even name itself.
        for (head, body) in [
            (format!("{post} x-kvfs-site:abc"), batch.clone()),
            (post.clone(), batch.clone()),
            ("GET /docs?kvfs-replicas=1".into(), Vec::new()),
        ] {
            let response = target.send_as("ann", &head, body).await;
            assert!(
                response.status == 400 && response.body.contains("Upgrade the sending site"),
                "{head}: {response:?}"
            );
        }
        assert!(target.paths("").await.is_empty());

        assert_eq!(target.send_as_site(&post, batch).await.status, 200);
        assert_eq!(target.paths("").await.len(), 1);
    });
}
