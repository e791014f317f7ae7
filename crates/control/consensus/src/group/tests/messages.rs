//! The messages between coordinators keep their bytes, because an upgrade mixes versions.
//!
//! Each `match` has the bytes of one example of each variant. They never change. A new variant
//! needs an arm, and an example in the list above it.

use bytes::Bytes;
use domain::id::hex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{from_value, json};

use crate::record::{EntryId, Fingerprint, Presence, StoredVote, Voters};
use crate::wire::{
    self, Append, Appended, CheckedAppend, ClusterKey, History, Landmark, LogSummary, MarkHash,
    MemberReport, MemberRequest, MemberState, Message, PeerResponse,
};

const KEY: ClusterKey = ClusterKey {
    cluster: 300,
    generation: 2,
};
const BALLOT: StoredVote = StoredVote {
    term: 3,
    granted: true,
    node: 4,
};
const ENTRY: EntryId = EntryId { term: 5, index: 6 };
const MARK: MarkHash = MarkHash {
    index: 7,
    hash: [0xee; 32],
};
const FINGERPRINT: Fingerprint = Fingerprint {
    id: ENTRY,
    crc: Some(300),
};
const SUMMARY: LogSummary = LogSummary {
    vote: Some(BALLOT),
    applied: Some(FINGERPRINT),
    newest: None,
};

fn history(voters: Voters) -> History {
    let event = Landmark::Event {
        number: 7,
        crc: 8,
        change: 9,
        change_ms: 10,
    };
    History {
        summary: SUMMARY,
        voters,
        voters_since: 11,
        landmarks: vec![Landmark::Entry(FINGERPRINT), event],
    }
}

#[test]
fn envelopes_keep_their_bytes() {
    let member = Message::Member {
        key: KEY,
        from: 8,
        to: 9,
        ask: MemberRequest::ReadIndex,
    };
    for message in [Message::GetState, Message::Join(KEY, 8), member] {
        let bytes = match message {
            Message::GetState => "00",
            Message::Join(..) => "01 ac0202 08",
            Message::Member { .. } => "02 ac0202 08 09 05",
        };
        check(&message, bytes);
    }
}

#[test]
fn requests_keep_their_bytes() {
    // These two messages have private fields, so they are built from JSON.
    let append = json!({
        "ballot": BALLOT,
        "previous": ENTRY,
        "entries": [[{ "term": 5, "index": 7 }, 1, "ab"]],
        "commit": { "term": 5, "index": 4 },
    });
    let vote = json!({ "ballot": BALLOT, "last": ENTRY, "transfer": false });
    let bytes = Bytes::from_static(b"ab");
    #[rustfmt::skip]
    let examples = [
        MemberRequest::Append(from_value(append).unwrap()),
        MemberRequest::Vote(from_value(vote.clone()).unwrap()),
        MemberRequest::PreVote(from_value(vote).unwrap()),
        MemberRequest::TransferLeader { ballot: BALLOT, to: 8, last: Some(ENTRY) },
        MemberRequest::Regressed(ENTRY),
        MemberRequest::ReadIndex,
        MemberRequest::Snapshot { ballot: BALLOT, transfer: 8, offset: 9, bytes, last: true },
        MemberRequest::Report { agreed: Some(MARK) },
        MemberRequest::Ballot,
        MemberRequest::ReadIndexWith(BALLOT),
        MemberRequest::TermStarts { ballot: BALLOT, starts: vec![ENTRY] },
        MemberRequest::Replicated(8),
        MemberRequest::CheckedAppend(CheckedAppend {
            append: Append::announcing(BALLOT), previous_crc: Some(8), voters: Voters::Several,
        }),
        MemberRequest::CheckedBallot,
        MemberRequest::CheckedReadIndex(SUMMARY),
        MemberRequest::Compare(history(Voters::OnlyThisMember)),
        MemberRequest::Withdraw { shared: Some(8) },
    ];
    for request in examples {
        let bytes = match request {
            MemberRequest::Append(_) => "00 030104 010506 01 0507 01 026162 010504",
            MemberRequest::Vote(_) => "01 030104 010506 00",
            MemberRequest::PreVote(_) => "02 030104 010506 00",
            MemberRequest::TransferLeader { .. } => "03 030104 08 010506",
            MemberRequest::Regressed(_) => "04 0506",
            MemberRequest::ReadIndex => "05",
            MemberRequest::Snapshot { .. } => "06 030104 08 09 026162 01",
            MemberRequest::Report { .. } => "07 0107 HASH",
            MemberRequest::Ballot => "08",
            MemberRequest::ReadIndexWith(_) => "09 030104",
            MemberRequest::TermStarts { .. } => "0a 030104 01 0506",
            MemberRequest::Replicated(_) => "0b 08",
            MemberRequest::CheckedAppend(_) => "0c 030104 00 00 00 0108 02",
            MemberRequest::CheckedBallot => "0d",
            MemberRequest::CheckedReadIndex(_) => "0e SUMMARY",
            MemberRequest::Compare(_) => "0f SUMMARY 00 LANDMARKS",
            MemberRequest::Withdraw { .. } => "10 0108",
        };
        check(&request, bytes);
    }
}

