//! Reports the settings of a kvfs source that the S3 API does not cover. An import neither copies
//! nor compares them.

use admin_api::endpoints::{
    ACCOUNTS, ALL_KEYS, CALLER, Endpoint, HISTORY, ISSUERS, NAMED_KEYS, TARGETS, USAGE,
};
use anyhow::Result;
use minio::extras::USERS;
use serde::de::DeserializeOwned;
use transfer::remote::Remote;
use transfer::{Report, Skipped};

/// Maximum number of names in one line.
const SHOWN_NAMES: usize = 10;

/// The admin API of the source.
pub(super) struct OtherKvfs<'a>(&'a Remote);

impl<'a> OtherKvfs<'a> {
    /// Returns a client if the source is a kvfs, and `None` for any other store.
    pub async fn detect(source: &'a Remote) -> Option<Self> {
        let other = Self(source);
        (!source.is_aws() && other.get(&CALLER, &[]).await.is_ok()).then_some(other)
    }

    /// Notes in the report that the bucket's quota, history and snapshots are not imported, if it
    /// has any.
    pub async fn of_bucket(&self, report: &mut Report, skipped: &[Skipped]) {
        let bucket = report.bucket.clone();
        let query = [("bucket", bucket.as_str())];
        let found = tokio::try_join!(self.get(&USAGE, &query), self.get(&HISTORY, &query));
        let Ok((usage, history)) = found else {
            return note_unreadable(
                report,
                &format!("{bucket}: its quota, history and snapshots"),
            );
        };

        let mut quotas = usage.buckets.iter().map(|usage| &usage.quota);
        if quotas.any(|quota| quota.bytes.or(quota.objects).is_some())
            && !skipped.contains(&Skipped::Quotas)
        {
            report.leave_behind(format!("{bucket}: its quota"));
        }
        if history.restorable_since.is_some() {
            report.leave_behind(format!("{bucket}: its history"));
        }
        let snapshots = history
            .cursors
            .into_iter()
            .filter(|cursor| cursor.kind == "snapshot");
        note_not_imported(
            report,
            &format!("{bucket}: its snapshots"),
            snapshots.map(|cursor| cursor.name),
        );
    }

    /// Returns a report of everything that does not belong to the `imported` buckets.
    pub async fn of_store(&self, imported: &[&str], skipped: &[Skipped]) -> Report {
        let mut report = Report::new(USERS);
        report.leave_behind("version ids, and the ACLs of objects");
        if self.other_buckets(&mut report, imported).await.is_err() {
            note_unreadable(&mut report, "buckets of other accounts");
        }
        if !skipped.contains(&Skipped::Users) && self.identities(&mut report).await.is_err() {
            note_unreadable(&mut report, "users, their policies and access keys");
        }
        if self.services(&mut report).await.is_err() {
            note_unreadable(&mut report, "KMS keys, targets and OIDC issuers");
        }
        report
    }

    async fn other_buckets(&self, report: &mut Report, imported: &[&str]) -> Result<()> {
        let mut names = Vec::new();
        let mut page = self.get(&USAGE, &[]).await?;
        loop {
            page.buckets
                .retain(|usage| !imported.contains(&usage.bucket.as_str()));
            names.extend(page.buckets.into_iter().map(|usage| usage.bucket));
            let Some(after) = page.next else { break };
            page = self.get(&USAGE, &[("after", &after)]).await?;
        }
        note_not_imported(report, "buckets of other accounts", names);
        Ok(())
    }

    async fn identities(&self, report: &mut Report) -> Result<()> {
        let own = self.get(&CALLER, &[]).await?.account;
        let mut others = Vec::new();
        for account in self.get(&ACCOUNTS, &[]).await? {
            if account.name == own {
                note_not_imported(report, "users", account.users);
                note_not_imported(report, "groups", account.groups);
                note_not_imported(report, "roles", account.roles);
                note_not_imported(report, "policies", account.policies);
            } else {
                others.push(account.name);
            }
        }
        note_not_imported(report, "other accounts, with their users", others);
        let keys = self.get(&ALL_KEYS, &[]).await?.keys;
        note_not_imported(report, "access keys", keys.into_iter().map(|key| key.id));
        Ok(())
    }

    async fn services(&self, report: &mut Report) -> Result<()> {
        let keys = self.get(&NAMED_KEYS, &[]).await?.keys;
        note_not_imported(report, "KMS keys", keys.into_iter().map(|key| key.name));
        let targets = self.get(&TARGETS, &[]).await?.into_iter();
        note_not_imported(report, "targets", targets.map(|target| target.name));
        let issuers = self.get(&ISSUERS, &[]).await?.into_iter();
        note_not_imported(report, "OIDC issuers", issuers.map(|info| info.issuer.url));
        Ok(())
    }

    /// Calls an admin endpoint of the source with the S3 client. That works because the admin API
    /// is signed like S3, and its paths look like object keys in a bucket `v1`.
    async fn get<Q, B, R: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<Q, B, R>,
        query: &[(&str, &str)],
    ) -> Result<R> {
        let key = endpoint.route.path.trim_start_matches("/v1/");
        Ok(serde_json::from_slice(
            &self.0.get("v1", key, query).await?,
        )?)
    }
}

fn note_not_imported(report: &mut Report, what: &str, names: impl IntoIterator<Item = String>) {
    let mut names = names.into_iter().fuse();
    let shown = Vec::from_iter(names.by_ref().take(SHOWN_NAMES)).join(", ");
    match names.count() {
        _ if shown.is_empty() => {}
        0 => report.leave_behind(format!("{what}: {shown}")),
        more => report.leave_behind(format!("{what}: {shown} and {more} more")),
    }
}

fn note_unreadable(report: &mut Report, what: &str) {
    report.leave_behind(format!(
        "{what}, if any: they could not be read; try the root key"
    ));
}
