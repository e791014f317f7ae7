//! Compares the picture on which a story ends with the text that the lab shows beside it.

use std::collections::{BTreeMap, BTreeSet};

use lab::Recording;
use sim::recorder::{CopyState, MAX_EVENTS, What};

/// The state of a cluster at the end of a story.
#[derive(Debug, Default, PartialEq, Eq)]
struct Ending<'a> {
    /// The machines that are off.
    off: BTreeSet<&'a str>,
    /// The nodes that are on, but count as silent, down or lost.
    unhealthy: BTreeSet<&'a str>,
    intact_files: usize,
    damaged_files: usize,
    unfinished_files: usize,
}

/// Fails unless the machines and the files are drawn as the lines of the story describe them.
pub fn assert_picture_matches_text(recording: &Recording) {
    let events = recording.events.len();
    assert!(events < MAX_EVENTS, "the recording lacks its end");
    assert_eq!(drawn(recording), told(recording), "drawn, and told");
}

fn drawn(recording: &Recording) -> Ending<'_> {
    let mut off = BTreeSet::new();
    let mut unhealthy = BTreeSet::new();
    let mut copies = BTreeMap::new();
    for event in &recording.events {
        match &event.what {
            What::Process { who, up, .. } => set(&mut off, who, !up),
            What::Health { node, health, .. } => set(&mut unhealthy, node, health != "up"),
            What::Copy { node, chunk, state } => _ = copies.insert((node, chunk), *state),
            _ => {}
        }
    }
    let files = |wanted| copies.values().filter(|state| **state == wanted).count();
    Ending {
        unhealthy: &unhealthy - &off,
        off,
        intact_files: files(CopyState::Held),
        damaged_files: files(CopyState::Damaged),
        unfinished_files: files(CopyState::Writing),
    }
}

fn told(recording: &Recording) -> Ending<'_> {
    let mut ending = Ending::default();
    for event in &recording.events {
        let What::Line { text, response, .. } = &event.what else {
            continue;
        };
        let has_variable = text.replace("$i", "").contains('$');
        assert!(!has_variable, "`{text}` does not say what it acts on");

        match text.split_whitespace().collect::<Vec<_>>()[..] {
            [verb @ ("kill" | "start"), who] => set(&mut ending.off, who, verb == "kill"),
            [verb @ ("stop" | "cont"), who] => set(&mut ending.unhealthy, who, verb == "stop"),
            ["disks"] => {
                let number = |text: &str| text.split(' ').next().unwrap().parse().unwrap();
                let damaged = response.split_once("the script has damaged ");
                ending.intact_files = number(response);
                ending.damaged_files = damaged.map_or(0, |(_, rest)| number(rest));
            }
            _ => {}
        }
    }
    ending
}

fn set<'a>(names: &mut BTreeSet<&'a str>, name: &'a str, is_member: bool) {
    if is_member {
        names.insert(name);
    } else {
        names.remove(name);
    }
}