#[test]
fn responses_keep_their_bytes() {
    let append = |appended| PeerResponse::Append { appended, level: 8 };
    let compared = |applied| PeerResponse::Compared {
        history: history(Voters::OnlyAnother),
        applied,
        shared: None,
    };
    #[rustfmt::skip]
    let examples = [
        PeerResponse::State(MemberState::Uninitialized(vec!["ab".into()])),
        PeerResponse::State(MemberState::Member(KEY, 8)),
        PeerResponse::Member,
        append(Appended::All),
        append(Appended::Upto(Some(ENTRY))),
        append(Appended::Conflict),
        append(Appended::HigherVote(BALLOT)),
        PeerResponse::Vote { ballot: BALLOT, granted: false, last: Some(ENTRY) },
        PeerResponse::ReadIndex(300),
        PeerResponse::Snapshot { ballot: BALLOT },
        PeerResponse::Transferred,
        PeerResponse::Regressed("ab".into()),
        PeerResponse::Refused("ab".into()),
        PeerResponse::Report(MemberReport { hash: Some(MARK), free_bytes: Some(8) }),
        PeerResponse::Ballot(Some(BALLOT)),
        PeerResponse::CheckedAppend { appended: Appended::All, level: 8, summary: SUMMARY },
        PeerResponse::Summary(SUMMARY),
        PeerResponse::Diverged,
        compared(Presence::Present),
        compared(Presence::Missing),
        compared(Presence::Unknown),
        PeerResponse::OnlyVoterRegressed("ab".into()),
    ];
    for response in examples {
        let bytes = match &response {
            PeerResponse::State(MemberState::Uninitialized(_)) => "00 00 01 026162",
            PeerResponse::State(MemberState::Member(..)) => "00 01 ac0202 08",
            PeerResponse::Member => "01",
            PeerResponse::Append { appended, .. } => match appended {
                Appended::All => "02 00 08",
                Appended::Upto(_) => "02 01 010506 08",
                Appended::Conflict => "02 02 08",
                Appended::HigherVote(_) => "02 03 030104 08",
            },
            PeerResponse::Vote { .. } => "03 030104 00 010506",
            PeerResponse::ReadIndex(_) => "04 ac02",
            PeerResponse::Snapshot { .. } => "05 030104",
            PeerResponse::Transferred => "06",
            PeerResponse::Regressed(_) => "07 026162",
            PeerResponse::Refused(_) => "08 026162",
            PeerResponse::Report(_) => "09 0107 HASH 0108",
            PeerResponse::Ballot(_) => "0a 01 030104",
            PeerResponse::CheckedAppend { .. } => "0b 00 08 SUMMARY",
            PeerResponse::Summary(_) => "0c SUMMARY",
            PeerResponse::Diverged => "0d",
            PeerResponse::Compared { applied, .. } => match applied {
                Presence::Present => "0e SUMMARY 01 LANDMARKS 00 00",
                Presence::Missing => "0e SUMMARY 01 LANDMARKS 01 00",
                Presence::Unknown => "0e SUMMARY 01 LANDMARKS 02 00",
            },
            PeerResponse::OnlyVoterRegressed(_) => "0f 026162",
        };
        check(&response, bytes);
    }
}

/// Compares a message with the bytes that follow the number of the format.
fn check<T: Serialize + DeserializeOwned>(message: &T, expected: &str) {
    let expected = expected
        .replace("SUMMARY", "01030104 01050601ac02 00")
        .replace("LANDMARKS", "0b 02 00050601ac02 010708090a");
    let expected = expected.replace(' ', "").replace("HASH", &hex(&MARK.hash));
    let bytes = wire::encode(message);
    assert_eq!(hex(&bytes), format!("05{expected}"));
    assert_eq!(wire::encode(&wire::decode::<T>(&bytes).unwrap()), bytes);
}
