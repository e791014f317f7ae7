//! `mc version`, `mc ilm` and `mc event`: each reads a setting of a bucket, and writes it back.

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use client::s3::S3Path;
use client::{NativeError, S3};
use domain::ChunkId;
use http::{HeaderMap, Method, StatusCode};
use s3_wire::settings::{lifecycle, notification};
use s3_wire::xml::{Element, NAMESPACE, XmlWriter};
use serde_json::Value;

use super::{Mc, unknown};
use crate::lifecycle::ROOT;

/// A subresource of a bucket.
struct Setting<'a> {
    s3: S3,
    bucket: &'a str,
    name: &'a str,
}

impl Mc {
    pub(super) async fn version(&self, verb: &str, target: &str) -> Result<String> {
        const VERSIONING: &str = "VersioningConfiguration";
        let setting = self.setting(target, "versioning")?;
        if verb != "info" {
            let status = if verb == "enable" {
                "Enabled"
            } else {
                "Suspended"
            };
            let document =
                XmlWriter::document(VERSIONING, NAMESPACE, |xml| xml.text("Status", status));
            setting.send(Method::PUT, document).await?;
        }
        let document = setting.send(Method::GET, String::new()).await?;
        let root = Element::parse(&document, VERSIONING)?;
        Ok(match root.text_of("Status")? {
            Some(status) => format!("{target} versioning is {}", status.to_lowercase()),
            None => format!("{target} is un-versioned"),
        })
    }

    /// Returns the rules after the change.
    pub(super) async fn ilm(&self, verb: &str, target: &str) -> Result<String> {
        let setting = self.setting(target, "lifecycle")?;
        let old = match setting.send(Method::GET, String::new()).await {
            Err(NativeError::Refused {
                status: StatusCode::NOT_FOUND,
                ..
            }) if ["add", "import"].contains(&verb) => Vec::new(),
            found => lifecycle::parse(&found?)?,
        };
        let mut rules = old.clone();
        match verb {
            "add" => rules.extend(Some(self.lifecycle_rule()?).filter(|new| !old.contains(new))),
            "import" => {
                let given: Value = serde_json::from_reader(std::io::stdin())
                    .context("reading the rules from standard input")?;
                let document = XmlWriter::document(ROOT, NAMESPACE, |xml| {
                    write_json("Rule", &given["Rules"], xml)
                });
                rules = lifecycle::parse(document.as_bytes())?;
            }
            "remove" | "rm" if self.has(&["all"]) && self.has(&["force"]) => rules.clear(),
            "remove" | "rm" => {
                rules.retain(|rule| rule.id != self.flag("id"));
                ensure!(rules != old, "no rule has this --id");
            }
            "list" | "ls" => {}
            _ => return Err(unknown(&format!("ilm {verb}"))),
        }

        let document = XmlWriter::document(ROOT, NAMESPACE, |xml| lifecycle::write(&rules, xml));
        if rules.is_empty() {
            setting.send(Method::DELETE, String::new()).await?;
        } else if rules != old {
            setting.send(Method::PUT, document.clone()).await?;
        }
        Ok(document)
    }

    /// Returns the rules after the change.
    pub(super) async fn event(&self, verb: &str, target: &str, arns: &[&str]) -> Result<String> {
        let setting = self.setting(target, "notification")?;
        let old = notification::parse(&setting.send(Method::GET, String::new()).await?)?;
        let mut rules = old.clone();
        match (verb, arns) {
            ("add", &[arn]) => {
                let new = self.event_rule(arn)?;
                if old.iter().any(|rule| is_same_rule(rule, &new)) {
                    ensure!(
                        self.has(&["p", "ignore-existing"]),
                        "this rule exists; pass --ignore-existing to treat that as a success"
                    );
                } else {
                    rules.push(new);
                }
            }
            ("remove" | "rm", &[arn]) if self.has(&["event", "prefix", "suffix"]) => {
                let named = self.event_rule(arn)?;
                rules.retain(|rule| !is_same_rule(rule, &named));
                ensure!(rules != old, "there is no such rule");
            }
            ("remove" | "rm", &[arn]) => rules.retain(|rule| rule.arn != arn),
            ("remove" | "rm", &[]) if self.has(&["force"]) => rules.clear(),
            ("list" | "ls", &[]) => {}
            _ => return Err(unknown(&format!("event {verb}"))),
        }

        if rules != old {
            setting
                .send(Method::PUT, notification::document(&rules))
                .await?;
        }
        let lines = rules.iter().map(|rule| {
            format!(
                "{}   {}   {}*{}",
                rule.arn,
                rule.events.join(","),
                rule.prefix,
                rule.suffix
            )
        });
        Ok(Vec::from_iter(lines).join("\n"))
    }

