//! Versions keep their ids, their order and their attributes at another site.

use sim::cluster::on_one_thread;
use sim::process_id::ProcessId;

use super::links::Fault;
use super::{Sites, VERSIONING};
use crate::support::{MS, SECOND, pass, until};

#[test]
fn the_later_of_two_concurrent_writes_wins_and_the_other_stays() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        sites.links.cut(0, 1);
        let earlier = sites.all[1].put("k", "earlier").await;
        pass(SECOND).await;
        let later = sites.all[0].put("k", "later").await;
        sites.links.mend();
        sites.settle().await;

        for site in &sites.all {
            assert_eq!(site.paths("").await, [later.as_str(), earlier.as_str()]);
            assert_eq!(site.ok("GET /docs/k", "").await.body, "later");
        }
        let replica = sites.all[1].head(&later).await;
        assert_eq!(replica.header("x-amz-replication-status"), "REPLICA");
    });
}

#[test]
fn earlier_versions_keep_their_ids_and_later_ones_sort_above() {
    on_one_thread(async {
        let sites = Sites::start(1, 2, 1).await;
        let site = &sites.all[0];
        site.put("k", "without an id").await;
        site.ok("PUT /docs?versioning", VERSIONING).await;
        let old = site.put("k", "").await;
        assert!(
            old.contains("versionId=00000000"),
            "not a log position: {old}"
        );
        site.ok("DELETE /docs/k", "").await;
        sites.connect(false).await;
        let new = site.put("k", "with a rule").await;
        sites.settle().await;
        sites.compare().await.unwrap();

        site.ok("DELETE /docs?replication", "").await;
        let last = site.put("k", "without the rule").await;
        assert_eq!(site.paths("").await[..2], [last, new]);
    });
}

#[test]
fn parts_checksums_encryption_and_locks_travel() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let headers = "x-amz-server-side-encryption:AES256 x-amz-checksum-algorithm:CRC32 \
            x-amz-tagging:a=b content-type:a/b cache-control:no-store \
            x-amz-object-lock-legal-hold:ON x-amz-object-lock-mode:COMPLIANCE \
            x-amz-object-lock-retain-until-date:2030-01-01T00:00:00Z";
        let long = "x".repeat(100_000);
        let source = &sites.all[0];
        source
            .upload("parts", headers, &[long.as_str(), "end", ""])
            .await;
        source.ok(&format!("PUT /docs/short {headers}"), "x").await;
        source.ok(&format!("PUT /docs/long {headers}"), &long).await;
        sites.settle().await;
        assert_eq!(source.failures().await, "");
        sites.compare().await.unwrap();

        let get = "GET /docs/parts?partNumber=2 x-amz-checksum-mode:ENABLED";
        let part = sites.all[1].ok(get, "").await;
        assert_eq!(part.body, "end");
        assert_eq!(part.header("x-amz-checksum-crc32"), "APwzsQ==");
        assert_eq!(part.header("x-amz-server-side-encryption"), "AES256");
    });
}

#[test]
fn an_interrupted_upload_continues_with_its_missing_parts() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        sites.links.fail(0, 1, Fault::CutAfterStreams(2));
        sites.all[0]
            .upload("k", "", &["1", "2", "3", "4", "5"])
            .await;
        let has_failed = async || sites.all[0].rules().await[0].problem.is_some();
        until("the rule reports the cut", has_failed).await;
        sites.links.mend();
        sites.settle().await;

        assert_eq!(sites.all[1].ok("GET /docs/k", "").await.body, "12345");
        assert_eq!(sites.links.state.lock().streams, 5);
        let uploads = sites.all[1].ok("GET /docs?uploads", "").await.body;
        assert!(!uploads.contains("<Upload>"), "{uploads}");
    });
}

#[test]
fn damaged_content_is_not_stored_and_holds_up_no_other_key() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        sites.links.fail(0, 1, Fault::DamagesStreams);
        // One of the lengths ends exactly with a chunk.
        let long = sites.all[0].put("a", &"x".repeat(128 << 10)).await;
        sites.all[0].put("b", &"x".repeat(100_000)).await;
        let short = sites.all[0].put("c", "x").await;
        sites.settle().await;

        assert_eq!(sites.all[1].paths("").await, [short]);
        let original = sites.all[0].head(&long).await;
        assert_eq!(original.header("x-amz-replication-status"), "FAILED");
        let failures = sites.all[0].failures().await;
        assert!(failures.contains("checksum"), "{failures}");
    });
}

