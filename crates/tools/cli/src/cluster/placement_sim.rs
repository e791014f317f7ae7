//! `kvfs placement-sim`: computes where chunks are stored and how many would move after a change of
//! the nodes, before anything is changed.
//!
//! Placement is a pure function of the nodes' names and labels ([`domain::placement`]). So the
//! simulation places the chunks `chunk-0`, `chunk-1`, … on the nodes before and after the change.
//! The nodes are generated or those of a running cluster.
//!
//! If `a` nodes are added to `n` equal nodes, and each chunk has `r` copies, a chunk must move if
//! one of its copies now belongs on a new node. The share of such chunks is `1 - C(n, r) / C(n + a,
//! r)`, where `C` is the binomial coefficient. For three copies and one new node, that is `3 / (n +
//! 1)`. For any other change, the total number of copies that nodes gain is a lower bound for the
//! copies that move.

mod layout;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use admin_api::endpoints::STATUS;
use anyhow::{Result, ensure};
use clap::Args;
use domain::placement::topology::{PlacementRequest, Site, place};
use serde::Serialize;

use self::layout::Node;
use crate::output::padded;
use crate::session::Session;

/// Simulate the placement of chunks, and count how many would move if nodes were added, removed or
/// relabelled.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  kvfs placement-sim --nodes 5 --add 1
  kvfs placement-sim --nodes 10 --remove 1 --svg > moves.svg
  kvfs placement-sim --nodes 6 --racks 3 --weights 1,1,2 --change dn2=out
  kvfs placement-sim --cluster --change node-2=weight:3,domain:rack1 --change node-4=domain:rack1")]
pub struct PlacementSim {
    /// Number of nodes.
    #[arg(long, default_value_t = 5, conflicts_with = "cluster")]
    pub nodes: u32,
    /// Number of racks for these nodes; 0 for none.
    #[arg(long, default_value_t = 0, conflicts_with = "cluster")]
    pub racks: u32,
    /// Weights of the nodes, separated by commas. They are repeated if there are more nodes.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "1",
        conflicts_with = "cluster"
    )]
    pub weights: Vec<u32>,
    /// Start with the nodes and labels of the running cluster.
    #[arg(long)]
    pub cluster: bool,
    /// Number of chunks.
    #[arg(long, default_value_t = 1000)]
    pub chunks: u32,
    /// Copies of each chunk, or shards of each stripe.
    #[arg(long, default_value_t = 3)]
    pub replicas: u32,
    /// Number of nodes to add.
    #[arg(long, default_value_t = 0, conflicts_with = "cluster")]
    pub add: u32,
    /// Number of nodes to remove.
    #[arg(long, default_value_t = 0, conflicts_with_all = ["cluster", "add"])]
    pub remove: u32,
    /// NAME=out removes a node. NAME=weight:N,domain:NAME changes or adds one. Can be repeated.
    #[arg(long, value_name = "CHANGE")]
    pub change: Vec<String>,
    /// Show a diagram.
    #[arg(long)]
    pub svg: bool,
}

impl PlacementSim {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let made_up = |count| layout::made_up(count, self.racks, &self.weights);
        let (before, after) = if self.cluster {
            let nodes = layout::of_cluster(&session.admin()?.fetch(&STATUS).await?.nodes);
            (nodes.clone(), nodes)
        } else {
            let more = self.nodes.saturating_add(self.add);
            (
                made_up(self.nodes),
                made_up(more.saturating_sub(self.remove)),
            )
        };

        let simulation = Simulation {
            before,
            after: layout::changed(&after, &self.change)?,
            chunks: self.chunks,
            replicas: self.replicas,
        };
        check(&simulation)?;
        let outcome = simulate(&simulation);
        if self.svg {
            return Ok(session.out.write_all(svg(&outcome).as_bytes())?);
        }
        session.show(&outcome, |out, outcome| {
            out.write_all(table(outcome).as_bytes())
        })
    }
}

