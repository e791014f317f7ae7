//! A hold on deletes as a sentence.
//!
//! Below [`TYPED_HOLD_LEVEL`], the row of the cluster has only this sentence. At every level, the
//! status and the events have it too, because release 0.9.0 finds the cause of a hold in it.

use std::fmt;

use crate::hold::{Evidence, Hold, HoldCause};
use crate::level::TYPED_HOLD_LEVEL;
use crate::member::Address;
use crate::timestamp::{parse_rfc3339_ms, rfc3339};

/// A hold in the form in which the row of the cluster stores it. It is displayed as its sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredHold {
    /// The form below [`TYPED_HOLD_LEVEL`]. It stays as it is until the hold ends.
    Sentence(String),
    /// The form from that level on.
    Typed(Box<Hold>),
}

impl StoredHold {
    /// Returns the form of `hold` for tables with this level.
    pub fn at_level(hold: Hold, level: u32) -> Self {
        if level >= TYPED_HOLD_LEVEL {
            Self::Typed(Box::new(hold))
        } else {
            Self::Sentence(hold_sentence(&hold))
        }
    }

    /// Returns the hold, whichever form it has.
    pub fn hold(&self) -> Hold {
        match self {
            Self::Sentence(sentence) => parse_hold(sentence),
            Self::Typed(hold) => Hold::clone(hold),
        }
    }
}

impl fmt::Display for StoredHold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sentence(sentence) => f.write_str(sentence),
            Self::Typed(hold) => f.write_str(&hold_sentence(hold)),
        }
    }
}

/// Returns the sentence that release 0.9.0 writes for a hold. It repeats the words of
/// [`Hold::describe`], because those may change and these may not.
pub fn hold_sentence(hold: &Hold) -> String {
    const RELEASES: &str = "looks for every copy, and then allows deletes again";
    let since = rfc3339(hold.since_ms.unwrap_or_default());
    match &hold.cause {
        HoldCause::BackupRestore { point_ms } => restore_sentence(*point_ms, "kvfs backup fill"),
        HoldCause::ClusterRestore { point_ms } => {
            restore_sentence(*point_ms, "kvfs cluster resume")
        }
        HoldCause::ClusterRecovery => {
            format!("recovered {since}: `kvfs cluster recover` {RELEASES}")
        }
        HoldCause::SurvivorRecovery => {
            format!("recovered {since} from one coordinator: `kvfs meta release-hold` {RELEASES}")
        }
        HoldCause::MetadataRestore { backup_ms } => format!(
            "restored {since} from a backup of {}: `kvfs meta release-hold` {RELEASES}",
            rfc3339(*backup_ms)
        ),
        HoldCause::LostChanges => {
            "a rollback has lost changes, whose backup needs their chunks".into()
        }
        HoldCause::OutdatedMetadata { address, evidence } => outdated_sentence(address, *evidence),
        HoldCause::WrongReferenceCount { unit } => {
            format!("{unit} counts no references, and an object refers to it: the counts are wrong")
        }
        HoldCause::Contradiction { at, what } => {
            format!("the metadata contradicts itself at log position {at}: {what}")
        }
        HoldCause::Unrecognized { text } => text.clone(),
    }
}

/// Returns the sentence of a hold that remains although the data has been restored. It no longer
/// advises the command that restores the data.
pub fn hold_sentence_after_data_restore(hold: &Hold) -> String {
    match hold.cause {
        HoldCause::BackupRestore { point_ms } => restore_sentence(point_ms, "kvfs cluster resume"),
        _ => hold_sentence(hold),
    }
}

/// Returns the hold for which any release has written `sentence`.
///
/// The first words decide, because the rest can mention any command as advice, and can contain
/// names that users have chosen.
pub fn parse_hold(sentence: &str) -> Hold {
    let (event, advice) = sentence.split_once(": ").unwrap_or((sentence, ""));
    let words = Vec::from_iter(event.split(' '));
    let time = |word: &&str| u64::try_from(parse_rfc3339_ms(word)?).ok();
    let last_time = words.last().and_then(time).unwrap_or_default();

    let cause = match words[..] {
        ["restored", ..] if advice.contains("`kvfs backup fill") => HoldCause::BackupRestore {
            point_ms: last_time,
        },
        ["restored", ..] if advice.contains("`kvfs cluster resume") => HoldCause::ClusterRestore {
            point_ms: last_time,
        },
        ["restored", ..] => HoldCause::MetadataRestore {
            backup_ms: last_time,
        },
        ["recovered", ..] if advice.contains("`kvfs cluster recover") => HoldCause::ClusterRecovery,
        ["recovered", ..] => HoldCause::SurvivorRecovery,
        ["a", "rollback", ..] => HoldCause::LostChanges,
        ["data", "node", address, ..] => HoldCause::OutdatedMetadata {
            address: Address::decode(address),
            evidence: if advice.starts_with("the data directory ") {
                Evidence::LogReplica
            } else {
                Evidence::RegressionCounter
            },
        },
        _ => HoldCause::Unrecognized {
            text: sentence.into(),
        },
    };
    Hold {
        cause,
        since_ms: words.get(1).and_then(time),
    }
}

fn restore_sentence(point_ms: u64, command: &str) -> String {
    let point = rfc3339(point_ms);
    format!("restored from the point of {point}: `{command}` allows deletes again")
}

