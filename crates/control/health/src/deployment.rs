//! The two kinds of deployment, which need different names and commands in the status.

use admin_api::AdminError;
use admin_api::status::ClusterStatus;
use domain::NodeId;
use domain::registry::NodeRow;
use membership::disk_names::DiskNames;

/// How the store is run.
pub enum Deployment {
    /// As separate roles, whose operators know addresses, `kvfs node` and `kvfs coord`.
    Roles,
    /// As `kvfs server`, whose operators know server names, mount points, `kvfs cluster` and
    /// `kvfs disk`.
    Servers(DiskNames),
}

impl Deployment {
    /// Returns the name by which operators know the disk or the coordinator with this address.
    pub fn name(&self, address: &str) -> String {
        let name = match self {
            Self::Roles => None,
            Self::Servers(names) => names.name_of(address),
        };
        name.unwrap_or_else(|| address.into())
    }

    /// Quotes the error of a lower layer, which knows only addresses, with names in their place.
    pub fn quote(&self, error: &str) -> String {
        match self {
            Self::Roles => error.into(),
            Self::Servers(names) => names.apply(error),
        }
    }

    /// Quotes the error of a data node. A server's operator cannot run the commands in it.
    pub fn quote_node_error(&self, error: &str) -> String {
        match self {
            Self::Roles => error.into(),
            Self::Servers(_) => self.quote(&cause_of_node_error(error)),
        }
    }

    /// Quotes the reason why a command about a data node was refused. The state machine and the
    /// leader write such reasons with the addresses and commands of the separate roles.
    pub fn quote_refusal(&self, mut error: AdminError) -> AdminError {
        if let Self::Servers(names) = self
            && let AdminError::Conflict(reason) | AdminError::Coded(_, reason) = &mut error
        {
            *reason = names.apply(&refusal_for_servers(reason));
        }
        error
    }

    /// Quotes the error of a write, which lists the error of each disk after the disk's number.
    pub fn quote_write_error(&self, error: &str, nodes: &[(NodeId, NodeRow)]) -> String {
        match self {
            Self::Roles => error.into(),
            Self::Servers(_) => nodes.iter().fold(self.quote(error), |text, (id, row)| {
                text.replace(&format!(" {id}: "), &format!(" {}: ", self.name(&row.addr)))
            }),
        }
    }

    /// Quotes the reason that a coordinator has stored when it found that a member's disk was set
    /// back to an older copy. For servers, it leaves out the commands that only apply to the
    /// separate roles.
    pub fn quote_rollback(&self, reason: &str) -> String {
        match self {
            Self::Roles => reason.into(),
            Self::Servers(_) => self.quote(&cause_of_rollback(reason)),
        }
    }

    /// Replaces addresses by the operator's names in those parts of a status that the leader's
    /// background tasks have written.
    pub fn name_disks_in(&self, status: &mut ClusterStatus) {
        if matches!(self, Self::Roles) {
            return;
        }
        let errors = status.repair.last_error.iter_mut();
        for error in errors.chain(&mut status.gc.note) {
            *error = self.quote(error);
        }
        if let Some(report) = &mut status.log_replicas {
            for text in report.disks.iter_mut().chain(&mut report.problem) {
                *text = self.quote(text);
            }
        }
        for pass in &mut status.data.passes {
            pass.subject = self.quote(&pass.subject);
        }
        if let Some(reason) = &mut status.outdated {
            *reason = self.quote(cause_of_outdated_metadata(reason));
        }
    }
}

/// Returns the error of a data node without the words and commands for the separate roles. Data
/// nodes send their errors only as text.
fn cause_of_node_error(error: &str) -> String {
    let parts = error.split("; ");
    let kept = parts.filter(|part| !part.contains("`kvfs node "));
    Vec::from_iter(kept)
        .join("; ")
        .replace("not this node: ", "kvfs does not use this disk: ")
}

/// Returns the reason why a command about a data node was refused, with the advice for servers in
/// place of that for the separate roles. The state machine replies with such reasons only as text.
fn refusal_for_servers(reason: &str) -> String {
    reason
        .replace("`kvfs node drain ", "`kvfs disk drain ")
        .replace(" data nodes, and ", " disks, and ")
        .replace("add a node first", "add a disk first")
}

/// Returns the stored reason why a coordinator counts as regressed, without the sentences that
/// advise `kvfs coord` commands, which do not apply to `kvfs server`.
fn cause_of_rollback(reason: &str) -> String {
    let sentences = reason.split(". ");
    let kept = sentences.filter(|sentence| !sentence.contains("`kvfs coord "));
    Vec::from_iter(kept).join(". ")
}

/// Returns the cause in the stored reason why the metadata is outdated, without the advice.
fn cause_of_outdated_metadata(reason: &str) -> &str {
    reason.split(". ").next().unwrap_or(reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_data_nodes_lose_the_commands_of_the_separate_roles() {
        let error = "not this node: /d/stamp: bad checksum; add a node with `kvfs node add`";
        assert_eq!(
            cause_of_node_error(error),
            "kvfs does not use this disk: /d/stamp: bad checksum"
        );
    }

    #[test]
    fn stored_reasons_lose_their_advice() {
        let rollback = "the group has lost changes. This one saves them in the backup /a/b.bak. \
            Restore that file, or accept the loss with `kvfs coord members replace`";
        assert_eq!(
            cause_of_rollback(rollback),
            "the group has lost changes. This one saves them in the backup /a/b.bak"
        );
        let outdated =
            "data node 1.a.kvfs:9002 was used with newer metadata. Stop all coordinators";
        assert_eq!(
            cause_of_outdated_metadata(outdated),
            "data node 1.a.kvfs:9002 was used with newer metadata"
        );
    }
}
