//! Examples of the files with an access key, and of those that are refused.

use super::Flaw::*;
use super::*;

fn pair(text: &str) -> Result<Option<String>> {
    Ok(parse(text)?.map(|key| format!("{}:{}", key.id, key.secret)))
}

#[test]
fn usual_files_give_their_key() {
    for text in [
        "ID:a/b+c\n",
        "# of site B\r\n\r\n\"ID:a/b+c\" \r\n",
        "added the user app\naccess key id:      ID\nsecret access key:  a/b+c\nKeep the secret.\n",
        "export AWS_ACCESS_KEY_ID=ID\nexport AWS_SECRET_ACCESS_KEY=a/b+c\nunset AWS_SESSION_TOKEN",
        "AWS_ACCESS_KEY_ID = 'ID'\rAWS_SECRET_ACCESS_KEY=\"a/b+c\"\rSECRET_KEY=$OTHER # ignored",
        "AWS_ACCESS_KEY_ID=\n#AWS_ACCESS_KEY_ID=old\nAWS_ACCESS_KEY_ID=ID\n\
         \u{feff}AWS_SECRET_ACCESS_KEY=a/b+c\nAWS_ACCESS_KEY_ID=ID\nCOPY=$AWS_ACCESS_KEY_ID",
        "[kvfs]\ntype = s3\naccess_key_id = ID\nsecret_access_key = a/b+c\n",
        "[mail]\nhost = x\n[default]\naws_access_key_id=ID\naws_secret_access_key=a/b+c\n",
        "kind: Secret\nstringData:\n  AWS_ACCESS_KEY_ID: \"ID\"\n  AWS_SECRET_ACCESS_KEY: 'a/b+c'",
        r#"{"user": "app", "id": "ID", "secret": "a/b+c"}"#,
        r#"{"AWS_ACCESS_KEY_ID": "ID", "AWS_SECRET_ACCESS_KEY": "a\/b+c"}"#,
        r#"{"AccessKey": {"AccessKeyId": "ID", "SecretAccessKey": "a/b+c"}}"#,
        r#"{"url": "http://a:9000", "accessKey": "ID", "secretKey": "a/b+c", "api": "s3v4"}"#,
        "Access key ID,Secret access key\r\nID,a/b+c\r\n",
        "Keys\nUser name;Password;Access key ID;Secret access key\n\"a;b\";;\"ID\";a/b+c\n;;;\n",
        "'Note',Access key ID,Secret access key\n'old',ID,a/b+c",
        "Secret access key\tAccess key ID\na/b+c\tID",
        "AWSAccessKeyId=ID\r\nAWSSecretKey=a/b+c",
    ] {
        assert_eq!(pair(text), Ok(Some("ID:a/b+c".into())), "{text}");
    }
}

