//! Finds what new metadata would lose, before anything is changed.
//!
//! A *blocker* ("obstacle" in the output) is a loss that the operator may be able to avoid, and a
//! plan with blockers is refused. `--force` accepts most of them.

pub(crate) mod histories;
mod locator;
pub mod losses;
pub(crate) mod recovery;
pub(crate) mod remote;
pub(crate) mod restore;

use admin_api::recovery::RecoveryPlan;
use admin_api::recovery::restore::{Blocker, RestorePlan};
use serde::Serialize;

/// What a job would do, and what it would give up.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum Plan {
    /// A recovery compares its source with the disks, to prove that nothing is missing.
    Recovery(Box<RecoveryPlan>),
    /// A restore compares its source with the current metadata, to name what is given up.
    Restore(Box<RestorePlan>),
}

impl Plan {
    /// Returns the reasons against the plan.
    pub fn blockers(&self) -> Vec<Blocker> {
        match self {
            Self::Recovery(plan) => Vec::from_iter(plan.blockers.iter().cloned().map(forceable)),
            Self::Restore(plan) => plan.blockers.clone(),
        }
    }

    /// Returns whether the blockers allow the plan, with or without `--force`.
    pub fn is_allowed(&self, force: bool) -> bool {
        let is_accepted = |blocker: &Blocker| force && blocker.is_forceable;
        self.blockers().iter().all(is_accepted)
    }

    /// Returns the details of a recovery.
    pub fn recovery(&self) -> Option<&RecoveryPlan> {
        match self {
            Self::Recovery(plan) => Some(plan),
            Self::Restore(_) => None,
        }
    }

    /// Returns the details of a restore.
    pub fn restore(&self) -> Option<&RestorePlan> {
        match self {
            Self::Recovery(_) => None,
            Self::Restore(plan) => Some(plan),
        }
    }
}

fn forceable(text: String) -> Blocker {
    Blocker {
        text,
        is_forceable: true,
    }
}
