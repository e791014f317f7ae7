//! The reports of metadata backups, and of the inventory check before a hold on deletes ends.
//!
//! A *hold* stops all deletes on the disks, for example after a restore. An *inventory check*
//! compares the files on the disks with the records in the metadata.

use std::fmt;

use domain::hold::{Hold, HoldCause};
use domain::plural::{counted, counted_as};
use serde::{Deserialize, Serialize};

use crate::hold::{known_hold, received_hold};

/// A file of a scheduled backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct BackupFile {
    /// Its full path, on the coordinator.
    pub path: String,
    /// Its name.
    pub name: String,
    /// Its length in bytes.
    pub size_bytes: u64,
    /// Time in its name, RFC 3339.
    pub mod_time: String,
}

/// A backup of the metadata on the data nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NodeBackup {
    /// Time at its start, RFC 3339.
    pub time: String,
    /// The last log index that it contains.
    pub index: u64,
    /// Its length in bytes, without copies.
    pub size_bytes: u64,
    /// Number of nodes that list this backup. 0 while the backup is being completed.
    pub nodes: u32,
    /// Whether the backup is encrypted with the cluster secret.
    pub encrypted: bool,
    /// Version of the program that wrote it.
    pub program: String,
}

/// The backups of the metadata on the data nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NodeBackups {
    /// Shortest time between two full backups, as in `5m`. `None` if they are switched off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval: Option<String>,
    /// The error of the last attempt, if it failed. Only the leader knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_err: Option<String>,
    /// The time of the newest state that can be restored: of the last full backup, or of the log
    /// that continues it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_time: Option<String>,
    /// The size of the log that has been backed up so far. It is stored in segments, each of which
    /// counts as at least 16 KiB.
    #[serde(default)]
    pub log_bytes: u64,
    /// The full backups, newest first.
    #[serde(default)]
    pub history: Vec<NodeBackup>,
}

/// The scheduled backups of the coordinator that was asked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct BackupHistory {
    /// `true` if backups to a directory are scheduled. If not, the fields about them are absent.
    pub enabled: bool,
    /// Directory of the backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dir: Option<String>,
    /// Interval between backups, as in `1h`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval: Option<String>,
    /// Number of backups that are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<u32>,
    /// Time of the last attempt, RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_run: Option<String>,
    /// Length of the last successful backup, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_size_bytes: Option<u64>,
    /// The error of the last attempt, if it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_err: Option<String>,
    /// Number of attempts since the start.
    #[serde(default)]
    pub total_runs: u64,
    /// Number of attempts that failed.
    #[serde(default)]
    pub total_errors: u64,
    /// The existing backups, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<BackupFile>,
    /// The backups on the data nodes. `None` if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_nodes: Option<NodeBackups>,
}

/// A hash of the whole state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct StateHash {
    /// The log index of the state.
    pub index: u64,
    /// SHA-256 over all rows in order, as 64 hex digits.
    pub hash: String,
}

/// An object with lost chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct DamagedObject {
    /// `BUCKET/KEY`, for display. For an old version or a part of an upload, a suffix says which.
    pub name: String,
    /// Number of its chunks that no node has.
    pub chunks_missing: u64,
    /// Id of the first lost chunk.
    pub chunk: String,
}

/// State of the inventory check that must be complete before deletes are allowed again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[serde(rename = "AuditState")]
pub enum InventoryCheckState {
    /// There was no check since this coordinator became leader.
    #[default]
    None,
    /// The check is running.
    Running,
    /// The check is complete.
    Done,
    /// The check failed.
    Failed,
}

/// Results of an inventory check that compares all records with all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename = "HoldAudit")]
pub struct InventoryReport {
    /// The reason why deletes are on hold; `None` if they are not.
    pub hold: Option<String>,
    /// The same hold with its cause, for programs. A leader of release 0.9.0 does not send it.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "known_hold"
    )]
    pub delete_hold: Option<Hold>,
    /// State of the check.
    pub state: InventoryCheckState,
    /// The error, if it failed.
    pub failure: Option<String>,
    /// The reason for the hold when the check started.
    #[serde(rename = "audited_hold")]
    pub checked_hold: Option<String>,
    /// When that hold began, in Unix milliseconds, if that is known. Two holds can have the same
    /// reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checked_hold_since_ms: Option<u64>,
    /// Log index when the check started.
    pub index: u64,
    /// Number of chunk records.
    pub chunks: u64,
    /// Number of chunk records that were checked.
    pub chunks_done: u64,
    /// Number of recorded copies that the node does not have, or that have another length.
    pub copies_missing: u64,
    /// Number of chunks that no node has.
    pub chunks_lost: u64,
    /// Number of chunks whose nodes did not respond.
    pub chunks_unseen: u64,
    /// Number of objects with lost chunks.
    pub objects_hurt: u64,
    /// The first thousand of these objects, by bucket and key.
    pub hurt: Vec<DamagedObject>,
    /// Number of copies on nodes that no record refers to, because they were written after the
    /// restored backup. They are deleted once the hold ends.
    pub copies_unknown: u64,
    /// Nodes that did not respond, and their errors.
    pub silent_nodes: Vec<String>,
    /// Number of contents whose bytes were not fetched from the source of a move, and that the
    /// source lacks. Their fetched chunks may be among the unknown copies.
    #[serde(default)]
    pub remote_lost: u64,
    /// Number of such contents that have not been compared with their source yet.
    #[serde(default)]
    pub remote_unchecked: u64,
}

