//! Replication rules copy the bucket `docs` to the bucket `copy`, over a link that can fail.
//!
//! The bucket `copy` has no versioning, so it gets current objects, as any other S3 store does.

mod forms;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use admin_api::buckets::history::{NewTarget, Target};
use admin_api::status::replication::ReplicationReport;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse;
use replication::Replicator;
use server::extension::InMemory;
use sim::cluster::on_one_thread;
use sim::process_id::ProcessId;
use tokio::task::JoinHandle;

use super::failover::{restart_leader, start_cluster};
use super::{Run, leader_of, secret, store_of};

/// Returns the request that sets a rule with these further elements.
fn put_rule(elements: &str) -> String {
    format!(
        "alice PUT /docs?replication | <ReplicationConfiguration><Rule><Status>Enabled</Status>\
         <Destination><Bucket>arn:aws:s3:::site</Bucket></Destination>{elements}</Rule>\
         </ReplicationConfiguration>"
    )
}

/// Runs a script in which `settle` lets the replication work for 30 simulated seconds.
async fn script(run: &mut Run, lines: &str) {
    for line in lines.lines().map(str::trim) {
        if line == "settle" {
            tokio::time::sleep(Duration::from_secs(30)).await; // waits: on a paused clock
        } else {
            run.line(&line.replace("status:", "x-amz-replication-status:"))
                .await;
        }
    }
}

/// Creates both buckets and the target.
async fn prepare(run: &mut Run) {
    let new = NewTarget {
        target: Target {
            name: "site".into(),
            url: "s3+http://site.test/copy".into(),
            accounts: vec!["alice".into()],
            bandwidth: None,
        },
        token: Some(format!("alice:{}", secret("alice"))),
        ca: None,
    };
    iam::targets::put(&*run.store, &new).await.unwrap();
    script(run, "alice PUT /docs -> 200\nalice PUT /copy -> 200").await;
    run.line(&(put_rule("") + " -> 400 Versioning")).await;
    run.line(&(versioning("Enabled") + " -> 200")).await;
}

fn versioning(status: &str) -> String {
    format!(
        "alice PUT /docs?versioning | \
         <VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>"
    )
}

/// Starts the replication of a gateway. While the returned flag is set, the link is down.
fn replicate(run: &Run) -> (Arc<AtomicBool>, JoinHandle<()>) {
    let is_down = Arc::new(AtomicBool::new(false));
    let flag = is_down.clone();
    let link = from_fn(move |request: Request, next: Next| {
        let is_down = flag.load(Ordering::Relaxed);
        async move {
            if is_down {
                return StatusCode::BAD_GATEWAY.into_response();
            }
            next.run(request).await
        }
    });
    let replicator = Replicator {
        store: Arc::downgrade(&run.store),
        clock: run.clock.clone(),
        entropy: Arc::new(testkit::entropy::SeededEntropy::new(1)),
        source_connector: server::local_source_connector(&run.service),
        to_sites: Some(Arc::new(InMemory(run.router.clone().layer(link)))),
        ca: None,
    };
    (is_down, tokio::spawn(replicator.run()))
}

async fn with_rule(elements: &str) -> (Run, Arc<AtomicBool>) {
    let mut run = Run::simulated().await;
    prepare(&mut run).await;
    run.line("alice PUT /docs/old x-amz-tagging:k=v | first -> 200")
        .await;
    run.line(&(put_rule(elements) + " -> 200")).await;
    let (is_down, _) = replicate(&run);
    (run, is_down)
}

#[test]
fn rules_are_checked_stored_and_removed() {
    on_one_thread(async {
        let (mut run, _) =
            with_rule("<Filter><And><Prefix>in/</Prefix></And><Tag/></Filter>").await;
        let by_tag = "<Filter><Tag><Key>a</Key><Value>b</Value></Tag></Filter>";
        for line in [
            put_rule(by_tag) + " -> 501 tags",
            put_rule("<Priority>high</Priority>") + " -> 400 MalformedXML",
            put_rule("").replace(":::site", ":::other") + " -> 400 has~no~target",
            put_rule("").replace("alice", "bob") + " -> 403",
            versioning("Suspended") + " -> 409 replication~rule",
        ] {
            run.line(&line).await;
        }
        assert!(run.store.check_target_is_unused("site").await.is_err());
        let lines = "alice GET /docs?replication -> 200 <Prefix>in/< <Bucket>arn:aws:s3:::site<
            alice DELETE /docs?replication -> 204
            alice GET /docs?replication -> 404 ReplicationConfigurationNotFoundError
            alice PUT /docs/in/a | x -> 200
            settle
            alice GET /copy/in/a -> 404";
        script(&mut run, lines).await;
        run.store.check_target_is_unused("site").await.unwrap();
    });
}

