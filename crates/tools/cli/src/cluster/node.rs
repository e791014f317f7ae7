//! `kvfs node` and `kvfs dns`, which name data nodes by their addresses.
//!
//! `kvfs disk` uses the same functions, after it has looked up the address of a disk.

use std::time::Duration;

use admin_api::endpoints::requests::{NodeDrain, NodeLoss, NodeMove, WhichNode};
use admin_api::endpoints::{
    ADD_NODE, DRAIN_NODE, LABEL_NODE, LOSE_NODE, MOVE_NODE, REMOVE_NODE, REPLACE_NODE, START_DRAIN,
    STATUS,
};
use admin_api::removal::DrainPlan;
use admin_api::status::warning::{Warning, WarningCode};
use admin_api::status::{ClusterStatus, NodeInfo};
use anyhow::{Context, Result, bail};
use bootstrap::shell;
use clap::{Args, Subcommand};
use client::HttpAdmin;
use domain::registry::{NodeLabels, NodeState};
use serde_json::json;

use crate::cluster::status::{node_table, or_dash};
use crate::cluster::weight::WeightChange;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::output::{human, span};
use crate::session::Session;

/// Interval between two polls of a node that is being drained.
const DRAIN_LOOK_EVERY: Duration = Duration::from_millis(200);

/// Data nodes: add, remove, drain, lose, replace, relabel, move, list.
#[derive(Subcommand)]
pub enum Node {
    /// Register a data node. One that is registered already keeps its labels.
    Add {
        /// host:port.
        addr: String,
    },
    /// Remove a data node that has no chunks, if enough other nodes remain.
    Remove {
        /// host:port.
        addr: String,
    },
    /// Accept the new directory of a data node, for example after its disk was replaced.
    #[command(after_help = "\
A node whose directory was emptied, swapped or rolled back is shown as Lost, and all its copies \
count as missing. Start the node on its new directory, which can be empty or contain rescued \
files. Then run this command, so that kvfs uses that directory.")]
    Replace {
        /// host:port.
        addr: String,
        /// Continue even if the old directory may hold the only copies of some objects. Those
        /// objects then stay unreadable.
        #[arg(long)]
        force: bool,
    },
    /// Change a data node's storage class, failure domain or weight.
    #[command(after_help = "\
Examples:
  kvfs node relabel dn1:8080 --domain rack-1
  kvfs node relabel dn1:8080 --class ssd --weight 2
  kvfs node relabel dn1:8080 --class ''            back to the default class")]
    Relabel {
        /// host:port, or a disk such as a:/mnt/d2.
        addr: String,
        /// The new labels.
        #[command(flatten)]
        labels: Labels,
    },
    /// Change the address of a data node. It keeps its name, and so its chunks.
    Move {
        /// Old address, host:port.
        addr: String,
        /// New address, host:port.
        to: String,
    },
    /// Move everything away from a data node, so that it can be removed. Reads and writes continue.
    #[command(after_help = "\
Examples:
  kvfs node drain dn3:8080 --wait && kvfs node remove dn3:8080
  kvfs node drain dn3:8080 --undo")]
    Drain {
        /// host:port.
        addr: String,
        /// Wait until the node is empty, and show the progress.
        #[arg(long, conflicts_with = "undo")]
        wait: bool,
        /// Stop the drain, and use the node again.
        #[arg(long)]
        undo: bool,
    },
    /// Give up a data node that does not respond. Its copies are created again on other nodes at
    /// once.
    ///
    /// This happens automatically after some time (REPAIR_AFTER), unless half of the nodes do not
    /// respond. If the node returns, its copies are used again.
    Lose {
        /// host:port.
        addr: String,
        /// Give the node up even if it responds. It stays lost until you run `kvfs node replace`.
        #[arg(long)]
        force: bool,
    },
    /// List data nodes.
    List,
}

