//! Reads the sentences that older releases send, and those that any release has stored.
//!
//! Releases up to 0.7 report some facts only as part of a sentence. Searching a sentence breaks
//! silently when its wording changes, so it is safe only for wordings that can no longer change.
//! The functions that name no last release apply to all releases, including the current one.
//! New code reports a value instead, such as a [`StatusFinding`](crate::finding::StatusFinding).

use serde::{Deserialize, Deserializer};

use crate::admin::ClusterStatus;
use crate::data_health::DataHealth;
use crate::warning::Step;

/// Separates the state of the data from the reason why uploads fail, in the first line of the
/// status. The command-line client of 0.7 searches for these words too, so they must not change.
pub const PUTS_FAIL: &str = ". Puts fail: ";

/// Part of the error message if the leader is too old to check whether servers may stop. The `kvfs`
/// command up to 0.6 recognizes the error by these words, so they must not change.
///
/// Last needed by release 0.6.
pub const OLDER_LEADER: &str = "has an older version";

/// Returns the error for a check that the leader is too old to make.
///
/// Last needed by release 0.3.
pub fn older_leader_error(leader: &str) -> crate::AdminError {
    let why = format!("the leader {leader} {OLDER_LEADER}; use `kvfs ready` until it is upgraded");
    crate::AdminError::Coded(crate::AdminCode::OlderLeader, why)
}

/// Returns why uploads fail according to a leader that reports no findings. Returns `None` if they
/// work, or if the only reason is that no server is ready.
///
/// Last needed by release 0.7.
pub fn upload_problem(status: &ClusterStatus) -> Option<&str> {
    let Some(forecast) = &status.failure_forecast else {
        // Releases up to 0.6 mention uploads only in the headline.
        return Some(status.verdict.as_ref()?.headline.split_once(PUTS_FAIL)?.1);
    };
    let reason = if forecast.can_write {
        None
    } else if is_without_ready_server(status) {
        // The last reason says that no server is ready, and the one before it is about uploads.
        forecast.reasons.iter().rev().nth(1)
    } else {
        forecast.reasons.last()
    };
    reason.map(String::as_str)
}

/// Returns whether no server is ready for clients, according to a leader that reports no findings.
///
/// Last needed by release 0.7.
pub fn is_without_ready_server(status: &ClusterStatus) -> bool {
    let forecast = status.failure_forecast.as_ref();
    forecast.is_some_and(|now| now.spare_votes.is_some() && now.has_all_data && !now.can_read)
}

/// Returns the headline of a verdict without its part about uploads.
///
/// Last needed by release 0.7.
pub fn state_of_data(verdict: &DataHealth) -> &str {
    verdict.headline.split(PUTS_FAIL).next().unwrap_or_default()
}

/// Returns whether `reason`, for which a server is not ready, says that an operator must accept its
/// new disks. Leaders of 0.7 also search for this command in the reasons of all servers, so newer
/// servers must keep mentioning it.
pub fn waits_for_new_disks(reason: &str) -> bool {
    reason.contains("`kvfs cluster replace")
}

/// Returns the cause in the stored reason why the metadata is outdated, without the advice.
pub fn cause_of_outdated_metadata(reason: &str) -> &str {
    reason.split(". ").next().unwrap_or(reason)
}

/// Returns the stored reason why a coordinator counts as regressed, without the sentences that
/// advise `kvfs coord` commands, which do not apply to `kvfs server`.
pub fn cause_of_rollback(reason: &str) -> String {
    let sentences = reason.split(". ");
    let kept = sentences.filter(|sentence| !sentence.contains("`kvfs coord "));
    Vec::from_iter(kept).join(". ")
}

/// Returns the error of a data node without the words and commands for the separate roles. The data
/// nodes of all releases send their errors only as text.
pub fn cause_of_node_error(error: &str) -> String {
    let parts = error.split("; ");
    let kept = parts.filter(|part| !part.contains("`kvfs node "));
    Vec::from_iter(kept)
        .join("; ")
        .replace("not this node: ", "kvfs does not use this disk: ")
}

/// Returns the reason why a command about a data node was refused, with the advice for servers in
/// place of that for the separate roles. The state machine replies with such reasons only as text.
pub fn refusal_for_servers(reason: &str) -> String {
    reason
        .replace("`kvfs node drain ", "`kvfs disk drain ")
        .replace(" data nodes, and ", " disks, and ")
        .replace("add a node first", "add a disk first")
}

/// A step as any release sends it. Releases up to 0.7 send only the text and the command.
///
/// Last needed by release 0.7.
#[derive(Deserialize)]
struct ReceivedStep {
    text: String,
    command: Option<String>,
    parts: Option<Vec<String>>,
    gives_up_data: Option<bool>,
}

impl<'de> Deserialize<'de> for Step {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let step = ReceivedStep::deserialize(deserializer)?;
        Ok(Self {
            parts: step.parts.unwrap_or_else(|| numbered_parts(&step.text)),
            gives_up_data: step
                .gives_up_data
                .unwrap_or_else(|| step.command.as_deref().is_some_and(gives_up_data)),
            text: step.text,
            command: step.command,
        })
    }
}

/// Splits a text at `(1)`, `(2)` and so on. Returns no parts for a text without such numbers.
fn numbered_parts(text: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some((part, after)) = rest.split_once(&format!(" ({}) ", parts.len() + 1)) {
        parts.push(part.to_string());
        rest = after;
    }
    if !parts.is_empty() {
        parts.push(rest.to_string());
    }
    parts
}

/// Returns whether a command that a release up to 0.7 advises gives up data or redundancy.
fn gives_up_data(command: &str) -> bool {
    let signs = [
        "kvfs cluster remove",
        "kvfs kms give-up",
        " --force",
        " --lost",
    ];
    signs.iter().any(|sign| command.contains(sign))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn steps_of_older_releases_get_their_parts_and_their_risk() {
        let steps = [
            Step::by_hand("mount the disk (2) again"),
            Step::run("run", "kvfs cluster replace a"),
            Step::give_up("run", "kvfs cluster replace a --force"),
            Step::give_up("run", "kvfs cluster remove a --disk 2"),
            Step::give_up("run", "kvfs cluster recover --lost a,b"),
            Step::give_up("run", "kvfs kms give-up"),
            Step::in_parts(
                "save it.",
                &["Print it.", "Store it"],
                "kvfs cluster secret",
            ),
        ];
        for step in steps {
            let older = json!({ "text": step.text, "command": step.command });
            assert_eq!(serde_json::from_value::<Step>(older).unwrap(), step);
        }
    }

    #[test]
    fn steps_of_this_release_are_not_searched() {
        let step = Step::run("see (1) and (2) with", "kvfs cluster remove --help");
        assert_eq!(serde_json::from_value::<Step>(json!(step)).unwrap(), step);
    }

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
