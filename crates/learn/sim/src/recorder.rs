//! Records what happens in a simulation, so that people can watch it.
//!
//! A recorder that is off costs nothing. Most simulations run without one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use consensus::Status;
use domain::ChunkId;
use platform::sync::Mutex;
use serde::Serialize;
use tokio::time::Instant;

use crate::process_id::ProcessId;

/// Maximum number of events. Later ones are dropped.
pub const MAX_EVENTS: usize = 20_000;

/// Number of hex digits of a chunk's id that are shown. This many are enough to be unique within a
/// recording.
const DIGITS: usize = 12;

/// Something that happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Event {
    /// Time since the start, in microseconds.
    pub t: u64,
    /// The event.
    #[serde(flatten)]
    pub what: What,
}

/// The kinds of events. Processes have the names that scripts use, such as `dn1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum What {
    /// A message was sent.
    Send {
        /// Sender.
        from: String,
        /// Receiver.
        to: String,
        /// Its subject, in a word or two.
        what: String,
        /// The chunk that it contains.
        #[serde(skip_serializing_if = "Option::is_none")]
        chunk: Option<String>,
        /// Time of its arrival.
        until: u64,
        /// `true` if it never arrives.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        lost: bool,
    },
    /// The copy of a chunk on a node has changed.
    Copy {
        /// The node.
        node: String,
        /// The chunk.
        chunk: String,
        /// Its new state.
        state: CopyState,
    },
    /// A process has started or ended.
    Process {
        /// The process.
        who: String,
        /// `true` if the process runs now.
        up: bool,
        /// Why the process ended, or an empty text.
        why: String,
    },
    /// The log or the role of a coordinator has changed.
    Log {
        /// The coordinator.
        who: String,
        /// Index of the last entry in its log.
        last: u64,
        /// Index of the last entry that it has applied, because it is committed.
        applied: u64,
        /// Its term.
        term: u64,
        /// `true` if the coordinator is the Raft leader.
        leads: bool,
    },
    /// A change was committed.
    Entry {
        /// Its index in the log.
        index: u64,
        /// The change, in a few words.
        what: String,
    },
    /// An object was stored.
    Object {
        /// Its key.
        name: String,
        /// Its chunks and stripes.
        units: Vec<StoredUnit>,
    },
    /// An object was deleted.
    Deleted {
        /// Its key.
        name: String,
    },
    /// The gateways learned a new state of a node.
    Health {
        /// The node.
        node: String,
        /// One word, such as `down`.
        health: String,
        /// Its failure domain.
        domain: String,
    },
    /// The next part of the demo begins, with a comment from its script.
    Step {
        /// The first sentence of the comment.
        title: String,
        /// The rest of the comment.
        text: String,
    },
    /// A line of the script was executed.
    Line {
        /// The line.
        text: String,
        /// The response.
        #[serde(rename = "answer")]
        response: String,
        /// Whether the script expects this response.
        passed: bool,
    },
    /// An invariant of the store does not hold from now on.
    Broken {
        /// The invariant.
        rule: String,
        /// An example of the violation.
        why: String,
    },
}

impl What {
    /// Returns the key by which events with the same time are sorted: the kind of event, and the
    /// names that it concerns.
    fn subject(&self) -> (u8, &str, &str) {
        match self {
            Self::Step { .. } | Self::Line { .. } => (0, "", ""),
            Self::Process { who, .. } => (1, who, ""),
            Self::Log { who, .. } => (2, who, ""),
            Self::Copy { node, chunk, .. } => (3, node, chunk),
            Self::Entry { .. } => (4, "", ""),
            Self::Object { name, .. } | Self::Deleted { name } => (5, name, ""),
            Self::Health { node, .. } => (6, node, ""),
            Self::Send { from, to, .. } => (7, from, to),
            Self::Broken { rule, .. } => (8, rule, ""),
        }
    }
}

/// The state of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CopyState {
    /// The copy is being written, and would not survive a power failure.
    Writing,
    /// The copy is synced.
    Held,
    /// The bytes of the copy are wrong.
    Damaged,
    /// The copy no longer exists.
    Gone,
}

