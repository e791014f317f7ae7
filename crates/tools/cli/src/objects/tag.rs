//! `kvfs tag`: shows and changes the tags of an object.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use clap::Args;
use client::s3::S3Path;
use http::{HeaderMap, Method};
use s3_wire::xml::{NAMESPACE, XmlWriter};
use serde_json::json;

use super::attributes::split_tag;
use super::target::RemotePath;
use crate::errors::NotFound;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Show or change the tags of an object.
#[derive(Args)]
#[command(after_help = "\
Tags that you do not name stay as they are.
Examples:
  kvfs tag photos/cat.jpg
  kvfs tag photos/cat.jpg album=pets --remove draft")]
pub struct Tag {
    /// BUCKET/KEY.
    object: String,
    /// Add these tags, or change their values.
    #[arg(value_name = "NAME=VALUE", value_parser = split_tag)]
    tags: Vec<(String, String)>,
    /// Remove the tag with this name. Can be repeated.
    #[arg(long, value_name = "NAME")]
    remove: Vec<String>,
}

impl Tag {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let target = RemotePath::object(&self.object)?;
        let store = super::api::s3(session)?;
        let before = store.tags(&target.bucket, &target.listed()).await?;

        let mut tags = before.clone();
        for name in &self.remove {
            ensure!(
                before.contains_key(name),
                NotFound(format!(
                    "the object has no tag {name:?}; nothing was changed"
                ))
            );
            tags.remove(name);
        }
        tags.extend(self.tags);
        if tags != before {
            let path = S3Path {
                bucket: &target.bucket,
                key: &target.key,
                query: &[("tagging", "")],
            };
            session
                .s3()?
                .send_request(Method::PUT, path, HeaderMap::new(), document(&tags))
                .await?;
        }

        let shown = json!({ "object": target.to_string(), "tags": tags });
        session.show(&shown, |out, _| {
            if tags.is_empty() {
                return writeln!(out, "{} has no tags", OneLine(&target));
            }
            tags.iter()
                .try_for_each(|(name, value)| writeln!(out, "{}={}", OneLine(name), OneLine(value)))
        })
    }
}

fn document(tags: &BTreeMap<String, String>) -> String {
    XmlWriter::document("Tagging", NAMESPACE, |xml| {
        xml.element("TagSet", |xml| {
            for (name, value) in tags {
                xml.element("Tag", |xml| {
                    xml.text("Key", name);
                    xml.text("Value", value);
                });
            }
        });
    })
}
