//! The headers and the document of server-side encryption.
//!
//! No error message contains a client's SSE-C key, so that the key cannot end up in a log.

use api::headers::Named;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use domain::encryption::{BucketEncryption, ClientKey, DEFAULT_KEY, Encryption, key_name};
use domain::secret::is_key_name;
use http::HeaderMap;
use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use super::error::{Code, Result, S3Error};
use super::xml::{Element, NAMESPACE, XmlWriter, malformed};

/// The header that asks for SSE-S3 or SSE-KMS. It is also the prefix of all other encryption
/// headers, except those for a copy's source.
pub const TARGET: &str = "x-amz-server-side-encryption";

/// The beginning of the headers with the key of a copy's source.
pub const SOURCE: &str = "x-amz-copy-source-server-side-encryption";

const KEY_ID: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const AES256: &str = "AES256";
const KMS: &str = "aws:kms";

/// The longest id of a key, in bytes. An ARN with the longest name fits.
const MAX_KEY_ID: usize = 256;

/// The encryption settings of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// The encryption of new objects whose requests ask for none.
    pub default: Option<BucketEncryption>,
    /// The content of `BlockedEncryptionTypes`, if the document has that element.
    pub blocked: Option<Blocked>,
}

/// The encryption that a bucket refuses for new objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Blocked {
    /// `NONE`. It has no effect, but is stored because Terraform reads it back.
    Nothing,
    /// `SSE-C`, the encryption with a key that only the client has.
    ClientKeys,
}

fn invalid(message: impl Into<String>) -> S3Error {
    S3Error::new(Code::InvalidArgument, message.into())
}

fn lacking(what: &str) -> S3Error {
    S3Error::new(
        Code::NotImplemented,
        format!("This store does not support {what}."),
    )
}

/// Returns the encryption that the headers ask for.
pub fn wanted(headers: &HeaderMap) -> Result<Option<Encryption>> {
    if headers
        .named("x-amz-server-side-encryption-context")
        .is_some()
    {
        return Err(lacking("an encryption context"));
    }
    let (algorithm, key_id) = (single(headers, TARGET)?, single(headers, KEY_ID)?);
    match (algorithm, client_key(headers, TARGET)?) {
        (Some(_), Some(_)) => Err(invalid(format!(
            "Send either {TARGET} or a key of your own, not both."
        ))),
        (Some(algorithm), None) => Ok(Some(named(algorithm, key_id)?.encryption())),
        (None, _) if key_id.is_some() => Err(invalid(format!("{KEY_ID} needs {TARGET}: {KMS}."))),
        (None, key) => Ok(key.map(Encryption::Client)),
    }
}

/// Returns the key of SSE-C in the headers that begin with `prefix`, if they have one.
pub fn client_key(headers: &HeaderMap, prefix: &str) -> Result<Option<ClientKey>> {
    if !headers.keys().any(|name| name.as_str().starts_with(prefix)) {
        return Ok(None);
    }
    let name = |last| format!("{prefix}-customer-{last}");
    let [algorithm, key, md5] = ["algorithm", "key", "key-md5"].map(name);
    let sent = (
        single(headers, &algorithm)?,
        single(headers, &key)?,
        single(headers, &md5)?,
    );
    let (sent_algorithm, sent_key, sent_md5) = match sent {
        (None, None, None) => return Ok(None),
        (Some(algorithm), Some(key), Some(md5)) => (algorithm, key, md5),
        _ => {
            return Err(invalid(format!(
                "Send all of {algorithm}, {key} and {md5}."
            )));
        }
    };
    if sent_algorithm != AES256 {
        return Err(invalid(format!("{algorithm} must be {AES256}.")));
    }
    let bytes = BASE64_STANDARD
        .decode(sent_key)
        .ok()
        .and_then(|bytes| bytes.try_into().ok());
    let found =
        ClientKey(bytes.ok_or_else(|| invalid(format!("{key} must be 32 bytes in base64.")))?);
    if digest(&found) != sent_md5 {
        return Err(invalid(format!(
            "{md5} is not the MD5 of the key in base64."
        )));
    }
    Ok(Some(found))
}

/// Returns the headers that tell the client about an encryption.
pub fn describe(encryption: &Encryption) -> Vec<(&'static str, String)> {
    match encryption {
        Encryption::Managed => vec![(TARGET, AES256.into())],
        Encryption::Named(name) => vec![(TARGET, KMS.into()), (KEY_ID, name.clone())],
        Encryption::Client(key) => vec![
            (
                "x-amz-server-side-encryption-customer-algorithm",
                AES256.into(),
            ),
            ("x-amz-server-side-encryption-customer-key-md5", digest(key)),
        ],
    }
}

