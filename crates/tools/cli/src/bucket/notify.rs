//! `kvfs bucket notify`: the events that a bucket sends to webhooks and brokers.

use anyhow::{Result, ensure};
use clap::Args;
use s3_wire::settings::notification::Rule;
use serde_json::json;

use crate::bucket_settings::{Change, Settings};
use crate::errors::NotFound;
use crate::objects::target::note_literal_prefix;
use crate::output::Column::Left;
use crate::output::Table;
use crate::session::Session;

/// Show which events a bucket sends to webhooks and brokers. With options, change it.
#[derive(Args)]
#[command(after_help = "\
Register the target first, with `kvfs target add`. A rule replaces one with the same target, \
prefix and suffix.
Examples:
  kvfs bucket notify photos --target thumbs --events put --suffix .jpg
  kvfs bucket notify photos --remove thumbs")]
pub struct Notify {
    /// Name of the bucket.
    bucket: String,
    /// Send events to this webhook or broker.
    #[arg(long, value_name = "NAME")]
    target: Option<String>,
    /// Send these events: put, delete, tag, or names such as s3:ObjectCreated:Copy.
    #[arg(long, requires = "target", value_delimiter = ',')]
    #[arg(default_value = "put,delete", value_parser = event)]
    events: Vec<String>,
    /// Send events only for keys that begin with this text.
    #[arg(long, requires = "target")]
    prefix: Option<String>,
    /// Send events only for keys that end with this text.
    #[arg(long, requires = "target")]
    suffix: Option<String>,
    /// Remove all rules of this target, or the rule with this id.
    #[arg(long, value_name = "NAME")]
    remove: Option<String>,
}

impl Notify {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        ensure!(
            self.target
                .as_ref()
                .is_none_or(|name| !name.contains("://")),
            "--target takes the name of a target, not its URL. First register the target with \
             `kvfs target add NAME URL`, and then pass --target NAME"
        );
        let s3 = session.s3()?;
        let bucket = &self.bucket;
        let settings = Settings::of(&s3, bucket);
        let mut rules = settings.notifications().await?;
        if let Some(name) = &self.remove {
            let count = rules.len();
            rules.retain(|rule| rule.target != *name && rule.id != *name);
            ensure!(
                rules.len() < count,
                NotFound(format!("no rule has the target or id {name:?}"))
            );
        }
        if let Some(target) = &self.target {
            self.add(target, &mut rules);
        }
        if self.remove.is_some() || self.target.is_some() {
            settings.set(Change::Notifications(rules.clone())).await?;
        }

        session.show(&json!({ "bucket": bucket, "rules": rules }), |out, _| {
            if rules.is_empty() {
                return writeln!(out, "{bucket}: sends no events");
            }
            let mut table = Table::new(&[Left("ID"), Left("TARGET"), Left("KEYS"), Left("EVENTS")]);
            for rule in &rules {
                let keys = format!("{}*{}", rule.prefix, rule.suffix);
                table.row_of([&rule.id, &rule.target, &keys, &rule.events.join(",")]);
            }
            table.write(out)
        })
    }

    fn add(&self, target: &str, rules: &mut Vec<Rule>) {
        let prefix = self.prefix.clone().unwrap_or_default();
        let suffix = self.suffix.clone().unwrap_or_default();
        note_literal_prefix(&prefix);
        let events = self.events.clone();
        let is_same = |rule: &&mut Rule| {
            rule.target == target && rule.prefix == prefix && rule.suffix == suffix
        };
        if let Some(rule) = rules.iter_mut().find(is_same) {
            rule.events = events;
            return;
        }
        let mut ids = (1..).map(|nth| format!("{target}-{nth}"));
        let id = ids.find(|id| rules.iter().all(|rule| rule.id != *id));
        rules.push(Rule {
            id: id.unwrap_or_default(),
            target: target.into(),
            arn: format!("arn:kvfs:sqs:::{target}"),
            events,
            prefix,
            suffix,
        });
    }
}

pub(crate) fn event(name: &str) -> Result<String, &'static str> {
    match name {
        "put" => Ok("s3:ObjectCreated:*".into()),
        "delete" => Ok("s3:ObjectRemoved:*".into()),
        "tag" => Ok("s3:ObjectTagging:*".into()),
        _ if name.starts_with("s3:") => Ok(name.into()),
        _ => Err("expected put, delete, tag, or a name that begins with s3:"),
    }
}