#[test]
fn values_are_read_as_their_author_means_them() {
    #[rustfmt::skip]
    let cases = [
        (r"export AWS_SECRET_ACCESS_KEY='it'\''s $x #1'", Ok("it's $x #1")),
        (r#"AWS_SECRET_ACCESS_KEY="a\$b\n\\ #""#,         Ok(r"a$b\n\ #")),
        (r"export AWS_SECRET_ACCESS_KEY=a\ b",            Ok("a b")),
        ("AWS_SECRET_ACCESS_KEY: '$SECRET'",              Ok("$SECRET")),
        ("AWS_SECRET_ACCESS_KEY: $ecret",                 Ok("$ecret")),
        ("AWS_SECRET_ACCESS_KEY=it's two#words$",         Ok("it's two#words$")),
        (r#"AWS_SECRET_ACCESS_KEY: "a\"b\\""#,            Ok(r#"a"b\"#)),
        (r"secret access key: a$b\c",                     Ok(r"a$b\c")),
        ("AWS_SECRET_ACCESS_KEY=abc  # rotated",          Err(Comment)),
        ("export AWS_SECRET_ACCESS_KEY=abc\t#rotated",    Err(Comment)),
        ("AWS_SECRET_ACCESS_KEY='abc' # 'new'",           Err(Comment)),
        ("AWS_SECRET_ACCESS_KEY= # fill in",              Err(Comment)),
        ("secret access key: abc # rotated",              Err(Comment)),
        ("AWS_SECRET_ACCESS_KEY: \"abc\" # rotated",      Err(Comment)),
        ("AWS_SECRET_ACCESS_KEY: 'abc' # 'new'",          Err(Comment)),
        ("AWS_SECRET_ACCESS_KEY=$SECRET",                 Err(Expansion)),
        ("AWS_SECRET_ACCESS_KEY=\"a${B}\"",               Err(Expansion)),
        ("export AWS_SECRET_ACCESS_KEY=`cat secret`",     Err(Expansion)),
        ("AWS_SECRET_ACCESS_KEY: ${SECRET}",              Err(Expansion)),
        ("AWS_SECRET_ACCESS_KEY: $SECRET",                Err(Expansion)),
        ("AWS_SECRET_ACCESS_KEY: \"${SECRET}\"",          Err(Expansion)),
        ("AWS_SECRET_ACCESS_KEY: \"$SECRET\"",            Err(Expansion)),
        ("AWS_SECRET_ACCESS_KEY: $S3_KEY",                Err(Expansion)),
        (r"AWS_SECRET_ACCESS_KEY=a\/b",                   Err(Backslash)),
        (r"AWS_SECRET_ACCESS_KEY=a\\b",                   Err(Backslash)),
        (r"AWS_SECRET_ACCESS_KEY=abc\",                   Err(Backslash)),
        (r"AWS_SECRET_ACCESS_KEY=a\bc",                   Err(Backslash)),
        ("AWS_SECRET_ACCESS_KEY='abc",                    Err(Quote)),
        ("AWS_SECRET_ACCESS_KEY=“abc”",                   Err(Quote)),
        ("export AWS_SECRET_ACCESS_KEY=abc A=1",          Err(Remainder)),
        ("export AWS_SECRET_ACCESS_KEY=abc;",             Err(Remainder)),
        ("AWS_SECRET_ACCESS_KEY=a\u{fffd}c",              Err(NotText)),
        ("$Env:AWS_SECRET_ACCESS_KEY=\"abc\"",            Err(Assignment)),
        ("declare -x AWS_SECRET_ACCESS_KEY=abc",          Err(Assignment)),
    ];
    for (line, expected) in cases {
        let found = pair(&format!("AWS_ACCESS_KEY_ID=ID\n{line}\n"));
        let expected = expected.map(|secret| Some(format!("ID:{secret}")));
        let expected = expected.map_err(|flaw| Problem::Line(2, flaw));
        assert_eq!(found, expected, "{line}");
    }
}

#[test]
fn unclear_files_are_refused_with_their_lines() {
    let old = "export AWS_ACCESS_KEY_ID=A\nexport AWS_SECRET_ACCESS_KEY=a\n";
    let profile = |id: &str| format!("[kvfs]\naccess_key_id = {id}\nsecret_access_key = a\n");
    let header = "Access key ID,Secret access key\n";
    let encoded = "kind: Secret\ndata:\n  AWS_ACCESS_KEY_ID: QQ==";
    let document = |id: &str| format!("{{\n\"id\": \"{id}\", \"secret\": \"a\"}}\n");
    #[rustfmt::skip]
    let cases = [
        (format!("{old}{}", old.replace("=A", "=B")), Problem::Conflict(1, 3)),
        (format!("{old}AWS_SECRET_ACCESS_KEY=b"),     Problem::Conflict(2, 3)),
        (format!("{old}{}", profile("B")),            Problem::Conflict(1, 4)),
        (profile("A") + &profile("B"),                Problem::Conflict(2, 5)),
        (document("A") + &document("B"),              Problem::Conflict(1, 3)),
        (format!("{header}A,a\nB,b"),                 Problem::Conflict(2, 3)),
        ("A:a\nB:b".into(),                           Problem::Conflict(1, 2)),
        ("A:a # old".into(),                          Problem::Line(1, Comment)),
        ("A:'a$b'".into(),                            Problem::Line(1, UnexpectedQuotes)),
        ("A:‘a$b’".into(),                            Problem::Line(1, UnexpectedQuotes)),
        ("A:»a$b«".into(),                            Problem::Line(1, UnexpectedQuotes)),
        ("“A:a”".into(),                              Problem::Line(1, UnexpectedQuotes)),
        (format!("{header}A,'a$b'"),                  Problem::Line(2, UnexpectedQuotes)),
        ("A:'a".into(),                               Problem::Line(1, UnexpectedQuotes)),
        ("A:\"a\",".into(),                           Problem::Line(1, UnexpectedQuotes)),
        (format!("{header}A,'a"),                     Problem::Line(2, UnexpectedQuotes)),
        ("A:$SECRET".into(),                          Problem::Line(1, Expansion)),
        (format!("{header}A,$SECRET"),                Problem::Line(2, Expansion)),
        (format!("{header}A,\"${{SECRET}}\""),        Problem::Line(2, Expansion)),
        (format!("{header}A,\"$(cat key)\""),         Problem::Line(2, Expansion)),
        (format!("{header}A,\"${{SECRET}}-1\""),      Problem::Line(2, Expansion)),
        (profile("$KEY_ID"),                          Problem::Line(2, Expansion)),
        (profile("\"$KEY_ID\""),                      Problem::Line(2, Expansion)),
        (profile("A ; old"),                          Problem::Line(2, Comment)),
        (format!("{header}A,a,b"),                    Problem::Line(2, Columns)),
        (format!("{header}A,"),                       Problem::Line(2, Incomplete)),
        ("access key id:      A\n".into(),            Problem::Line(1, Incomplete)),
        ("A:".into(),                                 Problem::Line(1, Incomplete)),
        ("{\n\"id\": A}".into(),                      Problem::Line(2, Json)),
        (encoded.into(),                              Problem::Line(3, Base64)),
    ];
    for (text, problem) in cases {
        assert_eq!(pair(&text), Err(problem), "{text}");
    }
}

#[test]
fn first_profile_counts_and_is_not_mixed_with_others() {
    let first = "[a]\naws_access_key_id = A\naws_secret_access_key = a$b\\c\n";
    let second = "[b]\naws_access_key_id = B\naws_secret_access_key = b\naws_session_token = t\n";
    let key = parse(&format!("{first}{second}")).unwrap().unwrap();
    assert_eq!((&*key.id, &*key.secret), ("A", r"a$b\c"));
    assert!(key.has_alternatives && key.session_token.is_none());
    assert!(!parse(first).unwrap().unwrap().has_alternatives);
    for flawed in ["access_key_id = B # old", "secret_access_key = ${B}"] {
        let key = parse(&format!("{first}[b]\n{flawed}")).unwrap().unwrap();
        assert!(key.id == "A" && key.has_alternatives, "{flawed}");
        assert!(parse(&format!("[b]\n{flawed}\n{first}")).is_err());
    }
    let half = format!("[a]\naws_access_key_id = A\n{second}");
    assert_eq!(pair(&half), Err(Problem::Line(2, Incomplete)));
}

#[test]
fn other_text_has_no_key() {
    for text in [
        "",
        "secret",
        "URL=http://a:9000",
        "error: no such user",
        "{}",
    ] {
        assert_eq!(pair(text), Ok(None), "{text}");
    }
}

#[test]
fn exported_variables_follow_the_same_rules() {
    let value = |text| exported(text, "A");
    assert_eq!(value("export AB=1\nexport A='x y'"), Ok(Some("x y".into())));
    assert_eq!(value("A=1"), Ok(None));
    assert_eq!(value("\nexport A=$B"), Err(Problem::Line(2, Expansion)));
}
