//! The rules about which events a bucket sends to which *target* (a webhook or a message broker
//! that the operator has registered), and the documents of these events.
//!
//! Events are made from the bucket's *feed*, the ordered list of its changes.

use domain::BucketName;
use domain::feed::{ChangeKind, Cursor, Listed};
use domain::timestamp::rfc3339;
use percent_encoding::percent_encode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::{Code, Result, S3Error};
use crate::pattern::matches;
use crate::query::ENCODED_PATH;
use crate::xml::{Element, NAMESPACE, XmlWriter, malformed};

/// Maximum number of rules of a bucket.
const MAX_RULES: usize = 100;

/// The longest id, prefix or suffix, in bytes.
const MAX_TEXT: usize = 1024;

/// The names of events, without `s3:`. The last two exist only in MinIO. They create no object, so
/// `s3:ObjectCreated:*` does not match them.
const EVENTS: [(ChangeKind, &str); 12] = [
    (ChangeKind::Put, "ObjectCreated:Put"),
    (ChangeKind::Post, "ObjectCreated:Post"),
    (ChangeKind::Copy, "ObjectCreated:Copy"),
    (ChangeKind::Restore, "ObjectCreated:Copy"),
    (
        ChangeKind::Complete,
        "ObjectCreated:CompleteMultipartUpload",
    ),
    (ChangeKind::Delete, "ObjectRemoved:Delete"),
    (ChangeKind::Marker, "ObjectRemoved:DeleteMarkerCreated"),
    (ChangeKind::Tags, "ObjectTagging:Put"),
    (ChangeKind::NoTags, "ObjectTagging:Delete"),
    (ChangeKind::Acl, "ObjectAcl:Put"),
    (ChangeKind::Retention, "ObjectCreated:PutRetention"),
    (ChangeKind::LegalHold, "ObjectCreated:PutLegalHold"),
];

/// MinIO's names for the events on tags. A rule gets them only if it lists them. MinIO also sends
/// them for `s3:ObjectCreated:*`, but existing receivers of kvfs would take them for new objects.
const MINIO_TAG_EVENTS: [(ChangeKind, &str); 2] = [
    (ChangeKind::Tags, "ObjectCreated:PutTagging"),
    (ChangeKind::NoTags, "ObjectCreated:DeleteTagging"),
];

/// The groups of events that MinIO's clients ask for, and that this store never sends.
const SILENT_GROUPS: [&str; 7] = [
    "ObjectAccessed",
    "BucketCreated",
    "BucketRemoved",
    "Replication",
    "ObjectRestore",
    "ObjectTransition",
    "Scanner",
];

/// A placeholder for the client's address. The feed does not record it, but parsers of events
/// require a valid address.
const NO_ADDRESS: &str = "0.0.0.0";

/// A rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// The rule's name, which its events report as `configurationId`.
    pub id: String,
    /// The name of the target. The metadata's state machine reads this field too.
    pub target: String,
    /// The ARN of the target, as the client has written it.
    pub arn: String,
    /// Names of events, or patterns such as `s3:ObjectCreated:*`.
    pub events: Vec<String>,
    /// The prefix that keys must have.
    pub prefix: String,
    /// The suffix that keys must have.
    pub suffix: String,
}

/// The bucket that an event comes from.
pub struct Source<'a> {
    /// Its name.
    pub bucket: &'a BucketName,
    /// Its owner.
    pub owner: &'a str,
    /// The region of the store.
    pub region: &'a str,
    /// Any cursor in the bucket's feed, which identifies that feed.
    pub feed: Cursor,
}

