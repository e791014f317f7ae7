//! Divides the mirrors of a bucket among its callers, and the cursors of the store among accounts.
//!
//! A holder gets another place while it has fewer than are free. The last tenth does not count as
//! free: it is for the owner of the bucket, or for the account `admin`. Of 100 places, a first
//! holder can take 45, the next one 23, and the third 11.
//!
//! Once 45 % of the store's cursors are in use, a new one costs a scan of all.

use domain::BucketName;
use domain::feed::{MAX_CURSORS, MAX_CURSORS_OF_KIND, Problem, Reader};
use domain::level::CURSOR_SHARES_LEVEL;
use domain::usage::NATIVE_OWNER;

use crate::feed::cursors;
use crate::machine::{CommandError, Machine};
use crate::tables::Table;

impl Machine<'_> {
    /// Refuses `new` cursors of targets in a bucket of `account`, if they exceed its share.
    pub(super) fn check_target_share(&self, account: &str, new: usize) -> Result<(), CommandError> {
        if new == 0 || !self.has_level(CURSOR_SHARES_LEVEL)? {
            return Ok(());
        }
        self.check_store_share(account, new as u64)
    }

    /// Refuses a new mirror of the caller with this ARN, if it exceeds a share.
    pub(super) fn check_mirror_share(
        &self,
        bucket: &BucketName,
        caller: &str,
    ) -> Result<(), CommandError> {
        if !self.has_level(CURSOR_SHARES_LEVEL)? {
            return Ok(());
        }
        let account = self.owner_of(bucket)?;
        let mut mirrors = cursors(&*self.tables, Some(bucket))?;
        mirrors.retain(|cursor| cursor.reader == Reader::Mirror);
        let held = mirrors
            .iter()
            .filter(|mirror| mirror.row.owner == caller)
            .count() as u64;
        if !is_root(caller, &account)
            && held >= free(MAX_CURSORS_OF_KIND as u64, mirrors.len() as u64)
        {
            let why = format!(
                "{caller} has its share of the mirrors of bucket {bucket} ({held}); remove one, \
                 or use a key of the bucket's owner"
            );
            return Err(Problem::Invalid.because(why).into());
        }
        self.check_store_share(holder(&account, caller), 1)
    }

    fn check_store_share(&self, asking: &str, new: u64) -> Result<(), CommandError> {
        let used = self.tables.count(Table::Cursors)?;
        // The rule must hold for the last of the new cursors.
        let fits = |held: u64| held + new - 1 < free(MAX_CURSORS, used + new - 1);
        if asking == NATIVE_OWNER || fits(used) {
            return Ok(());
        }

        let mut held = 0;
        let mut all = cursors(&*self.tables, None)?;
        all.retain(|cursor| cursor.reader != Reader::Snapshot);
        for of_bucket in all.chunk_by(|a, b| a.bucket == b.bucket) {
            let account = self.owner_of(&of_bucket[0].bucket)?;
            let holders = of_bucket
                .iter()
                .map(|cursor| holder(&account, &cursor.row.owner));
            held += holders.filter(|holder| *holder == asking).count() as u64;
        }
        if fits(held) {
            return Ok(());
        }
        let why = format!(
            "{asking} has its share of the store's targets and mirrors ({held}); remove some"
        );
        Err(Problem::Invalid.because(why).into())
    }
}

/// Returns the holder of a cursor in a bucket of `account`. `caller` is empty for a target. The
/// account `admin` has no limit of its own, so each other caller in its buckets is a holder.
fn holder<'a>(account: &'a str, caller: &'a str) -> &'a str {
    if account != NATIVE_OWNER || caller.is_empty() || is_root(caller, account) {
        account
    } else {
        caller
    }
}

fn is_root(caller: &str, account: &str) -> bool {
    caller == format!("arn:aws:iam::{account}:root")
}

fn free(limit: u64, used: u64) -> u64 {
    (limit - limit / 10).saturating_sub(used)
}
