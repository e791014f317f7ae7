//! The replication rules of a bucket, and the report of their progress.
//!
//! A *target* is another store, or one bucket there, that the operator has registered under a name.
//! A rule names its target by an ARN. The tools of AWS and MinIO each accept only their own form of
//! ARN, so three forms name the target `site-b`: `arn:kvfs:s3:::site-b`, `arn:aws:s3:::site-b`, and
//! `arn:minio:replication::site-b:BUCKET`. The first two can end with `/BUCKET`, to state
//! explicitly which bucket at the target is meant to receive the copies.

pub mod differences;
mod extras;
mod merged;
pub mod rule_warnings;

use domain::feed::prefixes::Prefixes;
use serde::{Deserialize, Serialize};

use self::extras::EchoedAwsElements;
use crate::error::{Code, Result, S3Error};
use crate::settings::replication::rule_warnings::RuleWarning;
use crate::xml::{Element, NAMESPACE, XmlWriter, malformed};

/// Maximum number of rules of a bucket.
pub const MAX_RULES: usize = 16;

/// Maximum length of an id, a prefix, an ARN or a role, in bytes.
const MAX_TEXT_BYTES: usize = 1024;

const ROOT_ELEMENT: &str = "ReplicationConfiguration";

/// A replication rule. The metadata's state machine reads some fields as a
/// [`domain::feed::replication::RuleScope`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rule {
    /// The name that the client has given to the rule.
    pub id: String,
    /// The name of the target. The rules for one target are [merged](Self::merged).
    pub target: String,
    /// Only keys that begin with this text are copied.
    pub prefix: String,
    /// Whether the rule is paused.
    pub is_disabled: bool,
    /// Whether delete markers are left out.
    pub skips_markers: bool,
    /// Whether deletes that destroy data at the target are passed on.
    pub deletes_versions: bool,
    /// Whether tags are left out. This applies only to a target that gets current objects, and not
    /// all versions.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skips_tags: bool,
    /// Whether the client wants the existing objects left out. A rule always copies existing
    /// objects, so a rule with this flag is accepted only if there are none.
    pub skips_existing: bool,
    /// For a [merged](Self::merged) rule, the prefixes of the rules that it combines. A merged rule
    /// is never stored.
    #[serde(skip)]
    pub merged_prefixes: Option<Prefixes>,
    /// How the client has written the rule.
    pub spelling: EchoedFields,
}

/// The parts of a rule that have no effect. They are stored because Terraform reads them back, and
/// compares them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EchoedFields {
    role: String,
    arn: Option<String>,
    priority: Option<u32>,
    /// Whether the rule has the older form of S3, with a `Prefix` in place of a `Filter`.
    lacks_filter: bool,
    names_storage_class: bool,
    names_existing_objects: bool,
    names_replica_changes: bool,
    #[serde(skip_serializing_if = "EchoedAwsElements::is_empty")]
    extras: EchoedAwsElements,
}

/// The response to `GET /BUCKET?replication-status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The rules of the bucket.
    pub rules: Vec<RuleReport>,
}

/// The progress of the rules for one target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleReport {
    /// The name of the target.
    pub target: String,
    /// The text with which all [`Self::prefixes`] begin.
    pub prefix: String,
    /// The key prefixes that the rules copy.
    pub prefixes: Vec<String>,
    /// Whether delete markers are left out.
    #[serde(default)]
    pub skips_markers: bool,
    /// Whether deletes that destroy data at the target are passed on.
    pub deletes_versions: bool,
    /// Whether the target gets all versions, or only current objects. `None` until it responds.
    pub has_versions: Option<bool>,
    /// Whether the existing objects are still being compared and copied.
    pub is_comparing: bool,
    /// The last key that this comparison has finished.
    pub compared_up_to: Option<String>,
    /// The number of the last change that the rule has handled, in the bucket's ordered list of
    /// changes.
    pub position: u64,
    /// The number of changes that have not been sent yet.
    pub waiting: u64,
    /// The age of the oldest of these changes.
    pub lag_seconds: u64,
    /// Why nothing is copied at the moment.
    pub problem: Option<String>,
    /// The number of objects that could not be copied.
    pub failed: u64,
    /// The first of these objects.
    pub failures: Vec<FailedObject>,
    /// Where the bucket and its target differed in the latest comparison, apart from failures.
    #[serde(default)]
    pub differences: crate::settings::replication::differences::DifferenceReport,
    /// The name of the bucket at the target. `None` if the target was removed.
    pub destination: Option<String>,
    /// The reasons for which the rule may not do what its author expects.
    #[serde(default)]
    pub warnings: Vec<RuleWarning>,
}

/// An object that could not be copied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedObject {
    /// Its key.
    pub key: String,
    /// The error of the last attempt.
    pub reason: String,
}

/// Returns the ARN of the target with this name.
pub fn arn_of(target: &str) -> String {
    format!("arn:kvfs:s3:::{target}")
}

