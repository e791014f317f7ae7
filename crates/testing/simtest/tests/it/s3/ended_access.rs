//! Access that has ended stays ended, and no tenant's policies exhaust a gateway.

use futures_util::StreamExt;
use iam::operators::accounts;
use iam::{Identities, revoked};

use super::identities::{ADD_ANN, lines};
use super::*;

fn give(name: &str, statement: &serde_json::Value) -> String {
    let policy = json!({ "Statement": statement });
    format!(
        "alice POST / | Action=PutUserPolicy&UserName=ann&PolicyName={name}\
         &PolicyDocument={policy} -> 200"
    )
}

#[test]
fn a_stream_of_events_ends_with_its_permission() {
    on_one_thread(async {
        for reader in ["ann", "-"] {
            let mut run = Run::dated(None).await;
            lines(&mut run, ADD_ANN).await;
            lines(
                &mut run,
                "alice PUT /docs -> 200\nalice GET /docs?changes -> 200",
            )
            .await;
            let mut statement = json!({
                "Effect": "Allow", "Action": "s3:*", "Resource": "*",
                "Condition": {"DateLessThan": {"aws:CurrentTime": NOW + 60}},
            });
            if reader == "ann" {
                run.line(&give("p", &statement)).await;
            } else {
                statement["Principal"] = "*".into();
                let policy = json!({ "Statement": statement });
                run.line(&format!("alice PUT /docs?policy | {policy} -> 204"))
                    .await;
            }

            let request = run.request(&format!("{reader} GET /docs?events=s3:ObjectCreated:*"), "");
            let response = run.router.clone().oneshot(request).await.unwrap();
            assert_eq!(response.status(), 200);
            let mut stream = response.into_body().into_data_stream();
            assert!(stream.next().await.is_some());
            run.pass_ms(60_000);
            run.line("alice PUT /docs/late | x -> 200").await;
            assert!(stream.next().await.is_none(), "{reader}");
        }
    });
}

#[test]
fn a_stream_of_events_shows_no_more_than_a_list() {
    on_one_thread(async {
        let mut run = Run::dated(None).await;
        lines(&mut run, ADD_ANN).await;
        lines(
            &mut run,
            "alice PUT /docs -> 200\nalice GET /docs?changes -> 200",
        )
        .await;
        let limited = |effect: &str, action: &str, operator: &str| {
            json!({
                "Effect": effect, "Action": action, "Resource": "*",
                "Condition": {operator: {"s3:prefix": "ann-*"}},
            })
        };
        let all = json!({"Effect": "Allow", "Action": "s3:*", "Resource": "*"});
        for statements in [
            limited("Allow", "s3:List*", "StringLikeIfExists"),
            json!([all, limited("Deny", "s3:ListBucket", "StringNotLike")]),
        ] {
            run.line(&give("p", &statements)).await;
            for (prefix, status) in [("", 403), ("&prefix=bob-", 403), ("&prefix=ann-", 200)] {
                let head = format!("ann GET /docs?events=s3:ObjectCreated:*{prefix}");
                let request = run.request(&head, "");
                let response = run.router.clone().oneshot(request).await.unwrap();
                assert_eq!(response.status().as_u16(), status, "{statements} {prefix}");
                let mut stream = response.into_body().into_data_stream();
                assert!(stream.next().await.is_some());
            }
        }
    });
}

#[test]
fn the_users_of_an_account_do_not_return_with_its_name() {
    on_one_thread(async {
        let mut run = Run::dated(None).await;
        let admin = leader_of(run.cluster.as_ref().unwrap());
        let key = NewAccessKey {
            id: "alice".into(),
            secret: secret("alice"),
            user: "alice".into(),
        };
        lines(&mut run, ADD_ANN).await;
        let refusal = accounts::remove(&*run.store, "alice").await.unwrap_err();
        assert_eq!(refusal.code, Code::DeleteConflict);

        admin.remove_access_key("alice").await.unwrap();
        let refusal = admin.put_access_key(&key).await.unwrap_err().to_string();
        assert!(refusal.contains("still has users"), "{refusal}");
        admin.inherit_account(&key).await.unwrap();
        run.line("ann GET / -> 403 AccessDenied").await;

        // More rows than one change can remove.
        for nth in 0..130 {
            run.line(&format!(
                "alice POST / | Action=CreateUser&UserName=u{nth} -> 200"
            ))
            .await;
        }
        admin.remove_access_key("alice").await.unwrap();
        let removed = accounts::remove(&*run.store, "alice").await.unwrap();
        assert_eq!(removed.users.len(), 131);
        let left = accounts::list(&*run.store).await.unwrap();
        assert!(
            left.iter().all(|account| account.name != "alice"),
            "{left:?}"
        );

        run.wait(2).await;
        run.line("bob POST / | Action=ListUsers -> 200").await;
        let refusal = admin.put_access_key(&key).await.unwrap_err().to_string();
        assert!(refusal.contains("was removed"), "{refusal}");
        admin.inherit_account(&key).await.unwrap();
        run.line("ann GET / -> 403 InvalidAccessKeyId").await;
    });
}

