//! The handlers of the operations, by subject.

pub(super) mod bucket_policy;
pub(super) mod buckets;
pub(super) mod changes;
pub(super) mod copy;
pub(super) mod deletes;
pub(super) mod forms;
pub(super) mod identities;
pub(super) mod latest;
pub(super) mod list;
pub(super) mod list_metadata;
pub(super) mod moving;
pub(super) mod notifications;
pub(super) mod objects;
pub(super) mod properties;
pub(super) mod replicas;
pub(super) mod replication;
pub(super) mod replication_for_mc;
pub(super) mod revert;
mod rule_checks;
pub(super) mod uploads;
pub(super) mod website;
