//! A resync, which compares all keys with another site, heals lost content by sending its bytes
//! again. A version that cannot be sent has a safe remedy.

use std::ops::Range;

use admin_api::buckets::history::HistoryChange;
use api::key_change::KeyChange;
use bytes::Bytes;
use domain::compression::CompressionMode;
use domain::id::hex;
use domain::policy::{Redundancy, StoragePolicy};
use domain::version::VersionId;
use domain::view::Health;
use domain::{BucketName, ObjectKey, codec};
use futures_util::{StreamExt, TryStreamExt, stream};
use meta::ForkStep;
use s3::replicas::stream::with_checksum;
use s3::replicas::{Action, Item, digest};
use sim::cluster::on_one_thread;
use sim::directory::Directory;
use sim::process_id::ProcessId;
use simtest::requests::put_request;

use super::links::Fault;
use super::{Response, Site, Sites};
use crate::s3::forks::{CLIENT_KEY, take};
use crate::support::{MS, SECOND, content, leader, pass, status, stripes};
use crate::support::{until, until_safe, until_status};

const NODES: Range<usize> = 0..3;

const ENCRYPTED: &str = "x-amz-server-side-encryption:AES256";

const LOCKED: &str = "x-amz-object-lock-legal-hold:ON x-amz-object-lock-mode:COMPLIANCE \
    x-amz-object-lock-retain-until-date:2030-01-01T00:00:00Z x-amz-tagging:a=b";

fn docs() -> BucketName {
    BucketName::parse("docs").unwrap()
}

/// Returns a text that compression shrinks to about half, which is still enough for a stripe.
fn text(seed: u64) -> String {
    hex(&content(seed, 100_000))
}

fn id_in(path: &str) -> &str {
    path.rsplit_once('=').unwrap().1
}

impl Site {
    /// Chooses how the site stores new objects.
    pub(super) async fn store_as(&self, keep: Redundancy, compression: CompressionMode) {
        let leader = leader(&self.cluster).await;
        let policy = StoragePolicy {
            keep,
            ..StoragePolicy::default()
        };
        leader.set_bucket_policy(&docs(), &policy).await.unwrap();
        leader
            .set_compression(None, Some(compression))
            .await
            .unwrap();
        pass(2 * SECOND).await;
    }

    async fn stop_disks(&self, nodes: Range<usize>) {
        for nth in nodes.clone() {
            self.cluster.kill(ProcessId::Node(nth));
        }
        self.until_down(nodes.len()).await;
    }

    /// Replaces stopped disks with empty ones. The metadata survives.
    async fn replace_stopped_disks(&self, nodes: Range<usize>) {
        for nth in nodes.clone() {
            self.cluster.node_disk(nth).wipe();
            self.cluster.spawn(ProcessId::Node(nth)).unwrap();
        }
        let leader = leader(&self.cluster).await;
        for nth in nodes {
            let is_replaced = async || leader.replace_node(&Directory::name(nth)).await.is_ok();
            until("the disk is replaced", is_replaced).await;
        }
        self.until_down(0).await;
    }

    async fn replace_disks(&self, nodes: Range<usize>) {
        self.stop_disks(nodes.clone()).await;
        self.replace_stopped_disks(nodes).await;
    }

    async fn until_down(&self, count: usize) {
        until("the gateway knows which disks are down", async || {
            let view = self.cluster.objects().unwrap().view();
            let down = view.nodes.iter().filter(|node| node.health == Health::Down);
            down.count() == count
        })
        .await;
    }

    fn has_chunks(&self) -> bool {
        let mut chunks = NODES.flat_map(|nth| self.cluster.chunks_on(nth));
        chunks.next().is_some()
    }

    async fn resync_to(&self, site: usize) {
        let target = format!("site-{site}");
        self.run.store.resync(&docs(), &target, None).await.unwrap();
    }

    async fn healed_at(&self, site: usize) -> u64 {
        let target = format!("site-{site}");
        let details = self.run.store.rule_details(&docs(), &target).await;
        details.unwrap().differences.healed
    }

