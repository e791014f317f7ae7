//! The simulated network keeps the order of messages, so that a seed repeats its run.

use std::sync::Arc;
use std::time::Duration;

use platform::sync::Mutex;
use sim::network::Network;
use sim::process_id::ProcessId;
use sim::recorder::Recorder;

#[test]
fn messages_of_a_paused_process_continue_in_order() {
    for _ in 0..20 {
        let order = sim::cluster::on_one_thread(async {
            let network = Network::new(1, Duration::ZERO, Recorder::default());
            let (who, order) = (ProcessId::Node(0), Arc::new(Mutex::new(Vec::new())));
            network.set_paused(who, true);
            let mut waiting = tokio::task::JoinSet::new();
            for nth in 0..10 {
                let (network, order) = (network.clone(), order.clone());
                waiting.spawn(async move {
                    assert!(network.until_runs(who).await);
                    order.lock().push(nth);
                });
                tokio::task::yield_now().await;
            }
            network.set_paused(who, false);
            waiting.join_all().await;
            order.lock().clone()
        });
        assert_eq!(order, (0..10).collect::<Vec<_>>());
    }
}
