//! The policy of a form: what its author allows visitors to upload.
//!
//! The author of a web page signs a document with conditions, and puts both into the form. A
//! visitor can then send the form without a key of their own. Each field must be covered by a
//! condition. Otherwise, visitors could add fields, for example an ACL that makes their file
//! public.

use std::collections::HashSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use domain::id::hex;
use domain::sigv4::{hmac, signing_key};
use domain::timestamp::{parse_rfc3339, parse_stamp};
use serde_json::Value;
use subtle::ConstantTimeEq;

use super::sigv4::{MAX_EXPIRES, MAX_SKEW, S3, check_scope, split_credential};
use crate::error::{Code, Result, S3Error};
use crate::form::Fields;

/// The fields that no condition has to cover: the policy, the fields of its signature, and the
/// file.
const FREE: [&str; 8] = [
    "awsaccesskeyid",
    "signature",
    "policy",
    "x-amz-signature",
    "x-amz-algorithm",
    "x-amz-credential",
    "x-amz-date",
    "file",
];

/// The lengths that a policy allows for the file.
pub type Lengths = std::ops::RangeInclusive<u64>;

/// Returns the id of the access key that has signed a form. Returns `None` for anonymous forms.
pub fn access_key(fields: &Fields) -> Result<Option<String>> {
    let key = match (fields.get("awsaccesskeyid"), fields.get("x-amz-credential")) {
        (Some(key), _) => Some(key.to_string()),
        (None, Some(credential)) => Some(split_credential(credential.into())?.0.into_owned()),
        (None, None) => None,
    };
    match (key, fields.get("policy")) {
        (None, None) => Ok(None),
        (Some(key), Some(_)) => Ok(Some(key)),
        _ => Err(invalid(
            "a signed form needs a policy and the id of an access key",
        )),
    }
}

/// Checks the signature of the policy.
///
/// Signature Version 2, an HMAC-SHA-1, is accepted because form libraries still use it. Its
/// unsigned headers are no risk here, because the signed policy covers all fields of the form.
/// `now` is in Unix seconds.
pub fn verify(fields: &Fields, secret: &[u8], region: Option<&str>, now: i64) -> Result<()> {
    let policy = fields.get("policy").unwrap_or_default().as_bytes();
    let (expected, found) = match (fields.get("signature"), fields.get("x-amz-signature")) {
        (Some(found), None) => (super::sigv2::sign(secret, policy), found),
        (None, Some(found)) => {
            let credential = fields.get("x-amz-credential").unwrap_or_default();
            let (_, scope) = split_credential(credential.into())?;
            let stamp = fields.get("x-amz-date").unwrap_or_default();
            let time = parse_stamp(stamp).ok_or_else(|| invalid("x-amz-date is not a date"))?;
            check_scope(&scope, stamp, region, S3)?;
            // A signing key is derived for one day. Accept it for a week, as for presigned URLs.
            if !(-MAX_SKEW..=MAX_EXPIRES).contains(&(now - time)) {
                return Err(Code::RequestTimeTooSkewed.into());
            }
            (hex(&hmac(&signing_key(secret, &scope), policy)), found)
        }
        _ => return Err(invalid("it needs one signature")),
    };
    if bool::from(expected.as_bytes().ct_eq(found.as_bytes())) {
        Ok(())
    } else {
        Err(Code::SignatureDoesNotMatch.into())
    }
}

/// Checks the conditions of the policy. `now` is in Unix seconds. Returns the lengths that the file
/// can have.
pub fn check(fields: &Fields, bucket: &str, now: i64) -> Result<Lengths> {
    // Some libraries break base64 into lines.
    let lines = fields.get("policy").unwrap_or_default().split_whitespace();
    let policy = STANDARD.decode(lines.collect::<String>()).ok();
    let policy: Option<Value> = policy.and_then(|text| {
        serde_json::from_slice(text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&text)).ok()
    });
    let policy = policy.ok_or_else(|| invalid("the policy is not JSON in base64"))?;
    let expiration = policy
        .get("expiration")
        .and_then(Value::as_str)
        .and_then(parse_rfc3339);
    let expiration = expiration.ok_or_else(|| invalid("the policy has no valid expiration"))?;
    let conditions = policy.get("conditions").and_then(Value::as_array);
    let conditions = conditions.ok_or_else(|| invalid("the policy has no conditions"))?;
    if expiration < now {
        return Err(S3Error::new(
            Code::AccessDenied,
            "The policy of the form has expired.",
        ));
    }

    let mut lengths = 0..=u64::MAX;
    let mut covered = HashSet::new();
    for condition in conditions {
        let (operator, name, expected) = match parse(condition)? {
            Condition::Length(found) => {
                lengths = *found.start().max(lengths.start())..=*found.end().min(lengths.end());
                continue;
            }
            Condition::Field(operator, name, expected) => (operator, name, expected),
        };
        let found = match name.as_str() {
            "bucket" => bucket,
            name => fields.get(name).unwrap_or_default(),
        };
        let holds = match operator {
            Operator::Equals => found == expected,
            // Check each type in a comma-separated list. Browsers use the last one, so
            // `image/png,text/html` would pass as an image, and be rendered as HTML.
            Operator::StartsWith if name == "content-type" => found
                .split(',')
                .all(|media| media.trim_start().starts_with(&expected)),
            Operator::StartsWith => found.starts_with(&expected),
        };
        if !holds {
            let message = format!("The field {name} does not satisfy the policy of the form.");
            return Err(S3Error::new(Code::AccessDenied, message));
        }
        covered.insert(name);
    }
    covered.extend(FREE.map(str::to_string));
    let names = fields
        .values
        .iter()
        .map(|(name, _)| name.as_str())
        .chain(["bucket"]);
    let is_free = |name: &str| {
        name.starts_with("x-ignore-")
            || name.starts_with("x-amz-checksum-")
            || covered.contains(name)
    };
    match names.into_iter().find(|name| !is_free(name)) {
        None => Ok(lengths),
        Some("x-minio-fanout-list") => Err(S3Error::new(
            Code::NotImplemented,
            "This store does not support MinIO's fan-out uploads. Upload the object once, and copy \
             it to the other keys.",
        )),
        Some(name) => {
            let message = format!("The policy of the form has no condition for the field {name}.");
            Err(S3Error::new(Code::AccessDenied, message))
        }
    }
}