    /// Waits for the retries, whose pauses grow to five minutes.
    async fn until_no_failures(&self) {
        for _ in 0..400 {
            if self.failures().await.is_empty() {
                return;
            }
            pass(SECOND).await;
        }
        panic!("keys stay failed: {}", self.failures().await);
    }

    /// Writes each kind of version, with keys that begin with `prefix`.
    async fn write_all_kinds(&self, prefix: &str, seed: u64) {
        self.put(&format!("{prefix}empty"), "").await;
        self.put(&format!("{prefix}short"), prefix).await;
        self.put(&format!("{prefix}old"), &text(seed)).await;
        self.put(&format!("{prefix}old"), &text(seed + 1)).await;
        self.ok(&format!("DELETE /docs/{prefix}old"), "").await;
        let head = format!("PUT /docs/{prefix}locked {ENCRYPTED} {LOCKED}");
        self.ok(&head, &text(seed + 2)).await;

        let long = text(seed + 3);
        let parts = [long.as_str(), "", prefix, long.as_str()];
        self.upload(&format!("{prefix}parts"), "", &parts).await;
        let headers = format!("{ENCRYPTED} x-amz-checksum-algorithm:CRC32");
        let key = format!("{prefix}encrypted-parts");
        self.upload(&key, &headers, &parts).await;

        let native = text(seed + 4);
        let key = format!("{prefix}native");
        let mut request = put_request(key.as_bytes(), Some(native.len() as u64));
        request.name.bucket = docs();
        let objects = self.cluster.objects().unwrap();
        let body = stream::iter([Ok::<_, String>(Bytes::from(native))]);
        objects.put(request, body).await.unwrap();
    }

    /// Makes a fork of the bucket and its change history share the stored content of its versions.
    async fn share_bodies(&self) {
        let history = HistoryChange::Keep {
            seconds: Some(86_400),
            max_changes: None,
            is_strict: None,
            max_bytes: None,
            now: false,
        };
        let leader = leader(&self.cluster).await;
        leader.history(&docs(), Some(&history)).await.unwrap();
        let path = self.paths("own-locked").await.remove(0);
        assert_eq!(self.set_tag(&path, "changed").await.status, 200);

        let begin = ForkStep::Begin {
            source: docs(),
            start: None,
        };
        assert_eq!(take(&self.cluster, "fork", begin).await, meta::Reply::Done);
        let advance = || take(&self.cluster, "fork", ForkStep::Advance { rows: 100 });
        while advance().await == meta::Reply::More {}
    }

    async fn change_keys(&self, change: KeyChange) {
        let objects = self.cluster.objects().unwrap();
        objects.change_keys(&change).await.unwrap();
    }

    /// Sends bytes for a range of a version with the replication key, as any sender could.
    async fn send_healing(&self, path: &str, range: Range<u64>, bytes: &str) -> Response {
        let key = path.strip_prefix("/docs/").unwrap();
        let record = codec::encode(&Item {
            key: ObjectKey::parse(key.split_once('?').unwrap().0.as_bytes()).unwrap(),
            action: Action::Heal(id_in(path).parse::<VersionId>().unwrap(), range),
        });
        let bytes = stream::iter([Ok(Bytes::from(bytes.to_string()))]).boxed();
        let frames: Vec<Bytes> = with_checksum(bytes).try_collect().await.unwrap();
        let head = format!(
            "POST /docs?kvfs-replicas=1&digest={}&length={}",
            digest(&record),
            record.len()
        );
        self.send_as_site(&head, [record, frames.concat()].concat())
            .await
    }
}

