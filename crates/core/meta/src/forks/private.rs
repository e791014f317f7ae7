//! Makes a fork private. A fork is a new bucket that is copied from a source bucket. This module
//! removes permissions and Object Lock from the settings and attributes that it copies.
//!
//! The formats are those of `s3::store::attributes`, whose tests check that they match.

use std::collections::BTreeMap;

use domain::codec::{self, CodecError};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::bucket_settings::{Mode, owner_in};

/// The settings that a fork inherits. None of them grants access, deletes objects or sends data.
const INHERITED: [&str; 4] = ["encryption", "location", "ownership", "public_access"];

/// The number with which the S3 permission `FULL_CONTROL` is encoded in attributes.
const FULL_CONTROL: u32 = 0;

/// The first fields of the attributes of a version.
#[derive(Serialize, Deserialize)]
struct Head {
    owner: String,
    grants: Vec<(Grantee, u32)>,
    tags: Vec<(String, String)>,
    retention: Option<(Mode, u64)>,
    legal_hold: Option<bool>,
}

#[derive(Serialize, Deserialize)]
enum Grantee {
    User(String),
    Everybody,
    SignedIn,
}

/// Returns the settings of a fork, given the settings of its source.
pub fn private_settings(source: &[u8]) -> Vec<u8> {
    // A bucket that the native API has created has empty settings, which do not parse.
    let mut settings: BTreeMap<String, Value> = serde_json::from_slice(source).unwrap_or_default();
    settings.retain(|name, _| INHERITED.contains(&name.as_str()));

    let owner = owner_in(source);
    let acl = json!({ "grants": [[{ "User": owner }, "FullControl"]], "owner": owner });
    settings.insert("acl".into(), acl);
    settings.insert("is_fork".into(), true.into());
    settings.insert("owns_objects".into(), true.into());

    // Sort the fields, because all coordinators must produce the same bytes. Otherwise their order
    // would depend on whether serde_json was built with the feature `preserve_order`.
    let mut document = json!(settings);
    document.sort_all_objects();
    document.to_string().into_bytes()
}

/// Returns the attributes of a version with the private ACL of `owner`, and without a lock.
pub fn private_attributes(source: &[u8], owner: &str) -> Result<Vec<u8>, CodecError> {
    if source.is_empty() {
        return Ok(Vec::new());
    }
    let (head, rest) = codec::decode_first::<Head>(source)?;
    let mut attributes = codec::encode(&Head {
        owner: owner.into(),
        grants: vec![(Grantee::User(owner.into()), FULL_CONTROL)],
        tags: head.tags,
        retention: None,
        legal_hold: None,
    });
    attributes.extend(rest);
    Ok(attributes)
}
