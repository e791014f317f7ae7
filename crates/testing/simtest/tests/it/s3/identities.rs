//! Rules that hold for all actions, all policies and all gateways.

use iam::access::acl::{Acl, Permission};
use iam::access::caller::{Identity, Member, NamedPolicy, Session};
use iam::access::policy::{Kind, Policy};
use iam::access::{AccessRequest, Caller, MemberKind};
use iam::actions;
use proptest::prelude::*;
use s3::model::Bucket;
use s3_wire::operation::{Operation, examples};

use super::*;

pub(super) const ADD_ANN: &str = "\
    alice POST / | Action=CreateUser&UserName=ann -> 200
    alice POST / | Action=CreateAccessKey&UserName=ann&KvfsAccessKeyId=ann\
    &KvfsSecretAccessKey=the+secret+of+ann -> 200";

pub(super) async fn lines(run: &mut Run, script: &str) {
    for line in script.lines() {
        run.line(line.trim()).await;
    }
}

/// Everything that the requests name exists, and their documents are valid, so only the missing
/// permission can cause a refusal.
#[test]
fn a_user_without_policies_is_refused_everything() {
    on_one_thread(async {
        let mut run = Run::dated(None).await;
        lines(&mut run, ADD_ANN).await;
        let trust = r#"{"Statement":{"Effect":"Allow","Action":"sts:AssumeRole","Principal":"*"}}"#;
        let setup = format!(
            "alice PUT /docs x-amz-bucket-object-lock-enabled:true -> 200
            alice PUT /docs/a | x -> 200
            alice POST /docs/a?uploads -> 200 upload=<UploadId>
            alice POST / | Action=CreateRole&RoleName=r&AssumeRolePolicyDocument={trust} -> 200"
        );
        lines(&mut run, &setup).await;

        let form = "--b\\nContent-Disposition:~form-data;~name=\"key\"\\n\\na\\n--b\\n\
                    Content-Disposition:~form-data;~name=\"file\"\\n\\nx\\n--b--\\n";
        for (operation, method, target) in examples("docs", "a") {
            let target = target
                .replace("uploadId", "uploadId=$upload")
                .replace("list-type", "list-type=2");
            let (rest, expected) = match operation {
                // A plan needs no permission of its own, because each of its steps is checked.
                Operation::RunPlan => (String::new(), "501"),
                Operation::UploadPart => ("&partNumber=1 | x".into(), "403"),
                Operation::PostObject => (
                    format!(" content-type:multipart/form-data;~boundary=b | {form}"),
                    "403",
                ),
                Operation::DeleteObjects => (
                    " | <Delete><Object><Key>a</Key></Object></Delete>".into(),
                    "200 AccessDenied !<Deleted>",
                ),
                Operation::GetObjectAttributes => (" x-amz-object-attributes:ETag".into(), "403"),
                Operation::PutObjectTagging => {
                    (" | <Tagging><TagSet></TagSet></Tagging>".into(), "403")
                }
                _ => (String::new(), "403"),
            };
            run.line(&format!("ann {method} {target}{rest} -> {expected}"))
                .await;
            if matches!(operation, Operation::PutObject | Operation::UploadPart) {
                let copy = format!("{target}{}", rest.trim_end_matches(" | x"));
                run.line(&format!("ann PUT {copy} x-amz-copy-source:/docs/a -> 403"))
                    .await;
            }
        }

        for action in actions::ALL {
            let (name, role) = (
                action.name,
                "RoleArn=arn:aws:iam::alice:role/r&RoleSessionName=s",
            );
            let tokens = "WebIdentityToken=a.b.c&Token=a.b.c";
            for user in ["ann", "-"] {
                let expected = match name {
                    "AssumeRoleWithWebIdentity" | "AssumeRoleWithClientGrants" => {
                        "400 InvalidIdentityToken"
                    }
                    // It needs no permission, and takes none of these parameters.
                    "GetCallerIdentity" if user == "ann" => continue,
                    _ => "403 AccessDenied",
                };
                let all = format!("Action={name}&UserName=ann&RoleName=r&{role}&{tokens}");
                run.line(&format!("{user} POST / | {all} -> {expected}"))
                    .await;
            }
        }
        run.line("ann POST / | Action=GetCallerIdentity -> 200 user/ann<")
            .await;
        run.line("ann POST / | Action=AssumeRole -> 403 AccessDenied")
            .await;
    });
}

