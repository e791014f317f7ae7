//! `kvfs cp`, `kvfs sync` and `kvfs mv`, which run the plans of [`transfer::files`].

use anyhow::Result;
use clap::{Args, value_parser};
use transfer::files::{CopyOptions, Rules, Store};

use super::api;
use super::attributes::Attributes;
use super::copying::{Caution, Copying, options};
use super::filters::Filters;
use super::get::Get;
use super::put::Put;
use super::sides::{STREAM, Scope, Sides, is_download};
use crate::confirmation::commands::protect_package;
use crate::confirmation::{Ask, Consent};
use crate::session::Session;

/// Copy files and folders into the store, out of it, or within it.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs cp -r photos s3://backup/photos       every file below photos
  kvfs cp -r s3://backup/photos restored     and back
  kvfs cp s3://docs/a.txt s3://backup/       within the store
  kvfs cp -r a.txt photos s3://backup/       several sources keep their names

Without s3://, a source that exists locally is uploaded, and any other source is downloaded. \
Files with the same size and ETag are skipped, so an interrupted copy continues when you repeat \
it. The command reports and skips symbolic links, devices, empty directories, the directories of \
a kvfs store, and keys that are not valid file names (.., //).")]
#[command(override_usage = "kvfs cp [OPTIONS] <SOURCE>... <DESTINATION>")]
pub struct Cp {
    // Keep this field first. `Filters` also inspects the path arguments, and clap removes those
    // from its matches when it parses the fields below.
    #[command(flatten)]
    filters: Filters,
    /// Local files or directories, or s3://BUCKET/KEY; `-` is standard input.
    source: String,
    /// s3://BUCKET/KEY, or a local file or directory; `-` is standard output.
    #[arg(required = true)]
    destination: Vec<String>,
    /// Copy everything below a directory or a folder.
    #[arg(short, long)]
    recursive: bool,
    /// Number of files to copy at the same time.
    #[arg(short, long, default_value_t = 8, value_parser = value_parser!(u16).range(1..=256))]
    jobs: u16,
    /// Also copy files that are already identical.
    #[arg(long)]
    force: bool,
    /// Follow symbolic links when uploading.
    #[arg(short = 'L', long)]
    follow_links: bool,
    #[command(flatten)]
    attributes: Attributes,
    #[command(flatten)]
    caution: Caution,
}

/// Copy the files of a folder that are new or have changed.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs sync site s3://www
  kvfs sync s3://www copy --delete --dry-run
  kvfs sync s3://www s3://backup/www --delete --exclude '*.log'

Files are compared by their size and content. --delete removes nothing if the source is empty, or \
cannot be listed completely.")]
pub struct SyncFolder {
    // Keep this field first, as in `Cp`.
    #[command(flatten)]
    filters: Filters,
    /// A local directory, or s3://BUCKET/FOLDER.
    source: String,
    /// s3://BUCKET/FOLDER, or a local directory.
    destination: String,
    /// Also delete the files that only the destination has.
    #[arg(long)]
    delete: bool,
    /// Number of files to copy at the same time.
    #[arg(short, long, default_value_t = 64, value_parser = value_parser!(u16).range(1..=256))]
    jobs: u16,
    /// Follow symbolic links when uploading.
    #[arg(short = 'L', long)]
    follow_links: bool,
    /// Do not overwrite anything that exists at the destination.
    #[arg(long)]
    no_clobber: bool,
    #[command(flatten)]
    attributes: Attributes,
    #[command(flatten)]
    consent: Consent,
}

/// Move or rename objects and files.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs mv s3://docs/draft.txt s3://docs/final.txt
  kvfs mv -r s3://docs/2025 s3://archive/2025
  kvfs mv report.pdf s3://docs/

Each original is deleted when its copy is durable. Repeat the command after an interruption.")]
#[command(override_usage = "kvfs mv [OPTIONS] <SOURCE>... <DESTINATION>")]
pub struct Mv {
    // Keep this field first. `Filters` also inspects the path arguments, and clap removes those
    // from its matches when it parses the fields below.
    #[command(flatten)]
    filters: Filters,
    /// s3://BUCKET/KEY, or local files or directories.
    source: String,
    /// s3://BUCKET/KEY, or a local file or directory.
    #[arg(required = true)]
    destination: Vec<String>,
    /// Move everything below a directory or a folder.
    #[arg(short, long)]
    recursive: bool,
    /// Number of files to move at the same time.
    #[arg(short, long, default_value_t = 8, value_parser = value_parser!(u16).range(1..=256))]
    jobs: u16,
    #[command(flatten)]
    caution: Caution,
}

impl Cp {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let (sources, destination) = split_paths(self.source, self.destination);
        if !self.caution.dry_run && !is_download(&sources, &destination) {
            protect_package(session);
        }
        if let [source] = &sources[..]
            && !self.recursive
            && !self.caution.is_set()
            && self.filters.filter.is_empty()
        {
            if destination == STREAM && !self.attributes.is_set() {
                return Get::to_stdout(source.clone()).run(session).await;
            } else if source == STREAM {
                return Put::of_stdin(destination, self.attributes)
                    .run(session)
                    .await;
            }
        }

        let mut sides = Sides::parse(&sources, &destination, false)?;
        sides.follows_links = self.follow_links;
        self.attributes.check(&sides)?;
        let store = if sides.are_both_remote() || self.attributes.is_set() {
            Store::S3(api::s3(session)?)
        } else if sides.destination.remote().is_some() {
            api::store_for_uploads(session)?
        } else {
            api::store(session)?
        };
        let rules = Rules {
            filter: self.filters.filter,
            keeps_existing: self.caution.no_clobber,
            ..Rules::default()
        };
        // A copy deletes nothing, so it can save the objects of an outdated store.
        let store = store.accepting_outdated();
        let copying = Copying::plan(session, store, &sides, scope(self.recursive), rules).await?;
        let mut loss = copying.loss("in the way");
        loss.reject(self.filters.expansion);
        loss.confirm(session, Ask::Never.or_dry_run(self.caution.dry_run))?;
        let options = CopyOptions {
            copies_equal: self.force,
            headers: self.attributes.headers()?,
            ..options(self.jobs, self.caution.dry_run)
        };
        copying.run(session, options).await
    }
}

