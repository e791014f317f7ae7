//! A store with its source, and the steps that the operator of a move takes.
//!
//! The command `kvfs import` opens real connections, so these steps call its library and the admin
//! API instead.
//!
//! The drives are shared with other files. By changing their free space, a test decides which
//! objects the store can fetch, while clients can still read and write.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use admin_api::buckets::history::{NewTarget, Target};
use admin_api::buckets::moving::{FreeingPlan, FreeingRequest};
use admin_api::endpoints::{FREE_SOURCE, PUT_TARGET};
use admin_api::status::ClusterStatus;
use admin_api::status::warning::WarningCode;
use client::backups::with_retries;
use client::{Connector, Endpoint};
use domain::moving::MoveState;
use sim::configs::{ROOT_PASSWORD, ROOT_USER};
use sim::mounts::MountFault;
use sim::process_id::ProcessId::Server;
use simio::entropy::SeededEntropy;
use simtest::site::{Output, RESERVE_BYTES, Shape, Site};
use tokio::time::Instant;
use transfer::remote::{Credentials, Remote, Settings};
use transfer::{Options, Report, Transfer};

use super::journal::Journal;
use super::model::{Model, Object};
use super::oracle::Oracle;
use super::source::Source;
use super::{BUCKETS, PLAIN};
use crate::support::{MS, SECOND, pass};

/// The address of the source, and a second one that leads to it.
pub const ADDRESS: &str = "minio:9000";
pub const OTHER_ADDRESS: &str = "minio-direct:9000";

/// The name of the target through which the servers reach the source.
pub const TARGET: &str = "source";

/// The bytes that the fetch leaves free on each drive, which is half of those at the first import.
const KEPT_BYTES: u64 = 64 << 20;

/// The time after which the store has noticed a change of its free space.
pub const SPACE_NOTICED_AFTER: Duration = Duration::from_secs(3);

/// A time in which a store would free a fetched object: the interval of the metadata backups, and
/// the pause before the next list of the source.
pub const FREES_WITHIN: Duration = Duration::from_secs(35);

/// The limit of a wait. It exceeds the longest pause of a move's worker.
pub const WAIT_LIMIT: Duration = Duration::from_secs(400);

pub struct World {
    pub site: Site,
    pub source: Source,
    pub oracle: Arc<Oracle>,
    /// What the store must have, from the moment at which the clients switch to it.
    pub model: Model,
    /// The server that the clients use.
    pub server: usize,
    /// Whether any server's disks refuse writes.
    pub has_full_disks: bool,
}

impl World {
    /// Starts the store, and begins the moves of the empty buckets. The fetch has no space.
    pub async fn start(journal: Journal, seed: u64, shape: Shape, has_log_replicas: bool) -> Self {
        journal.note(format!("{shape:?}, log replicas: {has_log_replicas}"));
        let starting = Site::start_with(seed, shape, |options| {
            options.coord.log_replicas = Some(has_log_replicas);
            // The work of a crashed server waits for the end of its lease.
            options.coord.lease_timeout = 12 * SECOND;
        });
        let site = Box::pin(starting).await.unwrap();

        let cluster = &site.cluster;
        let oracle = Arc::new(Oracle::new(journal, cluster.clone(), shape.disks.len()));
        let source = Source::new(cluster.clock().clone(), &oracle);
        for address in [ADDRESS, OTHER_ADDRESS] {
            let source = source.clone();
            cluster.add_host(address, move |from| source.connector(Some(from)));
        }
        let mut world = Self {
            site,
            source,
            oracle,
            model: Model::default(),
            server: 0,
            has_full_disks: false,
        };

        world.set_space(Some(KEPT_BYTES));
        pass(SPACE_NOTICED_AFTER).await;
        let url = format!("s3+http://{ADDRESS}");
        world.put_target(TARGET, url, &[]).await;
        world.import(lazy()).await;
        world.set_space(Some(0));
        pass(SPACE_NOTICED_AFTER).await;
        world
    }

    pub fn note(&self, event: impl Display) {
        self.oracle.journal.note(event);
    }

    /// Lets the fetch use this many bytes on each drive, which is the length of the longest object
    /// that fits as copies. `None` removes the other files from the drives.
    pub fn set_space(&mut self, bytes: Option<u64>) {
        self.note(format!("the space for the fetch is {bytes:?}"));
        self.has_full_disks = false;
        for nth in self.site.machines.keys() {
            let mounts = self.site.mounts(*nth);
            mounts.mend();
            if let Some(bytes) = bytes {
                let free = MountFault::Full(RESERVE_BYTES + KEPT_BYTES + bytes);
                mounts.fail("/mnt".as_ref(), free);
            }
        }
    }