#[test]
fn a_version_is_completed_only_while_the_target_has_it() {
    on_one_thread(async {
        let (mut run, is_down) = with_rule("").await;
        let lines = "settle
            alice HEAD /docs/old -> 200 status:COMPLETED first=x-amz-version-id
            alice GET /copy/old?tagging -> 200 <Key>k<
            alice PUT /docs/old | second -> 200 second=x-amz-version-id
            settle
            alice GET /copy/old -> 200 second
            alice HEAD /docs/old?versionId=$second -> 200 status:COMPLETED
            alice HEAD /docs/old?versionId=$first -> 200 !status:COMPLETED";
        script(&mut run, lines).await;

        is_down.store(true, Ordering::Relaxed);
        let lines = r#"alice PUT /docs/new | x -> 200
            alice DELETE /docs/old?versionId=$second -> 204
            settle
            alice HEAD /docs/new -> 200 status:PENDING
            alice HEAD /docs/old -> 200 status:PENDING
            alice GET /docs?replication-status -> 200 "waiting":2 "failed":0 502"#;
        script(&mut run, lines).await;

        is_down.store(false, Ordering::Relaxed);
        let lines = r#"settle
            alice GET /copy/old -> 200 first
            alice HEAD /docs/old -> 200 status:COMPLETED
            alice GET /docs?replication-status -> 200 "waiting":0 "problem":null"#;
        script(&mut run, lines).await;
    });
}

async fn replication_report(run: &Run) -> ReplicationReport {
    let leader = leader_of(run.cluster.as_ref().unwrap());
    leader.status().await.unwrap().replication
}

/// Returns how many buckets of the only site are up to date, behind, failing and paused.
async fn states(run: &Run) -> [u64; 4] {
    let sites = replication_report(run).await.sites;
    let [site] = &sites[..] else {
        panic!("expected one site: {sites:?}");
    };
    [site.up_to_date, site.behind, site.failing, site.paused]
}

#[test]
fn the_status_counts_the_buckets_of_each_site_by_their_state() {
    on_one_thread(async {
        let mut run = Run::simulated().await;
        prepare(&mut run).await;
        let report = replication_report(&run).await;
        assert_eq!((report.sites.len(), report.buckets_without_rule), (0, 2));

        // No change is waiting, but the target has never responded.
        run.line(&(put_rule("") + " -> 200")).await;
        assert_eq!(states(&run).await, [0, 1, 0, 0]);
        assert_eq!(replication_report(&run).await.buckets_without_rule, 1);

        let (is_down, _) = replicate(&run);
        script(&mut run, "settle").await;
        assert_eq!(states(&run).await, [1, 0, 0, 0]);

        is_down.store(true, Ordering::Relaxed);
        script(&mut run, "alice PUT /docs/new | x -> 200\nsettle").await;
        assert_eq!(states(&run).await, [0, 0, 1, 0]);
        assert!(replication_report(&run).await.sites[0].lag_seconds > 0);

        let disabled = put_rule("<Prefix>in/</Prefix>").replace("Enabled", "Disabled");
        run.line(&(disabled + " -> 200")).await;
        assert_eq!(states(&run).await, [0, 0, 0, 1]);
        assert_eq!(replication_report(&run).await.sites[0].partial, 1);
    });
}

