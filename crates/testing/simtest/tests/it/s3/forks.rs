//! The settings that a fork inherits, and the access to it. A fork is a new bucket that shares the
//! data of another one, and the leader builds it in several steps.

use api::key_change::KeyChange;
use domain::BucketName;
use domain::record::ObjectName;
use domain::usage::Quota;
use meta::{Command, ForkStep, Reply};

use super::*;

pub(super) const CLIENT_KEY: &str = "x-amz-server-side-encryption-customer-algorithm:AES256 \
    x-amz-server-side-encryption-customer-key:YWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWE= \
    x-amz-server-side-encryption-customer-key-md5:Xsqb0+sHwAbNQ65I395/0w==";

/// Proposes a step without waking the leader's loop, so that a test can act before the next one.
pub(super) async fn take(cluster: &sim::cluster::Cluster, target: &str, step: ForkStep) -> Reply {
    let target = BucketName::parse(target).unwrap();
    let commands = vec![Command::Fork { target, step }];
    let proposed = leader_of(cluster).group().propose(commands).await;
    proposed.unwrap().replies.remove(0)
}

/// Forks `docs` to `trial`, and checks that the native API cannot reach `a` before the end.
async fn fork(run: &Run) {
    let cluster = run.cluster.as_ref().unwrap();
    let source = BucketName::parse("docs").unwrap();
    let begin = ForkStep::Begin {
        source,
        start: None,
    };
    assert_eq!(take(cluster, "trial", begin).await, Reply::Done);

    let objects = cluster.gateway(0).unwrap();
    let name = ObjectName {
        bucket: BucketName::parse("trial").unwrap(),
        key: domain::ObjectKey::parse(b"a").unwrap(),
    };
    while take(cluster, "trial", ForkStep::Advance { rows: 1 }).await == Reply::More {
        let opened = objects.open_version(&name, None, None).await;
        assert!(!opened.is_ok_and(|opened| opened.version.is_some()));
        assert!(objects.delete(&name, Default::default()).await.is_err());
    }
}

#[test]
fn fork_is_private_until_its_policy_grants_access() {
    on_one_thread(async {
        let mut run = Run::simulated().await;
        let all = r#""Effect":"Allow","Action":"s3:*","Resource":"*""#;
        for action in [
            "CreateUser",
            "CreateAccessKey&KvfsAccessKeyId=ann&KvfsSecretAccessKey=the+secret+of+ann",
            &format!(r#"PutUserPolicy&PolicyName=p&PolicyDocument={{"Statement":{{{all}}}}}"#),
        ] {
            run.line(&format!(
                "alice POST / | Action={action}&UserName=ann -> 200"
            ))
            .await;
        }
        for line in [
            "alice PUT /docs x-amz-bucket-object-lock-enabled:true -> 200",
            "alice DELETE /docs?publicAccessBlock -> 204",
            "alice PUT /docs/a x-amz-acl:public-read x-amz-object-lock-legal-hold:ON | hi -> 200",
            "bob GET /docs/a -> 200",
            "ann GET /docs/a -> 200",
        ] {
            run.line(line).await;
        }

        fork(&run).await;
        let ann = r#""Principal":{"AWS":"arn:aws:iam::alice:user/ann"}"#;
        let grant = format!(r#"PUT /trial?policy | {{"Statement":{{{ann},{all}}}}}"#);
        for line in [
            "alice GET /trial/a -> 200 hi !x-amz-object-lock-legal-hold:ON",
            "bob GET /trial/a -> 403",
            "ann GET /trial/a -> 403",
            &format!("ann {grant} -> 403"),
            &format!("alice {grant} -> 204"),
            "ann GET /trial/a -> 200 hi",
            "alice DELETE /trial?policy -> 204",
            "ann GET /trial/a -> 403",
            "alice DELETE /trial/a -> 204",
            "alice DELETE /trial -> 204",
        ] {
            run.line(line).await;
        }
    });
}

#[test]
fn fork_keeps_the_keys_and_the_quota_of_its_source() {
    on_one_thread(async {
        let mut run = Run::simulated().await;
        let default = s3_wire::encryption::document(&Default::default());
        for line in [
            "alice PUT /docs -> 200",
            "alice PUT /docs/a | plain -> 200",
            &format!("alice PUT /docs/client {CLIENT_KEY} | hidden -> 200"),
            &format!("alice PUT /docs?encryption | {default} -> 200"),
            "alice PUT /docs/managed | secret -> 200",
        ] {
            run.line(line).await;
        }
        let cluster = run.cluster.as_ref().unwrap();
        let quota = Quota {
            bytes: None,
            objects: Some(1),
        };
        let docs = BucketName::parse("docs").unwrap();
        leader_of(cluster).set_quota(&docs, quota).await.unwrap();
        let objects = cluster.gateway(0).unwrap();
        let name = domain::encryption::DEFAULT_KEY.to_string();
        objects
            .change_keys(&KeyChange::Disable { name: name.clone() })
            .await
            .unwrap();

        fork(&run).await;
        run.line("alice GET /trial/managed -> 403").await;
        objects
            .change_keys(&KeyChange::Enable { name })
            .await
            .unwrap();
        for line in [
            "alice GET /trial/managed -> 200 secret",
            "alice GET /trial/a -> 200 plain",
            "alice GET /trial/client -> 400",
            &format!("alice GET /trial/client {CLIENT_KEY} -> 200 hidden"),
            "alice PUT /trial/a | new -> 200 x-amz-server-side-encryption:AES256",
            "alice PUT /trial/more | new -> 403 QuotaExceeded",
        ] {
            run.line(line).await;
        }
    });
}
