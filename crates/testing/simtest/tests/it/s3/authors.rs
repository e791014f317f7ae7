//! Who is recorded as the author of a change, and who gets to see that.

use api::headers::WANT_AUTHOR;
use api::routes::FromSession;
use domain::change::Change;
use domain::level::{LEVEL, MINIMUM_LEVEL};
use domain::sigv4::{AccessKey, Unsigned};
use s3_wire::changes::ChangesPage;
use sim::cluster::Cluster;
use sim::options::Options;
use sim::process_id::ProcessId;

use super::identities::lines;
use super::*;
use crate::support::{SECOND, pass};

const WANT: &str = "x-amz-kvfs-want-author:1";

const EVERYTHING: &str = r#"{"Statement":{"Effect":"Allow","Action":"*","Resource":"*"}}"#;

const VERSIONING: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

/// Gives an account an access key with the account's name.
pub(super) async fn add_account(cluster: &Cluster, name: &str) {
    let key = NewAccessKey {
        id: name.into(),
        secret: secret(name),
        user: name.into(),
    };
    leader_of(cluster).put_access_key(&key).await.unwrap();
}

/// Returns the text of each element `Author` of a list.
pub(super) fn authors_in(list: &str) -> Vec<&str> {
    let rests = list.split("<Author>").skip(1);
    rests.map(|rest| rest.split_once('<').unwrap().0).collect()
}

/// Returns a store whose administrator has the bucket `docs`, with versioning and a feed.
async fn start(mut run: Run) -> Run {
    add_account(run.cluster.as_ref().unwrap(), "admin").await;
    let script = format!(
        "admin PUT /docs -> 200
        admin PUT /docs?versioning | {VERSIONING} -> 200
        admin GET /docs?changes -> 200"
    );
    lines(&mut run, &script).await;
    run
}

/// Adds a user who may do everything, with an access key of the same name.
async fn add_user(run: &mut Run, name: &str) {
    for action in [
        "CreateUser".to_string(),
        format!("CreateAccessKey&KvfsAccessKeyId={name}&KvfsSecretAccessKey=the+secret+of+{name}"),
        format!("PutUserPolicy&PolicyName=p&PolicyDocument={EVERYTHING}"),
    ] {
        run.line(&format!(
            "admin POST / | Action={action}&UserName={name} -> 200"
        ))
        .await;
    }
}

async fn body_of(run: &Run, head: &str) -> String {
    let response = run
        .router
        .clone()
        .oneshot(run.request(head, ""))
        .await
        .unwrap();
    assert_eq!(response.status(), 200, "{head}");
    let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
    String::from_utf8(body.into()).unwrap()
}

async fn changes(run: &Run) -> ChangesPage {
    let body = body_of(run, &format!("admin GET /docs?changes&last=100 {WANT}")).await;
    serde_json::from_str(&body).unwrap()
}

/// Returns the authors in the feed, oldest first. An unknown author is `-`.
async fn authors_of_changes(run: &Run) -> Vec<String> {
    let changes = changes(run).await.changes.into_iter();
    changes
        .map(|change| change.author.unwrap_or("-".into()))
        .collect()
}

