//! The effective permissions of users in buckets, which IAM does not list.

use std::collections::BTreeMap;

use admin_api::buckets::summary::{
    BucketPage, Holder, HolderKind, MAX_HOLDERS, ObjectPermissions, Reach, WhichSummary,
};
use admin_api::endpoints::{BUCKETS, CALLER, SUMMARY};
use anyhow::Result;
use serde::Serialize;

use super::iam::permissions::{self, BucketPermissions, Permission};
use crate::output::terminal::OneLine;
use crate::session::Session;

/// All permissions of a user in a bucket whose policy grants something to that user.
#[derive(Serialize)]
pub(super) struct Grant {
    pub bucket: String,
    /// In words, such as `list, read`.
    #[serde(rename = "rights")]
    pub permissions: String,
    /// Whether some of these permissions do not come from the bucket policy.
    #[serde(skip)]
    pub has_other_sources: bool,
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
        // Keep only the caller's own buckets, because another account can have different users with
        // the same names.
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
        let public = holders
            .iter()
            .find(|holder| holder.kind == HolderKind::Public);
        for holder in holders.iter().filter(|holder| is_granted(holder, public)) {
            let of_user = grants.entry(holder.name.to_lowercase()).or_default();
            of_user.push(Grant {
                bucket: bucket.name.clone(),
                permissions: holder.text.clone(),
                has_other_sources: !holder
                    .because
                    .iter()
                    .all(|source| holder.policy_statements.contains(source)),
            });
        }
    }
    if !unknown.is_empty() {
        let names = OneLine(unknown.join(", "));
        eprintln!("warning: cannot read which permissions these buckets give: {names}");
    }
    Ok(grants)
}

/// Describes what a user may still do in the bucket of `place`, which is `BUCKET` or
/// `BUCKET/FOLDER/`. Returns `None` if the user has no permissions there, or if the caller may not
/// read them.
pub(super) async fn remaining(session: &Session<'_>, user: &str, place: &str) -> Option<String> {
    let place = permissions::place(place).ok()?;
    let bucket = place.split('/').next()?;
    let holder = holder_in(session, user, bucket)
        .await
        .filter(|holder| !holder.text.is_empty())?;
    Some(format!(
        "{user} still has permissions in {bucket}: {}",
        explain(&holder, bucket)
    ))
}

/// Warns where the effective permissions of a user differ from those that it was just given.
pub(super) async fn compare(session: &Session<'_>, user: &str, given: &BucketPermissions) {
    for (place, permission) in given {
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        let Some(holder) = holder_in(session, user, bucket).await else {
            continue;
        };
        let reach = |of: fn(&ObjectPermissions) -> Reach| {
            let above = holder
                .folders
                .iter()
                .filter(|folder| prefix.starts_with(&folder.prefix));
            above
                .map(|folder| of(&folder.permissions))
                .fold(of(&holder.permissions), Reach::max)
        };
        let warning = match (
            permission,
            reach(|permissions| permissions.read),
            reach(|permissions| permissions.write),
        ) {
            (Permission::Read, _, Reach::All) => format!(
                "{user} still writes {place}, because only `kvfs user detach` takes permissions \
                 away. In force: {}",
                explain(&holder, bucket)
            ),
            (Permission::Read, Reach::None, _) | (Permission::Write, _, Reach::None) => format!(
                "another rule overrides the permission for {place}; `kvfs user check {user}` \
                 names it"
            ),
            _ => continue,
        };
        eprintln!("warning: {}", OneLine(warning));
    }
}

/// Returns the permissions of a user in a bucket, if the caller may know them.
async fn holder_in(session: &Session<'_>, user: &str, bucket: &str) -> Option<Holder> {
    let summary = session.summary(bucket).await.ok()?;
    let sees_users = !summary.omits_users;
    let mut holders = summary.access?;
    // Absence from the list proves nothing if the list is truncated, hides users, or has an entry
    // for another account, which stands for all users of that account.
    let is_complete = holders.len() < MAX_HOLDERS
        && sees_users
        && holders
            .iter()
            .all(|holder| holder.kind != HolderKind::Account || holder.name == summary.brief.owner);

    // The entry for the public comes first, and a user is listed only if it has more permissions
    // than the public. So the last entry applies.
    holders.retain(|holder| match holder.kind {
        HolderKind::User => holder.name.eq_ignore_ascii_case(user),
        HolderKind::Public => is_complete,
        HolderKind::Account | HolderKind::Role => false,
    });
    holders.pop().or(is_complete.then(|| Holder {
        kind: HolderKind::User,
        name: user.into(),
        permissions: ObjectPermissions::default(),
        folders: Vec::new(),
        text: String::new(),
        because: Vec::new(),
        policy_statements: Vec::new(),
    }))
}

fn explain(holder: &Holder, bucket: &str) -> String {
    format!(
        "{}. They come from {}; see `kvfs bucket access {bucket}`",
        holder.text,
        holder.because.join(", ")
    )
}

/// Returns whether `holder` is a user to whom the bucket policy grants something, through a
/// statement that does not apply to everybody.
fn is_granted(holder: &Holder, public: Option<&Holder>) -> bool {
    let is_public = |source: &String| public.is_some_and(|public| public.because.contains(source));
    holder.kind == HolderKind::User && !holder.policy_statements.iter().all(is_public)
}
