//! Adds the results of an import to the golden store, which all later releases must open.

use harness::RoleCluster;

use super::{Request, User};

/// Writes what comes from MinIO: a key with a policy and an `@`, and versions with their own times.
pub(super) fn write(store: &RoleCluster) -> Vec<Request> {
    let owner = User::create(store, "moved");
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    owner.send("PUT moved", &[], "");
    owner.send("PUT moved?versioning", &[], enabled);
    for (line, time) in [
        ("PUT moved/shown", "1000000000000"),
        ("PUT moved/hidden", "1000000001000"),
        ("DELETE moved/deleted", "1000000002000"),
    ] {
        let source = [
            ("x-amz-kvfs-source", time),
            ("x-amz-kvfs-source-time", time),
        ];
        owner.send(line, &source, "");
    }

    let policy =
        r#"{"Statement":{"Effect":"Allow","Action":"*","Resource":"arn:aws:s3:::moved/s*"}}"#;
    let key = "KvfsAccessKeyId=ann@job&KvfsSecretAccessKey=of-a-user";
    for form in [
        "CreateUser&UserName=ann",
        "AttachUserPolicy&UserName=ann&PolicyArn=arn:aws:iam::aws:policy/ObjectReadAccess",
        &format!("CreateAccessKey&UserName=ann&{key}&Description=job&KvfsPolicy={policy}"),
    ] {
        owner.send("POST ", &[], &format!("Action={form}"));
    }
    let key = ("ann@job".into(), "of-a-user".into());
    let job = User { store, key };
    vec![
        owner.later("GET moved?versions"),
        job.later("GET moved/shown"),
        job.later("GET moved/hidden"),
        job.later("PUT moved/shown"),
    ]
}
