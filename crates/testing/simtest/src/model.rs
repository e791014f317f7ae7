//! A simple model of the store, which checks whether responses are correct.
//!
//! For each object key, the model contains the set of its possible versions. After an acknowledged
//! request, there is one. After a request with an unknown outcome (because of a power failure or a
//! lost response), there are two, with and without its effect. A later read must return a version
//! from the set, and thereby rules out the others.
//!
//! Concurrent requests may take effect in any order between their start and their response.
//! [`Model::settle`] searches for an order that explains all responses (linearizability, with the
//! algorithm of Wing & Gong, "Testing and Verifying Concurrent Objects", JPDC 17, 1993). It keeps
//! every version that such an order can end with.
//!
//! Example: `k` does not exist. A put of *a* is cut off. A put of *b* with `If-None-Match: *` is
//! rejected because *a* exists. So the put of *a* took effect before, although it was never
//! acknowledged, and `k` contains *a*.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use domain::ChunkId;
use domain::change::Precondition;

/// A key of the simulated bucket.
pub type Key = Vec<u8>;

/// A version of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    /// Content.
    pub bytes: Bytes,
    /// Version number, starting at 1 when the key is created.
    pub revision: u64,
    /// ETag.
    pub etag: String,
}

/// The version of a key, or `None` if the key does not exist.
pub type KeyVersion = Option<Version>;

/// A request.
#[derive(Clone, Debug)]
pub enum Asked {
    /// Store an object.
    Put {
        /// Content.
        bytes: Bytes,
        /// ETag of the content.
        etag: String,
        /// Condition for the current version.
        when: Precondition,
    },
    /// Delete an object.
    Delete {
        /// Condition for the current version.
        when: Precondition,
    },
    /// Read an object or a part of it.
    Look,
}

/// A response.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// The put succeeded, with this version number.
    Put(u64),
    /// The delete succeeded.
    Deleted,
    /// The put or delete succeeded. S3 reports neither a version number, nor whether the key
    /// existed.
    Done,
    /// The object has this content.
    Read(Bytes),
    /// The object does not exist.
    Absent,
    /// The precondition failed. Contains the current ETag.
    Refused(Option<String>),
    /// The object exists.
    Seen {
        /// Size in bytes.
        size: u64,
        /// ETag.
        etag: String,
        /// Version number.
        revision: u64,
        /// The bytes of a range, if the request was for one.
        part: Option<(Range<u64>, Bytes)>,
    },
    /// The request failed and certainly had no effect.
    Nothing,
    /// The outcome is unknown.
    Unknown,
}

/// A request and its response. `begun` and `ended` are values of a counter that only increases.
#[derive(Clone, Debug)]
pub struct Event {
    /// The key.
    pub key: Key,
    /// Start of the request.
    pub begun: u64,
    /// Time of the response. `u64::MAX` if there was none.
    pub ended: u64,
    /// The request.
    pub asked: Asked,
    /// The response.
    pub outcome: Outcome,
}

/// An error that the model found.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Wrong(pub String);

/// The possible states of all keys. A key without an entry certainly does not exist.
#[derive(Clone, Debug, Default)]
pub struct Model {
    keys: BTreeMap<Key, BTreeSet<KeyVersion>>,
}

impl Model {
    /// Returns the possible states of `key`.
    pub fn states(&self, key: &Key) -> BTreeSet<KeyVersion> {
        self.keys.get(key).cloned().unwrap_or_else(|| [None].into())
    }