/// A chunk that is stored as whole copies, or a stripe of erasure-coded shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StoredUnit {
    /// Number of its files that are needed to read it.
    pub needed: usize,
    /// Its files: one for a chunk, and one for each shard of a stripe.
    pub files: Vec<StoredFile>,
}

/// A chunk or shard, and the nodes that acknowledged it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StoredFile {
    /// Its id.
    pub chunk: String,
    /// The nodes.
    pub nodes: Vec<String>,
}

/// Records events. Clones write to the same recording.
#[derive(Clone, Debug, Default)]
pub struct Recorder(Option<Arc<Mutex<Recording>>>);

#[derive(Debug)]
struct Recording {
    begun: Instant,
    events: Vec<Event>,
    copies: BTreeMap<(ProcessId, ChunkId), CopyState>,
    /// Copies whose file has its final name, but whose directory has not been synced yet.
    named: BTreeSet<(ProcessId, ChunkId)>,
    logs: BTreeMap<ProcessId, What>,
    healths: BTreeMap<String, What>,
}

impl Recorder {
    /// Returns a recorder that is on. Time begins now.
    pub fn started() -> Self {
        Self(Some(Arc::new(Mutex::new(Recording {
            begun: Instant::now(),
            events: Vec::new(),
            copies: BTreeMap::new(),
            named: BTreeSet::new(),
            logs: BTreeMap::new(),
            healths: BTreeMap::new(),
        }))))
    }

    /// Returns whether events are recorded.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Returns all events so far.
    ///
    /// Tokio wakes tasks that wait for the same thing in a random order. To make recordings
    /// repeatable, events with the same time are sorted by their subject. Events about the same
    /// subject keep their order.
    pub fn events(&self) -> Vec<Event> {
        let Some(recording) = &self.0 else {
            return Vec::new();
        };
        let mut events = recording.lock().events.clone();
        events.sort_by(|a, b| (a.t, a.what.subject()).cmp(&(b.t, b.what.subject())));
        events
    }

    /// Records an event.
    pub fn note(&self, what: What) {
        self.with(|recording| recording.add(what));
    }

    /// Records a message that arrives after `delay`.
    pub fn sent(
        &self,
        (from, to): (&str, &str),
        (what, chunk): (&str, Option<ChunkId>),
        delay: std::time::Duration,
        lost: bool,
    ) {
        self.with(|recording| {
            let now = recording.begun.elapsed();
            recording.add(What::Send {
                from: from.into(),
                to: to.into(),
                what: what.into(),
                chunk: chunk.map(short),
                until: (now + delay).as_micros() as u64,
                lost,
            });
        });
    }

    /// Records that a process has started.
    pub fn started_process(&self, who: ProcessId) {
        self.process(who, true, "");
    }

    /// Records that a process has ended. Copies that it was writing are gone.
    pub fn ended(&self, who: ProcessId, why: &str) {
        self.process(who, false, why);
        self.with(|recording| {
            let unfinished = recording.copies_of(who, |state| state == CopyState::Writing);
            for chunk in unfinished {
                recording.copy(who, chunk, CopyState::Gone);
            }
        });
    }

    fn process(&self, who: ProcessId, up: bool, why: &str) {
        self.note(What::Process {
            who: who.to_string(),
            up,
            why: why.into(),
        });
    }

    /// Records that a node has begun to write a chunk.
    pub fn writing(&self, node: ProcessId, chunk: ChunkId) {
        self.with(|recording| {
            if recording.copies.get(&(node, chunk)) != Some(&CopyState::Held) {
                recording.copy(node, chunk, CopyState::Writing);
            }
        });
    }

    /// Records which chunks a node has, after its start or a fault.
    pub fn found(&self, node: ProcessId, chunks: &BTreeSet<ChunkId>) {
        self.with(|recording| {
            for chunk in recording.copies_of(node, |state| state != CopyState::Gone) {
                if !chunks.contains(&chunk) {
                    recording.copy(node, chunk, CopyState::Gone);
                }
            }
            for chunk in chunks {
                // A restart does not repair a file.
                if recording.copies.get(&(node, *chunk)) != Some(&CopyState::Damaged) {
                    recording.copy(node, *chunk, CopyState::Held);
                }
            }
        });
    }

