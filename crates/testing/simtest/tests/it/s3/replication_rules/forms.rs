//! The forms of rules that other tools write, and the requests of `mc` and of MinIO.

use sim::cluster::on_one_thread;

use super::{Run, prepare, put_rule, script, with_rule};

/// Returns the request that sets one rule for each text, with the elements in that text.
fn put_rules(rules: &[&str]) -> String {
    let rule = |elements: &&str| {
        format!(
            "<Rule><Status>Enabled</Status>{elements}\
             <Destination><Bucket>arn:aws:s3:::site</Bucket></Destination></Rule>"
        )
    };
    let rules: String = rules.iter().map(rule).collect();
    format!(
        "alice PUT /docs?replication | <ReplicationConfiguration>{rules}</ReplicationConfiguration>"
    )
}

#[test]
fn several_folders_reach_a_target_that_gets_current_objects() {
    on_one_thread(async {
        let (mail, scans) = ("<Prefix>mail/</Prefix>", "<Prefix>scans/</Prefix>");
        let (mut run, _) = with_rule(mail).await;
        let lines = "alice PUT /docs/scans/old | x -> 200\nsettle";
        script(&mut run, lines).await;

        run.line(&(put_rules(&[scans, mail]) + " -> 200")).await;
        let lines = r#"settle
            alice PUT /docs/mail/new | x -> 200
            alice PUT /docs/private/new | x -> 200
            settle
            alice GET /copy/scans/old -> 200
            alice GET /copy/mail/new -> 200
            alice GET /copy/old -> 404
            alice GET /copy/private/new -> 404
            alice HEAD /docs/scans/old -> 200 status:COMPLETED
            alice HEAD /docs/private/new -> 200 !status:COMPLETED !status:PENDING
            alice GET /docs?replication -> 200 <ID>site< <ID>site-2<
            alice GET /docs?replication-status -> 200 "prefixes":["mail/","scans/"]"#;
        script(&mut run, lines).await;

        let deletes = "<DeleteReplication><Status>Enabled</Status></DeleteReplication>";
        let markers =
            "<DeleteMarkerReplication><Status>Disabled</Status></DeleteMarkerReplication>";
        for line in [
            put_rules(&[mail, deletes]) + " -> 501 same~target",
            put_rules(&[mail, markers]) + " -> 501 same~target",
            put_rules(&["<ID>a</ID>", "<ID>a</ID>"]) + " -> 400 own~ID",
        ] {
            run.line(&line).await;
        }
    });
}

#[test]
fn existing_objects_can_be_left_out_only_if_there_are_none() {
    on_one_thread(async {
        let rule = |prefix: &str| {
            put_rule(&format!(
                "<Prefix>{prefix}</Prefix>\
                 <ExistingObjectReplication><Status>Disabled</Status></ExistingObjectReplication>"
            ))
        };
        let (mut run, _) = with_rule("<Prefix>other/</Prefix>").await;
        run.line(&(rule("new/") + " -> 200")).await;
        let lines = "alice PUT /docs/new/a | x -> 200
            settle
            alice GET /copy/new/a -> 200
            alice GET /docs?replication -> 200 <ExistingObjectReplication><Status>Disabled<";
        script(&mut run, lines).await;

        // The objects that were written under the rule do not keep it from being stored again.
        run.line(&(rule("new/") + " -> 200")).await;
        run.line(&(rule("") + " -> 501 existing-objects")).await;
    });
}

#[test]
fn valid_elements_of_aws_are_kept_or_not_implemented() {
    let on = "<Status>Enabled</Status>";
    let minutes = "<Minutes>15</Minutes>";
    let in_destination =
        |element: &str| put_rule("").replace("</Bucket>", &format!("</Bucket>{element}"));
    let kms_objects = |status: &str| {
        format!(
            "<SourceSelectionCriteria><SseKmsEncryptedObjects><Status>{status}</Status>\
             </SseKmsEncryptedObjects></SourceSelectionCriteria>"
        )
    };
    on_one_thread(async move {
        let mut run = Run::simulated().await;
        prepare(&mut run).await;
        for element in [
            format!("<Metrics>{on}</Metrics>"),
            format!("<Metrics>{on}<EventThreshold>{minutes}</EventThreshold></Metrics>"),
            format!("<ReplicationTime>{on}<Time>{minutes}</Time></ReplicationTime>"),
            "<Account>123456789012</Account>".into(),
            "<AccessControlTranslation><Owner>Destination</Owner></AccessControlTranslation>"
                .into(),
        ] {
            run.line(&(in_destination(&element) + " -> 200")).await;
            run.line(&format!("alice GET /docs?replication -> 200 {element}"))
                .await;
        }
        let enabled = kms_objects("Enabled");
        let key = "<EncryptionConfiguration><ReplicaKmsKeyID>k</ReplicaKmsKeyID>\
                   </EncryptionConfiguration>";
        for line in [
            put_rule(&enabled) + " -> 200",
            format!("alice GET /docs?replication -> 200 {enabled}"),
            put_rule(&kms_objects("Disabled")) + " -> 501 SseKmsEncryptedObjects",
            in_destination(key) + " -> 501 ReplicaKmsKeyID",
            in_destination("<StorageClass>GLACIER</StorageClass>") + " -> 501 storage~class",
            in_destination("<Metrics><Status>On</Status></Metrics>") + " -> 400 MalformedXML",
            in_destination("<Metric/>") + " -> 400 MalformedXML",
        ] {
            run.line(&line).await;
        }
    });
}

#[test]
fn mc_sees_the_waiting_changes_and_the_end_of_a_resync() {
    on_one_thread(async {
        let (mut run, is_down) = with_rule("").await;
        let lines = r#"settle
            alice GET /docs?replication-reset-status -> 200 "resyncStatus":"Completed"
            bob GET /docs?replication-metrics=2 -> 403
            alice GET /copy?replication-metrics=2 -> 404 ReplicationConfigurationNotFoundError"#;
        script(&mut run, lines).await;

        is_down.store(true, std::sync::atomic::Ordering::Relaxed);
        let lines = r#"alice PUT /docs/new | x -> 200
            alice PUT /docs?replication-reset&arn=arn%3Akvfs%3As3%3A%3A%3Asite -> 200
            settle
            alice GET /docs?replication-metrics=2 -> 200 "curr":{"count":1} "arn:aws:s3:::site"
            alice GET /docs?replication-metrics -> 200 !currStats "pendingReplicationCount":1
            alice GET /docs?replication-reset-status -> 200 "resyncStatus":"Ongoing""#;
        script(&mut run, lines).await;
    });
}

#[test]
fn the_replication_of_minio_is_sent_to_the_import() {
    on_one_thread(async {
        let mut run = Run::simulated().await;
        let agent = "user-agent:MinIO~minio-go/v7.0.83~minio-replication-target/RELEASE";
        let lines = format!(
            "alice PUT /docs -> 200
            alice GET /docs?versioning user-agent:MinIO~minio-go/v7.0.83 -> 200
            alice GET /docs?versioning {agent} -> 501 kvfs~import
            alice PUT /docs/a?versionId=89c97014 {agent} | x -> 501 kvfs~import
            alice POST /docs/a?uploads&versionId=89c97014 {agent} -> 501 kvfs~import"
        );
        script(&mut run, &lines).await;
    });
}