#[test]
fn temporary_credentials_expire_and_are_audited() {
    on_one_thread(async {
        let (sender, mut written) = tokio::sync::mpsc::channel(16);
        let mut run = Run::dated(Some(Audit {
            lines: sender,
            is_failing: Arc::default(),
            is_required: true,
        }))
        .await;
        lines(&mut run, ADD_ANN).await;
        let script = "\
            alice POST / | Action=AttachUserPolicy&UserName=ann\
            &PolicyArn=arn:aws:iam::aws:policy/AmazonS3FullAccess -> 200
            ann POST / | Action=GetSessionToken&DurationSeconds=900 -> 200 \
            id=<AccessKeyId> secret=<SecretAccessKey> token=<SessionToken>";
        lines(&mut run, script).await;
        run.pass_ms(899_999);
        run.line("$id/$secret/$token PUT /docs -> 200").await;
        run.pass_ms(1);
        run.line("$id/$secret/$token GET /docs -> 400 ExpiredToken")
            .await;

        let texts: Vec<String> = std::iter::from_fn(|| written.try_recv().ok()).collect();
        let fields = |nth: usize, names: &[&str]| {
            let line: serde_json::Value = serde_json::from_str(&texts[nth]).unwrap();
            json!(names.iter().map(|name| &line[name]).collect::<Vec<_>>())
        };
        let ann = format!(
            "arn:aws:iam::{}:user/ann",
            iam::access::arn::account_number("alice")
        );
        assert_eq!(
            fields(1, &["operation", "resource"]),
            json!(["iam.CreateAccessKey", ann])
        );
        assert_eq!(
            fields(4, &["user", "principal", "access_key"]),
            json!(["alice", "user/ann", run.values["id"]])
        );
        assert!(
            !texts.concat().contains("the secret of")
                && !texts.concat().contains(&run.values["token"])
        );
    });
}

/// A client can hold its body back until after it has lost its permission.
#[test]
fn a_put_fails_if_its_user_has_lost_the_permission() {
    on_one_thread(async {
        let mut run = Run::dated(None).await;
        lines(&mut run, ADD_ANN).await;
        let policy = "UserPolicy&UserName=ann&PolicyArn=arn:aws:iam::aws:policy/AmazonS3FullAccess";
        lines(
            &mut run,
            &format!("alice PUT /docs -> 200\nalice POST / | Action=Attach{policy} -> 200"),
        )
        .await;

        let ((asked, is_asked), (send, sent)) = (
            tokio::sync::oneshot::channel(),
            tokio::sync::oneshot::channel::<Bytes>(),
        );
        let body = futures_util::stream::once(async {
            asked.send(()).unwrap();
            sent.await
        });
        let request = run
            .request("ann PUT /docs/a", "x")
            .map(|_| Body::from_stream(body));
        let response = tokio::spawn(run.router.clone().oneshot(request));
        is_asked.await.unwrap();
        run.line(&format!("alice POST / | Action=Detach{policy} -> 200"))
            .await;
        send.send("x".into()).unwrap();
        assert_eq!(response.await.unwrap().unwrap().status(), 503);
        run.line("alice GET /docs/a -> 404").await;
    });
}