#[test]
fn a_resync_heals_all_kinds_of_versions_and_whatever_shares_their_bodies() {
    #[rustfmt::skip]
    let cases = [
        // damaged site, its redundancy, its compression
        (1, Redundancy::AsConfigured, CompressionMode::Off),
        (0, Redundancy::AsConfigured, CompressionMode::WithEncryption),
        (0, stripes("2+1"),           CompressionMode::Off),
        (1, stripes("2+1"),           CompressionMode::WithEncryption),
    ];
    for (nth, keep, compression) in cases {
        on_one_thread(async {
            let case = format!("site {nth} with {keep:?} and compression {compression}");
            let sites = Sites::pair(true).await;
            let damaged = &sites.all[nth];
            let healthy = &sites.all[1 - nth];
            damaged.store_as(keep, compression).await;
            damaged.write_all_kinds("own-", 10).await;
            healthy.write_all_kinds("replica-", 20).await;
            damaged.share_bodies().await;
            sites.settle().await;
            let before = [damaged.describe().await, healthy.describe().await];

            // What has changed since the puts must not matter.
            let name = "default".into();
            damaged.change_keys(KeyChange::Rotate { name }).await;
            damaged
                .store_as(Redundancy::Copies(2), CompressionMode::On)
                .await;

            damaged.replace_disks(NODES).await;
            until_status(&damaged.cluster, "the status names the bucket", |status| {
                status.data.unreadable_objects.is_some() && status.data.healable_buckets == ["docs"]
            })
            .await;
            healthy.resync_to(nth).await;
            sites.settle().await;

            assert_eq!(healthy.failures().await, "", "{case}");
            assert_eq!(healthy.healed_at(nth).await, 14, "{case}");
            let after = [damaged.describe().await, healthy.describe().await];
            assert_eq!(after, before, "{case}");
            let forked = damaged.ok("GET /fork/own-locked", "").await;
            assert!(forked.body == text(12), "{case}");
            until_safe(&damaged.cluster).await;
        });
    }
}

#[test]
fn healing_sends_only_the_parts_that_are_lost() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let (source, target) = (&sites.all[0], &sites.all[1]);
        target.store_as(stripes("2+1"), CompressionMode::Off).await;
        source.upload("k", "", &[&text(1), &text(2)]).await;
        sites.settle().await;
        target
            .store_as(Redundancy::Copies(3), CompressionMode::Off)
            .await;
        source.upload("intact", "", &["1", "2", "3"]).await;
        sites.settle().await;
        until_safe(&target.cluster).await;
        target.replace_disks(0..2).await;

        // The first attempt is interrupted after one part.
        let streams = sites.links.state.lock().streams;
        sites.links.fail(0, 1, Fault::CutAfterStreams(1));
        source.resync_to(1).await;
        let has_failed = async || source.rules().await[0].problem.is_some();
        until("the rule reports the cut", has_failed).await;
        sites.links.mend();
        sites.settle().await;

        assert_eq!(sites.links.state.lock().streams - streams, 2);
        sites.compare().await.unwrap();
        until_safe(&target.cluster).await;
    });
}

#[test]
fn healing_stores_only_bytes_with_the_recorded_hashes() {
    for (headers, keep, compression) in [
        ("", Redundancy::AsConfigured, CompressionMode::Off),
        (ENCRYPTED, stripes("2+1"), CompressionMode::Off),
        (ENCRYPTED, stripes("2+1"), CompressionMode::WithEncryption),
    ] {
        on_one_thread(async {
            let sites = Sites::start(1, 1, 1).await;
            let site = &sites.all[0];
            site.accept_replicas(false).await;
            site.store_as(keep, compression).await;
            let right = text(1);
            let whole = 0..right.len() as u64;
            let stored = site.ok(&format!("PUT /docs/k {headers}"), &right).await;
            let path = format!("/docs/k?versionId={}", stored.version());
            let get = format!("GET {path}");

            // A version that is not lost takes no bytes at all.
            until_safe(&site.cluster).await;
            let chunks = site.cluster.chunks_on(0);
            site.send_healing(&path, whole.clone(), &text(2)).await;
            assert_eq!(site.cluster.chunks_on(0), chunks);
            assert!(site.ok(&get, "").await.body == right);

            site.replace_disks(NODES).await;
            for wrong in [
                text(2),
                "0".repeat(right.len()),
                format!("x{}", &right[1..]),
            ] {
                let refused = site.send_healing(&path, whole.clone(), &wrong).await;
                assert!(refused.body.contains("do not match"), "{refused:?}");
            }
            for range in [0..0, 0..5, 5..whole.end, u64::MAX - 5..u64::MAX] {
                let bytes = &right[..(range.end - range.start) as usize];
                let refused = site.send_healing(&path, range, bytes).await;
                assert!(refused.body.contains("range"), "{refused:?}");
            }
            assert!(!site.has_chunks());
            assert_eq!(site.send(&get, "").await.status, 503);

            site.send_healing(&path, whole, &right).await;
            assert!(site.ok(&get, "").await.body == right);
        });
    }
}

