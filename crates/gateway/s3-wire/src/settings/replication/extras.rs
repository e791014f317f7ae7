//! The elements of Amazon S3's replication rules that ask for what kvfs always does.
//!
//! A replica belongs to the owner of the target's bucket, objects with SSE-KMS are copied, each
//! rule has metrics, and each change is sent at once. So these elements change nothing. They are
//! stored only because Terraform reads them back, and compares them.

use serde::{Deserialize, Serialize};

use super::{bounded_text, is_enabled, switch, unsupported};
use crate::error::Result;
use crate::xml::{Element, XmlWriter, malformed};

/// The elements of this kind that a rule has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct EchoedAwsElements {
    account: String,
    names_owner: bool,
    /// Whether the rule has `SseKmsEncryptedObjects`, which is not a part of its destination.
    pub names_kms_objects: bool,
    metrics: Option<TimedSwitch>,
    replication_time: Option<TimedSwitch>,
}

/// An element with a status, and optionally a number of minutes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TimedSwitch {
    is_enabled: bool,
    minutes: Option<u32>,
}

impl EchoedAwsElements {
    /// Parses the elements `Destination` and `SourceSelectionCriteria` of a rule.
    pub fn parse(destination: &Element<'_>, criteria: Option<&Element<'_>>) -> Result<Self> {
        if let Some(encryption) = destination.child("EncryptionConfiguration")? {
            encryption.only(&["ReplicaKmsKeyID"])?;
            if !bounded_text(encryption, "ReplicaKmsKeyID")?.is_empty() {
                return Err(unsupported(
                    "A replication rule cannot choose the KMS key of its replicas. Remove \
                     ReplicaKmsKeyID, and set the default encryption of the target's bucket.",
                ));
            }
        }
        let kms_objects = match criteria {
            Some(criteria) => switch(criteria, "SseKmsEncryptedObjects")?,
            None => None,
        };
        if kms_objects == Some(false) {
            return Err(unsupported(
                "SseKmsEncryptedObjects cannot be disabled, because a replication rule always \
                 copies the objects that are encrypted with SSE-KMS.",
            ));
        }

        let translation = destination.child("AccessControlTranslation")?;
        if let Some(translation) = translation {
            translation.only(&["Owner"])?;
            if translation.required("Owner")?.trim() != "Destination" {
                return Err(malformed("Owner must be Destination"));
            }
        }
        Ok(Self {
            account: bounded_text(destination, "Account")?,
            names_owner: translation.is_some(),
            names_kms_objects: kms_objects.is_some(),
            metrics: TimedSwitch::parse(destination, "Metrics", "EventThreshold")?,
            replication_time: TimedSwitch::parse(destination, "ReplicationTime", "Time")?,
        })
    }

    /// Returns whether the rule has none of these elements.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Writes the elements that belong into `Destination`.
    pub fn write_destination(&self, xml: &mut XmlWriter) {
        if !self.account.is_empty() {
            xml.text("Account", &self.account);
        }
        if self.names_owner {
            xml.element("AccessControlTranslation", |xml| {
                xml.text("Owner", "Destination");
            });
        }
        if let Some(time) = &self.replication_time {
            xml.element("ReplicationTime", |xml| time.write(xml, "Time"));
        }
        if let Some(metrics) = &self.metrics {
            xml.element("Metrics", |xml| metrics.write(xml, "EventThreshold"));
        }
    }
}

impl TimedSwitch {
    fn parse(parent: &Element<'_>, name: &str, time_name: &str) -> Result<Option<Self>> {
        let Some(element) = parent.child(name)? else {
            return Ok(None);
        };
        element.only(&["Status", time_name])?;
        let mut minutes = None;
        if let Some(time) = element.child(time_name)? {
            time.only(&["Minutes"])?;
            let number = time.text_of("Minutes")?.map(|text| text.trim().parse());
            minutes = number
                .transpose()
                .map_err(|_| malformed("Minutes is not a number"))?;
        }
        Ok(Some(Self {
            is_enabled: is_enabled(element)?,
            minutes,
        }))
    }

    fn write(&self, xml: &mut XmlWriter, time_name: &str) {
        xml.text("Status", super::status(self.is_enabled));
        if let Some(minutes) = self.minutes {
            xml.element(time_name, |xml| xml.text("Minutes", minutes));
        }
    }
}