// The flags that change the labels of a disk or a data node.
#[derive(Args)]
pub struct Labels {
    /// Storage class; '' means the default class.
    #[arg(long)]
    class: Option<String>,
    /// Failure domain: disks that can fail together, such as a rack. With '', the disk has its own.
    #[arg(long)]
    domain: Option<String>,
    /// The disk's share of the data, relative to the weights of the other disks. The default for a
    /// disk of a server is its size in GiB.
    #[arg(long)]
    weight: Option<u32>,
}

impl From<Labels> for NodeLabels {
    fn from(labels: Labels) -> Self {
        Self {
            class: labels.class,
            domain: labels.domain,
            weight: labels.weight,
        }
    }
}

/// Data nodes: list, add, remove, class, domain.
#[derive(Subcommand)]
pub enum Dns {
    /// List the addresses of data nodes.
    List,
    /// Register a data node.
    Add {
        /// host:port.
        addr: String,
    },
    /// Remove a data node that has no chunks.
    Remove {
        /// host:port.
        addr: String,
    },
    /// Set a data node's storage class.
    Class {
        /// host:port.
        addr: String,
        /// The class; '' means the default class.
        class: String,
    },
    /// Set a data node's failure domain.
    Domain {
        /// host:port.
        addr: String,
        /// The domain; with '', the node has its own.
        domain: String,
    },
}

impl Node {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        match self {
            Node::Add { addr } => node_add(session, &addr).await,
            Node::Remove { addr } => node_remove(session, &addr).await,
            Node::Replace { addr, force } => node_replace(session, &addr, force).await,
            Node::Relabel { addr, labels } => node_label(session, &addr, &labels.into()).await,
            Node::Move { addr, to } => node_move(session, &addr, &to).await,
            Node::Drain { addr, wait, undo } => {
                let request = if undo {
                    DrainRequest::Undo
                } else {
                    DrainRequest::Direct
                };
                node_drain(session, &addr, wait, request).await
            }
            Node::Lose { addr, force } => node_lose(session, &addr, &addr, force).await,
            Node::List => node_list(session).await,
        }
    }
}

impl Dns {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let mut labels = NodeLabels::default();
        match self {
            Dns::List => dns_list(session).await,
            Dns::Add { addr } => node_add(session, &addr).await,
            Dns::Remove { addr } => node_remove(session, &addr).await,
            Dns::Class { addr, class } => {
                labels.class = Some(class);
                node_label(session, &addr, &labels).await
            }
            Dns::Domain { addr, domain } => {
                labels.domain = Some(domain);
                node_label(session, &addr, &labels).await
            }
        }
    }
}

/// Registers a data node.
async fn node_add(session: &mut Session<'_>, addr: &str) -> Result<()> {
    let admin = session.admin()?;
    let node = admin.send(&ADD_NODE, &WhichNode::new(addr)).await?.node;
    session.show(&node, |out, node| {
        writeln!(
            out,
            "{} is registered as node {}, health: {:?}",
            node.addr, node.id, node.health
        )?;
        node.problem
            .iter()
            .try_for_each(|problem| writeln!(out, "  {problem}"))
    })
}

/// Removes a data node that stores no chunks.
async fn node_remove(session: &mut Session<'_>, addr: &str) -> Result<()> {
    let admin = session.admin()?;
    admin.query(&REMOVE_NODE, &WhichNode::new(addr)).await?;
    session.show(&json!({ "removed": addr }), |out, _| {
        writeln!(out, "removed {addr}")
    })
}

/// Registers a node again whose data directory was replaced by a new one.
async fn node_replace(session: &mut Session<'_>, addr: &str, force: bool) -> Result<()> {
    let admin = session.admin()?;
    if !force && !admin.has_all_data().await? {
        let nodes = admin.fetch(&STATUS).await?.nodes;
        let mut named = nodes
            .iter()
            .filter(|node| node.addr == addr || node.name == addr);
        if named.any(super::replace::drops_copies) {
            bail!(admin_api::AdminError::Conflict(format!(
                "the old directory of {addr} may have the last copies of some objects. Nothing was \
                 changed: bring it back, or accept this with --force"
            )));
        }
    }
    let node = admin.send(&REPLACE_NODE, &WhichNode::new(addr)).await?;
    session.show(&node, |out, node| {
        writeln!(
            out,
            "{} is registered again as node {}; all its previous copies count as missing",
            node.addr, node.id
        )
    })
}

