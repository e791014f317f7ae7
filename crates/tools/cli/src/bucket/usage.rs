//! `kvfs usage`: what each bucket contains, and its quota.

use std::io::{self, Write};

use admin_api::buckets::usage::BucketUsage;
use anyhow::Result;
use clap::Args;
use serde_json::json;

use crate::output::Column::{Left, Right};
use crate::output::{Table, human};
use crate::session::Session;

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
        // Buckets can share their data, so the space that compression saves is known only for the
        // whole store.
        let compression = match self.bucket {
            None => Some(crate::compression::totals(&admin).await?),
            Some(_) => None,
        };
        let buckets = admin.usage(self.bucket).await?;
        let report = json!({ "buckets": buckets, "compression": compression });
        session.show(&report, |out, _| {
            table(out, &buckets)?;
            crate::compression::write_saving(out, "", compression.unwrap_or_default())
        })
    }
}

/// Writes a line for each bucket, below a line with the titles.
pub(crate) fn table(out: &mut dyn Write, buckets: &[BucketUsage]) -> io::Result<()> {
    let mut table = Table::new(&[
        Left("BUCKET"),
        Left("OWNER"),
        Right("OBJECTS"),
        Right("SIZE"),
        Right("UPLOADS"),
        Left("QUOTA"),
    ]);
    for usage in buckets {
        table.row_of(row(usage));
    }
    table.write(out)?;

    for usage in buckets {
        if let Some(size) = usage.history_bytes.map(human) {
            writeln!(out, "the history of {} keeps another {size}", usage.bucket)?;
        }
    }
    if buckets.iter().any(|bucket| !bucket.is_counted) {
        writeln!(
            out,
            "?: not counted yet. The store is still counting the existing objects"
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
        usage.owner.clone(),
        counted(usage.objects.to_string()),
        counted(human(usage.bytes)),
        counted(human(usage.upload_bytes)),
        quota,
    ]
}
