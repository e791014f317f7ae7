//! `kvfs bucket cors`: the websites whose scripts may send requests to a bucket.

use anyhow::{Result, ensure};
use clap::Args;
use s3_wire::settings::cors::Rule;
use serde_json::json;

use crate::bucket_settings::{Change, Settings};
use crate::errors::NotFound;
use crate::output::Column::Left;
use crate::output::Table;
use crate::session::Session;

/// Show which websites may use a bucket (CORS). With options, change it.
#[derive(Args)]
#[command(after_help = "\
CORS grants no permission. Each request still needs a signature, or a public bucket.
Examples:
  kvfs bucket cors photos --allow https://app.example.org
  kvfs bucket cors photos --allow '*' --methods GET,HEAD
  kvfs bucket cors photos --remove https://app.example.org")]
pub struct Cors {
    /// Name of the bucket.
    bucket: String,
    /// Allow this origin, or change its methods. Can be repeated.
    #[arg(long, value_name = "ORIGIN", value_parser = rule)]
    allow: Vec<Rule>,
    /// Allow the origin only these HTTP methods. Default: all.
    #[arg(long, requires = "allow", value_delimiter = ',', ignore_case = true)]
    #[arg(value_parser = ["GET", "HEAD", "PUT", "POST", "DELETE"])]
    methods: Vec<String>,
    /// Remove this origin from all rules. Can be repeated.
    #[arg(long, value_name = "ORIGIN")]
    remove: Vec<String>,
    /// Remove all rules.
    #[arg(long, conflicts_with_all = ["allow", "methods", "remove"])]
    reset: bool,
}

impl Cors {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let s3 = session.s3()?;
        let bucket = &self.bucket;
        let settings = Settings::of(&s3, bucket);
        let before = settings.cors().await?;
        let rules = self.changed(before.clone())?;
        if rules != before {
            settings.set(Change::Cors(rules.clone())).await?;
        }

        session.show(&json!({ "bucket": bucket, "rules": rules }), |out, _| {
            if rules.is_empty() {
                return writeln!(out, "{bucket}: no CORS rules of its own");
            }
            let mut table = Table::new(&[Left("ORIGINS"), Left("METHODS"), Left("HEADERS")]);
            for rule in &rules {
                table.row_of(
                    [&rule.origins, &rule.methods, &rule.headers].map(|list| list.join(",")),
                );
            }
            table.write(out)
        })
    }

    fn changed(&self, mut rules: Vec<Rule>) -> Result<Vec<Rule>> {
        for origin in &self.remove {
            ensure!(
                rules.iter().any(|rule| rule.origins.contains(origin)),
                NotFound(format!("no rule has the origin {origin:?}"))
            );
        }
        let is_named = |origin: &String| {
            self.remove.contains(origin)
                || self.allow.iter().any(|rule| rule.origins.contains(origin))
        };
        for rule in &mut rules {
            rule.origins.retain(|origin| !is_named(origin));
        }
        rules.retain(|rule| !self.reset && !rule.origins.is_empty());
        for mut rule in self.allow.iter().cloned() {
            if !self.methods.is_empty() {
                rule.methods = self
                    .methods
                    .iter()
                    .map(|method| method.to_uppercase())
                    .collect();
            }
            rules.push(rule);
        }
        Ok(rules)
    }
}

fn rule(origin: &str) -> Result<Rule, &'static str> {
    Rule::for_sites(&[origin]).ok_or("expected * or an origin such as https://app.example.org")
}
