//! Records which users an import has copied, so that a later run can tell a user that was removed
//! in kvfs from one that is new in MinIO.
//!
//! A *receipt* must outlast its user. It is an instance profile without a role, because that is the
//! only named item of IAM which gives no permission, and which no list of users, groups or policies
//! shows.

use std::collections::BTreeSet;

use transfer::Options;

use crate::account::{Account, IMPORTED};
use crate::error::Result;

/// The receipts that existed at the start of a run.
pub(super) struct Receipts {
    /// The names of the instance profiles.
    names: BTreeSet<String>,
    is_writable: bool,
}

impl Receipts {
    pub async fn read(account: &Account, options: &Options) -> Result<Self> {
        let below = [("PathPrefix", IMPORTED)];
        let all = account
            .0
            .iam_list("ListInstanceProfiles", &below, "InstanceProfiles")
            .await?;
        let names = all.iter().map(|profile| profile.get("InstanceProfileName"));
        Ok(Self {
            names: names.map(String::from).collect(),
            // A server that takes over MinIO's drives imports them only once.
            is_writable: !options.only_compares && !options.is_alone,
        })
    }

    pub fn has(&self, user: &str) -> bool {
        self.names.contains(&name_for(user))
    }

    pub async fn add(&self, account: &Account, user: &str) -> Result<()> {
        if self.is_writable && !self.has(user) {
            let name = name_for(user);
            let pairs = [("InstanceProfileName", name.as_str()), ("Path", IMPORTED)];
            account.0.iam("CreateInstanceProfile", &pairs).await?;
        }
        Ok(())
    }

    pub async fn remove(&self, account: &Account, user: &str) -> Result<()> {
        let name = name_for(user);
        let pairs = [("InstanceProfileName", name.as_str())];
        account.0.iam_find("DeleteInstanceProfile", &pairs).await?;
        Ok(())
    }
}

/// IAM ignores the case of names, so the name of a receipt is in lower case.
fn name_for(user: &str) -> String {
    format!("imported-user-{}", user.to_ascii_lowercase())
}
