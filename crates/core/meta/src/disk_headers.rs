//! The state of a data node's directory, which is its storage on one disk, and the consequences of
//! its loss.
//!
//! Each directory has an *incarnation*, a random id from its formatting. When a directory is lost,
//! its incarnation is removed from the node's row. From that log entry on, the node's replicas are
//! invalid, and nothing is placed there. No chunk record changes, because a replica is valid only
//! if it was confirmed with the node's current incarnation (see `domain::layout`). So the loss of a
//! node with a million files is one small command, and so is its return.
//!
//! Afterwards the coordinator goes through all records and recomputes which repairs they need
//! ([`Machine::replan_units`]).
//!
//! The *regression counter* is a number that the leader regularly advances both in the node's row
//! and on its disk. A mismatch reveals that either was set back to an older copy.

use domain::registry::{Loss, LossCause, NodeRow, RegressionCounter};
use domain::{Incarnation, NodeId};

use crate::command::Reply;
use crate::keys;
use crate::machine::{CommandError, Machine};
use crate::tables::Table;

impl Machine<'_> {
    /// Records the `next` value of a node's regression counter, before the node receives it.
    /// `shown` is the value on the disk. If both are equal, the command only confirms that the disk
    /// has stored that value.
    pub fn record_regression_counter(
        &mut self,
        id: NodeId,
        incarnation: Incarnation,
        boot: u64,
        (shown, next): (u64, u64),
    ) -> Result<Reply, CommandError> {
        let Some(row) = self
            .node(id)?
            .filter(|row| row.incarnation == Some(incarnation))
        else {
            return Ok(Reply::NoSuch(format!(
                "node {id} is not incarnation {incarnation} any more"
            )));
        };

        if !row.regression_counter.is_stored(shown) || next < shown {
            return Ok(Reply::Refused(format!(
                "witness {shown} of node {id} is not the last one any more"
            )));
        }

        let regression_counter = RegressionCounter {
            before: shown,
            last: next,
            adopt: false,
        };

        let row = NodeRow {
            boot: row.boot.max(boot),
            regression_counter,
            ..row
        };

        // Write the row without raising the cluster's epoch (the version of its node list). A new
        // epoch would cause all repairs to be planned again, and the counter does not affect them.
        self.put(Table::Nodes, &keys::node(id), &row)?;
        self.nodes = None;
        Ok(Reply::Done)
    }

    /// Records that a directory is lost.
    pub fn lose_node(
        &mut self,
        id: NodeId,
        incarnation: Incarnation,
        cause: LossCause,
    ) -> Result<Reply, CommandError> {
        let Some(row) = self
            .node(id)?
            .filter(|row| row.incarnation == Some(incarnation))
        else {
            return Ok(Reply::Done);
        };
        let loss = Loss {
            was: incarnation,
            cause,
            since_ms: self.now_ms,
        };

        let row = NodeRow {
            incarnation: None,
            lost: Some(loss),
            ..row
        };

        self.lay_out(id, &row)?;
        Ok(Reply::Done)
    }

    /// Accepts the new directory of a node.
    pub fn replace_node(
        &mut self,
        id: NodeId,
        incarnation: Incarnation,
    ) -> Result<Reply, CommandError> {
        let Some(row) = self.node(id)? else {
            return Ok(Reply::NoSuch(format!("there is no node {id}")));
        };
        if row.incarnation == Some(incarnation) {
            return Ok(Reply::Done);
        }
        if row.lost.is_some_and(|loss| loss.was == incarnation) {
            return Ok(Reply::Refused(format!(
                "incarnation {incarnation} of {id} is lost; the directory must be stamped again"
            )));
        }

        let row = NodeRow {
            incarnation: Some(incarnation),
            boot: 0,
            // The regression counter continues from its last value. If it restarted at 0, an old
            // copy of the metadata would have a higher value than the new disk, and would not be
            // recognized as outdated.
            regression_counter: RegressionCounter {
                before: 0,
                last: row.regression_counter.last,
                adopt: true,
            },
            lost: None,
            ..row
        };

        self.lay_out(id, &row)?;
        Ok(Reply::Done)
    }

    /// Accepts the directory of a lost node again. All its replicas that are still recorded become
    /// valid again.
    pub fn return_node(
        &mut self,
        id: NodeId,
        incarnation: Incarnation,
    ) -> Result<Reply, CommandError> {
        let Some(row) = self.node(id)? else {
            return Ok(Reply::NoSuch(format!("there is no node {id}")));
        };
        let was_silent = |loss: Loss| (loss.was, loss.cause) == (incarnation, LossCause::Silent);
        if !row.lost.is_some_and(was_silent) {
            return Ok(Reply::Refused(format!(
                "{id} is not lost, or not because it did not answer"
            )));
        }
        let row = NodeRow {
            incarnation: Some(incarnation),
            lost: None,
            ..row
        };
        self.lay_out(id, &row)?;
        Ok(Reply::Done)
    }
}
