//! Metrics of each role at `/metrics`, in addition to those of requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use api::admin::ClusterStatus;
use api::repair::{DataReport, DataState};
use api::usage::BucketUsage;
use api::warning::WarningCode;
use api::{ChunkStore, Clock};
use bootstrap::metrics::{Gauge, Gauges, Metrics};
use consensus::Group;
use domain::view::Health;
use objects::Objects;

/// Adds the metrics of a gateway: its body budget and its nodes.
pub fn gateway(metrics: &Metrics, objects: &Objects) {
    let taken = metrics.gauge(
        "kvfs_chunker_pool_bytes",
        "Bytes of the body budget that requests hold",
    );
    let waiting = metrics.gauge(
        "kvfs_body_budget_waiting",
        "Requests that wait for room in the body budget",
    );
    let nodes = metrics.gauge("kvfs_dns_runtime", "Registered data nodes");
    let healthy = metrics.gauge("kvfs_dns_healthy", "Data nodes whose probes go well");
    let silent = metrics.gauge(
        "kvfs_dns_silent",
        "Data nodes that were silent here for too long, and have not answered since",
    );
    let ready = metrics.gauge("kvfs_ready", "1 if the gateway takes writes");
    let degraded = metrics.counters(
        "kvfs_ec_degraded_read",
        "Reads of stripes that had to compute missing shards",
        &[],
    );
    let forged = metrics.counters(
        "kvfs_decryption_failures",
        "Reads that found changed bytes in an encrypted object",
        &[],
    );
    let (objects, counted) = (objects.clone(), AtomicU64::new(0));
    let counted_forged = AtomicU64::new(0);
    metrics.before_each_scrape(move || {
        let reads = objects.forged_reads();
        forged.add(
            &[],
            reads.saturating_sub(counted_forged.fetch_max(reads, Ordering::Relaxed)),
        );
        let reads = objects.degraded_reads();
        degraded.add(
            &[],
            reads - counted.fetch_max(reads, Ordering::Relaxed).min(reads),
        );
        let (bytes, requests) = objects.budget_use();
        let view = objects.view();
        taken.set(bytes as u64);
        waiting.set(requests as u64);
        nodes.set(view.nodes.len() as u64);
        healthy.set(
            view.nodes
                .iter()
                .filter(|node| node.health == Health::Up)
                .count() as u64,
        );
        silent.set(objects.silent_nodes() as u64);
        ready.set(u64::from(objects.not_ready().is_none()));
        std::future::ready(())
    });
}

/// Adds the metrics of a coordinator: its tables and queues.
fn coordinator(metrics: &Metrics, admin: Arc<dyn Admin>, group: Group) {
    let gauge = |name: &str, help: &str| metrics.gauge(name, help);
    let rows = [
        gauge("kvfs_objects", "Objects"),
        gauge("kvfs_coord_objects", "Objects"),
        gauge("kvfs_coord_buckets", "Buckets"),
        gauge("kvfs_coord_chunks", "Chunk records"),
        gauge("kvfs_coord_leases", "Leases of gateways"),
        gauge("kvfs_coord_log_bytes", "Size of the log's files"),
    ];
    let bytes = [
        gauge("kvfs_logical_bytes", "Bytes of all objects"),
        gauge(
            "kvfs_unique_bytes",
            "Bytes of all chunks, each once however many objects share it",
        ),
        gauge("kvfs_stored_bytes", "Bytes of all copies on nodes"),
    ];
    let state = [
        gauge(
            "kvfs_degraded_chunks",
            "Chunks with fewer good copies than wanted",
        ),
        gauge(
            "kvfs_misplaced_chunks",
            "Chunks with copies where placement does not want them",
        ),
        gauge(
            "kvfs_garbage_chunks",
            "Chunks that nothing refers to, waiting to be deleted",
        ),
        gauge(
            "kvfs_trash_bodies",
            "Bodies without an object, waiting to be emptied",
        ),
        gauge(
            "kvfs_gc_deleted_copies",
            "Copies that garbage collection deleted since the start",
        ),
        gauge(
            "kvfs_gc_spared_copies",
            "Copies that were kept because they were used again",
        ),
        gauge("kvfs_coord_term", "Raft term"),
        gauge(
            "kvfs_coord_applied_index",
            "Last log entry that was applied",
        ),
        gauge(
            "kvfs_coord_checkpointed_index",
            "Last log entry that the tables hold durably",
        ),
    ];
    let health = HealthMetrics::new(metrics);
    let readers = ReaderMetrics::new(metrics);
    metrics.before_each_scrape(move || {
        let (admin, rows, bytes, state) =
            (admin.clone(), rows.clone(), bytes.clone(), state.clone());
        let (health, readers, group) = (health.clone(), readers.clone(), group.clone());
        async move {
            let info = admin.meta_info().await.ok();
            set(
                &bytes,
                info.as_ref()
                    .map(|info| [info.logical_bytes, info.unique_bytes, info.stored_bytes]),
            );
            set(
                &rows,
                info.map(|info| {
                    [
                        info.objects,
                        info.objects,
                        info.buckets,
                        info.chunks,
                        info.leases,
                        info.file_bytes,
                    ]
                }),
            );
            let status = admin.status().await.ok();
            let report = status.as_ref().map(|status| &status.data);
            health.set_warnings(status.as_ref());
            match status.as_ref().and_then(|it| it.rehearsal_age_seconds) {
                Some(seconds) => health.rehearsal_age.set(seconds),
                None => health.rehearsal_age.unknown(),
            }
            readers.set(status.as_ref().filter(|_| group.leads_a_majority()));
            health.set(report, group.leads_a_majority());
            let numbers = status.map(|status| {
                let (gc, log) = (status.gc, status.consensus);
                let queues = [
                    status.degraded,
                    status.misplaced,
                    status.garbage,
                    status.trash,
                ];
                let [degraded, misplaced, garbage, trash] = queues;
                [
                    degraded,
                    misplaced,
                    garbage,
                    trash,
                    gc.copies,
                    gc.spared,
                    log.term,
                    log.applied,
                    log.checkpointed,
                ]
            });
            set(&state, numbers);
        }
    });
}