    /// Stores a target with the root key, which the source shares, as after a move from MinIO.
    /// Returns all targets.
    pub async fn put_target(&self, name: &str, url: String, accounts: &[&str]) -> Vec<Target> {
        self.note(format!("the target {name} gets {url}"));
        let new = NewTarget {
            target: Target {
                name: name.into(),
                url,
                accounts: Vec::from_iter(accounts.iter().map(ToString::to_string)),
                bandwidth: None,
            },
            token: Some(format!("{ROOT_USER}:{ROOT_PASSWORD}")),
            ca: None,
        };
        let admin = self.site.clients[0].admin();
        admin.send(&PUT_TARGET, &new).await.unwrap()
    }

    /// Returns a client for either store, with the simulated clock.
    pub fn remote(&self, address: &str, connector: Arc<dyn Connector>) -> Remote {
        let settings = Settings {
            name: address.into(),
            endpoint: Endpoint::parse(&format!("http://{address}")).unwrap(),
            connector,
            credentials: Credentials::fixed(ROOT_USER.into(), ROOT_PASSWORD.into()),
            region: "us-east-1".into(),
            is_virtual: None,
            bucket: None,
            timeout: 30 * SECOND,
        };
        let clock = self.site.cluster.clock().clone();
        Remote::in_gateway(settings, clock, Arc::new(SeededEntropy::new(1)))
    }

    /// Runs one import of both buckets, whatever its result.
    pub async fn try_import(&self, address: &str, options: Options) -> Vec<Report> {
        self.note(format!(
            "an import begins: lazy {}, deletes {}, overwrites {}, only compares {}",
            options.lazy_source.is_some(),
            options.deletes,
            options.overwrites,
            options.only_compares
        ));
        let stores = Transfer {
            source: self.remote(address, self.source.connector(None)),
            target: self.remote(&Server(0).address(), self.site.cluster.connector()),
            options: Options {
                jobs: 4,
                keeps_times: true,
                ..options
            },
            tally: Arc::default(),
        };

        let mut reports = Vec::new();
        for bucket in BUCKETS {
            let report = Box::pin(transfer::transfer(&stores, bucket, "")).await;
            self.note(format!(
                "{bucket}: {} copied, {} deleted, {:?} {:?}",
                report.copied, report.deleted, report.problems, report.differences
            ));
            reports.push(report);
        }
        reports
    }

    /// Runs an import, which must leave both stores equal.
    pub async fn import(&self, options: Options) {
        let reports = self.try_import(ADDRESS, options).await;
        assert!(reports.iter().all(Report::is_equal), "{reports:?}");
        self.source.mark_imported();
    }

    /// Runs the last import, after which the clients use the store.
    pub async fn switch(&mut self) {
        self.import(Options {
            deletes: true,
            overwrites: true,
            ..lazy()
        })
        .await;
        self.model = self.source.model();
        for bucket in BUCKETS {
            self.check_list(bucket).await;
        }
    }

    /// Gives the source plain objects with these keys and lengths, and then calls [`Self::switch`].
    pub async fn switch_with(&mut self, objects: &[(&str, usize)]) {
        for (key, length) in objects {
            self.source.write(PLAIN, key, Some(Object::of(*length)));
        }
        self.switch().await;
    }

    /// Asks for the plan of `--free-source`. With a generation, that also confirms the plan.
    pub async fn plan_freeing(&self, generation: Option<u64>) -> FreeingPlan {
        let request = FreeingRequest {
            buckets: Vec::from(BUCKETS.map(String::from)),
            generation,
        };
        let admin = self.site.clients[0].admin();
        let planning = with_retries(|| admin.send(&FREE_SOURCE, &request));
        planning.await.unwrap()
    }

    /// Does the work of `--free-source`, which must succeed.
    pub async fn allow_freeing(&self) {
        let generation = self.plan_freeing(None).await.generation;
        self.note(format!("freeing is allowed in generation {generation}"));
        self.oracle.allow(generation);
        let plan = self.plan_freeing(Some(generation)).await;
        assert!(plan.is_allowed, "{plan:?}");
    }

