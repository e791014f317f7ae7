//! `kvfs cluster resume`, which leads from the phase `Held` of a restore to `Done`.
//!
//! A restore pauses notifications, replication and lifecycle rules, and puts all deletes on the
//! disks on *hold*. During that pause, the operator can test the store, and can still choose
//! another restore point. Its end gives up the data that was written after the restore point.

use std::time::Duration;

use admin_api::endpoints::{HOLD, STATUS};
use admin_api::recovery::meta_admin::{InventoryCheckState, InventoryReport};
use admin_api::recovery::offsite::OperatorRequest;
use admin_api::recovery::restore::{RESUME, Resume, Resumed, ensure_chosen};
use admin_api::status::warning::WarningCode;
use admin_api::{AdminError, AdminErrorKind};
use bytes::Bytes;
use client::backups::StoreClient;
use domain::feed::sites::{RollbackChoice, RollbackRow};
use domain::hold::HoldCause;
use domain::plural::counted_as;

use super::hold::{self, Accepted, Releaser};
use crate::Source;
use crate::phase::{Change, Phase, PhaseTracker};

/// Number of attempts, and the pause between them. An election aborts the comparison of the disks,
/// and together they outlast one.
const MAX_ATTEMPTS: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The problem and the remedy after a regression, in which a server was set back to an old state.
const LOST_CHANGES: (&str, &str) = (
    "the store has lost changes whose data its disks may still have",
    "Run `kvfs cluster recover`, which brings them back or lets you choose a history",
);

const UNCOMPARED_MESSAGE: &str =
    "the comparison of the disks with the metadata has not finished; try again";

type AdminResult<T> = Result<T, AdminError>;

/// The facts that decide whether the pause may end.
struct ResumeFacts {
    is_paused: bool,
    lacks_data: bool,
    /// Whether a regression has left outdated metadata, or two histories to choose from.
    has_lost_changes: bool,
    /// The restore that awaits the operator's choice about the other sites.
    rollback: Option<RollbackRow>,
    hold: Option<HoldCause>,
    /// The other fields describe the comparison of the disks that must precede the end of a hold.
    has_compared_disks: bool,
    damaged_objects: u64,
    /// The disks that were not compared, apart from those that are known to be lost.
    uncompared_disks: Vec<String>,
}

/// Resumes the rules, and releases the hold of a restore. It is safe to repeat.
///
/// Before anything is changed, `confirm_deletes` gets the number of files that will be deleted from
/// the disks, and can stop the command with an error.
pub async fn resume(
    store: &StoreClient,
    request: Resume,
    show_progress: &dyn Fn(&str),
    confirm_deletes: impl FnOnce(u64) -> anyhow::Result<()>,
) -> anyhow::Result<Resumed> {
    // The server checks the same, but only after the comparison of the disks, which can take hours.
    let (facts, _) = ResumeFacts::fetch(store).await?;
    facts.ensure_no_other_step_is_due(request)?;
    let has_hold = facts.hold.is_some();
    if has_hold {
        let inventory = hold::wait_for_sources(store, accepted(request), show_progress).await?;
        ensure_sources_agree(&inventory, request)?;
    }
    confirm_deletes(count_orphans(store, has_hold, show_progress).await?)?;

    let mut attempts = 1;
    loop {
        match send(store, request).await {
            Err(error)
                if error.kind() == AdminErrorKind::Unavailable && attempts < MAX_ATTEMPTS =>
            {
                attempts += 1;
                tokio::time::sleep(RETRY_PAUSE).await;
                count_orphans(store, has_hold, show_progress).await?;
            }
            resumed => return Ok(resumed?),
        }
    }
}

/// Returns whether a choice would give up a rollback that was kept earlier, and that the other
/// sites have not followed completely.
pub async fn cancels_kept_rollback(
    store: &StoreClient,
    choice: Option<RollbackChoice>,
) -> AdminResult<bool> {
    if choice != Some(RollbackChoice::CatchUp) {
        return Ok(false);
    }
    store.order(&OperatorRequest::IsSendingRollback).await
}

