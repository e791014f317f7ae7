//! `kvfs cluster plan`: estimates the usable space, the fault tolerance and the hardware needs of a
//! store on given servers and disks.

use std::io::{self, Write};

use admin_api::status::space::SpaceReport;
use anyhow::{Context, Result, ensure};
use bootstrap::sizes;
use clap::Args;
use dn::free_space::FreeSpace;
use domain::capacity::{self, Disk, Layout};
use domain::redundancy::{COPIED_BYTES, StoreRedundancy};
use domain::sizing::Contents;
use domain::sizing::limits::Size;
use domain::{Scheme, quorum};
use membership::votes;
use serde::Serialize;

use crate::output::{self, human, span};
use crate::session::Session;

/// These limits are far beyond any store, and keep all sums below 2⁶⁴.
const MAX_DISKS: usize = 2000;
const MAX_DISK_BYTES: u64 = 1 << 50;
const MAX_OBJECTS: u64 = 1_000_000_000_000;

/// A server's default numbers of copies of a chunk and of Raft voters.
const COPIES: u8 = 3;
const VOTERS: usize = 3;

/// The arguments.
#[derive(Args)]
#[command(after_help = "\
Each server is a failure domain. The figures are estimates for a full store.
Examples:
  kvfs cluster plan 6x4TB                       one server with six disks
  kvfs cluster plan 8x20TB --servers 3          three equal servers
  kvfs cluster plan 2x8TB 2x8TB 4TB,2x16TB      three unequal ones
  kvfs cluster plan 4x20TB --servers 4 --redundancy 9+3 --output json")]
pub struct Plan {
    /// The disks of each server, such as `8x20TB` or `4TB,2x8TB`.
    #[arg(required = true, value_name = "DISKS", value_parser = parse_server)]
    disks: Vec<Server>,
    /// Plan for this many servers with each of the given lists of disks.
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    servers: u16,
    /// The redundancy: `auto`, `copies`, `EC:N` for N parity shards, or a scheme such as `4+2`.
    #[arg(long, default_value = "auto")]
    redundancy: String,
    /// The average size of the large objects, which fill the store.
    #[arg(long, value_name = "SIZE", default_value = "64MiB", value_parser = sizes::parse::<u64>)]
    object_size: u64,
    /// Add the metadata of this many small objects.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    #[arg(value_parser = objects)]
    small_objects: u64,
}

fn objects(text: &str) -> Result<u64> {
    let count = crate::bucket::quota::count(text)?;
    anyhow::ensure!(count <= MAX_OBJECTS, "expected at most {MAX_OBJECTS}");
    Ok(count)
}

/// The sizes of the disks in a server.
#[derive(Clone)]
struct Server(Vec<u64>);

#[derive(Serialize)]
struct Report {
    servers: usize,
    disks: usize,
    raw_bytes: u64,
    space: SpaceReport,
    /// The number of servers that may be down. With more, reads or writes can fail.
    servers_may_stop: usize,
    /// The SSD space that each server needs.
    ssd_bytes: u64,
    /// The highest memory need of any server.
    memory_bytes: u64,
    /// `None` if a lost disk cannot be rebuilt.
    rebuild_seconds: Option<u64>,
    /// Warnings about space that this set of disks would waste, and about limits that a full store
    /// would reach.
    warnings: Vec<String>,
}

impl Plan {
    /// Runs the command.
    pub fn run(self, session: &mut Session<'_>) -> Result<()> {
        session.show(&self.report()?, show)
    }

    fn report(&self) -> Result<Report> {
        let repeats = usize::from(self.servers);
        let count = repeats
            * self
                .disks
                .iter()
                .map(|server| server.0.len())
                .sum::<usize>();
        ensure!(count <= MAX_DISKS, "a plan has at most {MAX_DISKS} disks");
        ensure!(
            self.object_size > COPIED_BYTES,
            "large objects have more than 1 MiB; count the others with --small-objects"
        );
        let servers: Vec<_> = (0..repeats).flat_map(|_| &self.disks).collect();
        let counts: Vec<_> = servers.iter().map(|server| server.0.len()).collect();
        let mut disks = Vec::new();
        for (nth, server) in servers.iter().enumerate() {
            disks.extend(server.0.iter().map(|size| empty_disk(nth, *size)));
        }
        let layout = Layout {
            disks: &disks,
            scheme: self.scheme(&counts)?,
            copies: COPIES,
            quorum: count.min(quorum::default_write(COPIES).into()) as u8,
        };

        let space = SpaceReport::of(&layout);
        let contents = Contents {
            small_objects: self.small_objects,
            large_objects: space.usable_bytes / self.object_size,
            large_bytes: space.usable_bytes,
            scheme: layout.scheme,
            copies: space.small_copies as u8,
        };
        let mut all = layout.fill().taken_bytes.into_iter();
        let taken: Vec<Vec<u64>> = counts
            .iter()
            .map(|count| all.by_ref().take(*count).collect())
            .collect();
        let sums = || taken.iter().map(|server| server.iter().sum::<u64>());
        let largest_share = sums().max().unwrap_or(0) as f64 / sums().sum::<u64>() as f64;
        let spare_votes = votes::possible(servers.len(), VOTERS) / 2;
        Ok(Report {
            servers: servers.len(),
            disks: count,
            raw_bytes: servers.iter().flat_map(|server| &server.0).sum(),
            servers_may_stop: spare_votes.min(space.domains_may_fail as usize),
            ssd_bytes: contents.rows().ssd_bytes(),
            memory_bytes: contents.memory_bytes(largest_share),
            rebuild_seconds: (space.disks_may_fail > 0).then(|| rebuild_seconds(&layout, &taken)),
            warnings: warnings(&layout, &contents),
            space,
        })
    }

