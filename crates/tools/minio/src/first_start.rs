//! Copies MinIO's *volume*, the data on all its drives, into a new store, before the store serves
//! any client. A *blocker* is an item that stops the copy until the user repairs or skips it.
//!
//! Records in the metadata ([`marks`]) say that the copy has begun, and that it is complete. In
//! between, each start continues the copy. Afterwards no start copies from the volume, so objects
//! that clients delete from kvfs do not come back. Nothing is copied into a store that already had
//! buckets before the copy began.

mod check;
mod estimate;
mod later;
mod marks;
mod prepare;
mod resume;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use admin_api::endpoints::SET_STORE_REDUNDANCY;
use admin_api::status::servers::NewRedundancy;
use anyhow::{Context, Result, ensure};
use client::{Endpoint, S3};
use domain::redundancy::StoreRedundancy;
use server::extension::Store;
use tokio::task::JoinHandle;
use transfer::remote::{Credentials, Remote, Settings};
use transfer::{Amount, Options, Report, SkipSyntax, Transfer};

pub(crate) use self::estimate::Target;
use self::marks::{BEGUN, CAUGHT_UP, COMPLETE, GUARDED, PREPARED, VOLUME};
pub(crate) use self::marks::{KEEP, NoVolume, check_plain_start};
use self::prepare::Paced;
pub(crate) use self::prepare::{DEFAULT_RATE, RATE};
use crate::blocker::Skips;
use crate::extras::{Extras, Source, quota};
use crate::folders;
use crate::identities::is_root_disabled;
use crate::volume::{Contents, OTHER_WAY, SYSTEM, Volume};

/// The environment variable that lists the items to leave out, as `kvfs import --skip` does.
pub(crate) const SKIP: &str = "KVFS_IMPORT_SKIP";

/// Number of objects that are copied at the same time. It is high so that many commits share one
/// disk sync.
const JOBS: usize = 128;

/// The same number for a server whose memory for bodies is below [`SMALL_BUDGET_BYTES`]. More jobs
/// need more threads and larger commits, whose memory the allocator keeps for a second.
const FEW_JOBS: usize = 32;

/// The memory for bodies that follows from a `KVFS_MEMORY` of 512 MiB.
const SMALL_BUDGET_BYTES: usize = 256 << 20;

/// Interval between lines about the progress.
const REPORT_EVERY: Duration = Duration::from_secs(5);

/// Maximum number of differences that an error names.
const MAX_NAMED: usize = 20;

/// The import of a volume.
#[derive(Clone)]
pub(crate) struct FirstStart {
    pub volume: Arc<Volume>,
    pub target: Target,
    /// Whether this process has begun or continued the copy.
    pub has_begun: Arc<AtomicBool>,
    /// Whether the user has named the reverse proxies, or has said that there are none.
    pub knows_proxies: bool,
    pub skips: Skips,
    /// Whether [`SKIP`] is set.
    pub has_skips: bool,
    /// Whether this is `--prepare`: MinIO still runs, and the server exits after copying the
    /// objects.
    pub only_prepares: bool,
    /// The bandwidth limit of `--prepare` in bytes per second, from the variable [`RATE`].
    pub rate: u64,
    /// The value of the variable [`KEEP`], with which the user accepts an outdated or incomplete
    /// copy.
    pub kept: Option<String>,
    /// Whether MinIO has written to the volume since this server started, and `kvfs status` does
    /// not warn about that yet.
    pub has_new_write: Arc<AtomicBool>,
}

