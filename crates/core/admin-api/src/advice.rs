//! The commands that several components add to the errors of the storage crates, which name none.

use std::fmt::Display;

use api::error::Prerequisite;
use domain::feed::replication::RuleBlocker;

/// The message that a client gets in place of a listing, an object or "not found" while the store
/// runs on outdated metadata.
pub const OUTDATED_METADATA: &str = "the store runs on an outdated copy of the metadata, so it \
    cannot tell which objects exist or which keys are valid; `kvfs status` shows the next step";

/// What to do after a coordinator has found that its tables are damaged.
pub const DAMAGED_METADATA: &str = "keep this directory until the store works again. For `kvfs \
    server`, move the directory aside and start again; if no other server has the metadata, then \
    run `kvfs cluster recover`. For the separate roles: if other coordinators work, start this one \
    on a new directory, and run `kvfs coord members replace ADDR ADDR` with its address. Otherwise \
    run `kvfs meta restore --force` with --from-nodes or with a backup file";

/// Returns the message of an error, with the command that provides its prerequisite.
pub fn with_advice(error: impl Display, prerequisite: Option<Prerequisite>) -> String {
    match prerequisite {
        None => error.to_string(),
        Some(Prerequisite::HigherBucketLimit) => {
            format!("{error}: remove one, or have the limit raised with `kvfs bucket limit`")
        }
        Some(Prerequisite::KmsKey) => format!("{error}; `kvfs kms create` adds one"),
        Some(Prerequisite::SavedClusterSecret) => format!(
            "{error}. On the server, save the output of `kvfs cluster secret` to another machine, \
             and then run `kvfs cluster secret --confirm`"
        ),
    }
}

/// Returns the warning about a master key that is not random. `flaw` says what it is instead.
pub fn weak_master_key(flaw: &str) -> String {
    format!(
        "a line of the master key file is {flaw}, so others may be able to decrypt the keys that \
         it encrypts; begin the file with a line from `openssl rand -hex 32`, restart, run `kvfs \
         kms rewrap --root file`, and then remove the old lines"
    )
}

/// Says why a replication rule copies nothing.
pub fn rule_blocker(blocker: RuleBlocker<'_>) -> String {
    let text = match blocker {
        RuleBlocker::Disabled => "the rule is disabled",
        RuleBlocker::PausedAfterRestore => {
            "replication is paused since the restore, until you run `kvfs cluster resume`"
        }
        RuleBlocker::Failed(error) => error,
    };
    text.into()
}
