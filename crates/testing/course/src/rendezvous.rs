//! The properties of rendezvous hashing.

use std::collections::BTreeSet;

use domain::placement::{order, score};

use crate::property::{Checked, Property, case, ensure, note, sequences};

pub const PROPERTIES: &[Property] = &[
    Property {
        name: "the order has each node once",
        reason: "The first nodes store the chunk, and the others replace those that fail.",
        check: || (1..=NODES.len()).try_for_each(|count| has_each_once(&NODES[..count])),
    },
    Property {
        name: "a new node moves no chunk between old nodes",
        reason: "Such a move copies data and gains nothing. With a modulo, almost all chunks move.",
        check: join_keeps_the_order,
    },
    Property {
        name: "the highest score comes first, however the nodes are listed",
        reason: "All servers must compute the same order, and so must all releases.",
        check: scores_descend,
    },
    Property {
        name: "a name that is listed twice counts once",
        reason: "Two copies on one node are lost together.",
        check: || lists().try_for_each(|names| has_each_once(&names)),
    },
];

const NODES: [&str; 6] = ["n1", "n2", "n3", "n4", "n5", "n6"];

fn has_each_once(names: &[&str]) -> Checked {
    case("The key is \"chunk-0\".");
    let mut found = placed("chunk-0", names)?;
    found.sort_unstable();
    let distinct = Vec::from_iter(BTreeSet::from_iter(names.iter().copied()));
    ensure!(found == distinct, "Expected each of {distinct:?} once.");
    Ok(())
}

fn join_keeps_the_order() -> Checked {
    for old in 2..NODES.len() {
        let new = NODES[old];
        for key in keys() {
            case(format!("The key is {key:?}, and {new} joins."));
            let before = placed(&key, &NODES[..old])?;
            let mut after = placed(&key, &NODES[..=old])?;
            after.retain(|name| *name != new);
            if let Some((first, second)) = before.iter().zip(&after).find(|(a, b)| a != b) {
                return Err(format!(
                    "{second} has overtaken {first}, although neither has changed."
                ));
            }
        }
    }
    Ok(())
}

fn scores_descend() -> Checked {
    let distinct = lists().filter(|names| BTreeSet::from_iter(names).len() == names.len());
    for names in distinct.chain([NODES.to_vec()]) {
        for key in keys() {
            case(format!("The key is {key:?}."));
            for pair in placed(&key, &names)?.windows(2) {
                let [first, second] = [pair[0], pair[1]].map(|name| score(&key, name));
                ensure!(
                    first >= second,
                    "The scores of {pair:?} are {first:#018x} and {second:#018x}."
                );
            }
        }
    }
    Ok(())
}

fn keys() -> impl Iterator<Item = String> {
    (0..50).map(|number| format!("chunk-{number}"))
}

fn lists() -> impl Iterator<Item = Vec<&'static str>> {
    (0..=4).flat_map(|length| sequences(&NODES[..4], length))
}

fn placed<'a>(key: &str, names: &[&'a str]) -> Checked<Vec<&'a str>> {
    note(format!("nodes: {names:?}"));
    let indexes = order(key, names);
    let found: Option<Vec<_>> = indexes.iter().map(|at| names.get(*at).copied()).collect();
    let found = found.ok_or_else(|| format!("{indexes:?} are not all indexes of nodes."))?;
    note(format!("order: {found:?}"));
    Ok(found)
}
