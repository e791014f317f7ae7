//! Fifty conditional writers at two gateways have one winner, also if the leader is killed.

use api::ErrorCode;
use domain::change::Precondition;
use futures_util::future::join_all;
use sim::cluster::{Cluster, on_one_thread};
use sim::options::Options;
use sim::process_id::ProcessId;

use crate::support::{
    MS, assert_stored, gateways, pass, put_all, put_if, start, until_led, with_streams,
};

const WRITERS: usize = 50;

#[test]
fn one_writer_wins() {
    on_one_thread(create_and_replace(None));
}

#[test]
fn one_writer_wins_if_the_leader_dies_before_the_commit() {
    on_one_thread(create_and_replace(Some(|to| {
        matches!(to, ProcessId::Coordinator(_))
    })));
}

#[test]
fn one_writer_wins_if_the_leader_dies_before_it_responds() {
    on_one_thread(create_and_replace(Some(|to| {
        matches!(to, ProcessId::Gateway(_))
    })));
}

/// With `is_missed_by`, the leader is killed, and these processes do not get its last messages.
async fn create_and_replace(is_missed_by: Option<fn(ProcessId) -> bool>) {
    let cluster = start(Options {
        coordinators: 3,
        gateways: 2,
        ..with_streams()
    })
    .await;
    put_all(&cluster, 0..2).await;

    let old = ProcessId::Coordinator(until_led(&cluster).await);
    let fault = async {
        if let Some(is_missed_by) = is_missed_by {
            cluster
                .network()
                .hold(move |message| message.from == old && is_missed_by(message.to));
            pass(100 * MS).await;
            cluster.kill(old);
        }
    };
    let only_new = Precondition {
        if_none_match: Some(vec![]),
        ..Default::default()
    };
    let ((), etag) = tokio::join!(fault, race(&cluster, "created", only_new));

    let unchanged = Precondition {
        if_match: Some(vec![etag]),
        ..Default::default()
    };
    race(&cluster, "replaced", unchanged).await;
}

/// Checks that there is one winner, and returns its ETag.
async fn race(cluster: &Cluster, verb: &str, when: Precondition) -> String {
    let gateways = gateways(cluster);
    let writers = (0..WRITERS)
        .zip(gateways.iter().cycle())
        .map(async |(nth, objects)| {
            let text = format!("{verb} by {nth}");
            match put_if(objects, b"key", text.as_bytes(), when.clone()).await {
                Ok(done) => Some((text, done.etag)),
                Err(error) => {
                    assert_eq!(error.code(), ErrorCode::PreconditionFailed, "{error}");
                    None
                }
            }
        });
    let mut winners: Vec<_> = join_all(writers).await.into_iter().flatten().collect();
    assert_eq!(winners.len(), 1, "winners that have {verb} the object");

    let (text, etag) = winners.remove(0);
    for gateway in &gateways {
        assert_stored(gateway, b"key", text.as_bytes()).await;
    }
    etag
}
