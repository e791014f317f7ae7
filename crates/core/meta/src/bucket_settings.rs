//! The settings of a bucket that the state machine reads.
//!
//! Gateways store all settings as one JSON document, which is `s3::model::Bucket`. A test of that
//! type checks that the names here match.
//!
//! Each function parses only its own field, and treats an invalid value as absent. If one type
//! parsed all fields, one invalid field would make all of them absent. Adding a field to that type
//! could then change the result of old log entries when they are replayed.

use std::collections::BTreeSet;

use domain::encryption::BucketEncryption;
use domain::feed::replication::RuleScope;
use domain::usage::NATIVE_OWNER;
use serde::{Deserialize, Serialize};

/// The Object Lock configuration of a bucket. The state machine also copies it from the JSON
/// document to a row of its own.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct BucketLock {
    /// The retention of new versions that have none of their own.
    pub default: Option<DefaultRetention>,
}

/// The retention that a bucket gives its new versions by default.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct DefaultRetention {
    /// Decides who may shorten or remove the retention.
    pub mode: Mode,
    /// The length of the retention, counted from the commit of the version.
    pub days: u32,
}

/// The mode of a retention.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Mode {
    /// Users with a special permission can bypass the retention.
    Governance,
    /// The retention can only be extended.
    Compliance,
}

/// Returns the owner of a bucket with these settings.
pub fn owner_in(attributes: &[u8]) -> String {
    #[derive(Deserialize)]
    struct Field {
        acl: Acl,
    }
    #[derive(Deserialize)]
    struct Acl {
        owner: String,
    }

    match serde_json::from_slice::<Field>(attributes) {
        Ok(field) if !field.acl.owner.is_empty() => field.acl.owner,
        _ => NATIVE_OWNER.into(),
    }
}

/// Returns the object lock in these settings.
pub fn lock_in(attributes: &[u8]) -> Option<BucketLock> {
    #[derive(Deserialize)]
    struct Field {
        lock: Option<BucketLock>,
    }

    serde_json::from_slice::<Field>(attributes).ok()?.lock
}

/// Returns the default encryption in these settings.
pub fn encryption_in(attributes: &[u8]) -> Option<BucketEncryption> {
    #[derive(Deserialize)]
    struct Field {
        encryption: Option<BucketEncryption>,
    }

    serde_json::from_slice::<Field>(attributes).ok()?.encryption
}

/// Returns the names of the notification targets in these settings.
pub fn targets_in(attributes: &[u8]) -> BTreeSet<String> {
    #[derive(Default, Deserialize)]
    struct Field {
        #[serde(default)]
        notifications: Vec<Notification>,
    }
    #[derive(Deserialize)]
    struct Notification {
        target: String,
    }

    let field: Field = serde_json::from_slice(attributes).unwrap_or_default();
    let notifications = field.notifications.into_iter();
    notifications.map(|rule| rule.target).collect()
}

/// Returns the replication rules in these settings.
pub fn replication_in(attributes: &[u8]) -> Vec<RuleScope> {
    #[derive(Default, Deserialize)]
    struct Field {
        #[serde(default)]
        replication: Vec<RuleScope>,
    }

    let field: Field = serde_json::from_slice(attributes).unwrap_or_default();
    field.replication
}