#[test]
fn each_kind_of_change_shows_its_author() {
    on_one_thread(async {
        let mut run = start(Run::simulated().await).await;
        add_user(&mut run, "ann").await;
        let trust = r#"{"Statement":{"Effect":"Allow","Action":"sts:AssumeRole","Principal":"*"}}"#;
        let public = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:PutObject",
            "Resource":"arn:aws:s3:::docs/*"}}"#;
        let public = public.replace(char::is_whitespace, "");
        let rule = "<LifecycleConfiguration><Rule><Filter><Prefix>h</Prefix></Filter><Status>\
            Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>\
            </LifecycleConfiguration>";
        let script = format!(
            "admin POST / | Action=CreateRole&RoleName=deploy&AssumeRolePolicyDocument={trust} \
            -> 200
            admin POST / | Action=PutRolePolicy&RoleName=deploy&PolicyName=p\
            &PolicyDocument={EVERYTHING} -> 200
            ann POST / | Action=AssumeRole&RoleArn=arn:aws:iam::admin:role/deploy\
            &RoleSessionName=job -> 200 i=<AccessKeyId> s=<SecretAccessKey> t=<SessionToken>
            admin DELETE /docs?publicAccessBlock -> 204
            admin PUT /docs?policy | {public} -> 204
            admin PUT /docs/a | x -> 200
            ann PUT /docs/b x-amz-copy-source:/docs/a -> 200
            $i/$s/$t PUT /docs/c/in-a-folder | x -> 200
            alice PUT /docs/d | x -> 200
            - PUT /docs/e | x -> 200
            ann PUT /docs/f x-amz-kvfs-source:one | x -> 200
            admin POST /docs/g?uploads -> 200 upload=<UploadId>
            admin PUT /docs/g?partNumber=1&uploadId=$upload | x -> 200 etag=etag
            ann POST /docs/g?uploadId=$upload | <CompleteMultipartUpload><Part><PartNumber>1\
            </PartNumber><ETag>$etag</ETag></Part></CompleteMultipartUpload> -> 200
            ann DELETE /docs/a?tagging -> 204
            admin HEAD /docs/a {WANT} -> 200 x-kvfs-author:admin
            ann DELETE /docs/a -> 204
            ann PUT /docs/h | x -> 200
            admin PUT /docs?lifecycle | {rule} -> 200
            wait 3
            admin GET /docs/f {WANT} -> 200 x-kvfs-author:import%20by%20ann
            admin GET /docs?versions&delimiter=/&prefix=c {WANT} -> 200 !<Author>"
        );
        lines(&mut run, &script).await;

        #[rustfmt::skip]
        assert_eq!(authors_of_changes(&run).await, [
            "admin", "ann", "role/deploy", "account alice", "anonymous client", "import by ann",
            "ann", "ann", "ann", "ann", "lifecycle rule",
        ]);
        let list = body_of(
            &run,
            &format!("admin GET /docs?versions&delimiter=/ {WANT}"),
        )
        .await;
        #[rustfmt::skip]
        assert_eq!(authors_in(&list), [
            "ann", "admin", "ann", "account alice", "anonymous client", "import by ann", "ann",
            "lifecycle rule", "ann",
        ]);
    });
}

#[test]
fn an_author_differs_from_a_later_user_of_the_same_name() {
    on_one_thread(async {
        let mut run = start(Run::simulated().await).await;
        add_user(&mut run, "ann").await;
        let script = "ann PUT /docs/a | x -> 200
            admin POST / | Action=DeleteAccessKey&UserName=ann&AccessKeyId=ann -> 200
            admin POST / | Action=DeleteUserPolicy&UserName=ann&PolicyName=p -> 200
            admin POST / | Action=DeleteUser&UserName=ann -> 200";
        lines(&mut run, script).await;
        add_user(&mut run, "ann").await;
        run.line("ann PUT /docs/a | x -> 200").await;
        assert_eq!(authors_of_changes(&run).await, ["ann (removed)", "ann"]);

        run.line("admin POST / | Action=UpdateUser&UserName=ann&NewUserName=bea -> 200")
            .await;
        assert_eq!(authors_of_changes(&run).await, ["ann (removed)", "bea"]);
    });
}