#[test]
fn all_gateways_follow_and_temporary_credentials_write_nothing() {
    sim::cluster::on_one_thread(async {
        let cluster = sim::cluster::Cluster::start(sim::options::Options::new(7))
            .await
            .unwrap();
        let mut first = Run::over(cluster.clone()).await;
        let mut second = Run::over(cluster.clone()).await;
        lines(&mut first, ADD_ANN).await;
        let policy = "UserPolicy&UserName=ann&PolicyArn=arn:aws:iam::aws:policy/AmazonS3FullAccess";
        second
            .line(&format!("alice POST / | Action=Attach{policy} -> 200"))
            .await;
        let issue = "ann POST / | Action=AssumeRole -> 200 \
                     id=<AccessKeyId> secret=<SecretAccessKey> token=<SessionToken>";
        first.line(issue).await;

        let revision = async || {
            let tables = simtest::checks::tables(&cluster).await.unwrap();
            meta::query::cluster(&tables)
                .unwrap()
                .unwrap()
                .keys_revision
        };
        let before = revision().await;
        first.line(issue).await;
        assert_eq!(revision().await, before);
        second.values = first.values.clone();
        second.line("$id/$secret/$token PUT /docs -> 200").await;

        first
            .line(&format!("alice POST / | Action=Detach{policy} -> 200"))
            .await;
        second
            .line("$id/$secret/$token GET /docs -> 403 AccessDenied")
            .await;

        // An account without an enabled key is suspended, with its users.
        let admin = cluster.coordinator_at(0).unwrap();
        let taken = NewAccessKey {
            id: "ann".into(),
            secret: secret("x"),
            user: "bob".into(),
        };
        admin.put_access_key(&taken).await.unwrap_err();
        admin.enable_access_key("alice", false).await.unwrap();
        // waits: as above.
        tokio::time::sleep(Duration::from_secs(1)).await;
        second.line("ann GET /docs -> 403 InvalidAccessKeyId").await;
        for account in ["alice", &iam::access::arn::account_number("alice")] {
            let role = format!("RoleArn=arn:aws:iam::{account}:role/r&RoleSessionName=s");
            let line = format!("bob POST / | Action=AssumeRole&{role} -> 403 AccessDenied");
            second.line(&line).await;
        }
        second
            .line("$id/$secret/$token GET /docs -> 400 InvalidToken")
            .await;
    });
}

#[test]
fn an_account_cannot_fill_the_table() {
    on_one_thread(async {
        let mut run = Run::dated(None).await;
        let resource = format!("arn:aws:s3:::{}", "a".repeat(20_000));
        let policy =
            format!(r#"{{"Statement":{{"Effect":"Allow","Action":"*","Resource":"{resource}"}}}}"#);
        let create = |user: &str, nth: usize| {
            format!("{user} POST / | Action=CreatePolicy&PolicyName=p{nth}&PolicyDocument={policy}")
        };
        for nth in 0..51 {
            run.line(&format!("{} -> 200", create("alice", nth))).await;
        }
        run.line(&format!("{} -> 409 LimitExceeded", create("alice", 51)))
            .await;
        run.line(&format!("{} -> 200", create("bob", 51))).await;
        run.line(
            "alice POST / | Action=DeletePolicy&PolicyArn=arn:aws:iam::alice:policy/p0 -> 200",
        )
        .await;
        run.line(&format!("{} -> 200", create("alice", 51))).await;
    });
}

const ACTIONS: [&str; 4] = [
    "s3:GetObject",
    "s3:PutObject",
    "s3:ListBucket",
    "s3:PutBucketPolicy",
];

fn statement(
    effects: &'static [&'static str],
    has_principal: bool,
) -> impl Strategy<Value = serde_json::Value> {
    let pick = |all: &'static [&'static str]| prop::sample::select(all);
    let conditions = prop::sample::select(vec![
        json!({}),
        json!({}),
        json!({"StringEquals": {"aws:username": "ann"}}),
        json!({"StringNotLike": {"aws:referer": "${aws:username}*"}}),
        json!({"ForAllValues:StringEquals": {"aws:useragent": "x"}}),
        json!({"NumericLessThan": {"aws:EpochTime": "5"}}),
    ]);
    let principals = pick(&[
        "*",
        "alice",
        "bob",
        "arn:aws:iam::alice:user/ann",
        "arn:aws:iam::bob:role/ann",
    ]);
    let actions = (
        pick(&["Action", "Action", "NotAction"]),
        pick(&["s3:*", "s3:Get*", "s3:Put*", "s3:ListBucket"]),
    );
    let resources = (
        pick(&["Resource", "Resource", "NotResource"]),
        pick(&["*", "b", "b/*", "b/?", "b/${aws:username}"]),
    );
    let parts = (pick(effects), principals, actions, resources, conditions);
    parts.prop_map(move |(effect, who, action, resource, condition)| {
        let arn = format!("arn:aws:s3:::{}", resource.1);
        let mut statement = json!({
            "Effect": effect, action.0: action.1, resource.0: arn, "Condition": condition,
        });
        if has_principal {
            statement["Principal"] = json!({ "AWS": who });
        }
        statement
    })
}

