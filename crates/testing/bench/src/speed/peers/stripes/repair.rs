//! The phase that measures how a repair and the clients share the machine.

use std::time::{Duration, Instant};

use admin_api::endpoints::STATUS;
use anyhow::{Context, Result, ensure};
use client::HttpAdmin;
use harness::report::{goal, number};

use super::clients::Clients;
use super::model::{Model, SHARD};
use crate::speed::peers::kept::limit;
use crate::speed::peers::limits::compare;
use crate::speed::peers::options::length;

/// Pause between two requests for the status.
const POLL: Duration = Duration::from_millis(500);

/// Number of replicas of a small object.
const COPIES: u64 = 3;

/// Takes one disk away, and measures the repair alone, beside puts and beside gets. Does not wait
/// for the end of the repair, and puts the disk back.
pub async fn run(model: &mut Model) -> Result<()> {
    model.run_with(&[("KVFS_REPAIR_AFTER", "5s")]).await?;
    let (endpoint, length) = (model.endpoint(), length(20)?);
    let clients = Clients::small_puts()?;
    let mut puts = clients.run_for(&endpoint, length / 2).await;
    puts.show("small puts before the loss");
    let readers = clients.gets_of(&puts);
    let mut gets = readers.run_for(&endpoint, length / 4).await;
    gets.show("small gets before the loss");

    let disks = model.machines.iter().map(|machine| machine.disks.len());
    let (disks, counts) = (disks.sum::<usize>() as u64, model.counts().await?);
    let lost_shards = counts.shards / disks;
    // A shard that was written directly is as long as a small object, so the status cannot tell
    // them apart. The disk's share of the replicas is skipped instead, with a margin.
    let is_written = model.written_objects()?.is_some();
    let skipped = is_written.then_some(counts.chunks * COPIES / disks * 11 / 10);
    let mut watch = Watch::new(model.machines[0].admin()?, length, lost_shards / 4).await?;
    let disk = model.machines[0].disks.last().context("no disk")?.clone();
    let aside = disk.with_extension("lost");
    std::fs::rename(&disk, &aside)?;

    let loads = [
        ("puts", Clients::small_puts()?, puts.per_second()),
        ("gets", readers, gets.per_second()),
    ];
    let outcome = measure(model, &mut watch, skipped, loads).await;
    model.stop().await;
    std::fs::rename(aside, disk)?;
    outcome
}

/// Measures one window without clients, and one for each load, whose undisturbed rate is given.
async fn measure(
    model: &Model,
    watch: &mut Watch,
    skipped: Option<u64>,
    loads: [(&str, Clients, f64); 2],
) -> Result<()> {
    let endpoint = model.endpoint();
    watch.until_stripes_are_repaired(skipped).await?;
    let alone = watch.window("repair without clients").await?;
    for (name, clients, usual) in loads {
        let title = format!("repair beside {name}");
        let (mut tally, rate) = clients.beside(&endpoint, watch.window(&title)).await;
        tally.show(&format!("small {name} during the repair"));
        let share = format!("share of their rate that {name} keep");
        compare(&share, [tally.per_second(), usual], "a second", 0.6);
        let share = format!("share of its rate that the repair keeps beside {name}");
        compare(&share, [rate?, alone], "files a second", 0.33);
    }
    let value = format!("{} times, by {} in all", watch.rises, watch.risen_by);
    goal(
        "`incomplete` rose during the repair",
        value,
        "never",
        watch.rises == 0,
    );
    model.show_memory()
}

/// The progress of the repair at one time.
#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    /// The shards and replicas that the leader has created.
    files: u64,
    bytes: u64,
    incomplete: u64,
}

/// Follows the repair in the status.
struct Watch {
    admin: HttpAdmin,
    last: Sample,
    /// The longest time of a window.
    length: Duration,
    /// The number of files after which a window ends early, so that all windows fit into the repair
    /// of a small store.
    most_files: u64,
    rises: u64,
    risen_by: u64,
}

impl Sample {
    async fn take(admin: &HttpAdmin) -> Result<Self> {
        let status = admin.fetch(&STATUS).await?;
        let health = status.health.context("the status has no summary")?;
        Ok(Self {
            at: Instant::now(),
            files: status.repair.replicas,
            bytes: status.repair.bytes,
            incomplete: health.counts.incomplete,
        })
    }
}

impl Watch {
    async fn new(admin: HttpAdmin, length: Duration, most_files: u64) -> Result<Self> {
        Ok(Self {
            last: Sample::take(&admin).await?,
            admin,
            length,
            most_files,
            rises: 0,
            risen_by: 0,
        })
    }

    /// Takes the next sample, and returns the previous one.
    async fn advance(&mut self) -> Result<Sample> {
        // waits: between polls of the progress
        tokio::time::sleep(POLL).await;
        let next = Sample::take(&self.admin).await?;
        ensure!(next.files >= self.last.files, "the leader has changed");
        Ok(std::mem::replace(&mut self.last, next))
    }

    /// Waits until most new files are shards. The replicas of small objects, which may come first,
    /// are cheaper to repair. With `skipped`, waits until more than that many files are repaired.
    async fn until_stripes_are_repaired(&mut self, skipped: Option<u64>) -> Result<()> {
        let (lost, first) = (Instant::now(), self.last);
        loop {
            let before = self.advance().await?;
            let (files, bytes) = (
                self.last.files - before.files,
                self.last.bytes - before.bytes,
            );
            let has_begun = match skipped {
                Some(skipped) => self.last.files - first.files > skipped,
                None => files > 0 && bytes >= files * SHARD / 2,
            };
            if has_begun {
                number(
                    "the repair of stripes began after",
                    format!("{:.1?}", lost.elapsed()),
                );
                return Ok(());
            }
            ensure!(lost.elapsed() < limit()?, "no stripe is repaired");
        }
    }

    /// Prints and returns the files that are created per second in the next window.
    async fn window(&mut self, name: &str) -> Result<f64> {
        let first = self.last;
        while first.at.elapsed() < self.length && self.last.files - first.files < self.most_files {
            let before = self.advance().await?;
            let rise = self.last.incomplete.saturating_sub(before.incomplete);
            self.rises += u64::from(rise > 0);
            self.risen_by += rise;
        }
        let (last, took) = (self.last, self.last.at - first.at);
        let files = last.files - first.files;
        let rate = files as f64 / took.as_secs_f64();
        let value = format!(
            "{rate:.0} files a second for {took:.1?}, {} bytes each; incomplete {}, then {}",
            (last.bytes - first.bytes) / files.max(1),
            first.incomplete,
            last.incomplete
        );
        number(name, value);
        Ok(rate)
    }
}
