//! The commands that read the change feed of a bucket, and what they share.

pub(crate) mod moment;
pub(crate) mod restore;
pub(crate) mod snapshot;
pub(crate) mod undo;
pub(crate) mod watch;
pub(crate) mod webhooks;

use anyhow::{Context, Result};
use api::changes::ChangesPage;
use api::history::CursorInfo;
use client::S3;
use client::s3::S3Path;
use domain::BucketName;
use http::{HeaderMap, Method};
use serde::de::DeserializeOwned;

use crate::output::span;
use crate::output::terminal::OneLine;

/// A bucket, or those of its keys that have a prefix.
#[derive(Clone)]
pub(crate) struct Keys {
    pub bucket: String,
    pub prefix: String,
}

impl Keys {
    /// Parses `BUCKET` or `BUCKET/PREFIX`, with or without `s3://`.
    pub fn parse(text: &str) -> Result<Self> {
        let path = text.strip_prefix("s3://").unwrap_or(text);
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        BucketName::parse(bucket)?;
        Ok(Self {
            bucket: bucket.into(),
            prefix: prefix.into(),
        })
    }

    /// Returns whether their bucket is known to have a history.
    pub async fn has_history(&self, s3: &S3) -> bool {
        let page = self.page(s3, &[("history", "true")]).await;
        page.is_ok_and(|page| page.restorable_since.is_some())
    }

    /// Returns a page of their changes.
    async fn page(&self, s3: &S3, query: &[(&str, &str)]) -> Result<ChangesPage> {
        self.send_request(
            s3,
            Method::GET,
            &[&[("changes", "")], query].concat(),
            Vec::new(),
        )
        .await
    }

    async fn send_request<T: DeserializeOwned>(
        &self,
        s3: &S3,
        method: Method,
        query: &[(&str, &str)],
        body: Vec<u8>,
    ) -> Result<T> {
        let place = S3Path {
            bucket: &self.bucket,
            key: b"",
            query: &[query, &[("prefix", &self.prefix)]].concat(),
        };
        let (_, document) = s3
            .send_request(method, place, HeaderMap::new(), body)
            .await?;
        serde_json::from_slice(&document).context("this gateway has no change feeds: upgrade it")
    }
}

/// Says in one line how far a snapshot, target or mirror is behind.
pub(crate) fn describe(cursor: &CursorInfo) -> String {
    let lag = span(cursor.lag_seconds);
    let mut state = match cursor {
        CursorInfo { is_lost: true, .. } => "lost, because its changes are gone".into(),
        _ if cursor.kind == "snapshot" => {
            format!("of {}, {} changes ago", cursor.created_at, cursor.waiting)
        }
        CursorInfo {
            is_comparing: true, ..
        } => format!("has compared for {lag}"),
        CursorInfo {
            waiting: 0,
            problem: Some(_),
            ..
        } => "no changes wait".into(),
        CursorInfo { waiting: 0, .. } => "up to date".into(),
        _ => format!("{} changes wait, the oldest for {lag}", cursor.waiting),
    };
    if cursor.missed > 0 {
        state += &format!("; {} were left out", cursor.missed);
    }
    if let Some(problem) = &cursor.problem {
        state += &format!("; {}", OneLine(problem));
    }
    format!(
        "{:<9} {} of {}: {state}",
        cursor.kind, cursor.name, cursor.bucket
    )
}
