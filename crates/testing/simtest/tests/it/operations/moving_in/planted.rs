//! The oracle notices a gateway that deletes at the source against the verdict of the metadata.

use domain::BucketName;
use domain::moving::freeing::Verdict;
use sim::process_id::ProcessId::Server;
use tokio::time::Instant;
use transfer::source::{Permit, Source};

use super::world::{ADDRESS, World};
use super::{PLAIN, SMALL, THREE_DISKS, simulate_on};
use crate::support::{MS, SECOND, pass};

#[test]
fn finds_a_delete_before_the_fetch() {
    let failure = failure_after_ignoring(Verdict::Remote);
    let expected = "because only the source has these bytes";
    assert!(failure.contains(expected), "{failure}");
}

#[test]
fn finds_a_delete_before_the_backup_of_the_fetch() {
    let failure = failure_after_ignoring(Verdict::Unsaved);
    let expected = "because the metadata backup lacks the fetch";
    assert!(failure.contains(expected), "{failure}");
}

#[test]
fn finds_a_version_that_neither_store_has() {
    let result = simulate_on(THREE_DISKS, async |world| {
        world.switch_with(&[("a", SMALL)]).await;
        world.source.write(PLAIN, "a", None);
        world.check_all().await;
    });
    let failure = result.unwrap_err();
    assert!(failure.contains("has failed with 500"), "{failure}");
}

fn failure_after_ignoring(verdict: Verdict) -> String {
    let result = simulate_on(THREE_DISKS, async |world| {
        world.switch_with(&[("a", SMALL)]).await;
        world.allow_freeing().await;
        pass(15 * SECOND).await;
        if verdict != Verdict::Remote {
            world.set_space(None);
        }
        Box::pin(free_despite(world, verdict)).await;
    });
    result.unwrap_err()
}

/// Frees the first object of the source with the gateway's own client, as soon as it has a verdict.
async fn free_despite(world: &World, verdict: Verdict) {
    let objects = world.site.cluster.gateway(0).unwrap();
    let remote = world.remote(ADDRESS, world.source.connector(Some(Server(0))));
    let source = Source::new(remote, String::new(), objects.view().cluster_id);
    let mut list = source.list(PLAIN).await.unwrap();
    let versions = list.next_key().await.unwrap().unwrap();

    let bucket = BucketName::parse(PLAIN).unwrap();
    let begun = Instant::now();
    loop {
        let judging = objects.verdicts(bucket.clone(), versions.clone());
        if judging.await.unwrap().verdicts == [verdict] {
            break;
        }
        let what = "the object has the verdict";
        world.keep_waiting(what, begun, 50 * MS).await;
    }

    let permit = Permit {
        verdict: Verdict::Free,
        deadline: Instant::now() + 10 * SECOND,
        has_versions: false,
    };
    let freed = source.free(PLAIN, &versions[0], permit).await;
    world.note(format!("the delete has returned {freed:?}"));
}