/// The policy statements of the bucket, of the caller and of its session, and who the caller is.
#[derive(Clone, Debug)]
struct Case {
    statements: [Vec<serde_json::Value>; 3],
    account: &'static str,
    kind: Option<MemberKind>,
    acl: &'static str,
}

fn case() -> impl Strategy<Value = Case> {
    let some = |has_principal| {
        prop::collection::vec(
            statement(&["Allow", "Allow", "Allow", "Deny"], has_principal),
            0..4,
        )
    };
    let kinds = prop::sample::select(&[None, Some(MemberKind::User), Some(MemberKind::Role)]);
    let acls = prop::sample::select(&["private", "public-read", "authenticated-read"]);
    (
        [some(true), some(false), some(false)],
        prop::sample::select(&USERS),
        kinds,
        acls,
    )
        .prop_map(|(statements, account, kind, acl)| Case {
            statements,
            account,
            kind,
            acl,
        })
}

impl Case {
    /// Returns whether each action is allowed on each of a few resources.
    fn permissions(&self) -> Vec<bool> {
        let [of_bucket, own, of_session] = self.statements.clone().map(|statements| {
            (!statements.is_empty()).then(|| json!({ "Statement": statements }).to_string())
        });
        let identity = |text: String| Policy::of_kind(Kind::Identity, &text).unwrap();
        let bucket = Bucket {
            acl: Acl::canned(self.acl, "alice", "alice").unwrap(),
            policy: of_bucket.map(|text| Policy::for_bucket(text, None, &|_| true).unwrap()),
            ..Bucket::default()
        };
        let named = |text| {
            Arc::new(NamedPolicy {
                label: String::new(),
                policy: identity(text),
            })
        };
        let member = |kind| {
            Arc::new(Member {
                kind,
                name: "ann".into(),
                path: "/".into(),
                id: "1".into(),
            })
        };
        let caller = Caller::Within(Arc::new(Identity {
            account: self.account.into(),
            member: self.kind.map(member),
            names: Default::default(),
            policies: Vec::from_iter(own.filter(|_| self.kind.is_some()).map(named)),
            session: Some(Session {
                name: "s".into(),
                policy: of_session.map(identity),
                claims: BTreeMap::new(),
            }),
        }));

        let resources = ["arn:aws:s3:::b", "arn:aws:s3:::b/k", "arn:aws:s3:::b/ann"];
        let pairs = ACTIONS
            .iter()
            .flat_map(|action| resources.map(|resource| (*action, resource)));
        let is_authorized = |(action, resource)| {
            let grant = (action == "s3:GetObject").then_some((&bucket.acl, Permission::Read));
            let values = &|key: &str, _| (key == "aws:referer").then(|| vec!["ann".to_string()]);
            iam::access::authorize(
                bucket.scope(),
                &AccessRequest {
                    caller: &caller,
                    action,
                    resource,
                    grant,
                    case: iam::access::Case::Exact,
                    budget: &Default::default(),
                    values,
                },
            )
            .is_allowed()
        };
        pairs.map(is_authorized).collect()
    }

    fn has_no_more_permissions_than(&self, other: &Self) -> bool {
        self.permissions()
            .into_iter()
            .zip(other.permissions())
            .all(|(own, others)| !own || others)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn a_session_policy_adds_no_permission(limited in case()) {
        let mut unlimited = limited.clone();
        unlimited.statements[2].clear();
        prop_assert!(limited.has_no_more_permissions_than(&unlimited));
    }

    #[test]
    fn a_deny_adds_no_permission(
        before in case(),
        place in 0..3_usize,
        mut denial in statement(&["Deny"], true),
    ) {
        if place > 0 {
            denial.as_object_mut().unwrap().remove("Principal");
        }
        let mut after = before.clone();
        after.statements[place].insert(0, denial);
        prop_assert!(after.has_no_more_permissions_than(&before));
    }

    #[test]
    fn a_member_has_no_permission_that_the_bucket_refuses_to_its_account(mut member in case()) {
        member.statements[0].clear();
        let account = Case { kind: None, statements: Default::default(), ..member.clone() };
        prop_assert!(member.has_no_more_permissions_than(&account));
    }
}