    /// Returns the keys that may exist.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.keys()
    }

    /// Adds completed requests. Returns an error if no order of them explains the responses.
    pub fn settle(&mut self, events: &[Event]) -> Result<(), Wrong> {
        let mut by_key: BTreeMap<&Key, Vec<&Event>> = BTreeMap::new();
        events
            .iter()
            .for_each(|event| by_key.entry(&event.key).or_default().push(event));
        for (key, events) in by_key {
            let before = self.states(key);
            let span = |event: &&Event| event.begun..event.ended;
            let spans: Vec<_> = events.iter().map(span).collect();
            let after = final_states(&before, &spans, |state, nth| steps(state, events[nth]));
            if after.is_empty() {
                return Err(Wrong(explain(key, &before, &events)));
            }
            if after.iter().all(Option::is_none) {
                self.keys.remove(key);
            } else {
                self.keys.insert(key.clone(), after);
            }
        }

        Ok(())
    }
}

/// Returns all states in which an order of some events can end, if it starts in one of `before`.
/// Each event takes effect within its span. `step` returns the possible states after the event with
/// this index, and none if its response would be wrong.
pub(crate) fn final_states<S: Clone + Ord>(
    before: &BTreeSet<S>,
    spans: &[Range<u64>],
    step: impl Fn(&S, usize) -> Vec<S>,
) -> BTreeSet<S> {
    assert!(
        spans.len() < 64,
        "a mask of 64 bits contains the processed events"
    );

    let all = (1u64 << spans.len()) - 1;
    let mut found = BTreeSet::new();
    let mut known: BTreeSet<(u64, S)> = before.iter().map(|state| (0, state.clone())).collect();
    let mut open: Vec<_> = known.iter().cloned().collect();
    while let Some((done, state)) = open.pop() {
        if done == all {
            found.insert(state);
            continue;
        }
        let left = || (0..spans.len()).filter(move |nth| done & (1 << nth) == 0);
        let first_end = left().map(|nth| spans[nth].end).min().unwrap_or(u64::MAX);
        // A request that started after another one's response takes effect after it.
        for nth in left().filter(|nth| spans[*nth].start <= first_end) {
            for next in step(&state, nth) {
                let reached = (done | 1 << nth, next);
                if known.insert(reached.clone()) {
                    open.push(reached);
                }
            }
        }
    }

    found
}

/// Returns the possible states after `event`, if it starts in `state`. Returns none if the response
/// would be wrong.
fn steps(state: &KeyVersion, event: &Event) -> Vec<KeyVersion> {
    let done = effect(state, &event.asked);
    let etag = state.as_ref().map(|version| version.etag.clone());
    let right = match (&event.outcome, &event.asked) {
        (Outcome::Unknown, _) => return done.into_iter().chain([state.clone()]).collect(),
        (Outcome::Done, Asked::Delete { .. }) => return vec![None],
        (Outcome::Done, _) => return done.into_iter().collect(),
        (Outcome::Read(bytes), _) => state
            .as_ref()
            .is_some_and(|version| version.bytes == *bytes),
        (Outcome::Nothing, _) => return vec![state.clone()],
        (Outcome::Put(revision), Asked::Put { .. }) => {
            let version = done.clone().flatten();
            return done
                .filter(|_| version.is_some_and(|version| version.revision == *revision))
                .into_iter()
                .collect();
        }
        (Outcome::Deleted, Asked::Delete { .. }) => return done.into_iter().collect(),
        (Outcome::Refused(found), Asked::Put { .. } | Asked::Delete { .. }) => {
            done.is_none() && *found == etag
        }
        (Outcome::Absent, Asked::Put { .. }) => false,
        (Outcome::Absent, Asked::Delete { .. } | Asked::Look) => state.is_none(),
        (
            Outcome::Seen {
                size,
                etag,
                revision,
                part,
            },
            Asked::Look,
        ) => state.as_ref().is_some_and(|version| {
            let same = |(range, bytes): &(Range<u64>, Bytes)| {
                version.bytes.get(range.start as usize..range.end as usize) == Some(&bytes[..])
            };
            (version.bytes.len() as u64, &version.etag, version.revision)
                == (*size, etag, *revision)
                && part.as_ref().is_none_or(same)
        }),
        _ => false,
    };

    if right { vec![state.clone()] } else { vec![] }
}