/// Parses the encryption settings of a bucket.
pub fn parse(document: &[u8]) -> Result<Configuration> {
    let root = Element::parse(document, "ServerSideEncryptionConfiguration")?;
    root.only(&["Rule"])?;
    let rule = root
        .child("Rule")?
        .ok_or_else(|| malformed("there is no Rule"))?;
    rule.only(&[
        "ApplyServerSideEncryptionByDefault",
        "BucketKeyEnabled",
        "BlockedEncryptionTypes",
    ])?;
    let blocked = rule.child("BlockedEncryptionTypes")?;
    let blocked = blocked.map_or(Ok(None), parse_blocked)?;
    let Some(default) = rule.child("ApplyServerSideEncryptionByDefault")? else {
        if blocked.is_none() {
            return Err(malformed("there is no ApplyServerSideEncryptionByDefault"));
        }
        return Ok(Configuration {
            default: None,
            blocked,
        });
    };
    default.only(&["SSEAlgorithm", "KMSMasterKeyID"])?;
    let key_id = default
        .text_of("KMSMasterKeyID")?
        .filter(|id| !id.is_empty());
    let default = Some(BucketEncryption {
        has_bucket_key: rule.flag("BucketKeyEnabled")?,
        ..named(default.required("SSEAlgorithm")?, key_id)?
    });
    Ok(Configuration { default, blocked })
}

/// Returns the document that sets a default encryption, and blocks nothing.
pub fn document(default: &BucketEncryption) -> String {
    write(Some(default), None)
}

impl Configuration {
    /// The reverse of [`parse`]. Returns `None` if nothing is set.
    pub fn document(&self) -> Option<String> {
        let is_set = self.default.is_some() || self.blocked.is_some();
        is_set.then(|| write(self.default.as_ref(), self.blocked))
    }
}

fn parse_blocked(element: &Element<'_>) -> Result<Option<Blocked>> {
    element.only(&["EncryptionType"])?;
    match element.text_of("EncryptionType")? {
        None => Ok(None),
        Some("NONE") => Ok(Some(Blocked::Nothing)),
        Some("SSE-C") => Ok(Some(Blocked::ClientKeys)),
        Some(_) => Err(malformed("EncryptionType must be SSE-C or NONE")),
    }
}

fn write(default: Option<&BucketEncryption>, blocked: Option<Blocked>) -> String {
    XmlWriter::document("ServerSideEncryptionConfiguration", NAMESPACE, |xml| {
        xml.element("Rule", |xml| {
            if let Some(default) = default {
                xml.element("ApplyServerSideEncryptionByDefault", |xml| {
                    xml.text("SSEAlgorithm", if default.is_kms { KMS } else { AES256 });
                    if let Some(id) = &default.key_id {
                        xml.text("KMSMasterKeyID", id);
                    }
                });
                xml.text("BucketKeyEnabled", default.has_bucket_key);
            }
            if let Some(blocked) = blocked {
                let name = match blocked {
                    Blocked::Nothing => "NONE",
                    Blocked::ClientKeys => "SSE-C",
                };
                xml.element("BlockedEncryptionTypes", |xml| {
                    xml.text("EncryptionType", name)
                });
            }
        });
    })
}

fn named(algorithm: &str, key_id: Option<&str>) -> Result<BucketEncryption> {
    let id = key_id.unwrap_or(DEFAULT_KEY);
    match algorithm {
        AES256 if key_id.is_some() => Err(invalid(format!(
            "The id of a key needs the algorithm {KMS}."
        ))),
        KMS if id.len() > MAX_KEY_ID || !is_key_name(key_name(id)) => Err(invalid(
            "The id of the key is neither the name of a key, nor an ARN or alias with one.",
        )),
        AES256 | KMS => Ok(BucketEncryption {
            is_kms: algorithm == KMS,
            key_id: key_id.map(Into::into),
            has_bucket_key: false,
        }),
        "aws:kms:dsse" => Err(lacking(algorithm)),
        _ => Err(invalid(format!(
            "The algorithm of the encryption must be {AES256} or {KMS}."
        ))),
    }
}

/// Returns the value of a header, and fails if it is repeated with another value. A policy checks
/// only the first value, so a second one could bypass the policy.
fn single<'h>(headers: &'h HeaderMap, name: &str) -> Result<Option<&'h str>> {
    let mut values = headers.all_named(name);
    let first = values.next();
    if values.any(|other| Some(other) != first) {
        return Err(invalid(format!("{name} has two values.")));
    }
    let text = first.map(|value| value.to_str()).transpose();
    text.map_err(|_| invalid(format!("The value of {name} is not printable ASCII.")))
}

fn digest(key: &ClientKey) -> String {
    BASE64_STANDARD.encode(Md5::digest(key.0))
}
