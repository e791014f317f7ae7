//! `kvfs ls`.

use std::io::{IsTerminal, Write};

use anyhow::Result;
use clap::Args;
use client::Native;
use client::native::ListedObject;

use crate::objects::target::RemotePath;
use crate::output::terminal::OneLine;
use crate::output::{Output, human};
use crate::session::Session;

/// List buckets, or a bucket's objects.
#[derive(Args)]
pub struct Ls {
    /// BUCKET or BUCKET/PREFIX. Lists all buckets if it is absent.
    target: Option<String>,
}

/// Format of a list of objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layout {
    /// One key per line, for pipes.
    Keys,
    /// Size, time and key, for people.
    Table,
}

impl Ls {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let native = session.native()?;
        let Some(target) = &self.target else {
            return buckets(session, &native).await;
        };
        let layout = if std::io::stdout().is_terminal() {
            Layout::Table
        } else {
            Layout::Keys
        };
        objects(session, &native, &RemotePath::prefix(target)?, layout).await
    }
}

async fn buckets(session: &mut Session<'_>, native: &Native) -> Result<()> {
    let mut all = Vec::new();
    let mut after = None;
    loop {
        let page = native.buckets(after.as_deref()).await?;
        all.extend(page.buckets);
        match page.next {
            Some(next) => after = Some(next),
            None => break,
        }
    }

    session.show(&all, |out, all| {
        all.iter()
            .try_for_each(|bucket| writeln!(out, "{}", bucket.name))
    })
}

/// Lists the objects page by page, so that long lists need little memory. In JSON, all pages are
/// part of one array.
async fn objects(
    session: &mut Session<'_>,
    native: &Native,
    target: &RemotePath,
    layout: Layout,
) -> Result<()> {
    let (output, out) = (session.output, &mut *session.out);
    let mut after: Option<String> = None;
    let mut first = true;
    if output == Output::Json {
        write!(out, "[")?;
    }
    loop {
        let page = native
            .list(&target.bucket, &target.key, after.as_deref())
            .await?;
        for object in &page.objects {
            match output {
                Output::Json => {
                    write!(out, "{}", if first { "\n" } else { ",\n" })?;
                    serde_json::to_writer(&mut *out, object)?;
                }
                Output::Text => line(object, layout, out)?,
            }
            first = false;
        }
        match page.next {
            Some(next) => after = Some(next),
            None => break,
        }
    }

    if output == Output::Json {
        writeln!(out, "\n]")?;
    }
    Ok(())
}

fn line(object: &ListedObject, layout: Layout, out: &mut dyn Write) -> Result<()> {
    match layout {
        Layout::Keys => writeln!(out, "{}", OneLine(&object.key))?,
        Layout::Table => writeln!(
            out,
            "{:>10}  {}  {}",
            human(object.size),
            object.created_at,
            OneLine(&object.key)
        )?,
    }
    Ok(())
}