#[test]
fn a_version_that_could_not_be_healed_fails_until_a_retry_heals_it() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let (source, target) = (&sites.all[0], &sites.all[1]);
        // The source has this version only as a replica, and as an old version.
        let old = target.put("k", &text(1)).await;
        target.put("k", "").await;
        sites.settle().await;
        target.replace_disks(NODES).await;

        sites.links.fail(0, 1, Fault::DamagesStreams);
        source.resync_to(1).await;
        sites.settle().await;
        pass(30 * SECOND).await;
        let reason = source.failures().await;
        assert!(reason.contains(id_in(&old)), "{reason}");
        assert!(reason.contains("do not match"), "{reason}");
        assert!(!reason.contains("kvfs rm"), "{reason}");

        sites.links.mend();
        source.until_no_failures().await;
        sites.compare().await.unwrap();
    });
}

#[test]
fn content_on_disks_that_are_down_fails_until_they_return_or_are_replaced() {
    for is_replaced in [false, true] {
        on_one_thread(async {
            let sites = Sites::pair(false).await;
            let (source, target) = (&sites.all[0], &sites.all[1]);
            source.put("k", "content").await;
            sites.settle().await;
            target.stop_disks(NODES).await;

            source.resync_to(1).await;
            sites.settle().await;
            pass(12 * SECOND).await;
            let reason = source.failures().await;
            assert!(reason.contains("disks are down there"), "{reason}");
            assert_eq!(sites.links.state.lock().streams, 0);

            if is_replaced {
                target.replace_stopped_disks(NODES).await;
            } else {
                target.cluster.restart().await.unwrap();
            }
            source.until_no_failures().await;
            assert_eq!(sites.links.state.lock().streams, usize::from(is_replaced));
            sites.compare().await.unwrap();
        });
    }
}

#[test]
fn content_with_a_disabled_key_fails_until_the_key_is_enabled() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let (source, target) = (&sites.all[0], &sites.all[1]);
        let name = String::from("own");
        let create = KeyChange::Create { name: name.clone() };
        target.change_keys(create).await;
        let head = "PUT /docs/k x-amz-server-side-encryption:aws:kms \
            x-amz-server-side-encryption-aws-kms-key-id:own";
        target.ok(head, "secret").await;
        sites.settle().await;

        let disable = KeyChange::Disable { name: name.clone() };
        target.change_keys(disable).await;
        source.resync_to(1).await;
        sites.settle().await;
        let reason = source.failures().await;
        assert!(reason.contains("is disabled"), "{reason}");

        target.change_keys(KeyChange::Enable { name }).await;
        source.until_no_failures().await;
    });
}

#[test]
fn the_status_of_a_site_without_rules_names_only_buckets_that_have_received_replicas() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let target = &sites.all[1];
        target.ok("DELETE /docs?replication", "").await;
        target.ok("PUT /local", "").await;
        target.ok("PUT /local/k", "only here").await;
        sites.all[0].put("k", "from the other site").await;
        sites.settle().await;

        target.replace_disks(NODES).await;
        until_status(&target.cluster, "both objects are found", |status| {
            status.data.unreadable_objects == Some(2)
        })
        .await;
        let report = status(&target.cluster).await.data;
        assert_eq!(report.healable_buckets, ["docs"]);
    });
}