impl Rule {
    /// Returns the document for a change, if the rule wants it.
    pub fn document(&self, source: &Source<'_>, change: &Listed) -> Option<Value> {
        let (row, key) = (&change.row, change.row.key.as_bytes());
        let name = self.event_name(row.kind).filter(|_| self.selects(key))?;

        let (bucket, feed) = (source.bucket, source.feed);
        let sequencer = format!(
            "{:08X}{:016X}{:016X}",
            feed.generation, feed.feed.0, change.number
        );
        let mut object = json!({
            "key": percent_encode(key, ENCODED_PATH).to_string().replace("%20", "+"),
            "sequencer": sequencer,
        });
        let is_about_after = row.kind != ChangeKind::Delete && row.before != row.after;
        if let Some(after) = row.after.as_ref().filter(|_| is_about_after) {
            object["size"] = after.size.into();
            object["eTag"] = after.etag.clone().into();
        } else if !is_removal(row.kind) {
            // The feed records no size and ETag for a change of a noncurrent version or of
            // attributes. Write placeholders, because parsers of events require these fields.
            // `describe` can fill them in.
            object["size"] = 0.into();
            object["eTag"] = "".into();
        }
        if let Some(version) = row.version {
            object["versionId"] = version.to_string().into();
        }

        // A receiver that was written for MinIO gets the names that it knows.
        let is_for_minio = self.is_for_minio();
        let name = format!("{}{name}", if is_for_minio { "s3:" } else { "" });
        let mut document = json!({ "Records": [{
            "eventVersion": "2.1",
            "eventSource": if is_for_minio { "minio:s3" } else { "aws:s3" },
            "awsRegion": source.region,
            "eventTime": rfc3339(change.time_ms),
            "eventName": name,
            "userIdentity": { "principalId": "" },
            "requestParameters": { "sourceIPAddress": NO_ADDRESS },
            "responseElements": { "x-amz-request-id": "", "x-amz-id-2": "" },
            "s3": {
                "s3SchemaVersion": "1.0",
                "configurationId": self.id,
                "bucket": {
                    "name": bucket.as_str(),
                    "ownerIdentity": { "principalId": source.owner },
                    "arn": format!("arn:aws:s3:::{bucket}"),
                },
                "object": object,
            },
        }]});
        if is_for_minio {
            document["EventName"] = name.into();
            document["Key"] = format!("{bucket}/{}", String::from_utf8_lossy(key)).into();
        }
        Some(document)
    }

    /// Returns whether the event document for a change needs details that only the stored version
    /// has.
    pub fn needs_version(&self, change: &Listed) -> bool {
        let row = &change.row;
        !is_removal(row.kind) && (self.is_for_minio() || row.before == row.after)
    }

    /// Adds the properties of the version that a document is about.
    pub fn describe(
        &self,
        document: &mut Value,
        size: u64,
        etag: &str,
        headers: &[(String, String)],
    ) {
        let object = &mut document["Records"][0]["s3"]["object"];
        if object["eTag"] == "" {
            object["size"] = size.into();
            object["eTag"] = etag.into();
        }
        for (name, value) in headers.iter().filter(|_| self.is_for_minio()) {
            // Each character of a stored value stands for one byte.
            let bytes = value.chars().map(|character| character as u8).collect();
            let value = String::from_utf8(bytes).unwrap_or_else(|_| value.clone());
            if name == "content-type" {
                object["contentType"] = value.clone().into();
            }
            object["userMetadata"][metadata_name(name)] = value.into();
        }
    }

    /// Fails if the rule names an event that this store never sends. A rule in MinIO's form may
    /// name those of `SILENT_GROUPS`, provided that it also names an event that is sent.
    pub fn check_events(&self) -> Result<()> {
        let is_sent = |pattern: &String| {
            EVENTS
                .iter()
                .any(|event| stands_for(pattern, event.0, event.1))
                || minio_tag_event(pattern).is_some()
        };
        let allows_silent = self.is_for_minio() && self.events.iter().any(is_sent);
        let is_allowed = |event: &String| is_sent(event) || allows_silent && is_silent(event);
        match self.events.iter().find(|event| !is_allowed(event)) {
            None => Ok(()),
            // The feed does not record whether a client or a lifecycle rule has made a delete.
            Some(pattern) if pattern.starts_with("s3:LifecycleExpiration:") => Err(S3Error::new(
                Code::NotImplemented,
                format!(
                    "This store sends no event {pattern}. Use s3:ObjectRemoved:*, which includes \
                     the deletes of lifecycle rules."
                ),
            )),
            Some(pattern) => Err(invalid(format!(
                "This store sends no event {pattern}. It has s3:ObjectCreated:*, \
                 s3:ObjectRemoved:*, s3:ObjectTagging:* and s3:ObjectAcl:Put."
            ))),
        }
    }

