//! Gives the keywords in the headers of a request the letter case of AWS's model.
//!
//! Clients do not all keep to that case. For example, AWS's own library aws-c-s3 sends
//! `full_object` for `FULL_OBJECT`. The case is corrected before policies and handlers see the
//! headers, so that `PUBLIC-READ` cannot evade a `Deny` of `public-read`. A signature is checked
//! against the headers as they were sent.

use std::borrow::Cow;

use axum::http::{HeaderMap, HeaderName, HeaderValue};

/// Corrects the letter case of all keywords. Copies the headers only if one of them changes.
pub(super) fn normalize(headers: &mut Cow<'_, HeaderMap>) {
    let mut pairs = headers.iter();
    if pairs.all(|(name, value)| corrected(name, value).is_none()) {
        return;
    }
    for (name, value) in headers.to_mut().iter_mut() {
        if let Some(keyword) = corrected(name, value) {
            *value = keyword;
        }
    }
}

/// Returns the value in the case of the model, or `None` if it has that case or is no keyword.
fn corrected(name: &HeaderName, value: &HeaderValue) -> Option<HeaderValue> {
    let sent = value.as_bytes();
    let one_of = |keywords: &[&str]| {
        let mut keywords = keywords.iter().map(|keyword| keyword.as_bytes());
        let found = keywords.find(|keyword| keyword.eq_ignore_ascii_case(sent));
        found.map(<[u8]>::to_vec)
    };
    let keyword = match name.as_str().strip_prefix("x-amz-")? {
        "acl" | "bucket-namespace" => sent.to_ascii_lowercase(),
        "checksum-type"
        | "copy-source-server-side-encryption-customer-algorithm"
        | "metadata-directive"
        | "object-lock-legal-hold"
        | "object-lock-mode"
        | "server-side-encryption-customer-algorithm"
        | "storage-class"
        | "tagging-directive" => sent.to_ascii_uppercase(),
        "object-ownership" => one_of(&[
            "BucketOwnerEnforced",
            "BucketOwnerPreferred",
            "ObjectWriter",
        ])?,
        "server-side-encryption" => one_of(&["AES256", "aws:kms", "aws:kms:dsse"])?,
        _ => return None,
    };
    // A change of case cannot make a header invalid.
    HeaderValue::from_bytes(&keyword)
        .ok()
        .filter(|keyword| keyword != value)
}
