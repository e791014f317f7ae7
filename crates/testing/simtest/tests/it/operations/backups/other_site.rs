//! The machine at another site that runs `kvfs backup`: its disk, its clock, and the commands on
//! it. Its disk is the target, which stores the backup's restore points.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use admin_api::recovery::offsite::{KeyFile, OperatorRequest};
use admin_api::recovery::restore::RestoreOptions;
use anyhow::Result;
use bootstrap::BackupKey;
use client::backups::StoreClient;
use client::{Http, HttpAdmin};
use futures_util::FutureExt;
use offsite::{
    CheckDepth, CheckReport, ChosenPoint, Context, DirectoryTarget, FileName, Repository,
    RetentionPolicy, Runner, RunnerOptions, StepReport,
};
use recovery::DataRestoreReport;
use recovery::command::{self, Connection, Report};
use recovery::stopped::{InstalledPoint, StoppedHost};
use sim::configs::SERVER_DIR;
use sim::process_id::ProcessId::Server;
use simio::clock::SimClock;
use simio::entropy::SeededEntropy;
use simio::sim_disk::SimDisk;
use simtest::site::{Machine, Shape, Site};
use simtest::stopped_host;

use crate::support::{MS, SECOND, pass};

pub const DAY: Duration = Duration::from_secs(86_400);

pub struct OtherSite {
    pub disk: SimDisk,
    pub context: Context,
    pub store: StoreClient,
    clock: Arc<SimClock>,
    days: AtomicI64,
    is_listing: Arc<AtomicBool>,
}

impl OtherSite {
    pub async fn add(site: &Site, seed: u64) -> Self {
        let order = OperatorRequest::Add(format!("far{seed}"));
        let file: KeyFile = StoreClient(site.clients[0].admin())
            .order(&order)
            .await
            .unwrap();
        let http = Http::new(site.cluster.connector(), site.cluster.clock().clone(), None);
        let servers = site.machines.keys().rev().map(|nth| Server(*nth).address());
        let disk = SimDisk::new(seed);
        let clock = Arc::new(SimClock::new(site.cluster.clock().wall_ms()));
        let is_listing = Arc::new(AtomicBool::new(false));
        let flag = is_listing.clone();
        let context = Context {
            target: Arc::new(DirectoryTarget {
                disk: Arc::new(disk.clone()),
                root: "/backup".into(),
            }),
            keys: vec![BackupKey::from_hex(&file.key).unwrap()],
            clock: clock.clone(),
            entropy: Arc::new(SeededEntropy::new(!seed)),
            disk: Arc::new(SimDisk::new(seed)),
            scratch: "/scratch".into(),
            buffer_bytes: 1 << 20,
            progress: Arc::new(move |text| flag.store(text.starts_with("listing"), Relaxed)),
        };
        let store = StoreClient(HttpAdmin::new(http, servers.collect(), file.token));
        Self {
            disk,
            context,
            store,
            clock,
            days: AtomicI64::new(0),
            is_listing,
        }
    }

    /// Returns a backup runner that keeps restore points for three days.
    pub fn runner(&self) -> Runner {
        self.runner_with(options(3))
    }

    pub fn runner_with(&self, options: RunnerOptions) -> Runner {
        Runner::new(self.context.clone(), self.store.clone(), options)
    }

    pub async fn run_once(&self) -> Result<StepReport> {
        step(&mut self.runner()).await
    }

    /// Makes one backup run, and suspends it while it lists the chunks to copy, until `meanwhile`
    /// has ended.
    pub async fn step_around(
        &self,
        runner: &mut Runner,
        meanwhile: impl Future<Output = ()>,
    ) -> Result<StepReport> {
        self.is_listing.store(false, Relaxed);
        let mut running = Box::pin(step(runner));
        while !self.is_listing.load(Relaxed) {
            pass(5 * MS).await;
            if let Some(ended) = (&mut running).now_or_never() {
                return ended;
            }
        }
        meanwhile.await;
        running.await
    }

    /// Sets the clock of this machine alone.
    pub fn skip_days(&self, days: i64) {
        self.clock
            .set_skew_ms((self.days.fetch_add(days, Relaxed) + days) * 86_400_000);
    }

