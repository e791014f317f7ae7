//! The rules that the lab checks in each recording hold for a normal put, and each can break.

use lab::rules::{RULES, check};
use sim::recorder::{CopyState, Event, StoredFile, StoredUnit, What};

fn copy(node: &str, state: CopyState) -> What {
    let (node, chunk) = (node.into(), "c".into());
    What::Copy { node, chunk, state }
}

fn object(nodes: &[&str]) -> What {
    let file = StoredFile {
        chunk: "c".into(),
        nodes: nodes.iter().map(ToString::to_string).collect(),
    };
    let unit = StoredUnit {
        needed: 1,
        files: vec![file],
    };
    What::Object {
        name: "photo".into(),
        units: vec![unit],
    }
}

fn log(who: &str, last: u64, leads: bool) -> What {
    What::Log {
        who: who.into(),
        last,
        applied: last,
        term: 1,
        leads,
    }
}

fn broken(events: impl IntoIterator<Item = What>) -> Vec<String> {
    let events = (0..).zip(events).map(|(t, what)| Event { t, what });
    let checked = check(events.collect()).into_iter();
    checked
        .filter_map(|event| match event.what {
            What::Broken { rule, .. } => Some(rule),
            _ => None,
        })
        .collect()
}

#[test]
fn rules_hold_for_a_normal_put() {
    let entry = What::Entry {
        index: 2,
        what: "put photo".into(),
    };
    let events = [
        copy("dn1", CopyState::Writing),
        copy("dn1", CopyState::Held),
        copy("dn2", CopyState::Held),
        log("coord1", 2, true),
        log("coord2", 2, false),
        log("coord3", 1, false),
        entry,
        object(&["dn1", "dn2"]),
        copy("dn1", CopyState::Gone),
    ];
    assert!(broken(events).is_empty());
}

#[test]
fn each_rule_can_break() {
    let unsynced = [copy("dn1", CopyState::Writing), object(&["dn1"])];
    assert_eq!(broken(unsynced), [RULES[1]]);

    let lost = [
        copy("dn1", CopyState::Held),
        object(&["dn1"]),
        copy("dn1", CopyState::Damaged),
    ];
    assert_eq!(broken(lost), [RULES[0]]);

    let entry = What::Entry {
        index: 2,
        what: "put photo".into(),
    };
    let minority = [log("coord1", 2, true), log("coord2", 1, false), entry];
    assert_eq!(broken(minority), [RULES[2]]);

    let two = [log("coord1", 1, true), log("coord2", 1, true)];
    assert_eq!(broken(two), [RULES[3]]);
}
