//! The one kind of put, which has a list of options.
//!
//! Below [`OPTIONS_LEVEL`](crate::level::OPTIONS_LEVEL), each combination of options is a variant
//! of its own. Gateways build only a [`Put`], and [`Put::into_fixed_variant`] chooses that variant
//! while an upgrade is unfinished. The state machine turns each variant back into options.

use serde::{Deserialize, Serialize};

use super::dated::DatedChange;
use super::replica::{Replica, ReplicaChange};
use super::{Change, FeedChange, PutObject, PutVersion};
use crate::LogPosition;
use crate::feed::ChangeKind;
use crate::optional::optional_fields;
use crate::version::Lock;

/// The content of [`Change::Put`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// The object.
    pub object: PutObject,
    /// Everything that only some puts need.
    pub options: PutOptions,
}

optional_fields! {
    /// The options of a put. A put of the native API has none.
    pub struct PutOptions {
        /// What S3 stores with the version. With this option, the put's outcome is
        /// [`Outcome::Stored`](super::Outcome::Stored), and otherwise
        /// [`Outcome::Put`](super::Outcome::Put).
        Details => details: VersionDetails,
        /// The log position of the bucket settings with which the gateway has authorized the write.
        /// The put is refused if the settings have changed since.
        Settings => settings: LogPosition,
        /// How the bucket's feed describes the put, if that does not follow from its body.
        Kind => kind: ChangeKind,
        /// The [time](super::dated) that an imported version had in its source, in Unix
        /// milliseconds.
        Created => created_ms: u64,
        /// The number and the time of a version from another site.
        Replica => replica: Replica,
        /// For a copy of an object onto itself, the log position of that object's last change. The
        /// put is refused if the object has changed since.
        Replaces => replaces: LogPosition,
    }
}

/// The properties of a version that the native API lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionDetails {
    /// The Object Lock retention and legal hold.
    pub lock: Lock,
    /// Attributes for gateways, at most [`MAX_ATTRIBUTES`](crate::version::MAX_ATTRIBUTES) bytes.
    pub attributes: Vec<u8>,
}

impl Put {
    /// Returns the change that release 0.9.0 sends for this put. A variant expresses only one of
    /// the options `replica`, `created_ms`, `replaces` and `kind`, so the first of them decides.
    pub fn into_fixed_variant(self) -> Change {
        let Self { object, options } = self;
        let Some(VersionDetails { lock, attributes }) = options.details else {
            return Change::PutObject(object);
        };
        let put = PutVersion {
            put: object,
            lock,
            attributes,
            settings: options.settings,
        };

        if let Some(replica) = options.replica {
            Change::Replica(ReplicaChange::Put(replica, Box::new(put)))
        } else if options.created_ms.is_some() {
            DatedChange::Put(Box::new(put)).at(options.created_ms)
        } else if let Some(seen) = options.replaces {
            let put = Box::new(put);
            Change::CopyOntoItself { seen, put }
        } else if let Some(kind) = options.kind {
            Change::Feed(FeedChange::Put(kind, Box::new(put)))
        } else {
            Change::PutVersion(put)
        }
    }
}

impl PutVersion {
    /// Returns the options that the fields of this record stand for.
    pub fn options(&self) -> PutOptions {
        PutOptions {
            details: Some(VersionDetails {
                lock: self.lock,
                attributes: self.attributes.clone(),
            }),
            settings: self.settings,
            ..PutOptions::default()
        }
    }
}

impl Change {
    /// Returns the new object, if the change is a put in any of its forms.
    pub fn put_object(&self) -> Option<&PutObject> {
        match self {
            Change::Put(Put { object, .. })
            | Change::PutObject(object)
            | Change::PutVersion(PutVersion { put: object, .. }) => Some(object),
            Change::Feed(FeedChange::Put(_, version))
            | Change::CopyOntoItself { put: version, .. }
            | Change::Replica(ReplicaChange::Put(_, version))
            | Change::Dated {
                change: DatedChange::Put(version),
                ..
            } => Some(&version.put),
            _ => None,
        }
    }
}
