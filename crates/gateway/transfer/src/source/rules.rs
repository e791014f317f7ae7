//! Reads the rules of a bucket in the source of a move, by which a delete there could destroy or
//! disturb more than one version.

use client::ErrorCode;
use domain::moving::freeing::SourceRules;
use http::{Method, StatusCode};
use s3_wire::error::Result as Parsed;
use s3_wire::xml::Element;

use super::{Source, SourceResult, failure, status_of};
use crate::remote::Request;
use crate::settings::document;

/// A kind of rule.
struct Kind {
    subresource: &'static str,
    root: &'static str,
    /// Returns whether one child of the document's root is such a rule.
    applies: fn(&Element<'_>) -> Parsed<bool>,
}

const REPLICATION: Kind = Kind {
    subresource: "replication",
    root: "ReplicationConfiguration",
    applies: replicates_deletes,
};

const NOTIFICATION: Kind = Kind {
    subresource: "notification",
    root: "NotificationConfiguration",
    applies: |_| Ok(true),
};

const LIFECYCLE: Kind = Kind {
    subresource: "lifecycle",
    root: "LifecycleConfiguration",
    applies: expires,
};

impl Source {
    /// Returns the rules that a bucket has right now.
    pub async fn rules(&self, bucket: &str) -> SourceResult<SourceRules> {
        let replicates_deletes = self.has_rule(bucket, &REPLICATION).await?;
        let sends_events = self.has_rule(bucket, &NOTIFICATION).await?;
        let expires = self.has_rule(bucket, &LIFECYCLE).await?;
        Ok(SourceRules {
            replicates_deletes: replicates_deletes == Some(true),
            sends_events: sends_events == Some(true),
            expires: expires == Some(true),
            is_hidden: [replicates_deletes, sends_events, expires].contains(&None),
        })
    }

    /// Returns whether a bucket has a rule of this kind, or `None` if the source does not tell.
    async fn has_rule(&self, bucket: &str, kind: &Kind) -> SourceResult<Option<bool>> {
        let request = Request::new(Method::GET, bucket, "").with(kind.subresource, "");
        let response = match self.remote.fetch(&request).await {
            Err(error) if error.is_unsupported() => return Ok(Some(false)),
            Err(error)
                if error.is_one_of(&[ErrorCode::AccessDenied])
                    || matches!(status_of(&error), Some(400 | 405)) =>
            {
                return Ok(None);
            }
            // A proxy sends a bare 404 while the store behind it is down.
            Err(error) if error.is_one_of(&[ErrorCode::Status(StatusCode::NOT_FOUND)]) => {
                return Err(failure(&error));
            }
            response => response,
        };
        let found = document(response).map_err(|error| failure(&error))?;
        // A document that cannot be parsed may have any rule.
        Ok(found.map_or(Some(false), |text| kind.is_in(&text).ok()))
    }
}

impl Kind {
    fn is_in(&self, text: &[u8]) -> Parsed<bool> {
        let root = Element::parse(text, self.root)?;
        for child in &root.children {
            if (self.applies)(child)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn replicates_deletes(rule: &Element<'_>) -> Parsed<bool> {
    if rule.name != "Rule" || !is_enabled(rule)? {
        return Ok(false);
    }
    // A rule of the first schema of AWS has no switch, and replicates delete markers.
    let of_markers = rule.child("DeleteMarkerReplication")?;
    let of_versions = rule.child("DeleteReplication")?;
    Ok(of_markers.map_or(Ok(true), is_enabled)? || of_versions.map_or(Ok(false), is_enabled)?)
}

fn expires(rule: &Element<'_>) -> Parsed<bool> {
    // This also covers `NoncurrentVersionExpiration`, and the extensions of MinIO.
    let mut actions = rule.children.iter();
    Ok(is_enabled(rule)? && actions.any(|action| action.name.ends_with("Expiration")))
}

fn is_enabled(element: &Element<'_>) -> Parsed<bool> {
    Ok(element.text_of("Status")?.map(str::trim) != Some("Disabled"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_enabled_rules_that_react_to_deletes_or_delete_count() {
        let switch =
            |name: &str, status: &str| format!("<{name}><Status>{status}</Status></{name}>");
        let no_markers = switch("DeleteMarkerReplication", "Disabled");
        let markers = switch("DeleteMarkerReplication", "Enabled");
        let versions = no_markers.clone() + &switch("DeleteReplication", "Enabled");
        let rule =
            |status: &str, rest: &str| format!("<Rule><Status>{status}</Status>{rest}</Rule>");
        #[rustfmt::skip]
        let cases = [
            (&REPLICATION,  rule("Enabled", &no_markers),                       false),
            (&REPLICATION,  rule("Enabled", &markers),                          true),
            (&REPLICATION,  rule("Enabled", &versions),                         true),
            (&REPLICATION,  rule("Enabled", ""),                                true),
            (&REPLICATION,  "<Role/>".to_string() + &rule("Disabled", &versions), false),
            (&NOTIFICATION, String::new(),                                      false),
            (&NOTIFICATION, "<EventBridgeConfiguration/>".to_string(),          true),
            (&LIFECYCLE,    rule("Enabled", "<Expiration/>"),                   true),
            (&LIFECYCLE,    rule("Enabled", "<NoncurrentVersionExpiration/>"),  true),
            (&LIFECYCLE,    rule("Disabled", "<Expiration/>"),                  false),
            (&LIFECYCLE,    rule("Enabled", "<AbortIncompleteMultipartUpload/>"), false),
        ];
        for (kind, content, expected) in cases {
            let text = format!("<{0}>{content}</{0}>", kind.root);
            assert_eq!(kind.is_in(text.as_bytes()).ok(), Some(expected), "{text}");
        }
    }
}
