//! A restored store publishes no event until its operator resumes it.

use recovery::command::Outcome::Restored;

use super::*;
use crate::operations::brokers::{Mode, start_with_broker, until_waiting};

#[test]
fn restored_store_is_silent_until_it_is_resumed() {
    for flags in ["", "--rollback"] {
        on_one_thread(async {
            let (site, broker) = start_with_broker(ONE).await;
            broker.set(Mode::Down);
            let store = Box::pin(BackedUp::of(site, 1)).await;
            let site = &store.site;
            let mut calls = None;
            if flags.is_empty() {
                store.replace_machines().await;
                calls = Some(broker.calls());
            }
            store.command(0, flags).expect(Restored).await;
            // Until a rollback has switched the servers, they still try to publish.
            let calls = calls.unwrap_or_else(|| broker.calls());
            broker.set(Mode::Up);

            store.assert_at(Moment::Earlier, [0]).await;
            put(site, 0, 9..10).await;
            site.restart(0).await;
            site.clients[0].until_serving().await.unwrap();
            pass(60 * SECOND).await;
            assert_eq!(broker.calls(), calls, "{flags}");

            expect(site, 0, "kvfs cluster resume", 0, "").await;
            until_waiting(site, 0).await;
            let keys = Vec::from_iter(broker.first_arrivals().into_keys());
            assert_eq!(keys, ["0", "1", "2", "3", "4", "9"], "{flags}");
        })
    }
}