    fn scheme(&self, counts: &[usize]) -> Result<Option<Scheme>> {
        let setting = self.redundancy.parse::<StoreRedundancy>().ok();
        let scheme =
            match setting.context("--redundancy is not auto, copies, EC:1 to EC:8, or a scheme")? {
                StoreRedundancy::Scheme(scheme) => scheme,
                setting => return Ok(setting.scheme(counts)),
            };
        let shards = scheme.shards();
        ensure!(
            shards <= counts.iter().sum::<usize>(),
            "{scheme} needs {shards} disks"
        );
        Ok(Some(scheme))
    }
}

fn parse_server(text: &str) -> Result<Server> {
    let mut disks = Vec::new();
    for group in text.split(',') {
        let (count, size) = group.split_once(['x', 'X', '×']).unwrap_or(("1", group));
        let count = count.trim().parse::<usize>().ok();
        let count = count.filter(|count| (1..=MAX_DISKS - disks.len()).contains(count));
        let count =
            count.with_context(|| format!("expected 1 to {MAX_DISKS} disks, as in 8x20TB"))?;
        let size: u64 = sizes::parse(size)?;
        ensure!(
            ((1 << 20)..=MAX_DISK_BYTES).contains(&size),
            "expected disks of 1MiB to 1PiB, as in 8x20TB"
        );
        disks.extend(std::iter::repeat_n(size, count));
    }
    Ok(Server(disks))
}

fn empty_disk(server: usize, size: u64) -> Disk {
    let reserve = FreeSpace::new(None).reserve(platform::disk::Space {
        free: size,
        total: size,
        free_inodes: u64::MAX,
        total_inodes: 0,
        device: 0,
    });
    Disk {
        domain: server.to_string(),
        pool: None,
        used_bytes: 0,
        weight: capacity::weight(size),
        writable_bytes: Some(size - reserve),
    }
}

fn warnings(layout: &Layout<'_>, contents: &Contents) -> Vec<String> {
    let rows = contents.rows();
    let size = Size {
        versions: rows.objects,
        units: rows.chunks + rows.stripes,
        disks: layout.disks.len() as u64,
    };
    let limits = size.excess().into_iter().chain(size.warnings());
    let mut warnings: Vec<_> = limits.map(|text| format!("when full, {text}")).collect();

    // The disks of any store fill up at slightly different times, so warn only if more than 5 % of
    // the data would have to be stored as copies because too few disks have space for a stripe.
    let filled = layout.fill();
    let copied = filled.usable_bytes - filled.regular_bytes;
    if let Some(scheme) = layout.scheme
        && copied > filled.usable_bytes / 20
    {
        warnings.push(format!(
            "only {} get {scheme}: then the smaller disks are full, and {} are stored as copies",
            human(filled.regular_bytes),
            human(copied)
        ));
    }
    let free_space: u64 = layout
        .disks
        .iter()
        .filter_map(|disk| disk.writable_bytes)
        .sum();
    let unused = free_space.saturating_sub(filled.taken_bytes.iter().sum());
    if unused > free_space / 20 {
        let parts = if layout.disks_by_domain().len() > 1 {
            "servers"
        } else {
            "disks"
        };
        warnings.push(format!(
            "{} stay unused: each object needs several {parts}, and the smaller ones fill up first",
            human(unused)
        ));
    }
    warnings
}

