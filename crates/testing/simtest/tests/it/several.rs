//! A group of coordinators in the simulation, and recordings of it.

use std::time::Duration;

use sim::cluster::{Cluster, on_one_thread};
use sim::options::Options;
use sim::process_id::ProcessId;
use sim::recorder::{Event, Recorder, What};
use simtest::requests::{get_bytes as get, put_bytes as put};

fn three(seed: u64) -> Options {
    Options {
        coordinators: 3,
        message_time: Duration::from_millis(1),
        disk_time: Duration::from_millis(4),
        recorder: Recorder::started(),
        segments: false,
        ..Options::new(seed)
    }
}

async fn leader(cluster: &Cluster) -> usize {
    loop {
        let leads = |nth: &usize| {
            let coordinator = cluster.coordinator_at(*nth);
            coordinator.is_some_and(|coordinator| coordinator.group().leads_a_majority())
        };
        if let Some(nth) = (0..3).find(leads) {
            return nth;
        }
        // waits: in simulated time, for an election.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Stores objects while the leader is killed, and then cut off. Returns what was recorded.
fn elections(seed: u64) -> Vec<Event> {
    on_one_thread(async {
        let options = three(seed);
        let recorder = options.recorder.clone();
        let cluster = Cluster::start(options).await.unwrap();
        let objects = cluster.objects().unwrap();
        put(&objects, b"one", &[1; 3000]).await.unwrap();

        let first = leader(&cluster).await;
        cluster.kill(ProcessId::Coordinator(first));
        put(&objects, b"two", &[2; 3000]).await.unwrap();
        cluster.boot(ProcessId::Coordinator(first)).await.unwrap();

        let second = leader(&cluster).await;
        for other in (0..3).filter(|other| *other != second) {
            let pair = (
                ProcessId::Coordinator(second),
                ProcessId::Coordinator(other),
            );
            cluster.network().set_cut(pair.0, pair.1, true);
        }
        put(&objects, b"three", &[3; 3000]).await.unwrap();
        cluster.network().mend();

        for (key, byte) in [(&b"one"[..], 1), (b"two", 2), (b"three", 3)] {
            assert_eq!(get(&objects, key).await.unwrap(), [byte; 3000]);
        }
        recorder.events()
    })
}

#[test]
fn group_survives_lost_and_isolated_leaders() {
    let events = elections(1);
    let leads = |event: &Event| match &event.what {
        What::Log { term, leads, .. } => leads.then_some(*term),
        _ => None,
    };
    let mut terms: Vec<_> = events.iter().filter_map(leads).collect();
    terms.sort_unstable();
    terms.dedup();
    assert!(terms.len() >= 3, "{terms:?}");
}

/// Not only the responses are equal, but the order of all messages.
#[test]
fn equal_seeds_give_equal_recordings() {
    for seed in 0..5 {
        let (first, second) = (elections(seed), elections(seed));
        for (nth, pair) in first.iter().zip(&second).enumerate() {
            assert_eq!(pair.0, pair.1, "event {nth} of seed {seed}");
        }
        assert_eq!(first.len(), second.len());
    }
    assert_ne!(elections(1), elections(2));
}
