//! `kvfs status`, its advice and the moves of data, on disks that are unequal and full.

use simtest::layouts::{Event, Script};
use simtest::run_seed::run_layout;

use crate::support::seeds;

#[test]
fn drain_keeps_shards_in_their_server() {
    passes(&[&[14; 3], &[14; 3], &[3; 3]], 50, Event::Remove((2, 2)));
}

#[test]
fn poor_spread_after_a_repair_is_named_and_corrected() {
    let script = Script {
        servers: vec![vec![14; 3], vec![14; 3], vec![3; 3]],
        full_percent: 50,
        events: vec![Event::Lose((2, 2)), Event::Grow],
    };
    run_layout(1, &script).unwrap_or_else(|finding| panic!("{finding}"));
}

#[test]
fn second_server_does_not_become_fatal() {
    passes(&[&[4; 6]], 60, Event::Join(vec![6; 3]));
}

/// The full server has stored ten objects as copies. They become stripes after the join.
#[test]
fn conversions_do_not_make_a_second_server_fatal() {
    let script = Script {
        servers: vec![vec![25, 13, 21, 17, 22, 24]],
        full_percent: 95,
        events: vec![Event::Join(vec![7, 10, 6])],
    };
    run_layout(162, &script).unwrap_or_else(|finding| panic!("{finding}"));
}

/// Two servers cannot share the stripes, so the status advises a rewrite. The warning ends only
/// when garbage collection has released the old stripes.
#[test]
fn advised_rewrite_ends_the_warning_about_old_stripes() {
    let script = Script {
        servers: vec![vec![8, 10, 8, 16, 15, 12, 9]],
        full_percent: 20,
        events: vec![Event::Join(vec![15, 17, 10, 14, 18, 15, 15])],
    };
    run_layout(1_799_148_161, &script).unwrap_or_else(|finding| panic!("{finding}"));
}

#[test]
fn dead_disks_in_two_servers_cost_two_shards() {
    passes(&[&[4; 2][..]; 3], 20, Event::Unplug(vec![(1, 0), (2, 1)]));
}

#[test]
fn disks_with_the_last_shards_are_not_given_up() {
    passes(&[&[3; 8]], 60, Event::Unplug(vec![(0, 1), (0, 2), (0, 5)]));
}

#[test]
fn advice_for_a_dead_disk_fits() {
    for percent in [60, 95] {
        passes(&[&[8; 6]], percent, Event::Lose((0, 3)));
    }
}

/// With six disks, the removal has to convert the stripes first.
#[test]
fn disk_that_has_failed_twice_is_attached_or_removed() {
    let unplug = Event::Unplug(vec![(0, 1)]);
    for (disks, last, attached, removed) in [
        (6, unplug.clone(), 1, 0),
        (6, Event::Lose((0, 1)), 0, 1),
        (7, Event::Lose((0, 1)), 0, 1),
    ] {
        let script = Script {
            servers: vec![vec![6; disks]],
            full_percent: 20,
            events: vec![unplug.clone(), last],
        };
        let summary = run_layout(1, &script).unwrap_or_else(|finding| panic!("{finding}"));
        let found = (summary.counts.attached, summary.counts.removed);
        assert_eq!(found, (attached, removed), "{script:?}");
    }
}

#[test]
fn copies_that_have_filled_the_store_become_stripes() {
    passes(&[&[8; 2][..]; 3], 50, Event::Replace((1, 1)));
}

/// The full disks keep five stripes from being repaired. Only one server has two shards of any
/// such stripe, so the data survives the loss of each other server.
#[test]
fn blocked_repairs_make_only_the_affected_servers_fatal() {
    let servers: [&[u64]; 6] = [&[23], &[21, 15], &[11, 14], &[20], &[10, 9], &[18, 11]];
    let script = Script {
        servers: servers.map(<[u64]>::to_vec).into(),
        full_percent: 95,
        events: vec![Event::Lose((5, 1))],
    };
    run_layout(14, &script).unwrap_or_else(|finding| panic!("{finding}"));
}

#[test]
fn drawn_layouts_keep_their_promises() {
    draw(1);
}

#[test]
#[ignore = "soak test"]
fn drawn_layouts_keep_their_promises_soak() {
    draw(200);
}

fn draw(count: u64) {
    let mut failed = Vec::new();
    for seed in seeds(count) {
        match run_layout(seed, &Script::draw(seed)) {
            Ok(_) => println!("seed {seed} passes"),
            Err(finding) => {
                println!("{finding}");
                failed.push(seed);
            }
        }
    }
    assert_eq!(failed, [0_u64; 0]);
}

fn passes(servers: &[&[u64]], full_percent: u64, event: Event) {
    let script = Script {
        servers: servers.iter().map(|disks| disks.to_vec()).collect(),
        full_percent,
        events: vec![event],
    };
    run_layout(1, &script).unwrap_or_else(|finding| panic!("{finding}"));
}