/// Parameters of a simulation.
#[derive(Clone, Debug)]
struct Simulation {
    /// Nodes before the change.
    pub before: Vec<Node>,
    /// Nodes after the change.
    pub after: Vec<Node>,
    /// Number of chunks.
    pub chunks: u32,
    /// Copies of each chunk. The shards of a stripe are placed in the same way.
    pub replicas: u32,
}

/// Number of copies on a node.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Load {
    node: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    domain: String,
    weight: u32,
    copies: u64,
}

/// The result of a simulation.
#[derive(Debug, Serialize)]
struct Outcome {
    chunks: u32,
    replicas: u32,
    before: Vec<Load>,
    /// The highest number of copies of one chunk in the same failure domain. Losing the domain
    /// loses that many copies.
    most_in_a_domain: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<Vec<Load>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    most_in_a_domain_after: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    moved_chunks: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    moved_share: Option<f64>,
    /// The lowest possible `moved_share`, if all nodes are equal and have no domains.
    #[serde(skip_serializing_if = "Option::is_none")]
    ideal_share: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    moved_copies: Option<u64>,
    /// The lowest possible `moved_copies` for the loads before and after.
    #[serde(skip_serializing_if = "Option::is_none")]
    least_copies: Option<u64>,
}

fn check(simulation: &Simulation) -> Result<()> {
    let Simulation {
        before,
        after,
        chunks,
        replicas,
    } = simulation;
    for nodes in [before, after] {
        ensure!(
            (1..=1000).contains(&nodes.len()),
            "{} nodes: expected 1 to 1000",
            nodes.len()
        );
    }

    ensure!(
        (1..=10_000_000).contains(chunks),
        "--chunks {chunks}: expected 1 to 10,000,000"
    );
    let fits = |nodes: &[Node]| (1..=nodes.len()).contains(&(*replicas as usize));
    ensure!(
        fits(before),
        "--replicas {replicas}: expected 1 to {}, the number of nodes",
        before.len()
    );
    ensure!(
        fits(after),
        "{} nodes are left: expected at least {replicas}, one for each copy",
        after.len()
    );
    Ok(())
}

fn simulate(simulation: &Simulation) -> Outcome {
    let Simulation {
        before,
        after,
        chunks,
        replicas,
    } = simulation;
    let mut old = Tally::new(before);
    let mut new = Tally::new(after);
    let mut moved_chunks = 0;
    let mut moved_copies = 0;
    let changed = before != after;

    for key in (0..*chunks).map(|number| format!("chunk-{number}")) {
        let was = old.place(&key, *replicas);
        if changed {
            let is = new.place(&key, *replicas);
            let arrived = is.iter().filter(|node| !was.contains(node)).count() as u64;
            moved_copies += arrived;
            moved_chunks += u64::from(arrived > 0);
        }
    }

    let most = old.most;
    let most_after = new.most;
    let least = least_copies(&old, &new);
    let before_loads = old.loads();
    let after_loads = new.loads();

    Outcome {
        chunks: *chunks,
        replicas: *replicas,
        before: before_loads,
        most_in_a_domain: most,
        after: changed.then_some(after_loads),
        most_in_a_domain_after: changed.then_some(most_after),
        moved_chunks: changed.then_some(moved_chunks),
        moved_share: changed.then(|| moved_chunks as f64 / f64::from(*chunks)),
        ideal_share: ideal(before, after, *replicas).filter(|_| changed),
        moved_copies: changed.then_some(moved_copies),
        least_copies: changed.then_some(least),
    }
}

/// Counts the copies on each node while chunks are placed.
struct Tally<'a> {
    nodes: &'a [Node],
    sites: Vec<Site<'a>>,
    copies: Vec<u64>,
    most: u64,
}

