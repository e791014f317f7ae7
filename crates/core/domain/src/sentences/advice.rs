//! Reads the advice in the texts that other processes send.

/// Returns the error of a data node without the words for the separate roles, and without the
/// commands that a node of release 0.9.0 adds.
pub fn node_error_for_servers(error: &str) -> String {
    let parts = error.split("; ");
    let kept = parts.filter(|part| !part.contains("`kvfs node "));
    Vec::from_iter(kept)
        .join("; ")
        .replace("not this node: ", "kvfs does not use this disk: ")
}

/// Returns the stored reason why a coordinator counts as regressed, without the sentences that
/// advise commands for the separate roles.
pub fn regression_without_advice(reason: &str) -> String {
    let sentences = reason.split(". ");
    let kept = sentences.filter(|sentence| !sentence.contains("`kvfs coord "));
    Vec::from_iter(kept).join(". ")
}

/// Returns whether `reason`, for which a server is not ready, says that an operator must accept its
/// new disks.
pub fn waits_for_new_disks(reason: &str) -> bool {
    reason.contains("`kvfs cluster replace")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_data_nodes_lose_the_commands_of_the_separate_roles() {
        let error = "not this node: /d/stamp: bad checksum; add a node with `kvfs node add`";
        assert_eq!(
            node_error_for_servers(error),
            "kvfs does not use this disk: /d/stamp: bad checksum"
        );
    }
}
