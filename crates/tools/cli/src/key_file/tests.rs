//! Examples of the files with an access key, and of those that are refused.

use testkit::fuzz::spell;
use testkit::fuzz_target;

use super::Flaw::*;
use super::*;

fn pair(text: &str) -> Result<Option<String>> {
    Ok(parse(text, &[AWS, KVFS])?.map(|key| format!("{}:{}", key.id, key.secret)))
}

#[test]
fn usual_files_give_their_key() {
    for text in [
        "ID:a/b+c\n",
        "# of site B\r\n\r\nID:a/b+c \r\n",
        "added the user app\naccess key id:      ID\nsecret access key:  a/b+c\nKeep the secret.\n",
        "export AWS_ACCESS_KEY_ID=ID\nexport AWS_SECRET_ACCESS_KEY=a/b+c\nunset AWS_SESSION_TOKEN",
        "AWS_ACCESS_KEY_ID = 'ID'\rAWS_SECRET_ACCESS_KEY=\"a/b+c\"\rSECRET_KEY=$OTHER # ignored",
        "AWS_ACCESS_KEY_ID=\n#AWS_ACCESS_KEY_ID=old\nAWS_ACCESS_KEY_ID=ID\n\
         \u{feff}AWS_SECRET_ACCESS_KEY=a/b+c\nAWS_ACCESS_KEY_ID=ID\nCOPY=$AWS_ACCESS_KEY_ID",
        "KVFS_ENDPOINT=http://a:9000\nKVFS_ACCESS_KEY_ID=ID\nKVFS_SECRET_ACCESS_KEY=a/b+c",
        "KVFS_ACCESS_KEY_ID=other\nAWS_ACCESS_KEY_ID=ID\nAWS_SECRET_ACCESS_KEY=a/b+c",
        "[kvfs]\ntype = s3\naccess_key_id = ID\nsecret_access_key = a/b+c\n",
        "[mail]\nhost = x\n[default]\naws_access_key_id=ID\naws_secret_access_key=a/b+c\n",
        r#"{"user": "app", "id": "ID", "secret": "a/b+c"}"#,
        r#"{"AWS_ACCESS_KEY_ID": "ID", "AWS_SECRET_ACCESS_KEY": "a\/b+c"}"#,
        r#"{"AccessKey": {"AccessKeyId": "ID", "SecretAccessKey": "a/b+c"}}"#,
        r#"{"url": "http://a:9000", "accessKey": "ID", "secretKey": "a/b+c", "api": "s3v4"}"#,
        "Access key ID,Secret access key\r\nID,a/b+c\r\n",
        "User name,Password,Access key ID,Secret access key\n\"a,b\",,\"ID\",a/b+c\n,,,\n",
    ] {
        assert_eq!(pair(text), Ok(Some("ID:a/b+c".into())), "{text}");
    }
}

