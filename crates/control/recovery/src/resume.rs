//! The steps of `kvfs cluster resume`, which ends the pause after a restore. It resumes the rules,
//! and then releases the *hold* that has kept the disks from deleting anything.
//!
//! A server takes these steps for the command. With the separate roles, the command takes them.

use admin_api::AdminError;
use admin_api::endpoints::requests::Force;
use admin_api::endpoints::{HOLD, RELEASE_HOLD, STATUS};
use admin_api::recovery::offsite::{self, ORDER_ROUTE, OperatorRequest};
use admin_api::recovery::restore::{Resume, Resumed};
use admin_api::status::warning::WarningCode;
use bytes::Bytes;
use client::HttpAdmin;
use domain::feed::sites::{RollbackChoice, RollbackRow};
use domain::plural::counted_as;

type AdminResult<T> = Result<T, AdminError>;

/// The facts that decide whether the pause may end.
struct ResumeFacts {
    lacks_data: bool,
    /// The restore that awaits the operator's choice about the other sites.
    rollback: Option<RollbackRow>,
    /// Whether deletes are on hold because of a restore. The other fields describe the comparison
    /// of the disks that must precede the end of that hold.
    has_hold: bool,
    has_compared_disks: bool,
    damaged_objects: u64,
    /// The disks that were not compared, apart from those that are known to be lost.
    uncompared_disks: Vec<String>,
}

/// Ends the pause. Changes nothing if it refuses, and can be repeated after an interruption.
pub async fn resume(leader: &HttpAdmin, request: Resume) -> AdminResult<Resumed> {
    let status = leader.fetch(&STATUS).await?;
    let inventory = leader.fetch(&HOLD).await?;
    let described = order(leader, OperatorRequest::DescribeRollback).await?;
    let rollback: Option<RollbackRow> = offsite::decode(&described)?.0;

    let has_warning = |code| status.warnings.iter().any(|warning| warning.code == code);
    let is_paused = has_warning(WarningCode::RulesPaused);
    let mut uncompared_disks = inventory.silent_nodes.clone();
    for node in status.nodes.iter().filter(|node| node.lost) {
        uncompared_disks.retain(|silent| !domain::sentences::is_about_node(silent, &node.addr));
    }
    let facts = ResumeFacts {
        lacks_data: has_warning(WarningCode::DataRestoreNeeded),
        rollback,
        has_hold: inventory
            .hold_cause()
            .is_some_and(|cause| cause.is_point_restore()),
        has_compared_disks: inventory.is_current(),
        damaged_objects: inventory.objects_hurt,
        uncompared_disks,
    };
    ensure_may_resume(&facts, request)?;

    // After the pause, the choice to catch up gives up a rollback that the rules are still sending.
    if is_paused || request.choice == Some(RollbackChoice::CatchUp) {
        order(
            leader,
            request
                .choice
                .map_or(OperatorRequest::Resume, OperatorRequest::ResumeWithChoice),
        )
        .await?;
    }
    let mut later_copies = 0;
    if facts.has_hold {
        // The leader would object to the files that were written after the restore point. To give
        // them up is the purpose of this request.
        let released = leader.query(&RELEASE_HOLD, &Force::from(true)).await?;
        later_copies = released.copies_unknown;
    }
    Ok(Resumed {
        rules_resumed: is_paused,
        hold_released: facts.has_hold,
        later_copies,
    })
}

fn ensure_may_resume(facts: &ResumeFacts, request: Resume) -> AdminResult<()> {
    let refuse = |why: String| Err(AdminError::Conflict(why));
    if facts.lacks_data {
        return refuse(
            "the restore has not copied all data back yet; `kvfs status` names the command that \
             continues it"
                .into(),
        );
    }
    admin_api::recovery::restore::ensure_chosen(facts.rollback.as_ref(), request.choice)?;
    if facts.has_hold && !facts.has_compared_disks {
        let why = "the comparison of the disks with the metadata has not finished; try again";
        return Err(AdminError::Unavailable(why.into()));
    }
    if !facts.has_hold || request.force {
        return Ok(());
    }
    if facts.damaged_objects > 0 {
        return refuse(format!(
            "{} chunks, and another restore point may have them. Restore that point first, or add \
             --force to keep this one",
            counted_as(facts.damaged_objects, "object lacks", "objects lack")
        ));
    }
    if !facts.uncompared_disks.is_empty() {
        return refuse(format!(
            "some disks could not be compared with the metadata ({}). Bring them back, or add \
             --force",
            facts.uncompared_disks.join("; ")
        ));
    }
    Ok(())
}

async fn order(leader: &HttpAdmin, order: OperatorRequest) -> AdminResult<Bytes> {
    let message = offsite::encode(&order, &[]);
    leader.forward(&ORDER_ROUTE, "", message).await
}

#[cfg(test)]
mod tests {
    use admin_api::AdminErrorKind::{Conflict, Unavailable};

    use super::*;

    #[test]
    fn pause_ends_only_with_the_data_and_the_choice() {
        #[rustfmt::skip]
        let cases = [
            // case                       facts                   flags     error
            ("a finished restore",        "hold compared",        "",       None),
            ("a repeated command",        "",                     "",       None),
            ("data is missing",           "lacking hold compared", "force", Some(Conflict)),
            ("another site",              "sites hold compared",  "force",  Some(Conflict)),
            ("another site and a choice", "sites hold compared",  "choice", None),
            ("no comparison",             "hold",                 "force",  Some(Unavailable)),
            ("lost objects",              "hold compared hurt",   "",       Some(Conflict)),
            ("lost objects, by force",    "hold compared hurt",   "force",  None),
            ("a silent disk",             "hold compared silent", "",       Some(Conflict)),
            ("the hold was ended before", "hurt silent",          "",       None),
        ];
        for (case, words, flags, expected) in cases {
            let has = |word: &str| words.contains(word);
            let facts = ResumeFacts {
                lacks_data: has("lacking"),
                rollback: Some(RollbackRow {
                    point_ms: 0,
                    has_sites: has("sites"),
                    caught_up: Default::default(),
                }),
                has_hold: has("hold"),
                has_compared_disks: has("compared"),
                damaged_objects: has("hurt").into(),
                uncompared_disks: Vec::from_iter(has("silent").then(String::new)),
            };
            let request = Resume {
                choice: (flags == "choice").then_some(RollbackChoice::Keep),
                force: flags == "force",
            };
            let found = ensure_may_resume(&facts, request)
                .err()
                .map(|error| error.kind());
            assert_eq!(found, expected, "{case}");
        }
    }
}
