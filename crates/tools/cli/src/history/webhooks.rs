//! `kvfs target`: the webhooks and the buckets at other sites to which buckets can send changes.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use api::endpoints::requests::{Nothing, WhichBucket};
use api::endpoints::{CHANGE_HISTORY, PUT_TARGET, REMOVE_TARGET, TARGETS};
use api::history::{HistoryChange, NewTarget, Target, WhichTarget};
use bootstrap::sizes::{self, InvalidSize};
use clap::Subcommand;
use domain::BucketName;
use serde_json::json;

use crate::history::describe;
use crate::output::terminal::OneLine;
use crate::secrets::{read_given_secret, read_key_file};
use crate::session::Session;

/// Webhooks and replication targets: add, list, remove, skip.
#[derive(Subcommand)]
pub enum Webhooks {
    /// Register a webhook, another site or one of its buckets, or change such a target.
    #[command(after_help = "\
A webhook:
  kvfs target add thumbs https://app.example.org/hook --token-file token
  kvfs bucket notify photos --target thumbs --events put
With the tools of AWS, its QueueArn is arn:kvfs:sqs:::thumbs.

Another kvfs store, at which each bucket goes to the bucket of the same name:
  kvfs target add site-b s3+https://b.example.org:9000 --key-file key
  kvfs bucket replicate --all --to site-b

One bucket of any S3 store:
  kvfs target add photos-b s3+https://b.example.org:9000/photos --key-file key
  kvfs bucket replicate photos --to photos-b
With the tools of AWS, its Destination is arn:aws:s3:::photos-b.")]
    Add {
        /// Name of the target.
        name: String,
        /// URL of the webhook. For replication, `s3+https://HOST:PORT` names a whole site, and
        /// `s3+https://HOST:PORT/BUCKET` one bucket.
        url: String,
        /// Read the access key of a replication target from this file. The file contains
        /// `ID:SECRET`, or the output of `kvfs user add`.
        #[arg(long, value_name = "FILE", conflicts_with_all = ["token_file", "token_env"])]
        key_file: Option<PathBuf>,
        /// Read the webhook's bearer token from this file. A value that already begins with an
        /// authentication scheme is sent unchanged.
        #[arg(long, value_name = "FILE", conflicts_with = "token_env")]
        token_file: Option<PathBuf>,
        /// Read the bearer token from the environment variable with this name.
        #[arg(long, value_name = "NAME")]
        token_env: Option<String>,
        /// An account whose buckets may use the target, or `*` for all. Can be repeated.
        #[arg(long = "account", value_name = "NAME", default_value = domain::usage::NATIVE_OWNER)]
        accounts: Vec<String>,
        /// Send at most this many bytes per second to a replication target, such as 10MiB. All
        /// rules in a server share the limit. Without this option, the target has no limit.
        #[arg(long, value_name = "SIZE", value_parser = parse_bandwidth)]
        bandwidth: Option<u64>,
    },
    /// List the targets. `kvfs status -v` shows the changes that wait for them.
    List,
    /// Remove a target. If a bucket's rules still name a removed webhook, its events stay queued.
    Remove {
        /// Name of the target.
        name: String,
    },
    /// Discard the event that a webhook keeps refusing, so that later events can be delivered.
    Skip {
        /// Name of the webhook.
        name: String,
        /// The bucket of the event.
        bucket: String,
        /// Discard all events of the bucket that are queued for this webhook.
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
            } => {
                let target = Target {
                    name,
                    url,
                    accounts,
                    bandwidth,
                };
                ensure!(
                    target.is_bucket() == key_file.is_some(),
                    "a replication target needs both --key-file and a URL such as \
                     s3+https://HOST:9000 or s3+https://HOST:9000/BUCKET"
                );
                let token = match key_file {
                    Some(path) => Some(read_access_key(&path)?),
                    None => read_given_secret(token_env.as_deref(), token_file.as_deref())?,
                };
                let new = NewTarget { target, token };
                gateway()?.call(&PUT_TARGET, &Nothing {}, &new).await?
            }
            Self::List => gateway()?.fetch(&TARGETS).await?,
            Self::Remove { name } => {
                gateway()?
                    .call(&REMOVE_TARGET, &WhichTarget { name }, &Nothing {})
                    .await?
            }
            Self::Skip { name, bucket, all } => return skip(session, name, &bucket, all).await,
        };
        session.show(&json!({ "targets": targets }), |out, _| show(out, &targets))
    }
}

fn parse_bandwidth(text: &str) -> Result<u64, InvalidSize> {
    if let Some(warning) = sizes::bits_warning(text) {
        eprintln!("warning: {warning}");
    }
    sizes::parse_rate(text)
}

/// Returns the access key in a file, as `ID:SECRET`.
pub(crate) fn read_access_key(path: &Path) -> Result<String> {
    let text = String::from_utf8_lossy(&read_key_file(path)?).into_owned();
    let document: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
    let field = |names: [&str; 4]| {
        let in_json = names.iter().find_map(|name| document[*name].as_str());
        let in_line = || text.lines().find_map(|line| value_in(line, &names[1..]));
        in_json.or_else(in_line)
    };
    let printed =
        field(["id", "access key id", "AWS_ACCESS_KEY_ID", "access_key_id"]).zip(field([
            "secret",
            "secret access key",
            "AWS_SECRET_ACCESS_KEY",
            "secret_access_key",
        ]));
    let line = text.trim();
    let is_pair = document.is_null() && line.contains(':') && !line.contains('\n');
    let key = printed.map(|(id, secret)| format!("{id}:{secret}"));
    key.or(is_pair.then(|| line.to_string())).with_context(|| {
        format!(
            "{} must contain ID:SECRET, or the key that `kvfs user add` has printed",
            path.display()
        )
    })
}

/// Returns the value in a line such as `NAME: VALUE` or `export NAME='VALUE'`, if it has one of
/// these names.
fn value_in<'a>(line: &'a str, names: &[&str]) -> Option<&'a str> {
    let (name, value) = line.split_once([':', '='])?;
    let name = name.trim().trim_start_matches("export ");
    let value = value.trim();
    let unquoted = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    let is_wanted = names.iter().any(|known| known.eq_ignore_ascii_case(name));
    is_wanted.then(|| unquoted('\'').or(unquoted('"')).unwrap_or(value))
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
        let limit = bandwidth.map(|rate| format!("  at most {}/s", sizes::human(rate)));
        let service = if target.is_bucket() { "s3" } else { "sqs" };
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
