//! Events: what has happened to a cluster, for operators who look later.

use serde::{Deserialize, Serialize};

use crate::member::{Address, DiskId, DiskNames, server_of};
use crate::sentences::{name_disks, neutral_loss_cause};
use crate::usage::NATIVE_OWNER;

/// Number of events that are kept.
pub const MAX_EVENTS: u64 = 10_000;

/// Number of newest events of each [`Retention`] class that are kept even beyond [`MAX_EVENTS`].
pub const KEPT_EVENTS: usize = 1000;

/// What has happened. Add new kinds at the end, because an event stores its kind as the index of
/// the variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    /// The cluster was initialized, and got its id.
    ClusterCreated,
    /// A coordinator was elected.
    LeaderElected,
    /// A coordinator joined the Raft group.
    CoordinatorAdded,
    /// A coordinator became a Raft voter.
    CoordinatorPromoted,
    /// A coordinator left the Raft group.
    CoordinatorRemoved,
    /// The metadata was found to be outdated, because a data node has been used with newer
    /// metadata.
    MetadataOutdated,
    /// A data node was registered.
    NodeAdded,
    /// A data node was removed from the registry.
    NodeRemoved,
    /// A data node has another address.
    NodeMoved,
    /// The storage class, failure domain or weight of a data node was changed. With a detail, the
    /// event instead records the name of a disk (see [`Event::naming`]).
    NodeLabelled,
    /// A data node does not respond, or responds with another disk than the recorded one. The
    /// subject can also be a whole server.
    NodeDown,
    /// A data node or a server responds again.
    NodeUp,
    /// A data node was declared lost, so its replicas are treated as missing.
    NodeLost,
    /// A data node got a new disk.
    NodeReplaced,
    /// The disk of a lost data node is back.
    NodeReturned,
    /// A data node is being emptied.
    NodeDraining,
    /// A data node is no longer being emptied.
    NodeKept,
    /// Chunks or stripes lack replicas.
    DataReduced,
    /// Nothing lacks a replica any more.
    DataComplete,
    /// Deletes on the disks are suspended until an operator resumes them.
    DeletesHeld,
    /// Deletes are permitted again.
    DeletesReleased,
    /// Repairs were paused or continued, or their speed was changed.
    RepairsChanged,
    /// A bucket was created.
    BucketCreated,
    /// A bucket was removed.
    BucketRemoved,
    /// The settings of a bucket were changed.
    BucketChanged,
    /// An access key or URL key was created or changed.
    KeyChanged,
    /// An access key or URL key was removed.
    KeyRemoved,
    /// The change history of a bucket has reached its size limit, and loses its oldest changes.
    HistoryShortened,
    /// A target of events or replication, an OIDC issuer, a KMS key or a limit of the store was
    /// created or changed.
    SettingChanged,
    /// A target of events or replication, or an OIDC issuer, was removed.
    SettingRemoved,
    /// A user, group, role, policy or provider of an account was created or changed.
    IdentityChanged,
    /// A user, group, role, policy or provider of an account was removed.
    IdentityRemoved,
    /// A caller has changed a setting. The detail is a sentence with the caller's name and request.
    Changed,
    /// Like `Changed`, through the admin API or for an identity of the account `admin`.
    Administered,
}

/// A class of events whose newest [`KEPT_EVENTS`] survive a flood of other events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// Nodes, coordinators, the data, and the settings of the store.
    Cluster,
    /// Calls of the admin API, and identities of the account `admin`, such as operators. Other
    /// accounts cannot cause these.
    Administration,
    /// Keys, and the identities of other accounts.
    Identities,
}

/// Something that has happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// What has happened.
    pub kind: EventKind,
    /// The node, coordinator, bucket or key to which it has happened. Empty if it concerns the
    /// cluster.
    pub subject: String,
    /// What else is known, such as the cause. Can be empty.
    pub detail: String,
}

/// A stored event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRow {
    /// Wall clock of the leader, in milliseconds.
    pub time_ms: u64,
    /// The event.
    pub event: Event,
}

