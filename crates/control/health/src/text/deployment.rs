//! The two vocabularies of the status: one for servers, and one for the separate roles.

use domain::hold::{Hold, HoldCause};
use domain::member::DiskNames;
use domain::sentences::{self, StoredHold};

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
        match self {
            Self::Roles => address.into(),
            Self::Servers(names) => names.name_of(address),
        }
    }

    /// Says why the metadata is outdated. Servers get their advice in the next step.
    pub fn outdated(&self, stored: &StoredHold) -> String {
        match self {
            Self::Roles => stored.to_string(),
            Self::Servers(names) => stored.hold().describe(names),
        }
    }

    /// Says why deletes are on hold, and which command ends the hold.
    pub(crate) fn hold(&self, hold: &Hold, needs_data_restore: bool) -> String {
        match (self, &hold.cause) {
            (Self::Servers(names), HoldCause::OutdatedMetadata { .. }) => hold.describe(names),
            _ if needs_data_restore => sentences::hold_sentence(hold),
            _ => sentences::hold_sentence_after_data_restore(hold),
        }
    }

    /// Returns the reason that a coordinator has stored when it found that its disk was set back to
    /// an older copy.
    pub(crate) fn regression(&self, stored: &str) -> String {
        match self {
            Self::Roles => stored.into(),
            Self::Servers(_) => self.stored_error(&sentences::regression_without_advice(stored)),
        }
    }

    /// Returns an error that another process has stored as text. If that process ran 0.9.0, the
    /// text has addresses in place of the names of disks.
    pub(crate) fn stored_error(&self, stored: &str) -> String {
        match self {
            Self::Roles => stored.into(),
            Self::Servers(names) => sentences::name_disks(stored, names),
        }
    }
}
