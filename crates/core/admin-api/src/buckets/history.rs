//! The histories of buckets, their named cursors, and the targets of notifications, for operators.
//!
//! A *feed* is the ordered list of a bucket's changes, and a *cursor* is a position in it. A
//! *history* is a feed that also keeps the replaced and deleted objects. A *snapshot* is a cursor
//! that never moves. A *target* is a webhook, a message broker or another site that receives the
//! changes. A *mirror* is a client that compares the bucket with a copy elsewhere, and then follows
//! the feed.

use serde::{Deserialize, Serialize};

/// The feed of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct HistoryReport {
    /// Whether the changes of the bucket are recorded.
    pub has_feed: bool,
    /// The earliest time to which the bucket can be restored. `null` without a history.
    pub restorable_since: Option<String>,
    /// The time for which a change is kept.
    pub keep_seconds: u64,
    /// The number of changes in the feed.
    pub changes: u64,
    /// The limit for that number.
    pub max_changes: u64,
    /// Whether changes of the bucket are refused at the limit. Otherwise, the oldest are removed.
    pub is_strict: bool,
    /// The number of replaced and deleted objects that the history keeps.
    pub kept_objects: u64,
    /// Total bytes of the kept objects. Content that several of them share counts once.
    pub kept_bytes: u64,
    /// The limit for these bytes, if there is one.
    #[serde(default)]
    pub max_bytes: Option<u64>,
    /// The changes that will be dropped because the limits were tightened, unless that is undone in
    /// time.
    #[serde(default)]
    pub giving_up: Option<GivingUp>,
    /// Its snapshots, targets and mirrors.
    pub cursors: Vec<CursorInfo>,
}

/// What a history will lose because its limits were tightened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct GivingUp {
    /// The time that is left to undo the new limits.
    pub in_seconds: u64,
    /// The number of changes that will be dropped.
    pub changes: u64,
    /// The number of objects that the first 100,000 of these changes keep.
    pub objects: u64,
    /// The time of the last of these changes.
    pub up_to: String,
    /// The snapshots that need these changes.
    pub snapshots: Vec<String>,
}

impl GivingUp {
    /// Maximum number of changes whose objects are counted.
    pub const MAX_COUNTED: u64 = 100_000;
}

/// A named cursor in the feed of a bucket: a snapshot, or the position of a target or mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct CursorInfo {
    /// The bucket.
    pub bucket: String,
    /// `snapshot`, `target`, `mirror` or `replication`.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// When it was created, or when a mirror has last begun to compare.
    pub created_at: String,
    /// The number of changes after the cursor.
    pub waiting: u64,
    /// The age of the oldest waiting change, or the duration of a mirror's comparison so far.
    pub lag_seconds: u64,
    /// Whether a mirror still compares both buckets.
    pub is_comparing: bool,
    /// Whether the feed has dropped changes that this cursor still needs.
    pub is_lost: bool,
    /// The number of changes that the cursor's reader has missed.
    pub missed: u64,
    /// For a replication rule, the number of objects that could not be copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<u64>,
    /// The last error of the cursor's reader, until it succeeds again.
    pub problem: Option<String>,
}

/// A change of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(tag = "action", rename_all = "kebab-case", deny_unknown_fields)]
pub enum HistoryChange {
    /// Turns the history on, or changes its limits. Absent fields stay as they are.
    Keep {
        /// The time for which a change is kept. A new history needs this.
        seconds: Option<u64>,
        /// Maximum number of changes.
        max_changes: Option<u64>,
        /// Whether changes of the bucket are refused at that limit.
        is_strict: Option<bool>,
        /// Maximum number of bytes that it keeps. 0 removes this limit.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        max_bytes: Option<u64>,
        /// `true` to drop the changes beyond tightened limits at once, instead of after ten
        /// minutes.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        now: bool,
    },
    /// Turns the history off, and removes its snapshots.
    Off,
    /// Drops all replaced and deleted objects of a key from the history, so that they can no longer
    /// be restored.
    Forget {
        /// The key.
        key: String,
    },
    /// Creates a snapshot.
    CreateSnapshot {
        /// Its name.
        name: String,
    },
    /// Removes a snapshot.
    RemoveSnapshot {
        /// Its name.
        name: String,
    },
    /// Removes the cursor of a mirror that no longer runs.
    RemoveMirror {
        /// Its name.
        name: String,
    },
    /// Skips the event that a target keeps refusing.
    Skip {
        /// The name of the target.
        target: String,
        /// Whether all waiting events are skipped.
        #[serde(default)]
        all: bool,
    },
}

