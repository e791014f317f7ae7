//! The metrics of each part of a process. To add a metric, add a row to one of the tables below.

pub mod latency;

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use admin_api::buckets::history::CursorInfo;
use admin_api::buckets::usage::BucketUsage;
use admin_api::repair::{DataReport, DataState};
use admin_api::status::data_health::HealthCode;
use admin_api::status::warning::WarningCode;
use admin_api::status::{ClusterStatus, MetaInfo};
use api::{ChunkStore, NodeStatus};
use bootstrap::metrics::Value::{Counter, Gauge, Gauges};
use bootstrap::metrics::{ByLabel, Metrics, Row};
use consensus::{FileSizes, Group};
use coord::Coordinator;
use domain::moving::MoveState;
use domain::view::Health;
use futures_util::future::join_all;
use objects::Objects;
use platform::Clock;

#[rustfmt::skip]
const GATEWAY: &[Row<Objects>] = &[
    ("kvfs_chunker_pool_bytes", "Bytes of the body budget that requests hold",
        Gauge(|objects| Some(objects.budget_use().0 as u64))),
    ("kvfs_body_budget_waiting", "Requests waiting for space in the body budget",
        Gauge(|objects| Some(objects.budget_use().1 as u64))),
    ("kvfs_read_cache_bytes", "Bytes of objects that the read cache holds",
        Gauge(|objects| Some(objects.read_cache_use().bytes))),
    ("kvfs_read_cache_hit_bytes", "Bytes that gets have taken from the read cache",
        Counter(|objects| objects.read_cache_use().hit_bytes)),
    ("kvfs_read_cache_miss_bytes", "Bytes that gets have not found in the read cache",
        Counter(|objects| objects.read_cache_use().missed_bytes)),
    ("kvfs_dns_runtime", "Registered data nodes",
        Gauge(|objects| Some(objects.view().nodes.len() as u64))),
    ("kvfs_dns_healthy", "Data nodes that pass their health probes",
        Gauge(|objects| count(&objects.view().nodes, |node| node.health == Health::Up))),
    ("kvfs_dns_silent",
        "Data nodes that were silent here for too long, and have not responded since",
        Gauge(|objects| Some(objects.silent_nodes() as u64))),
    ("kvfs_ec_degraded_read", "Reads of stripes that had to compute missing shards",
        Counter(Objects::degraded_reads)),
    ("kvfs_decryption_failures", "Reads that found changed bytes in an encrypted object",
        Counter(Objects::forged_reads)),
];

#[rustfmt::skip]
const START: &[Row<Option<Objects>>] = &[
    ("kvfs_ready", "1 if the gateway accepts writes",
        Gauge(|serving| {
            Some(serving.as_ref().is_some_and(|objects| objects.not_ready().is_none()).into())
        })),
];

#[rustfmt::skip]
const TABLES: &[Row<Option<MetaInfo>>] = &[
    ("kvfs_objects", "Objects",
        Gauge(|info| Some(info.as_ref()?.objects))),
    ("kvfs_coord_objects", "Objects",
        Gauge(|info| Some(info.as_ref()?.objects))),
    ("kvfs_coord_buckets", "Buckets",
        Gauge(|info| Some(info.as_ref()?.buckets))),
    ("kvfs_coord_chunks", "Chunk records",
        Gauge(|info| Some(info.as_ref()?.chunks))),
    ("kvfs_coord_leases", "Leases of gateways",
        Gauge(|info| Some(info.as_ref()?.leases))),
    ("kvfs_coord_table_bytes", "Size of the file with the tables",
        Gauge(|info| Some(info.as_ref()?.file_bytes))),
    ("kvfs_logical_bytes", "Bytes of all objects",
        Gauge(|info| Some(info.as_ref()?.logical_bytes))),
    ("kvfs_unique_bytes", "Bytes of all chunks, each once however many objects share it",
        Gauge(|info| Some(info.as_ref()?.unique_bytes))),
    ("kvfs_stored_bytes", "Bytes of all copies on disks",
        Gauge(|info| Some(info.as_ref()?.stored_bytes))),
];

