//! `kvfs mirror`: a continuous copy of a bucket in another S3 store. The crate `transfer` does the
//! work.

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use clap::builder::BoolishValueParser;
use client::{Endpoint, ExternalConnector};
use sha2::{Digest, Sha256};
use transfer::remote::Remote;
use transfer::{MirrorOptions, Round};

use crate::confirmation::{Ask, Loss};
use crate::errors::DifferentCopies;
use crate::history::Keys;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::output::{Output, human};
use crate::remotes::{OtherStore, kvfs_at, own_endpoint, own_store, split_url};
use crate::session::{ClientOptions, Session};

/// Interval between lines of progress, and the pause after an error.
const PAUSE: Duration = Duration::from_secs(5);

const OBJECT_LOCK_WARNING: &str = "the source has object lock, but retentions and legal holds are \
    not mirrored, and the target shows no default retention";
const ONLY_CHANGES_NOTE: &str = "only changes since the last run were checked; after a change in \
    the target, pass --compare";

/// Keep a copy of a bucket in another S3 store.
#[derive(Args)]
#[command(after_help = "\
The access key for the source comes from KVFS_ACCESS_KEY_ID and KVFS_SECRET_ACCESS_KEY, or from \
the client file. The key for the target comes from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, \
or from a profile in ~/.aws.
Examples:
  kvfs mirror --from photos --to https://s3.example.org/photos
  kvfs mirror --from https://site-a:9000/photos/2026/ --to http://minio:9000/copy --delete
  kvfs mirror --from photos --to https://s3.example.org/photos --once --prune

Current objects are copied with their metadata and tags, and replace those in the target. A mirror \
runs until it is stopped, waits for a store that is down, and continues where it was. \
`kvfs status` at the source shows its lag. With --output json, each line is a round of work.")]
pub struct Mirror {
    /// The source: BUCKET or BUCKET/PREFIX of this store, or the URL of a bucket in another kvfs.
    #[arg(long, env = "KVFS_MIRROR_FROM", value_name = "BUCKET")]
    from: String,
    /// The URL of the bucket to copy to. It is created if it is missing.
    #[arg(long, env = "KVFS_MIRROR_TO", value_name = "URL")]
    to: String,
    /// Delete an object from the target when it is deleted from the source.
    #[arg(long, env = "KVFS_MIRROR_DELETE", value_parser = BoolishValueParser::new())]
    delete: bool,
    /// Do not copy tags, for a target that does not support them.
    #[arg(long, env = "KVFS_MIRROR_NO_TAGS", value_parser = BoolishValueParser::new())]
    no_tags: bool,
    /// Copy encrypted objects even if the target does not encrypt them.
    #[arg(long, env = "KVFS_MIRROR_ALLOW_PLAINTEXT", value_parser = BoolishValueParser::new())]
    allow_plaintext: bool,
    /// Prefix of the mirror's name in `kvfs status` of the source. Default: the host of the target.
    #[arg(long, env = "KVFS_MIRROR_NAME")]
    name: Option<String>,
    /// Exit when the target has caught up. The exit code is 10 if any object differs.
    #[arg(long)]
    once: bool,
    /// Compare both buckets first, for example after the target was changed.
    #[arg(long)]
    compare: bool,
    /// With --once: compare both buckets, and delete what only the target has.
    #[arg(long, requires = "once")]
    prune: bool,
    /// With --once: compare both buckets, and replace objects in the target even if they were
    /// copied before the source was restored from a backup.
    #[arg(long, requires = "once")]
    overwrite: bool,
    /// CA of the source, as a PEM file. Default: the CAs that this system trusts.
    #[arg(long, env = "KVFS_MIRROR_FROM_CA", value_name = "FILE")]
    from_ca: Option<PathBuf>,
    #[command(flatten)]
    other: OtherStore,
    /// Number of keys to copy at the same time.
    #[arg(short, long, default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: u16,
}

impl Mirror {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        // Ignore SIGHUP, because `systemctl reload` sends it to a mirror as it does to a server. On
        // a terminal, keep the default, so that closing the terminal still ends the mirror.
        if !self.once && !io::stdin().is_terminal() {
            bootstrap::shutdown::ignore_hangup()?;
        }
        let mut mirror = self.connect(session).await?;
        let (mut has_begun, mut was_caught_up) = (false, false);
        let mut has_compared = false;
        loop {
            let should_wait = was_caught_up && !self.once;
            let round = match with_progress(&mut mirror, should_wait, session.output).await {
                Ok(round) => round,
                // A permanent error before the first success points to a wrong access key or bucket
                // name, so exit. Later errors may be temporary.
                Err(error) if self.once || !has_begun && !error.is_transient() => {
                    return Err(error.into());
                }
                Err(error) => {
                    eprintln!("will retry: {}", OneLine(&error));
                    was_caught_up = false;
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };

            if !has_begun && mirror.drops_locks().await {
                eprintln!("warning: {OBJECT_LOCK_WARNING}");
            }
            has_compared |= round.is_comparison;

            let has_activity =
                round.copied + round.updated + round.deleted > 0 || !round.problems.is_empty();
            if has_activity || round.is_comparison || round.is_caught_up && !was_caught_up {
                session.show_line(&round, show)?;
            }
            (has_begun, was_caught_up) = (true, round.is_caught_up);
            if self.once && round.is_caught_up {
                if !has_compared && session.output == Output::Text {
                    writeln!(session.out, "{ONLY_CHANGES_NOTE}")?;
                }
                return if round.different == 0 {
                    Ok(())
                } else {
                    Err(DifferentCopies(round.different).into())
                };
            }
        }
    }