impl FirstStart {
    /// Copies the volume, unless that is done. `set_up` runs before the first object.
    pub async fn run(&self, store: &Store, set_up: impl Future<Output = Result<()>>) -> Result<()> {
        if !self.needs_copy(store).await? {
            return Ok(());
        }
        self.has_begun.store(true, Ordering::Relaxed);
        marks::write_note(&self.target.data_dir, String::new()).await;
        if self.only_prepares {
            store.set_mark(PREPARED, "").await?;
        } else if self.blocking(|own| is_root_disabled(&own.volume)).await?
            && let Some(id) = store.disable_root_key().await?
        {
            tracing::warn!(
                "disabled the root key, because MinIO has root_access=off; `kvfs keys enable \
                 {id}` enables it"
            );
        }

        let written = self.volume.drives.last_write().unwrap_or_default();
        // After `--prepare`, reuse its counts of versions and bytes, because another scan of the
        // volume would double the downtime. The copy itself finds new blockers.
        let earlier = store.mark(CAUGHT_UP).await?.filter(|_| !self.only_prepares);
        let is_counted = earlier.is_none();
        let contents = self.scan(store, written, earlier).await?;
        let s3 = store.s3(store.own_key().await?, None);
        self.resume(store, &s3).await?;
        self.plan_space(store, contents, is_counted).await?;
        store.set_mark(BEGUN, &self.volume.drives.id).await?;
        set_up.await?;

        let transfer = self.transfer(store).await?;
        let begun = Instant::now();
        let progress = || {
            let (moved, passed) = (*transfer.tally.moved.lock(), *transfer.tally.passed.lock());
            estimate::progress(contents, moved, passed, begun.elapsed())
        };
        if self.only_prepares {
            reporting(store, progress, self.copy_ahead(&transfer)).await?;
            store
                .set_mark(CAUGHT_UP, &serde_json::to_string(&contents)?)
                .await?;
            return store.stop().await;
        }
        let copied = reporting(store, progress, self.copy(store, &transfer, s3)).await;
        if copied.is_err() && !is_counted {
            // Run the skipped scan now, because only the scan names each blocker and how to skip
            // it.
            self.scan(store, written, None).await?;
        }
        let buckets = copied?;
        self.complete(store, written).await?;
        self.say_copied(is_counted.then_some(contents.versions), buckets);
        Ok(())
    }

    /// Returns whether the volume must be copied, which is `false` for a store that is already in
    /// use. For such a store, fails with `--prepare`, or if MinIO has run since the copy and the
    /// user has not accepted that.
    async fn needs_copy(&self, store: &Store) -> Result<bool> {
        const IN_USE: &str = "--prepare: this store has served clients, and may have the only \
            copy of their changes. Keep the directory .kvfs of each drive. To prepare another \
            migration, first move these directories to a safe place";
        if let Some(then) = store.mark(COMPLETE).await? {
            ensure!(!self.only_prepares, IN_USE);
            if let Some(problem) = self.blocking(Self::problem_with_proxies).await? {
                store.warn(problem);
            }
            self.start_again(store, then.parse().unwrap_or_default())
                .await?;
            return Ok(false);
        }
        store.until_writable().await;
        if store.mark(BEGUN).await?.is_some() || quota::usage(&store.admin()).await?.is_empty() {
            return Ok(true);
        }
        ensure!(!self.only_prepares, IN_USE);
        store.warn(format!(
            "the data of MinIO in {} is not served, because this store already had buckets; copy \
             it with `kvfs import --from-dir {} s3://`",
            self.volume.shown(" "),
            self.volume.shown(" --from-dir ")
        ));
        Ok(false)
    }

    /// Gives the store MinIO's parity where that is safer or saves space. If `contents` comes from
    /// a scan instead of from an earlier `--prepare` (`is_counted`), fails unless the rest of the
    /// copy fits on the disks.
    async fn plan_space(&self, store: &Store, contents: Contents, is_counted: bool) -> Result<()> {
        let admin = store.admin();
        let present = quota::usage(&admin).await?;
        let stored = Amount {
            versions: present.iter().map(|usage| usage.objects).sum(),
            bytes: present.iter().map(|usage| usage.bytes).sum(),
        };
        let free_space = self.target.free_space(&self.volume, contents, stored)?;
        if is_counted {
            free_space.check()?;
        }
        free_space
            .warnings
            .into_iter()
            .for_each(|text| store.warn(text));
        if matches!(free_space.redundancy, StoreRedundancy::Parity(_)) {
            let setting = free_space.redundancy.to_string();
            admin
                .send(&SET_STORE_REDUNDANCY, &NewRedundancy::lasting(setting))
                .await?;
        }
        Ok(())
    }

