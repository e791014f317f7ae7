//! Tests work that only one of the gateways with a lease may do.

use api::{Metadata, Query};
use domain::level::holder;

use crate::support::Cluster;

#[tokio::test(start_paused = true)]
async fn one_gateway_has_the_turn_for_lifecycle_rules() {
    let cluster = Cluster::start().await;
    let meta = &cluster.coordinator;
    let first = meta.open_lease(&holder("first")).await.unwrap().lease;
    let second = meta.open_lease(&holder("second")).await.unwrap().lease;
    let turn = async |lease, is_wanted| {
        let query = Query::lifecycle_turn(lease, is_wanted);
        query.send(meta).await.unwrap()
    };
    assert!(turn(first, true).await);
    assert!(!turn(second, false).await);
    assert!(!turn(second, true).await);
    assert!(turn(first, true).await);

    assert!(!turn(first, false).await);
    assert!(turn(second, true).await);
    assert!(!turn(first, true).await);

    meta.close_lease(second).await.unwrap();
    assert!(turn(first, true).await);
}
