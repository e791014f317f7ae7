//! `kvfs target`: the webhooks that buckets can send events to.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::Result;
use api::endpoints::requests::{Nothing, WhichBucket};
use api::endpoints::{CHANGE_HISTORY, PUT_TARGET, REMOVE_TARGET, TARGETS};
use api::history::{HistoryChange, NewTarget, Target, WhichTarget};
use clap::Subcommand;
use domain::BucketName;
use serde_json::json;

use crate::history::describe;
use crate::output::terminal::OneLine;
use crate::secrets::read_given_secret;
use crate::session::Session;

/// Webhooks for event notifications: add, list, remove, skip.
#[derive(Subcommand)]
pub enum Webhooks {
    /// Register a webhook, or change it. Buckets can then name it in their notifications.
    #[command(after_help = "\
Example:
  kvfs target add thumbs https://app.example.org/hook --token-file token
  kvfs bucket notify photos --target thumbs --events put
With the tools of AWS, its QueueArn is arn:kvfs:sqs:::thumbs.")]
    Add {
        /// Name of the webhook.
        name: String,
        /// URL to which the events are sent.
        url: String,
        /// Read the webhook's bearer token from this file. A value that already begins with an
        /// authentication scheme is sent unchanged.
        #[arg(long, value_name = "FILE", conflicts_with = "token_env")]
        token_file: Option<PathBuf>,
        /// Read the bearer token from the environment variable with this name.
        #[arg(long, value_name = "NAME")]
        token_env: Option<String>,
        /// An account whose buckets may use the webhook, or `*` for all. Can be repeated.
        #[arg(long = "account", value_name = "NAME", default_value = domain::usage::NATIVE_OWNER)]
        accounts: Vec<String>,
    },
    /// List the webhooks. `kvfs status` shows the events that wait for them.
    List,
    /// Remove a webhook. If a bucket's rules still name the webhook, its events stay queued.
    Remove {
        /// Name of the webhook.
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
                token_file,
                token_env,
                accounts,
            } => {
                let new = NewTarget {
                    target: Target {
                        name,
                        url,
                        accounts,
                    },
                    token: read_given_secret(token_env.as_deref(), token_file.as_deref())?,
                };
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
    for Target {
        name,
        url,
        accounts,
    } in targets
    {
        writeln!(
            out,
            "arn:kvfs:sqs:::{name}  {}  for {}",
            OneLine(url),
            OneLine(accounts.join(", "))
        )?;
    }
    Ok(())
}