/// Returns the name of the target in an ARN.
pub fn target_name_in_arn(arn: &str) -> Result<&str> {
    let without_bucket = arn.split_once('/').map_or(arn, |(target, _)| target);
    match without_bucket.split(':').collect::<Vec<_>>()[..] {
        ["arn", _, "s3", "", "", name] | ["arn", "minio", "replication", _, name, _]
            if domain::secret::is_key_name(name) =>
        {
            Ok(name)
        }
        _ => Err(invalid(
            "The destination must be arn:kvfs:s3:::NAME, with a name from `kvfs target list`.",
        )),
    }
}

/// Parses the rules of a bucket.
pub fn parse(document: &[u8]) -> Result<Vec<Rule>> {
    let root = Element::parse(document, ROOT_ELEMENT)?;
    root.only(&["Role", "Rule"])?;
    let role = bounded_text(&root, "Role")?;
    let rules = root.all("Rule").map(|rule| Rule::parse(rule, &role));
    let mut rules = rules.collect::<Result<Vec<Rule>>>()?;
    if !(1..=MAX_RULES).contains(&rules.len()) {
        return Err(malformed(format!("expected 1 to {MAX_RULES} rules")));
    }
    merged::assign_ids(&mut rules)?;
    merged::check_options(&rules)?;
    Ok(rules)
}

/// Writes the rules of a bucket.
pub fn document(rules: &[Rule]) -> String {
    XmlWriter::document(ROOT_ELEMENT, NAMESPACE, |xml| {
        xml.text(
            "Role",
            rules.first().map_or("", |rule| rule.spelling.role.as_str()),
        );
        for rule in rules {
            xml.element("Rule", |xml| rule.write(xml));
        }
    })
}

/// Returns the id of the rule that the servers add to each bucket if a target has a site rule.
pub fn site_rule_id(target: &str) -> String {
    format!("all-buckets-{target}")
}

impl Rule {
    /// Returns whether the servers have added the rule, because its target has a site rule.
    pub fn is_from_site_rule(&self) -> bool {
        self.id == site_rule_id(&self.target)
    }

    /// Returns a copy without the id and the priority, which no two rules should share.
    #[must_use]
    pub fn without_id_and_priority(&self) -> Self {
        let mut rule = self.clone();
        rule.id.clear();
        rule.spelling.priority = None;
        rule
    }

    /// Returns the ARN by which the rule names its target.
    pub fn arn(&self) -> String {
        self.spelling
            .arn
            .clone()
            .unwrap_or_else(|| arn_of(&self.target))
    }

    /// Returns the bucket at the target that the rule's ARN names, if it names one.
    pub fn destination_bucket(&self) -> Option<&str> {
        let arn = self.spelling.arn.as_deref()?.trim();
        let separator = if arn.starts_with("arn:minio:replication:") {
            ':'
        } else {
            '/'
        };
        Some(arn.rsplit_once(separator)?.1)
    }

    /// Returns the rule with an ARN that names this bucket at the target.
    pub fn with_destination_bucket(mut self, bucket: &str) -> Self {
        self.spelling.arn = Some(format!("{}/{bucket}", arn_of(&self.target)));
        self
    }

    fn parse(rule: &Element<'_>, role: &str) -> Result<Self> {
        rule.only(&[
            "ID",
            "Status",
            "Priority",
            "Prefix",
            "Filter",
            "Destination",
            "DeleteMarkerReplication",
            "DeleteReplication",
            "TagReplication",
            "ExistingObjectReplication",
            "SourceSelectionCriteria",
        ])?;
        let destination = rule.child("Destination")?;
        let destination = destination.ok_or_else(|| malformed("Rule has no Destination"))?;
        destination.only(&[
            "Bucket",
            "StorageClass",
            "Account",
            "AccessControlTranslation",
            "EncryptionConfiguration",
            "Metrics",
            "ReplicationTime",
        ])?;
        let arn = bounded_text(destination, "Bucket")?;
        let target = target_name_in_arn(arn.trim())?.to_string();
        let class = bounded_text(destination, "StorageClass")?;
        if !matches!(class.as_str(), "" | "STANDARD") {
            return Err(unsupported(
                "A replication rule cannot change the storage class.",
            ));
        }

        let copies_existing = switch(rule, "ExistingObjectReplication")?;
        let mut replica_changes = None;
        let criteria = rule.child("SourceSelectionCriteria")?;
        if let Some(criteria) = criteria {
            criteria.only(&["ReplicaModifications", "SseKmsEncryptedObjects"])?;
            replica_changes = switch(criteria, "ReplicaModifications")?;
        }
        if replica_changes == Some(false) {
            return Err(unsupported(
                "ReplicaModifications cannot be disabled. With mc, add metadata-sync to \
                 --replicate.",
            ));
        }

        let priority = rule
            .text_of("Priority")?
            .map(|text| text.trim().parse::<u32>());
        Ok(Self {
            id: bounded_text(rule, "ID")?,
            target,
            prefix: prefix_in(rule)?,
            is_disabled: !is_enabled(rule)?,
            skips_markers: switch(rule, "DeleteMarkerReplication")? == Some(false),
            deletes_versions: switch(rule, "DeleteReplication")? == Some(true),
            skips_tags: switch(rule, "TagReplication")? == Some(false),
            skips_existing: copies_existing == Some(false),
            merged_prefixes: None,
            spelling: EchoedFields {
                role: role.into(),
                arn: Some(arn),
                priority: priority
                    .transpose()
                    .map_err(|_| malformed("Priority is not a number"))?,
                lacks_filter: rule.child("Filter")?.is_none(),
                names_storage_class: !class.is_empty(),
                names_existing_objects: copies_existing.is_some(),
                names_replica_changes: replica_changes.is_some(),
                extras: EchoedAwsElements::parse(destination, criteria)?,
            },
        })
    }

