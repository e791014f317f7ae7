//! Counts the shards that the nodes can take at present, so that no write waits for a quorum that
//! cannot come.

use std::collections::BTreeMap;
use std::time::Duration;

use domain::placement::topology::PlacementRequest;
use domain::view::{Health, NodeView};
use domain::{ClassId, Scheme, StripeId};
use futures_util::future::{BoxFuture, join_all};
use tokio::time::{sleep, timeout};

use crate::nodes::Nodes;
use crate::write::domain_of;

/// A node that is only busy reports its status within this time. A guess.
const STATUS_WITHIN: Duration = Duration::from_secs(1);

impl Nodes {
    /// Returns how many shards of a stripe the `usable` nodes can take. Returns 0 if the cluster
    /// has fewer nodes than shards.
    pub fn stripe_places(
        &self,
        scheme: Scheme,
        class: ClassId,
        usable: impl Fn(&NodeView) -> bool,
    ) -> usize {
        let view = self.view();
        let copies = scheme.shards();
        // The id decides which nodes come first, and not how evenly the domains are used.
        let order = view.place_stripe(
            &StripeId::from_bytes([0; 32]),
            PlacementRequest { class, copies },
        );
        if order.len() < copies {
            return 0;
        }

        let most = domain_limit(&order, scheme).unwrap_or(copies);
        let nodes = order.iter().map(|(node, _)| *node).filter(|it| usable(it));
        domain_sizes(nodes).map(|size| size.min(most)).sum()
    }

    /// Returns whether the nodes that are not down can acknowledge a stripe.
    pub fn has_stripe_quorum(&self, scheme: Scheme, class: ClassId) -> bool {
        self.stripe_places(scheme, class, |it| it.health != Health::Down) >= scheme.min_ack()
    }

    /// Waits until too few nodes respond for a stripe. It asks the slow ones itself, because the
    /// view is seconds late, and does not show a link that is cut.
    pub fn until_no_stripe_quorum(&self, scheme: Scheme, class: ClassId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                sleep(STATUS_WITHIN / 4).await;
                let view = self.view();
                let probes = view.nodes.iter().map(|node| async move {
                    let peer = self.peer(node);
                    let responds = !peer.stats.is_slow()
                        || matches!(timeout(STATUS_WITHIN, peer.store.status()).await, Ok(Ok(_)));
                    (!responds).then_some(node.id)
                });
                let silent = join_all(probes).await;

                let usable =
                    |it: &NodeView| it.health != Health::Down && !silent.contains(&Some(it.id));
                if self.stripe_places(scheme, class, usable) < scheme.min_ack() {
                    return;
                }
            }
        })
    }
}

/// Returns M if the first K + M nodes of a placement have at most M in each failure domain.
pub(crate) fn domain_limit(order: &[(&NodeView, bool)], scheme: Scheme) -> Option<usize> {
    let first = order.iter().take(scheme.shards()).map(|(node, _)| *node);
    let is_spread = domain_sizes(first).all(|size| size <= scheme.parity());
    is_spread.then_some(scheme.parity())
}

/// Returns how many of these nodes each failure domain has.
pub(crate) fn domain_sizes<'a>(
    nodes: impl Iterator<Item = &'a NodeView>,
) -> impl Iterator<Item = usize> {
    let mut sizes = BTreeMap::<_, usize>::new();
    for node in nodes {
        *sizes.entry(domain_of(node)).or_default() += 1;
    }
    sizes.into_values()
}
