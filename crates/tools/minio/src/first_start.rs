//! Copies MinIO's volume into a new store, before that serves any client.
//!
//! Two marks in the metadata say that the copy has begun, and that it is complete. In between, each
//! start continues it. Afterwards no start reads the volume, so deleted objects stay deleted. A
//! store that had buckets before the first mark is never changed.

mod check;
mod estimate;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use client::s3::S3Path;
use client::{Endpoint, S3};
use http::{HeaderMap, Method};
use s3::wire::xml::Element;
use server::extension::Store;
use tokio::task::JoinHandle;
use transfer::remote::{Credentials, Remote, Settings};
use transfer::{Amount, Options, Report, Skipped, Transfer};

pub(crate) use self::estimate::Target;
use crate::extras::{Extras, Source, quota};
use crate::folders;
use crate::identities::Identities;
use crate::obstacle::Skips;
use crate::volume::{Contents, OTHER_WAY, SYSTEM, Volume};

/// The variable with the things that are left out, as for `kvfs import --skip`.
pub(crate) const SKIP: &str = "KVFS_IMPORT_SKIP";

const BEGUN: &str = "import/begun";

/// Its text is the time of MinIO's last write.
const COMPLETE: &str = "import/complete";

/// A store with this mark does not start after MinIO has run. Earlier stores only warn.
const GUARDED: &str = "import/guarded";

/// The variable that accepts an outdated copy. Its value is the time of MinIO's last write, so that
/// it does not accept later runs too.
pub(crate) const KEEP: &str = "KVFS_IMPORT_KEEP";

/// Interval between looks for writes of MinIO. Each reads the times of two directories on a drive.
const WATCH_EVERY: Duration = Duration::from_secs(2);

const START_AGAIN: &str = "remove the directory .kvfs of each drive, which no client has used yet";

/// Keys that are copied at the same time. Their commits share their syncs.
const JOBS: usize = 128;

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
    /// The value of [`KEEP`].
    pub kept: Option<String>,
    /// Whether MinIO has written since the start, and the status does not say so yet.
    pub has_new_write: Arc<AtomicBool>,
}

impl FirstStart {
    /// Copies the volume, unless that is done. `prepare` runs before the first object.
    pub async fn run(
        &self,
        store: &Store,
        prepare: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let root = self.volume.shown(" ");
        if let Some(then) = store.mark(COMPLETE).await? {
            if let Some(problem) = self.blocking(Self::problem_with_proxies).await? {
                store.warn(problem);
            }
            let then = then.parse().unwrap_or_default();
            let now = self.volume.drives.write_since(then);
            if let Some(now) = now {
                self.check_outdated(store, &now.to_string()).await?;
            }
            self.watch(now.unwrap_or(then));
            return Ok(());
        }
        store.until_writable().await;
        let present = quota::usage(&store.admin()).await?;
        if !present.is_empty() && store.mark(BEGUN).await?.is_none() {
            store.warn(format!(
                "the data of MinIO in {root} is not served, because this store already had \
                 buckets; copy it with `kvfs import --from-dir {} s3://`",
                self.volume.shown(" --from-dir ")
            ));
            return Ok(());
        }

        self.has_begun.store(true, Ordering::Relaxed);
        let written = self.volume.drives.last_write().unwrap_or_default();
        let contents = self.scan(store, written).await?;
        let in_volume = self.volume.buckets()?;
        if let Some(gone) = present
            .iter()
            .find(|usage| !in_volume.contains(&usage.bucket))
        {
            bail!(
                "the bucket {} has left MinIO's volume since an interrupted copy; {START_AGAIN}",
                gone.bucket
            );
        }
        let s3 = store.s3(store.own_key().await?, None);
        for bucket in &present {
            abort_uploads(&s3, &bucket.bucket).await?;
        }
        let stored = Amount {
            versions: present.iter().map(|usage| usage.objects).sum(),
            bytes: present
                .iter()
                .map(|usage| usage.bytes - usage.upload_bytes)
                .sum(),
        };
        let room = self.target.room(contents, stored)?;
        room.check()?;
        room.warnings.into_iter().for_each(|text| store.warn(text));
        store.set_mark(BEGUN, "").await?;
        prepare.await?;

        let transfer = self.transfer(store).await?;
        let begun = Instant::now();
        let progress = || {
            let (moved, passed) = (*transfer.tally.moved.lock(), *transfer.tally.passed.lock());
            estimate::progress(contents, moved, passed, begun.elapsed())
        };
        let mut buckets = reporting(store, progress, self.copy(store, &transfer, s3)).await?;
        buckets.retain(|bucket| self.volume.notes(bucket, "").is_empty());

        ensure!(
            self.volume.drives.write_since(written).is_none(),
            "MinIO wrote to {root} during the copy; stop it, and start kvfs again"
        );
        for drive in &self.volume.named {
            for folder in folders::find(drive) {
                store.set_mark(&folders::mark_of(&folder.name), "").await?;
            }
        }
        store.set_mark(GUARDED, "").await?;
        store.set_mark(COMPLETE, &written.to_string()).await?;
        // After the next line, the user may remove the only other copy.
        store.until_backed_up().await;
        self.watch(written);
        tracing::info!(
            versions = contents.versions,
            directories = [&[SYSTEM.into()], &buckets[..]].concat().join(" "),
            "MinIO's volume is copied, with new version ids; when you no longer need to roll back, \
             save the output of `kvfs cluster secret` on another machine, and then \
             remove only these directories in {root}"
        );
        Ok(())
    }

