//! The permissions that users have from the policies of buckets, which IAM does not list.

use std::collections::BTreeMap;

use anyhow::Result;
use api::endpoints::{BUCKETS, CALLER, SUMMARY};
use api::summary::{BucketPage, Holder, HolderKind, WhichSummary};
use serde::Serialize;

use crate::output::terminal::OneLine;
use crate::session::Session;

/// All permissions of a user in a bucket whose policy gives it some.
#[derive(Serialize)]
pub(super) struct Grant {
    pub bucket: String,
    /// In words, such as `list, read`.
    pub rights: String,
}

/// Returns the grants in the buckets of the caller's account, by the user's name in lower case.
/// Warns about buckets whose access it cannot read.
pub(super) async fn by_user(session: &Session<'_>) -> Result<BTreeMap<String, Vec<Grant>>> {
    let admin = session.as_caller()?;
    let account = admin.fetch(&CALLER).await?.account;
    let mut buckets = Vec::new();
    let mut page = BucketPage::default();
    loop {
        let list = admin.query(&BUCKETS, &page).await?;
        // Another account can have users with the same names.
        buckets.extend(
            list.buckets
                .into_iter()
                .filter(|bucket| bucket.owner == account),
        );
        page.after = list.next;
        if page.after.is_none() {
            break;
        }
    }

    let mut grants: BTreeMap<String, Vec<Grant>> = BTreeMap::new();
    let mut unknown = Vec::new();
    for bucket in buckets {
        let which = WhichSummary {
            bucket: bucket.name.clone(),
            prefix: String::new(),
        };
        let summary = admin.query(&SUMMARY, &which).await;
        let Ok(Some(holders)) = summary.map(|summary| summary.access) else {
            unknown.push(bucket.name);
            continue;
        };
        for holder in holders.into_iter().filter(is_granted) {
            let of_user = grants.entry(holder.name.to_lowercase()).or_default();
            of_user.push(Grant {
                bucket: bucket.name.clone(),
                rights: holder.text,
            });
        }
    }
    if !unknown.is_empty() {
        let names = OneLine(unknown.join(", "));
        eprintln!("warning: cannot read which permissions these buckets give: {names}");
    }
    Ok(grants)
}

fn is_granted(holder: &Holder) -> bool {
    let mut sources = holder.because.iter();
    holder.kind == HolderKind::User && sources.any(|source| source.ends_with("the bucket policy"))
}
