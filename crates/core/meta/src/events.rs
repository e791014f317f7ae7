//! The events of the cluster, in the order in which they happened.
//!
//! Most events are changes of the metadata. The state machine records them in the same transaction,
//! so all coordinators have the same list, and the list survives an election. Events that only the
//! leader can observe, such as an unresponsive node, are added with [`Command::Record`].
//!
//! Events are numbered from 1. Once there are [`MAX_EVENTS`], each new event replaces the oldest.
//! Users can cause that many within a minute by creating buckets, which would push out the
//! important events. So important events belong to a [`Retention`] class, and the newest
//! [`KEPT_EVENTS`] of each class are kept, however old they are.

mod config;

use domain::change::Change;
use domain::event::{Event, EventKind, EventRow, KEPT_EVENTS, MAX_EVENTS, Retention};
use domain::hold::Hold;
use domain::level::{EVENTS_LEVEL, NAMED_LEVEL, RETENTION_LEVEL, SETTING_EVENTS_LEVEL};
use domain::names::SELF_CHECK_BUCKET;
use domain::record::{Paused, RepairSettings};
use domain::sentences::hold_sentence;
use domain::{BucketName, LogPosition, NodeId};

use crate::command::{Command, Reply};
use crate::keys;
use crate::machine::{CommandError, Machine, decode, get};
use crate::query;
use crate::tables::{StorageError, Table, Tables};

/// For each retention class: the key of the row that lists its event numbers, and the feature level
/// that introduced the class.
const RETAINED: [(Retention, &[u8], u32); 3] = [
    (Retention::Cluster, keys::CLUSTER_EVENTS, NAMED_LEVEL),
    (
        Retention::Administration,
        keys::ADMINISTRATION_EVENTS,
        RETENTION_LEVEL,
    ),
    (
        Retention::Identities,
        keys::IDENTITY_EVENTS,
        RETENTION_LEVEL,
    ),
];

/// Returns the number of the newest event. 0 if there is none.
pub fn newest(tables: &dyn Tables) -> Result<u64, StorageError> {
    Ok(get(tables, Table::Cluster, keys::EVENTS)?.unwrap_or(0))
}

/// Returns at most `limit` events after number `after`, oldest first.
pub fn after(
    tables: &dyn Tables,
    after: u64,
    limit: usize,
) -> Result<Vec<(u64, EventRow)>, StorageError> {
    let from = keys::event(after.saturating_add(1));
    let rows = tables.scan(Table::Events, &from, &[], limit)?;
    let parse = |(key, value): (Vec<u8>, Vec<u8>)| {
        let LogPosition(number) =
            keys::parse_position(&key).ok_or_else(|| crate::machine::damaged_key(Table::Events))?;
        Ok((number, decode(Table::Events, &value)?))
    };
    rows.into_iter().map(parse).collect()
}