impl<'a> Tally<'a> {
    fn new(nodes: &'a [Node]) -> Self {
        Self {
            nodes,
            sites: nodes.iter().map(Node::site).collect(),
            copies: vec![0; nodes.len()],
            most: 0,
        }
    }

    /// Places a chunk and returns the names of its nodes.
    fn place(&mut self, key: &str, replicas: u32) -> Vec<&'a str> {
        let request = PlacementRequest {
            copies: replicas as usize,
            ..PlacementRequest::default()
        };

        let mut domains: BTreeMap<&str, u64> = BTreeMap::new();
        let mut names = Vec::new();
        for index in place(key, request, &self.sites)
            .into_iter()
            .take(replicas as usize)
        {
            let site = &self.sites[index];
            self.copies[index] += 1;
            *domains
                .entry(if site.domain.is_empty() {
                    site.name
                } else {
                    site.domain
                })
                .or_default() += 1;
            names.push(site.name);
        }

        self.most = domains.into_values().max().unwrap_or(0).max(self.most);
        names
    }

    fn loads(self) -> Vec<Load> {
        let load = |(node, copies): (&Node, u64)| Load {
            node: node.name.clone(),
            domain: node.domain.clone(),
            weight: node.weight,
            copies,
        };
        self.nodes.iter().zip(self.copies).map(load).collect()
    }
}

/// Returns the total number of copies that the nodes gain, which is a lower bound for the copies
/// that must move.
fn least_copies(old: &Tally, new: &Tally) -> u64 {
    let had = |name: &str| {
        old.nodes
            .iter()
            .position(|node| node.name == name)
            .map_or(0, |place| old.copies[place])
    };
    new.nodes
        .iter()
        .zip(&new.copies)
        .map(|(node, copies)| copies.saturating_sub(had(&node.name)))
        .sum()
}

/// Returns the share of chunks that must move if all nodes are equal, and the change only adds or
/// only removes nodes. Otherwise returns `None`.
fn ideal(before: &[Node], after: &[Node], replicas: u32) -> Option<f64> {
    let alike = |node: &Node| node.domain.is_empty() && node.weight == before[0].weight;
    let within = |few: &[Node], many: &[Node]| few.iter().all(|node| many.contains(node));
    let plain =
        before.iter().chain(after).all(alike) && (within(before, after) || within(after, before));
    let fewer = before.len().min(after.len()) as u32;
    let more = before.len().max(after.len()) as u32;
    plain.then(|| 1.0 - share_without(fewer, more, replicas))
}

/// Returns `C(fewer, r) / C(more, r)`, the share of chunks whose copies are all on the nodes that
/// exist before and after the change.
fn share_without(fewer: u32, more: u32, replicas: u32) -> f64 {
    (0..replicas)
        .map(|nth| f64::from(fewer.saturating_sub(nth)) / f64::from(more - nth))
        .product()
}

fn table(outcome: &Outcome) -> String {
    let mut text = format!(
        "{} chunks, {} copies of each\n",
        outcome.chunks, outcome.replicas
    );
    lines(
        &mut text,
        outcome,
        &outcome.before,
        outcome.most_in_a_domain,
    );
    if outcome.before.len() == outcome.replicas as usize {
        text += "every node has a copy of every chunk: chunks cannot be placed differently\n";
    }

    let (Some(after), Some(moved), Some(share)) =
        (&outcome.after, outcome.moved_chunks, outcome.moved_share)
    else {
        return text;
    };

    let _ = writeln!(
        text,
        "\nwith {} nodes instead of {}",
        after.len(),
        outcome.before.len()
    );
    lines(
        &mut text,
        outcome,
        after,
        outcome.most_in_a_domain_after.unwrap_or(0),
    );

    let _ = write!(
        text,
        "{moved} chunks move at least one copy: {:.2} %",
        share * 100.0
    );
    let _ = match outcome.ideal_share {
        Some(ideal) => writeln!(
            text,
            "; with equal loads, at least {:.2} % must move",
            ideal * 100.0
        ),
        None => writeln!(text),
    };

    let copies = outcome.moved_copies.unwrap_or(0);
    let least = outcome.least_copies.unwrap_or(0);
    let _ = writeln!(
        text,
        "{copies} copies move; at least {least} must move to reach these loads"
    );
    text
}

