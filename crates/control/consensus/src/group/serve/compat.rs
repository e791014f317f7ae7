//! Handles the appends of a leader that runs an old release.

use crate::group::Group;
use crate::raft::divergence::reuses_an_id;
use crate::wire::Append;

impl Group {
    /// Returns whether an unchecked append shows that this member's history differs from the
    /// leader's. A leader of release 0.8 cannot compare histories, so this member must withdraw.
    ///
    /// Last needed by release 0.8.
    pub(super) fn must_yield_to_old_leader(&self, append: &Append) -> bool {
        let log = &self.inner.log;
        self.has_diverged(append.ballot, append.named())
            || (log.vote() == Some(append.ballot) && reuses_an_id(append, None, log))
    }
}
