//! The claims of an OIDC token in the policies of its session.

use super::*;

/// Sets a policy of the role `r` to one statement about all actions.
async fn put_policy(run: &mut Run, effect: &str, resource: &str, condition: Value) {
    let policy = json!({"Statement": {
        "Effect": effect, "Action": "s3:*", "Resource": format!("arn:aws:s3:::docs/{resource}"),
        "Condition": condition,
    }});
    let form = format!("PutRolePolicy&RoleName=r&PolicyName={effect}&PolicyDocument={policy}");
    run.line(&format!("alice POST / | Action={form} -> 200"))
        .await;
}

async fn put_object(run: &mut Run, key: &str, expected: &str) {
    let line = format!("$id/$secret/$token PUT /docs/{key} | x -> {expected}");
    run.line(&line).await;
}

#[test]
fn policies_can_use_each_claim_in_minios_manual() {
    on_one_thread(async {
        let (mut run, _) = store().await;
        let documented = "sub iss aud jti upn name groups given_name family_name middle_name \
            nickname preferred_username profile picture website email gender birthdate \
            phone_number address scope client_id";
        for name in documented.split(' ') {
            let value = match name {
                "iss" => URL,
                "aud" => "kvfs",
                _ => "staff",
            };
            for (expected, status) in [(value, "200"), ("other", "403")] {
                let condition = json!({"StringEquals": {format!("jwt:{name}"): expected}});
                put_policy(&mut run, "Allow", "shared/*", condition).await;
                run.line(&assume(&signed(0, 0, json!({name: value})), ISSUED))
                    .await;
                put_object(&mut run, "shared/a", status).await;
            }
        }
    });
}

#[test]
fn a_condition_sees_all_groups_and_a_variable_the_first() {
    on_one_thread(async {
        let (mut run, _) = store().await;
        put_policy(&mut run, "Allow", "${jwt:groups}/*", json!({})).await;
        let condition = json!({"ForAnyValue:StringEquals": {"JWT:Groups": "interns"}});
        put_policy(&mut run, "Deny", "*", condition).await;
        for (groups, status) in [
            (["a", "staff", "b"], "200"),
            (["a", "staff", "interns"], "403"),
        ] {
            run.line(&assume(&signed(0, 0, json!({"groups": groups})), ISSUED))
                .await;
            put_object(&mut run, "a/x", status).await;
            put_object(&mut run, "staff/x", "403").await;
        }
    });
}

#[test]
fn a_variable_in_a_deny_stands_for_each_group() {
    on_one_thread(async {
        let (mut run, _) = store().await;
        put_policy(&mut run, "Allow", "*", json!({})).await;
        let groups = json!({"groups": ["a", "staff", "ann"]});

        put_policy(&mut run, "Deny", "${jwt:groups}/*", json!({})).await;
        run.line(&assume(&signed(0, 0, groups), ISSUED)).await;
        for (key, status) in [("a/x", "403"), ("staff/x", "403"), ("b/x", "200")] {
            put_object(&mut run, key, status).await;
        }

        let condition = json!({"StringEquals": {"jwt:sub": "${jwt:groups}"}});
        put_policy(&mut run, "Deny", "*", condition).await;
        for (subject, status) in [("staff", "403"), ("bob", "200")] {
            let claims = json!({"sub": subject, "groups": ["a", "staff"]});
            run.line(&assume(&signed(0, 0, claims), ISSUED)).await;
            put_object(&mut run, "b/x", status).await;
        }
    });
}

#[test]
fn a_session_ends_when_a_policy_needs_a_claim_that_it_has_not_kept() {
    on_one_thread(async {
        let (mut run, _) = store().await;
        let token = signed(0, 0, json!({}));
        run.line(&assume(&token, ISSUED)).await;
        put_object(&mut run, "ann/a", "200").await;
        // The session token carries no further claims while no policy needs them.
        let content = run.values["token"].split('.').next().unwrap();
        let content = String::from_utf8(URL_SAFE_NO_PAD.decode(content).unwrap()).unwrap();
        assert!(!content.contains("\"j\""), "{content}");

        let condition = json!({"Null": {"jwt:upn": "false"}});
        put_policy(&mut run, "Deny", "*", condition).await;
        put_object(&mut run, "ann/a", "400 InvalidToken").await;
        run.line(&assume(&token, ISSUED)).await;
        put_object(&mut run, "ann/a", "200").await;
    });
}

#[test]
fn too_many_groups_are_refused_only_if_a_policy_uses_them() {
    on_one_thread(async {
        let (mut run, _) = store().await;
        let mut groups = vec!["g".repeat(100); 42];
        groups.push("staff".into());
        let token = signed(0, 0, json!({"groups": groups}));
        run.line(&assume(&token, ISSUED)).await;
        put_policy(&mut run, "Allow", "${jwt:groups}/*", json!({})).await;
        run.line(&assume(&token, "400 fewer~values")).await;
    });
}
