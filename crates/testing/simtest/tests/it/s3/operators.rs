//! Permissions for the admin API, keys that expire, and the messages of denials.

use admin_api::caller::{AdminPermission, WithAdminToken};
use iam::credentials::identify;
use iam::operators::permission_of;

use super::identities::{ADD_ANN, lines};
use super::*;

const OPERATOR: &str = "PolicyArn=arn:aws:iam::aws:policy/KvfsOperator";
const EVERYTHING: &str =
    r#"{"Statement":{"Effect":"Allow","Action":["*","kvfs:Operate"],"Resource":"*"}}"#;

async fn as_root(run: &mut Run, form: &str) {
    let mut request = run.request("alice POST /", format!("Action={form}"));
    request.extensions_mut().insert(WithAdminToken);
    let response = run.router.clone().oneshot(request).await.unwrap();
    run.check(form, response, "200").await;
}

fn permission(run: &Run, id: &str, token: Option<&str>) -> AdminPermission {
    let found = identify(&*run.store, id, token, run.clock.wall_ms()).unwrap();
    permission_of(&found.caller, &|_, _| None)
}

#[test]
fn only_root_appoints_and_changes_operators() {
    on_one_thread(async {
        let mut run = Run::simulated().await;
        lines(&mut run, ADD_ANN).await;
        let trust = r#"{"Statement":{"Effect":"Allow","Action":"sts:AssumeRole","Principal":"*"}}"#;
        for form in [
            &format!(
                "PutUserPolicy&UserName=ann&PolicyName=KvfsOperator&PolicyDocument={EVERYTHING}"
            ),
            &format!("CreatePolicy&PolicyName=KvfsOperator&PolicyDocument={EVERYTHING}"),
            "AttachUserPolicy&UserName=ann&PolicyArn=arn:aws:iam::alice:policy/KvfsOperator",
            "CreateGroup&GroupName=ops",
            &format!("AttachGroupPolicy&GroupName=ops&{OPERATOR}"),
            "CreateUser&UserName=op",
            "AddUserToGroup&GroupName=ops&UserName=op",
            "CreateAccessKey&UserName=op&KvfsAccessKeyId=opk&KvfsSecretAccessKey=the+secret+of+opk",
            &format!("CreateRole&RoleName=r&AssumeRolePolicyDocument={trust}"),
            &format!("AttachRolePolicy&RoleName=r&{OPERATOR}"),
        ] {
            as_root(&mut run, form).await;
        }
        assert_eq!(
            ["opk", "ann", "alice"].map(|user| permission(&run, user, None)),
            [
                AdminPermission::Operate,
                AdminPermission::None,
                AdminPermission::None
            ]
        );

        run.line(
            "ann POST / | Action=UpdateAccessKey&UserName=op\
             &AccessKeyId=opk&Status=Inactive -> 200",
        )
        .await;
        for form in [
            &format!("AttachUserPolicy&UserName=ann&{OPERATOR}"),
            "AddUserToGroup&GroupName=ops&UserName=ann",
            "RemoveUserFromGroup&GroupName=ops&UserName=op",
            "CreateAccessKey&UserName=op",
            "CreateAccessKey&UserName=op&KvfsAccessKeyId=opk&KvfsSecretAccessKey=another+secret",
            "UpdateAccessKey&UserName=op&AccessKeyId=opk&Status=Active",
            &format!("UpdateAssumeRolePolicy&RoleName=r&PolicyDocument={trust}"),
        ] {
            for user in ["ann", "alice"] {
                run.line(&format!("{user} POST / | Action={form} -> 403 root~key"))
                    .await;
            }
        }

        run.line(
            "ann POST / | Action=AssumeRole&RoleArn=arn:aws:iam::alice:role/r&RoleSessionName=s \
             -> 200 id=<AccessKeyId> token=<SessionToken>",
        )
        .await;
        assert_eq!(
            permission(&run, &run.values["id"], Some(&run.values["token"])),
            AdminPermission::None
        );
    });
}

#[test]
fn a_key_ends_with_its_temporary_credentials() {
    on_one_thread(async {
        let mut run = Run::dated(None).await;
        let end = domain::timestamp::rfc3339(run.clock.wall_ms() + 60_000);
        let script = format!(
            "{}
            alice POST / | Action=CreateAccessKey&UserName=ann&KvfsExpires=soon -> 400
            alice POST / | Action=PutUserPolicy&UserName=ann&PolicyName=p\
            &PolicyDocument={EVERYTHING} -> 200
            ann POST / | Action=CreateAccessKey -> 403 expires
            ann POST / | Action=GetSessionToken \
            -> 200 i=<AccessKeyId> s=<SecretAccessKey> t=<SessionToken>
            $i/$s/$t GET / -> 200",
            ADD_ANN.replace("+of+ann", &format!("+of+ann&KvfsExpires={end}"))
        );
        lines(&mut run, &script).await;
        run.pass_ms(60_000);
        lines(
            &mut run,
            "ann GET / -> 403 InvalidAccessKeyId expired\n$i/$s/$t GET / -> 400 InvalidToken",
        )
        .await;
    });
}

#[test]
fn a_denial_names_the_permission_only_within_the_account() {
    on_one_thread(async {
        let mut run = Run::simulated().await;
        lines(&mut run, ADD_ANN).await;
        // No message may tell a key that exists from one that does not.
        let script = "alice PUT /docs -> 200
            alice PUT /docs/a -> 200
            ann PUT /docs/a -> 403 user/ann~lacks PutObject~on docs/a.
            ann GET /docs/a -> 403 GetObject~on
            ann GET /docs/b -> 403 GetObject~on
            ann PUT /docs/c x-amz-copy-source:docs/a -> 403 GetObject~on
            ann PUT /docs/c x-amz-copy-source:docs/b -> 403 GetObject~on
            bob GET /docs/a -> 403 !lacks
            - GET /docs/a -> 403 !lacks";
        lines(&mut run, script).await;
    });
}

#[test]
fn a_denial_within_a_batch_is_audited_and_traced() {
    on_one_thread(async {
        let (sender, mut written) = tokio::sync::mpsc::channel(1);
        let audit = Audit {
            lines: sender,
            is_failing: Arc::default(),
            is_required: true,
        };
        let mut run = Run::dated(Some(audit)).await;
        run.line("alice PUT /docs -> 200").await;
        written.try_recv().unwrap();

        for (user, key, count, named) in [("bob", "a", 1, 1), ("-", "b", 30, 10)] {
            let keys = format!("<Object><Key>{key}</Key></Object>").repeat(count);
            let request = format!("{user} POST /docs?delete | <Delete>{keys}</Delete>");
            run.line(&format!("{request} -> 200 AccessDenied")).await;
            let line: serde_json::Value = written.try_recv().unwrap().parse().unwrap();
            let expected = vec![json!({ "key": key, "error": "AccessDenied" }); named];
            assert_eq!(line["keys"], json!(expected));

            let query = admin_api::trace::TraceQuery {
                status: Some(403),
                ..Default::default()
            };
            let mut trace = run.service.requests.trace(&query, 1, run.clock.wall_ms());
            let denial = trace.requests.pop().unwrap().denial.unwrap();
            assert_eq!(denial.resource, format!("arn:aws:s3:::docs/{key}"));
        }
    });
}