    pub async fn open(&self) -> Repository {
        Repository::open(self.context.clone()).await.unwrap()
    }

    pub async fn points(&self) -> Vec<FileName> {
        self.open().await.points.into_keys().collect()
    }

    pub async fn files(&self, folder: &str) -> BTreeMap<String, u64> {
        BTreeMap::from_iter(self.context.target.list(folder).await.unwrap())
    }

    pub async fn check(&self) -> CheckReport {
        offsite::check(&mut self.open().await, CheckDepth::Content)
            .await
            .unwrap()
    }

    /// Writes the metadata of a point to an empty machine, as `kvfs meta restore` does.
    pub async fn restore_to(
        &self,
        machine: &SimDisk,
        point: FileName,
        force: bool,
    ) -> Result<InstalledPoint> {
        let dir = Path::new(SERVER_DIR).join("meta");
        let host = StoppedHost {
            force,
            ..stopped_host::host(machine, dir, self.context.clock.clone())
        };
        self.restore_on(&host, point).await
    }

    /// Runs `kvfs meta restore --from TARGET` on the machine of `host`.
    pub async fn restore_on(&self, host: &StoppedHost, point: FileName) -> Result<InstalledPoint> {
        let context = Context {
            disk: host.environment.disk.clone(),
            ..self.context.clone()
        };
        let source = ChosenPoint {
            repository: &Repository::open(context).await?,
            select: &|| Ok(point),
        };
        Box::pin(host.restore_point(&source)).await
    }

    /// Runs `kvfs cluster recover --from TARGET --rollback` on the first server.
    pub async fn roll_back(&self, site: &Site, point: FileName, force: bool) -> Result<Report> {
        let mut secret = None;
        site.cluster.configure(Server(0), |config| {
            secret.clone_from(&config.secrets.cluster)
        });
        let connection = Connection {
            connect: &|| Ok(site.clients[0].admin()),
            show_progress: &|_| {},
        };
        let source = ChosenPoint {
            repository: &self.open().await,
            select: &|| Ok(point),
        };
        let options = RestoreOptions {
            at: Some(point.id()),
            rollback: true,
            force,
            ..RestoreOptions::default()
        };
        let secret = secret.unwrap();
        let restore = command::restore(connection, &source, &secret, options, |_| Ok(()));
        Box::pin(restore).await
    }

    /// Asserts that the target has all chunks of each point that it lists.
    pub async fn assert_whole(&self) {
        for point in self.points().await {
            self.restore_to(&SimDisk::new(0), point, false)
                .await
                .unwrap();
        }
    }

    /// Starts new servers from a restore point. With the `seed` of the original store, they get its
    /// cluster secret.
    pub async fn start_restored(&self, seed: u64, point: FileName, disks: &[usize]) -> Site {
        let mut site = Site::start(seed, Shape::of(&[])).await.unwrap();
        self.restore_to(site.files(0), point, false).await.unwrap();
        for (nth, count) in disks.iter().enumerate() {
            site.machines.insert(nth, Machine::new(*count, None));
        }
        site.switch_all_on();
        pass(15 * SECOND).await;
        site
    }

    pub async fn restore_data(&self, site: &Site) -> DataRestoreReport {
        let last = site.running().pop().unwrap();
        let store = StoreClient(site.clients[last].admin());
        fill(&self.open().await, &store).await.unwrap()
    }
}

/// Runs `kvfs backup fill`.
pub async fn fill(repository: &Repository, store: &StoreClient) -> Result<DataRestoreReport> {
    Box::pin(command::fill(Some(repository), store, &|_| {})).await
}

/// Returns the options of `--once` with this `--keep`.
pub fn options(keep_days: u32) -> RunnerOptions {
    RunnerOptions {
        policy: RetentionPolicy {
            keep: Some(keep_days * DAY),
            ..RetentionPolicy::default()
        },
        rate: None,
        interval: None,
        check_days: 30,
        is_continuous: false,
    }
}

pub async fn step(runner: &mut Runner) -> Result<StepReport> {
    let mut outcome = StepReport::default();
    Box::pin(runner.step(&mut outcome)).await?;
    Ok(outcome)
}