impl Event {
    /// Creates an event without details.
    pub fn new(kind: EventKind, subject: impl ToString) -> Self {
        Self {
            kind,
            subject: subject.to_string(),
            detail: String::new(),
        }
    }

    /// Adds details.
    pub fn with(self, detail: impl ToString) -> Self {
        Self {
            detail: detail.to_string(),
            ..self
        }
    }

    /// Creates the event that keeps the name of a disk. Only a disk's server knows its path, so
    /// without this event the name would be gone once the disk has left.
    pub fn naming(disk: &DiskId, name: &str) -> Self {
        Self::new(EventKind::NodeLabelled, disk.address()).with(name)
    }

    /// Returns the disk and the name of an event from [`Self::naming`].
    pub fn named_disk(&self) -> Option<(DiskId, String)> {
        if self.kind != EventKind::NodeLabelled || self.detail.is_empty() {
            return None;
        }
        Some((DiskId::from_address(&self.subject)?, self.detail.clone()))
    }

    /// Returns the event's retention class. `None` for events about buckets.
    pub fn retention(&self) -> Option<Retention> {
        use EventKind as Kind;

        Some(match self.kind {
            Kind::Administered => Retention::Administration,
            // The subject is like `user admin/dana`.
            Kind::IdentityChanged | Kind::IdentityRemoved => {
                if self.subject.split([' ', '/']).nth(1) == Some(NATIVE_OWNER) {
                    Retention::Administration
                } else {
                    Retention::Identities
                }
            }
            Kind::KeyChanged | Kind::KeyRemoved => Retention::Identities,
            // Changes through the IAM API have an empty subject, whereas other changes name their
            // bucket.
            Kind::Changed if self.subject.is_empty() => Retention::Identities,
            Kind::Changed
            | Kind::BucketCreated
            | Kind::BucketRemoved
            | Kind::BucketChanged
            | Kind::HistoryShortened => return None,
            _ => Retention::Cluster,
        })
    }