    /// Returns the name under which the rule asks for this kind of change, if it does.
    fn event_name(&self, kind: ChangeKind) -> Option<&'static str> {
        let (_, name) = EVENTS.into_iter().find(|event| event.0 == kind)?;
        self.events
            .iter()
            .find_map(|pattern| match minio_tag_event(pattern) {
                Some((listed, minio_name)) => (listed == kind).then_some(minio_name),
                None => stands_for(pattern, kind, name).then_some(name),
            })
    }

    /// Returns whether the order of the rule's events matters. MinIO has its own names for changes
    /// of tags, and the first event that matches a change gives it its name.
    pub fn depends_on_order(&self) -> bool {
        let is_of_minio = |pattern: &String| minio_tag_event(pattern).is_some();
        let is_of_aws = |pattern: &String| pattern.starts_with("s3:ObjectTagging:");
        self.events.iter().any(is_of_minio) && self.events.iter().any(is_of_aws)
    }

    /// Returns whether the rule sends MinIO's events, and treats `*` and `?` in its filter as
    /// wildcards.
    pub fn is_for_minio(&self) -> bool {
        self.arn.starts_with("arn:minio:")
    }

    /// Returns whether a key matches the rule's filter. In a filter, `*` is a wildcard for MinIO,
    /// and an ordinary character for AWS.
    fn selects(&self, key: &[u8]) -> bool {
        let Self { prefix, suffix, .. } = self;
        if !self.is_for_minio() {
            return key.starts_with(prefix.as_bytes()) && key.ends_with(suffix.as_bytes());
        }
        let key = String::from_utf8_lossy(key);
        matches(&format!("{prefix}*"), &key) && matches(&format!("*{suffix}"), &key)
    }
}

fn is_removal(kind: ChangeKind) -> bool {
    matches!(kind, ChangeKind::Delete | ChangeKind::Marker)
}

/// Returns MinIO's spelling of a header: `X-Amz-Meta-Color`, but `content-type`.
fn metadata_name(header: &str) -> String {
    if !header.starts_with("x-amz-meta-") {
        return header.into();
    }
    let pairs = std::iter::once('-')
        .chain(header.chars())
        .zip(header.chars());
    pairs
        .map(|(before, character)| {
            if before == '-' {
                character.to_ascii_uppercase()
            } else {
                character
            }
        })
        .collect()
}

fn stands_for(pattern: &str, kind: ChangeKind, name: &str) -> bool {
    let pattern = pattern.strip_prefix("s3:").unwrap_or_default();
    let is_in_group = !matches!(kind, ChangeKind::Retention | ChangeKind::LegalHold);
    let group = name.split_once(':').map(|(group, _)| group);
    pattern == name || is_in_group && pattern.strip_suffix(":*") == group
}

fn minio_tag_event(pattern: &str) -> Option<(ChangeKind, &'static str)> {
    let name = pattern.strip_prefix("s3:")?;
    MINIO_TAG_EVENTS.into_iter().find(|event| event.1 == name)
}

fn is_silent(pattern: &str) -> bool {
    let group = pattern
        .strip_prefix("s3:")
        .and_then(|rest| rest.split(':').next());
    group.is_some_and(|group| SILENT_GROUPS.contains(&group))
}

/// Parses the document of `PutBucketNotificationConfiguration`.
pub fn parse(document: &[u8]) -> Result<Vec<Rule>> {
    let root = Element::parse(document, "NotificationConfiguration")?;
    if let Some(other) = root
        .children
        .iter()
        .find(|child| child.name != "QueueConfiguration")
    {
        let name = &other.name;
        return Err(invalid(format!(
            "This store has no {name}. Name a target in a QueueConfiguration."
        )));
    }
    if root.children.len() > MAX_RULES {
        return Err(malformed(format!("expected at most {MAX_RULES} rules")));
    }

    let mut rules: Vec<Rule> = root.children.iter().map(rule).collect::<Result<_>>()?;
    for nth in 0..rules.len() {
        // A rule without an id is named after its position, or after the next number that is free.
        let mut number = nth + 1;
        while rules[nth].id.is_empty() {
            let id = format!("{}-{number}", rules[nth].target);
            if rules.iter().all(|other| other.id != id) {
                rules[nth].id = id;
            }
            number += 1;
        }
        let id = &rules[nth].id;
        if rules[..nth].iter().any(|other| other.id == *id) {
            return Err(invalid(format!("Two rules have the id {id}.")));
        }
    }
    Ok(rules)
}