impl Machine<'_> {
    /// Returns the event to record if the command changes anything. Call this before the command is
    /// executed, because the command can remove the rows from which the event takes its names.
    pub fn event_of(&self, command: &Command) -> Result<Option<Event>, CommandError> {
        use EventKind as Kind;

        Ok(Some(match command {
            Command::InitCluster { .. } => Event::new(Kind::ClusterCreated, ""),
            Command::MarkOutdated { reason } => Event::new(Kind::MetadataOutdated, "").with(reason),
            Command::AddNode { addr } => Event::new(Kind::NodeAdded, addr),
            Command::RemoveNode { addr, .. } => Event::new(Kind::NodeRemoved, addr),
            Command::MoveNode { addr, to } => {
                Event::new(Kind::NodeMoved, to).with(format_args!("it was {addr}"))
            }
            Command::FoundNode { node, addr } => {
                let before = self.address(*node)?;
                Event::new(Kind::NodeMoved, addr).with(format_args!("it was {before}"))
            }
            Command::LabelNode { addr, .. } => Event::new(Kind::NodeLabelled, addr),
            Command::LoseNode { node, cause, .. } => {
                Event::new(Kind::NodeLost, self.address(*node)?).with(cause)
            }
            Command::ReplaceNode { node, .. } => {
                Event::new(Kind::NodeReplaced, self.address(*node)?)
            }
            Command::ReturnNode { node, .. } => {
                Event::new(Kind::NodeReturned, self.address(*node)?)
            }
            Command::DrainNode { addr, drain, .. } => {
                let kind = if *drain {
                    Kind::NodeDraining
                } else {
                    Kind::NodeKept
                };
                Event::new(kind, addr)
            }
            Command::HoldDeletes { reason: None } => Event::new(Kind::DeletesReleased, ""),
            Command::HoldDeletes {
                reason: Some(reason),
            } => Event::new(Kind::DeletesHeld, "").with(reason),
            Command::PlaceHold { cause } => {
                let kind = if command.marks_outdated() {
                    Kind::MetadataOutdated
                } else {
                    Kind::DeletesHeld
                };
                Event::new(kind, "").with(hold_sentence(&Hold::new(cause.clone(), self.now_ms)))
            }
            Command::SetRepair { settings } => {
                Event::new(Kind::RepairsChanged, "").with(limits(*settings))
            }
            Command::SetBucketPolicy { bucket, .. } => Event::new(Kind::BucketChanged, bucket),
            Command::SetQuota { bucket, quota } => {
                Event::new(Kind::BucketChanged, bucket).with(quota)
            }
            Command::SetFeed { bucket, action } => {
                Event::new(Kind::BucketChanged, bucket).with(crate::feed::describe(action))
            }
            Command::SetBucketLimit { limit } if self.has_level(SETTING_EVENTS_LEVEL)? => {
                Event::new(Kind::SettingChanged, "limit of buckets").with(limit)
            }
            Command::SetRewrite { bucket, is_on } if self.has_level(SETTING_EVENTS_LEVEL)? => {
                let step = if *is_on { "started" } else { "stopped" };
                Event::new(Kind::BucketChanged, bucket).with(format_args!("a rewrite was {step}"))
            }
            Command::StartCompressingRewrite { bucket } => {
                Event::new(Kind::BucketChanged, bucket).with("a compressing rewrite was started")
            }
            Command::SeedUrlKey { kid, .. } | Command::PutUrlKey { kid, .. } => {
                Event::new(Kind::KeyChanged, kid)
            }
            Command::RemoveUrlKey { kid } => Event::new(Kind::KeyRemoved, kid),
            Command::PutCredential { access_key, .. }
            | Command::SwitchCredential { access_key, .. } => {
                Event::new(Kind::KeyChanged, access_key)
            }
            Command::RemoveCredential { access_key } => Event::new(Kind::KeyRemoved, access_key),
            _ if let Some(Change::SetBucket {
                bucket,
                seen: Some(_),
                ..
            }) = command.change() =>
            {
                Event::new(Kind::BucketChanged, bucket)
            }
            _ => return Ok(None),
        }))
    }

    fn address(&self, node: NodeId) -> Result<String, CommandError> {
        let row = self.node(node)?;
        Ok(row.map_or_else(|| node.to_string(), |row| row.addr))
    }

    /// Records the event of a command that was executed, unless nothing has changed.
    pub fn record_change(&mut self, event: Event, reply: &Reply) -> Result<(), CommandError> {
        let is_refused =
            reply.is_refusal() || matches!(reply, Reply::Changed(Err(_)) | Reply::NoSuch(_));
        if is_refused || !self.has_changed()? {
            return Ok(());
        }
        self.record(event)
    }

    /// Returns whether the current command has changed a row.
    fn has_changed(&self) -> Result<bool, StorageError> {
        for (table, key, before) in &self.undo {
            if self.tables.get(*table, key)? != *before {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Records that a bucket was created or removed. This is separate from `event_of`, because a
    /// put can create a missing bucket, too.
    pub fn record_bucket(
        &mut self,
        kind: EventKind,
        bucket: &BucketName,
    ) -> Result<(), CommandError> {
        // Each start of `kvfs up` creates and removes the self-test bucket, which is not worth an
        // event.
        if bucket.as_str() == SELF_CHECK_BUCKET {
            return Ok(());
        }
        self.record(Event::new(kind, bucket))
    }

    /// Adds an event, and removes the oldest one if there are too many.
    ///
    /// Older coordinators do not record events. All coordinators must have the same rows, so this
    /// does nothing until all voters are known to support events.
    pub fn record(&mut self, event: Event) -> Result<(), CommandError> {
        let level = query::level(&*self.tables)?;
        if level < EVENTS_LEVEL {
            return Ok(());
        }
        let number = newest(&*self.tables)? + 1;
        let row = EventRow {
            time_ms: self.now_ms,
            event,
        };
        self.put(Table::Events, &keys::event(number), &row)?;
        self.put(Table::Cluster, keys::EVENTS, &number)?;

        let oldest = number.saturating_sub(MAX_EVENTS);
        let mut is_oldest_kept = false;
        for (class, key, since) in RETAINED {
            let mut kept: Vec<u64> = self.get(Table::Cluster, key)?.unwrap_or_default();
            if level >= since && row.event.retention() == Some(class) {
                kept.push(number);
                let surplus = kept.len().saturating_sub(KEPT_EVENTS);
                for released in kept.drain(..surplus).filter(|number| *number <= oldest) {
                    self.delete(Table::Events, &keys::event(released))?;
                }
                self.put(Table::Cluster, key, &kept)?;
            }
            is_oldest_kept |= kept.contains(&oldest);
        }
        if oldest > 0 && !is_oldest_kept {
            self.delete(Table::Events, &keys::event(oldest))?;
        }
        Ok(())
    }
}

fn limits(settings: RepairSettings) -> String {
    let paused = match settings.paused {
        Paused::Nothing => "they run",
        Paused::Most => "only urgent ones run",
        Paused::All => "they are paused",
    };
    match settings.rate {
        None => paused.into(),
        Some(rate) => format!("{paused}, with {} MiB/s at most", rate >> 20),
    }
}
