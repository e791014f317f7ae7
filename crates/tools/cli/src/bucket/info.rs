//! `kvfs bucket list` and `kvfs bucket info`, which print the store's summaries of the settings and
//! permissions of buckets.

use std::io::{self, Write};

use admin_api::buckets::summary::{BucketBrief, BucketPage, BucketSummary, Holder, HolderKind};
use admin_api::endpoints::BUCKETS;
use anyhow::Result;
use clap::Args;

use crate::output::Column::Left;
use crate::output::terminal::OneLine;
use crate::output::{Table, human};
use crate::session::Session;

/// The arguments of `kvfs bucket info`.
#[derive(Args)]
pub struct Info {
    /// Name of the bucket.
    bucket: String,
}

impl Info {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let summary = session.summary(&self.bucket).await?;
        session.show(&summary, |out, summary| {
            for (name, value) in facts(summary) {
                if let Some(value) = value.filter(|value| !value.is_empty()) {
                    writeln!(out, "{name:<12}{}", OneLine(value))?;
                }
            }
            summary.access.iter().try_for_each(|holders| {
                writeln!(out)?;
                access(out, holders, &summary.access_notes)
            })
        })
    }
}

/// Shows the buckets that the caller may see or use.
pub(super) async fn list(session: &mut Session<'_>) -> Result<()> {
    let admin = session.as_caller()?;
    let mut buckets = Vec::new();
    let mut page = BucketPage::default();
    loop {
        let found = admin.query(&BUCKETS, &page).await?;
        buckets.extend(found.buckets);
        page.after = found.next;
        if page.after.is_none() {
            break;
        }
    }
    session.show(&buckets, |out, buckets| {
        let mut table = Table::new(&[Left("BUCKET"), Left("SETTINGS"), Left("YOUR PERMISSIONS")]);
        for it in buckets {
            table.row(&[&it.name, &badges(it), &it.own.text]);
        }
        table.write(out)
    })
}

/// Writes who has access, and why.
pub(super) fn access(out: &mut dyn Write, holders: &[Holder], notes: &[String]) -> io::Result<()> {
    let mut table = Table::new(&[Left("WHO"), Left("MAY"), Left("BECAUSE")]);
    for it in holders {
        let who = match it.kind {
            HolderKind::Public => "public".into(),
            HolderKind::Account if it.name == "*" => "every account".into(),
            HolderKind::Account => format!("account {}", it.name),
            HolderKind::User => format!("user {}", it.name),
            HolderKind::Role => format!("role {}", it.name),
        };
        table.row(&[&who, &it.text, &it.because.join("; ")]);
    }
    table.write(out)?;
    notes
        .iter()
        .try_for_each(|note| writeln!(out, "{}", OneLine(note)))
}

fn facts(it: &BucketSummary) -> Vec<(&'static str, Option<String>)> {
    let brief = &it.brief;
    let undo = match &it.restorable_since {
        Some(time) => format!("it can be restored to any time since {time}"),
        None if brief.can_undo => "it keeps old versions".into(),
        None => "a delete or an overwrite cannot be undone".into(),
    };
    let quota = it
        .quota
        .as_ref()
        .map(|quota| match (quota.bytes.map(human), quota.objects) {
            (Some(bytes), Some(objects)) => format!("{bytes}, and {objects} objects"),
            (None, Some(objects)) => format!("{objects} objects"),
            (bytes, None) => bytes.unwrap_or("none".into()),
        });
    let redundancy =
        it.redundancy
            .as_ref()
            .map(|redundancy| match (&redundancy.ec, redundancy.copies) {
                (Some(scheme), _) => format!("erasure coding {scheme}"),
                (None, Some(copies)) => format!("copies: {copies}"),
                (None, None) => "the default of the store".into(),
            });
    let rules = [
        ("lifecycle", it.lifecycle_rules),
        ("CORS", it.cors_rules),
        ("notifications", it.notification_rules),
    ];
    let rules: Vec<_> = rules
        .iter()
        .filter_map(|rule| Some(format!("{} for {}", rule.1?, rule.0)))
        .collect();
    vec![
        ("bucket", Some(brief.name.clone())),
        ("owner", Some(brief.owner.clone())),
        ("created", Some(brief.created_at.clone())),
        (
            "public",
            Some(if brief.is_public { "yes" } else { "no" }.into()),
        ),
        ("you may", Some(brief.own.text.clone())),
        ("versioning", Some(brief.versioning.clone())),
        ("undo", Some(undo)),
        ("encryption", it.encryption.clone()),
        ("lock", it.lock.clone()),
        (
            "website",
            it.website_url.clone().filter(|_| brief.is_website),
        ),
        ("quota", quota),
        ("redundancy", redundancy),
        ("rules", Some(rules.join(", "))),
    ]
}

fn badges(it: &BucketBrief) -> String {
    let all = [
        (it.is_public, "public"),
        (it.versioning == "enabled", "versioned"),
        (it.has_history, "history"),
        (it.is_encrypted, "encrypted"),
        (it.is_locked, "locked"),
        (it.is_website, "website"),
    ];
    let names: Vec<_> = all
        .iter()
        .filter(|entry| entry.0)
        .map(|entry| entry.1)
        .collect();
    if names.is_empty() {
        "-".into()
    } else {
        names.join(", ")
    }
}
