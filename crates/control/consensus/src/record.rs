//! Raft's data in the log and in the tables: our own records instead of openraft's.
//!
//! The types of openraft can change from one of its versions to the next. Files must not depend on
//! that. So each value is converted to a record of this module and back. A log id is a term and an
//! index, a vote is a [`StoredVote`], a membership is a list of ids and addresses, and the payload
//! of an entry is a kind and bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use domain::codec;
use openraft::{EntryPayload, LogId};
use serde::{Deserialize, Serialize};

use crate::types::{Commands, Entry, Membership, Node, StoredMembership, TypeConfig, Vote};

/// The position of an entry: the term of the leader that wrote it, and its index. No two entries
/// have the same position, unless a member was set back to an older copy (see [`Fingerprint`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct EntryId {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// The log id type that openraft makes of a [`EntryId`].
pub(crate) type RaftLogId = openraft::type_config::alias::LogIdOf<TypeConfig>;

impl EntryId {
    pub(crate) fn of(id: &RaftLogId) -> Self {
        Self {
            term: id.committed_leader_id().term,
            index: id.index(),
        }
    }

    pub(crate) fn to_raft(self) -> RaftLogId {
        LogId::new_term_index(self.term, self.index)
    }

    /// Returns whether no log can contain both entries, because terms never fall along a log.
    pub(crate) fn contradicts(self, other: Self) -> bool {
        self.term != other.term && self.term.cmp(&other.term) != self.index.cmp(&other.index)
    }
}

/// Identifies an entry by its contents, and with it the history that ends in this entry (see
/// [`fingerprint`](crate::log::fingerprint)).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fingerprint {
    pub(crate) id: EntryId,
    /// `None` if the entry was purged or cannot be read.
    pub(crate) crc: Option<u32>,
}

impl Fingerprint {
    /// Returns whether a log with this entry has `other`, which has the same index.
    pub(crate) fn compare(self, other: Self) -> Presence {
        match self.crc.zip(other.crc) {
            _ if self.id != other.id => Presence::Missing,
            Some((own, other)) if own == other => Presence::Present,
            Some(_) => Presence::Missing,
            None => Presence::Unknown,
        }
    }
}

/// Whether a log has an entry of another log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Presence {
    Present,
    /// The log ends before the entry, or has another entry in its place.
    Missing,
    /// One of the two entries was purged or cannot be read.
    Unknown,
}

/// The voters of a group, as one member sees them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Voters {
    OnlyThisMember,
    /// This also describes a new member, which knows no voters yet.
    OnlyAnother,
    Several,
}

/// A vote: the candidate, the term, and whether a majority granted it. Ordered like Raft's votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct StoredVote {
    pub(crate) term: u64,
    pub(crate) granted: bool,
    pub(crate) node: u64,
}

impl StoredVote {
    pub(crate) fn of(vote: &Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            granted: vote.committed,
            node: vote.leader_id.voted_for,
        }
    }

    pub(crate) fn to_raft(self) -> Vote {
        if self.granted {
            Vote::new_committed(self.term, self.node)
        } else {
            Vote::new(self.term, self.node)
        }
    }
}

/// An entry in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogEntry {
    pub(crate) at: EntryId,
    pub(crate) kind: Kind,
    pub(crate) body: Bytes,
}

/// The kind of an entry's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[repr(u8)]
pub(crate) enum Kind {
    /// Empty: the first entry of a new leader.
    Blank = 0,
    /// An encoded `meta::Batch`.
    Commands = 1,
    /// An encoded [`Members`].
    Members = 2,
}

impl Kind {
    /// Returns the kind for `byte`.
    pub(crate) fn from_byte(byte: u8) -> io::Result<Self> {
        match byte {
            0 => Ok(Kind::Blank),
            1 => Ok(Kind::Commands),
            2 => Ok(Kind::Members),
            _ => Err(damaged(format!(
                "entry kind {byte} is unknown: it is damaged or from a newer build"
            ))),
        }
    }
}

impl LogEntry {
    pub(crate) fn of(entry: Entry) -> Self {
        let at = EntryId::of(&entry.log_id);
        match entry.payload {
            EntryPayload::Blank => Self {
                at,
                kind: Kind::Blank,
                body: Bytes::new(),
            },
            EntryPayload::Normal(commands) => Self {
                at,
                kind: Kind::Commands,
                body: commands.0,
            },
            EntryPayload::Membership(members) => Self {
                at,
                kind: Kind::Members,
                body: codec::encode(&Members::of(&members)).into(),
            },
        }
    }

    pub(crate) fn into_raft(self) -> io::Result<Entry> {
        let payload = match self.kind {
            Kind::Blank => EntryPayload::Blank,
            Kind::Commands => EntryPayload::Normal(Commands(self.body)),
            Kind::Members => EntryPayload::Membership(decode::<Members>(&self.body)?.to_raft()?),
        };
        Ok(Entry {
            log_id: self.at.to_raft(),
            payload,
        })
    }
}

