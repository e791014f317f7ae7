//! The settings of the parts that several roles have: data nodes, objects and the coordinator.

use std::path::{Path, PathBuf};

use bootstrap::sizes::{self, Rate, Size};
use domain::chunking::ChunkMode;
use domain::quorum;
use server::config::{CoordinatorConfig, MetricsAccess};

use super::role_reader::RoleReader;
use super::{Read, Settings, declared};

/// The variable for the previous cluster secret. After a change of the secret, it decrypts what was
/// encrypted before.
pub const OLD_SECRET: &str = "KVFS_OLD_CLUSTER_SECRET";

/// Returns the path of a file with a secret. A bare file name that does not exist in the working
/// directory is also looked up where Docker and Podman mount secrets.
pub fn secret_file(path: &Path) -> PathBuf {
    let mounted = Path::new("/run/secrets").join(path);
    let is_bare = path.parent() == Some(Path::new(""));
    if is_bare && !path.exists() && mounted.exists() {
        mounted
    } else {
        path.into()
    }
}

pub fn finish(reader: RoleReader, settings: Settings) -> Read {
    Ok((settings, reader.reader.finish()?))
}

pub fn metrics_access(reader: &mut RoleReader) -> MetricsAccess {
    MetricsAccess {
        is_served: reader.switch("METRICS"),
        token: reader.reader.secret("KVFS_METRICS_TOKEN"),
    }
}

pub fn objects(reader: &mut RoleReader) -> objects::Settings {
    let copies: u8 = reader.number("REPLICAS", "a number of copies, 1 to 16");
    let quorum: u8 = reader.number(
        "QUORUM_WRITE",
        "a number of copies, or 0 for more than half",
    );
    let Size::<u32>(chunk) = reader.number("CHUNK_SIZE", "a size of up to 16MiB, or 0 for 4 MiB");
    let Size::<usize>(budget) = reader.number("BODY_BUDGET", "a size such as 256MiB");
    let mode = reader.text("CHUNK_MODE");
    if !(1..=16).contains(&copies) {
        reader.problem(
            "REPLICAS",
            &copies.to_string(),
            "a number of copies, 1 to 16",
        );
    }

    if quorum > copies {
        reader.problem(
            "QUORUM_WRITE",
            &quorum.to_string(),
            &format!("at most {copies}, the number of copies"),
        );
    }

    if chunk > domain::chunking::MAX_CHUNK_BYTES {
        reader.problem("CHUNK_SIZE", &chunk.to_string(), "at most 16777216 bytes");
    }

    if budget < 2 * domain::chunking::MAX_CHUNK_BYTES as usize {
        reader.problem(
            "BODY_BUDGET",
            &budget.to_string(),
            "at least 33554432 bytes, two of the largest chunks",
        );
    }

    let chunk_mode = ChunkMode::parse(&mode).unwrap_or_else(|| {
        reader.problem("CHUNK_MODE", &mode, "fixed or cdc");
        ChunkMode::Fixed
    });

    let prefer = Some(reader.text("PLACEMENT_PREFER")).filter(|class| !class.is_empty());
    objects::Settings {
        holder: reader.role.prefix.to_lowercase(),
        copies,
        write_quorum: if quorum == 0 {
            quorum::default_write(copies)
        } else {
            quorum
        },
        chunk_bytes: if chunk == 0 {
            domain::chunking::DEFAULT_CHUNK_BYTES
        } else {
            chunk
        },
        chunk_mode,
        prefer,
        shard_bytes: (chunk != 0).then_some(chunk),
        budget_bytes: budget,
        keys: Some(keys(reader)),
        ..objects::Settings::default()
    }
}

fn keys(reader: &mut RoleReader) -> objects::encryption::KeySettings {
    let mut master_keys = objects::encryption::MasterKeys::default();
    if let Some(path) = reader.path("MASTER_KEY_FILE") {
        match cli::read_master_keys(&secret_file(&path)) {
            Ok(keys) => master_keys = keys,
            Err(error) => {
                let expected = format!("a file with master keys: {}", error.root_cause());
                reader.problem("MASTER_KEY_FILE", &path.display().to_string(), &expected);
            }
        }
    }
    // `kvfs server` has not started logging yet, and reports this later with its other warnings.
    if let Some(warning) = master_keys.flaw().map(admin_api::advice::weak_master_key)
        && reader.role.prefix != declared::SERVER.prefix
    {
        tracing::warn!("{warning}");
    }
    objects::encryption::KeySettings {
        entropy: std::sync::Arc::new(bootstrap::SystemEntropy),
        master_keys,
        encrypts_new_buckets: reader.switch("ENCRYPT_NEW_BUCKETS"),
    }
}

pub fn nodes(reader: &mut RoleReader) -> dn::Options {
    dn::Options {
        // Use only an eighth of the file descriptors, because connections need most of them.
        open_segments: usize::try_from(bootstrap::system::file_limit() / 8).unwrap_or(usize::MAX),
        reserve_bytes: reserve_bytes(reader),
        segments: reader.switch("SEGMENTS").then(dn::SegmentSizes::default),
        ..dn::Options::default()
    }
}

