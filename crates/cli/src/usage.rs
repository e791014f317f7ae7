//! `kvfs usage`: what each bucket contains, and its quota.

use std::io::{self, Write};

use anyhow::Result;
use api::BucketAdmin;
use api::usage::{BucketUsage, UsageQuery};
use clap::Args;
use serde_json::json;

use crate::output::human;
use crate::session::Session;
use crate::terminal::OneLine;

/// Show what each bucket contains, and its quota.
#[derive(Args)]
#[command(after_help = "\
The numbers are exact and up to date. They include old versions, and SIZE includes the parts of \
unfinished UPLOADS. Sizes are those that clients see; `kvfs status` shows the space on the disks.
Examples:
  kvfs usage
  kvfs usage photos --output json")]
pub struct Usage {
    /// Show only this bucket.
    bucket: Option<String>,
}

impl Usage {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let admin = session.admin()?;
        let mut query = UsageQuery {
            bucket: self.bucket,
            after: None,
        };
        let mut buckets = Vec::new();
        loop {
            let page = admin.usage(&query).await?;
            buckets.extend(page.buckets);
            query.after = page.next;
            if query.after.is_none() {
                break;
            }
        }
        session.show(&json!({ "buckets": buckets }), |out, _| {
            table(out, &buckets)
        })
    }
}

/// Writes a line for each bucket, below a line with the titles.
pub(crate) fn table(out: &mut dyn Write, buckets: &[BucketUsage]) -> io::Result<()> {
    let titles = ["BUCKET", "OWNER", "OBJECTS", "SIZE", "UPLOADS", "QUOTA"].map(String::from);
    let rows: Vec<_> = [titles]
        .into_iter()
        .chain(buckets.iter().map(row))
        .collect();
    let width = |nth: usize| rows.iter().map(|row| row[nth].len()).max().unwrap_or(0);
    let [first, second, third] = [0, 1, 2].map(width);
    for [bucket, owner, objects, size, uploads, quota] in &rows {
        writeln!(
            out,
            "{bucket:first$}  {owner:second$}  {objects:>third$}  {size:>9}  {uploads:>9}  {quota}"
        )?;
    }
    for usage in buckets {
        if let Some(size) = usage.history_bytes.map(human) {
            writeln!(out, "the history of {} keeps another {size}", usage.bucket)?;
        }
    }
    if buckets.iter().any(|it| !it.is_counted) {
        writeln!(
            out,
            "?: being counted, which begins when all coordinators are upgraded"
        )?;
    }
    Ok(())
}

fn row(usage: &BucketUsage) -> [String; 6] {
    let counted = |text: String| if usage.is_counted { text } else { "?".into() };
    let objects = usage.quota.objects.map(domain::usage::Limit::Objects);
    let quota = match (usage.quota.bytes.map(human), objects) {
        (Some(size), Some(objects)) => format!("{size}, {objects}"),
        (Some(size), None) => size,
        (None, Some(objects)) => objects.to_string(),
        (None, None) => "none".into(),
    };
    [
        usage.bucket.clone(),
        OneLine(&usage.owner).to_string(),
        counted(usage.objects.to_string()),
        counted(human(usage.bytes)),
        counted(human(usage.upload_bytes)),
        quota,
    ]
}
