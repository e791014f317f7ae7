//! Divides the space for identities among the accounts.
//!
//! Identities are stored as configuration rows. Every gateway keeps all rows in memory, and reads
//! them again after a change, so their total size is limited. An account may grow only while its
//! own rows are smaller than the remaining free space. So one account can never take more than half
//! of the space that it finds. The account `admin` has a reserve beyond the limit.

use domain::config::{MAX_ALL_ROWS, MAX_IDENTITY_BYTES, Value};
use domain::tombstones::NameTombstone;
use s3_wire::error::{Code, Result, S3Error};

use super::{ADMIN, Directory, read};
use crate::rows::{self, Row, UserKey};

/// Maximum number of bytes of all rows.
const MAX_BYTES: usize = 16 << 20;

/// Maximum number of bytes of an account other than [`ADMIN`].
const MAX_ACCOUNT_BYTES: usize = 1 << 20;

/// The further bytes that only [`ADMIN`] can use.
const RESERVED_BYTES: usize = 4 << 20;

/// The number of rows that only [`ADMIN`] can use.
const RESERVED_ROWS: usize = MAX_ALL_ROWS / 8;

impl Directory {
    /// Fails if writing `rows` would exceed a limit.
    pub fn check_space(&self, rows: &[Row]) -> Result<()> {
        let mut all: usize = self.bytes.values().sum();
        for (path, value) in rows.iter().filter(|row| !row.1.document.is_empty()) {
            let (new, account) = (size(path, value), payer(path, value));
            let old = self.rows.get(&**path);
            let grows = new.saturating_sub(old.map_or(0, |value| size(path, value)));
            let own = self.bytes.get(&account).unwrap_or(&0) + grows;
            all += grows;
            let has_no_row = old.is_none() && self.rows.len() >= MAX_ALL_ROWS - RESERVED_ROWS;
            let of_account = "the users, keys and policies of this account";
            let (what, most) = match account.as_str() {
                // A revocation or a disabled key adds at most one byte, and must always fit.
                _ if grows <= 1 => continue,
                _ if new > MAX_IDENTITY_BYTES => {
                    ("one user, group, role or policy", MAX_IDENTITY_BYTES)
                }
                "" => continue,
                ADMIN if own > MAX_BYTES || all > MAX_BYTES + RESERVED_BYTES => {
                    ("all users, keys and policies", MAX_BYTES)
                }
                ADMIN => continue,
                _ if own > MAX_ACCOUNT_BYTES => (of_account, MAX_ACCOUNT_BYTES),
                _ if own > MAX_BYTES.saturating_sub(all) || has_no_row => (of_account, own - grows),
                _ => continue,
            };
            let message = format!("There is room for {} KiB of {what}.", most >> 10);
            return Err(S3Error::new(Code::LimitExceeded, message));
        }
        Ok(())
    }
}

pub(super) fn size(path: &str, value: &Value) -> usize {
    path.len() + value.document.len() + value.secret.as_ref().map_or(0, Vec::len)
}

/// Returns the account against whose size limit a row counts. Empty for rows that belong to no
/// account.
pub(super) fn payer(path: &str, value: &Value) -> String {
    let account = match rows::split(path).unwrap_or_default() {
        (_, "key", _) => read::<UserKey>(value).map(|key| key.account),
        (_, "revoked", _) => read::<rows::RevokedToken>(value).map(|token| token.account),
        // The tombstone that records an account's removal is not charged, because an account at its
        // limit must be removable.
        (_, "former", rest) if rest.ends_with("/account/") => None,
        (_, "former", _) => read::<NameTombstone>(value).map(|tombstone| tombstone.account),
        (account, ..) => Some(account.into()),
    };
    account.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds policies of 16 KiB to an account until one is refused. Returns their number.
    fn fill(directory: &mut Directory, account: &str) -> usize {
        let policy = rows::Managed {
            description: "a".repeat(16 << 10),
            ..rows::Managed::default()
        };
        let row = |nth: usize| {
            rows::row(
                rows::path(account, "policy", &nth.to_string()),
                &policy,
                None,
            )
        };
        let mut count = 0;
        while directory.check_space(&[row(count)]).is_ok() {
            *directory = directory.with((0, 0), vec![row(count)]);
            count += 1;
        }
        count
    }

    #[test]
    fn full_accounts_leave_room_for_others_and_for_the_operator() {
        let mut directory = Directory::default();
        let counts: Vec<_> = (0..18)
            .map(|nth| fill(&mut directory, &format!("a{nth}")))
            .collect();
        assert_eq!(counts[0], 63);
        assert!(counts[17] > 0, "{counts:?}");
        assert!(fill(&mut directory, ADMIN) > 250);
    }
}
