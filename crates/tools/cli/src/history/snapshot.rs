//! `kvfs snapshot`: named positions in the history of a bucket, which lists its changes and keeps
//! the earlier objects.

use admin_api::buckets::history::HistoryChange;
use admin_api::endpoints::requests::WhichBucket;
use admin_api::endpoints::{CHANGE_HISTORY, HISTORY};
use anyhow::Result;
use clap::Subcommand;
use domain::BucketName;
use serde_json::json;

use super::describe;
use crate::session::Session;

/// Named states of a bucket that can be restored: create, list, remove.
#[derive(Subcommand)]
pub enum Snapshot {
    /// Give the current state of a bucket a name.
    #[command(after_help = "\
The bucket needs a history. A snapshot copies nothing. Until it is removed, the history keeps all \
objects that are replaced or deleted after it.
Examples:
  kvfs snapshot create photos before-migration
  kvfs restore photos --snapshot before-migration")]
    Create {
        /// Name of the bucket.
        bucket: String,
        /// Name of the snapshot.
        name: String,
    },
    /// List the snapshots of a bucket.
    List {
        /// Name of the bucket.
        bucket: String,
    },
    /// Remove a snapshot.
    Remove {
        /// Name of the bucket.
        bucket: String,
        /// Name of the snapshot.
        name: String,
    },
}

impl Snapshot {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let (bucket, change) = match self {
            Self::Create { bucket, name } => (bucket, Some(HistoryChange::CreateSnapshot { name })),
            Self::List { bucket } => (bucket, None),
            Self::Remove { bucket, name } => (bucket, Some(HistoryChange::RemoveSnapshot { name })),
        };
        let name = BucketName::parse(&bucket)?;
        let admin = session.admin()?;
        let bucket = WhichBucket::new(&name);
        let report = match &change {
            Some(change) => admin.call(&CHANGE_HISTORY, &bucket.into(), change).await?,
            None => admin.query(&HISTORY, &bucket).await?,
        };
        let mut snapshots = report.cursors;
        snapshots.retain(|cursor| cursor.kind == "snapshot");
        snapshots.sort_by(|a, b| a.created_at.cmp(&b.created_at));
        session.show(&json!({ "snapshots": snapshots }), |out, _| {
            if snapshots.is_empty() {
                writeln!(out, "{name} has no snapshots")?;
            }
            snapshots
                .iter()
                .try_for_each(|snapshot| writeln!(out, "{}", describe(snapshot)))
        })
    }
}
