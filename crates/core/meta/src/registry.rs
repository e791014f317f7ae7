//! The registry of data nodes: their names, addresses and labels (storage class, failure domain and
//! weight).
//!
//! The name of a node is its first address. The name never changes, because chunk placement hashes
//! it, so a new name would move the node's chunks. Address and labels may change. A node can be
//! removed only if no chunk or stripe is recorded on it, and if enough nodes remain for new chunks.
//!
//! A node's *incarnation* is the random id that its disk gets when it is formatted.

use domain::level::NAMED_LEVEL;
use domain::member::Address;
use domain::registry::{NodeLabels, NodeRow, NodeState, RegressionCounter};
use domain::{ClassId, Incarnation, NodeId};

use crate::blocker::Blocker;
use crate::command::Reply;
use crate::keys;
use crate::machine::{CommandError, Machine};
use crate::query;
use crate::tables::Table;

/// Maximum number of storage classes, including the default one. An id has 8 bits.
const MAX_CLASSES: usize = 256;

impl Machine<'_> {
    /// Registers a node. If it is registered already, it keeps its labels.
    pub fn add_node(&mut self, addr: &str) -> Result<Reply, CommandError> {
        if let Some(id) = self.node_at(addr)? {
            return Ok(Reply::Node(id));
        }
        let id = NodeId(self.cluster.next_node);
        let name = if !self.nodes()?.iter().any(|(_, row)| row.name == addr) {
            addr.to_string()
        } else if self.has_level(NAMED_LEVEL)? {
            // Another node still has this address as its placement name. The new name cannot
            // collide with any address, because no address contains a space.
            format!("{addr} ({id})")
        } else {
            return Ok(Reply::Refused(format!(
                "{addr} was the first address of another node and still names it"
            )));
        };
        self.cluster.next_node += 1;
        let row = NodeRow {
            name,
            addr: addr.to_string(),
            incarnation: None,
            boot: 0,
            // The regression counter is a growing number that is kept both here and on the disk. A
            // higher value on the disk normally means that the metadata is outdated. But after a
            // restore, the disk may have a value from a registration that the backup lacks. So
            // adopt the disk's value.
            regression_counter: RegressionCounter {
                adopt: self.cluster.generation > 1,
                ..RegressionCounter::default()
            },
            lost: None,
            state: NodeState::In,
            domain: String::new(),
            class: ClassId::default(),
            weight: 1,
            added: self.at,
        };

        self.lay_out(id, &row)?;
        Ok(Reply::Node(id))
    }

    /// Changes the id of node `id` to `to`. If another node has that id, the two swap ids. Refuses
    /// if either node has ever had an incarnation.
    pub fn renumber_node(&mut self, id: NodeId, to: NodeId) -> Result<Reply, CommandError> {
        let (Some(row), other) = (self.node(id)?, self.node(to)?) else {
            return Ok(Reply::NoSuch(format!("there is no node {id}")));
        };
        let is_new = |row: &NodeRow| row.incarnation.is_none() && row.lost.is_none();
        if !is_new(&row) || !other.as_ref().is_none_or(is_new) || to >= keys::NOWHERE {
            return Ok(Reply::Refused(format!(
                "{id} or {to} has a directory already"
            )));
        }

        match other {
            Some(other) => self.put(Table::Nodes, &keys::node(id), &other)?,
            None => self.delete(Table::Nodes, &keys::node(id))?,
        }
        self.cluster.next_node = self.cluster.next_node.max(to.0 + 1);
        self.lay_out(to, &row)?;
        Ok(Reply::Node(to))
    }

    /// Records the incarnation of a node that never had one.
    pub fn record_incarnation(
        &mut self,
        id: NodeId,
        incarnation: Incarnation,
    ) -> Result<Reply, CommandError> {
        match self.node(id)? {
            None => Ok(Reply::NoSuch(format!("there is no node {id}"))),
            Some(row) if row.incarnation == Some(incarnation) => Ok(Reply::Done),
            Some(row) if row.incarnation.is_some() || row.lost.is_some() => {
                Ok(Reply::Blocked(Blocker::AlreadyFormatted { node: id }))
            }
            Some(row) => {
                self.lay_out(
                    id,
                    &NodeRow {
                        incarnation: Some(incarnation),
                        ..row
                    },
                )?;
                Ok(Reply::Done)
            }
        }
    }

    /// Changes a node's labels. A new storage class gets the next id.
    pub fn label_node(&mut self, addr: &str, labels: &NodeLabels) -> Result<Reply, CommandError> {
        if let Some(problem) = labels.problem() {
            return Ok(Reply::Refused(problem));
        }
        let Some((id, mut row)) = self.find_node(addr)? else {
            return Ok(nobody(addr));
        };
        let before = row.clone();
        if let Some(class) = &labels.class {
            match self.class_id(class)? {
                Some(class) => row.class = class,
                None => {
                    return Ok(Reply::Refused(format!(
                        "there are {MAX_CLASSES} storage classes already"
                    )));
                }
            }
        }

        row.domain = labels.domain.clone().unwrap_or(row.domain);
        row.weight = labels.weight.unwrap_or(row.weight);
        if row != before {
            self.lay_out(id, &row)?;
        }
        Ok(Reply::Node(id))
    }

    /// Changes a node's address. The leader's heartbeat later finds out whether the node responds
    /// there.
    pub fn move_node(&mut self, addr: &str, to: &str) -> Result<Reply, CommandError> {
        let Some((id, row)) = self.find_node(addr)? else {
            return Ok(nobody(addr));
        };
        let is_free = self.has_level(NAMED_LEVEL)?;
        let taken = |(other, row): &&(NodeId, NodeRow)| {
            *other != id && (row.addr == to || (row.name == to && !is_free))
        };
        if let Some((other, row)) = self.nodes()?.iter().find(taken) {
            let how = if row.addr == to {
                "is the address of"
            } else {
                "still names"
            };
            return Ok(Reply::Refused(format!(
                "{to} {how} node {other}; move or remove that one first"
            )));
        }

        if row.addr != to {
            // Placement uses the name, so no repair plan has to be recomputed.
            let addr = to.to_string();
            self.put(Table::Nodes, &keys::node(id), &NodeRow { addr, ..row })?;
            self.nodes = None;
        }

        Ok(Reply::Node(id))
    }

    /// Gives a node the address at which its disk has responded. If another node has that address,
    /// the two swap addresses, or the other node is removed if it never had a disk. Repeated swaps
    /// can correct any mix-up of addresses.
    pub fn found_node(&mut self, id: NodeId, addr: &str) -> Result<Reply, CommandError> {
        let Some(mut row) = self.node(id)? else {
            return Ok(Reply::NoSuch(format!("there is no node {id}")));
        };
        let former = std::mem::replace(&mut row.addr, addr.to_string());
        match self.find_node(addr)?.filter(|(other, _)| *other != id) {
            Some((other, row)) if row.incarnation.is_none() && row.lost.is_none() => {
                self.delete(Table::Nodes, &keys::node(other))?;
                self.layout_changed()?;
            }
            Some((other, mut row)) => {
                row.addr = former;
                self.put(Table::Nodes, &keys::node(other), &row)?;
            }
            None => {}
        }
        self.put(Table::Nodes, &keys::node(id), &row)?;
        self.nodes = None;
        Ok(Reply::Node(id))
    }

    /// Starts or cancels the drain of a node, which moves all its files to other nodes.
    pub fn drain_node(
        &mut self,
        addr: &str,
        drain: bool,
        copies: u8,
    ) -> Result<Reply, CommandError> {
        let Some((id, row)) = self.find_node(addr)? else {
            return Ok(nobody(addr));
        };
        let state = if drain {
            NodeState::Draining
        } else {
            NodeState::In
        };
        if row.state == state {
            return Ok(Reply::Node(id));
        }
        if drain && let Some(refusal) = self.refuse_removal(id, copies, addr)? {
            return Ok(refusal);
        }
        self.lay_out(id, &NodeRow { state, ..row })?;
        Ok(Reply::Node(id))
    }

    /// Returns a refusal if, without node `id`, too few nodes would remain for the `copies` of new
    /// chunks, or for the shards of existing stripes. Existing chunks with more than `copies`
    /// replicas do not block the removal.
    fn refuse_removal(
        &mut self,
        id: NodeId,
        copies: u8,
        addr: &str,
    ) -> Result<Option<Reply>, CommandError> {
        let others = self
            .nodes()?
            .iter()
            .filter(|(other, row)| *other != id && row.state == NodeState::In && row.lost.is_none())
            .count();
        if others < usize::from(copies) {
            return Ok(Some(Reply::Blocked(Blocker::TooFewNodesForCopies {
                address: Address::decode(addr),
                remaining: others,
                copies,
            })));
        }
        let widest = self.totals.widths.last_key_value();
        let too_wide = widest.filter(|(width, _)| others < usize::from(**width));
        Ok(too_wide.map(|(width, stripes)| {
            Reply::Blocked(Blocker::TooFewNodesForStripes {
                address: Address::decode(addr),
                remaining: others,
                stripes: *stripes,
                width: *width,
            })
        }))
    }

    /// Removes a node. Succeeds if no node is registered there.
    pub fn remove_node(&mut self, addr: &str, copies: u8) -> Result<Reply, CommandError> {
        let Some((id, row)) = self.find_node(addr)? else {
            return Ok(Reply::Done);
        };
        let files = query::files_on(&*self.tables, id)?.files;
        if files > 0 {
            let address = Address::decode(addr);
            return Ok(Reply::Blocked(if row.lost.is_some() {
                Blocker::RepairsPending { address, files }
            } else {
                Blocker::NodeNotEmpty { address, files }
            }));
        }
        // A lost node accepts no chunks anyway, so its removal cannot leave too few nodes.
        if row.state == NodeState::In
            && row.lost.is_none()
            && let Some(refusal) = self.refuse_removal(id, copies, addr)?
        {
            return Ok(refusal);
        }

        self.delete(Table::Nodes, &keys::node(id))?;
        self.layout_changed()?;
        Ok(Reply::Done)
    }

    /// Returns the row of a node.
    pub fn node(&self, id: NodeId) -> Result<Option<NodeRow>, CommandError> {
        self.get(Table::Nodes, &keys::node(id))
    }

    /// Writes a node's row after a change that can affect the placement of chunks, and raises the
    /// epoch (the version of the node list).
    pub fn lay_out(&mut self, id: NodeId, row: &NodeRow) -> Result<(), CommandError> {
        self.put(Table::Nodes, &keys::node(id), row)?;
        if let Some(mut changed) = query::changed_nodes(&*self.tables)? {
            changed.insert(id);
            self.put(Table::Cluster, keys::CHANGED_NODES, &changed)?;
        }
        self.layout_changed()
    }

    pub(crate) fn layout_changed(&mut self) -> Result<(), CommandError> {
        (self.nodes, self.layout) = (None, None);
        self.cluster.epoch += 1;
        self.cluster.laid_out_at = self.at.index();
        self.put_cluster()
    }

    fn node_at(&mut self, addr: &str) -> Result<Option<NodeId>, CommandError> {
        Ok(self
            .nodes()?
            .iter()
            .find(|(_, row)| row.addr == addr)
            .map(|(id, _)| *id))
    }

    fn find_node(&mut self, addr: &str) -> Result<Option<(NodeId, NodeRow)>, CommandError> {
        Ok(self
            .nodes()?
            .iter()
            .find(|(_, row)| row.addr == addr)
            .cloned())
    }

    fn class_id(&mut self, name: &str) -> Result<Option<ClassId>, CommandError> {
        let classes = &mut self.cluster.classes;
        let known = classes.iter().position(|class| class == name);
        if known.is_none() {
            if classes.len() >= MAX_CLASSES {
                return Ok(None);
            }
            classes.push(name.to_string());
            self.put_cluster()?;
        }
        let id = known.unwrap_or(self.cluster.classes.len() - 1);
        Ok(u8::try_from(id).ok().map(ClassId))
    }
}

fn nobody(addr: &str) -> Reply {
    Reply::NoSuch(format!("no data node is registered as {addr}"))
}