/// Returns the time for the slowest rebuild of a disk, if only the repair rate limits it. `taken`
/// has the bytes on the disks of each server.
fn rebuild_seconds(layout: &Layout<'_>, taken: &[Vec<u64>]) -> u64 {
    let protection = layout.protection();
    let others = layout.disks.len() - 1;
    let has_spare = layout.has_spare_disk();
    let busiest = |server: &Vec<u64>| {
        let writers = if !has_spare {
            1
        } else if protection.files.is_multiple_of(taken.len()) {
            // A stripe has the same number of shards on every server. To keep it so, the lost
            // shards are rebuilt only on the other disks of the same server.
            (server.len() - 1).max(1)
        } else {
            others
        };
        let lost = server.iter().copied().max().unwrap_or(0);
        let moved = lost * (protection.needed() as u64 + u64::from(has_spare));
        (lost / writers as u64).max(moved / others as u64)
    };
    taken.iter().map(busiest).max().unwrap_or(0) / coord::Settings::default().repair_rate
}

fn show(out: &mut dyn Write, report: &Report) -> io::Result<()> {
    writeln!(
        out,
        "disks     {}, with {} in all",
        report.disks,
        human(report.raw_bytes)
    )?;
    output::space(out, "space", &report.space)?;
    writeln!(
        out,
        "small     objects take {} times their size",
        report.space.small_copies
    )?;
    writeln!(
        out,
        "servers   any {} of {} may stop while reads and writes go on",
        report.servers_may_stop, report.servers
    )?;
    writeln!(
        out,
        "SSD       {} for the metadata in each server",
        human(report.ssd_bytes)
    )?;
    writeln!(
        out,
        "memory    {} in the largest server",
        human(report.memory_bytes)
    )?;
    if let Some(time) = report.rebuild_seconds.map(span) {
        writeln!(out, "rebuild   at least {time} for a full disk")?;
    }
    for warning in &report.warnings {
        writeln!(out, "warning   {warning}")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        plan: Plan,
    }

    fn printed(arguments: &str) -> Result<String> {
        let line = CommandLine::try_parse_from(["plan"].into_iter().chain(arguments.split(' ')))?;
        let mut out = Vec::new();
        show(&mut out, &line.plan.report()?)?;
        Ok(String::from_utf8(out)?)
    }

    #[test]
    fn plans_layouts_and_refuses_wrong_ones() {
        #[rustfmt::skip]
        let cases = [
            ("10TiB",                    "9.80 TiB usable with 1 copy\n"),
            ("6x10TiB",                  "39.2 TiB usable with 4+2\n"),
            ("6x10TiB",                  "any 2 disks, but not of a server"),
            ("6x10TiB",                  "at least 22 h"),
            ("10TiB,2x20TiB",            "19.6 TiB usable with 3 copies, but only 9.80 TiB"),
            ("2x10TiB --servers 3",      "the loss of another server can destroy objects"),
            ("2x10TiB --servers 3",      "any 1 of 3 may stop"),
            ("6x10TiB 6x10TiB",          "any 0 of 2 may stop"),
            ("8x10TiB --servers 3",      "157 TiB usable with 6+3"),
            ("12x20TB --servers 12",     "chunks and stripes, and its estimated limit is"),
            ("6x4TB 4TB 4TB",            "17.8 TiB stay unused: each object needs several servers"),
            ("5x20TB,500GB",             "only 1.78 TiB get 4+2"),
            ("2000x1PiB",                "usable with 8+4"),
            ("5x1TB --redundancy 4+2",   "needs 6 disks"),
            ("5x1TB --redundancy raid",  "is not auto"),
            ("5x1TB --object-size 0",    "more than 1 MiB"),
            ("6x1TB --object-size 1MiB", "more than 1 MiB"),
            ("0x1TB",                    "expected 1 to 2000 disks"),
            ("3x8",                      "expected disks of 1MiB"),
            ("99x1TB --servers 99",      "at most 2000 disks"),
        ];
        for (arguments, part) in cases {
            let text = printed(arguments).unwrap_or_else(|error| error.to_string());
            assert!(text.contains(part), "{arguments}: {text}");
        }
    }

    #[test]
    fn plan_beyond_the_supported_size_says_so() {
        #[rustfmt::skip]
        let cases = [
            ("4x20TB --servers 3",                        true),
            ("8x20TB --servers 6",                        true),
            ("8x20TB --redundancy copies",                true),
            ("2x1TB --servers 3 --small-objects 11000000", true),
            ("6x20TB",                                    false),
            ("2x8TB --servers 3 --small-objects 5000000", false),
        ];
        for (arguments, is_too_large) in cases {
            let text = printed(arguments).unwrap();
            let says_so = text.contains("exceeds the supported size") && text.contains("85 TB");
            assert_eq!(says_so, is_too_large, "{arguments}: {text}");
        }
    }
}