/// Returns the state after `asked` took effect, or `None` if it must be rejected.
fn effect(state: &KeyVersion, asked: &Asked) -> Option<KeyVersion> {
    let holds =
        |when: &Precondition| when.holds(state.as_ref().map(|version| version.etag.as_str()));
    match asked {
        Asked::Look => Some(state.clone()),
        Asked::Put { bytes, etag, when } => holds(when).then(|| {
            let revision = state.as_ref().map_or(1, |version| version.revision + 1);
            Some(Version {
                bytes: bytes.clone(),
                revision,
                etag: etag.clone(),
            })
        }),
        Asked::Delete { when } => (state.is_some() && holds(when)).then_some(None),
    }
}

/// Returns the ETag of `bytes`. For one chunk, that is its SHA-256. For several, it is the SHA-256
/// of the concatenated chunk ids, then `-` and the number of chunks.
pub fn etag_of(bytes: &[u8], chunk_bytes: usize) -> String {
    let ids: Vec<_> = bytes.chunks(chunk_bytes).map(ChunkId::of).collect();
    match ids.as_slice() {
        [] => ChunkId::of(b"").to_hex(),
        [one] => one.to_hex(),
        many => {
            let all: Vec<u8> = many.iter().flat_map(|id| *id.as_bytes()).collect();
            format!("{}-{}", ChunkId::of(&all).to_hex(), many.len())
        }
    }
}

fn explain(key: &[u8], before: &BTreeSet<KeyVersion>, events: &[&Event]) -> String {
    let mut text = format!(
        "{}: no order of these requests explains the responses.",
        String::from_utf8_lossy(key)
    );
    let before: Vec<_> = before.iter().map(show_state).collect();
    text.push_str(&format!("\n  before: {}", before.join(" or ")));
    for Event {
        begun,
        ended,
        asked,
        outcome,
        ..
    } in events
    {
        let asked = match asked {
            Asked::Put { bytes, etag, when } => {
                format!("put {} bytes {} {}", bytes.len(), short(etag), show(when))
            }
            Asked::Delete { when } => format!("delete {}", show(when)),
            Asked::Look => "look".into(),
        };
        let ended = if *ended == u64::MAX {
            "never".to_string()
        } else {
            ended.to_string()
        };
        text.push_str(&format!(
            "\n  {begun}..{ended}: {asked} -> {}",
            show_outcome(outcome)
        ));
    }

    text
}

fn show_state(state: &KeyVersion) -> String {
    match state {
        None => "absent".into(),
        Some(Version {
            bytes,
            revision,
            etag,
        }) => format!("{} bytes {} r{revision}", bytes.len(), short(etag)),
    }
}

/// Describes a response in a few words.
pub fn show_outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Seen {
            size,
            etag,
            revision,
            part,
        } => {
            let part = part.as_ref().map_or(String::new(), |(range, bytes)| {
                format!(", {range:?}: {} bytes", bytes.len())
            });
            format!("{size} bytes {} r{revision}{part}", short(etag))
        }
        Outcome::Read(bytes) => format!(
            "{} bytes {}",
            bytes.len(),
            short(&ChunkId::of(bytes).to_hex())
        ),
        other => format!("{other:?}"),
    }
}

/// Describes a precondition in a few words.
pub fn show(when: &Precondition) -> String {
    let tags = |name: &str, tags: &Option<Vec<String>>| match tags.as_deref() {
        None => String::new(),
        Some([]) => format!("{name} * "),
        Some(tags) => format!(
            "{name} {} ",
            tags.iter()
                .map(|tag| short(tag))
                .collect::<Vec<_>>()
                .join(" ")
        ),
    };
    tags("if-match", &when.if_match) + &tags("if-none-match", &when.if_none_match)
}

/// Returns the first characters of an ETag.
pub fn short(etag: &str) -> &str {
    &etag[..etag.len().min(8)]
}