    /// Adds a write of MinIO to the status. The task that finds it must not keep the store.
    pub fn report_writes(&self, store: &Store) {
        if self.has_new_write.load(Ordering::Relaxed) {
            self.has_new_write.store(false, Ordering::Relaxed);
            store.warn(self.outdated_warning());
        }
    }

    /// Fails until the user has chosen between this store and MinIO's files of the time `written`.
    async fn check_outdated(&self, store: &Store, written: &str) -> Result<()> {
        let root = self.volume.shown(" ");
        let accepted = format!("import/kept/{written}");
        if store.mark(GUARDED).await?.is_some() && store.mark(&accepted).await?.is_none() {
            ensure!(
                self.kept.as_deref() == Some(written),
                "MinIO may have run on {root} since the import. kvfs would lack its new objects, \
                 and allow access that it has revoked. Stop MinIO, and choose:\n  \
                 to copy its volume again, without what was written to kvfs, move each .kvfs \
                 and any other KVFS_DATA_DIR away\n  \
                 to serve what kvfs has, start once with {KEEP}={written}"
            );
            store.set_mark(&accepted, "").await?;
        }
        store.warn(self.outdated_warning());
        Ok(())
    }

    fn outdated_warning(&self) -> String {
        let root = self.volume.shown(" ");
        let drives = self.volume.shown(" --from-dir ");
        // Without `--skip`, a removed user or a public policy would come back.
        format!(
            "MinIO may have run on {root} since the import. `kvfs import --from-dir {drives} \
             --skip users,settings s3://` copies its objects that are missing here, also \
             deleted ones. Then remove {SYSTEM} there, or the next start may ask for {KEEP}"
        )
    }

    /// Starts a task that waits for a write after `known`. It ends if MinIO's files are removed.
    fn watch(&self, known: u128) {
        let volume = self.volume.clone();
        let has_new_write = self.has_new_write.clone();
        let look = move || {
            let has_written = volume.drives.write_since(known).is_some();
            volume.drives.last_write().map(|_| has_written)
        };
        tokio::spawn(async move {
            while let Ok(Some(has_written)) = tokio::task::spawn_blocking(look.clone()).await {
                if has_written {
                    tracing::warn!("MinIO's volume has changed while kvfs runs; stop MinIO");
                    has_new_write.store(true, Ordering::Relaxed);
                    return;
                }
                tokio::time::sleep(WATCH_EVERY).await;
            }
        });
    }

    /// Fails with all obstacles. It reads the objects only once for each run of MinIO: after an
    /// interruption, the copy itself finds new damage.
    async fn scan(&self, store: &Store, written: u128) -> Result<Contents> {
        if let Some(warning) = self.blocking(|own| own.volume.check_drives()).await?? {
            store.warn(warning);
        }
        let scan = self.blocking(Self::check_settings).await?;
        let mark = format!("import/checked/{written}");
        if let Some(known) = store.mark(&mark).await? {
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
        let text = serde_json::to_string(&scan.contents)?;
        store.set_mark(&mark, &text).await?;
        Ok(scan.contents)
    }

    fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let own = self.clone();
        tokio::task::spawn_blocking(move || work(&own))
    }

    /// MinIO takes a client's address from `X-Forwarded-For`. Here, a policy for an inner network
    /// would let in everybody who comes through an unknown proxy in that network.
    fn problem_with_proxies(&self) -> Option<String> {
        if self.knows_proxies {
            return None;
        }
        policy_with_address(&self.volume, &self.skips.words).map(|name| {
            format!(
                "MinIO's policy of {name:?} depends on aws:SourceIp. Behind a reverse proxy, all \
                 clients have the proxy's address. Set KVFS_TRUSTED_PROXIES to the addresses of \
                 your proxies, or to `none`"
            )
        })
    }

