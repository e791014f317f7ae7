//! The model that judges the random runs accepts possible histories, and refuses all others.

use bytes::Bytes;
use domain::change::Precondition;
use simtest::model::{Asked, Event, KeyVersion, Model, Outcome};

fn put(text: &'static str, when: Precondition) -> Asked {
    Asked::Put {
        bytes: Bytes::from(text),
        etag: text.into(),
        when,
    }
}

fn create_only() -> Precondition {
    Precondition {
        if_none_match: Some(vec![]),
        ..Default::default()
    }
}

fn event((begun, ended): (u64, u64), asked: Asked, outcome: Outcome) -> Event {
    Event {
        key: b"k".to_vec(),
        begun,
        ended,
        asked,
        outcome,
    }
}

fn seen(text: &'static str, revision: u64) -> Outcome {
    let part = Some((0..text.len() as u64, Bytes::from(text)));
    Outcome::Seen {
        size: text.len() as u64,
        etag: text.into(),
        revision,
        part,
    }
}

fn possible(model: &Model) -> String {
    let states = model.states(&b"k".to_vec());
    let show = |state: &KeyVersion| {
        state
            .as_ref()
            .map_or("-".into(), |v| format!("{}{}", v.etag, v.revision))
    };
    states.iter().map(show).collect::<Vec<_>>().join(" ")
}

#[test]
fn settle_accepts_only_possible_histories() {
    const NEVER: u64 = u64::MAX;
    let any = Precondition::default;
    // (case, events, possible states or nothing)
    let table = [
        (
            "an acknowledged put",
            vec![event((0, 1), put("a", any()), Outcome::Put(1))],
            "a1",
        ),
        (
            "a put that was cut off",
            vec![event((0, NEVER), put("a", any()), Outcome::Unknown)],
            "- a1",
        ),
        (
            "two at once",
            vec![
                event((0, 5), put("a", any()), Outcome::Put(1)),
                event((1, 4), put("b", any()), Outcome::Put(2)),
            ],
            "b2",
        ),
        (
            "two at once that both say they were first",
            vec![
                event((0, 5), put("a", any()), Outcome::Put(1)),
                event((1, 4), put("b", any()), Outcome::Put(1)),
            ],
            "",
        ),
        (
            "a read after an acknowledged put that does not see it",
            vec![
                event((0, 1), put("a", any()), Outcome::Put(1)),
                event((2, 3), Asked::Look, Outcome::Absent),
            ],
            "",
        ),
        (
            "a concurrent read may or may not see it",
            vec![
                event((0, 3), put("a", any()), Outcome::Put(1)),
                event((1, 2), Asked::Look, Outcome::Absent),
            ],
            "a1",
        ),
        (
            "a refusal that proves a put that was cut off",
            vec![
                event((0, NEVER), put("a", any()), Outcome::Unknown),
                event(
                    (1, 2),
                    put("b", create_only()),
                    Outcome::Refused(Some("a".into())),
                ),
            ],
            "a1",
        ),
        (
            "a read that proves the contrary",
            vec![
                event((0, NEVER), put("a", any()), Outcome::Unknown),
                event((1, 2), Asked::Look, Outcome::Absent),
                event((3, 4), Asked::Look, seen("b", 1)),
            ],
            "",
        ),
        (
            "a put executed twice shows in the number",
            vec![
                event((0, 1), put("a", any()), Outcome::Put(1)),
                event((2, 3), Asked::Look, seen("a", 2)),
            ],
            "",
        ),
        (
            "a delete of nothing",
            vec![event(
                (0, 1),
                Asked::Delete { when: any() },
                Outcome::Deleted,
            )],
            "",
        ),
    ];
    for (case, events, expected) in table {
        let mut model = Model::default();
        let settled = model.settle(&events);
        assert_eq!(settled.is_ok(), !expected.is_empty(), "{case}: {settled:?}");
        if settled.is_ok() {
            assert_eq!(possible(&model), expected, "{case}");
        }
    }
}
