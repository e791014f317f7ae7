//! Messages between members, as our own records instead of openraft's.
//!
//! Every message contains the cluster, its generation, the sender and the receiver. A member only
//! answers messages for itself. So a coordinator that lost its disk cannot vote under its old id.

use bytes::Bytes;
use domain::codec;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::RangeInclusive;

use crate::record::{EntryId, Kind, LogEntry, StoredVote};
use crate::types::TypeConfig;

/// A cluster and its generation. A restore or a recovery starts a new generation, and members of
/// the old one must not take part in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterKey {
    /// Random number, drawn by the initializer.
    pub cluster: u128,
    /// 1 for a new cluster.
    pub generation: u64,
}

/// A message.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Asks any coordinator for its state.
    GetState,
    /// Makes an empty coordinator a member.
    Join(ClusterKey, u64),
    /// For a member.
    Member {
        key: ClusterKey,
        from: u64,
        to: u64,
        ask: MemberRequest,
    },
}

/// A request to a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum MemberRequest {
    Append(Append),
    Vote(VoteMessage),
    PreVote(VoteMessage),
    /// From the leader: start an election now if you are `to`. Other members do not oppose it.
    TransferLeader {
        ballot: StoredVote,
        to: u64,
        last: Option<EntryId>,
    },
    /// From the leader: you once acknowledged this entry, but your log ends before it.
    RolledBack(EntryId),
    /// To the leader: returns the index that the tables must have reached for reads that began
    /// before this request.
    ReadIndex,
    /// A part of a snapshot, starting at `offset`.
    Snapshot {
        ballot: StoredVote,
        /// Identifies the transfer.
        transfer: u64,
        offset: u64,
        bytes: Bytes,
        /// `true` for the last part, after which the snapshot is installed.
        last: bool,
    },
    /// From the leader, since level 4: returns a [`MemberReport`].
    Report {
        /// The hash that a majority of the voters has.
        agreed: Option<MarkHash>,
    },
    /// From the leader: returns the member's last vote.
    Ballot,
    /// Like [`MemberRequest::ReadIndex`], with the last vote of the sender, which it has looked up
    /// after its reads began.
    ReadIndexWith(StoredVote),
    /// From the leader, before a snapshot: the first entries of the terms that it has purged.
    TermStarts {
        ballot: StoredVote,
        starts: Vec<EntryId>,
    },
}

/// The hash of all rows after a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MarkHash {
    pub(crate) index: u64,
    pub(crate) hash: [u8; 32],
}

impl MarkHash {
    /// Returns whether both are of the same entry, and differ.
    pub(crate) fn contradicts(&self, other: &Self) -> bool {
        self.index == other.index && self.hash != other.hash
    }
}

/// The state of a member's tables and disk.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct MemberReport {
    /// Of the last mark that it has hashed.
    pub(crate) hash: Option<MarkHash>,
    /// 0 if its inodes are used up.
    pub(crate) free_bytes: Option<u64>,
}

/// Raft's AppendEntries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Append {
    pub(crate) ballot: StoredVote,
    pub(crate) previous: Option<EntryId>,
    entries: Vec<(EntryId, u8, Bytes)>,
    pub(crate) commit: Option<EntryId>,
}

/// Raft's RequestVote.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct VoteMessage {
    ballot: StoredVote,
    last: Option<EntryId>,
    transfer: bool,
}

/// An answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum PeerResponse {
    /// To [`Message::GetState`].
    State(MemberState),
    /// To [`Message::Join`] and [`MemberRequest::TermStarts`].
    Member,
    Append {
        appended: Appended,
        /// The highest level of commands that this member knows.
        level: u32,
    },
    Vote {
        ballot: StoredVote,
        granted: bool,
        last: Option<EntryId>,
    },
    ReadIndex(u64),
    /// A part of a snapshot was written. After the last part, the snapshot is installed.
    Snapshot {
        ballot: StoredVote,
    },
    /// To [`MemberRequest::TransferLeader`].
    Transferred,
    /// To all requests: this member has lost entries that it acknowledged, and does not take part
    /// any more.
    RolledBack(String),
    /// The request was refused, with the reason.
    Refused(String),
    /// To [`MemberRequest::Report`].
    Report(MemberReport),
    /// To [`MemberRequest::Ballot`].
    Ballot(Option<StoredVote>),
}

/// The state of a coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberState {
    /// Not a member of a cluster. Contains its list of coordinators.
    Uninitialized(Vec<String>),
    /// A member with this id.
    Member(ClusterKey, u64),
}

/// Raft's answer to AppendEntries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Appended {
    All,
    Upto(Option<EntryId>),
    Conflict,
    HigherVote(StoredVote),
}

impl Append {
    pub(crate) fn of(request: AppendEntriesRequest<TypeConfig>) -> Self {
        let entry = |entry| {
            let LogEntry { at, kind, body } = LogEntry::of(entry);
            (at, kind as u8, body)
        };
        Self {
            ballot: StoredVote::of(&request.vote),
            previous: request.prev_log_id.as_ref().map(EntryId::of),
            entries: request.entries.into_iter().map(entry).collect(),
            commit: request.leader_commit.as_ref().map(EntryId::of),
        }
    }

    /// Returns `true` if there are no entries, as in a heartbeat.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns all entries of the leader's log that this request names.
    pub(crate) fn named(&self) -> impl Iterator<Item = EntryId> {
        self.entries
            .iter()
            .map(|(at, ..)| *at)
            .chain(self.previous)
            .chain(self.commit)
    }