#[rustfmt::skip]
const CLUSTER: &[Row<ClusterSample>] = &[
    ("kvfs_degraded_chunks", "Chunks with fewer good copies than wanted",
        Gauge(|state| Some(state.status()?.degraded))),
    ("kvfs_misplaced_chunks", "Chunks with copies where placement does not want them",
        Gauge(|state| Some(state.status()?.misplaced))),
    ("kvfs_garbage_chunks", "Chunks that nothing refers to, waiting to be deleted",
        Gauge(|state| Some(state.status()?.garbage))),
    ("kvfs_trash_bodies", "Bodies without an object, waiting to be emptied",
        Gauge(|state| Some(state.status()?.trash))),
    ("kvfs_gc_deleted_copies", "Copies that garbage collection deleted since the start",
        Gauge(|state| Some(state.status()?.gc.copies))),
    ("kvfs_gc_spared_copies", "Copies that were kept because they were used again",
        Gauge(|state| Some(state.status()?.gc.spared))),
    ("kvfs_coord_term", "Raft term",
        Gauge(|state| Some(state.status()?.consensus.term))),
    ("kvfs_coord_applied_index", "Last log entry that was applied",
        Gauge(|state| Some(state.status()?.consensus.applied))),
    ("kvfs_coord_checkpointed_index", "Last log entry that the tables hold durably",
        Gauge(|state| Some(state.status()?.consensus.checkpointed))),
    ("kvfs_data_safe", "1 if all data is complete and was compared with the metadata",
        Gauge(|state| Some((state.data()?.state == DataState::Safe).into()))),
    ("kvfs_data_moving", "1 if the data is unsafe only because a move has yet to fetch objects",
        Gauge(ClusterSample::is_moving)),
    ("kvfs_move_remote_objects", "Objects whose bytes are only at the source of a move",
        Gauge(|state| state.of_moves(|of| of.remote.count))),
    ("kvfs_move_remote_bytes", "Bytes that moves have yet to fetch from their sources",
        Gauge(|state| state.of_moves(|of| of.remote.bytes))),
    ("kvfs_move_lost_objects", "Objects that were not fetched, and that their source lacks",
        Gauge(|state| state.of_moves(|of| of.lost.count))),
    ("kvfs_move_freed_bytes", "Bytes that the current moves have deleted at their sources",
        Gauge(|state| state.of_moves(|of| of.freed.bytes))),
    ("kvfs_move_bytes_per_second", "Bytes that moves fetch per second",
        Gauge(|state| state.of_moves(|of| of.bytes_per_second))),
    ("kvfs_data_disks_may_fail", "Disks that may fail at the same time without loss",
        Gauge(|state| state.data()?.disks_may_fail.map(u64::from))),
    ("kvfs_compression_saved_bytes",
        "Bytes that compression saves, before deduplication and without redundancy",
        Gauge(|state| Some(state.status()?.compression.saved_bytes()))),
    ("kvfs_usable_bytes", "Bytes of large objects that still fit; only the leader knows it",
        Gauge(|state| Some(state.status()?.space.as_ref()?.usable_bytes))),
    ("kvfs_usable_protected_bytes", "The part of the usable bytes that gets the full protection",
        Gauge(|state| Some(state.status()?.space.as_ref()?.protected_bytes))),
    ("kvfs_redundancy_domains_may_fail", "Failure domains whose loss the full protection survives",
        Gauge(|state| Some(state.status()?.space.as_ref()?.domains_may_fail.into()))),
    ("kvfs_audit_age_seconds",
        "Time since the node with the oldest audit was compared with the metadata",
        Gauge(|state| state.data()?.inventory_age_seconds)),
    ("kvfs_long_passes", "Long background passes that the status shows as running",
        Gauge(|state| Some(state.data()?.passes.len() as u64))),
    ("kvfs_restore_rehearsal_age_seconds",
        "Time since a restore test last succeeded; only the leader knows it",
        Gauge(|state| state.status()?.restore_test_age_seconds)),
    ("kvfs_node_backup_age_seconds",
        "Time since the newest backup of the metadata on the data nodes",
        Gauge(|state| state.backup_age_seconds)),
    ("kvfs_unreadable_objects", "Objects that cannot be read right now",
        Gauge(ClusterSample::unreadable_objects)),
    ("kvfs_repair_bytes", "Bytes that must be copied to complete and to move everything",
        Gauge(|state| Some(state.data()?.copy_bytes))),
    ("kvfs_repair_bytes_per_second", "Bytes that repairs copy per second",
        Gauge(|state| Some(state.data()?.bytes_per_second))),
    ("kvfs_unconverted_bytes", "Bytes that are stored as copies until they can become stripes",
        Gauge(|state| Some(state.data()?.unconverted_bytes))),
    ("kvfs_repair_units", "Chunks and stripes that need work, by urgency",
        Gauges("rank", ClusterSample::repair_units)),
    ("kvfs_warnings", "Warnings of the status, by their code; only the leader has any",
        Gauges("code", ClusterSample::warnings)),
    ("kvfs_offsite_point_age_seconds", "Age of the newest complete point at another site",
        Gauges("backup", |state| state.by_site(|site| site.point_age_seconds))),
    ("kvfs_offsite_check_age_seconds", "Time since a backup at another site last passed its check",
        Gauges("backup", |state| state.by_site(|site| site.check_age_seconds))),
    ("kvfs_feed_lag_seconds", "Age of the oldest change that waits for a target or mirror",
        Gauges("reader", |state| state.by_reader(|reader| Some(reader.lag_seconds)))),
    ("kvfs_feed_waiting_changes", "Changes that wait for a target or mirror",
        Gauges("reader", |state| state.by_reader(|reader| Some(reader.waiting)))),
    ("kvfs_replication_failed_objects", "Objects that a replication rule could not copy",
        Gauges("reader", |state| state.by_reader(|reader| reader.failed))),
];

