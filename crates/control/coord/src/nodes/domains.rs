//! Gives data nodes their failure domains.
//!
//! A node that runs with `DN_DOMAIN` gets that domain. If the cluster has several hosts, nodes
//! without this setting that share a host get the host's name as their domain, but only while they
//! are empty. Nodes with data keep their domains, because a new domain would move chunks to other
//! hosts, which may lack the space. `kvfs status` warns about these nodes.

use std::collections::BTreeMap;

use api::{ChunkStore, MetaError, NodeStatus};
use domain::NodeId;
use domain::registry::{NodeLabels, NodeRow};
use meta::{Command, query};

use crate::core::Core;
use crate::core::probes::PROBE_TIMEOUT;

/// Asks a node for the domain in its settings, once after each of its starts.
pub(super) async fn send_request(
    core: &Core,
    id: NodeId,
    store: &dyn ChunkStore,
    status: &NodeStatus,
) {
    let start = status
        .identity
        .map(|identity| (identity.incarnation, identity.boot));
    let asked = core
        .probes
        .lock()
        .get(&id)
        .and_then(|probe| probe.domain_of);
    if asked == start {
        return;
    }
    // After a failure, the next probe asks again.
    if let Ok(Ok(domain)) = tokio::time::timeout(PROBE_TIMEOUT, store.domain()).await {
        let mut probes = core.probes.lock();
        let probe = probes.entry(id).or_default();
        probe.domain_of = start;
        probe.domain = domain;
    }
}

/// Returns the domain in the settings of a node, if it has one.
pub(crate) fn configured(core: &Core, id: NodeId) -> Option<String> {
    core.probes.lock().get(&id)?.domain.clone()
}

/// Corrects the recorded domain of each node for which it differs from what it should be.
pub(super) async fn label(core: &Core) -> Result<(), MetaError> {
    let tables = core.read_any().await?;
    let nodes = query::nodes(&tables)?;
    let mut wanted = BTreeMap::new();
    for (host, sharing) in shared_hosts(&nodes) {
        let domain = domain_of(host, &nodes);
        for (id, _) in sharing {
            if query::files_on(&tables, *id)?.files == 0 {
                wanted.insert(*id, domain.clone());
            }
        }
    }
    drop(tables);

    for (id, row) in &nodes {
        let domain = configured(core, *id).or_else(|| wanted.remove(id));
        let labels = NodeLabels {
            domain: domain.filter(|domain| *domain != row.domain),
            ..NodeLabels::default()
        };
        if labels.domain.is_some() && labels.problem().is_none() {
            let addr = row.addr.clone();
            core.propose(Command::LabelNode { addr, labels }).await?;
        }
    }
    Ok(())
}

/// Returns the failure domain for the nodes on `host`: the domain that a node there already has, or
/// else the host's name. That name gets a suffix if it is already in use as a domain, which happens
/// when addresses have changed since domains were assigned.
pub(crate) fn domain_of(host: &str, nodes: &[(NodeId, NodeRow)]) -> String {
    let mut labelled = nodes
        .iter()
        .map(|(_, row)| row)
        .filter(|row| !row.domain.is_empty());
    if let Some(row) = labelled.find(|row| host_of(row) == host) {
        return row.domain.clone();
    }
    let mut domain = host.to_string();
    while nodes.iter().any(|(_, row)| row.domain == domain) {
        domain += "-new";
    }
    domain
}

fn host_of(row: &NodeRow) -> &str {
    let host = row
        .addr
        .rsplit_once(':')
        .map_or(&*row.addr, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// Returns the nodes without a domain that share their host with another node, by host. Returns
/// none if the cluster has only one host, because no choice of domains could protect against the
/// loss of that host.
pub(crate) fn shared_hosts(nodes: &[(NodeId, NodeRow)]) -> BTreeMap<&str, Vec<&(NodeId, NodeRow)>> {
    let mut hosts = BTreeMap::<&str, Vec<_>>::new();
    for node in nodes {
        hosts.entry(host_of(&node.1)).or_default().push(node);
    }
    if hosts.len() < 2 {
        return BTreeMap::new();
    }
    hosts.retain(|_, nodes| {
        let is_shared = nodes.len() > 1;
        nodes.retain(|(_, row)| row.domain.is_empty());
        is_shared && !nodes.is_empty()
    });
    hosts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_keeps_its_domain_when_addresses_change() {
        let node = |(addr, domain): (&str, &str)| {
            let row = NodeRow {
                name: addr.into(),
                addr: addr.into(),
                incarnation: None,
                boot: 0,
                regression_counter: Default::default(),
                lost: None,
                state: domain::registry::NodeState::In,
                domain: domain.into(),
                class: Default::default(),
                weight: 1,
                added: Default::default(),
            };
            (NodeId(1), row)
        };
        let nodes = [("b:1", "a"), ("b:2", ""), ("c:1", "b"), ("a:1", "")].map(node);
        let domains = ["a", "b", "c", "d"].map(|host| domain_of(host, &nodes));
        assert_eq!(domains, ["a-new", "a", "b", "d"]);
    }
}