    /// Returns the last entry that a follower has after accepting this request.
    pub(crate) fn last(&self) -> Option<EntryId> {
        self.entries.last().map(|(at, ..)| *at).or(self.previous)
    }

    pub(crate) fn into_raft(self) -> io::Result<AppendEntriesRequest<TypeConfig>> {
        let entry = |(at, kind, body): (EntryId, u8, Bytes)| {
            LogEntry {
                at,
                kind: Kind::from_byte(kind)?,
                body,
            }
            .into_raft()
        };

        Ok(AppendEntriesRequest {
            vote: self.ballot.to_raft(),
            prev_log_id: self.previous.map(EntryId::to_raft),
            entries: self
                .entries
                .into_iter()
                .map(entry)
                .collect::<io::Result<_>>()?,
            leader_commit: self.commit.map(EntryId::to_raft),
        })
    }
}

impl VoteMessage {
    pub(crate) fn of(request: &VoteRequest<TypeConfig>) -> Self {
        Self {
            ballot: StoredVote::of(&request.vote),
            last: request.last_log_id.as_ref().map(EntryId::of),
            transfer: request.leadership_transfer_from.is_some(),
        }
    }

    /// Returns the request for a member whose last vote is `own`.
    ///
    /// The message does not name the leader that has handed over. That can only be the leader of
    /// the term before the candidate's.
    pub(crate) fn to_raft(&self, own: Option<StoredVote>) -> VoteRequest<TypeConfig> {
        let has_handed_over = |leader: &StoredVote| {
            self.transfer && leader.granted && self.ballot.term.checked_sub(1) == Some(leader.term)
        };
        VoteRequest {
            leadership_transfer_from: own.filter(has_handed_over).map(StoredVote::to_raft),
            ..VoteRequest::new(self.ballot.to_raft(), self.last.map(EntryId::to_raft))
        }
    }
}

impl Appended {
    /// Converts the response to a request that ends with the entry `last`.
    pub(crate) fn of(response: &AppendResult<TypeConfig>, last: Option<EntryId>) -> Self {
        match response {
            Ok(upto) => match upto.as_ref().map(EntryId::of) {
                upto if upto == last => Self::All,
                upto => Self::Upto(upto),
            },
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(StoredVote::of(vote)),
        }
    }

    /// Returns `None` if this cannot be the response to a request with the entries `sent`, which
    /// begin with its previous one.
    pub(crate) fn to_raft(
        &self,
        sent: RangeInclusive<Option<EntryId>>,
    ) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            Self::All => Ok(sent.end().map(EntryId::to_raft)),
            Self::Upto(upto) if sent.contains(upto) => Ok(upto.map(EntryId::to_raft)),
            Self::Upto(_) => return None,
            Self::Conflict => Err(AppendError::Conflict {
                log_id: sent.start().map(EntryId::to_raft)?,
                hint: None,
            }),
            Self::HigherVote(ballot) => Err(AppendError::HigherVote(ballot.to_raft())),
        })
    }
}

impl PeerResponse {
    pub(crate) fn vote(response: &VoteResponse<TypeConfig>) -> Self {
        Self::Vote {
            ballot: StoredVote::of(&response.vote),
            granted: response.vote_granted,
            last: response.last_log_id.as_ref().map(EntryId::of),
        }
    }
}

/// Returns what a request to a coordinator is about, in a word. For people who watch a simulation.
pub fn name_of(request: &[u8]) -> &'static str {
    match decode(request) {
        Ok(Message::GetState) => "who are you?",
        Ok(Message::Join(..)) => "join",
        Ok(Message::Member { ask, .. }) => match ask {
            MemberRequest::Append(append) if append.entries.is_empty() => "heartbeat",
            MemberRequest::Append(_) => "append",
            MemberRequest::Vote(_) => "vote for me",
            MemberRequest::PreVote(_) => "would you vote?",
            MemberRequest::TransferLeader { .. } => "lead",
            MemberRequest::RolledBack(_) => "you lost entries",
            MemberRequest::ReadIndex | MemberRequest::ReadIndexWith(_) => "read",
            MemberRequest::Ballot => "do I lead?",
            MemberRequest::Snapshot { .. } => "snapshot",
            MemberRequest::Report { .. } => "compare",
            MemberRequest::TermStarts { .. } => "terms",
        },
        Err(_) => "unknown",
    }
}

/// Encodes a message or an answer.
pub(crate) fn encode<T: Serialize>(value: &T) -> Bytes {
    codec::encode(value).into()
}

/// Decodes a message or an answer.
pub(crate) fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    codec::decode(bytes).map_err(|error| format!("not a message between coordinators: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip() {
        let position = EntryId { term: 3, index: 9 };
        let append = Append {
            ballot: StoredVote {
                term: 3,
                granted: true,
                node: 1,
            },
            previous: Some(position),
            entries: vec![(
                EntryId { term: 3, index: 10 },
                1,
                Bytes::from_static(b"batch"),
            )],
            commit: None,
        };

        let message = Message::Member {
            key: ClusterKey {
                cluster: 7,
                generation: 2,
            },
            from: 1,
            to: 2,
            ask: MemberRequest::Append(Append::of(append.clone().into_raft().unwrap())),
        };

        let again: Message = decode(&encode(&message)).unwrap();
        assert_eq!(format!("{message:?}"), format!("{again:?}"));
        assert!(decode::<Message>(b"GET / HTTP/1.1").is_err());
        let unknown = Append {
            entries: vec![(position, 9, Bytes::new())],
            ..append
        };

        assert!(unknown.into_raft().is_err(), "unknown entry kind");
    }
}
