//! A setting lets the disks of an idle store rest. After a change, the leader must still update in
//! time the counter on each disk that detects rollbacks.

use std::time::Duration;

use meta::query;
use sim::cluster::on_one_thread;
use sim::process_id::ProcessId;

use crate::support::{SECOND, pass, put_all, start, until_led, with_calls};

#[test]
fn regression_counters_pause_until_the_next_change() {
    on_one_thread(async {
        let mut options = with_calls();
        options.coord.idle_regression_counter_every = 3600 * SECOND;
        options.coord.node_backups_every = Duration::ZERO;
        let every = options.coord.regression_counter_every;
        let cluster = start(options).await;
        let leader = ProcessId::Coordinator(until_led(&cluster).await);
        let regression_counters = || {
            let tables = cluster
                .handle(leader)
                .unwrap()
                .group()
                .unwrap()
                .stale_read();
            let nodes = query::nodes(&tables.unwrap()).unwrap();
            Vec::from_iter(nodes.iter().map(|(_, row)| row.regression_counter.last))
        };

        pass(8 * every).await;
        let idle = regression_counters();
        pass(4 * every).await;
        assert_eq!(regression_counters(), idle);

        put_all(&cluster, 0..1).await;
        pass(every).await;
        assert!(
            regression_counters()
                .iter()
                .zip(idle)
                .all(|(new, old)| *new > old)
        );
    })
}