#[test]
fn revoked_tokens_are_limited_for_each_owner_and_expire() {
    on_one_thread(async {
        let mut run = Run::dated(None).await;
        lines(&mut run, ADD_ANN).await;
        let store = run.store.clone();
        let ann = store.directory().user("alice", "ann").unwrap();
        let alice = iam::access::Caller::Account("alice".into());
        let until_s = store.now_ms() / 1000 + 1800;
        for nth in 0..=revoked::MAX_REVOKED {
            let added = revoked::add(&*store, &ann, &nth.to_string(), until_s).await;
            assert_eq!(added.is_ok(), nth < revoked::MAX_REVOKED);
        }
        for is_new in [true, false] {
            let added = revoked::add(&*store, &alice, "late", u64::MAX).await;
            assert_eq!(added.unwrap(), is_new);
        }

        run.pass_ms(3_600_000);
        for token in ["a", "b"] {
            assert!(revoked::add(&*store, &ann, token, u64::MAX).await.unwrap());
        }
        assert!(!revoked::contains(&store.directory(), "0"));
        assert!(revoked::contains(&store.directory(), "late"));
    });
}

#[test]
fn a_revoked_link_stays_ended_after_tombstones_are_removed() {
    on_one_thread(async {
        let mut run = Run::dated(None).await;
        lines(&mut run, ADD_ANN).await;
        lines(&mut run, "alice PUT /docs -> 200\nalice PUT /docs/a -> 200").await;
        let all = json!({"Effect": "Allow", "Action": "s3:*", "Resource": "*"});
        run.line(&give("all", &all)).await;

        for is_later in [false, true] {
            let mark = iam::credentials::revocation_mark(&run.store.directory(), "ann");
            let read = format!("ann GET /docs/a?kvfs-mark={}", mark.unwrap());
            run.line(&format!("{read} -> 200")).await;
            run.line("alice POST / | Action=RevokeUserSessions&UserName=ann -> 200")
                .await;
            if is_later {
                run.wait(2).await;
                run.line("alice POST / | Action=ListUsers -> 200").await;
            }
            run.line(&format!("{read} -> 400 InvalidToken")).await;
        }
    });
}

#[test]
fn tombstones_that_nothing_needs_are_removed() {
    on_one_thread(async {
        let mut run = Run::dated(None).await;
        lines(&mut run, ADD_ANN).await;
        run.line("alice POST / | Action=DeleteAccessKey&UserName=ann&AccessKeyId=ann -> 200")
            .await;
        for (days, is_kept) in [(1, true), (1, false)] {
            run.wait(days).await;
            run.line("alice POST / | Action=ListUsers -> 200").await;
            assert_eq!(run.store.directory().key_since("ann") > 0, is_kept);
        }
    });
}

#[test]
fn costly_policies_are_refused_and_ordinary_ones_are_not() {
    on_one_thread(async {
        let many = |pattern: &dyn Fn(usize) -> String| Vec::from_iter((0..400).map(pattern));
        let pairs = "a?".repeat(250);
        #[rustfmt::skip]
        let table = [
            // resources of each of ten policies, keys, whether the request is too costly
            (vec![format!("docs/*{pairs}b*")],          100,  true),
            (many(&|nth| format!("docs/*b{nth}*")),     100,  true),
            (many(&|nth| format!("docs/*b{nth}*")),     1,    false),
            (vec![format!("docs/*{pairs}b")],           20,   false),
            (many(&|nth| format!("other-{nth}/*"))[..50].to_vec(), 1000, false),
        ];
        for (resources, count, is_costly) in table {
            let mut run = Run::dated(None).await;
            lines(&mut run, ADD_ANN).await;
            run.line("alice PUT /docs -> 200").await;
            let arns: Vec<_> = resources
                .iter()
                .map(|resource| format!("arn:aws:s3:::{resource}"))
                .collect();
            let denial = json!({"Effect": "Deny", "Action": "s3:Delete*", "Resource": arns});
            for nth in 0..10 {
                run.line(&give(&format!("p{nth}"), &denial)).await;
            }
            let all = json!({"Effect": "Allow", "Action": "s3:*", "Resource": "*"});
            run.line(&give("all", &all)).await;

            let stem = "a".repeat(if count > 100 { 10 } else { 1000 });
            let keys = (0..count).map(|nth| format!("<Object><Key>{stem}{nth}</Key></Object>"));
            let document = format!(
                "<Delete><Quiet>true</Quiet>{}</Delete>",
                keys.collect::<String>()
            );
            let request = run.request("ann POST /docs?delete", document);
            let response = run.router.clone().oneshot(request).await.unwrap();
            let expected = if is_costly {
                "200 too~long~to~check"
            } else {
                "200 !<Error>"
            };
            run.check(&resources[0], response, expected).await;
        }
    });
}

#[test]
fn the_listeners_of_one_account_leave_room_for_others() {
    on_one_thread(async {
        let mut run = Run::simulated().await;
        let mut open = Vec::new();
        for (account, share) in [("alice", 256), ("bob", 128)] {
            run.line(&format!("{account} PUT /{account} -> 200")).await;
            let head = format!("{account} GET /{account}?events=s3:ObjectCreated:*");
            for nth in 0..=share {
                let request = run.request(&head, "");
                let response = run.router.clone().oneshot(request).await.unwrap();
                assert_eq!(
                    response.status().is_success(),
                    nth < share,
                    "{account} {nth}"
                );
                open.push(response);
            }
        }
    });
}