/// Changes a data node's class, failure domain or weight.
pub(super) async fn node_label(
    session: &mut Session<'_>,
    addr: &str,
    labels: &NodeLabels,
) -> Result<()> {
    let admin = session.admin()?;
    let addr = &super::disk_name::address_of(&admin, addr).await?;
    // The other disks only serve to explain a new weight, so the change does not depend on them.
    let before = match labels.weight {
        Some(_) => admin.fetch(&STATUS).await.ok(),
        None => None,
    };
    let mut node = admin
        .call(&LABEL_NODE, &WhichNode::new(addr), labels)
        .await?;
    let change = before.and_then(|status| WeightChange::of(&status.nodes, &node));
    let names = super::disk_name::all(&admin).await;
    node.disk = node.disk_id().map(|disk| names.disk(&disk));
    let name = OneLine(super::servers::disk_name(&node));
    session.show(&node, |out, node| {
        let class = or_dash(&node.class);
        let domain = or_dash(&node.domain);
        writeln!(
            out,
            "{name}: class {class}, domain {domain}, weight {}",
            node.weight
        )?;
        change
            .iter()
            .try_for_each(|change| writeln!(out, "{change}"))
    })?;
    if let Some(warning) = change.and_then(|change| change.warning()) {
        eprintln!("warning: {warning}");
    }
    Ok(())
}

/// Changes the address of a data node.
async fn node_move(session: &mut Session<'_>, addr: &str, to: &str) -> Result<()> {
    let admin = session.admin()?;
    let node = admin.send(&MOVE_NODE, &NodeMove::new(addr, to)).await?;
    session.show(&node, |out, node| {
        writeln!(
            out,
            "node {} has the address {}, health: {:?}; its placement name is still {}",
            node.id, node.addr, node.health, node.name
        )?;
        node.problem
            .iter()
            .try_for_each(|problem| writeln!(out, "  {problem}"))
    })
}

/// The request that begins or stops a drain.
pub(super) enum DrainRequest {
    /// A server checks its plan, and begins the drain.
    Planned(DrainPlan),
    /// The coordinator begins the drain. This needs no gateway, which separate roles may lack.
    Direct,
    Undo,
}

/// Moves everything away from a node, or stops that.
pub(super) async fn node_drain(
    session: &mut Session<'_>,
    addr: &str,
    wait: bool,
    request: DrainRequest,
) -> Result<()> {
    let admin = session.admin()?;
    // Look the name up first, because a server removes a missing disk as soon as it is empty.
    let names = super::disk_name::all(&admin).await;
    let disk = domain::DiskId::from_address(addr).map(|disk| names.disk(&disk));
    let mut node = drain(&admin, addr, wait, request).await?;
    node.disk.clone_from(&disk);

    let group = if disk.is_some() { "disk" } else { "node" };
    let name = disk.as_deref().unwrap_or(addr);
    let argument = OneLine(shell::quote(name));
    let name = OneLine(name);
    session.show(&node, |out, node| match (node.state, node.copies) {
        (NodeState::In, _) => writeln!(out, "{name} is used again"),
        (_, 0) => writeln!(
            out,
            "{name} is empty; remove it with `kvfs {group} remove {argument}`"
        ),
        (_, copies) => writeln!(
            out,
            "{copies} files are being moved away from {name}; follow it with `kvfs {group} drain \
            {argument} --wait`"
        ),
    })
}

