//! The kinds of violations in the test of replicating sites, and the journal in which they appear
//! between the steps of a run.
//!
//! A resync sends a target site whatever it lacks. A site that was restored from an older backup
//! *keeps its rollback* if its operator chooses to undo the site's later writes at all sites.

use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The delete marker of a lifecycle rule has reached another site through a default rule.
    ForeignExpiry,
    /// The delete marker of a lifecycle rule hides a newer version than the one that has expired.
    ExpiryHidesNewerVersion,
    /// Another site has removed a version or a delete marker without the permission to do so.
    VersionVanished,
    /// A version or a delete marker has appeared that nobody has written.
    VersionInvented,
    /// A lifecycle pass has done something that the rules of its site do not ask for.
    LifecycleExceedsRules,
    /// A rewrite, a lost disk, a recovery or a restore has changed the list of versions.
    MaintenanceChangedVersions,
    /// A version has other bytes than its client has written.
    WrongContent,
    /// Another site has changed a restored store, before its operator has chosen.
    RestoreUndone,
    /// The first copy to a new bucket has made an object current that its sender had expired.
    ExpiredObjectRevived,
    /// A key that only this site has written since the restore point does not keep its rollback.
    RollbackNotKept,
    /// Keeping a rollback has written a key whose current version did not differ.
    NeedlessRollbackWrite,
    /// Keeping a rollback has overwritten a write of another site's client, or has not listed it.
    ForeignWriteNotSpared,
    /// Keeping a rollback has not made the target's newest version below the undone writes current
    /// again, or has made another one current in its place.
    LastGoodNotReinstated,
    /// A version that a client had removed has come back unasked.
    RemovedVersionReturned,
    /// A delete marker that a client had removed has come back unasked.
    RemovedMarkerReturned,
    /// A version that a lifecycle rule had deleted has come back unasked.
    ExpiredVersionReturned,
    /// A rule is up to date, but its target has never had one of the sender's own versions.
    NeverDelivered,
    /// A rule is up to date, but its target serves an object that was deleted and then purged.
    DeleteLost,
    /// After a resync, the target lacks a version or serves another object, without a reason.
    ResyncIncomplete,
    /// After a resync, the target cannot read a version whose key is not listed as failed.
    UnreadableAfterResync,
    /// After a resync, more keys differ for a good reason than the report counts.
    DifferenceNotCounted,
    /// A key is listed as failed, although neither lost content nor a lock is in its way.
    FailureWithoutCause,
    /// A version has the default retention of a site that has only received it.
    ForeignRetention,
    /// A replica lacks the retention that its version got where it was written.
    RetentionLost,
    /// The intruder has removed, changed or unlocked a locked version at another site.
    LockBroken,
    /// The intruder has changed a bucket of another site that was never set up to receive its
    /// replicas.
    UnpairedBucketChanged,
    /// A rule does not finish its work, although nothing is in its way.
    Stuck,
    /// A step that must succeed has failed.
    Panic,
}

#[derive(Default)]
pub struct Journal {
    pub lines: Vec<String>,
    /// The kinds of the violations so far.
    pub kinds: BTreeSet<Kind>,
}

impl Journal {
    pub fn note(&mut self, line: String) {
        self.lines.push(line);
    }

    pub fn report(&mut self, kind: Kind, text: String) {
        self.lines.push(format!("VIOLATION {kind:?}: {text}"));
        self.kinds.insert(kind);
    }
}