/// A finding of an inventory check that keeps deletes on hold, unless the operator overrides it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldObjection<'a> {
    /// This number of objects have lost chunks.
    LostChunks(u64),
    /// This number of objects are neither here nor at the source of their move.
    LostAtSource(u64),
    /// This number of objects need the source of their move, which has not confirmed that it still
    /// has them.
    UncheckedSource(u64),
    /// This number of copies belong to no record, and ending the hold would delete them.
    UnknownCopies(u64),
    /// These nodes were not compared.
    SilentNodes(&'a [String]),
}

impl InventoryReport {
    /// Returns the cause of the current hold, whichever release has written the report.
    pub fn hold_cause(&self) -> Option<HoldCause> {
        received_hold(self.delete_hold.as_ref(), self.hold.as_deref()).map(|hold| hold.cause)
    }

    /// Returns whether the inventory check has finished, and began under the current hold.
    pub fn is_current(&self) -> bool {
        self.state == InventoryCheckState::Done
            && self.hold.is_some()
            && self.checked_hold == self.hold
            && self.checked_hold_since_ms
                == self.delete_hold.as_ref().and_then(|hold| hold.since_ms)
    }

    /// Returns the most serious objection that the inventory check has found.
    pub fn objection(&self) -> Option<HoldObjection<'_>> {
        if self.objects_hurt > 0 {
            Some(HoldObjection::LostChunks(self.objects_hurt))
        } else if self.remote_lost > 0 {
            Some(HoldObjection::LostAtSource(self.remote_lost))
        } else if self.remote_unchecked > 0 {
            Some(HoldObjection::UncheckedSource(self.remote_unchecked))
        } else if self.copies_unknown > 0 {
            Some(HoldObjection::UnknownCopies(self.copies_unknown))
        } else if self.silent_nodes.is_empty() {
            None
        } else {
            Some(HoldObjection::SilentNodes(&self.silent_nodes))
        }
    }
}

/// States the finding without advice, because each command gives its own.
impl fmt::Display for HoldObjection<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::LostChunks(objects) => {
                let subject = counted_as(objects, "object lacks", "objects lack");
                write!(f, "{subject} chunks that no node has")
            }
            Self::LostAtSource(objects) => {
                let subject = counted_as(objects, "object is", "objects are");
                write!(
                    f,
                    "{subject} missing both in this metadata and at the source of a move"
                )
            }
            Self::UncheckedSource(objects) => {
                let subject = counted_as(objects, "object has", "objects have");
                write!(
                    f,
                    "{subject} not been compared with the source of a move yet"
                )
            }
            Self::UnknownCopies(copies) => {
                let subject = counted_as(copies, "copy belongs", "copies belong");
                write!(f, "{subject} to no object of this metadata")
            }
            Self::SilentNodes(nodes) => {
                let subject = counted(nodes.len(), "node");
                write!(f, "{subject} did not respond: {}", nodes.join(", "))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_release_can_report_a_hold() {
        let cause = |sentence: &str, typed: Option<serde_json::Value>| {
            let mut json = serde_json::to_value(InventoryReport::default()).unwrap();
            json["hold"] = sentence.into();
            if let Some(cause) = typed {
                json["delete_hold"] = serde_json::json!({ "cause": cause, "since_ms": 1 });
            }
            let report: InventoryReport = serde_json::from_value(json).unwrap();
            report.hold_cause().unwrap()
        };

        let old = cause("a rollback has lost changes", None);
        assert_eq!(old, HoldCause::LostChanges);
        let current = cause("other words", Some("lost-changes".into()));
        assert_eq!(current, HoldCause::LostChanges);
        let text = "other words".to_string();
        let later = cause(&text, Some("a-later-cause".into()));
        assert_eq!(later, HoldCause::Unrecognized { text });
    }

    #[test]
    fn a_check_does_not_count_for_a_later_hold_with_the_same_reason() {
        let under_hold_since = |since_ms| InventoryReport {
            hold: Some("lost changes".into()),
            delete_hold: Some(Hold::new(HoldCause::LostChanges, since_ms)),
            checked_hold: Some("lost changes".into()),
            checked_hold_since_ms: Some(1),
            state: InventoryCheckState::Done,
            ..InventoryReport::default()
        };
        assert!(under_hold_since(1).is_current());
        assert!(!under_hold_since(2).is_current());
    }

    #[test]
    fn inventory_report_names_its_most_serious_objection() {
        let shown =
            |report: &InventoryReport| report.objection().map(|objection| objection.to_string());
        let mut report = InventoryReport {
            hold: Some("restored".into()),
            checked_hold: Some("restored".into()),
            state: InventoryCheckState::Done,
            ..InventoryReport::default()
        };
        assert_eq!(shown(&report), None);
        report.silent_nodes = vec!["n1".into()];
        assert_eq!(shown(&report).unwrap(), "1 node did not respond: n1");
        report.copies_unknown = 2;
        assert_eq!(
            shown(&report).unwrap(),
            "2 copies belong to no object of this metadata"
        );
        report.remote_unchecked = 3;
        assert_eq!(report.objection(), Some(HoldObjection::UncheckedSource(3)));
        report.remote_lost = 1;
        assert_eq!(report.objection(), Some(HoldObjection::LostAtSource(1)));
        report.objects_hurt = 1;
        assert_eq!(
            shown(&report).unwrap(),
            "1 object lacks chunks that no node has"
        );

        assert!(report.is_current());
        report.state = InventoryCheckState::Running;
        assert!(!report.is_current());
        report.state = InventoryCheckState::Done;
        report.hold = Some("recovered".into());
        assert!(!report.is_current());
    }
}
