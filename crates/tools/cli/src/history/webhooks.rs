//! `kvfs target`: the webhooks, message brokers and other sites to which buckets can send changes,
//! and the sources of moves.

pub(crate) mod new_target;

use std::io::{self, Write};
use std::path::PathBuf;

use admin_api::buckets::history::{HistoryChange, NewTarget, Target, TargetKind, WhichTarget};
use admin_api::endpoints::requests::{Nothing, WhichBucket};
use admin_api::endpoints::{CHANGE_HISTORY, MOVES, REMOVE_TARGET, TARGETS};
use anyhow::{Result, ensure};
use bootstrap::sizes::{self, InvalidSize};
use clap::Subcommand;
use client::HttpAdmin;
use domain::BucketName;
use domain::moving::freeing::EndCheck;
use serde_json::json;

use crate::confirmation::{Ask, Loss};
use crate::history::describe;
use crate::output::terminal::OneLine;
use crate::secrets::{read_access_key, read_given_secret};
use crate::session::Session;

/// Webhooks, brokers and replication targets: add, list, remove, skip.
#[derive(Subcommand)]
pub enum Webhooks {
    /// Register a webhook, a Kafka or AMQP broker, another site or one of its buckets, or change
    /// such a target.
    #[command(after_help = "\
When you change a target, give its key or token again. It keeps each other option that you leave \
out. The command warns if a server cannot connect to the target, or if the target refuses the \
login or the access key.

A webhook:
  kvfs target add thumbs https://app.example.org/hook --token-file token
  kvfs bucket notify photos --target thumbs --events put
With the tools of AWS, its QueueArn is arn:kvfs:sqs:::thumbs.

A topic of Kafka, or an exchange of RabbitMQ, where the file `login` has USER:PASSWORD:
  kvfs target add orders kafka://k1:9092,k2:9092/uploads --token-file login
  kvfs target add jobs 'amqp://mq:5672/VHOST?exchange=s3&routing-key=new' --token-file login
For TLS, write kafka+tls:// or amqps://. For Kafka with SCRAM, add ?sasl=scram-sha-256 or \
?sasl=scram-sha-512.

Another kvfs store, at which each bucket goes to the bucket of the same name:
  kvfs target add site-b s3+https://b.example.org:9000 --key-file key
  kvfs bucket replicate --all --to site-b

One bucket of any S3 store:
  kvfs target add photos-b s3+https://b.example.org:9000/photos --key-file key
  kvfs bucket replicate photos --to photos-b
With the tools of AWS, its Destination is arn:aws:s3:::photos-b.

A new address or key for the source that `kvfs import --lazy` has stored:
  kvfs target add source s3+http://minio:9000 --key-file key")]
    Add {
        /// Name of the target.
        name: String,
        /// URL of the webhook or broker. For replication, `s3+https://HOST:PORT` names a whole
        /// site, and `s3+https://HOST:PORT/BUCKET` one bucket.
        url: String,
        /// Read the access key of a replication target from this file; `-` is standard input. The
        /// file has `ID:SECRET`, the output of `kvfs user add`, or the variables or the CSV of AWS.
        #[arg(long, value_name = "FILE", conflicts_with_all = ["token_file", "token_env"])]
        key_file: Option<PathBuf>,
        /// Read a webhook's bearer token or a broker's `USER:PASSWORD` from this file. A webhook's
        /// token that already begins with an authentication scheme is sent unchanged.
        #[arg(long, value_name = "FILE", conflicts_with = "token_env")]
        token_file: Option<PathBuf>,
        /// Read the token from the environment variable with this name.
        #[arg(long, value_name = "NAME")]
        token_env: Option<String>,
        /// An account whose buckets may use the target, or `*` for all. Can be repeated. A new
        /// target is for `admin` by default.
        #[arg(long = "account", value_name = "NAME")]
        accounts: Vec<String>,
        /// Send at most this many bytes per second to a replication target, such as 10MiB. All
        /// rules in a server share the limit. `none` lifts the limit.
        #[arg(long, value_name = "SIZE", value_parser = parse_bandwidth)]
        bandwidth: Option<Bandwidth>,
        /// Verify the target's certificate with the CAs in this PEM file, in place of those of the
        /// servers. The store keeps the certificates, so no server needs the file or a restart.
        /// `none` removes the target's CAs.
        #[arg(long, value_name = "FILE")]
        ca: Option<PathBuf>,
    },
    /// List the targets. `kvfs status -v` shows the changes that wait for them.
    List,
    /// Remove a target. If a bucket's rules still name it, its events stay queued. Removing the
    /// source of a move ends that move.
    Remove {
        /// Name of the target.
        name: String,
    },
    /// Discard the event that a webhook or broker keeps refusing, so that later ones are delivered.
    Skip {
        /// Name of the target.
        name: String,
        /// The bucket of the event.
        bucket: String,
        /// Discard all events of the bucket that are queued for this target.
        #[arg(long)]
        all: bool,
    },
}

