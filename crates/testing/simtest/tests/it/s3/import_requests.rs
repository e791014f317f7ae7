//! The requests with which an import begins a move, creates versions without their bytes, and tests
//! the secrets of access keys.

use admin_api::buckets::history::{NewTarget, Target};
use admin_api::keys::NewAccessKey;
use domain::BucketName;
use domain::change::moving::MoveStep;
use domain::moving::freeing::SourceRules;
use sim::cluster::on_one_thread;

use super::{Run, leader_of, secret};

/// The MD5 of `hello`.
const HELLO: &str = "5d41402abc4b2a76b9719d911017c592";

/// Returns a store with the administrator's key `root`, the target `source`, and the bucket `docs`.
async fn start() -> Run {
    let mut run = Run::simulated().await;
    let key = NewAccessKey {
        id: "root".into(),
        secret: secret("root"),
        user: iam::ADMIN.into(),
    };
    let leader = leader_of(run.cluster.as_ref().unwrap());
    leader.put_access_key(&key).await.unwrap();
    let source = NewTarget {
        target: Target {
            name: "source".into(),
            url: "s3+http://minio:9000".into(),
            accounts: Vec::new(),
            bandwidth: None,
        },
        token: Some("reader:a-long-secret".into()),
        ca: None,
    };
    iam::targets::put(&*run.store, &source).await.unwrap();

    run.values.insert("hello".into(), HELLO.into());
    run.values.insert("first".into(), original("a", HELLO));
    run.values.insert("second".into(), original("b", HELLO));
    run.line("root PUT /docs -> 200").await;
    run
}

/// Returns the JSON of a version of five bytes in the source.
fn original(key: &str, etag: &str) -> String {
    format!(r#"{{"key":"{key}","etag":"{etag}","size":5,"modified_ms":1000,"is_marker":false}}"#)
}

async fn lines(run: &mut Run, script: &str) {
    for line in script.lines() {
        run.line(line.trim()).await;
    }
}

#[test]
fn a_version_without_its_bytes_has_the_attributes_of_its_original() {
    on_one_thread(async {
        let mut run = start().await;
        run.values.insert("parted".into(), original("c", "abc-2"));
        #[rustfmt::skip]
        let script = r#"root PUT /docs/a?kvfs-remote x-amz-kvfs-source:one | {"version":$first} -> 409 --lazy
            root PUT /docs?kvfs-move | {"source":"other"} -> 409 InvalidBucketState
            root PUT /docs?kvfs-move | {"source":"source"} -> 200
            root PUT /docs?kvfs-move | {"source":"source"} -> 200
            root PUT /docs/a?kvfs-remote | {"version":$first} -> 400 x-amz-kvfs-source
            root PUT /docs/b?kvfs-remote x-amz-kvfs-source:one | {"version":$first} -> 400 another~key
            root PUT /docs/a?kvfs-remote x-amz-kvfs-source:one | hello -> 400 JSON
            root PUT /docs/a?kvfs-remote x-amz-kvfs-source:one content-type:text/plain x-amz-meta-x:1 x-amz-tagging:t=1 x-amz-server-side-encryption:AES256 | {"version":$first} -> 200 etag:"$hello"
            root HEAD /docs/a -> 200 etag:"$hello" content-length:5 content-type:text/plain x-amz-meta-x:1 x-amz-tagging-count:1 x-amz-server-side-encryption:AES256
            root PUT /docs/a?kvfs-remote x-amz-kvfs-source:one if-none-match:* | {"version":$first} -> 412
            root PUT /docs/c?kvfs-remote x-amz-kvfs-source:two | {"version":$parted,"parts":[{"size":3},{"size":3}]} -> 400 add~up
            root PUT /docs/c?kvfs-remote x-amz-kvfs-source:two | {"version":$parted,"checksum":{"algorithm":"Crc32","value":"AAAAAA==-2","is_composite":true},"parts":[{"size":3},{"size":2,"checksum":{"algorithm":"Crc32","value":"NhCmhg==","is_composite":false}}]} -> 200
            root HEAD /docs/c x-amz-checksum-mode:ENABLED -> 200 etag:"abc-2" x-amz-checksum-crc32:AAAAAA==-2
            root HEAD /docs/c?partNumber=2 x-amz-checksum-mode:ENABLED -> 206 content-length:2 x-amz-mp-parts-count:2 x-amz-checksum-crc32:NhCmhg=="#;
        lines(&mut run, script).await;
    });
}

#[test]
fn only_the_administrator_uses_the_source() {
    on_one_thread(async {
        let mut run = start().await;
        #[rustfmt::skip]
        let script = r#"alice PUT /mine -> 200
            alice PUT /mine?kvfs-move | {"source":"source"} -> 403 administrator
            root PUT /docs?kvfs-move | {"source":"source"} -> 200
            root PUT /docs?policy | {"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":{"AWS":"alice"},"Action":"s3:*","Resource":["arn:aws:s3:::docs","arn:aws:s3:::docs/*"]}]} -> 204
            alice PUT /docs/b x-amz-kvfs-source:one | hello -> 200
            alice PUT /docs/a?kvfs-remote x-amz-kvfs-source:one | {"version":$first} -> 403 administrator
            alice POST /docs?kvfs-adopt | [{"version":$second,"copy_etag":"$hello"}] -> 403 administrator
            alice POST /docs?kvfs-verdicts | [$second] -> 200 ["unknown"] !minio
            bob POST /docs?kvfs-verdicts | [$second] -> 403
            root POST /docs?kvfs-verdicts | [] -> 200 minio"#;
        lines(&mut run, script).await;
    });
}