impl SyncFolder {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let sources = [self.source];
        if !self.consent.dry_run && !is_download(&sources, &self.destination) {
            protect_package(session);
        }
        let mut sides = Sides::parse(&sources, &self.destination, self.delete)?;
        sides.follows_links = self.follow_links;
        self.attributes.check(&sides)?;
        let store = Store::S3(api::s3(session)?);
        let rules = Rules {
            filter: self.filters.filter,
            keeps_existing: self.no_clobber,
            deletes: self.delete,
            moves: false,
        };
        let mut copying = Copying::plan(session, store, &sides, Scope::Sync, rules).await?;
        copying.ask_to_create = Ask::IfPromptIsVisible.unless(self.consent.yes);
        let place = format!("that only {} has", self.destination);
        let mut loss = copying.loss(&place);
        loss.reject(self.filters.expansion);
        loss.confirm(session, self.consent.ask())?;
        let options = CopyOptions {
            headers: self.attributes.headers()?,
            ..options(self.jobs, self.consent.dry_run)
        };
        copying.run(session, options).await
    }
}

impl Mv {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let (sources, destination) = split_paths(self.source, self.destination);
        let sides = Sides::parse(&sources, &destination, true)?;
        let store = Store::S3(api::s3(session)?);
        let rules = Rules {
            filter: self.filters.filter,
            keeps_existing: self.caution.no_clobber,
            deletes: false,
            moves: true,
        };
        let copying = Copying::plan(session, store, &sides, scope(self.recursive), rules).await?;
        let mut loss = copying.loss(&format!("after the copy to {destination}"));
        loss.reject(self.filters.expansion);
        loss.confirm(session, Ask::IfWarned.or_dry_run(self.caution.dry_run))?;
        let options = CopyOptions {
            // Copy even if the destination has the same bytes. It may have other tags and metadata,
            // and those of the source would be lost when the source is deleted.
            copies_equal: true,
            ..options(self.jobs, self.caution.dry_run)
        };
        copying.run(session, options).await
    }
}

/// Returns the sources and the destination. The arguments are declared as one source and a list of
/// further paths, because clap would otherwise refuse a flag between the sources and the
/// destination.
fn split_paths(first: String, mut rest: Vec<String>) -> (Vec<String>, String) {
    let destination = rest.pop().unwrap_or_default();
    rest.insert(0, first);
    (rest, destination)
}

fn scope(is_recursive: bool) -> Scope {
    if is_recursive {
        Scope::Recursive
    } else {
        Scope::Files
    }
}