    /// Returns the name of the kind for programs, and a sentence for people.
    pub fn describe(&self, names: &DiskNames) -> (&'static str, String) {
        let Self { kind, subject, .. } = self;
        if let Some((disk, name)) = self.named_disk() {
            let DiskId { server, slot } = disk;
            let text = format!("Disk {name} has the number {slot} in server {server}");
            return ("node-named", text);
        }
        let is_server = matches!(Address::decode(subject), Address::Server(_));
        // Only the address of a disk or a server differs from its name.
        let it = names.name_of(subject);
        let detail = name_disks(neutral_loss_cause(&self.detail), names);
        let member = if server_of(subject).is_some() {
            "Server"
        } else {
            "Coordinator"
        };
        let (name, text) = match kind {
            EventKind::ClusterCreated => ("cluster-created", "The cluster was created".into()),
            EventKind::LeaderElected if it.is_empty() => {
                ("leader-elected", "The coordinator has started".into())
            }
            EventKind::LeaderElected => {
                ("leader-elected", format!("{member} {it} is now the leader"))
            }
            EventKind::CoordinatorAdded => (
                "coordinator-added",
                format!("{member} {it} now keeps a copy of the metadata"),
            ),
            EventKind::CoordinatorPromoted => (
                "coordinator-promoted",
                format!("{member} {it} is now a voter"),
            ),
            EventKind::CoordinatorRemoved => (
                "coordinator-removed",
                format!("{member} {it} no longer keeps the metadata"),
            ),
            EventKind::MetadataOutdated => (
                "metadata-outdated",
                "This metadata is not the newest".into(),
            ),
            EventKind::NodeAdded => ("node-added", format!("Disk {it} was added")),
            EventKind::NodeRemoved => ("node-removed", format!("Disk {it} was removed")),
            EventKind::NodeMoved => ("node-moved", format!("Disk {it} has a new address")),
            EventKind::NodeLabelled => (
                "node-labelled",
                format!("The weight, class or failure domain of disk {it} was set"),
            ),
            EventKind::NodeDown if is_server => {
                ("server-down", format!("Server {it} does not respond"))
            }
            EventKind::NodeUp if is_server => {
                ("server-up", format!("Server {it} is responding again"))
            }
            EventKind::NodeDown => ("node-down", format!("Disk {it} does not respond")),
            EventKind::NodeUp => ("node-up", format!("Disk {it} is responding again")),
            EventKind::NodeLost => (
                "node-lost",
                format!("Disk {it} was given up, so its data is rebuilt where possible"),
            ),
            EventKind::NodeReplaced => ("node-replaced", format!("Disk {it} was replaced")),
            EventKind::NodeReturned => {
                ("node-returned", format!("Disk {it} is back with its data"))
            }
            EventKind::NodeDraining => ("node-draining", format!("Disk {it} is being drained")),
            EventKind::NodeKept => ("node-kept", format!("Disk {it} is no longer being drained")),
            EventKind::DataReduced => ("data-reduced", "Chunks that lack a copy or shard".into()),
            EventKind::DataComplete => ("data-complete", "No copy is missing any more".into()),
            EventKind::DeletesHeld => ("deletes-held", "Deletes are on hold".into()),
            EventKind::DeletesReleased => {
                ("deletes-released", "Deletes are permitted again".into())
            }
            EventKind::RepairsChanged => {
                ("repairs-changed", "The repair limits were changed".into())
            }
            EventKind::BucketCreated => ("bucket-created", format!("Bucket {it} was created")),
            EventKind::BucketRemoved => ("bucket-removed", format!("Bucket {it} was removed")),
            EventKind::BucketChanged => ("bucket-changed", format!("Bucket {it} has new settings")),
            EventKind::HistoryShortened => (
                "history-shortened",
                format!("The history of bucket {it} is full, and loses its oldest changes"),
            ),
            EventKind::SettingChanged => ("setting-changed", format!("The {it} was set")),
            EventKind::SettingRemoved => ("setting-removed", format!("The {it} was removed")),
            EventKind::IdentityChanged => (
                "identity-changed",
                format!("The {it} was created or changed"),
            ),
            EventKind::IdentityRemoved => ("identity-removed", format!("The {it} was removed")),
            EventKind::Changed | EventKind::Administered => return ("changed", detail),
            // `v1` is the key for signed URLs that each store creates for itself. The id of an
            // access key is always longer, so the two cannot be confused.
            EventKind::KeyChanged if it == "v1" => {
                ("key-changed", "The key that signs URLs (v1) was set".into())
            }
            EventKind::KeyChanged => ("key-changed", format!("Key {it} was created or changed")),
            EventKind::KeyRemoved => ("key-removed", format!("Key {it} was removed")),
        };

        let text = if detail.is_empty() {
            text
        } else {
            format!("{text}: {detail}")
        };
        (name, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::server_address;
    use crate::registry::LossCause;

    #[test]
    fn events_name_disks_and_servers() {
        let disk = DiskId::new("a", 1);
        let names = DiskNames::from_iter([(disk.clone(), disk.name_at("/mnt/d1"))]);
        let cases = [
            (
                Event::new(EventKind::NodeMoved, disk.address()).with("it was 2.a.kvfs:9002"),
                "Disk a:/mnt/d1 has a new address: it was a:disk2",
            ),
            (
                Event::new(EventKind::LeaderElected, server_address("b")),
                "Server b is now the leader",
            ),
            (
                Event::new(EventKind::NodeDown, server_address("b")),
                "Server b does not respond",
            ),
            (
                Event::new(EventKind::NodeLost, disk.address()).with(LossCause::Silent),
                "Disk a:/mnt/d1 was given up, so its data is rebuilt where possible: it did not \
                 respond",
            ),
            (
                Event::naming(&DiskId::new("a", 2), "a:/mnt/d2"),
                "Disk a:/mnt/d2 has the number 2 in server a",
            ),
            (
                Event::new(EventKind::LeaderElected, "c1:9000"),
                "Coordinator c1:9000 is now the leader",
            ),
        ];
        for (event, text) in cases {
            assert_eq!(event.describe(&names).1, text);
        }
    }
}