#[test]
fn an_import_cannot_delete_after_the_bucket_has_moved_in() {
    on_one_thread(async {
        let mut run = start().await;
        #[rustfmt::skip]
        let script = r#"root PUT /docs?kvfs-move | {"source":"source"} -> 200
            root PUT /docs/a?kvfs-remote x-amz-kvfs-source:one | {"version":$first} -> 200
            root PUT /docs/b x-amz-kvfs-source:two | hello -> 200
            root POST /docs?kvfs-adopt | [{"version":$second,"copy_etag":"other"}] -> 200
            root POST /docs?kvfs-verdicts | [$first,$second] -> 200 ["remote","unknown"] "is_moved_in":false
            root POST /docs?kvfs-adopt | [{"version":$second,"copy_etag":"$hello"}] -> 200
            root POST /docs?kvfs-verdicts | [$first,$second] -> 200 ["remote", !unknown"#;
        lines(&mut run, script).await;

        let objects = run.cluster.as_ref().unwrap().gateway(0).unwrap();
        let allow = MoveStep::AllowFreeing {
            generation: objects.view().generation,
            rules: SourceRules::default(),
        };
        let docs = BucketName::parse("docs").unwrap();
        objects.move_step(docs, allow).await.unwrap();
        #[rustfmt::skip]
        let script = r#"root POST /docs?kvfs-verdicts | [] -> 200 "is_moved_in":true
            root DELETE /docs/b?versionId=null x-amz-kvfs-source:two -> 403 --delete
            root DELETE /docs/b -> 204
            root PUT /docs/b?kvfs-remote x-amz-kvfs-source:two | {"version":$second} -> 403 moved~here"#;
        lines(&mut run, script).await;
    });
}

#[test]
fn a_store_refuses_its_own_requests_to_a_source() {
    on_one_thread(async {
        let mut run = start().await;
        let objects = run.cluster.as_ref().unwrap().gateway(0).unwrap();
        let id = objects.view().cluster_id;
        run.values.insert("own".into(), format!("{id:032x}"));
        run.values.insert("other".into(), format!("{:032x}", !id));
        #[rustfmt::skip]
        let script = "root PUT /docs/a | hello -> 200
            root DELETE /docs/a x-amz-kvfs-moving-to:$own -> 508 KvfsOwnSource
            - HEAD /docs/a x-amz-kvfs-moving-to:$own -> 508 x-amz-kvfs-moving-to:$own
            root GET /docs/a x-amz-kvfs-moving-to:$other -> 200 hello";
        lines(&mut run, script).await;
    });
}

/// The native API gives ETags of 64 digits, which S3 shows with the suffix `-1`.
#[test]
fn an_upload_can_replace_an_object_with_a_native_etag() {
    on_one_thread(async {
        let mut run = start().await;
        let shown = format!("{}-1", "a".repeat(64));
        run.values.insert("native".into(), original("a", &shown));
        run.values.insert("shown".into(), shown);
        #[rustfmt::skip]
        let script = r#"root PUT /docs?kvfs-move | {"source":"source"} -> 200
            root PUT /docs/a?kvfs-remote x-amz-kvfs-source:one | {"version":$native} -> 200
            root POST /docs/a?uploads -> 200 id=<UploadId>
            root PUT /docs/a?uploadId=$id&partNumber=1 | hello -> 200
            root POST /docs/a?uploadId=$id if-match:"$shown" | <CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>$hello</ETag></Part></CompleteMultipartUpload> -> 200
            root GET /docs/a -> 200 hello"#;
        lines(&mut run, script).await;
    });
}

#[test]
fn the_test_of_a_secret_is_no_use_of_its_key() {
    on_one_thread(async {
        let mut run = Run::simulated().await;
        #[rustfmt::skip]
        let script = "alice POST / x-kvfs-tests-secret:true | Action=GetCallerIdentity -> 200
            bob GET / x-kvfs-tests-secret:true -> 200";
        lines(&mut run, script).await;
        let used = Vec::from_iter(run.service.requests.uses().into_keys());
        assert_eq!(used, ["bob"]);
    });
}