#[test]
fn an_empty_site_gets_back_the_versions_of_its_predecessor() {
    on_one_thread(async {
        let mut sites = Sites::pair(true).await;
        sites.all[0].put("k", "from the lost site").await;
        sites.settle().await;
        sites.all[0].replicator.abort();
        sites.all[0] = sites.new_site(0, 99, 1).await;
        sites.all[1].put("k", "after the failover").await;

        sites.connect(true).await;
        sites.settle().await;
        assert_eq!(sites.all[0].paths("").await.len(), 2);
        sites.compare().await.unwrap();
    });
}

#[test]
fn an_undelete_travels_by_default_but_a_purge_does_not() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let source = &sites.all[0];
        for key in ["purged", "undeleted"] {
            let path = source.put(key, "x").await;
            let marker = source
                .ok(&format!("DELETE /docs/{key}"), "")
                .await
                .version();
            sites.settle().await;
            if key == "purged" {
                source.ok(&format!("DELETE {path}"), "").await;
                assert_eq!(sites.all[1].set_tag(&path, "late").await.status, 200);
            }
            source
                .ok(&format!("DELETE /docs/{key}?versionId={marker}"), "")
                .await;
            sites.settle().await;
        }
        assert_eq!(sites.all[1].head("/docs/undeleted").await.status, 200);
        assert_eq!(sites.all[1].paths("purged").await.len(), 2);
        assert_eq!(source.paths("purged").await.len(), 0);
    });
}

#[test]
fn a_target_that_was_set_back_to_a_snapshot_is_filled_again() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let lost = sites.all[0].put("k", "x").await;
        sites.settle().await;
        // To the sender, the target now looks as it did before that version arrived.
        sites.all[1].remove_without_trace().await;
        sites.links.fail(0, 1, Fault::ForgetsAnArrival);
        pass(10 * SECOND).await;

        sites.all[0].put("later", "x").await;
        sites.settle().await;
        assert_eq!(sites.all[1].head(&lost).await.status, 200);
    });
}

#[test]
fn a_target_that_was_set_back_is_noticed_although_it_has_received_more_since() {
    on_one_thread(async {
        let mut sites = Sites::pair(false).await;
        sites.settle().await;
        let cluster = sites.all[1].cluster.clone();
        let mut disks = vec![cluster.power().disk(ProcessId::Coordinator(0)).clone()];
        disks.extend((0..cluster.options().nodes).map(|node| cluster.node_disk(node).clone()));
        let snapshots = Vec::from_iter(disks.iter().map(|disk| disk.image()));
        let lost = sites.all[0].put("lost", "").await;
        sites.settle().await;

        // The sender checks its target, which is then set back while the next batch is under way.
        let links = sites.links.clone();
        *links.held.lock() = Some(Default::default());
        sites.all[0].put("later", "").await;
        let batch = loop {
            let next = links.held.lock().as_mut().unwrap().pop_front();
            match next {
                Some(request) if request.from == 0 && !request.is_probe => break request,
                Some(request) => request.deliver().await,
                None => pass(20 * MS).await,
            }
        };
        sites.all[1].replicator.abort();
        cluster.power_cut();
        pass(50 * MS).await;
        for (disk, snapshot) in disks.iter().zip(&snapshots) {
            disk.restore(snapshot);
        }
        cluster.restart().await.unwrap();
        cluster.objects().unwrap().until_ready(true).await;
        sites.all[1] = sites.serve(1, cluster).await;
        assert_eq!(sites.all[1].head(&lost).await.status, 404);
        *links.held.lock() = None;
        batch.deliver().await;

        sites.settle().await;
        assert_eq!(sites.all[1].head(&lost).await.status, 200);
    });
}

#[test]
fn a_version_that_is_deleted_during_its_copy_leaves_no_upload() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let has_upload = async || {
            let uploads = sites.all[1].ok("GET /docs?uploads", "").await;
            uploads.body.contains("<Upload>")
        };
        sites.settle().await;
        sites.links.fail(0, 1, Fault::CutAfterStreams(1));
        let id = sites.all[0].upload("k", "", &["1", "2"]).await.version();
        pass(10 * SECOND).await;
        assert!(has_upload().await);

        sites.all[0]
            .ok(&format!("DELETE /docs/k?versionId={id}"), "")
            .await;
        sites.links.mend();
        sites.settle().await;
        assert!(!has_upload().await);
    });
}