#[test]
fn the_status_names_the_replicated_buckets_while_it_searches_for_the_damaged_objects() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let target = &sites.all[1];
        target.ok("DELETE /docs?replication", "").await;
        target.ok("PUT /local", "").await;
        sites.all[0].put("k", "from the other site").await;
        sites.settle().await;

        target.stop_disks(NODES).await;
        let first_report_of_loss = async {
            for _ in 0..6000 {
                let report = status(&target.cluster).await.data;
                if report.unreadable > 0 {
                    return report;
                }
                pass(10 * MS).await;
            }
            panic!("the status reports no loss");
        };
        let ((), report) = tokio::join!(target.replace_stopped_disks(NODES), first_report_of_loss);
        assert_eq!(report.unreadable_objects, None);
        assert_eq!(report.healable_buckets, ["docs"]);
    });
}

#[test]
fn the_reason_names_the_delete_of_an_old_version_that_can_never_be_sent() {
    for has_client_key in [true, false] {
        on_one_thread(async {
            let sites = Sites::pair(true).await;
            let source = &sites.all[0];
            sites.settle().await;
            sites.links.cut(0, 1);
            let headers = if has_client_key { CLIENT_KEY } else { "" };
            let mut ids = Vec::new();
            for key in ["k", "$(k)"] {
                let old = source
                    .ok(&format!("PUT /docs/{key} {headers}"), "old")
                    .await;
                ids.push(old.version());
            }
            if !has_client_key {
                source.replace_disks(NODES).await;
            }
            source.put("k", "new").await;
            sites.links.mend();
            sites.settle().await;

            let reasons = source.failures().await;
            for (path, id) in ["docs/k", "BUCKET/KEY"].iter().zip(&ids) {
                let advice = format!("`kvfs rm {path} --version {id}` ends this failure");
                assert!(reasons.contains(&advice), "{reasons}");
            }
            for (key, id) in ["k", "$(k)"].iter().zip(&ids) {
                let delete = format!("DELETE /docs/{key}?versionId={id}");
                source.ok(&delete, "").await;
            }
            source.until_no_failures().await;
            sites.compare().await.unwrap();
        });
    }
}

#[test]
fn the_reason_never_advises_a_delete_that_would_destroy_the_copy_at_a_third_site() {
    for deletes_versions in [false, true] {
        on_one_thread(async {
            let sites = Sites::start(1, 3, 1).await;
            sites.connect(deletes_versions).await;
            sites.settle().await;
            let source = &sites.all[0];
            sites.links.cut(0, 1);
            let path = source.put("k", "content").await;
            let has_arrived = async || sites.all[2].head(&path).await.status == 200;
            until("the third site has the version", has_arrived).await;
            source.replace_disks(NODES).await;
            sites.links.mend();
            sites.settle().await;

            let reason = source.failures().await;
            assert!(reason.contains("a resync from there heals it"), "{reason}");
            assert_eq!(reason.contains("kvfs rm"), !deletes_versions, "{reason}");

            sites.all[2].resync_to(0).await;
            source.until_no_failures().await;
            sites.compare().await.unwrap();
        });
    }
}

/// Healing compresses a lost body again, and needs the bytes that an earlier release has stored.
#[test]
fn compression_still_produces_the_frames_of_earlier_releases() {
    on_one_thread(async {
        let sites = Sites::start(1, 1, 1).await;
        let site = &sites.all[0];
        site.store_as(Redundancy::AsConfigured, CompressionMode::On)
            .await;
        let lines = (0_u64..10_000).map(|nth| format!("GET /photos/{}.jpg 200\n", nth * nth));
        site.put("k", &lines.collect::<String>()).await;
        until_safe(&site.cluster).await;

        let ids = site.cluster.chunks_on(0).into_iter().map(|id| id.to_hex());
        assert_eq!(
            digest(ids.collect::<String>().as_bytes()),
            "0a5f346ebf220ad742a6a7c6198a73f95ac53741b4359c082c4023a3c4237fbd"
        );
    });
}