/// Reads the settings of a coordinator whose metadata is in `dir`.
pub fn coordinator(reader: &mut RoleReader, dir: &Path) -> CoordinatorConfig {
    CoordinatorConfig {
        loops: coord_loops(reader),
        group: group(reader, dir),
    }
}

/// Returns a warning if the rate of repairs is spelled as bits.
pub fn rate_warning(reader: &mut RoleReader) -> Option<String> {
    let warning = bootstrap::sizes::bits_warning(&reader.given("REPAIR_RATE")?)?;
    Some(format!("the repair rate {warning}"))
}

fn coord_loops(reader: &mut RoleReader) -> coord::Settings {
    let defaults = coord::Settings::default();
    let backups = backups(reader);
    // `kvfs server` has not started logging yet, so this line has no effect there. It reports the
    // warning later with its other warnings.
    if let Some(warning) = rate_warning(reader) {
        tracing::warn!("{warning}");
    }
    coord::Settings {
        repair_after: reader.duration("REPAIR_AFTER"),
        rebalance_after: reader.duration("REBALANCE_AFTER"),
        scrub_period: reader.duration("SCRUB_PERIOD"),
        repair_rate: reader
            .number::<Rate>("REPAIR_RATE", "a size such as 32MiB")
            .0,
        repair_concurrency: concurrency(reader, "REPAIR_CONCURRENCY"),
        rebalance_concurrency: concurrency(reader, "REBALANCE_CONCURRENCY"),
        gc_every: reader.duration("GC_INTERVAL"),
        // With scheduled backups, keep garbage for a while by default, because a backup may still
        // refer to those chunks.
        gc_delay: match &backups {
            Some(_) => reader.duration_or("GC_DELAY", defaults.gc_delay),
            None => reader.duration("GC_DELAY"),
        },
        sweep_every: reader.duration("SWEEP_INTERVAL"),
        sweep_delay: reader.duration("SWEEP_DELAY"),
        backups,
        node_backups_every: reader.duration("NODE_BACKUPS"),
        has_bucket_metrics: reader.switch("BUCKET_METRICS"),
        ..defaults
    }
}

fn concurrency(reader: &mut RoleReader, name: &str) -> usize {
    let expected = format!("a number, 1 to {}", declared::MAX_CONCURRENCY);
    let count = reader.number(name, &expected);
    if !(1..=declared::MAX_CONCURRENCY).contains(&count) {
        reader.problem(name, &count.to_string(), &expected);
    }
    count
}

/// Reads the schedule for backups of the metadata; `None` without a directory, or with an interval
/// of 0.
fn backups(reader: &mut RoleReader) -> Option<coord::BackupSchedule> {
    let dir = reader.text("SNAPSHOT_DIR");
    let every = reader.duration("SNAPSHOT_INTERVAL");
    let keep: u32 = reader.number("SNAPSHOT_KEEP", "a number of backups, at least 1");
    if keep == 0 {
        reader.problem("SNAPSHOT_KEEP", "0", "a number of backups, at least 1");
    }

    let dir = std::path::absolute(&dir)
        .ok()
        .filter(|_| !dir.is_empty() && !every.is_zero())?;
    Some(coord::BackupSchedule { dir, every, keep })
}

fn group(reader: &mut RoleReader, dir: &Path) -> consensus::Settings {
    let defaults = consensus::Settings::new(dir);
    let path = reader.path("WAL_PATH");
    let expected = "a size of at least 1MiB";
    let parse = |text: &str| sizes::parse(text).ok().filter(|bytes| *bytes >= 1 << 20);
    let cache = reader.optional("TABLE_CACHE_BYTES", expected, parse);
    consensus::Settings {
        table_cache_bytes: cache.unwrap_or(defaults.table_cache_bytes),
        preload_bytes: bootstrap::system::usable_memory().unwrap_or(0) / 2,
        change_log: path.and_then(|path| std::path::absolute(path).ok()),
        log_keep: reader.duration("LOG_KEEP"),
        ..defaults
    }
}

/// Reads an address to listen on: `host:port`, or `:port` for all interfaces.
pub fn listener(reader: &mut RoleReader, name: &str) -> String {
    let address = reader.text(name);
    let port = address
        .rsplit_once(':')
        .map(|(_, port)| port.parse::<u16>());
    if !matches!(port, Some(Ok(_))) {
        let expected = "an address such as 127.0.0.1:8080, or :8080 for all interfaces";
        reader.problem(name, &address, expected);
    }
    address
}

/// Reads the data directory and returns its absolute path, or an empty path if it is not set.
pub fn directory(reader: &mut RoleReader) -> PathBuf {
    let text = reader.text("DATA_DIR");
    std::path::absolute(&text).unwrap_or_else(|_| text.into())
}

/// Splits a list at its commas.
pub fn list(text: &str) -> Vec<String> {
    let entries = text
        .split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty());
    entries.map(String::from).collect()
}

fn reserve_bytes(reader: &mut RoleReader) -> Option<u64> {
    let expected = "a size such as 256MiB, or -1 for 1 GiB, but between 2 % and 10 % of the disk";
    let Size::<i64>(bytes) = reader.number("RESERVE_BYTES", expected);
    u64::try_from(bytes).ok()
}