    fn lifecycle_rule(&self) -> Result<lifecycle::Rule> {
        let number = |name: &str| {
            let parsed = self.flags.get(name).map(|text| text.parse::<u32>());
            parsed
                .transpose()
                .with_context(|| format!("--{name}: expected a number"))
        };
        let days = number("expire-days")?.or(number("expiry-days")?);
        let markers = self
            .has(&["expire-delete-marker"])
            .then_some(lifecycle::Expire::OnlyMarkers);
        ensure!(
            days.is_none() || markers.is_none(),
            "--expire-delete-marker needs a rule without --expire-days"
        );
        let mut rule = lifecycle::Rule {
            is_enabled: true,
            filter: lifecycle::Filter {
                prefix: self.flag("prefix").into(),
                ..lifecycle::Filter::default()
            },
            expire: days.map(lifecycle::Expire::Days).or(markers),
            old_versions: number("noncurrent-expire-days")?,
            keep_versions: number("noncurrent-expire-newer")?.unwrap_or(0),
            ..lifecycle::Rule::default()
        };
        rule.id = self.rule_id(&serde_json::to_vec(&rule)?);
        Ok(rule)
    }

    fn event_rule(&self, arn: &str) -> Result<notification::Rule> {
        let mut rule = notification::Rule {
            arn: arn.into(),
            prefix: self.flag("prefix").into(),
            suffix: self.flag("suffix").into(),
            ..notification::Rule::default()
        };
        let words = self
            .flags
            .get("event")
            .map_or("put,delete,get", String::as_str);
        for word in words.split(',') {
            let group = match word {
                "put" => "ObjectCreated",
                "delete" => "ObjectRemoved",
                "get" => "ObjectAccessed",
                _ => bail!("--event has {word:?}; expected put, delete or get"),
            };
            rule.events.push(format!("s3:{group}:*"));
        }
        rule.id = self.rule_id(&serde_json::to_vec(&rule)?);
        Ok(rule)
    }

    /// Returns the id of a new rule. The default id depends on the rule's content, so that a
    /// repeated script adds no second rule.
    fn rule_id(&self, content: &[u8]) -> String {
        let given = self.flags.get("id").cloned();
        given.unwrap_or_else(|| format!("{:.20}", ChunkId::of(content).to_hex()))
    }

    fn setting<'a>(&self, target: &'a str, name: &'a str) -> Result<Setting<'a>> {
        // A rule must not apply to the whole bucket if its author has named a folder.
        let Some((s3, bucket, "")) = self.open(target)? else {
            bail!("{target}: expected ALIAS/BUCKET; a rule takes --prefix");
        };
        Ok(Setting { s3, bucket, name })
    }
}

impl Setting<'_> {
    async fn send(&self, method: Method, document: String) -> Result<Bytes, NativeError> {
        let path = S3Path {
            bucket: self.bucket,
            key: b"",
            query: &[(self.name, "")],
        };
        let (_, reply) = self
            .s3
            .send_request(method, path, HeaderMap::new(), document)
            .await?;
        Ok(reply)
    }
}

fn is_same_rule(one: &notification::Rule, other: &notification::Rule) -> bool {
    one.arn == other.arn
        && one.events == other.events
        && one.prefix == other.prefix
        && one.suffix == other.suffix
}

/// Writes the JSON of `mc ilm export` as XML. Its lists have plural names, such as `Tags`.
fn write_json(name: &str, value: &Value, xml: &mut XmlWriter) {
    match value {
        Value::Null => {}
        Value::Array(items) => {
            for item in items {
                write_json(name.trim_end_matches('s'), item, xml);
            }
        }
        Value::Object(fields) => xml.element(name, |xml| {
            for (name, value) in fields {
                write_json(name, value, xml);
            }
        }),
        Value::String(text) => xml.text(name, text),
        other => xml.text(name, other),
    }
}