/// The health report as metrics.
#[derive(Clone)]
struct HealthMetrics {
    safe: Gauge,
    disks_may_fail: Gauge,
    audit_age: Gauge,
    rehearsal_age: Gauge,
    unreadable_objects: Gauge,
    copy_bytes: Gauge,
    speed: Gauge,
    units: Gauges,
    warnings: Gauges,
}

impl HealthMetrics {
    fn new(metrics: &Metrics) -> Self {
        let gauge = |name: &str, help: &str| metrics.gauge(name, help);
        Self {
            safe: gauge(
                "kvfs_data_safe",
                "1 if all data is complete and was compared with the metadata",
            ),
            disks_may_fail: gauge(
                "kvfs_data_disks_may_fail",
                "Disks that may fail at the same time without loss",
            ),
            audit_age: gauge(
                "kvfs_audit_age_seconds",
                "Time since the node with the oldest audit was compared with the metadata",
            ),
            rehearsal_age: gauge(
                "kvfs_restore_rehearsal_age_seconds",
                "Time since the rehearsal of a restore has last worked; only the leader knows it",
            ),
            unreadable_objects: gauge(
                "kvfs_unreadable_objects",
                "Objects that cannot be read at present",
            ),
            copy_bytes: gauge(
                "kvfs_repair_bytes",
                "Bytes that must be copied to complete and to move everything",
            ),
            speed: gauge(
                "kvfs_repair_bytes_per_second",
                "Bytes that repairs copy in a second",
            ),
            units: metrics.gauges(
                "kvfs_repair_units",
                "Chunks and stripes that need work, by urgency",
                "rank",
            ),
            warnings: metrics.gauges(
                "kvfs_warnings",
                "Warnings of the status, by their code; only the leader has any",
                "code",
            ),
        }
    }

    fn set_warnings(&self, status: Option<&ClusterStatus>) {
        for (code, name) in WarningCode::ALL {
            let all = status.iter().flat_map(|status| &status.warnings);
            let count = all.filter(|warning| warning.code == code).count();
            self.warnings.set(name, count as u64);
        }
    }

