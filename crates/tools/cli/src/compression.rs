//! `kvfs cluster compression` and `kvfs bucket compression`.

use std::io::{self, Write};

use admin_api::buckets::compression::{CompressionReport, NewCompression, WhichCompression};
use admin_api::endpoints::{COMPRESSION, SET_COMPRESSION};
use anyhow::Result;
use clap::Args;
use client::HttpAdmin;
use domain::compression::{CompressionMode, CompressionTotals};

use crate::output::human;
use crate::session::Session;

const HELP: &str = "\
kvfs compresses each new object that shrinks, and clients always get the original bytes. Existing \
objects remain readable with any setting, and `kvfs bucket rewrite --compress` compresses them.
With `on`, objects with server-side encryption are not compressed, because their length on the \
disks would reveal something about their content. `with-encryption` compresses them too.";

/// The arguments of `kvfs cluster compression`.
#[derive(Args)]
#[command(after_help = HELP)]
pub struct StoreCompression {
    /// The new setting: on, off or with-encryption.
    setting: Option<CompressionMode>,
}

impl StoreCompression {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let setting = self.setting;
        let new = setting.is_some().then_some(NewCompression { setting });
        let report = request(&session.admin()?, None, new).await?;
        session.show(&report, |out, report| {
            writeln!(out, "{}: {}", report.setting, effect(report.setting))?;
            write_saving(out, "", report.store)
        })
    }
}

/// The arguments of `kvfs bucket compression`.
#[derive(Args)]
#[command(after_help = HELP)]
pub struct BucketCompression {
    /// Name of the bucket.
    bucket: String,
    /// The new setting: on, off or with-encryption.
    setting: Option<CompressionMode>,
    /// Remove the bucket's own setting, so that the setting of the store applies.
    #[arg(long, conflicts_with = "setting")]
    reset: bool,
}

impl BucketCompression {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let setting = self.setting;
        let new = (self.reset || setting.is_some()).then_some(NewCompression { setting });
        let report = request(&session.admin()?, Some(self.bucket), new).await?;
        session.show(&report, |out, report| {
            let owner = if report.is_inherited {
                "the store"
            } else {
                "this bucket"
            };
            let setting = report.setting;
            writeln!(
                out,
                "{setting} (the setting of {owner}): {}",
                effect(setting)
            )
        })
    }
}

/// Returns the totals of the store's compressed data.
pub(crate) async fn totals(admin: &HttpAdmin) -> Result<CompressionTotals> {
    Ok(request(admin, None, None).await?.store)
}

/// Writes a line about the space that compression saves, unless it saves none.
pub(crate) fn write_saving(
    out: &mut dyn Write,
    label: &str,
    totals: CompressionTotals,
) -> io::Result<()> {
    if totals.saved_bytes() == 0 {
        return Ok(());
    }
    writeln!(
        out,
        "{label}compression saves {}: {} of data is stored as {}, before deduplication",
        human(totals.saved_bytes()),
        human(totals.original_bytes),
        human(totals.compressed_bytes)
    )
}

async fn request(
    admin: &HttpAdmin,
    bucket: Option<String>,
    new: Option<NewCompression>,
) -> Result<CompressionReport> {
    let which = WhichCompression { bucket };
    let response = match &new {
        Some(new) => admin.call(&SET_COMPRESSION, &which, new).await,
        None => admin.query(&COMPRESSION, &which).await,
    };
    Ok(response?)
}

fn effect(setting: CompressionMode) -> &'static str {
    match setting {
        CompressionMode::Off => "new objects are not compressed",
        CompressionMode::On => "new objects are compressed if they shrink and are not encrypted",
        CompressionMode::WithEncryption => {
            "new objects are compressed if they shrink, even if they are encrypted"
        }
    }
}