    async fn connect(&self, session: &Session<'_>) -> Result<transfer::Mirror> {
        let usage_error =
            "--to: expected the URL of a bucket, such as https://s3.example.org/photos";
        let (to, bucket) = split_url(&self.to).context(usage_error)?;
        let bucket = Keys::parse(bucket).context(usage_error)?;
        ensure!(
            bucket.prefix.is_empty(),
            "--to: keys keep their names, so name only the bucket"
        );
        let (source, from, keys) = self.source(session)?;
        ensure!(
            from != to || keys.bucket != bucket.bucket,
            "--from and --to are the same bucket"
        );

        if self.delete || self.prune || self.overwrite {
            let mut loss = Loss::of(format!("delete or replace objects in {}", bucket.bucket));
            loss.store = Some(to.url());
            loss.confirm(session, Ask::IfWarned)?;
        }

        let name = cursor_name(self.name.as_deref(), &to, &bucket.bucket, &keys.prefix);
        let options = MirrorOptions {
            bucket: keys.bucket,
            prefix: keys.prefix,
            name,
            jobs: self.jobs.into(),
            deletes: self.delete || self.prune,
            prunes: self.prune,
            compares: self.compare || self.prune || self.overwrite,
            overwrites: self.overwrite,
            allows_plaintext: self.allow_plaintext,
            skips_tags: self.no_tags,
            keeps_uploads: !self.once,
        };
        let target = self.other.remote("target", to, Some(bucket.bucket)).await?;
        Ok(transfer::Mirror::new(source, target, options))
    }

    fn source(&self, session: &Session<'_>) -> Result<(Remote, Endpoint, Keys)> {
        let usage_error =
            "--from: expected BUCKET/PREFIX, or a URL such as https://site-a:9000/photos";
        let Some((endpoint, path)) = split_url(&self.from) else {
            let keys = Keys::parse(&self.from).context(usage_error)?;
            return Ok((own_store(session)?, own_endpoint(session)?, keys));
        };
        let connector = ExternalConnector::to(&endpoint, self.from_ca.as_deref())?;
        let connector = Arc::new(connector.with_ca_option("--from-ca FILE"));
        let keys = Keys::parse(path).context(usage_error)?;
        // The URL names a store, so the key of the package's server must not sign for it.
        let store = &ClientOptions {
            has_other_store: true,
            ..session.store.clone()
        };
        let session = &Session {
            store,
            output: session.output,
            out: &mut io::sink(),
        };
        Ok((
            kvfs_at(session, endpoint.clone(), connector)?,
            endpoint,
            keys,
        ))
    }
}

/// Runs one round, which copies the changes since the previous round, and shows the progress if it
/// takes long.
async fn with_progress(
    mirror: &mut transfer::Mirror,
    should_wait: bool,
    output: Output,
) -> Result<Round, transfer::TransferError> {
    let progress = Progress::of_text().unless_json(output);
    let copied = mirror.progress();
    let before = copied();
    let mut round = std::pin::pin!(mirror.round(should_wait));
    loop {
        if let Ok(done) = tokio::time::timeout(PAUSE, &mut round).await {
            return done;
        }
        let now = copied();
        if now != before {
            progress.announce(format!(
                "{} objects and {} so far",
                now.versions,
                human(now.bytes)
            ));
        }
    }
}

/// Returns a readable name for the mirror's cursor, its saved position in the source bucket's
/// changes. The name includes a hash of the target and the prefix. So after a change of either, the
/// mirror gets a new cursor, and begins by comparing both buckets.
fn cursor_name(name: Option<&str>, target: &Endpoint, bucket: &str, prefix: &str) -> String {
    let address = target.address();
    let hash = Sha256::digest(format!("{address}/{bucket}/{prefix}"));
    let host = address.rsplit_once(':').unwrap_or_default().0.chars();
    let host: String = host
        .filter(|character| character.is_ascii_alphanumeric() || ".-".contains(*character))
        .take(50)
        .collect();
    format!("{}-{}", name.unwrap_or(&host), domain::id::hex(&hash[..4]))
}

fn show(out: &mut dyn Write, round: &Round) -> io::Result<()> {
    for problem in &round.problems {
        writeln!(out, "not copied: {}", OneLine(problem))?;
    }
    let state = match round {
        Round {
            is_comparison: true,
            ..
        } => "comparing",
        Round {
            is_caught_up: true, ..
        } => "caught up",
        _ => "catching up",
    };
    write!(
        out,
        "{state}: copied {} {} ({})",
        round.copied,
        if round.copied == 1 {
            "object"
        } else {
            "objects"
        },
        human(round.copied_bytes)
    )?;
    for (count, what) in [
        (round.equal, "unchanged"),
        (round.updated, "retagged"),
        (round.deleted, "deleted"),
        (round.missed, "cannot be copied"),
        (
            round.surplus,
            "only in the target (--once --prune deletes them)",
        ),
        (round.different, "different in total"),
    ] {
        if count > 0 {
            write!(out, ", {count} {what}")?;
        }
    }
    writeln!(out)
}
