//! `kvfs bucket website`.

use admin_api::buckets::summary::{HolderKind, Reach};
use anyhow::Result;
use clap::Args;
use s3_wire::settings::website::Website;
use serde::Deserialize;
use serde_json::json;

use crate::bucket_settings::{Change, Settings};
use crate::session::Session;

/// The arguments.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs bucket website docs                     with index.html and 404.html, unless it is a website
  kvfs bucket website app --error index.html   for a single-page application
  kvfs bucket website docs --off

Visitors get only what the public may read. `aws s3api put-bucket-website` sets redirects.")]
pub struct Serve {
    /// Name of the bucket.
    bucket: String,
    #[command(flatten)]
    pages: Pages,
    /// Stop serving the website. A public bucket stays public through S3.
    #[arg(long, conflicts_with_all = ["index", "error"])]
    off: bool,
}

/// The documents of a website, in a command or in the file of `kvfs apply`.
#[derive(Args, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Pages {
    /// Serve the object with this name when a visitor requests its folder.
    #[arg(long, value_name = "NAME")]
    index: Option<String>,
    /// Serve this object as the error page for missing or forbidden objects. An empty string means
    /// no error page.
    #[arg(long, value_name = "KEY")]
    error: Option<String>,
}

impl Pages {
    /// Returns the website setting with these index and error pages. Its other parts are taken from
    /// `old`.
    pub fn applied_to(&self, old: Option<Website>) -> Result<Website> {
        let names_one = self.index.is_some() || self.error.is_some();
        let usual = || Website {
            index: "index.html".into(),
            error: Some("404.html".into()),
            ..Website::default()
        };
        let mut site = old
            .filter(|site| site.redirect_all.is_none() || !names_one)
            .unwrap_or_else(usual);
        site.index = self.index.clone().unwrap_or(site.index);
        // Remove a leading slash. People write the path of the page's URL, but the object's key has
        // no such slash.
        site.error = self
            .error
            .as_deref()
            .map(|key| key.strip_prefix('/').unwrap_or(key).to_string())
            .or(site.error)
            .filter(|key| !key.is_empty());
        Ok(Website::parse(site.document().as_bytes())?)
    }
}

impl Serve {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let bucket = &self.bucket;
        let s3 = session.s3()?;
        let settings = Settings::of(&s3, bucket);
        let old = settings.website().await?;
        let site = (!self.off)
            .then(|| self.pages.applied_to(old.clone()))
            .transpose()?;
        if site != old {
            settings.set(Change::Website(site.clone())).await?;
        }

        let summary = session.summary(bucket).await?;
        let is_public = summary.access.map_or(summary.brief.is_public, |all| {
            all.iter().any(|holder| {
                holder.kind == HolderKind::Public && holder.permissions.read > Reach::None
            })
        });
        let url = summary.website_url;
        let shown =
            json!({ "bucket": bucket, "website": site, "url": url, "is_public": is_public });
        session.show(&shown, |out, _| {
            let Some(site) = &site else {
                return writeln!(out, "{bucket} is not a website");
            };
            let off = "not served: start the servers with KVFS_WEBSITE_ADDR";
            writeln!(out, "website   {}", url.as_deref().unwrap_or(off))?;
            if let Some(host) = site
                .redirect_all
                .as_ref()
                .and_then(|redirect| redirect.host.as_ref())
            {
                return writeln!(out, "redirect  all requests go to {host}");
            }
            writeln!(out, "index     {}", site.index)?;
            writeln!(out, "error     {}", site.error.as_deref().unwrap_or("none"))?;
            writeln!(out, "rules     {}", site.rules.len())?;
            if !is_public {
                writeln!(
                    out,
                    "next      it is not public: `kvfs bucket access {bucket} --read public`"
                )?;
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_document_can_be_a_path() {
        for (given, key) in [("/404.html", "404.html"), ("/a/b", "a/b"), ("a/b", "a/b")] {
            let pages = Pages {
                index: None,
                error: Some(given.into()),
            };
            assert_eq!(pages.applied_to(None).unwrap().error.as_deref(), Some(key));
        }
    }
}