/// Has the disks compared with the metadata if there is a hold, and returns the number of files
/// that its end would delete.
async fn count_orphans(
    store: &StoreClient,
    has_hold: bool,
    show_progress: &dyn Fn(&str),
) -> AdminResult<u64> {
    if !has_hold {
        return Ok(0);
    }
    for _ in 0..MAX_ATTEMPTS {
        let inventory = hold::compare_disks(store, show_progress).await?;
        if inventory.state == InventoryCheckState::Done {
            return Ok(inventory.copies_unknown);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Err(AdminError::Unavailable(UNCOMPARED_MESSAGE.into()))
}

/// Lets a server end the pause, so that its audit log has one entry for that. The separate roles
/// have no route for it, so the command then takes the same steps itself.
async fn send(store: &StoreClient, request: Resume) -> AdminResult<Resumed> {
    let invalid = |error| AdminError::Invalid(format!("the message of a resume: {error}"));
    let body = Bytes::from(serde_json::to_vec(&request).map_err(invalid)?);
    match store.0.forward(&RESUME, "", body).await {
        Err(AdminError::NotFound(_)) => end_pause(store, request).await,
        response => serde_json::from_slice(&response?).map_err(invalid),
    }
}

/// Ends the pause, after a comparison of the disks. Changes nothing if it refuses, and can be
/// repeated after an interruption.
pub async fn end_pause(leader: &StoreClient, request: Resume) -> AdminResult<Resumed> {
    let (facts, inventory) = ResumeFacts::fetch(leader).await?;
    facts.ensure_no_other_step_is_due(request)?;
    facts.ensure_disks_agree(request)?;
    ensure_sources_agree(&inventory, request)?;
    // Both sources of a restore have the same phases.
    let mut tracker = PhaseTracker::new(Source::RestorePoint, Phase::Held);
    let finish = Change::Finish {
        has_compared_disks: facts.hold.is_none() || facts.has_compared_disks,
        awaits_choice: facts.has_lost_changes,
    };
    let violated =
        |violation: platform::invariant::Violation| AdminError::Conflict(violation.to_string());
    tracker.check(finish).map_err(violated)?;

    // After the pause, the choice to catch up gives up a rollback that the rules are still sending.
    if facts.is_paused || request.choice == Some(RollbackChoice::CatchUp) {
        let choice = request.choice;
        let order = choice.map_or(OperatorRequest::Resume, OperatorRequest::ResumeWithChoice);
        leader.order::<()>(&order).await?;
    }
    let mut later_copies = 0;
    if facts.hold.is_some() {
        let accepted = accepted(request);
        let released = hold::release(&leader.0, Releaser::Resume, &inventory, accepted).await?;
        later_copies = released.copies_unknown;
        tracker.advance(finish).map_err(violated)?;
    }
    Ok(Resumed {
        rules_resumed: facts.is_paused,
        hold_released: facts.hold.is_some(),
        later_copies,
    })
}

/// Returns the losses that a request accepts. The leader would object to the files that were
/// written after the restore point, but to give them up is the purpose of every such request.
fn accepted(request: Resume) -> Accepted {
    Accepted {
        on_disks: true,
        ..Accepted::by_force(request.force)
    }
}

/// Fails if the end of the hold could delete the only copies of objects that a move has fetched.
fn ensure_sources_agree(inventory: &InventoryReport, request: Resume) -> AdminResult<()> {
    match hold::source_refusal(inventory, Releaser::Resume, accepted(request)) {
        Some(why) if inventory.hold.is_some() => Err(AdminError::Conflict(why)),
        _ => Ok(()),
    }
}

impl ResumeFacts {
    async fn fetch(store: &StoreClient) -> AdminResult<(Self, InventoryReport)> {
        let status = store.0.fetch(&STATUS).await?;
        let inventory = store.0.fetch(&HOLD).await?;
        let has_warning = |code| status.warnings.iter().any(|warning| warning.code == code);
        let mut uncompared_disks = inventory.silent_nodes.clone();
        for node in status.nodes.iter().filter(|node| node.lost) {
            uncompared_disks.retain(|silent| !domain::sentences::is_about_node(silent, &node.addr));
        }
        let facts = Self {
            is_paused: has_warning(WarningCode::RulesPaused),
            lacks_data: has_warning(WarningCode::DataRestoreNeeded),
            has_lost_changes: has_warning(WarningCode::ChangesLost) || status.outdated.is_some(),
            rollback: store.pending_rollback().await?,
            hold: inventory.hold_cause(),
            has_compared_disks: inventory.is_current(),
            damaged_objects: inventory.objects_hurt,
            uncompared_disks,
        };
        Ok((facts, inventory))
    }

    /// Fails if the store needs another command first, whatever its disks have.
    fn ensure_no_other_step_is_due(&self, request: Resume) -> AdminResult<()> {
        let (problem, remedy) = match &self.hold {
            _ if self.lacks_data => (
                "the restore has not copied all data yet",
                "Finish it first, with the command that `kvfs status` names",
            ),
            Some(HoldCause::LostChanges | HoldCause::OutdatedMetadata { .. }) => LOST_CHANGES,
            _ if self.has_lost_changes => LOST_CHANGES,
            Some(HoldCause::ClusterRecovery) => (
                "deletes are on hold because a recovery has not finished",
                "Run `kvfs cluster recover` to finish it",
            ),
            Some(cause) if !Releaser::Resume.may_end(cause) => (
                "deletes are on hold for a reason that this command does not end",
                "`kvfs status` shows that reason, and `kvfs meta release-hold` checks whether \
                 deletes can safely continue",
            ),
            _ => return ensure_chosen(self.rollback.as_ref(), request.choice),
        };
        let why = format!("{problem}, so nothing was changed. {remedy}");
        Err(AdminError::Conflict(why))
    }

    /// Fails if the end of the hold could give up data that the operator has not seen.
    fn ensure_disks_agree(&self, request: Resume) -> AdminResult<()> {
        let refuse = |why: String| Err(AdminError::Conflict(why));
        if self.hold.is_some() && !self.has_compared_disks {
            return Err(AdminError::Unavailable(UNCOMPARED_MESSAGE.into()));
        }
        if self.hold.is_none() || request.force {
            return Ok(());
        }
        if self.damaged_objects > 0 {
            return refuse(format!(
                "{} chunks, and another restore point may have them. Restore that point first, or \
                 add --force to keep this one",
                counted_as(self.damaged_objects, "object lacks", "objects lack")
            ));
        }
        if !self.uncompared_disks.is_empty() {
            return refuse(format!(
                "some disks could not be compared with the metadata ({}). Bring them back, or add \
                 --force",
                self.uncompared_disks.join("; ")
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use admin_api::AdminErrorKind::{Conflict, Unavailable};

    use super::*;

    fn check(hold: Option<HoldCause>, words: &str, flags: &str) -> AdminResult<()> {
        let has = |word: &str| words.contains(word);
        let facts = ResumeFacts {
            is_paused: true,
            lacks_data: has("lacking"),
            has_lost_changes: has("histories"),
            rollback: Some(RollbackRow {
                point_ms: 0,
                has_sites: has("sites"),
                caught_up: Default::default(),
            }),
            hold,
            has_compared_disks: has("compared"),
            damaged_objects: has("hurt").into(),
            uncompared_disks: Vec::from_iter(has("silent").then(String::new)),
        };
        let request = Resume {
            choice: (flags == "choice").then_some(RollbackChoice::Keep),
            force: flags == "force",
        };
        facts.ensure_no_other_step_is_due(request)?;
        facts.ensure_disks_agree(request)
    }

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
            let hold = words
                .contains("hold")
                .then_some(HoldCause::ClusterRestore { point_ms: 0 });
            let found = check(hold, words, flags).err().map(|error| error.kind());
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn only_force_ends_a_hold_that_may_protect_freed_objects() {
        let ends = |has_hold: bool, force| {
            let inventory = InventoryReport {
                hold: has_hold.then(String::new),
                remote_lost: 1,
                ..InventoryReport::default()
            };
            let choice = None;
            ensure_sources_agree(&inventory, Resume { choice, force }).is_ok()
        };
        assert!(!ends(true, false));
        assert!(ends(true, true));
        assert!(ends(false, false), "the rules resume if the hold is gone");
    }

    #[test]
    fn other_hold_or_open_choice_is_refused_with_the_right_command() {
        let (recover, release) = ("`kvfs cluster recover`", "`kvfs meta release-hold`");
        #[rustfmt::skip]
        let cases = [
            (Some(HoldCause::ClusterRecovery),                  "",          recover),
            (Some(HoldCause::LostChanges),                      "",          recover),
            (Some(HoldCause::ClusterRestore { point_ms: 0 }),   "histories", recover),
            (None,                                              "histories", recover),
            (Some(HoldCause::SurvivorRecovery),                 "",          release),
            (Some(HoldCause::MetadataRestore { backup_ms: 0 }), "",          release),
        ];
        for (hold, words, command) in cases {
            let error = check(hold, &format!("compared {words}"), "force").unwrap_err();
            assert_eq!(error.kind(), Conflict);
            assert!(error.to_string().contains(command), "{error}");
        }
    }
}
