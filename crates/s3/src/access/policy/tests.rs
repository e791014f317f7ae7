//! Tests of policies: their language, and their decisions.

use super::*;

/// Returns the verdict about `GetObject` of `arn:aws:s3:::b/public/k` by `caller`.
fn judge(statement: &str, caller: &str) -> Result<Decision> {
    let policy = Policy::parse(format!(
        "{{\"Version\":\"2012-10-17\",\"Statement\":{statement}}}"
    ))?;
    let caller = match caller {
        "" => Caller::Anonymous,
        name => Caller::User(name.into()),
    };
    let values = |key: &str, _| match key {
        "aws:sourceip" => Some(vec!["10.1.2.3".to_string()]),
        "s3:prefix" => Some(vec!["public/x".to_string()]),
        "s3:existingobjecttag/Level" => Some(vec!["Low".to_string()]),
        _ => None,
    };
    Ok(policy.judge(&AccessRequest {
        caller: &caller,
        action: "s3:GetObject",
        resource: "arn:aws:s3:::b/public/k",
        grant: None,
        values: &values,
    }))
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
    use Decision::*;
    #[rustfmt::skip]
    let table = [
        (statement("Allow", all, "s3:GetObject", "b/*", ""), "", Allow),
        (statement("Allow", r#""*""#, "s3:Get*", "b/public/*", ""), "", Allow),
        (statement("Allow", all, "S3:getobject", "b/*k", ""), "", Allow),
        (statement("Allow", all, "s3:PutObject", "b/*", ""), "", Silent),
        (statement("Allow", all, "s3:GetObject", "b", ""), "", Silent),
        (statement("Allow", alice, "s3:*", "b/*", ""), "alice", Allow),
        (statement("Allow", &alice.replace(":user/alice", "alice:root"), "s3:*", "b/*", ""), "alice", Allow),
        (statement("Allow", alice, "s3:*", "b/*", ""), "bob", Silent),
        (statement("Allow", alice, "s3:*", "b/*", ""), "", Silent),
        (statement("Deny", all, "*", "*", ""), "alice", Deny),
        (format!("[{},{}]", statement("Allow", all, "*", "*", ""), statement("Deny", alice, "*", "*", "")), "alice", Deny),
        (statement("Allow", all, "*", "*", r#""IpAddress":{"aws:SourceIp":"10.0.0.0/8"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""IpAddress":{"aws:SourceIp":["11.0.0.0/8","::/0"]}"#), "", Silent),
        (statement("Allow", all, "*", "*", r#""NotIpAddress":{"aws:SourceIp":"10.1.2.3"}"#), "", Silent),
        (statement("Allow", all, "*", "*", r#""StringLike":{"s3:prefix":"public/*"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""StringEquals":{"s3:delimiter":"/"}"#), "", Silent),
        (statement("Allow", all, "*", "*", r#""StringEqualsIfExists":{"s3:delimiter":"/"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""StringNotEquals":{"s3:delimiter":"/"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""Null":{"s3:delimiter":"true"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""Null":{"s3:prefix":true}"#), "", Silent),
        (statement("Allow", all, "*", "*", r#""StringEquals":{"s3:ExistingObjectTag/Level":"Low"}"#), "", Allow),
        (statement("Allow", all, "*", "*", r#""StringEquals":{"s3:ExistingObjectTag/level":"Low"}"#), "", Silent),
    ];
    for (statement, caller, expected) in table {
        assert_eq!(
            judge(&statement, caller),
            Ok(expected),
            "{statement} for {caller:?}"
        );
    }
}

#[test]
fn unsupported_policies_are_refused() {
    let good = r#"{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",
        "Resource":"arn:aws:s3:::b/*"}"#;
    assert_eq!(judge(good, ""), Ok(Decision::Allow));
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
        ("arn:aws:s3:::b/*", "arn:aws:s3:::b/${aws:username}/*"),
        ("arn:aws:s3:::b/*", "arn:aws:s3:::b/?"),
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
        let refused = judge(&good.replace(old, new), "").map_err(|error| error.code);
        assert_eq!(refused, Err(Code::MalformedPolicy), "{new}");
    }
    for condition in [
        r#""StringLike":{"aws:Moon":"1"}"#,
        r#""StringLike":{"aws:username":[]}"#,
        r#""StringLike":{"aws:username":"a"},"StringLike":{"aws:referer":"b"}"#,
        r#""StringLike":{"aws:username":"a","aws:username":"b"}"#,
        r#""StringEquals":{"s3:prefix":"a"}"#,
        r#""Null":{"aws:username":"yes"}"#,
    ] {
        let statement = good.replace('{', &format!("{{\"Condition\":{{{condition}}},"));
        let refused = judge(&statement, "").map_err(|error| error.code);
        assert_eq!(refused, Err(Code::MalformedPolicy), "{condition}");
    }
    let policy = Policy::parse(format!("{{\"Statement\":[{good}]}}")).unwrap();
    assert!(policy.check_resources("b").is_ok());
    let other = good.replace("b/*", "other/k");
    let policy = Policy::parse(format!("{{\"Statement\":[{other}]}}")).unwrap();
    assert!(policy.check_resources("b").is_err());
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
    for (effect, expected) in [("Allow", Decision::Silent), ("Deny", Decision::Deny)] {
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
            let verdict = Policy::parse(text).unwrap().judge(&AccessRequest {
                caller: &Caller::Anonymous,
                action: "s3:GetObject",
                resource: "arn:aws:s3:::b/k",
                grant: None,
                values: &|_, _| None,
            });
            assert_eq!(verdict, expected, "{effect} {operator}");
        }
    }
}

#[test]
fn errors_name_the_element() {
    let good = r#"{"Effect":"Deny","Principal":"*","Action":"*","Resource":"*"}"#;
    for (old, new, expected) in [
        ("Action", "NotAction", "NotAction is not supported"),
        ("Principal", "NotPrincipal", "NotPrincipal is not supported"),
        ("Resource", "NotResource", "NotResource is not supported"),
        ("Resource", "Resources", "unknown field Resources"),
    ] {
        let wrong = good.replace(old, new);
        for statements in [format!("[{good},{wrong}]"), wrong] {
            let message = judge(&statements, "").unwrap_err().message;
            assert!(message.contains(expected), "{message}");
        }
    }
}