/// The voters, and the addresses of all members. During a membership change (joint consensus),
/// there are two sets of voters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Members {
    voters: Vec<BTreeSet<u64>>,
    addresses: BTreeMap<u64, String>,
}

impl Members {
    pub(crate) fn of(members: &Membership) -> Self {
        Self {
            voters: members.get_joint_config().clone(),
            addresses: members
                .nodes()
                .map(|(id, node)| (*id, node.addr.clone()))
                .collect(),
        }
    }

    /// Returns a membership with a single voter.
    pub(crate) fn alone(id: u64, address: &str) -> Self {
        Self {
            voters: vec![BTreeSet::from([id])],
            addresses: BTreeMap::from([(id, address.to_string())]),
        }
    }

    /// Returns the number of voters and learners.
    pub(crate) fn count(&self) -> usize {
        self.addresses.len()
    }

    /// Returns the voters, as the member `me` sees them.
    pub(crate) fn voters(&self, me: u64) -> Voters {
        let mut ids = self.voters.iter().flatten();
        match ids.next() {
            Some(first) if ids.any(|id| id != first) => Voters::Several,
            Some(first) if *first == me => Voters::OnlyThisMember,
            _ => Voters::OnlyAnother,
        }
    }

    /// Returns all members: id, address, and `true` if it votes.
    pub(crate) fn list(&self) -> Vec<(u64, String, bool)> {
        let votes = |id| self.voters.iter().any(|voters| voters.contains(id));
        self.addresses
            .iter()
            .map(|(id, address)| (*id, address.clone(), votes(id)))
            .collect()
    }

    pub(crate) fn to_raft(&self) -> io::Result<Membership> {
        if self.voters.is_empty() {
            return Ok(Membership::default());
        }
        let nodes: BTreeMap<u64, Node> = self
            .addresses
            .iter()
            .map(|(id, addr)| (*id, Node::new(addr)))
            .collect();
        Membership::new(self.voters.clone(), nodes).map_err(|error| damaged(error.to_string()))
    }
}

/// The row with the log position of the tables. It is written in the same transaction as the other
/// rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Applied {
    /// The last applied entry.
    pub(crate) last: Option<EntryId>,
    /// The entry with the current membership.
    pub(crate) members_at: Option<EntryId>,
    /// The current membership.
    pub(crate) members: Members,
    /// The index of the entry that has named the current voters, if later entries have changed only
    /// learners or addresses. It has a row of its own, which snapshots and backups do not contain.
    #[serde(skip)]
    pub(crate) voters_at: Option<u64>,
}

impl Applied {
    /// Records the membership of the entry `at`.
    pub(crate) fn set_members(&mut self, members: Members, at: EntryId) {
        let keeps_voters = members.voters == self.members.voters;
        self.voters_at = keeps_voters.then(|| self.voters_since());
        (self.members, self.members_at) = (members, Some(at));
    }

    /// Returns the index of the entry that has named the current voters. For tables that come from
    /// a snapshot or an older release, this can be a later entry with the same voters.
    pub(crate) fn voters_since(&self) -> u64 {
        let members_at = self.members_at.map_or(0, |at| at.index);
        self.voters_at.unwrap_or(members_at)
    }

    /// Returns the last applied index; 0 before the first entry.
    pub(crate) fn index(&self) -> u64 {
        self.last.map_or(0, |last| last.index)
    }

    pub(crate) fn membership(&self) -> io::Result<StoredMembership> {
        Ok(StoredMembership::new(
            self.members_at.map(EntryId::to_raft),
            self.members.to_raft()?,
        ))
    }
}

/// Decodes a record, and reports invalid bytes as an I/O error of the kind `InvalidData`.
pub(crate) fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    codec::decode(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Returns the error for invalid contents.
pub(crate) fn damaged(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_and_votes_round_trip() {
        let nodes: BTreeMap<u64, Node> = [(1, Node::new("a:1")), (2, Node::new("b:2"))].into();
        let members = Membership::new(vec![[1].into(), [1, 2].into()], nodes).unwrap();
        for payload in [
            EntryPayload::Blank,
            EntryPayload::Normal(Commands(Bytes::from_static(b"batch"))),
            EntryPayload::Membership(members),
        ] {
            let entry = Entry {
                log_id: LogId::new_term_index(3, 7),
                payload,
            };
            assert_eq!(LogEntry::of(entry.clone()).into_raft().unwrap(), entry);
        }

        for vote in [Vote::new(4, 1), Vote::new_committed(4, 1)] {
            assert_eq!(StoredVote::of(&vote).to_raft(), vote);
        }
        let (asked, granted) = (
            StoredVote::of(&Vote::new(4, 9)),
            StoredVote::of(&Vote::new_committed(4, 1)),
        );
        assert!(
            asked < granted,
            "a granted vote outranks any other of its term"
        );
        assert!(Kind::from_byte(9).is_err());
    }
}
