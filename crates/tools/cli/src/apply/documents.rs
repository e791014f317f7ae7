//! Reads the document of a bucket setting from a file, in the forms that other tools save.
//!
//! S3 takes XML, but the AWS CLI, the AWS console and `mc` show JSON. That JSON has the names of
//! the XML elements, and puts repeated elements into a list with a plural name. So
//! `{"CORSRules": [{"AllowedMethods": ["GET"]}]}` stands for a `CORSRule` with an `AllowedMethod`.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use bootstrap::text;
use s3_wire::xml::{NAMESPACE, XmlWriter};
use serde_json::{Map, Value};

/// The fields that tools print beside the document.
const IGNORED: [&str; 2] = ["ResponseMetadata", "TransitionDefaultMinimumObjectSize"];

/// The kind of a document.
#[derive(Clone, Copy)]
pub(super) enum Document {
    Cors,
    Lifecycle,
    Website,
}

impl Document {
    /// Reads a file with XML or JSON, and passes it to the parser of S3.
    pub fn read<T>(self, path: &Path, parse: fn(&[u8]) -> s3_wire::error::Result<T>) -> Result<T> {
        let read = || anyhow::Ok(parse(self.xml_of(&text::read(path)?)?.as_bytes())?);
        read().with_context(|| format!("reading {}", path.display()))
    }

    fn xml_of(self, text: &str) -> Result<String> {
        let text = text.trim();
        if text.starts_with('<') {
            return Ok(text.into());
        }
        let (root, list) = match self {
            Self::Cors => ("CORSConfiguration", "CORSRules"),
            Self::Lifecycle => ("LifecycleConfiguration", "Rules"),
            Self::Website => ("WebsiteConfiguration", "RoutingRules"),
        };
        let json: Value = serde_json::from_str(text).context("expected JSON or XML")?;
        ensure!(has_plain_names(&json), "a field has an invalid name");
        let mut fields = match json {
            Value::Object(fields) => fields,
            // The AWS console shows only the list of rules.
            rules => Map::from_iter([(list.to_string(), rules)]),
        };
        fields.retain(|name, _| !IGNORED.contains(&name.as_str()));
        Ok(XmlWriter::document(root, NAMESPACE, |xml| {
            write_fields(xml, &fields);
        }))
    }
}

fn has_plain_names(value: &Value) -> bool {
    match value {
        Value::Array(all) => all.iter().all(has_plain_names),
        Value::Object(fields) => fields.iter().all(|(name, value)| {
            name.bytes().all(|byte| byte.is_ascii_alphanumeric()) && has_plain_names(value)
        }),
        _ => true,
    }
}

fn write_fields(xml: &mut XmlWriter, fields: &Map<String, Value>) {
    for (name, value) in fields {
        if name == "RoutingRules" {
            // In XML, only this list is wrapped in an element of its own.
            xml.element(name, |xml| write(xml, name, value));
        } else {
            write(xml, name, value);
        }
    }
}

fn write(xml: &mut XmlWriter, name: &str, value: &Value) {
    match value {
        Value::Null => {}
        Value::Array(all) => {
            let singular = name.strip_suffix('s').unwrap_or(name);
            all.iter().for_each(|item| write(xml, singular, item));
        }
        Value::Object(fields) => xml.element(name, |xml| write_fields(xml, fields)),
        Value::String(text) => xml.text(name, text),
        other => xml.text(name, other),
    }
}
