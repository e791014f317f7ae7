//! `kvfs watch`: prints the changes to a bucket's objects in the order of their commits.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use s3_wire::changes::ChangeJson;

use super::Keys;
use crate::errors::exit_code;
use crate::moment::Moment;
use crate::output::terminal::OneLine;
use crate::output::{Output, author_column, human};
use crate::session::Session;

/// The exit code of transient errors.
const UNAVAILABLE: u8 = 5;

/// Show the changes of a bucket as they happen.
#[derive(Args)]
#[command(after_help = "\
The first watch makes the bucket record its changes. They are kept for a day, or for as long as \
the bucket's history. With --output json, each line is one change, and its cursor is its \
position. To continue without a gap, give the last cursor to --after. Exit code 3 means that some \
changes after that cursor have already expired.
Examples:
  kvfs watch photos
  kvfs watch photos/2026/ --since '2h ago' --no-follow
  kvfs watch photos --after g1-2a0000-17 --output json")]
pub struct Watch {
    /// BUCKET for a whole bucket, or BUCKET/PREFIX for the keys with that prefix.
    #[arg(value_name = "BUCKET[/PREFIX]", value_parser = Keys::parse)]
    keys: Keys,
    /// Begin after the change with this cursor.
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
    /// Begin at this time, such as "2026-12-24 14:00" or "2h ago".
    #[arg(long, value_name = "TIME", conflicts_with = "after")]
    since: Option<String>,
    /// Exit after the newest change.
    #[arg(long)]
    no_follow: bool,
}

impl Watch {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        // The store tells no author to a presigned URL.
        let s3 = session.s3()?.signing_headers();
        let (keys, is_text) = (&self.keys, session.output == Output::Text);
        let mut page = match &self.after {
            Some(cursor) => keys.page(&s3, &[("after", cursor)]).await?,
            None => keys.page(&s3, &[]).await?,
        };
        if let Some(since) = &self.since {
            let moment = Moment::parse(since, &page.now)?;
            if is_text {
                eprintln!("since {}", moment.shown);
            }
            page = keys.page(&s3, &[("since", &moment.utc)]).await?;
            if let Some(time) = &page.begins_at {
                eprintln!("the feed begins later, at {time}: earlier changes were not recorded");
            }
        }
        eprintln!("changes of {} after the cursor {}", keys.bucket, page.start);

        loop {
            page.changes
                .iter()
                .try_for_each(|change| session.show_line(change, show))?;
            if self.no_follow && !page.more {
                return Ok(());
            }
            page = loop {
                let wait = if self.no_follow { "0" } else { "10" };
                match keys
                    .page(&s3, &[("after", &page.cursor), ("wait", wait)])
                    .await
                {
                    Err(error) if exit_code(&error) == UNAVAILABLE && !self.no_follow => {
                        eprintln!("will retry: {}", OneLine(&error));
                        tokio::time::sleep(Duration::from_secs(2)).await;
                    }
                    next => break next?,
                }
            };
        }
    }
}

fn show(out: &mut dyn Write, change: &ChangeJson) -> io::Result<()> {
    let size = change
        .after
        .as_ref()
        .map_or(String::new(), |after| human(after.size));
    let ChangeJson {
        time, kind, cursor, ..
    } = change;
    writeln!(
        out,
        "{time}  {cursor}  {kind:<13} {size:>9}  {}  {}",
        author_column(change.author.as_deref()),
        OneLine(&change.key)
    )
}
