//! The warnings about a replication rule that the server accepts, but that probably does not do
//! what its author expects.

use http::HeaderMap;
use serde::{Deserialize, Serialize};

use crate::query;

/// The header with which a response carries a warning. Its value is percent-encoded.
pub const WARNING_HEADER: &str = "x-kvfs-warning";

/// A warning about one rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleWarning {
    /// Its kind.
    pub code: WarningKind,
    /// The target of the rule.
    pub target: String,
    /// The explanation for people.
    pub message: String,
}

/// The kind of a [`RuleWarning`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WarningKind {
    /// Another bucket is replicated to the same destination.
    MergesBuckets,
    /// The prefix looks like a pattern or a path, and matches no object.
    WildcardPrefix,
    /// The prefix matches no object of a bucket that is not empty.
    MatchesNothing,
    /// The target does not respond, or refuses the rule's requests.
    UnreachableTarget,
    /// The target has objects that have not come from replication.
    TargetHasObjects,
    /// The rule also passes on the deletes that the bucket's lifecycle rules make.
    PassesExpiries,
    /// The rule passes on deletes of versions, which the target's access key does not allow.
    DeletesRefused,
    /// A kind that only a later release knows.
    #[serde(other)]
    Unknown,
}

/// The response to `POST /BUCKET?replication-check`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checked {
    /// The warnings that the rules would get if they were stored.
    pub warnings: Vec<RuleWarning>,
}

/// Adds warnings to the headers of a response, for as long as they fit into the 4 KiB that common
/// proxies allow for all headers.
pub fn add_headers(headers: &mut HeaderMap, warnings: &[RuleWarning]) {
    let mut free: usize = 3 << 10;
    for warning in warnings {
        // A space needs no escape, but a comma does, because clients join headers with commas.
        let encoded = query::encode(warning.message.as_bytes()).replace("%20", " ");
        if let Some(left) = free.checked_sub(WARNING_HEADER.len() + encoded.len())
            && let Ok(value) = encoded.parse()
        {
            free = left;
            headers.append(WARNING_HEADER, value);
        }
    }
}

/// Returns the messages of the warnings in the headers of a response.
pub fn in_headers(headers: &HeaderMap) -> Vec<String> {
    let values = headers.get_all(WARNING_HEADER).iter();
    values
        .flat_map(|value| value.to_str().unwrap_or_default().split(','))
        .map(|text| String::from_utf8_lossy(&query::decode(text.trim())).into_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_carry_any_text_within_their_limit() {
        let warning = |message: &str| RuleWarning {
            code: WarningKind::WildcardPrefix,
            target: "site-b".into(),
            message: message.into(),
        };
        let odd = "100%20 a+b, \"ä\"\n";
        let mut headers = HeaderMap::new();
        let warnings = [warning(odd), warning(&"x".repeat(4000)), warning("last")];
        add_headers(&mut headers, &warnings);
        assert_eq!(in_headers(&headers), [odd, "last"]);
    }
}
