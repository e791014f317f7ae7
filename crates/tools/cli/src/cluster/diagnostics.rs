//! `kvfs heartbeat`, `kvfs role`, `kvfs events` and `kvfs inspect`.

use admin_api::diagnostics::{Heartbeat, MAX_PAGE_EVENTS, ObjectRecord, RoleInfo};
use admin_api::endpoints::requests::EventPage;
use admin_api::endpoints::{EVENTS, HEARTBEAT, ROLE};
use anyhow::Result;
use clap::Args;
use domain::record::ObjectName;
use domain::sentences;
use domain::{BucketName, ObjectKey};

use super::disk_name;
use crate::objects::target::RemotePath;
use crate::output::Column::{Left, Right};
use crate::output::terminal::OneLine;
use crate::output::{Table, human};
use crate::session::Session;

/// Shows the results of the leader's probes of each node.
pub async fn heartbeat(session: &mut Session<'_>) -> Result<()> {
    let admin = session.admin()?;
    let beat = admin.fetch(&HEARTBEAT).await?;
    let names = disk_name::all(&admin).await;
    session.show(&beat, |out, beat: &Heartbeat| {
        let mut table = Table::new(&[
            Left("NODE"),
            Left("HEALTH"),
            Left("LAST SEEN"),
            Right("LATENCY"),
            Right("FAILS"),
            Right("PROBES"),
        ]);
        for node in &beat.statuses {
            let health = format!("{:?}", node.health);
            let latency = format!("{} ms", node.latency_ms);
            table.row(&[
                &names.name_of(&node.addr),
                &health,
                &node.last_seen,
                &latency,
                &node.consec_fails,
                &node.total_probes,
            ]);

            if let Some(error) = &node.last_error {
                // A leader of release 0.9.0 sends this text with addresses.
                table.note(sentences::name_disks(error, &names));
            }
            if node.gateways_reaching + node.gateways_missing > 0 {
                let reaching = node.gateways_reaching;
                let missing = node.gateways_missing;
                table.note(format!(
                    "reachable from {reaching} gateways, unreachable from {missing}"
                ));
            }
        }
        table.write(out)
    })
}

/// Shows the role of the coordinator that responds, and the address of the leader.
pub async fn role(session: &mut Session<'_>) -> Result<()> {
    let admin = session.admin()?;
    let role = admin.fetch(&ROLE).await?;
    session.show(&role, |out, role: &RoleInfo| match &role.primary_url {
        None => writeln!(out, "{}", role.role),
        Some(primary) => writeln!(out, "{} of {primary}", role.role),
    })
}

/// Show what has happened: lost disks, elections, new keys and buckets.
#[derive(Args)]
#[command(after_help = "\
The store keeps the newest 10,000 events, and 1,000 each of cluster, admin and identity events.

Example: what has happened since event 120, for a program
  kvfs events --after 120 --output json")]
pub struct Events {
    /// Number of events: the newest ones, or the first ones after `--after`.
    #[arg(long, default_value_t = 30, value_parser = page_size())]
    limit: u64,
    /// Only events after the one with this number.
    #[arg(long)]
    after: Option<u64>,
}

fn page_size() -> clap::builder::RangedU64ValueParser {
    clap::value_parser!(u64).range(1..=MAX_PAGE_EVENTS)
}

impl Events {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let page = EventPage {
            after: self.after,
            limit: Some(self.limit),
        };
        let events = session.admin()?.query(&EVENTS, &page).await?;
        let names = disk_name::all(&session.admin()?).await;
        session.show(&events, |out, found| {
            if found.events.is_empty() {
                writeln!(out, "Nothing has happened.")?;
            }
            for event in &found.events {
                // A leader of release 0.9.0 sends this text with addresses.
                let text = sentences::name_disks(&event.text, &names);
                writeln!(out, "{:>6}  {}  {}", event.id, event.time, OneLine(text))?;
            }
            Ok(())
        })
    }
}

/// Show an object's record: its chunks, and the disks that have them.
#[derive(Args)]
#[command(after_help = "Example: kvfs inspect photos/cat.jpg")]
pub struct Inspect {
    /// BUCKET/KEY.
    #[arg(required_unless_present = "object_flag")]
    object: Option<String>,
    /// BUCKET/KEY, as an option.
    #[arg(long = "object", value_name = "OBJECT", conflicts_with = "object")]
    object_flag: Option<String>,
}

impl Inspect {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let target = RemotePath::object(&self.object.or(self.object_flag).unwrap_or_default())?;
        let name = ObjectName {
            bucket: BucketName::parse(&target.bucket)?,
            key: ObjectKey::parse(&target.key)?,
        };
        let record = session.admin()?.inspect(&name).await?;
        let names = disk_name::all(&session.admin()?).await;
        let name_all = |addresses: &[String]| {
            Vec::from_iter(addresses.iter().map(|address| names.name_of(address))).join(" ")
        };
        session.show(&record, |out, record: &ObjectRecord| {
            writeln!(out, "{}/{}", record.bucket, OneLine(&record.key))?;
            writeln!(
                out,
                "size      {} ({} bytes)",
                human(record.size),
                record.size
            )?;
            if let Some(bytes) = record.compressed_bytes {
                writeln!(
                    out,
                    "stored    {} ({bytes} bytes), compressed with zstd",
                    human(bytes)
                )?;
            }
            writeln!(out, "type      {}", OneLine(&record.content_type))?;
            writeln!(out, "etag      {}", record.etag)?;
            writeln!(out, "version   {} of {}", record.version, record.created_at)?;
            if let Some(source) = &record.source {
                let source = OneLine(source);
                writeln!(out, "moving    its bytes are only at the target {source}")?;
            }

            for chunk in &record.chunks {
                writeln!(
                    out,
                    "chunk     {}  {:>10}  {}",
                    chunk.chunk_id,
                    human(chunk.size),
                    OneLine(name_all(&chunk.replicas))
                )?;
            }

            if let Some(scheme) = &record.ec {
                writeln!(
                    out,
                    "stripes   {} data and {} parity shards each",
                    scheme.k, scheme.m
                )?;
            }
            for stripe in &record.stripes {
                writeln!(
                    out,
                    "stripe    {}  {:>10}",
                    stripe.stripe_id,
                    human(stripe.data_len)
                )?;
                for shard in &stripe.shards {
                    writeln!(
                        out,
                        "  shard   {}  {:>10}  {}",
                        shard.chunk_id,
                        human(shard.size),
                        OneLine(name_all(&shard.replicas))
                    )?;
                }
            }

            if record.more {
                let shown = record.chunks.len() + record.stripes.len();
                writeln!(
                    out,
                    "          only the first {shown} chunks or stripes are shown"
                )?;
            }
            Ok(())
        })
    }
}