enum Operator {
    Equals,
    StartsWith,
}

enum Condition {
    /// Operator, name in lower case, and value.
    Field(Operator, String, String),
    Length(Lengths),
}

/// Parses `{"acl": "private"}`, `["eq", "$acl", "private"]`, `["starts-with", "$key", "x"]` or
/// `["content-length-range", 1, 10]`.
fn parse(condition: &Value) -> Result<Condition> {
    let field = |operator, name: &str, value: &str| {
        Condition::Field(operator, name.to_ascii_lowercase(), value.to_string())
    };
    let parsed = match condition {
        Value::Object(pairs) if pairs.len() == 1 => {
            let mut pairs = pairs.iter();
            let pair = pairs
                .next()
                .and_then(|(name, value)| Some((name, text_of(value)?)));
            pair.map(|(name, value)| field(Operator::Equals, name, &value))
        }
        Value::Array(parts) => match &parts[..] {
            [Value::String(operator), from, to]
                if operator.eq_ignore_ascii_case("content-length-range") =>
            {
                let range = length_of(from).zip(length_of(to));
                range.map(|(from, to)| Condition::Length(from..=to))
            }
            [Value::String(operator), Value::String(name), value]
                if let Some(value) = &text_of(value) =>
            {
                let name = name.strip_prefix('$').unwrap_or(name);
                match operator.to_ascii_lowercase().as_str() {
                    "eq" => Some(field(Operator::Equals, name, value)),
                    "starts-with" => Some(field(Operator::StartsWith, name, value)),
                    _ => None,
                }
            }
            _ => None,
        },
        _ => None,
    };
    parsed.ok_or_else(|| invalid(&format!("the policy has an invalid condition {condition}")))
}

/// Returns a JSON value as the text of a field. Numbers and booleans count too, because policies
/// contain conditions such as `"success_action_status": 201`.
fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Returns the number of bytes in `1048576`, `"1048576"` or `1e6`.
fn length_of(value: &Value) -> Option<u64> {
    let number: f64 = text_of(value)?.trim().parse().ok()?;
    (number >= 0.0 && number.fract() == 0.0).then_some(number as u64)
}

fn invalid(what: &str) -> S3Error {
    S3Error::new(
        Code::InvalidArgument,
        format!("The form is invalid: {what}."),
    )
}

#[cfg(test)]
mod tests {
    use hmac::{Hmac, KeyInit, Mac};
    use sha1::Sha1;

    use super::*;
    use crate::signature::sigv4::tests::{NOW, SECRET};

    /// Creates the fields of a form with this policy.
    fn form(policy: &str, more: &[(&str, &str)]) -> Fields {
        let policy = STANDARD.encode(policy);
        let fields = [
            ("key", "user/a.txt"),
            ("awsaccesskeyid", "K"),
            ("policy", policy.as_str()),
        ];
        let fields = fields.iter().chain(more);
        Fields {
            values: fields
                .map(|(name, value)| (name.to_string(), value.to_string()))
                .collect(),
            file_name: String::new(),
        }
    }