#[rustfmt::skip]
const FILES: &[Row<FileSizes>] = &[
    ("kvfs_coord_log_bytes", "Size of the log's files",
        Gauge(|sizes| Some(sizes.log_bytes))),
];

#[rustfmt::skip]
const LOG: &[Row<Group>] = &[
    ("kvfs_wal_last_seq", "Last entry of the metadata's log",
        Gauge(|group| Some(group.status().last_log))),
    ("kvfs_wal_batch_size", "Writes to the log that its last sync covered",
        Gauge(|group| Some(group.commits().last_batch))),
    ("kvfs_wal_durable_lag_seconds", "Age of the oldest write that is not synced yet",
        Gauge(|group| Some(group.commits().oldest_waiting.as_secs()))),
    ("kvfs_audit_log_last_seq", "Last entry of the audit log, where one is written",
        Gauge(Group::change_log_index)),
    ("kvfs_coord_disk_hangs", "1 while the coordinator's disk does not respond",
        Gauge(|group| Some(group.hangs().into()))),
    ("kvfs_coord_rolled_back",
        "Coordinators that have less than they acknowledged, and must be replaced",
        Gauge(|group| count(&group.members(), |member| member.rolled_back.is_some()))),
];

#[rustfmt::skip]
const BUCKETS: &[Row<Vec<BucketUsage>>] = &[
    ("kvfs_bucket_bytes", "Bytes of all versions and unfinished uploads",
        Gauges("bucket", |all| by_bucket(all, |usage| Some(usage.bytes)))),
    ("kvfs_bucket_upload_bytes", "Bytes of unfinished uploads",
        Gauges("bucket", |all| by_bucket(all, |usage| Some(usage.upload_bytes)))),
    ("kvfs_bucket_objects", "Versions, without delete markers",
        Gauges("bucket", |all| by_bucket(all, |usage| Some(usage.objects)))),
    ("kvfs_bucket_quota_bytes", "Limit for the bytes",
        Gauges("bucket", |all| by_bucket(all, |usage| usage.quota.bytes))),
    ("kvfs_bucket_quota_objects", "Limit for the versions",
        Gauges("bucket", |all| by_bucket(all, |usage| usage.quota.objects))),
    ("kvfs_bucket_history_bytes", "Bytes that its history keeps",
        Gauges("bucket", |all| by_bucket(all, |usage| usage.history_bytes))),
];