impl Webhooks {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let gateway = || session.gateway_admin();
        let targets = match self {
            Self::Add {
                name,
                url,
                key_file,
                token_file,
                token_env,
                accounts,
                bandwidth,
                ca,
            } => {
                let target = Target {
                    name,
                    url,
                    accounts,
                    bandwidth: None,
                };
                ensure!(
                    !target.kind().is_broker() || key_file.is_none(),
                    "a broker takes its USER:PASSWORD from --token-file or --token-env, not from \
                     --key-file"
                );
                ensure!(
                    (target.kind() == TargetKind::Bucket) == key_file.is_some(),
                    "a replication target needs both --key-file and a URL such as \
                     s3+https://HOST:9000 or s3+https://HOST:9000/BUCKET"
                );
                let token = match key_file {
                    Some(path) => {
                        let key = read_access_key(&path)?;
                        Some(format!("{}:{}", key.id, key.secret))
                    }
                    None => read_given_secret(token_env.as_deref(), token_file.as_deref())?,
                };
                let ca = match ca {
                    Some(path) if path.as_os_str() == NONE => Some(String::new()),
                    path => path.as_deref().map(new_target::read_ca).transpose()?,
                };
                let new = NewTarget { target, token, ca };
                new_target::store(&gateway()?, new, bandwidth).await?
            }
            Self::List => gateway()?.fetch(&TARGETS).await?,
            Self::Remove { name } => {
                let admin = gateway()?;
                confirm_end_of_moves(session, &admin, &name).await?;
                let done = format!("removed the target {}", OneLine(&name));
                let targets = admin
                    .call(&REMOVE_TARGET, &WhichTarget { name }, &Nothing {})
                    .await?;
                return session.show(&json!({ "targets": targets }), |out, _| {
                    writeln!(out, "{done}")
                });
            }
            Self::Skip { name, bucket, all } => return skip(session, name, &bucket, all).await,
        };
        session.show(&json!({ "targets": targets }), |out, _| show(out, &targets))
    }
}

/// The value that removes an option from a target.
const NONE: &str = "none";

/// A limit in bytes per second, or `None` for no limit.
#[derive(Clone, Copy)]
pub struct Bandwidth(Option<u64>);

fn parse_bandwidth(text: &str) -> Result<Bandwidth, InvalidSize> {
    if text == NONE {
        return Ok(Bandwidth(None));
    }
    if let Some(warning) = sizes::bits_warning(text) {
        eprintln!("warning: {warning}");
    }
    sizes::parse_rate(text).map(|rate| Bandwidth(Some(rate)))
}

/// Warns, and asks on a terminal, if the target is the source of a move and may have objects that
/// this store lacks.
async fn confirm_end_of_moves(session: &Session<'_>, admin: &HttpAdmin, name: &str) -> Result<()> {
    let targets = admin.fetch(&TARGETS).await?;
    let is_this_source = |target: &Target| target.name == name && target.is_source();
    if !targets.iter().any(is_this_source) {
        return Ok(());
    }
    let mut moves = admin.fetch(&MOVES).await?;
    moves.retain(|state| state.source == name);
    // The store refuses the removal while it has bytes to fetch, and says so.
    if moves.iter().any(|state| state.remote.count > 0) {
        return Ok(());
    }

    moves.retain(|state| !state.end.as_ref().is_some_and(EndCheck::is_complete));
    let Some(first) = moves.first() else {
        return Ok(());
    };
    let mut loss = Loss::of(format!(
        "end the moves from {name} before they are complete"
    ));
    loss.warnings.push(format!(
        "kvfs has not confirmed that it has everything that the source has, for example in the \
         bucket {}. `kvfs status` says what is missing, but only until the target is removed. Keep \
         the source until you have checked that",
        first.bucket
    ));
    loss.confirm(session, Ask::IfWarned)
}

async fn skip(session: &mut Session<'_>, name: String, bucket: &str, all: bool) -> Result<()> {
    let which = WhichBucket::new(&BucketName::parse(bucket)?);
    let skip = HistoryChange::Skip {
        target: name.clone(),
        all,
    };
    let report = session
        .admin()?
        .call(&CHANGE_HISTORY, &which.into(), &skip)
        .await?;
    let cursor = report
        .cursors
        .iter()
        .find(|cursor| cursor.kind == "target" && cursor.name == name);
    session.show(&cursor, |out, cursor| {
        cursor
            .iter()
            .try_for_each(|cursor| writeln!(out, "{}", describe(cursor)))
    })
}

fn show(out: &mut dyn Write, targets: &[Target]) -> io::Result<()> {
    if targets.is_empty() {
        writeln!(out, "there are no targets")?;
    }
    for target in targets {
        let Target {
            name,
            url,
            accounts,
            bandwidth,
        } = target;
        if target.is_source() {
            writeln!(out, "{name}  {}  the source of a move", OneLine(url))?;
            continue;
        }
        let limit = bandwidth.map(|rate| format!("  at most {}/s", sizes::human(rate)));
        let gets_events = target.kind().gets_events();
        let service = if gets_events { "sqs" } else { "s3" };
        writeln!(
            out,
            "arn:kvfs:{service}:::{name}  {}  for {}{}",
            OneLine(url),
            OneLine(accounts.join(", ")),
            limit.unwrap_or_default()
        )?;
    }
    Ok(())
}