    /// Records that the copy is complete. `written` is the time of MinIO's last write before the
    /// copy. Fails if MinIO has written since then.
    async fn complete(&self, store: &Store, written: u128) -> Result<()> {
        let drives = &self.volume.drives;
        ensure!(
            drives.write_since(written).is_none(),
            "MinIO wrote to {} during the copy; stop it, and start kvfs again",
            self.volume.shown(" ")
        );
        for drive in &self.volume.named {
            for folder in folders::find(drive) {
                store.set_mark(&folders::mark_of(&folder.name), "").await?;
            }
        }
        store.set_mark(GUARDED, "").await?;
        store.set_mark(VOLUME, &drives.id).await?;
        store.set_mark(COMPLETE, &written.to_string()).await?;
        // Wait for a metadata backup, because after the next log line the user may remove MinIO's
        // files, the only other copy.
        store.until_backed_up().await;
        self.watch(&drives.id, written).await;
        Ok(())
    }

    fn say_copied(&self, versions: Option<u64>, mut buckets: Vec<String>) {
        let root = self.volume.shown(" ");
        if self.has_skips {
            tracing::info!(
                versions,
                "MinIO's volume is copied, with new version ids; keep its files in {root}, which \
                 have the only copy of what {SKIP} has left out"
            );
            return;
        }
        buckets.retain(|bucket| self.volume.notes(bucket, "").is_empty());
        tracing::info!(
            versions,
            directories = [&[SYSTEM.into()], &buckets[..]].concat().join(" "),
            "MinIO's volume is copied, with new version ids; when you need neither to roll back \
             nor any setting that was not copied, save the output of `kvfs cluster secret` on \
             another machine, and then remove only these directories in {root}"
        );
    }

    /// Scans the volume and returns its counts of versions and bytes, or fails with all blockers.
    /// The scan of the objects is skipped if an earlier start has done it since MinIO's last write,
    /// or if `earlier` has the counts from `--prepare`. In those cases, the copy itself finds new
    /// damage.
    async fn scan(
        &self,
        store: &Store,
        written: u128,
        earlier: Option<String>,
    ) -> Result<Contents> {
        if let Some(warning) = self.blocking(|own| own.volume.check_drives()).await?? {
            store.warn(warning);
        }
        let scan = self.blocking(Self::check_settings).await?;
        let mark = format!("import/checked/{written}");
        if let Some(known) = store.mark(&mark).await?.or(earlier) {
            let scan = self.blocking(|own| own.scan_odd_buckets(scan)).await??;
            scan.check(SKIP)?;
            return Ok(serde_json::from_str(&known)?);
        }

        let seen = Arc::new(AtomicU64::new(0));
        let counter = seen.clone();
        let scanning = self.blocking(move |own| own.volume.scan(scan, None, &counter));
        let progress = || {
            format!(
                "checking MinIO's volume: {} versions",
                seen.load(Ordering::Relaxed)
            )
        };
        let scan = reporting(store, progress, scanning).await??;
        scan.check(SKIP)?;
        if !self.only_prepares {
            let text = serde_json::to_string(&scan.contents)?;
            store.set_mark(&mark, &text).await?;
        }
        Ok(scan.contents)
    }

    fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let own = self.clone();
        tokio::task::spawn_blocking(move || work(&own))
    }

    /// Returns a message if a policy depends on client addresses while `KVFS_TRUSTED_PROXIES` is
    /// not set. Unlike MinIO, kvfs then ignores `X-Forwarded-For`, so all clients behind a proxy
    /// have the proxy's address. A policy that allows the proxy's internal network would let
    /// everybody in.
    fn problem_with_proxies(&self) -> Option<String> {
        if self.knows_proxies {
            return None;
        }
        crate::extras::problem_with_proxies(&self.volume, &self.skips)
    }

    async fn transfer(&self, store: &Store) -> Result<Transfer> {
        let key = store.own_key().await?;
        let mut connector = store.connector(None);
        if self.only_prepares {
            connector = Arc::new(Paced::new(connector, self.rate));
        }
        let target = Remote::new(Settings {
            name: "kvfs".into(),
            endpoint: Endpoint::at("127.0.0.1:9000", false).context("the address")?,
            connector,
            credentials: Credentials::fixed(key.id, String::from_utf8(key.secret)?),
            region: key.region,
            is_virtual: Some(false),
            bucket: None,
            timeout: client::request::GATEWAY_TIMEOUT,
        });
        let is_small = store.body_budget_bytes() < SMALL_BUDGET_BYTES;
        Ok(Transfer {
            source: self.volume.remote(SkipSyntax::Variable(SKIP)),
            target,
            // Delete and overwrite freely: no client has written to kvfs yet, and MinIO may have
            // run since the last attempt.
            options: Options {
                jobs: if is_small { FEW_JOBS } else { JOBS },
                deletes: true,
                overwrites: true,
                is_from_files: true,
                is_alone: true,
                skipped: self.skips.words.clone(),
                skip_syntax: SkipSyntax::Variable(SKIP),
                ..Options::default()
            },
            tally: Arc::default(),
        })
    }

    /// Copies everything, and returns the names of the buckets. Fails if a difference remains.
    async fn copy(&self, store: &Store, transfer: &Transfer, s3: S3) -> Result<Vec<String>> {
        let extras = Extras {
            source: Source::Volume(self.volume.clone()),
            root: store.settings().root_key.clone(),
            s3,
            admin: store.admin(),
            options: transfer.options.clone(),
            skips: self.skips.clone(),
        };
        // Copy the users first. They are few, and a problem with them stops the start before the
        // long copy.
        if let Some(report) = extras.of_server().await {
            check(store, &report)?;
        }
        let buckets = self.volume.buckets()?;
        for bucket in &buckets {
            let mut transfer = transfer.clone();
            transfer.options.skipped = self.skips.of_bucket(bucket);
            let mut report = self.volume.transfer(&transfer, bucket, "").await;
            if report.surplus > 0 {
                self.drop_skipped(&extras.s3, bucket).await?;
                report = self.volume.transfer(&transfer, bucket, "").await;
            }
            if report.is_equal() {
                extras.of_bucket(&mut report).await;
            }
            check(store, &report)?;
        }
        Ok(buckets)
    }
}

/// Runs `work`, and regularly reports the text of `progress` until it ends.
async fn reporting<T>(
    store: &Store,
    progress: impl Fn() -> String,
    work: impl Future<Output = T>,
) -> T {
    let report = async {
        loop {
            store.wait_for(progress());
            tokio::time::sleep(REPORT_EVERY).await;
        }
    };
    tokio::select! {
        done = work => done,
        never = report => never,
    }
}

/// Warns about what is left behind, and fails for any difference.
fn check(store: &Store, report: &Report) -> Result<()> {
    let printable = |line: &String| line.replace(char::is_control, "?");
    for (at, line) in report.not_carried.iter().map(printable).enumerate() {
        if at < MAX_NAMED {
            store.warn(format!("left behind in MinIO's volume: {line}"));
        } else {
            tracing::warn!("left behind in MinIO's volume: {line}");
        }
    }
    let lines = report
        .problems
        .iter()
        .chain(&report.differences)
        .take(MAX_NAMED);
    let lines: Vec<_> = lines.map(printable).collect();
    ensure!(
        report.is_equal(),
        "MinIO's volume cannot be copied whole:\n  {}\n{OTHER_WAY}",
        lines.join("\n  ")
    );
    Ok(())
}