/// Returns the name of the target that MinIO knows by this id and kind, such as `1` and `kafka`.
/// The name includes the kind, because MinIO's ids are unique only within a kind. MinIO's default
/// id `_` is an id like any other.
pub fn minio_target(id: &str, kind: &str) -> String {
    match kind {
        "webhook" => id.into(),
        _ => format!("{kind}-{id}"),
    }
}

/// Returns the name of the target that an ARN stands for, or `None` unless it is that of a queue.
/// The target need not have the kind in the ARN: `nats-1` can be a webhook that forwards to NATS.
pub fn target_of(arn: &str) -> Option<String> {
    match arn.split(':').collect::<Vec<_>>()[..] {
        ["arn", "minio", "sqs", _, id, kind] if !kind.is_empty() => Some(minio_target(id, kind)),
        ["arn", "kvfs" | "aws", "sqs", _, _, name] => Some(name.into()),
        _ => None,
    }
}

fn rule(element: &Element<'_>) -> Result<Rule> {
    element.only(&["Id", "Queue", "Event", "Filter"])?;
    let arn = element.required("Queue")?.trim();
    let target = target_of(arn)
        .ok_or_else(|| invalid(format!("The Queue is {arn}; expected arn:kvfs:sqs:::NAME.")))?;
    let events = element
        .all("Event")
        .map(|event| event.text.trim().to_string());
    let mut rule = Rule {
        id: element.text_of("Id")?.unwrap_or_default().into(),
        target,
        arn: arn.into(),
        events: events.collect(),
        ..Rule::default()
    };
    if rule.events.is_empty() {
        return Err(malformed("a rule needs an Event"));
    }
    rule.check_events()?;

    if let Some(filter) = element.child("Filter")? {
        read_filter(filter, &mut rule)?;
    }
    let texts = [&rule.id, &rule.arn, &rule.prefix, &rule.suffix];
    if texts.iter().any(|text| text.len() > MAX_TEXT) {
        return Err(invalid(format!(
            "An id, ARN or filter has at most {MAX_TEXT} bytes."
        )));
    }
    Ok(rule)
}

fn read_filter(filter: &Element<'_>, rule: &mut Rule) -> Result<()> {
    filter.only(&["S3Key"])?;
    let Some(key) = filter.child("S3Key")? else {
        return Ok(());
    };
    key.only(&["FilterRule"])?;
    for part in &key.children {
        let text = match &*part.required("Name")?.trim().to_ascii_lowercase() {
            "prefix" if rule.prefix.is_empty() => &mut rule.prefix,
            "suffix" if rule.suffix.is_empty() => &mut rule.suffix,
            _ => {
                return Err(invalid(
                    "A filter has at most one prefix and one suffix.".into(),
                ));
            }
        };
        *text = part.text_of("Value")?.unwrap_or_default().into();
    }
    Ok(())
}

/// Returns the part of a filter's prefix before its first wildcard. All keys that match the filter
/// begin with that part.
pub fn literal_prefix(prefix: &str) -> &str {
    prefix.split(['*', '?']).next().unwrap_or_default()
}

/// Returns the document of `GetBucketNotificationConfiguration`.
pub fn document(rules: &[Rule]) -> String {
    XmlWriter::document("NotificationConfiguration", NAMESPACE, |xml| {
        for rule in rules {
            xml.element("QueueConfiguration", |xml| write(rule, xml));
        }
    })
}