    /// Records a new state of a copy.
    pub fn copy(&self, node: ProcessId, chunk: ChunkId, state: CopyState) {
        self.with(|recording| recording.copy(node, chunk, state));
    }

    /// Records the log and the role of a coordinator, if they have changed.
    pub fn log(&self, who: ProcessId, status: Status, leads: bool) {
        let now = What::Log {
            who: who.to_string(),
            last: status.last_log,
            applied: status.applied,
            term: status.term,
            leads,
        };
        self.with(|recording| {
            if recording.logs.get(&who) != Some(&now) {
                recording.logs.insert(who, now.clone());
                recording.add(now);
            }
        });
    }

    /// Records the state of a node as the gateways know it, if it has changed.
    pub fn health(&self, node: &str, health: &str, domain: &str) {
        let now = What::Health {
            node: node.into(),
            health: health.into(),
            domain: domain.into(),
        };
        self.with(|recording| {
            if recording.healths.get(node) != Some(&now) {
                recording.healths.insert(node.into(), now.clone());
                recording.add(now);
            }
        });
    }

    /// Records that a file was renamed. If it holds a chunk, that copy is now complete, but not yet
    /// durable.
    pub fn renamed(&self, who: ProcessId, path: &Path) {
        self.with(|recording| {
            if let Some(chunk) = chunk_at(path) {
                recording.named.insert((who, chunk));
            }
        });
    }

    /// Records that a directory was synced, so that the names in it are durable.
    pub fn synced(&self, who: ProcessId, dir: &Path) {
        self.with(|recording| {
            let is_inside = |(node, chunk): &(ProcessId, ChunkId)| {
                *node == who && dir.ends_with(format!("chunks/{:02x}", chunk.as_bytes()[0]))
            };
            let durable: Vec<_> = recording.named.extract_if(.., is_inside).collect();
            for (node, chunk) in durable {
                recording.copy(node, chunk, CopyState::Held);
            }
        });
    }

    /// Records that a file was removed.
    pub fn removed(&self, who: ProcessId, path: &Path) {
        self.with(|recording| {
            if let Some(chunk) = chunk_at(path) {
                recording.copy(who, chunk, CopyState::Gone);
            }
        });
    }

    fn with(&self, change: impl FnOnce(&mut Recording)) {
        if let Some(recording) = &self.0 {
            change(&mut recording.lock());
        }
    }
}

impl Recording {
    fn add(&mut self, what: What) {
        if self.events.len() < MAX_EVENTS {
            let t = self.begun.elapsed().as_micros() as u64;
            self.events.push(Event { t, what });
        }
    }

    fn copy(&mut self, node: ProcessId, chunk: ChunkId, state: CopyState) {
        let before = self.copies.insert((node, chunk), state);
        if before.unwrap_or(CopyState::Gone) != state {
            self.add(What::Copy {
                node: node.to_string(),
                chunk: short(chunk),
                state,
            });
        }
    }

    fn copies_of(&self, node: ProcessId, wanted: impl Fn(CopyState) -> bool) -> Vec<ChunkId> {
        let copies = self.copies.iter();
        copies
            .filter(|((who, _), state)| *who == node && wanted(**state))
            .map(|((_, chunk), _)| *chunk)
            .collect()
    }
}

/// Returns the first digits of a chunk's id.
pub fn short(chunk: ChunkId) -> String {
    chunk.to_hex()[..DIGITS].into()
}

/// Returns the chunk in the file at `path`, if it is one.
fn chunk_at(path: &Path) -> Option<ChunkId> {
    let (name, bucket) = (path.file_name()?, path.parent()?);
    let id = format!("{}{}", bucket.file_name()?.to_str()?, name.to_str()?);
    id.parse().ok()
}