#[test]
fn only_the_administrator_and_operators_see_authors() {
    on_one_thread(async {
        let mut run = start(Run::simulated().await).await;
        for (name, policy) in [
            ("ann", ""),
            ("monitor", "KvfsMonitor"),
            ("op", "KvfsOperator"),
        ] {
            add_user(&mut run, name).await;
            if !policy.is_empty() {
                let arn = format!("arn:aws:iam::aws:policy/{policy}");
                let form = format!("AttachUserPolicy&UserName={name}&PolicyArn={arn}");
                let mut request = run.request("admin POST /", format!("Action={form}"));
                request
                    .extensions_mut()
                    .insert(admin_api::caller::WithAdminToken);
                let response = run.router.clone().oneshot(request).await.unwrap();
                run.check(&form, response, "200").await;
            }
        }
        run.line("ann PUT /docs/a cache-control:public | x -> 200")
            .await;

        #[rustfmt::skip]
        let cases = [
            ("admin", WANT, ""), ("op", WANT, ""),
            ("admin", "", "!"), ("ann", WANT, "!"), ("monitor", WANT, "!"),
        ];
        for (caller, header, not) in cases {
            let script = format!(
                r#"{caller} HEAD /docs/a {header} -> 200 {not}x-kvfs-author:ann
                {caller} GET /docs/a {header} -> 200 {not}x-kvfs-author:ann
                {caller} GET /docs?versions {header} -> 200 {not}<Author>
                {caller} GET /docs?changes&last=1 {header} -> 200 {not}"author""#
            );
            lines(&mut run, &script).await;
        }

        // A cache may store this response, but only for the same signature.
        let request = run.request(&format!("admin GET /docs/a {WANT}"), "");
        let response = run.router.clone().oneshot(request).await.unwrap();
        let mut varying = response.headers().get_all("vary").iter();
        assert!(varying.any(|name| name == "Authorization"), "{response:?}");
    });
}

#[test]
fn a_link_of_the_administrator_reveals_no_author() {
    on_one_thread(async {
        let mut run = start(Run::simulated().await).await;
        run.line("admin PUT /docs/a | x -> 200").await;
        let key = AccessKey {
            id: "admin".into(),
            secret: secret("admin").into(),
            region: "us-east-1".into(),
        };
        // Even a link that was signed together with the header gets no author.
        let unsigned = Unsigned {
            method: "GET",
            host: "localhost",
            path: "/docs/a",
            query: &[],
            headers: &[(WANT_AUTHOR, "1".into())],
            payload: None,
        };
        let query = key.presign(&unsigned, run.clock.wall_ms(), 60);
        let head = format!("- GET /docs/a?{query} {WANT}");
        run.line(&format!("{head} -> 200 !x-kvfs-author:admin"))
            .await;

        // The console signs the requests of a session in the same way.
        let mut request = run.request(&head, "");
        request.extensions_mut().insert(FromSession);
        let response = run.router.clone().oneshot(request).await.unwrap();
        run.check(&head, response, "200 x-kvfs-author:admin").await;
    });
}

#[test]
fn changes_have_no_author_until_the_upgrade_is_complete() {
    on_one_thread(async {
        let cluster = Cluster::new(Options::new(7));
        let coordinators = (0..cluster.options().coordinators).map(ProcessId::Coordinator);
        let set_level = |level| {
            for who in coordinators.clone() {
                cluster.configure(who, |config| {
                    config.coordinator.as_mut().unwrap().group.level = level;
                });
            }
        };
        set_level(MINIMUM_LEVEL);
        cluster.restart().await.unwrap();
        let mut run = start(Run::over(cluster.clone()).await).await;
        run.line("admin PUT /docs/old-coordinators | x -> 200")
            .await;
        assert_eq!(authors_of_changes(&run).await, ["-"]);
        assert_eq!(recorded_level(&cluster).await, MINIMUM_LEVEL);

        let old_holder = format!("edge (level {MINIMUM_LEVEL})");
        let metadata = cluster.metadata(0);
        let old = metadata.open_lease(&old_holder).await.unwrap().lease;
        for who in coordinators.clone() {
            cluster.stop(who).await;
        }
        set_level(LEVEL);
        for who in coordinators.clone() {
            cluster.spawn(who).unwrap();
        }
        pass(10 * SECOND).await;
        assert_eq!(recorded_level(&cluster).await, LEVEL);
        run.line("admin DELETE /docs/old-gateway -> 204").await;

        metadata.close_lease(old).await.unwrap();
        pass(2 * SECOND).await;
        run.line("admin PUT /docs/upgraded | x -> 200").await;

        // An older gateway that starts later keeps working, and records no author.
        let session = domain::change::Session {
            lease: metadata.open_lease(&old_holder).await.unwrap().lease,
            request: 1,
            lowest: 1,
        };
        let delete = Change::DeleteObject {
            name: domain::record::ObjectName {
                bucket: domain::BucketName::parse("docs").unwrap(),
                key: domain::ObjectKey::parse(b"upgraded").unwrap(),
            },
            when: Default::default(),
        };
        metadata
            .change(session, delete)
            .await
            .unwrap()
            .outcome
            .unwrap();
        assert_eq!(authors_of_changes(&run).await, ["-", "-", "admin", "-"]);
    });
}