#[rustfmt::skip]
const NODES: &[Row<NodeSample>] = &[
    ("kvfs_dn_disk_failed", "1 while its disk fails the check of reads and writes",
        Gauge(|disks| Some(disks.has_failed_disk.into()))),
    ("kvfs_dn_chunks", "Chunks on the node",
        Gauge(|disks| Some(disks.worst.as_ref()?.chunks))),
    ("kvfs_dn_free_bytes", "Free bytes of its disk",
        Gauge(|disks| Some(disks.worst.as_ref()?.free_bytes))),
    ("kvfs_dn_total_bytes", "Capacity of its disk in bytes",
        Gauge(|disks| Some(disks.worst.as_ref()?.total_bytes))),
    ("kvfs_dn_reserve_bytes", "Free bytes below which it accepts no more puts",
        Gauge(|disks| Some(disks.worst.as_ref()?.reserve_bytes))),
    ("kvfs_dn_free_inodes", "Files that its file system can still hold",
        Gauge(|disks| Some(disks.worst.as_ref()?.free_inodes))),
    ("kvfs_dn_reserve_inodes", "Free inodes below which it accepts no more puts",
        Gauge(|disks| Some(disks.worst.as_ref()?.reserve_inodes))),
    ("kvfs_dn_poisoned", "1 after a failed sync: it serves verified reads only",
        Gauge(|disks| Some(disks.worst.as_ref()?.poisoned.is_some().into()))),
];

/// Timeout for the status of a data node, so that a hanging disk does not hide the metrics of all
/// other disks.
const STATUS_WITHIN: Duration = Duration::from_secs(5);

/// Maximum number of buckets in the metrics. Each has up to six time series.
const MAX_MEASURED_BUCKETS: usize = 10_000;

/// Adds the metrics with which an alert can notice that a server is stuck in its startup. `serving`
/// returns the object service once the startup is complete.
pub fn start(metrics: &Metrics, serving: impl Fn() -> Option<Objects> + Send + Sync + 'static) {
    metrics.table(START, move || ready(serving()));
}

/// Adds the metrics of a gateway.
pub fn gateway(metrics: &Metrics, objects: &Objects) {
    let objects = objects.clone();
    metrics.table(GATEWAY, move || ready(objects.clone()));
}

/// Adds the metrics of a coordinator in this process.
pub fn all_of_coordinator(
    metrics: &Metrics,
    coordinator: &Coordinator,
    settings: &coord::Settings,
    clock: Arc<dyn Clock>,
) {
    let own = coordinator.clone();
    metrics.table(TABLES, move || {
        let own = own.clone();
        async move { own.meta_info().await.ok() }
    });

    let own = coordinator.clone();
    let has_backups = !settings.node_backups_every.is_zero();
    metrics.table(CLUSTER, move || {
        let own = own.clone();
        let age = backup_age_seconds(own.group(), &*clock).filter(|_| has_backups);
        async move {
            ClusterSample {
                status: own.status().await.ok(),
                is_leader: own.group().leads_a_majority(),
                backup_age_seconds: age,
            }
        }
    });

    let group = coordinator.group().clone();
    metrics.table(FILES, move || {
        let group = group.clone();
        async move { group.file_sizes().await }
    });

    let group = coordinator.group().clone();
    metrics.table(LOG, move || ready(group.clone()));

    if settings.has_bucket_metrics {
        let group = coordinator.group().clone();
        // If the tables cannot be read, no bucket is shown.
        metrics.table(BUCKETS, move || {
            ready(counted_buckets(&group).unwrap_or_default())
        });
    }
}

/// Adds the metrics of the data nodes in this process.
pub fn nodes(metrics: &Metrics, nodes: impl Fn() -> Vec<dn::Node> + Send + Sync + 'static) {
    metrics.table(NODES, move || {
        let nodes = nodes();
        async move {
            let asked = nodes
                .iter()
                .map(|node| tokio::time::timeout(STATUS_WITHIN, node.status()));
            let all = join_all(asked).await;
            NodeSample {
                worst: all
                    .into_iter()
                    .filter_map(|status| status.ok()?.ok())
                    .min_by_key(|status| (status.poisoned.is_none(), status.free_bytes)),
                has_failed_disk: nodes.iter().any(|node| node.disk_failure().is_some()),
            }
        }
    });
}

struct NodeSample {
    /// Of several nodes, the metrics show the one in the worst state.
    worst: Option<NodeStatus>,
    has_failed_disk: bool,
}