fn lines(text: &mut String, outcome: &Outcome, loads: &[Load], most_in_a_domain: u64) {
    let most = loads
        .iter()
        .map(|load| load.copies)
        .max()
        .unwrap_or(1)
        .max(1);
    let weights: u64 = loads.iter().map(|load| u64::from(load.weight)).sum();
    let uneven = loads.iter().any(|load| load.weight != loads[0].weight);
    let all = f64::from(outcome.chunks) * f64::from(outcome.replicas);

    for load in loads {
        let share = load.copies as f64 / all * 100.0;
        let bar = "#".repeat((load.copies * 30 / most) as usize);
        let node = padded(&load.node, 8);
        let _ = write!(text, "  {node} {:>9} {share:>6.2} %", load.copies);
        if uneven {
            let _ = write!(
                text,
                " of {:>6.2} % by weight",
                f64::from(load.weight) * 100.0 / weights as f64
            );
        }
        if !load.domain.is_empty() {
            let _ = write!(text, "  {}", padded(&load.domain, 8));
        }
        let _ = writeln!(text, "  {bar}");
    }

    if loads.iter().any(|load| !load.domain.is_empty()) {
        let _ = writeln!(
            text,
            "losing a domain loses at most {most_in_a_domain} copies of a chunk"
        );
    }
}

/// Draws the loads as bars: grey before the change, blue after it.
fn svg(outcome: &Outcome) -> String {
    let after = outcome.after.as_deref().unwrap_or_default();
    let count = outcome.before.len().max(after.len());
    let most = outcome
        .before
        .iter()
        .chain(after)
        .map(|load| load.copies)
        .max()
        .unwrap_or(1)
        .max(1);
    let (width, height, step) = (40 * count + 40, 260, 40);

    let mut text = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" \
             font-family=\"sans-serif\" font-size=\"10\">\n"
    );
    let _ = writeln!(
        text,
        "<title>{} chunks, {} copies of each</title>",
        outcome.chunks, outcome.replicas
    );

    for (loads, color, shift) in [
        (outcome.before.as_slice(), "#999", 0),
        (after, "#2a6fdb", 14),
    ] {
        for (nth, load) in loads.iter().enumerate() {
            let bar = load.copies * 200 / most;
            let x = 20 + nth * step + shift;
            let y = 220 - bar;
            let _ = writeln!(
                text,
                "<rect x=\"{x}\" y=\"{y}\" width=\"12\" height=\"{bar}\" fill=\"{color}\">\
                     <title>{}: {}</title></rect>",
                escaped(&load.node),
                load.copies
            );
        }
    }

    let longer = if after.len() > outcome.before.len() {
        after
    } else {
        &outcome.before
    };

    for (nth, load) in longer.iter().enumerate() {
        let name = escaped(&load.node);
        let _ = writeln!(
            text,
            "<text x=\"{}\" y=\"236\">{name}</text>",
            20 + nth * step
        );
    }

    if let Some(share) = outcome.moved_share {
        let ideal = outcome.ideal_share.map_or_else(String::new, |ideal| {
            format!(" (ideal {:.2} %)", ideal * 100.0)
        });
        let share = share * 100.0;
        let _ = writeln!(
            text,
            "<text x=\"20\" y=\"252\">\
             {share:.2} % of the chunks move at least one copy{ideal}</text>"
        );
    }

    text + "</svg>\n"
}

/// Escapes a name for use as text in a drawing.
fn escaped(name: &str) -> String {
    name.replace('&', "&amp;").replace('<', "&lt;")
}

#[cfg(test)]
mod tests;
