//! The flags with which `put`, `cp` and `sync` describe the objects that they upload.

use anyhow::{Result, ensure};
use http::{HeaderMap, HeaderValue, header};
use s3_wire::query::encode;

use super::sides::Sides;
use crate::errors::WrongUsage;

#[derive(clap::Args, Default)]
pub(super) struct Attributes {
    /// Give each uploaded object this tag. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = encoded_tag)]
    tag: Vec<String>,
    /// Give each uploaded object this Cache-Control header, such as max-age=3600.
    #[arg(long, value_name = "VALUE")]
    cache_control: Option<String>,
}

impl Attributes {
    /// Returns whether any attribute is given. Attributes need S3, because the native API would
    /// ignore them.
    pub fn is_set(&self) -> bool {
        !self.tag.is_empty() || self.cache_control.is_some()
    }

    pub fn headers(&self) -> Result<HeaderMap> {
        let mut headers = HeaderMap::new();
        if !self.tag.is_empty() {
            headers.insert(
                "x-amz-tagging",
                HeaderValue::from_bytes(self.tag.join("&").as_bytes())?,
            );
        }
        if let Some(value) = &self.cache_control {
            headers.insert(
                header::CACHE_CONTROL,
                HeaderValue::from_bytes(value.as_bytes())?,
            );
        }
        Ok(headers)
    }

    /// Fails if this kind of copy would ignore the attributes.
    pub fn check(&self, sides: &Sides) -> Result<()> {
        ensure!(
            !self.is_set() || sides.sources.iter().all(|source| source.remote().is_none()),
            WrongUsage("--tag and --cache-control work only in uploads".into())
        );
        Ok(())
    }
}

/// Parses `NAME=VALUE`.
pub(super) fn split_pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.into(), value.into()))
}

/// Returns whether the value of a pair continues with further pairs, as `FR,year=1999` does. Other
/// programs take such lists, and AWS allows none of their separators in a tag.
pub(super) fn is_list(value: &str) -> bool {
    let rest = value.split_once([',', '&', ';']);
    rest.is_some_and(|(_, rest)| rest.contains('='))
}

/// Parses a tag that an object gets.
pub(super) fn split_tag(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = split_pair(text)?;
    if is_list(&value) {
        return Err("expected one NAME=VALUE, and not a list; repeat the argument for each tag");
    }
    Ok((name, value))
}

fn encoded_tag(text: &str) -> Result<String, &'static str> {
    let (name, value) = split_tag(text)?;
    Ok(format!(
        "{}={}",
        encode(name.as_bytes()),
        encode(value.as_bytes())
    ))
}