struct ClusterSample {
    status: Option<ClusterStatus>,
    is_leader: bool,
    backup_age_seconds: Option<u64>,
}

impl ClusterSample {
    fn status(&self) -> Option<&ClusterStatus> {
        self.status.as_ref()
    }

    /// Returns the report on the health of the stored data. Only the leader has one, because only
    /// it probes the data nodes and compares their files with the metadata.
    fn data(&self) -> Option<&DataReport> {
        self.is_leader.then_some(&self.status()?.data)
    }

    fn unreadable_objects(&self) -> Option<u64> {
        let data = self.data()?;
        let lost_at_sources = self.of_moves(|of| of.lost.count)?;
        match data.state {
            DataState::Unreadable if !data.are_disks_safe() => {
                Some(data.unreadable_objects? + lost_at_sources)
            }
            _ => Some(lost_at_sources),
        }
    }

    fn is_moving(&self) -> Option<u64> {
        let verdict = self.status()?.verdict.as_ref().filter(|_| self.is_leader)?;
        Some((verdict.code == HealthCode::Moving).into())
    }

    /// Returns the sum of a number over all buckets that move in from other stores.
    fn of_moves(&self, number: fn(&MoveState) -> u64) -> Option<u64> {
        Some(self.status()?.moves.iter().map(number).sum())
    }

    fn repair_units(&self) -> ByLabel {
        let Some(ClusterStatus { data, .. }) = self.status() else {
            return ByLabel::new();
        };
        ByLabel::from([
            ("unreadable".into(), data.unreadable),
            ("critical".into(), data.critical),
            ("reduced".into(), data.reduced),
            ("misplaced".into(), data.misplaced),
            ("waiting".into(), data.waiting),
        ])
    }

    fn warnings(&self) -> ByLabel {
        let all = self.status().map_or(&[][..], |status| &status.warnings);
        WarningCode::ALL
            .into_iter()
            .filter_map(|(code, name)| {
                Some((name.into(), count(all, |warning| warning.code == code)?))
            })
            .collect()
    }

    fn by_site(&self, age: fn(&admin_api::status::OffsiteInfo) -> Option<u64>) -> ByLabel {
        let sites = self.status.iter().flat_map(|status| &status.offsite);
        sites
            .filter_map(|site| Some((site.name.clone(), age(site)?)))
            .collect()
    }

    /// Returns a number for each reader of a bucket's change feed: webhooks, replication targets
    /// and mirrors. The label is `KIND/BUCKET/NAME`.
    fn by_reader(&self, number: fn(&CursorInfo) -> Option<u64>) -> ByLabel {
        let readers = self
            .status
            .iter()
            .filter(|_| self.is_leader)
            .flat_map(|status| &status.readers);
        readers
            .filter_map(|reader| {
                Some((
                    format!("{}/{}/{}", reader.kind, reader.bucket, reader.name),
                    number(reader)?,
                ))
            })
            .collect()
    }
}

/// Returns the age of the newest metadata backup. Returns `None` if there is no backup yet, or if
/// its time is ahead of the clock.
fn backup_age_seconds(group: &Group, clock: &dyn Clock) -> Option<u64> {
    let newest = meta::backups::newest_restorable(&group.stale_read().ok()?).ok()??;
    Some(clock.wall_ms().checked_sub(newest.written_ms)? / 1000)
}

fn counted_buckets(group: &Group) -> Option<Vec<BucketUsage>> {
    let tables = group.stale_read().ok()?;
    let rows = meta::usage::page(&tables, None, MAX_MEASURED_BUCKETS).ok()?;
    let buckets = rows.into_iter().map(|(name, row)| {
        let feed = meta::feed::of_bucket(&tables, &name).ok().flatten();
        BucketUsage::of(&name, row).with_feed(feed)
    });
    Some(buckets.filter(|usage| usage.is_counted).collect())
}

fn by_bucket(all: &[BucketUsage], number: fn(&BucketUsage) -> Option<u64>) -> ByLabel {
    all.iter()
        .filter_map(|usage| Some((usage.bucket.clone(), number(usage)?)))
        .collect()
}

fn count<T>(all: &[T], counts: impl Fn(&T) -> bool) -> Option<u64> {
    Some(all.iter().filter(|item| counts(item)).count() as u64)
}