/// Begins or stops a drain, and returns the last state of the node.
async fn drain(
    admin: &HttpAdmin,
    addr: &str,
    wait: bool,
    request: DrainRequest,
) -> Result<NodeInfo> {
    let mut node = match request {
        DrainRequest::Planned(plan) => {
            let started = admin.send(&START_DRAIN, &plan).await;
            started.map_err(super::of_plan)?
        }
        DrainRequest::Direct => admin.send(&DRAIN_NODE, &NodeDrain::new(addr, true)).await?,
        DrainRequest::Undo => {
            admin
                .send(&DRAIN_NODE, &NodeDrain::new(addr, false))
                .await?
        }
    };
    let all = node.copies;
    let progress = Progress::of_text();
    while wait && node.copies > 0 {
        let status = admin.fetch(&STATUS).await?;
        let found = status
            .nodes
            .iter()
            .find(|other| other.id == node.id)
            .cloned();
        // A missing node of a server means that the drain is done: a server that was restarted
        // without the disk removes its node as soon as the node is empty.
        if found.is_none() && node.disk_id().is_some() {
            node.copies = 0;
            node.copy_bytes = 0;
            break;
        }
        node = found.with_context(|| format!("{addr} was removed meanwhile"))?;
        if node.state != NodeState::Draining {
            let name = super::servers::disk_name(&node);
            bail!("{name} is used again, the drain was stopped");
        }
        progress.show(drain_state(&status, &node, all));
        tokio::time::sleep(DRAIN_LOOK_EVERY).await;
    }
    if wait && all > 0 {
        progress.finish(format!("draining  {} files left", node.copies));
    }
    Ok(node)
}

/// Describes the progress of a drain that has begun with `all` files.
fn drain_state(status: &ClusterStatus, node: &NodeInfo, all: u64) -> String {
    let speed = match status.data.bytes_per_second {
        0 => String::new(),
        speed => format!(", {}/s", human(speed)),
    };
    let left = match node.copy_bytes.checked_div(status.data.bytes_per_second) {
        Some(seconds) => format!(", about {}", span(seconds)),
        None => String::new(),
    };
    let begins = match status.data.moves_begin_seconds {
        Some(seconds) => format!("; this begins in {}", span(seconds)),
        None => String::new(),
    };
    let copies = node.copies;
    let bytes = human(node.copy_bytes);
    let reason = if node.has_only_garbage {
        "; they belong to removed objects and are deleted later, or now by `kvfs gc --apply`"
    } else if status.data.waiting > 0 {
        "; there are fewer nodes than copies, add one"
    } else {
        ""
    };
    let waits = |warning: &&Warning| {
        warning.code == WarningCode::DrainWaits && warning.subject == node.addr
    };
    let state = match status.warnings.iter().find(waits) {
        Some(warning) => format!("; {}", warning.text),
        None => format!("{speed}{left}{begins}{reason}"),
    };
    format!("draining  {copies} of {all} files left, {bytes}{state}")
}

/// Declares a node that does not respond lost, so that its copies are rebuilt on other nodes at
/// once. The output calls the node `name`.
pub(super) async fn node_lose(
    session: &mut Session<'_>,
    addr: &str,
    name: &str,
    force: bool,
) -> Result<()> {
    session
        .admin()?
        .send(&LOSE_NODE, &NodeLoss::new(addr, force))
        .await?;
    session.show(&json!({ "lost": name }), |out, _| {
        writeln!(
            out,
            "{} is lost, its copies are created again; see `kvfs status`",
            OneLine(name)
        )
    })
}

/// Lists the data nodes.
async fn node_list(session: &mut Session<'_>) -> Result<()> {
    let admin = session.admin()?;
    let status = admin.fetch(&STATUS).await?;
    session.show(&status.nodes, |out, nodes| node_table(out, nodes))
}

/// Lists the addresses of the data nodes, one per line, in the format of the older Go program.
async fn dns_list(session: &mut Session<'_>) -> Result<()> {
    let admin = session.admin()?;
    let status = admin.fetch(&STATUS).await?;
    let dns: Vec<_> = status.nodes.iter().map(|node| node.addr.as_str()).collect();
    session.show(&json!({ "dns": dns }), |out, _| {
        writeln!(out, "{} data nodes", dns.len())?;
        dns.iter().try_for_each(|addr| writeln!(out, "{addr}"))
    })
}