    async fn transfer(&self, store: &Store) -> Result<Transfer> {
        let key = store.own_key().await?;
        let target = Remote::new(Settings {
            name: "kvfs".into(),
            endpoint: Endpoint::at("127.0.0.1:9000", false).context("the address")?,
            connector: store.connector(None),
            credentials: Credentials::fixed(key.id, String::from_utf8(key.secret)?),
            region: key.region,
            is_virtual: Some(false),
            bucket: None,
            timeout: client::request::GATEWAY_TIMEOUT,
        });
        Ok(Transfer {
            source: self.volume.remote(),
            target,
            // No client has written yet, and MinIO may have run since the last attempt.
            options: Options {
                jobs: JOBS,
                deletes: true,
                overwrites: true,
                is_from_files: true,
                is_alone: true,
                skipped: self.skips.words.clone(),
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
        // The users come first: they are few, and can be the reason to stop.
        if let Some(report) = extras.of_server().await {
            check(store, &report)?;
        }
        let buckets = self.volume.buckets()?;
        for bucket in &buckets {
            let mut transfer = transfer.clone();
            transfer.options.skipped = self.skips.of_bucket(bucket);
            let mut report = self.volume.transfer(&transfer, bucket, "").await;
            if report.is_equal() {
                extras.of_bucket(&mut report).await;
            }
            check(store, &report)?;
        }
        Ok(buckets)
    }
}

/// Fails if a copy was begun and is not complete. Call it if there is no volume to continue it.
pub(crate) async fn check_none_is_open(store: &Store) -> Result<()> {
    ensure!(
        store.mark(BEGUN).await?.is_none() || store.mark(COMPLETE).await?.is_some(),
        "the copy of MinIO's volume is not complete, and its {SYSTEM} is gone; put that back. \
         Keep each .kvfs, which may have the only copy: `kvfs server` with the same drives serves \
         what it has"
    );
    Ok(())
}

/// Replaces the flags of `kvfs import` in a message.
fn with_variable(line: &str) -> String {
    line.replace("--skip-item ", "--skip ")
        .replace("--skip ", &format!("{SKIP}="))
}

/// Runs `work`, and says meanwhile how far it is.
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

/// Returns a bucket, a file or a service account whose policy depends on the client's address. It
/// passes over what it cannot read, because the copy reports that.
fn policy_with_address(volume: &Volume, skipped: &[Skipped]) -> Option<String> {
    let has_address = |text: &str| text.to_ascii_lowercase().contains("aws:sourceip");
    if !skipped.contains(&Skipped::Policy) && !skipped.contains(&Skipped::Settings) {
        for bucket in volume.buckets().unwrap_or_default() {
            let settings = volume.settings(&bucket).unwrap_or_default();
            let policy = settings.get("PolicyConfigJSON");
            if policy.is_some_and(|policy| has_address(&String::from_utf8_lossy(policy))) {
                return Some(bucket);
            }
        }
    }
    if skipped.contains(&Skipped::Users) {
        return None;
    }
    let keys = volume.own_keys("config/iam/policies/").ok()?;
    let named = keys.into_iter().find(|key| {
        let policy = volume.own_json(key).unwrap_or_default();
        policy.is_some_and(|policy| has_address(&policy.to_string()))
    });
    named.or_else(|| {
        let accounts = Identities::in_volume(volume).ok()?.service_accounts;
        accounts.into_iter().find_map(|(name, account)| {
            has_address(&account.key().policy?.to_string()).then_some(name)
        })
    })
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
    let lines = lines.map(printable).map(|line| with_variable(&line));
    let lines: Vec<_> = lines.collect();
    ensure!(
        report.is_equal(),
        "MinIO's volume cannot be copied whole:\n  {}\n{OTHER_WAY}",
        lines.join("\n  ")
    );
    Ok(())
}

/// Removes the parts that an interrupted copy has left in a bucket.
async fn abort_uploads(s3: &S3, bucket: &str) -> Result<()> {
    let query = &[("uploads", ""), ("encoding-type", "url")];
    let list = S3Path {
        bucket,
        key: b"",
        query,
    };
    // One start leaves fewer than a page of them.
    let (_, page) = s3
        .send_request(Method::GET, list, HeaderMap::new(), "")
        .await?;
    let page = Element::parse(&page, "ListMultipartUploadsResult")?;
    for upload in page.all("Upload") {
        let key = &s3::wire::query::decode(upload.required("Key")?);
        let query = &[("uploadId", upload.required("UploadId")?)];
        s3.send_request(
            Method::DELETE,
            S3Path { bucket, key, query },
            HeaderMap::new(),
            "",
        )
        .await?;
    }
    Ok(())
}