#[test]
fn the_status_counts_the_rules_beyond_its_list_of_readers() {
    on_one_thread(async {
        let mut run = Run::simulated().await;
        prepare(&mut run).await;
        for nth in 0..101 {
            let bucket = format!("/docs-{nth}");
            // A destination that the rule names itself may be shared by several buckets.
            let rule = put_rule("").replace("aws:s3:::site", "minio:replication::site:copy");
            for line in ["alice PUT /docs".into(), versioning("Enabled"), rule] {
                run.line(&(line.replace("/docs", &bucket) + " -> 200"))
                    .await;
            }
        }
        assert_eq!(states(&run).await, [0, 101, 0, 0]);
        assert_eq!(replication_report(&run).await.buckets_without_rule, 2);
    });
}

#[test]
fn a_refused_key_is_reported_and_retried_while_others_pass() {
    on_one_thread(async {
        let (mut run, _) = with_rule("").await;
        let deny = serde_json::json!({ "Statement": [{
            "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject",
            "Resource": "arn:aws:s3:::copy/bad",
        }]});
        run.line(&format!("alice PUT /copy?policy | {deny} -> 204"))
            .await;
        let lines = r#"alice PUT /docs/bad | x -> 200
            alice PUT /docs/good | x -> 200
            settle
            alice HEAD /docs/good -> 200 status:COMPLETED
            alice HEAD /docs/bad -> 200 status:FAILED
            alice GET /docs?replication-status -> 200 "failed":1 "key":"bad" AccessDenied"#;
        script(&mut run, lines).await;
        let status = leader_of(run.cluster.as_ref().unwrap())
            .status()
            .await
            .unwrap();
        assert_eq!(status.readers[0].failed, Some(1), "{:?}", status.readers);

        let lines = r#"alice DELETE /copy?policy -> 204
            settle
            settle
            alice GET /copy/bad -> 200
            alice HEAD /docs/bad -> 200 status:COMPLETED
            alice GET /docs?replication-status -> 200 "failed":0"#;
        script(&mut run, lines).await;
    });
}

#[test]
fn a_delete_destroys_a_copy_only_on_request() {
    let asked = "<DeleteReplication><Status>Enabled</Status></DeleteReplication>";
    for (elements, status) in [("", 200), (asked, 404)] {
        on_one_thread(async move {
            let (mut run, _) = with_rule(elements).await;
            let lines = "settle
                alice GET /copy/old -> 200
                alice DELETE /docs/old -> 204
                settle";
            script(&mut run, lines).await;
            run.line(&format!("alice GET /copy/old -> {status}")).await;
        });
    }
}

#[test]
fn a_wider_prefix_and_a_resync_compare_again() {
    on_one_thread(async {
        let (mut run, _) = with_rule("<Prefix>in/</Prefix>").await;
        let lines = "settle
            alice GET /copy/old -> 404
            alice HEAD /docs/old -> 200 !status:COMPLETED !status:PENDING";
        script(&mut run, lines).await;
        run.line(&(put_rule("") + " -> 200")).await;
        let lines = "settle
            alice GET /copy/old -> 200
            alice DELETE /copy/old -> 204
            alice PUT /docs?replication-reset&arn=arn%3Akvfs%3As3%3A%3A%3Asite -> 200
            settle
            alice GET /copy/old -> 200 first";
        script(&mut run, lines).await;
    });
}

#[test]
fn another_gateway_continues_when_the_worker_dies() {
    on_one_thread(async {
        let cluster = start_cluster(2).await;
        let clock = cluster.clock().clone();
        let store = store_of(&cluster, 0, clock.clone()).await;
        let mut first = Run::new(store, clock.clone(), None, None);
        let store = store_of(&cluster, 1, clock.clone()).await;
        let mut second = Run::new(store, clock, None, None);
        prepare(&mut first).await;
        first.line(&(put_rule("") + " -> 200")).await;
        let (is_down, worker) = replicate(&first);
        is_down.store(true, Ordering::Relaxed);
        script(&mut first, "alice PUT /docs/a | x -> 200\nsettle").await;

        let _successor = replicate(&second);
        worker.abort();
        cluster.kill(ProcessId::GATEWAY);
        restart_leader(&cluster).await;
        let lines = "settle
            settle
            alice GET /copy/a -> 200
            alice HEAD /docs/a -> 200 status:COMPLETED";
        script(&mut second, lines).await;
    });
}