    #[test]
    fn conditions_are_checked() {
        let start = r#"{"expiration":"2013-05-24T00:00:10Z","conditions":[{"bucket":"b"}"#;
        let key = r#",["starts-with","$Key","user/"]"#;
        let acl = &[("acl", "private")][..];
        #[rustfmt::skip]
        let table = [
            (format!("{start}{key}]}}"), &[][..], Ok(0..=u64::MAX)),
            (format!("{start}{key},[\"content-length-range\",1,9]]}}"), &[], Ok(1..=9)),
            (format!("{start}{key}]}}"), &[("x-ignore-it", "1")], Ok(0..=u64::MAX)),
            (format!("{start}{key}]}}"), acl, Err(Code::AccessDenied)),
            (format!("{start}{key}]}}"), &[("x-minio-fanout-list", "{}")], Err(Code::NotImplemented)),
            (format!("{start}{key},{{\"ACL\":\"private\"}}]}}"), acl, Ok(0..=u64::MAX)),
            (format!("{start}{key},[\"eq\",\"$acl\",\"public\"]]}}"), acl, Err(Code::AccessDenied)),
            (format!("{start}]}}"), &[], Err(Code::AccessDenied)),
            (format!("{start}{key}]}}").replace("{\"bucket\":\"b\"}", "{\"bucket\":\"c\"}"), &[], Err(Code::AccessDenied)),
            (format!("{start}{key}]}}").replace("2013", "2012"), &[], Err(Code::AccessDenied)),
            (format!("{start}{key}]}}").replace("expiration", "EXPIRATION"), &[], Err(Code::InvalidArgument)),
            (format!("{start}{key}]}}").replace("2013-05-24", "soon"), &[], Err(Code::InvalidArgument)),
            (format!("{start}{key},{{}}]}}"), &[], Err(Code::InvalidArgument)),
            (format!("{start}{key},[\"content-length-range\",0]]}}"), &[], Err(Code::InvalidArgument)),
            (format!("{start}{key},[\"content-length-range\",-1,0]]}}"), &[], Err(Code::InvalidArgument)),
            ("x".to_string(), &[], Err(Code::InvalidArgument)),
        ];
        for (policy, more, expected) in table {
            let found = check(&form(&policy, more), "b", NOW).map_err(|error| error.code);
            assert_eq!(found, expected, "{policy} {more:?}");
        }
    }

    #[test]
    fn all_types_and_all_lengths_count() {
        let policy = r#"{"expiration":"2013-05-24T00:00:10Z","conditions":[{"bucket":"b"},
            {"key":"user/a.txt"},["starts-with","$Content-Type","image/"],
            ["content-length-range",1,9],["content-length-range",3,99]]}"#;
        for (media, expected) in [
            ("image/png", Ok(3..=9)),
            ("image/png, image/gif", Ok(3..=9)),
            ("image/png,text/html", Err(Code::AccessDenied)),
        ] {
            let found = check(&form(policy, &[("content-type", media)]), "b", NOW);
            assert_eq!(found.map_err(|error| error.code), expected, "{media}");
        }
    }

    #[test]
    fn signatures_are_verified() {
        // printf cG9saWN5 | openssl dgst -sha1 -hmac "$SECRET" -binary | base64
        let mut mac = Hmac::<Sha1>::new_from_slice(SECRET).unwrap();
        mac.update(b"cG9saWN5");
        let old = STANDARD.encode(mac.finalize().into_bytes());
        let credential = "K/20130524/us-east-1/s3/aws4_request";
        let key = signing_key(SECRET, "20130524/us-east-1/s3/aws4_request");
        let new = hex(&hmac(&key, b"cG9saWN5"));

        let old_form = form("policy", &[("signature", &old)]);
        let new_form = form(
            "policy",
            &[
                ("x-amz-signature", &new),
                ("x-amz-credential", credential),
                ("x-amz-date", "20130524T000000Z"),
            ],
        );
        let verify = |fields: &Fields, secret: &[u8], region: &str, now| {
            verify(fields, secret, Some(region), now).map_err(|error| error.code)
        };
        let week = 7 * 86_400;
        for (now, expected) in [
            (NOW, Ok(())),
            (NOW + week, Ok(())),
            (NOW + week + 1, Err(Code::RequestTimeTooSkewed)),
            (NOW - 3600, Err(Code::RequestTimeTooSkewed)),
        ] {
            assert_eq!(verify(&new_form, SECRET, "us-east-1", now), expected);
        }
        let other_region = verify(&new_form, SECRET, "eu", NOW);
        assert_eq!(other_region, Err(Code::AuthorizationHeaderMalformed));
        for fields in [old_form, new_form] {
            assert_eq!(verify(&fields, SECRET, "us-east-1", NOW), Ok(()));
            let refused = verify(&fields, b"other", "us-east-1", NOW);
            assert_eq!(refused, Err(Code::SignatureDoesNotMatch));
            assert_eq!(access_key(&fields), Ok(Some("K".to_string())));
        }
        assert!(verify(&form("policy", &[]), SECRET, "us-east-1", NOW).is_err());
        assert_eq!(access_key(&Fields::default()), Ok(None));
        let without_policy = Fields {
            values: vec![("awsaccesskeyid".into(), "K".into())],
            file_name: String::new(),
        };
        assert!(access_key(&without_policy).is_err());
    }
}