    fn write(&self, xml: &mut XmlWriter) {
        let switch = |xml: &mut XmlWriter, name: &str, is_on: bool| {
            xml.element(name, |xml| xml.text("Status", status(is_on)));
        };
        let spelling = &self.spelling;
        xml.text("ID", &self.id);
        xml.text("Status", status(!self.is_disabled));
        if let Some(priority) = spelling.priority {
            xml.text("Priority", priority);
        }
        if spelling.lacks_filter {
            xml.text("Prefix", &self.prefix);
        } else {
            xml.element("Filter", |xml| xml.text("Prefix", &self.prefix));
        }
        if self.skips_markers || !spelling.lacks_filter {
            switch(xml, "DeleteMarkerReplication", !self.skips_markers);
        }
        switch(xml, "DeleteReplication", self.deletes_versions);
        if self.skips_tags {
            switch(xml, "TagReplication", false);
        }
        if spelling.names_existing_objects || self.skips_existing {
            switch(xml, "ExistingObjectReplication", !self.skips_existing);
        }
        if spelling.names_replica_changes || spelling.extras.names_kms_objects {
            xml.element("SourceSelectionCriteria", |xml| {
                if spelling.extras.names_kms_objects {
                    switch(xml, "SseKmsEncryptedObjects", true);
                }
                if spelling.names_replica_changes {
                    switch(xml, "ReplicaModifications", true);
                }
            });
        }
        xml.element("Destination", |xml| {
            xml.text("Bucket", self.arn());
            if spelling.names_storage_class {
                xml.text("StorageClass", "STANDARD");
            }
            spelling.extras.write_destination(xml);
        });
    }
}

/// Returns the prefix of a rule. It can appear in three places, and `mc` sends the unused places as
/// empty elements.
fn prefix_in(rule: &Element<'_>) -> Result<String> {
    let mut prefix_parents = vec![rule];
    if let Some(filter) = rule.child("Filter")? {
        filter.lacks(&["Not"])?;
        filter.only(&["Prefix", "And", "Tag"])?;
        prefix_parents.push(filter);
        if let Some(and) = filter.child("And")? {
            and.lacks(&["Not"])?;
            and.only(&["Prefix", "Tag"])?;
            prefix_parents.push(and);
        }
    }
    let mut prefixes = Vec::new();
    for parent in prefix_parents {
        if parent.all("Tag").any(|tag| tag.only(&[]).is_err()) {
            return Err(unsupported(
                "A replication rule can filter by a prefix, but not by tags.",
            ));
        }
        prefixes.push(bounded_text(parent, "Prefix")?);
    }
    prefixes.retain(|prefix| !prefix.is_empty());
    prefixes.dedup();
    if prefixes.len() > 1 {
        return Err(malformed("Rule has more than one Prefix"));
    }
    Ok(prefixes.pop().unwrap_or_default())
}

/// Returns the status of an optional feature. `mc` sends an empty status for an absent feature.
fn switch(parent: &Element<'_>, name: &str) -> Result<Option<bool>> {
    let Some(feature) = parent.child(name)? else {
        return Ok(None);
    };
    feature.only(&["Status"])?;
    if bounded_text(feature, "Status")?.is_empty() {
        return Ok(None);
    }
    is_enabled(feature).map(Some)
}

fn status(is_enabled: bool) -> &'static str {
    if is_enabled { "Enabled" } else { "Disabled" }
}

fn is_enabled(element: &Element<'_>) -> Result<bool> {
    match element.required("Status")?.trim() {
        "Enabled" => Ok(true),
        "Disabled" => Ok(false),
        _ => Err(malformed("Status must be Enabled or Disabled")),
    }
}

fn bounded_text(parent: &Element<'_>, name: &str) -> Result<String> {
    let text = parent.text_of(name)?.unwrap_or_default();
    if text.len() > MAX_TEXT_BYTES {
        return Err(malformed(format!(
            "{name} is longer than {MAX_TEXT_BYTES} bytes"
        )));
    }
    Ok(text.into())
}

fn invalid(message: &'static str) -> S3Error {
    S3Error::new(Code::InvalidArgument, message)
}

fn unsupported(message: &'static str) -> S3Error {
    S3Error::new(Code::NotImplemented, message)
}