async fn recorded_level(cluster: &Cluster) -> u32 {
    let tables = leader_of(cluster).group().read().await.unwrap();
    meta::query::level(&tables).unwrap()
}

#[test]
fn a_proxy_that_signs_for_its_visitors_reveals_no_author() {
    on_one_thread(async {
        let mut run = start(Run::simulated().await).await;
        run.line("admin PUT /docs/a | x -> 200").await;
        run.line("admin GET /docs/a?X-Amz-Kvfs-Want-Author=1 -> 200 !x-kvfs-author:admin")
            .await;

        let mut request = run.request("admin GET /docs/a", "");
        let unsigned = HeaderValue::from_static("1");
        request.headers_mut().insert(WANT_AUTHOR, unsigned);
        let response = run.router.clone().oneshot(request).await.unwrap();
        run.check("an unsigned header", response, "403").await;
    });
}

#[test]
fn a_copy_onto_itself_that_writes_new_bytes_is_a_copy() {
    on_one_thread(async {
        let mut run = start(Run::simulated().await).await;
        let script = "admin PUT /docs/a | x -> 200
            admin PUT /docs/a x-amz-copy-source:/docs/a x-amz-metadata-directive:REPLACE \
            x-amz-checksum-algorithm:SHA256 -> 200
            admin PUT /docs/a x-amz-copy-source:/docs/a x-amz-server-side-encryption:AES256 -> 200";
        lines(&mut run, script).await;
        let changes = changes(&run).await.changes;
        let kinds = Vec::from_iter(changes.iter().map(|change| change.kind.as_str()));
        assert_eq!(kinds, ["put", "copy", "copy"]);
    });
}

#[test]
fn other_accounts_and_the_native_api_differ_from_users_and_roles() {
    on_one_thread(async {
        let mut run = start(Run::simulated().await).await;
        let cluster = run.cluster.clone().unwrap();
        add_account(&cluster, "role").await;
        let grant = EVERYTHING.replace(r#""Action""#, r#""Principal":"*","Action""#);
        let script = format!(
            "role POST / | Action=CreateUser&UserName=deploy -> 200
            role POST / | Action=CreateAccessKey&UserName=deploy&KvfsAccessKeyId=deploy\
            &KvfsSecretAccessKey=the+secret+of+deploy -> 200
            role POST / | Action=PutUserPolicy&UserName=deploy&PolicyName=p\
            &PolicyDocument={EVERYTHING} -> 200
            admin DELETE /docs?publicAccessBlock -> 204
            admin PUT /docs?policy | {} -> 204
            deploy PUT /docs/a | x -> 200",
            grant.replace(r#""*"}"#, r#""arn:aws:s3:::docs/*"}"#)
        );
        lines(&mut run, &script).await;

        // This delete has no credentials, as with `EDGE_SKIP_AUTH=1`.
        let name = domain::record::ObjectName {
            bucket: domain::BucketName::parse("docs").unwrap(),
            key: domain::ObjectKey::parse(b"a").unwrap(),
        };
        let objects = cluster.gateway(0).unwrap();
        objects.delete(&name, Default::default()).await.unwrap();
        let expected = ["deploy in account role", "native API"];
        assert_eq!(authors_of_changes(&run).await, expected);
    });
}
