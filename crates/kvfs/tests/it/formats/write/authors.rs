//! Adds the authors of versions, delete markers and changes to the saved store that all later
//! releases must open.

use std::fs;

use api::headers::WANT_AUTHOR;
use harness::RoleCluster;

use super::{Request, User, run};

/// Writes a bucket with a history, which a removed user, a later user of the same name, an import
/// and the native API have changed, and a fork of that bucket.
pub(super) fn write(store: &RoleCluster) -> Vec<Request> {
    let admin = User::create(store, "admin");
    let iam = |form: &str| admin.send("POST ", &[], &format!("Action={form}&UserName=writer"));
    let policy = "PolicyArn=arn:aws:iam::aws:policy/AmazonS3FullAccess";
    let add_writer = |id: &str| {
        iam("CreateUser");
        iam(&format!("AttachUserPolicy&{policy}"));
        iam(&format!(
            "CreateAccessKey&KvfsAccessKeyId={id}&KvfsSecretAccessKey=of-a-user"
        ));
        let key = (id.into(), "of-a-user".into());
        User { store, key }
    };
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    admin.send("PUT authored", &[], "");
    admin.send("PUT authored?versioning", &[], versioning);
    run(
        &store.dir,
        &["bucket", "history", "authored", "--keep", "5000w"],
    );

    add_writer("first-writer").send("PUT authored/k", &[], "first");
    iam("DeleteAccessKey&AccessKeyId=first-writer");
    iam(&format!("DetachUserPolicy&{policy}"));
    iam("DeleteUser");
    let writer = add_writer("second-writer");
    writer.send("PUT authored/k", &[], "second");
    writer.send("DELETE authored/deleted", &[], "");
    admin.send("PUT authored/imported", &[("x-amz-kvfs-source", "one")], "");
    fs::write(store.dir.join("file"), "content").unwrap();
    run(&store.dir, &["put", "file", "authored/native"]);
    run(&store.dir, &["bucket", "fork", "authored", "authored-fork"]);

    let want = [(WANT_AUTHOR, "1")];
    let list = admin.send("GET authored?versions", &want, "");
    let expected = [
        "writer",
        "import by admin",
        "writer",
        "writer (removed)",
        "native API",
    ];
    assert_eq!(list["xml"]["Author"], serde_json::json!(expected));
    let lines = [
        "GET authored?versions",
        "GET authored/k",
        "GET authored-fork/k",
    ];
    Vec::from(lines.map(|line| Request::S3(admin.request(line, &want, ""))))
}