/// A webhook or a message broker that buckets can send events to, or a bucket that they can be
/// replicated to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Target {
    /// Its name, as in `arn:kvfs:sqs:::NAME`.
    pub name: String,
    /// Its address. A replication target has the form `s3+https://HOST:PORT/BUCKET`, or no bucket
    /// if it is a whole site. That of a broker begins with `kafka://`, `kafka+tls://`, `amqp://` or
    /// `amqps://`.
    pub url: String,
    /// The accounts whose buckets may use it. `*` stands for all. The source of a move has none.
    pub accounts: Vec<String>,
    /// The bytes per second that a gateway sends to a replication target at most, for all rules
    /// together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<u64>,
}

/// What receives the changes that are sent to a [`Target`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetKind {
    /// An HTTP server that gets events.
    Webhook,
    /// Another site or one of its buckets, which gets copies of objects.
    Bucket,
    /// A topic of Apache Kafka that gets events.
    Kafka,
    /// An exchange of an AMQP 0-9-1 broker, such as RabbitMQ, that gets events.
    Amqp,
}

impl TargetKind {
    /// Returns the kind that the scheme of a URL stands for. The rest of the URL may be invalid.
    pub fn of(url: &str) -> Self {
        let scheme = url.split(':').next().unwrap_or_default();
        match &*scheme.to_ascii_lowercase() {
            "kafka" | "kafka+tls" => Self::Kafka,
            "amqp" | "amqps" => Self::Amqp,
            _ if url.starts_with("s3+") => Self::Bucket,
            _ => Self::Webhook,
        }
    }

    /// Returns whether such a target gets events, and not copies of objects.
    pub fn gets_events(self) -> bool {
        self != Self::Bucket
    }

    /// Returns whether such a target is a message broker.
    pub fn is_broker(self) -> bool {
        matches!(self, Self::Kafka | Self::Amqp)
    }

    /// Returns the word for such a target in a message.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Webhook => "webhook",
            Self::Bucket => "bucket",
            Self::Kafka | Self::Amqp => "broker",
        }
    }
}

impl Target {
    /// Returns its kind, which follows from its URL.
    pub fn kind(&self) -> TargetKind {
        TargetKind::of(&self.url)
    }

    /// Returns whether it is the source of a move: another store that no account may use.
    pub fn is_source(&self) -> bool {
        self.kind() == TargetKind::Bucket && self.accounts.is_empty()
    }

    /// Returns whether the buckets of an account may use it.
    pub fn admits(&self, account: &str) -> bool {
        self.accounts
            .iter()
            .any(|allowed| allowed == "*" || allowed == account)
    }
}

/// A request to add a target, or to change it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewTarget {
    /// The target.
    pub target: Target,
    /// The bearer token of a webhook, the login of a broker as `USER:PASSWORD`, or the access key
    /// of a replication target as `ID:SECRET`.
    #[serde(default)]
    pub token: Option<String>,
    /// The CAs that verify the target's certificate in place of the usual ones, in PEM. An empty
    /// text removes the stored CAs. Without this field, they stay as long as the URL uses TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

/// The result of comparing a [`NewTarget`] with the stored target of its name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct TargetCheck {
    /// Whether the target exists, and has the same access key or token.
    pub has_same_token: bool,
    /// Whether the stored target has CAs of its own.
    pub has_ca: bool,
    /// Whether the new target would have the same CAs as the stored one.
    pub has_same_ca: bool,
    /// Why the new target does not work, if it was contacted.
    pub problem: Option<String>,
}

/// The options of a [`TargetCheck`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TargetCheckOptions {
    /// Tests the address, and the login of a broker or the access key of a replication target. A
    /// webhook gets no request, and a broker no message.
    pub contact: bool,
}

/// A rule that replicates all buckets with versioning to a whole site, including later ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SiteRule {
    /// The name of a target whose URL names no bucket. The rule covers the target's accounts.
    pub target: String,
    /// Whether permanent deletes of versions are replicated too, which destroys these versions at
    /// the target.
    #[serde(default)]
    pub deletes_versions: bool,
    /// Existing buckets to leave out. This is only used in requests: each bucket stores its own
    /// exception, so the list is empty in responses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<String>,
}

/// Names a target.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct WhichTarget {
    /// Its name.
    pub name: String,
}