fn outdated_sentence(address: &Address, evidence: Evidence) -> String {
    let explanation = match evidence {
        Evidence::RegressionCounter => {
            "this coordinator was started from an old copy of its directory, or a copy of it runs \
             elsewhere. Stop all coordinators, and copy their directories before anything else: \
             one with newer metadata loses it by joining this one. Then start only the one with \
             the newest metadata; in a group, run `kvfs coord members recover` on it first. If \
             there is none, recover this one, or use `kvfs meta restore`"
        }
        Evidence::LogReplica => {
            "the data directory is an old copy. Mount the newest one, or run `kvfs cluster recover`"
        }
    };
    let address = address.encode();
    format!("data node {address} was used with newer metadata than this: {explanation}")
}

/// The encoding of an `Option<StoredHold>`. Its field was an `Option<String>`, which postcard
/// encodes like an enum with two variants. So the typed form is a third variant, and the other two
/// keep their bytes.
pub(crate) mod optional_hold {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{Hold, StoredHold};

    #[derive(Serialize, Deserialize)]
    enum Encoded {
        None,
        Sentence(String),
        Typed(Box<Hold>),
    }

    pub(crate) fn serialize<S: Serializer>(
        stored: &Option<StoredHold>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let encoded = match stored.clone() {
            None => Encoded::None,
            Some(StoredHold::Sentence(sentence)) => Encoded::Sentence(sentence),
            Some(StoredHold::Typed(hold)) => Encoded::Typed(hold),
        };
        encoded.serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<StoredHold>, D::Error> {
        Ok(match Encoded::deserialize(deserializer)? {
            Encoded::None => None,
            Encoded::Sentence(sentence) => Some(StoredHold::Sentence(sentence)),
            Encoded::Typed(hold) => Some(StoredHold::Typed(hold)),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::hold::HoldCause::*;
    use crate::{LogPosition, codec};

    /// 2026-12-29T12:05:37.000Z.
    const NOON_MS: u64 = 1_798_545_937_000;

    fn outdated(address: &str, evidence: Evidence) -> HoldCause {
        let address = Address::decode(address);
        OutdatedMetadata { address, evidence }
    }

    #[test]
    fn holds_are_written_and_read_in_the_words_of_0_9() {
        #[rustfmt::skip]
        let cases = [
            (BackupRestore { point_ms: NOON_MS }, None, "restored from the point of \
                2026-12-29T12:05:37.000Z: `kvfs backup fill` allows deletes again"),
            (ClusterRestore { point_ms: NOON_MS }, None, "restored from the point of \
                2026-12-29T12:05:37.000Z: `kvfs cluster resume` allows deletes again"),
            (ClusterRecovery, Some(NOON_MS), "recovered 2026-12-29T12:05:37.000Z: `kvfs cluster \
                recover` looks for every copy, and then allows deletes again"),
            (SurvivorRecovery, Some(NOON_MS), "recovered 2026-12-29T12:05:37.000Z from one \
                coordinator: `kvfs meta release-hold` looks for every copy, and then allows \
                deletes again"),
            (MetadataRestore { backup_ms: NOON_MS - 1 }, Some(NOON_MS), "restored \
                2026-12-29T12:05:37.000Z from a backup of 2026-12-29T12:05:36.999Z: `kvfs meta \
                release-hold` looks for every copy, and then allows deletes again"),
            (LostChanges, None, "a rollback has lost changes, whose backup needs their chunks"),
            (outdated("2.a.kvfs:9002", Evidence::LogReplica), None, "data node 2.a.kvfs:9002 was \
                used with newer metadata than this: the data directory is an old copy. Mount the \
                newest one, or run `kvfs cluster recover`"),
            (outdated("dn1:8080", Evidence::RegressionCounter), None, "data node dn1:8080 was used \
                with newer metadata than this: this coordinator was started from an old copy of \
                its directory, or a copy of it runs elsewhere. Stop all coordinators, and copy \
                their directories before anything else: one with newer metadata loses it by \
                joining this one. Then start only the one with the newest metadata; in a group, \
                run `kvfs coord members recover` on it first. If there is none, recover this one, \
                or use `kvfs meta restore`"),
        ];
        for (cause, since_ms, sentence) in cases {
            let hold = Hold { cause, since_ms };
            assert_eq!(hold_sentence(&hold), sentence);
            assert_eq!(parse_hold(sentence), hold);
        }
    }

    #[test]
    fn older_wordings_keep_their_cause() {
        let sentence = "data node n1 was used with newer metadata than these: this coordinator was \
            started from an old copy of its directory";
        let cause = outdated("n1", Evidence::RegressionCounter);
        assert_eq!(parse_hold(sentence).cause, cause);
    }

    #[test]
    fn commands_in_other_reasons_decide_nothing() {
        let at = LogPosition::new(7, 0);
        let what = "restored: `kvfs backup fill`".into();
        let text = hold_sentence(&Hold::new(Contradiction { at, what }, NOON_MS));
        assert_eq!(
            text,
            "the metadata contradicts itself at log position 7.0: restored: `kvfs backup fill`"
        );
        assert_eq!(parse_hold(&text).cause, Unrecognized { text });
    }

    #[test]
    fn only_the_typed_form_has_new_bytes() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Field(#[serde(with = "optional_hold")] Option<StoredHold>);

        let hold = Hold::new(LostChanges, 5);
        let at_level = |level| Field(Some(StoredHold::at_level(hold.clone(), level)));
        let cases = [
            (Field(None), codec::encode(&None::<String>)),
            (at_level(20), codec::encode(&Some(hold_sentence(&hold)))),
            (at_level(21), vec![codec::FORMAT, 2, 5, 1, 5]),
        ];
        for (field, bytes) in cases {
            assert_eq!(codec::encode(&field), bytes);
            assert_eq!(codec::decode(&bytes), Ok(field));
        }
    }
}
