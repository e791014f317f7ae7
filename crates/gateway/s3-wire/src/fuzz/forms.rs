//! Fuzz tests for POST forms and their policies.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use domain::ObjectKey;
use domain::id::hex;
use domain::sigv4::{hmac, signing_key};
use testkit::fuzz::edit;
use testkit::fuzz_target;

use crate::error::Result;
use crate::form::{Fields, FormDecoder};
use crate::signature::form_policy;
use crate::signature::sigv4::tests::{NOW, SECRET};

/// A sample form. Its first line is the content type, and `|` marks the places at which the fuzzer
/// edits it.
const FORM: &str = "multipart/form-data|; |boundary=|b|\n\
    |--b|\r\n|Content-Disposition:| form-data|; |name=|\"|Key|\"|\r\n|\r\n|a/|${filename}|\r\n\
    |--b|\r\ncontent-disposition:; name=|acl|\r\n\r\n|private|\r\n\
    |--b|\r\ncontent-disposition:; name=|file|; |filename=|\"|c|.txt|\"|\r\n\r\n|hello|\r\n|--b|--";

const POLICY: &str = concat!(
    r#"|{"expiration":|"|2013|-05-24|T00:00:|10|Z|"|,"conditions":[|{"bucket":|"b"|}|,"#,
    r#"|[|"starts-with"|,|"$key"|,|"user/"|],|{|"acl"|:|"private"|},"#,
    r#"|["starts-with","$content-type","image/"],|["content-length-range",|1|,|9|]|]}"#,
);

const SCOPE: &str = "20130524/us-east-1/s3/aws4_request";

/// The result does not depend on how the network cuts a form. No field appears twice, and the name
/// of the file adds no directory to the key.
#[test]
fn forms_decode_in_the_same_way_in_any_pieces() {
    #[rustfmt::skip]
    let words = [
        "\r\n", "\r", "--", "\r\n--b", "\r\n\r\n", "name=", "file", "KEY", "filename*=utf-8''", "%2F",
        "%ff", "\"", "\\", "/", ";", "=", " ", "é", "${filename}", "content-disposition:",
    ];
    assert_eq!(decode(&edit(FORM, &[], &[]), 1).unwrap().1, b"hello");
    fuzz_target!(|input: &[u8]| {
        let (piece, input) = input.split_first().unwrap_or((&0, &[]));
        let form = edit(FORM, input, &words);
        let shown = form.escape_ascii();
        let whole = decode(&form, usize::MAX);
        assert_eq!(decode(&form, usize::from(piece % 32) + 1), whole, "{shown}");

        let Ok((mut fields, _)) = whole else { return };
        let names = fields
            .values
            .iter()
            .map(|field| field.0.to_ascii_lowercase());
        assert_eq!(
            BTreeSet::from_iter(names).len(),
            fields.values.len(),
            "{shown}"
        );
        assert!(!fields.file_name.contains(['/', '\\']), "{shown}");
        if fields.fill_in_file_name().is_ok() {
            let key = fields.get("key").unwrap_or_default();
            assert!(key.len() <= ObjectKey::MAX_BYTES, "{shown}");
        }
    });
}

fn decode(form: &[u8], piece: usize) -> Result<(Fields, Vec<u8>)> {
    let mut parts = form.splitn(2, |byte| *byte == b'\n');
    let content_type = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let mut decoder = FormDecoder::new(&content_type)?;
    let mut fields = None;
    let mut file = Vec::new();
    for part in parts.next().unwrap_or_default().chunks(piece) {
        decoder.push(part);
        fields = fields.or(decoder.fields()?);
        while let Some(bytes) = decoder.next_bytes() {
            file.extend_from_slice(&bytes);
        }
    }
    decoder.finish()?;
    Ok((fields.expect("a complete form has fields"), file))
}

/// A visitor can neither change a signed policy nor get around its conditions. Any policy expires,
/// and refuses a field that it does not name.
#[test]
fn form_policies_allow_only_what_was_signed() {
    #[rustfmt::skip]
    let words = [
        "\n", "=", "/", ",", " ", "signature", "awsaccesskeyid", "x-ignore-", "tagging=a\n", "public-read",
        ",text/html", "\"eq\"", "\"\"", "\"$", "\"", "[", "]", "{", "}", "-1", "1e99", "null", "true",
        "9999", "+01:00", "\u{feff}", "é",
    ];
    let signed = STANDARD.encode(edit(POLICY, &[], &[]));
    let signature = hex(&hmac(&signing_key(SECRET, SCOPE), signed.as_bytes()));
    let sample = format!(
        "key|=|user/|a|\n|acl|=|private|\n|content-type|=|image/|png|\n|policy|=|{signed}|\n|\
         x-amz-credential|=|K|/|{}|\n|x-amz-date|=|20130524|T|000000|Z|\n|\
         x-amz-signature|=|{signature}|\n|",
        SCOPE.replace('/', "|/|"),
    );
    let is_signed = |fields: &Fields, secret: &[u8]| {
        matches!(form_policy::access_key(fields), Ok(Some(_)))
            && form_policy::verify(fields, secret, None, NOW).is_ok()
    };
    let honest = fields_in(&edit(&sample, &[], &[]));
    assert!(is_signed(&honest, SECRET) && form_policy::check(&honest, "b", NOW).is_ok());

    fuzz_target!(|input: &[u8]| {
        // Change the fields.
        let fields = fields_in(&edit(&sample, input, &words));
        if is_signed(&fields, SECRET)
            && let Ok(lengths) = form_policy::check(&fields, "b", NOW)
        {
            assert!(!is_signed(&fields, b"other"), "{fields:?}");
            assert_eq!(fields.get("policy"), Some(&*signed));
            assert_eq!(lengths, 1..=9);
            assert_eq!(fields.get("acl"), Some("private"));
            assert_eq!(fields.get("tagging"), None);
            assert!(fields.get("key").unwrap().starts_with("user/"));
            assert!(!fields.get("content-type").unwrap().contains(",text/"));
        }

        // Change the policy.
        let policy = STANDARD.encode(edit(POLICY, input, &words));
        let mut fields = honest.clone();
        fields.values.retain(|(name, _)| name != "policy");
        fields.values.push(("policy".into(), policy.clone()));
        assert_eq!(is_signed(&fields, SECRET), policy == signed, "{policy}");
        if form_policy::check(&fields, "b", NOW).is_ok() {
            assert!(
                form_policy::check(&fields, "b", i64::MAX).is_err(),
                "{policy}"
            );
            // Add a field whose name is the encoded policy. That name is longer than the policy, so
            // no condition can cover it.
            fields.values.push((policy.clone(), String::new()));
            assert!(form_policy::check(&fields, "b", NOW).is_err(), "{policy}");
        }
    });
}

/// Reads lines of the form `name=value`.
fn fields_in(text: &[u8]) -> Fields {
    let text = String::from_utf8_lossy(text);
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    Fields {
        values: pairs
            .map(|(name, value)| (name.into(), value.into()))
            .collect(),
        file_name: String::new(),
    }
}
