//! The commands for backups of the metadata, and for stopped stores.

mod encrypted_backup;
pub(crate) mod fsck;
pub(crate) mod meta;
pub(crate) mod node_backups;
pub(crate) mod offline;
pub(crate) mod recovery_keys;
pub(crate) mod restore;
pub(crate) mod stopped;

use std::io::{self, Write};

use bootstrap::shell;

use crate::output::terminal::OneLine;

/// Says which revoked access a restore brings back. `disabled_keys` is `None` if the restore cannot
/// read the metadata that it replaces.
pub(crate) fn show_revocations(
    out: &mut dyn Write,
    disabled_keys: Option<&[String]>,
) -> io::Result<()> {
    let Some(disabled_keys) = disabled_keys else {
        return writeln!(
            out,
            "note      access that was ended since then works again, so revoke it again. This \
             applies to access keys, URL keys, KMS keys, users, OIDC providers, sessions, policies \
             and ACLs"
        );
    };
    show_disabled_keys(out, disabled_keys)?;
    writeln!(
        out,
        "note      URL keys and backups that were removed since then stay removed. Policies, \
         ACLs, KMS keys and OIDC providers are those of that time, so repeat your later \
         restrictions"
    )
}

/// Prints the command that enables each of the keys that a restore disables.
pub(crate) fn show_disabled_keys(out: &mut dyn Write, ids: &[String]) -> io::Result<()> {
    if !ids.is_empty() {
        writeln!(
            out,
            "keys      the access keys that were revoked since then stay disabled. To accept one \
             that has not leaked, run:"
        )?;
    }
    for id in ids {
        writeln!(
            out,
            "            kvfs keys enable {}",
            OneLine(shell::quote(id))
        )?;
    }
    Ok(())
}
