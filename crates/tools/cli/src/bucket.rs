//! `kvfs mb`, `kvfs rb`, `kvfs bucket` and `kvfs usage`.

mod access;
mod cors;
mod create;
mod differences;
mod encrypt;
mod fork;
pub(crate) mod history;
mod info;
pub(crate) mod lifecycle;
mod limit;
mod lock;
pub(crate) mod notify;
pub(crate) mod quota;
pub(crate) mod replicate;
pub(crate) mod rewrite;
pub(crate) mod usage;
mod versions;
pub(crate) mod website;

use admin_api::buckets::storage_policy::PolicyJson;
use admin_api::endpoints::requests::WhichBucket;
use admin_api::endpoints::{BUCKET_POLICY, SET_BUCKET_POLICY};
use anyhow::Result;
use clap::{Args, Subcommand};
use domain::BucketName;

pub use self::create::{Mb, Rb};
use crate::session::Session;

/// Create and fork buckets, and show or change their access and settings.
#[derive(Subcommand)]
pub enum Bucket {
    /// Create a bucket.
    Create(Mb),
    /// Remove a bucket.
    Remove(Rb),
    /// Create a writable copy of a bucket's current or earlier state, without copying data.
    Fork(fork::Fork),
    /// List the running and recent forks, or cancel one.
    Forks(fork::Forks),
    /// Show how a bucket's objects are stored. With options, change it.
    Redundancy(Policy),
    /// Convert the existing objects of a bucket to its current redundancy, in the background.
    Rewrite(rewrite::Rewrite),
    /// List the buckets, with their settings and your permissions.
    List,
    /// Show who has access to a bucket, and what protects its objects.
    Info(info::Info),
    /// Show who may use a bucket, and why. With options, change it.
    Access(access::Access),
    /// Show how far back a bucket can be restored. With options, change it.
    History(history::History),
    /// Show whether a bucket keeps old versions. With `on` or `off`, change it.
    Versions(versions::Versions),
    /// Show the rules that delete objects of a bucket. With options, add or replace a rule.
    Lifecycle(lifecycle::Lifecycle),
    /// Show for how long object lock protects new versions. With options, change that period.
    Lock(lock::Lock),
    /// Show which websites may use a bucket (CORS). With options, change it.
    Cors(cors::Cors),
    /// Show which events a bucket sends to webhooks and brokers. With options, change it.
    Notify(notify::Notify),
    /// Show how a bucket is replicated to other sites. With options, change it.
    Replicate(replicate::Replicate),
    /// Serve a bucket as a static website.
    Website(website::Serve),
    /// Encrypt all new objects of a bucket.
    Encrypt(encrypt::Encrypt),
    /// Show whether a bucket's new objects are compressed. With a setting, change it.
    Compression(crate::compression::BucketCompression),
    /// Show how much a bucket may contain. With options, change it.
    Quota(quota::Quota),
    /// Show how many buckets each account may have. With a number, change it.
    Limit(limit::Limit),
}

impl Bucket {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        match self {
            Bucket::Create(create) => create.run_over_s3(session).await,
            Bucket::Remove(remove) => remove.run(session).await,
            Bucket::Fork(fork) => fork.run(session).await,
            Bucket::Forks(forks) => forks.run(session).await,
            Bucket::Lock(lock) => lock.run(session).await,
            Bucket::Cors(cors) => cors.run(session).await,
            Bucket::Notify(notify) => notify.run(session).await,
            Bucket::Replicate(replicate) => replicate.run(session).await,
            Bucket::Redundancy(policy) => policy.run(session).await,
            Bucket::Rewrite(rewrite) => rewrite.run(session).await,
            Bucket::Encrypt(encrypt) => encrypt.run(session).await,
            Bucket::Compression(compression) => compression.run(session).await,
            Bucket::Quota(quota) => quota.run(session).await,
            Bucket::Limit(limit) => limit.run(session).await,
            Bucket::Website(website) => website.run(session).await,
            Bucket::List => info::list(session).await,
            Bucket::Info(info) => info.run(session).await,
            Bucket::Access(access) => access.run(session).await,
            Bucket::History(history) => history.run(session).await,
            Bucket::Versions(versions) => versions.run(session).await,
            Bucket::Lifecycle(lifecycle) => lifecycle.run(session).await,
        }
    }
}

/// Show how a bucket's objects are stored. With options, change it.
#[derive(Args)]
#[command(after_help = "\
These settings are the bucket's storage policy. A request can override them, and the server's \
settings apply to whatever the policy leaves open. The policy affects only new objects. To \
convert existing objects, run `kvfs bucket rewrite`.
Examples:
  kvfs bucket redundancy photos                     show it
  kvfs bucket redundancy photos --ec 4+2            new objects in stripes of 4 + 2 shards
  kvfs bucket redundancy photos --copies 2 -W 1     or in two copies, acknowledged at one
  kvfs bucket redundancy photos --reset             as configured again")]
pub struct Policy {
    /// Name of the bucket.
    bucket: String,
    /// Erasure coding with K data and M parity shards, as in `4+2`. M disks may fail.
    #[arg(long, value_name = "K+M", conflicts_with = "copies")]
    ec: Option<String>,
    /// Number of copies of each chunk.
    #[arg(long)]
    copies: Option<u8>,
    /// Number of durable copies before a write succeeds.
    #[arg(short = 'W', long, value_name = "COPIES")]
    write_quorum: Option<u8>,
    /// Number of copies that must agree before a read succeeds.
    #[arg(short = 'R', long, value_name = "COPIES")]
    read_quorum: Option<u8>,
    /// Remove the bucket's storage policy, so that the store's default redundancy applies.
    #[arg(long, conflicts_with_all = ["ec", "copies", "write_quorum", "read_quorum"])]
    reset: bool,
}

impl Policy {
    async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let Self {
            bucket,
            ec,
            copies,
            write_quorum,
            read_quorum,
            reset,
        } = self;
        let admin = session.admin()?;
        let name = BucketName::parse(&bucket)?;
        let new = PolicyJson {
            ec,
            copies,
            write_quorum,
            read_quorum,
        };
        if reset || new != PolicyJson::default() {
            let policy = new.policy().map_err(anyhow::Error::msg)?;
            admin
                .call(&SET_BUCKET_POLICY, &WhichBucket::new(&name), &policy.into())
                .await?;
        }

        let policy = admin
            .query(&BUCKET_POLICY, &WhichBucket::new(&name))
            .await?;

        session.show(&policy, |out, policy| {
            let part =
                |what: &str, number: Option<u8>| number.map(|number| format!("{what} {number}"));
            let scheme = policy
                .ec
                .as_ref()
                .map(|scheme| format!("stripes of {scheme}"));
            let parts = [
                scheme,
                part("copies", policy.copies),
                part("W", policy.write_quorum),
                part("R", policy.read_quorum),
            ];
            let parts: Vec<_> = parts.into_iter().flatten().collect();
            if parts.is_empty() {
                writeln!(
                    out,
                    "{bucket}: no policy for its redundancy, so the store's default applies"
                )
            } else {
                writeln!(out, "{bucket}: {}", parts.join(", "))
            }
        })
    }
}