    /// Updates the metrics. Only the leader probes and audits the nodes. For others, most metrics
    /// are unknown.
    fn set(&self, report: Option<&DataReport>, is_leader: bool) {
        if let Some(report) = report {
            self.units.set("unreadable", report.unreadable);
            self.units.set("critical", report.critical);
            self.units.set("reduced", report.reduced);
            self.units.set("misplaced", report.misplaced);
            self.units.set("waiting", report.waiting);
        }
        let report = report.filter(|_| is_leader);
        let set = |gauge: &Gauge, value: Option<u64>| match value {
            Some(value) => gauge.set(value),
            None => gauge.unknown(),
        };
        let is_safe = |report: &DataReport| u64::from(report.state == DataState::Safe);
        set(&self.safe, report.map(is_safe));
        let disks = report.and_then(|report| report.disks_may_fail);
        set(&self.disks_may_fail, disks.map(u64::from));
        set(&self.audit_age, report.and_then(|it| it.audit_age_seconds));
        set(&self.copy_bytes, report.map(|it| it.copy_bytes));
        set(&self.speed, report.map(|it| it.bytes_per_second));
        let objects = report.and_then(|it| match it.state {
            DataState::Unreadable => it.unreadable_objects,
            _ => Some(0),
        });
        set(&self.unreadable_objects, objects);
    }
}

/// The lag of the targets and mirrors in the status. Their label is `KIND/BUCKET/NAME`.
#[derive(Clone)]
struct ReaderMetrics([Gauges; 2]);

impl ReaderMetrics {
    fn new(metrics: &Metrics) -> Self {
        let all = [
            (
                "kvfs_feed_lag_seconds",
                "Age of the oldest change that waits for a target or mirror",
            ),
            (
                "kvfs_feed_waiting_changes",
                "Changes that wait for a target or mirror",
            ),
        ];
        Self(all.map(|(name, help)| metrics.gauges(name, help, "reader")))
    }

    fn set(&self, status: Option<&ClusterStatus>) {
        for (nth, gauges) in self.0.iter().enumerate() {
            let readers = status.iter().flat_map(|status| &status.readers);
            let numbers = readers.map(|it| {
                (
                    format!("{}/{}/{}", it.kind, it.bucket, it.name),
                    [it.lag_seconds, it.waiting][nth],
                )
            });
            gauges.replace(numbers.collect());
        }
    }
}

/// Adds the metrics of a coordinator's log.
fn log(metrics: &Metrics, group: Group) {
    let last = metrics.gauge("kvfs_wal_last_seq", "Last entry of the metadata's log");
    let batch = metrics.gauge(
        "kvfs_wal_batch_size",
        "Writes to the log that its last sync covered",
    );
    let lag = metrics.gauge(
        "kvfs_wal_durable_lag_seconds",
        "Age of the oldest write that is not synced yet",
    );
    let audited = metrics.gauge(
        "kvfs_audit_log_last_seq",
        "Last entry of the audit log, where one is written",
    );
    let hangs = metrics.gauge(
        "kvfs_coord_disk_hangs",
        "1 while the coordinator's disk does not respond",
    );
    let rolled_back = metrics.gauge(
        "kvfs_coord_rolled_back",
        "Coordinators that have less than they acknowledged, and must be replaced",
    );
    metrics.before_each_scrape(move || {
        hangs.set(u64::from(group.hangs()));
        rolled_back.set(
            group
                .members()
                .iter()
                .filter(|member| member.rolled_back.is_some())
                .count() as u64,
        );
        let commits = group.commits();
        last.set(group.status().last_log);
        batch.set(commits.last_batch);
        lag.set(commits.oldest_waiting.as_secs());
        match group.audited() {
            Some(seq) => audited.set(seq),
            None => audited.unknown(),
        }
        std::future::ready(())
    });
}

/// Adds the age of the newest backup on the data nodes. It is unknown if these backups are switched
/// off, if there is none yet, or if its time is ahead of the clock.
fn backups(metrics: &Metrics, group: Group, settings: &coord::Settings, clock: Arc<dyn Clock>) {
    let age = [metrics.gauge(
        "kvfs_node_backup_age_seconds",
        "Time since the newest backup of the metadata on the data nodes",
    )];
    let is_on = !settings.node_backups.is_zero();
    metrics.before_each_scrape(move || {
        let tables = is_on.then(|| group.stale_read().ok()).flatten();
        let newest = tables.and_then(|tables| meta::backups::newest_state(&tables).ok()?);
        let age_ms = newest.and_then(|it| clock.wall_ms().checked_sub(it.written_ms));
        set(&age, age_ms.map(|age_ms| [age_ms / 1000]));
        std::future::ready(())
    });
}

/// The most buckets in the metrics. Each has up to six time series.
const MAX_MEASURED_BUCKETS: usize = 10_000;

