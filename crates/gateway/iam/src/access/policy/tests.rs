//! Tests of policies: their language, and their decisions.

use serde_json::json;

use super::*;
use crate::access::Caller;
use crate::access::Case;
use crate::access::arn::account_number;

/// A decision without its statement.
#[derive(Debug, PartialEq)]
enum Decision {
    Deny,
    Allow,
    ImplicitDeny,
}

fn decide(policy: &Policy, access: &AccessRequest<'_, '_>) -> Decision {
    match policy.evaluate(access, "owner") {
        super::Decision::Deny(_) => Decision::Deny,
        super::Decision::Allow(..) => Decision::Allow,
        super::Decision::ImplicitDeny => Decision::ImplicitDeny,
    }
}

/// Returns the verdict about `GetObject` of `arn:aws:s3:::b/public/k` by `caller`.
fn evaluate(statement: &str, caller: &str) -> Result<Decision> {
    let policy = Policy::parse(format!(
        "{{\"Version\":\"2012-10-17\",\"Statement\":{statement}}}"
    ))?;
    let caller = match caller {
        "" => Caller::Anonymous,
        name => Caller::Account(name.into()),
    };
    let values = |key: &str, _| match key {
        "aws:sourceip" => Some(vec!["10.1.2.3".to_string()]),
        "s3:prefix" => Some(vec!["public/x".to_string()]),
        "s3:existingobjecttag/Level" => Some(vec!["Low".to_string()]),
        "s3:requestobjecttagkeys" => Some(vec!["a".to_string(), "b".to_string()]),
        "s3:max-keys" => Some(vec!["10".to_string()]),
        _ => crate::access::time_value(key, 86_400_000),
    };
    Ok(decide(
        &policy,
        &AccessRequest {
            caller: &caller,
            action: "s3:GetObject",
            resource: "arn:aws:s3:::b/public/k",
            grant: None,
            case: Case::Exact,
            budget: &Default::default(),
            values: &values,
        },
    ))
}

