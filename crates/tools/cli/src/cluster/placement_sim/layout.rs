//! The nodes of a simulation: generated ones or those of a running cluster, and changes to them.

use admin_api::status::NodeInfo;
use anyhow::{Context, Result, anyhow, bail, ensure};
use domain::placement::topology::Site;
use domain::registry::MAX_WEIGHT;

/// A node that stores chunks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Name that the placement formula uses.
    pub name: String,
    /// Failure domain. Empty if the node is its own domain.
    pub domain: String,
    /// Share of the load, relative to the other nodes.
    pub weight: u32,
}

impl Node {
    /// Returns the node in the form that the placement function takes.
    pub fn site(&self) -> Site<'_> {
        Site {
            name: &self.name,
            domain: &self.domain,
            class: Default::default(),
            weight: self.weight,
        }
    }
}

/// Returns the nodes `dn1`, `dn2`, … and assigns them to `racks` racks in turn. With 0 racks, they
/// have no domain. The weights repeat if there are fewer weights than nodes.
pub fn made_up(count: u32, racks: u32, weights: &[u32]) -> Vec<Node> {
    let node = |index: u32| Node {
        name: format!("dn{}", index + 1),
        domain: if racks == 0 {
            String::new()
        } else {
            format!("rack{}", index % racks + 1)
        },
        weight: weights
            .get(index as usize % weights.len().max(1))
            .copied()
            .unwrap_or(1),
    };
    (0..count).map(node).collect()
}

/// Returns those nodes of a cluster that store chunks.
pub fn of_cluster(nodes: &[NodeInfo]) -> Vec<Node> {
    nodes
        .iter()
        .filter(|node| node.state.accepts_data(node.incarnation.is_some()))
        .map(|node| Node {
            name: node.name.clone(),
            domain: node.domain.clone(),
            weight: node.weight,
        })
        .collect()
}

/// Applies `changes` to a copy of `nodes`. A change is `NAME=out`, or `NAME=` with `weight:N`,
/// `domain:NAME` or both, separated by commas. An unknown name adds a node.
pub fn changed(nodes: &[Node], changes: &[String]) -> Result<Vec<Node>> {
    let mut nodes = nodes.to_vec();
    for change in changes {
        apply(&mut nodes, change).with_context(|| format!("--change {change}"))?;
    }
    Ok(nodes)
}

fn apply(nodes: &mut Vec<Node>, change: &str) -> Result<()> {
    let (name, what) = change
        .split_once('=')
        .ok_or_else(|| anyhow!("expected NAME=out, or NAME=weight:2,domain:rack1"))?;
    let place = nodes.iter().position(|node| node.name == name);
    if what == "out" {
        nodes.remove(place.ok_or_else(|| anyhow!("node {name} does not exist"))?);
        return Ok(());
    }

    let place = place.unwrap_or_else(|| {
        nodes.push(Node {
            name: name.into(),
            domain: String::new(),
            weight: 1,
        });
        nodes.len() - 1
    });

    for label in what.split(',') {
        match label.split_once(':') {
            Some(("weight", weight)) => {
                let weight = weight
                    .parse()
                    .with_context(|| format!("invalid weight {weight:?}: expected a number"))?;
                ensure!(
                    (1..=MAX_WEIGHT).contains(&weight),
                    "invalid weight {weight}: expected 1 to {MAX_WEIGHT}"
                );
                nodes[place].weight = weight;
            }
            Some(("domain", domain)) => nodes[place].domain = domain.into(),
            _ => bail!("{label:?}: expected weight:N, domain:NAME, or `out` alone"),
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_adds_labels_and_removes_nodes() {
        let shown = |nodes: &[Node]| {
            let show = |node: &Node| format!("{} {} {}", node.name, node.domain, node.weight);
            nodes.iter().map(show).collect::<Vec<_>>().join("; ")
        };

        let nodes = made_up(3, 2, &[1, 4]);
        assert_eq!(shown(&nodes), "dn1 rack1 1; dn2 rack2 4; dn3 rack1 1");

        let change = |changes: &[&str]| {
            changed(
                &nodes,
                &changes
                    .iter()
                    .map(|text| text.to_string())
                    .collect::<Vec<_>>(),
            )
        };

        let after = change(&["dn1=out", "dn3=weight:2,domain:rack3", "new=weight:9"]).unwrap();
        assert_eq!(shown(&after), "dn2 rack2 4; dn3 rack3 2; new  9");
        for (wrong, says) in [
            ("dn9=out", "node dn9 does not exist"),
            ("dn1", "expected NAME=out"),
            ("dn1=weight:0", "expected 1 to"),
            ("dn1=weight:x", "invalid weight"),
            ("dn1=colour:red", "expected weight:N"),
        ] {
            let error = format!("{:#}", change(&[wrong]).unwrap_err());
            assert!(error.contains(says), "{wrong}: {error}");
        }
    }
}