/// Adds the usage and the quota of each bucket that is counted, from this coordinator's tables.
fn buckets(metrics: &Metrics, group: Group) {
    type Number = fn(&BucketUsage) -> Option<u64>;
    #[rustfmt::skip]
    let declared: [(&str, &str, Number); 6] = [
        ("kvfs_bucket_bytes", "Bytes of all versions and unfinished uploads", |it| Some(it.bytes)),
        ("kvfs_bucket_upload_bytes", "Bytes of unfinished uploads", |it| Some(it.upload_bytes)),
        ("kvfs_bucket_objects", "Versions, without delete markers", |it| Some(it.objects)),
        ("kvfs_bucket_quota_bytes", "Limit for the bytes", |it| it.quota.bytes),
        ("kvfs_bucket_quota_objects", "Limit for the versions", |it| it.quota.objects),
        ("kvfs_bucket_history_bytes", "Bytes that its history keeps", |it| it.history_bytes),
    ];
    let all = declared.map(|(name, help, number)| (metrics.gauges(name, help, "bucket"), number));
    metrics.before_each_scrape(move || {
        // If the tables cannot be read, no bucket is shown.
        let tables = group.stale_read().ok();
        let rows = tables
            .as_ref()
            .and_then(|it| meta::usage::page(it, None, MAX_MEASURED_BUCKETS).ok());
        let buckets = rows.into_iter().flatten().map(|(name, row)| {
            let feed = tables
                .as_ref()
                .and_then(|it| meta::feed::of_bucket(it, &name).ok()?);
            BucketUsage::of(&name, row).with_feed(feed)
        });
        let buckets: Vec<_> = buckets.filter(|it| it.is_counted).collect();
        for (gauges, number) in &all {
            let numbers = buckets
                .iter()
                .filter_map(|it| Some((it.bucket.clone(), number(it)?)));
            gauges.replace(numbers.collect());
        }
        std::future::ready(())
    });
}

/// Adds the metrics of the data nodes in this process: chunks and free space. Of several nodes,
/// these are the numbers of the one in the worst state.
pub fn nodes(metrics: &Metrics, nodes: impl Fn() -> Vec<dn::Node> + Send + Sync + 'static) {
    let failed = metrics.gauge(
        "kvfs_dn_disk_failed",
        "1 while its disk fails the check of reads and writes",
    );
    let gauges = [
        metrics.gauge("kvfs_dn_chunks", "Chunks on the node"),
        metrics.gauge("kvfs_dn_free_bytes", "Free bytes of its disk"),
        metrics.gauge("kvfs_dn_total_bytes", "All bytes of its disk"),
        metrics.gauge(
            "kvfs_dn_reserve_bytes",
            "Free bytes below which it takes no more puts",
        ),
        metrics.gauge(
            "kvfs_dn_free_inodes",
            "Files that its file system can still hold",
        ),
        metrics.gauge(
            "kvfs_dn_reserve_inodes",
            "Free inodes below which it takes no more puts",
        ),
        metrics.gauge(
            "kvfs_dn_poisoned",
            "1 after a failed sync: it serves verified reads only",
        ),
    ];
    metrics.before_each_scrape(move || {
        let (nodes, gauges, failed) = (nodes(), gauges.clone(), failed.clone());
        async move {
            let all = futures_util::future::join_all(nodes.iter().map(|it| it.status())).await;
            let all = all.into_iter().flatten();
            let status = all.min_by_key(|it| (it.poisoned.is_none(), it.free_bytes));
            failed.set(nodes.iter().any(|it| it.disk_failure().is_some()).into());
            let numbers = status.map(|status| {
                let poisoned = u64::from(status.poisoned.is_some());
                [
                    status.chunks,
                    status.free_bytes,
                    status.total_bytes,
                    status.reserve_bytes,
                    status.free_inodes,
                    status.reserve_inodes,
                    poisoned,
                ]
            });
            set(&gauges, numbers);
        }
    });
}

/// Adds all metrics of a coordinator in this process.
pub fn all_of_coordinator(
    metrics: &Metrics,
    own: &coord::Coordinator,
    settings: &coord::Settings,
    clock: Arc<dyn Clock>,
) {
    coordinator(metrics, Arc::new(own.clone()), own.group().clone());
    log(metrics, own.group().clone());
    backups(metrics, own.group().clone(), settings, clock);
    if settings.has_bucket_metrics {
        buckets(metrics, own.group().clone());
    }
}

fn set<const N: usize>(gauges: &[Gauge; N], values: Option<[u64; N]>) {
    match values {
        Some(values) => gauges
            .iter()
            .zip(values)
            .for_each(|(gauge, value)| gauge.set(value)),
        None => gauges.iter().for_each(Gauge::unknown),
    }
}