#[test]
fn variables_are_read_only_if_all_readers_agree() {
    #[rustfmt::skip]
    let cases = [
        (r"'it'\''s $x #1'", Ok("it's $x #1")),
        (r#""a\$b\\ #""#,    Ok(r"a$b\ #")),
        (r#""it's "'$x'"#,   Ok("it's $x")),
        (r"'a'\\'b'",        Ok(r"a\b")),
        (r#""it's "$x"#,     Err(Expansion)),
        ("pä:ss#1=",         Ok("pä:ss#1=")),
        ("abc  # rotated",   Err(Comment)),
        ("abc\t#rotated",    Err(Comment)),
        ("'abc' # 'new'",    Err(Comment)),
        (" # fill in",       Err(Comment)),
        ("$SECRET",          Err(Expansion)),
        ("\"a${B}\"",        Err(Expansion)),
        ("'a'$B'c'",         Err(Expansion)),
        ("`cat secret`",     Err(Expansion)),
        (r"a\/b",            Err(Unclear)),
        (r#""a\nb""#,        Err(Unclear)),
        ("'abc",             Err(Unclear)),
        ("“abc”",            Err(Unclear)),
        ("abc A=1",          Err(Unclear)),
        ("abc;",             Err(Unclear)),
        ("abc\u{200b}",      Err(Unclear)),
    ];
    for (value, expected) in cases {
        let found = pair(&format!(
            "AWS_ACCESS_KEY_ID=ID\nAWS_SECRET_ACCESS_KEY={value}\n"
        ));
        let expected = expected.map(|secret| Some(format!("ID:{secret}")));
        let expected = expected.map_err(|flaw| Problem::Line(2, flaw));
        assert_eq!(found, expected, "{value}");
    }
}

#[test]
fn unclear_files_are_refused_with_their_lines() {
    let old = "export AWS_ACCESS_KEY_ID=A\nexport AWS_SECRET_ACCESS_KEY=a\n";
    let profile = |id: &str| format!("[kvfs]\naccess_key_id = {id}\nsecret_access_key = a\n");
    let header = "Access key ID,Secret access key\n";
    let document = |id: &str| format!("{{\n\"id\": \"{id}\", \"secret\": \"a\"}}\n");
    #[rustfmt::skip]
    let cases = [
        (format!("{old}{}", old.replace("=A", "=B")), Problem::Conflict(1, 3)),
        (profile("A") + &profile("B"),                Problem::Conflict(2, 5)),
        (format!("{header}A,a\nB,b"),                 Problem::Conflict(2, 3)),
        (format!("{old}{}", profile("B")),            Problem::Line(3, Assignment)),
        (format!("{old}$Env:AWS_ACCESS_KEY_ID='B'"),  Problem::Line(3, Assignment)),
        (profile("A") + "wrapped",                    Problem::Line(4, Assignment)),
        (document("A") + &document("B"),              Problem::Line(3, Json)),
        ("{\n\"id\": A}".into(),                      Problem::Line(2, Json)),
        ("A:a # old".into(),                          Problem::Line(1, Comment)),
        (profile("A ; old"),                          Problem::Line(2, Comment)),
        ("A:'a$b'".into(),                            Problem::Line(1, Unclear)),
        ("“A:a”".into(),                              Problem::Line(1, Unclear)),
        (format!("{header}A,'a$b'"),                  Problem::Line(2, Unclear)),
        (profile("\"A\""),                            Problem::Line(2, Unclear)),
        (format!("{header}A,a,b"),                    Problem::Line(2, Columns)),
        (format!("{header}A,\"a"),                    Problem::Line(2, Columns)),
        (format!("{header}A,"),                       Problem::Line(2, Incomplete)),
        ("access key id:      A\n".into(),            Problem::Line(1, Incomplete)),
        ("A:".into(),                                 Problem::Line(1, Incomplete)),
    ];
    for (text, problem) in cases {
        assert_eq!(pair(&text), Err(problem), "{text}");
    }
}

#[test]
fn first_profile_counts_and_is_not_mixed_with_others() {
    let key_in = |text: &str| parse(text, &[]).unwrap().unwrap();
    let first = "[a]\naws_access_key_id = A\naws_secret_access_key = a$b\\c\n";
    let second = "[b]\naws_access_key_id = B\naws_secret_access_key = b\naws_session_token = t\n";
    let key = key_in(&format!("{first}{second}"));
    assert_eq!((&*key.id, &*key.secret), ("A", r"a$b\c"));
    assert!(key.has_alternatives && key.session_token.is_none());
    assert!(!key_in(first).has_alternatives);

    let flawed = "[b]\naccess_key_id = B # old\n";
    assert!(key_in(&format!("{first}{flawed}")).has_alternatives);
    assert_eq!(
        pair(&format!("{flawed}{first}")),
        Err(Problem::Line(2, Comment))
    );
    let half = format!("[a]\naws_access_key_id = A\n{second}");
    assert_eq!(pair(&half), Err(Problem::Line(2, Incomplete)));
}

#[test]
fn other_forms_have_no_key() {
    for text in [
        "",
        "secret",
        "{}",
        "URL=http://a:9000",
        "https://example.org",
        r"C:\keys\app",
        "error: no such user",
        "bucket:ID:secret",
        "AWS_ACCESS_KEY_ID: ID\nAWS_SECRET_ACCESS_KEY: secret",
        "$Env:AWS_ACCESS_KEY_ID=\"ID\"\n$Env:AWS_SECRET_ACCESS_KEY=\"secret\"",
        "Access key ID;Secret access key\nID;secret",
        "apiVersion: v1\nkind: Secret\nmetadata:\n  name: a\ndata:\n  AWS_ACCESS_KEY_ID: \"QQ==\"",
    ] {
        assert_eq!(pair(text), Ok(None), "{text}");
    }
}

#[rustfmt::skip]
const WORDS: [&str; 22] = [
    "AWS_ACCESS_KEY_ID=", "AWS_SECRET_ACCESS_KEY=", "access key id: ", "secret access key: ",
    "Access key ID,Secret access key\n", "{\"id\":\"a\",\"secret\":\"b\"}", "export ", "[a]\n",
    "[b]\n", "\n", "\r", "'", "\"", "\\", "$", " #", ":", ",", ";", " ", "ä", "abc",
];

/// No file causes a panic, a key has both of its parts, and an error names an existing line.
#[test]
fn any_file_gives_a_whole_key_or_names_its_lines() {
    fuzz_target!(|input: &[u8]| {
        let text = String::from_utf8_lossy(&spell(input, &WORDS)).into_owned();
        let lines = 1..=text.split(['\n', '\r']).count();
        match parse(&text, &[AWS]) {
            Ok(Some(key)) => assert!(!key.id.is_empty() && !key.secret.is_empty()),
            Ok(None) => {}
            Err(Problem::Line(number, _)) => assert!(lines.contains(&number)),
            Err(Problem::Conflict(first, last)) => assert!(first <= last && lines.contains(&last)),
        }
    });
}

/// Any secret is read back from the quotes in which kvfs prints it, and from single quotes.
#[test]
fn quoted_secrets_are_read_back() {
    fuzz_target!(|input: &[u8]| {
        let mut secret = String::from_utf8_lossy(&spell(input, &WORDS)).into_owned();
        secret.retain(|found| !found.is_control());
        secret.push('x');
        let by_hand = format!("'{}'", secret.replace('\'', r"'\''"));
        for quoted in [bootstrap::shell::quote(&secret), by_hand] {
            let text = format!("AWS_ACCESS_KEY_ID=ID\nAWS_SECRET_ACCESS_KEY={quoted}\n");
            assert_eq!(pair(&text), Ok(Some(format!("ID:{secret}"))));
        }
    });
}
