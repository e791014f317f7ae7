//! The commands for backups of the metadata, and for stopped stores.

mod encrypted_backup;
pub(crate) mod fsck;
pub(crate) mod meta;
pub(crate) mod node_backups;
pub(crate) mod offline;
pub(crate) mod recovery_keys;
pub(crate) mod restore;

/// The warning after a restore. Restored metadata lacks the revocations since the backup, and
/// nothing else would show that.
pub(crate) const REVOKE_AGAIN_WARNING: &str = "access that was ended since then works again, so \
    revoke it again. This applies to removed or disabled access keys, URL keys and KMS keys, \
    changed secrets, removed users, accounts and OIDC providers, revoked sessions, and tightened \
    policies and ACLs";
