//! `kvfs bucket encrypt`: the default encryption of a bucket.

use anyhow::Result;
use clap::Args;
use domain::encryption::{BucketEncryption, DEFAULT_KEY};
use s3_wire::encryption::{Blocked, Configuration};
use serde_json::json;

use crate::bucket_settings::{Change, Settings};
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Encrypt all new objects of a bucket.
#[derive(Args)]
#[command(after_help = "\
Existing objects stay as they are. To encrypt an existing object, copy it onto itself. If you \
lose the master key, you lose the encrypted objects. `kvfs kms list` shows which master key is in \
use.
Examples:
  kvfs bucket encrypt docs                  with the key `default`
  kvfs bucket encrypt docs --key finance    with a key from `kvfs kms create`
  kvfs bucket encrypt docs --show")]
pub struct Encrypt {
    /// Name of the bucket.
    bucket: String,
    /// Use this KMS key (SSE-KMS).
    #[arg(long, value_name = "NAME", group = "action")]
    key: Option<String>,
    /// Stop encrypting new objects whose requests do not ask for it.
    #[arg(long, group = "action")]
    off: bool,
    /// Only show the current setting.
    #[arg(long, group = "action")]
    show: bool,
}

impl Encrypt {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let s3 = session.s3()?;
        let bucket = self.bucket;
        let settings = Settings::of(&s3, &bucket);
        if self.off {
            settings.set(Change::Encryption(None)).await?;
        } else if !self.show {
            let default = BucketEncryption {
                is_kms: self.key.is_some(),
                key_id: self.key,
                has_bucket_key: false,
            };
            settings.set(Change::Encryption(Some(default))).await?;
        }

        let Configuration { default, blocked } = settings.encryption_settings().await?;
        let blocks_sse_c = blocked == Some(Blocked::ClientKeys);
        let block = if blocks_sse_c {
            ", and refuses uploads with SSE-C"
        } else {
            ""
        };
        let key = default.map(|default| default.key_id.unwrap_or(DEFAULT_KEY.into()));
        session.show(
            &json!({ "bucket": bucket, "key": key, "blocks_sse_c": blocks_sse_c }),
            |out, _| match &key {
                Some(key) => writeln!(
                    out,
                    "{bucket}: encrypts new objects with the key {}{block}",
                    OneLine(key)
                ),
                None => writeln!(
                    out,
                    "{bucket}: encrypts only objects whose requests ask for it{block}"
                ),
            },
        )
    }
}