    /// Runs a command on a machine.
    pub async fn run_on(&self, nth: usize, line: &str) -> Output {
        self.note(format!("{}$ {line}", Server(nth)));
        let output = Box::pin(self.site.run(nth, line)).await;
        let Output { code, text, error } = &output;
        self.note(format!("exit code {code}\n{text}{error}"));
        output
    }

    /// Runs a command on the first server. It must have this exit code, and print `part`.
    pub async fn expect(&self, line: &str, code: u8, part: &str) {
        let output = self.run_on(0, line).await;
        assert!(
            output.code == code && (output.text + &output.error).contains(part),
            "`{line}` should end with {code}, and print {part:?}"
        );
    }

    /// Returns the status, after any election.
    pub async fn status(&self) -> ClusterStatus {
        let begun = Instant::now();
        loop {
            match Box::pin(self.site.status(0)).await {
                Ok(status) => return status,
                Err(error) => assert!(begun.elapsed() < WAIT_LIMIT, "no status: {error}"),
            }
            pass(SECOND).await;
        }
    }

    /// Returns the states of the moves, that of [`PLAIN`] first. There are none without a leader.
    pub fn moves(&self) -> Vec<MoveState> {
        let tables = self.oracle.tables();
        let states = tables.map(|tables| meta::moving::states(&tables).unwrap());
        states.unwrap_or_default()
    }

    /// Adds the states of the moves to the journal.
    pub fn note_moves(&self) {
        let describe = |state: &MoveState| {
            format!(
                "{}: {} remote, {} lost, {} fetched, {:?}, stall {:?}, complete {:?}",
                state.bucket,
                state.remote.count,
                state.lost.count,
                state.fetched.count,
                state.freeing,
                state.stall,
                state.end.as_ref().map(|end| end.is_complete())
            )
        };
        self.note(Vec::from_iter(self.moves().iter().map(describe)).join("\n"));
    }

    /// Pauses a wait that has `begun` at this time. Fails with the status at the limit.
    pub async fn keep_waiting(&self, what: &str, begun: Instant, pause: Duration) {
        if begun.elapsed() > WAIT_LIMIT {
            self.note(format!("{:#?}", self.moves()));
            self.run_on(0, "kvfs status --verbose").await;
            panic!("timed out while waiting until {what}");
        }
        pass(pause).await;
    }

    /// Waits for a condition.
    pub async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let begun = Instant::now();
        while !holds() {
            self.keep_waiting(what, begun, 250 * MS).await;
        }
        self.note(what);
    }

    /// Waits for a state of the move of [`PLAIN`].
    pub async fn until_move(&self, what: &str, holds: impl Fn(&MoveState) -> bool) {
        self.until(what, || self.moves().first().is_some_and(&holds))
            .await;
    }

    /// Waits until all moves have a state.
    pub async fn until_all(&self, what: &str, holds: impl Fn(&MoveState) -> bool) {
        let holds_for_all = || {
            let moves = self.moves();
            !moves.is_empty() && moves.iter().all(&holds)
        };
        self.until(what, holds_for_all).await;
    }

    /// Gives the fetch all space, and waits for its end.
    pub async fn fetch_all(&mut self) {
        self.set_space(None);
        self.until_all("all is fetched", |state| state.remote.count == 0)
            .await;
    }

    /// Waits until the source has lost exactly this number of versions to the store.
    pub async fn until_freed(&self, count: usize) {
        self.until("enough is freed", || self.source.freed() >= count)
            .await;
        assert_eq!(self.source.freed(), count);
    }

    /// Waits for a warning whose text contains `part`.
    pub async fn until_warning(&self, code: WarningCode, part: &str) {
        let what = format!("the warning {code:?} says {part:?}");
        let begun = Instant::now();
        loop {
            let warnings = self.status().await.warnings;
            let mut of_code = warnings.iter().filter(|warning| warning.code == code);
            if of_code.any(|warning| format!("{warning:?}").contains(part)) {
                self.note(&what);
                return;
            }
            self.keep_waiting(&what, begun, 2 * SECOND).await;
        }
    }

    /// Compares all counters of the metadata with their rows.
    pub fn check_metadata(&self) {
        let tables = self.oracle.tables().expect("a server leads");
        let problems = meta::consistency::check(&tables).unwrap();
        assert!(problems.is_empty(), "{problems:#?}");
    }
}

/// Returns the options of `--lazy`.
pub fn lazy() -> Options {
    Options {
        lazy_source: Some(TARGET.into()),
        ..Options::default()
    }
}