#[test]
fn statements_are_judged() {
    let statement = |effect: &str, who: &str, action: &str, resource: &str, condition: &str| {
        format!(
            r#"{{"Effect":"{effect}","Principal":{who},"Action":"{action}",
            "Resource":"arn:aws:s3:::{resource}","Condition":{{{condition}}}}}"#
        )
    };
    let all = r#"{"AWS":"*"}"#;
    let alice = r#"{"AWS":["arn:aws:iam:::user/alice"]}"#;
    use self::Decision::*;
    #[rustfmt::skip]
    let table = [
        (statement("Allow", all, "s3:GetObject", "b/*", ""), "", Allow),
        (statement("Allow", r#""*""#, "s3:Get*", "b/public/*", ""), "", Allow),
        (statement("Allow", all, "S3:getobject", "b/*k", ""), "", Allow),
        (statement("Allow", all, "s3:PutObject", "b/*", ""), "", ImplicitDeny),
        (statement("Allow", all, "s3:GetObject", "b", ""), "", ImplicitDeny),
        (statement("Allow", alice, "s3:*", "b/*", ""), "alice", Allow),
        (statement("Allow", &alice.replace(":user/alice", "alice:root"), "s3:*", "b/*", ""), "alice", Allow),
        (statement("Allow", alice, "s3:*", "b/*", ""), "bob", ImplicitDeny),
        (statement("Allow", alice, "s3:*", "b/*", ""), "", ImplicitDeny),
        (statement("Deny", all, "*", "*", ""), "alice", Deny),
        (format!("[{},{}]", statement("Allow", all, "*", "*", ""), statement("Deny", alice, "*", "*", "")), "alice", Deny),
        (statement("Allow", all, "*", "*", r#""IpAddress":{"aws:SourceIp":"10.0.0.0/8"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""IpAddress":{"aws:SourceIp":["11.0.0.0/8","::/0"]}"#), "", ImplicitDeny),
        (statement("Allow", all, "*", "*", r#""NotIpAddress":{"aws:SourceIp":"10.1.2.3"}"#), "", ImplicitDeny),
        (statement("Allow", all, "*", "*", r#""StringLike":{"s3:prefix":"public/*"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""StringEquals":{"s3:delimiter":"/"}"#), "", ImplicitDeny),
        (statement("Allow", all, "*", "*", r#""StringEqualsIfExists":{"s3:delimiter":"/"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""StringNotEquals":{"s3:delimiter":"/"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""Null":{"s3:delimiter":"true"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""Null":{"s3:prefix":true}"#), "", ImplicitDeny),
        (statement("Allow", all, "*", "*", r#""StringEquals":{"s3:ExistingObjectTag/Level":"Low"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""StringEquals":{"s3:ExistingObjectTag/level":"Low"}"#), "", ImplicitDeny),
        (statement("Allow", all, "*", "*", r#""NumericLessThan":{"s3:max-keys":9.5}"#), "", ImplicitDeny),
        (statement("Allow", all, "*", "*", r#""NumericLessThanEquals":{"s3:max-keys":"10"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""NumericGreaterThan":{"s3:max-keys":"9"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""NumericNotEquals":{"s3:max-keys":["9","10"]}"#), "", ImplicitDeny),
        (statement("Allow", all, "*", "*", r#""DateLessThan":{"aws:CurrentTime":"1970-01-02T00:00:01Z"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""DateGreaterThan":{"aws:CurrentTime":"1970-01-02"}"#), "", ImplicitDeny),
        (statement("Allow", all, "*", "*", r#""DateEquals":{"aws:EpochTime":"1970-01-02T01:00:00+01:00"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""ForAllValues:StringEquals":{"s3:RequestObjectTagKeys":"a"}"#), "", ImplicitDeny),
        (statement("Allow", all, "*", "*", r#""ForAllValues:StringEquals":{"s3:RequestObjectTagKeys":["a","b","c"]}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""ForAllValues:StringEquals":{"aws:Referer":"a"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""ForAnyValue:StringNotEquals":{"s3:RequestObjectTagKeys":"a"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""ForAnyValue:StringNotEquals":{"aws:Referer":"a"}"#), "", ImplicitDeny),
        (statement("Allow", all, "*", "*", r#""StringLike":{"s3:prefix":"${aws:username}/?"}"#), "public", Allow),
        (statement("Allow", all, "*", "*", r#""StringEquals":{"s3:prefix":"${aws:username}/?"}"#), "public", ImplicitDeny),
        (statement("Allow", all, "*", "*", r#""StringNotLike":{"s3:prefix":"${aws:username}/*"}"#), "", ImplicitDeny),
        (statement("Allow", all, "*", "*", r#""ArnLike":{"aws:PrincipalArn":"arn:aws:iam::alice:*"}"#), "alice", Allow),
        (statement("Allow", all, "s3:Put*", "b/*", "").replace("Action", "NotAction"), "", Allow),
        (statement("Allow", all, "s3:Get*", "b/*", "").replace("Action", "NotAction"), "", ImplicitDeny),
        (statement("Deny", all, "*", "b/open/*", "").replace("Resource", "NotResource"), "", Deny),
        (statement("Deny", all, "*", "b/${aws:username}/*", "").replace("Resource", "NotResource"), "public", ImplicitDeny),
        (statement("Deny", all, "*", "b/${aws:username}/*", "").replace("Resource", "NotResource"), "", Deny),
        (statement("Allow", all, "*", "b/${aws:username}/*", "").replace("Resource", "NotResource"), "", ImplicitDeny),
    ];
    for (statement, caller, expected) in table {
        assert_eq!(
            evaluate(&statement, caller),
            Ok(expected),
            "{statement} for {caller:?}"
        );
    }
}

#[test]
fn unsupported_policies_are_refused() {
    let good = r#"{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",
        "Resource":"arn:aws:s3:::b/*"}"#;
    assert_eq!(evaluate(good, ""), Ok(Decision::Allow));
    for (old, new) in [
        ("Allow", "Maybe"),
        ("Effect", "effect"),
        ("\"Principal\"", "\"NotPrincipal\""),
        ("\"*\"", "{\"Service\":\"x\"}"),
        ("\"*\"", "{\"AWS\":\"arn:aws:iam:::user/*\"}"),
        ("\"*\"", "{\"AWS\":\"arn:aws:iam::1:role/x\"}"),
        ("s3:GetObject", "ec2:Run"),
        ("s3:GetObject", "s3:GetObjects"),
        ("arn:aws:s3:::b/*", "b/*"),
        ("arn:aws:s3:::b/*", "arn:aws:s3:::b/${ldap:username}/*"),
        ("arn:aws:s3:::b/*", "arn:aws:s3:::b/${aws:username"),
        (
            "\"Effect\"",
            "\"Condition\":{\"DateLess\":{\"aws:SourceIp\":\"1\"}},\"Effect\"",
        ),
        ("\"s3:GetObject\"", "[]"),
        ("\"*\"", "{\"AWS\":[]}"),
        (
            "\"Effect\"",
            "\"Condition\":{\"IpAddress\":{\"aws:SourceIp\":\"10.0.0.0/33\"}},\"Effect\"",
        ),
    ] {
        let refused = evaluate(&good.replace(old, new), "").map_err(|error| error.code);
        assert_eq!(refused, Err(Code::MalformedPolicy), "{new}");
    }
    for condition in [
        r#""StringLike":{"aws:Moon":"1"}"#,
        r#""StringLike":{"aws:username":[]}"#,
        r#""StringLike":{"aws:username":"a"},"StringLike":{"aws:referer":"b"}"#,
        r#""StringLike":{"aws:username":"a","aws:username":"b"}"#,
        r#""StringEquals":{"s3:prefix":"a"}"#,
        r#""Null":{"aws:username":"yes"}"#,
        r#""NumericEquals":{"aws:EpochTime":"NaN"}"#,
        r#""DateLessThan":{"aws:CurrentTime":"tomorrow"}"#,
        r#""ForAnyValue:Null":{"aws:username":"true"}"#,
        r#""StringEquals":{"jwt:sub":"a"}"#,
    ] {
        let statement = good.replace('{', &format!("{{\"Condition\":{{{condition}}},"));
        let refused = evaluate(&statement, "").map_err(|error| error.code);
        assert_eq!(refused, Err(Code::MalformedPolicy), "{condition}");
    }
    let policy = Policy::parse(format!("{{\"Statement\":[{good}]}}")).unwrap();
    assert!(policy.check_resources("b").is_ok());
    let other = good.replace("b/*", "other/k");
    let policy = Policy::parse(format!("{{\"Statement\":[{other}]}}")).unwrap();
    assert!(policy.check_resources("b").is_err());
}

#[test]
fn each_kind_of_policy_has_its_own_actions_and_resources() {
    #[rustfmt::skip]
    let table = [
        // kind          action                 resource                  valid
        (Kind::Bucket,   "s3:GetObject",        "arn:aws:s3:::b/*",       true),
        (Kind::Bucket,   "s3:ListAllMyBuckets", "*",                      false),
        (Kind::Bucket,   "s3:GetObject",        "arn:aws:*",              false),
        (Kind::Identity, "s3:GetObject",        "arn:aws:*",              true),
        (Kind::Identity, "sqs:SendMessage",     "arn:aws:sqs:::queue",    true),
        (Kind::Identity, "kms:Status",          "arn:minio:kms:::key",    true),
        (Kind::Identity, "iam:GetUser",         "arn:aws:iam::*:user/*",  true),
        (Kind::Identity, "iam:GetUser",         "arn:aws:iam:*:user/*",   false),
        (Kind::Identity, "s3:GetObject",        "arn:aws:s3::b/k",        false),
        (Kind::Identity, "s3:GetObject",        "arn:aws::::b/k",         false),
        (Kind::Identity, "s3:",                 "*",                      false),
        (Kind::Identity, "s3:Get Object",       "*",                      false),
    ];
    for (kind, action, resource, is_valid) in table {
        let mut statement = json!({"Effect": "Deny", "Action": action, "Resource": resource});
        if kind == Kind::Bucket {
            statement["Principal"] = "*".into();
        }
        let text = json!({"Statement": statement}).to_string();
        assert_eq!(Policy::of_kind(kind, &text).is_ok(), is_valid, "{text}");
    }
}

#[test]
fn denial_needs_its_condition_key_in_each_named_action() {
    #[rustfmt::skip]
    let table = [
        // effect  action besides a put     operator           key                    valid
        ("Deny",   "s3:GetObject",          "StringEquals",    "s3:if-match",         false),
        ("Allow",  "s3:GetObject",          "StringEquals",    "s3:if-match",         true),
        ("Deny",   "s3:Get*",               "StringEquals",    "s3:if-match",         true),
        ("Deny",   "s3:GetObject",          "StringNotEquals", "s3:if-match",         true),
        ("Deny",   "s3:DeleteObject",       "StringEquals",    "s3:if-match",         true),
        ("Deny",   "s3:PutObjectRetention", "StringEquals",    "s3:object-lock-mode", true),
        ("Deny",   "s3:DeleteObject",       "StringEquals",    "s3:object-lock-mode", false),
    ];
    for (effect, action, operator, key, is_valid) in table {
        let text = json!({"Statement": {
            "Effect": effect, "Action": ["s3:PutObject", action], "Resource": "*",
            "Condition": {operator: {key: "x"}},
        }});
        let parsed = Policy::of_kind(Kind::Identity, &text.to_string());
        assert_eq!(parsed.is_ok(), is_valid, "{text}");
    }
}

#[test]
fn puts_and_deletes_do_not_see_existing_tags() {
    let actions = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"];
    let found = actions.map(|action| has_value(action, "s3:existingobjecttag/a"));
    assert_eq!(found, [true, false, false]);
}

#[test]
fn policies_have_limits_and_only_the_current_version_has_variables() {
    #[rustfmt::skip]
    let table = [
        // version     key                            valid for a bucket, and for an identity
        ("2012-10-17", "${aws:username}",             [true, true]),
        ("2008-10-17", "${aws:username}",             [false, false]),
        ("2008-10-17", "k",                           [true, true]),
        ("1",          "k",                           [true, false]),
        ("2012-10-17", &"?".repeat(MAX_SPECIAL),      [true, true]),
        ("2012-10-17", &"?".repeat(MAX_SPECIAL + 1),  [false, false]),
        ("2012-10-17", &"k".repeat(MAX_BYTES),        [false, false]),
    ];
    for (version, key, expected) in table {
        let mut text = json!({"Version": version, "Statement": {
            "Effect": "Deny", "Action": "*", "Resource": format!("arn:aws:s3:::b/{key}"),
        }});
        let for_identity = Policy::of_kind(Kind::Identity, &text.to_string()).is_ok();
        text["Statement"]["Principal"] = "*".into();
        let for_bucket = Policy::parse(text.to_string()).is_ok();
        assert_eq!([for_bucket, for_identity], expected, "{version} {key:.20}");
    }
}

#[test]
fn operators_compare_the_values_of_the_request() {
    #[rustfmt::skip]
    let table = [
        ("StringEqualsIgnoreCase",    "s3:prefix",            "PUBLIC/X",               true),
        ("StringNotEqualsIgnoreCase", "s3:prefix",            "PUBLIC/X",               false),
        ("StringNotEqualsIgnoreCase", "s3:prefix",            "other",                  true),
        ("StringLike",                "s3:prefix",            "key/*",                  false),
        ("StringEquals",              "aws:PrincipalAccount", "alice",                  true),
        ("StringEquals",              "aws:PrincipalAccount", &account_number("alice"), true),
        ("StringEquals",              "aws:PrincipalAccount", &account_number("bob"),   false),
        ("StringLike",                "aws:PrincipalAccount", "?*",                     true),
        ("StringEquals",              "aws:PrincipalType",    "Account",                true),
        ("Bool",                      "aws:ViaAWSService",    "false",                  true),
    ];
    for (operator, key, value, holds) in table {
        let statement = json!({
            "Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*",
            "Condition": {operator: {key: value}},
        });
        let found = evaluate(&statement.to_string(), "alice").unwrap();
        assert_eq!(found == Decision::Allow, holds, "{statement}");
    }
}

#[test]
fn managed_statements_are_recognized_by_their_sid() {
    for (sid, expected) in [
        ("kvfs-public", (true, true)),
        ("kvfs-ann", (true, false)),
        ("Mine", (false, false)),
    ] {
        let statement = json!({
            "Sid": sid, "Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*",
        });
        let policy = Policy::parse(json!({"Statement": statement}).to_string()).unwrap();
        let found = (policy.is_managed(), is_managed_public(&statement, "b"));
        assert_eq!(found, expected, "{sid}");
    }
}

#[test]
fn conditions_can_limit_who_is_meant() {
    for (condition, expected) in [
        ("", true),
        (r#""IpAddress":{"aws:SourceIp":"10.0.0.0/8"}"#, false),
        (
            r#""IpAddress":{"aws:SourceIp":["10.0.0.0/8","0.0.0.0/0"]}"#,
            true,
        ),
        (r#""NotIpAddress":{"aws:SourceIp":"10.0.0.0/8"}"#, true),
        (r#""StringLike":{"aws:username":"*"}"#, true),
        (r#""StringEquals":{"aws:username":"alice"}"#, false),
        (r#""StringEquals":{"s3:prefix":"alice"}"#, true),
    ] {
        let text = format!(
            r#"{{"Statement":{{"Effect":"Allow","Principal":"*","Action":"*","Resource":"*",
            "Condition":{{{condition}}}}}}}"#
        );
        let policy = Policy::parse(text).unwrap();
        assert_eq!(policy.is_public(), expected, "{condition}");
    }
}

#[test]
fn an_unknown_address_opens_nothing() {
    for (effect, expected) in [("Allow", Decision::ImplicitDeny), ("Deny", Decision::Deny)] {
        for operator in ["IpAddress", "NotIpAddress", "IpAddressIfExists", "Null"] {
            let value = if operator == "Null" {
                "true"
            } else {
                "10.0.0.0/8"
            };
            let text = format!(
                r#"{{"Statement":{{"Effect":"{effect}","Principal":"*","Action":"*",
                "Resource":"*","Condition":{{"{operator}":{{"aws:SourceIp":"{value}"}}}}}}}}"#
            );
            let verdict = decide(
                &Policy::parse(text).unwrap(),
                &AccessRequest {
                    caller: &Caller::Anonymous,
                    action: "s3:GetObject",
                    resource: "arn:aws:s3:::b/k",
                    grant: None,
                    case: Case::Exact,
                    budget: &Default::default(),
                    values: &|_, _| None,
                },
            );
            assert_eq!(verdict, expected, "{effect} {operator}");
        }
    }
}

#[test]
fn policy_denies_once_its_values_exceed_the_budget() {
    let text = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"*","Resource":"*",
        "Condition":{"Null":{"aws:Referer":"false"}}}}"#;
    let policy = Policy::parse(text.into()).unwrap();
    for (bytes, expected) in [(1000, Decision::Allow), (32 << 20, Decision::Deny)] {
        let access = AccessRequest {
            caller: &Caller::Anonymous,
            action: "s3:GetObject",
            resource: "arn:aws:s3:::b/k",
            grant: None,
            case: Case::Exact,
            budget: &Default::default(),
            values: &|_, _| Some(vec!["x".repeat(bytes)]),
        };
        assert_eq!(decide(&policy, &access), expected);
    }
}

#[test]
fn errors_name_the_element() {
    let good = r#"{"Effect":"Deny","Principal":"*","Action":"*","Resource":"*"}"#;
    for (old, new, expected) in [
        (
            "\"Action\"",
            "\"NotAction\":\"*\",\"Action\"",
            "both Action and NotAction",
        ),
        ("\"Principal\":\"*\",", "", "no Principal"),
        ("Principal", "NotPrincipal", "NotPrincipal is not supported"),
        ("Deny", "Maybe", "must be Allow or Deny"),
        ("Resource", "Resources", "unknown field Resources"),
    ] {
        let wrong = good.replace(old, new);
        for statements in [format!("[{good},{wrong}]"), wrong] {
            let message = evaluate(&statements, "").unwrap_err().message;
            assert!(message.contains(expected), "{message}");
        }
    }
}

/// Policies of the shapes that MinIO has built in, or shows in its manual.
#[test]
fn policies_for_minio_keep_their_meaning() {
    let allow = |actions: &[&str], resource: &str| {
        let resource = [format!("arn:aws:s3:::{resource}")];
        json!({"Sid": "", "Effect": "Allow", "Action": actions, "Resource": resource})
    };
    let without_resource = |action: &str| json!({"Effect": "Allow", "Action": [action]});
    let mut lists_home = allow(&["s3:ListBucket"], "b");
    lists_home["Condition"] = json!({"StringLike": {"s3:prefix": ["${aws:username}/*"]}});
    #[rustfmt::skip]
    let table = [
        // statements, then whether ann may get, put and list below her name
        (vec![without_resource("admin:*"), without_resource("kms:*"), allow(&["s3:*"], "*")], [true, true, true]),
        (vec![allow(&["s3:GetBucketLocation", "s3:GetObject"], "*")], [true, false, false]),
        (vec![allow(&["s3:PutObject", "s3:ListenBucketNotification"], "*")], [false, true, false]),
        (vec![allow(&["admin:ServerInfo", "admin:Prometheus"], "*")], [false, false, false]),
        (vec![lists_home, allow(&["s3:GetObject", "s3:PutObject"], "b/${aws:username}/*")], [true, true, true]),
        (vec![allow(&["s3:*"], "b/${jwt:preferred_username}/*")], [false, false, false]),
    ];
    for (statements, expected) in table {
        let text = json!({"ID": "", "Version": "2012-10-17", "Statement": statements}).to_string();
        let policy = Policy::of_kind(Kind::Identity, &text).unwrap();
        let requests = [
            ("s3:GetObject", "b/ann/k"),
            ("s3:PutObject", "b/ann/k"),
            ("s3:ListBucket", "b"),
        ];
        let found = requests.map(|(action, resource)| {
            let access = AccessRequest {
                caller: &Caller::Account("ann".into()),
                action,
                resource: &format!("arn:aws:s3:::{resource}"),
                grant: None,
                case: Case::Exact,
                budget: &Default::default(),
                values: &|key, _| (key == "s3:prefix").then(|| vec!["ann/".into()]),
            };
            decide(&policy, &access) == Decision::Allow
        });
        assert_eq!(found, expected, "{text}");
    }
}

#[test]
fn a_stored_principal_keeps_its_meaning() {
    let text = r#"{"Statement":{"Effect":"Allow","Action":"*","Resource":"*",
        "Principal":{"AWS":"arn:aws:iam::admin:user/alice"}}}"#;
    let without_members = Policy::from(text.to_string());
    assert!(without_members.names("alice") && !without_members.names("admin"));
    assert_eq!(String::from(without_members), text);

    let stored = String::from(Policy::for_bucket(text.into(), None, &|_| true).unwrap());
    let new = Policy::from(stored);
    assert!(new.names("admin") && !new.names("alice"));
    assert_eq!(new.text(), text);
}

#[test]
fn patterns_for_kms_keys_keep_their_limits() {
    #[rustfmt::skip]
    let table = [
        ("arn:aws:kms:eu-west-1:999999999999:key/two", true),
        ("arn:aws:kms:*:*:alias/two",                  true),
        ("arn:aws:kms:*:*:key/${aws:username}",        true),
        ("*/two",                                      true),
        ("*/one",                                      false),
        ("t*",                                         true),
        ("alias/t*",                                   true),
        ("alias/o*",                                   false),
        ("alias/*",                                    false),
        ("arn:aws:kms:t*",                             true),
        ("arn:aws:kms:us-east-1:111122223333:key/*",   true),
        ("arn:aws:kms:*:111122223333:*",               true),
        ("arn:aws:kms:*:999999999999:*",               false),
        ("arn:aws:kms:eu-west-1:*:key/*",              false),
    ];
    let values = |key: &str, _| {
        let value = match key {
            KMS_KEY => "two",
            "aws:requestedregion" => "us-east-1",
            _ => "111122223333",
        };
        Some(vec![value.to_string()])
    };
    for (pattern, matches) in table {
        let statement = json!({"Statement": {
            "Effect": "Deny", "Action": "s3:PutObject", "Resource": "*",
            "Condition": {"StringLike": {KMS_KEY: pattern}},
        }});
        let policy = Policy::of_kind(Kind::Identity, &statement.to_string()).unwrap();
        let access = AccessRequest {
            caller: &Caller::Account("two".into()),
            action: "s3:PutObject",
            resource: "arn:aws:s3:::b/k",
            grant: None,
            case: Case::Exact,
            values: &values,
            budget: &Default::default(),
        };
        assert_eq!(
            decide(&policy, &access) == Decision::Deny,
            matches,
            "{pattern}"
        );
    }
}
