//! Fuzz tests for the files with an access key.

use testkit::fuzz::spell;
use testkit::fuzz_target;

use crate::iam::key_file::{Problem, parse};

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
        match parse(&text) {
            Ok(Some(key)) => assert!(!key.id.is_empty() && !key.secret.is_empty()),
            Ok(None) => {}
            Err(Problem::Line(number, _)) => assert!(lines.contains(&number)),
            Err(Problem::Conflict(first, last)) => assert!(first <= last && lines.contains(&last)),
        }
    });
}

/// Any secret is read back from the quotes in which kvfs prints it for a shell or for Kubernetes.
#[test]
fn quoted_secrets_are_read_back() {
    fuzz_target!(|input: &[u8]| {
        let mut secret = String::from_utf8_lossy(&spell(input, &WORDS)).into_owned();
        secret.retain(|found| !found.is_control() && found != char::REPLACEMENT_CHARACTER);
        secret.push('x');
        let for_shell = format!("='{}'", secret.replace('\'', r"'\''"));
        let for_kubernetes = format!(": {}", serde_json::json!(secret));
        for value in [for_shell, for_kubernetes] {
            let text = format!("AWS_ACCESS_KEY_ID=ID\nAWS_SECRET_ACCESS_KEY{value}\n");
            assert_eq!(parse(&text).unwrap().unwrap().secret, secret);
        }
    });
}