fn write(rule: &Rule, xml: &mut XmlWriter) {
    xml.text("Id", &rule.id);
    xml.text("Queue", &rule.arn);
    rule.events
        .iter()
        .for_each(|event| xml.text("Event", event));
    let parts = [("prefix", &rule.prefix), ("suffix", &rule.suffix)];
    let parts: Vec<_> = parts.iter().filter(|part| !part.1.is_empty()).collect();
    if parts.is_empty() {
        return;
    }
    xml.element("Filter", |xml| {
        xml.element("S3Key", |xml| {
            for (name, value) in parts {
                xml.element("FilterRule", |xml| {
                    xml.text("Name", name);
                    xml.text("Value", value);
                });
            }
        });
    });
}

fn invalid(message: String) -> S3Error {
    S3Error::new(Code::InvalidArgument, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_without_an_id_gets_one_that_no_other_rule_has() {
        let rule = |id: &str| {
            format!(
                "<QueueConfiguration><Id>{id}</Id><Queue>arn:kvfs:sqs:::hook</Queue>\
                 <Event>s3:ObjectCreated:*</Event></QueueConfiguration>"
            )
        };
        let rules = ["hook-2", "", "", "hook-4"].map(rule).concat();
        let text = format!("<NotificationConfiguration>{rules}</NotificationConfiguration>");
        let rules = parse(text.as_bytes()).unwrap();
        let ids: Vec<_> = rules.iter().map(|rule| &rule.id).collect();
        assert_eq!(ids, ["hook-2", "hook-3", "hook-5", "hook-4"]);
    }

    #[test]
    fn an_arn_names_its_target_and_is_returned_as_it_was_put() {
        for (arn, target) in [
            ("arn:kvfs:sqs:::orders", "orders"),
            ("arn:aws:sqs:eu-west-1:123456789012:kafka", "kafka"),
            ("arn:minio:sqs::_:webhook", "_"),
            ("arn:minio:sqs::kafka:webhook", "kafka"),
            ("arn:minio:sqs::_:kafka", "kafka-_"),
            ("arn:minio:sqs:us-east-1:PRIMARY:amqp", "amqp-PRIMARY"),
            ("arn:minio:sqs::1:nats", "nats-1"),
        ] {
            let queue = format!("<Queue>{arn}</Queue>");
            let put = format!(
                "<NotificationConfiguration><QueueConfiguration>{queue}<Event>s3:ObjectCreated:*\
                 </Event></QueueConfiguration></NotificationConfiguration>"
            );
            let rules = parse(put.as_bytes()).unwrap();
            assert_eq!(rules[0].target, target);
            assert!(document(&rules).contains(&queue), "{arn}");
        }
        for arn in ["arn:minio:sqs::1:", "arn:minio:sns::1:kafka", "orders"] {
            assert_eq!(target_of(arn), None);
        }
    }

    #[test]
    fn a_star_in_a_filter_is_a_wildcard_only_for_minio() {
        for (arn, prefix, suffix, key, expected) in [
            ("arn:minio:", "", "*.json", "report.json", true),
            ("arn:minio:", "", "*.json", "report.jsonl", false),
            ("arn:minio:", "in/*/raw", "", "in/7/raw/a", true),
            ("arn:minio:", "in/*", "", "bin/a", false),
            ("arn:aws:", "", "*.json", "report.json", false),
            ("arn:aws:", "", "*.json", "a*.json", true),
        ] {
            let rule = Rule {
                arn: arn.into(),
                prefix: prefix.into(),
                suffix: suffix.into(),
                ..Rule::default()
            };
            assert_eq!(rule.selects(key.as_bytes()), expected, "{rule:?} {key}");
        }
    }

    #[test]
    fn events_that_never_come_are_accepted_beside_others() {
        for (arn, events, expected) in [
            ("arn:minio:", "ObjectCreated:* ObjectAccessed:*", true),
            ("arn:minio:", "BucketCreated:* ObjectRemoved:*", true),
            ("arn:minio:", "ObjectAccessed:Get", false),
            ("arn:minio:", "ObjectCreated:* ObjectDeleted:*", false),
            ("arn:aws:", "ObjectCreated:* Replication:*", false),
        ] {
            let rule = Rule {
                arn: arn.into(),
                events: events
                    .split(' ')
                    .map(|event| format!("s3:{event}"))
                    .collect(),
                ..Rule::default()
            };
            assert_eq!(rule.check_events().is_ok(), expected, "{rule:?}");
        }
    }
}
