//! Decides whether a server with MinIO's settings recovers the metadata without an operator. Users
//! of MinIO expect that any single drive can be lost, including the one with the metadata.
//!
//! A server that has started without metadata does what `kvfs cluster recover` does, but only if it
//! was the only Raft voter ([`next_action`]), and if the plan gives up nothing
//! ([`refusal_reason`]). A cluster with several voters keeps no log replicas, so its disks can
//! never prove that.

use admin_api::recovery::RecoveryPlan;
use admin_api::status::servers::{LocalStatus, ServerRole};

/// What a server does that has started without metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Nothing, because the store has a leader, from which the server gets the metadata.
    Join,
    /// Look again later, because other servers may still start or elect a leader.
    Wait,
    /// Make a plan, and apply it unless there is a [`refusal_reason`].
    Plan,
}

/// Returns the action for the status that this server has by itself. `is_only_server` says whether
/// its settings name no other server.
pub fn next_action(status: &LocalStatus, is_only_server: bool) -> Action {
    if status.leader.is_some() {
        return Action::Join;
    }
    // The status has no next step during an election, or while a server is opening its log.
    let verdict = status.verdict.as_ref();
    if verdict.is_none_or(|verdict| verdict.next.is_none()) {
        return Action::Wait;
    }

    // Only the former voter acts, so that two servers never interrupt each other's plans. The roles
    // come from the log of another server, and are unknown until such a server responds.
    let servers = status.servers.iter();
    let voters = Vec::from_iter(servers.filter(|server| server.role == ServerRole::Voter));
    match voters.as_slice() {
        [] if is_only_server => Action::Plan,
        [voter] if voter.name == status.server => Action::Plan,
        _ => Action::Wait,
    }
}

/// Returns why only an operator may apply this plan, or `None` if the plan gives up nothing.
pub fn refusal_reason(plan: &RecoveryPlan) -> Option<String> {
    if let Some(changes) = &plan.possible_loss {
        return Some(format!("it may lack {changes}"));
    }
    if !plan.blockers.is_empty() {
        return Some(plan.blockers.join("; "));
    }
    if !plan.is_complete {
        return Some("another recovery has begun".into());
    }
    // A recovery ends every hold on deletes. But a hold keeps chunks that an operator may still
    // want back, for example those of objects that are newer than a restored backup.
    (plan.ends_delete_hold == Some(true))
        .then(|| "deletes are on hold, and a recovery would end that hold".into())
}

#[cfg(test)]
mod tests {
    use admin_api::status::data_health::{DataHealth, HealthCode};
    use admin_api::status::servers::ServerState;
    use admin_api::status::warning::Step;

    use super::*;

    /// Returns the status of the server `a`. `roles` has a letter for each of `a`, `b` and `c`.
    fn status(roles: &str, has_step: bool) -> LocalStatus {
        let server = |(name, role): (char, char)| ServerState {
            name: name.into(),
            role: match role {
                'L' => ServerRole::Leader,
                'v' => ServerRole::Voter,
                'l' => ServerRole::Learner,
                _ => ServerRole::None,
            },
            ..ServerState::default()
        };
        LocalStatus {
            server: "a".into(),
            leader: roles.contains('L').then(|| "b".into()),
            verdict: Some(DataHealth {
                code: HealthCode::Unavailable,
                headline: String::new(),
                copies: None,
                next: has_step.then(|| Step::by_hand("")),
            }),
            health: None,
            servers: "abc".chars().zip(roles.chars()).map(server).collect(),
        }
    }

    #[test]
    fn only_the_former_sole_voter_makes_a_plan() {
        use Action::{Join, Plan, Wait};

        #[rustfmt::skip]
        let table = [
            // case                               roles  alone  a step  action
            ("a single server",                   "-",   true,  true,   Plan),
            ("it is opening recovered metadata",  "-",   true,  false,  Wait),
            ("the voter of two servers",          "vl",  false, true,   Plan),
            ("the other server is still off",     "-",   false, true,   Wait),
            ("no server has metadata",            "--",  false, true,   Wait),
            ("the learner of two servers",        "lL",  false, true,   Join),
            ("the same, and the voter is off",    "lv",  false, true,   Wait),
            ("one of three voters",               "vvv", false, true,   Wait),
            ("the same, without --join",          "vvv", true,  true,   Wait),
            ("the same, after an election",       "vLv", false, true,   Join),
        ];
        for (case, roles, is_alone, has_step, expected) in table {
            let found = next_action(&status(roles, has_step), is_alone);
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn only_a_complete_plan_without_a_hold_is_applied() {
        #[rustfmt::skip]
        let table = [
            // case                 complete  may lack  blocker  hold         refusal
            ("nothing is lost",     true,     false,    false,   Some(false), None),
            ("no proof",            false,    true,     false,   Some(false), Some("may lack")),
            ("an obstacle",         true,     false,    true,    Some(false), Some("obstacle")),
            ("already restored",    false,    false,    false,   Some(true),  Some("has begun")),
            ("deletes are on hold", true,     false,    false,   Some(true),  Some("on hold")),
        ];
        for (case, is_complete, may_lack, has_blocker, has_hold, expected) in table {
            let found = refusal_reason(&RecoveryPlan {
                is_complete,
                possible_loss: may_lack.then(|| "changes".into()),
                blockers: Vec::from_iter(has_blocker.then(|| "an obstacle".to_string())),
                ends_delete_hold: has_hold,
                ..RecoveryPlan::default()
            });
            assert_eq!(found.is_some(), expected.is_some(), "{case}");
            let found = found.unwrap_or_default();
            assert!(found.contains(expected.unwrap_or_default()), "{case}");
        }
    }
}
