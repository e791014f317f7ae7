//! Compares what a backup claims with what it really restores. The target is the place that stores
//! the backup, and a pack is a file there that contains many chunks.
//!
//! Each seed generates about three months of backup runs. The target fills up, disappears, returns
//! transient errors and loses single files, and the clock jumps. Afterwards every restore point is
//! restored onto a new server, and its objects are compared with those of its moment. Finally the
//! faults end, and the backup must become healthy again.
//!
//! `KVFS_SEED` selects the first seed, and `KVFS_SEEDS` the number of seeds. The test reports
//! all kinds of violation that these seeds show.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use offsite::{CheckDepth, FileName, PointSelector, PointState, StepReport};
use platform::Disk;
use sim::random::Random;
use simio::sim_disk::SimDisk;

use super::faulty_target::{FaultyTarget, Outage};
use super::*;
use crate::support::seeds;

/// Number of backup runs during which faults happen.
const RUNS: usize = 24;

/// The backup must be healthy within this many days after the last fault.
const HEALING_DAYS: usize = 16;

/// Objects have the keys below this number.
const KEYS: u64 = 8;

const UNLIMITED: u64 = 1 << 40;

/// The seed and the length of each object's content, by its key.
type Objects = BTreeMap<u64, (u64, usize)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Violation {
    ListedTimeSelectsAnotherPoint,
    ListIsWrong,
    CheckIsWrong,
    IntactTargetIsCalledDamaged,
    IntactTargetLosesPoint,
    RestoreCallsIntactDataLost,
    NoPointIsAddedAgain,
    GarbageStays,
    WarningStays,
}

struct History {
    seed: u64,
    random: Random,
    site: Site,
    far: OtherSite,
    target: Arc<FaultyTarget>,
    keep_days: u32,
    objects: Objects,
    /// The objects that each restore point must return.
    moments: BTreeMap<FileName, Objects>,
    has_damage: bool,
    log: Vec<String>,
    violations: BTreeMap<Violation, String>,
}

#[test]
fn claims_equal_the_truth() {
    run_seeds(4);
}

#[test]
#[ignore = "soak test"]
fn claims_equal_the_truth_soak() {
    run_seeds(200);
}

fn run_seeds(count: u64) {
    let mut failed = BTreeMap::<Violation, BTreeSet<u64>>::new();
    for seed in seeds(count) {
        println!("seed {seed}");
        for (violation, details) in on_one_thread(Box::pin(run_seed(seed))) {
            println!("seed {seed}: {violation:?}: {details}");
            failed.entry(violation).or_default().insert(seed);
        }
    }
    assert!(failed.is_empty(), "violations and their seeds: {failed:?}");
}

async fn run_seed(seed: u64) -> BTreeMap<Violation, String> {
    let site = Site::start(seed, ONE).await.unwrap();
    let mut far = OtherSite::add(&site, seed).await;
    let target = FaultyTarget::new(far.context.target.clone());
    far.context.target = target.clone();
    let mut history = History {
        seed,
        random: Random::new(seed),
        site,
        far,
        target,
        keep_days: 10,
        objects: Objects::new(),
        moments: BTreeMap::new(),
        has_damage: false,
        log: Vec::new(),
        violations: BTreeMap::new(),
    };
    Box::pin(history.suffer_faults()).await;
    Box::pin(history.compare_claims()).await;
    Box::pin(history.heal()).await;
    if !history.violations.is_empty() {
        println!("  {}", history.log.join("\n  "));
    }
    history.violations.clone()
}

impl History {
    async fn suffer_faults(&mut self) {
        self.put(4, 9000).await;
        self.run().await.1.unwrap();
        for _ in 0..RUNS {
            self.far.skip_days(*self.random.pick(&[1, 1, 2, 5, 9]));
            let key = self.random.below(4);
            if self.random.chance(200) {
                self.delete(key).await;
            } else {
                let length = *self.random.pick(&[100, 5000, 20_000]);
                self.put(key, length).await;
            }

            let mut jump_days = 0;
            match self.random.below(10) {
                0 => jump_days = *self.random.pick(&[-2000, -40, 400]),
                1 => {
                    let free = self.random.below(20_000);
                    self.leave_free(free);
                }
                2 | 3 => self.far.disk.set_capacity(UNLIMITED),
                4..=6 => self.plan_outage(),
                // Even seeds damage no file, so that each report of damage is known to be false.
                7 | 8 if self.seed % 2 == 1 => self.damage_file().await,
                _ => {}
            }
            self.far.skip_days(jump_days);
            // A run may fail during a fault. Only its claims are judged.
            self.run().await.1.ok();
            self.far.skip_days(-jump_days);
        }
        self.far.disk.set_capacity(UNLIMITED);
        self.far.skip_days(1);
        self.run().await.1.ok();
        if self.seed % 2 == 1 {
            self.damage_file().await;
        }
    }

    fn plan_outage(&mut self) {
        let outages = [Outage::Unmounted, Outage::Errors, Outage::EmptyReads];
        let outage = *self.random.pick(&outages);
        let first = self.random.below(160);
        let length: u64 = *self.random.pick(&[1, 3, 12, UNLIMITED]);
        self.log
            .push(format!("{outage:?} for {length} requests from {first}"));
        self.target.plan(outage, first..first + length);
    }

    fn leave_free(&mut self, bytes: u64) {
        leave_free(&self.far, bytes);
        self.log.push(format!("{bytes} bytes are free"));
    }

    async fn damage_file(&mut self) {
        let folder = *self
            .random
            .pick(&["packs", "packs", "packs", "points", "notes"]);
        let files = Vec::from_iter(self.far.files(folder).await);
        if files.len() < 2 {
            return;
        }
        let (path, size) = self.random.pick(&files).clone();
        let offset = self.random.below(size);
        let file = self
            .far
            .disk
            .open(&std::path::Path::new("/backup").join(&path))
            .unwrap();
        let kind = *self
            .random
            .pick(&["deleted", "cut", "flipped", "unreadable"]);
        match kind {
            "deleted" => {
                self.far.context.target.delete(&path).await.unwrap();
            }
            "cut" => file.set_len(offset.max(1)).unwrap(),
            "flipped" => {
                let mut byte = [0_u8];
                file.read_at(&mut byte, offset).unwrap();
                file.write_at(&[byte[0] ^ 1], offset).unwrap();
            }
            _ => {
                self.target
                    .faults
                    .lock()
                    .bad_sectors
                    .insert(path.clone(), offset);
            }
        }
        self.has_damage = true;
        self.log
            .push(format!("{path} is {kind} at {offset} of {size}"));
    }

    /// Does the work of `kvfs backup run --once`, and records the objects of its restore point.
    async fn run(&mut self) -> (StepReport, anyhow::Result<()>) {
        let mut options = options(self.keep_days);
        // A damaged monthly restore point does not expire during the test, so the operator has to
        // remove it with `kvfs backup forget`.
        options.policy.calendar.monthly = (self.seed % 4 >= 2).then_some(3);
        let mut runner = self.far.runner_with(options);
        let mut outcome = StepReport::default();
        let result = Box::pin(runner.step(&mut outcome)).await;
        self.target.end_outage();
        let error = result.as_ref().err().map(|error| format!("{error:#}"));
        self.log.push(format!(
            "{} {error:?}",
            serde_json::to_string(&outcome).unwrap()
        ));

        for path in self.far.files("points").await.keys() {
            if let Some(point) = FileName::of_path(path) {
                self.moments.entry(point).or_insert(self.objects.clone());
            }
        }
        if let Some(checked) = &outcome.check
            && !self.has_damage
            && (checked.failure.is_some() || !checked.problems.is_empty())
        {
            self.report(
                Violation::IntactTargetIsCalledDamaged,
                format!("{checked:?}"),
            );
        }
        (outcome, result)
    }

    async fn compare_claims(&mut self) {
        let checked = self.far.check().await;
        self.log.push(format!("{checked:?}"));
        let is_called_intact = checked.failure.is_none() && checked.problems.is_empty();
        let repository = self.far.open().await;
        for (&name, point) in &repository.points {
            let selectors = [
                PointSelector::Until(point.time_ms),
                PointSelector::Id(name.id().parse().unwrap()),
            ];
            if selectors
                .iter()
                .any(|selector| repository.select(selector).ok() != Some(name))
            {
                self.report(Violation::ListedTimeSelectsAnotherPoint, name.to_string());
            }

            let truth = Box::pin(self.restore(name)).await;
            let details = format!("the restore of {name} gives {truth:?}");
            // With so few restore points, all of them get tested, so none may remain `Doubtful`.
            let state = repository.state(name);
            if state == PointState::Doubtful || state.is_intact() != truth.is_ok() {
                self.report(Violation::ListIsWrong, details.clone());
            }
            let own =
                offsite::check_point(&mut self.far.open().await, name, CheckDepth::Index).await;
            if own.unwrap().failure.is_none() != truth.is_ok()
                || (name == checked.point && checked.failure.is_none() != truth.is_ok())
                || (is_called_intact && truth.is_err())
            {
                self.report(Violation::CheckIsWrong, details.clone());
            }
            if truth.is_err() && !self.has_damage {
                self.report(Violation::IntactTargetLosesPoint, details);
            }
        }
    }

    /// Restores a point onto a new server, and reads all objects. The target disappears during the
    /// first attempt to copy the data back.
    async fn restore(&mut self, point: FileName) -> Result<(), String> {
        let metadata = self.far.restore_to(&SimDisk::new(0), point, false).await;
        metadata.map_err(|error| format!("{error:#}"))?;
        let site = self.far.start_restored(self.seed, point, &[1]).await;
        let store = StoreClient(site.clients[0].admin());
        let repository = self.far.open().await;
        let packs = self.far.files("packs").await.len() as u64;
        self.target
            .plan(Outage::Unmounted, self.random.below(packs + 4)..UNLIMITED);
        let interrupted = fill(&repository, &store).await;
        self.target.end_outage();
        self.far.restore_data(&site).await;
        site.clients[0].until_serving().await.unwrap();

        let mut result = Ok(());
        for key in 0..KEYS {
            let name = key.to_string();
            let found = site.clients[0]
                .send(Method::GET, name.as_bytes(), "".into())
                .await;
            match (found, self.moments[&point].get(&key)) {
                (Ok(bytes), Some(&(seed, length))) => {
                    assert!(
                        bytes == content(seed, length),
                        "{point} has a wrong object {key}"
                    );
                }
                (Ok(_), None) => panic!("{point} has the deleted object {key}"),
                (Err(error), Some(_)) => result = Err(format!("object {key}: {error}")),
                (Err(error), None) => assert!(error.to_string().contains("NoSuchKey"), "{error}"),
            }
        }
        site.cluster.power_cut();
        if result.is_ok() && interrupted.is_ok_and(|data_restore| data_restore.has_lost_objects) {
            self.report(Violation::RestoreCallsIntactDataLost, point.to_string());
        }
        result
    }

    /// Runs the backup daily without further faults, and forgets each restore point for which `kvfs
    /// status` advises that. For two of three seeds, the target begins full of garbage.
    async fn heal(&mut self) {
        let allowed_bytes = match self.seed % 3 {
            0 => self.fill_with_garbage(0).await,
            1 => self.fill_with_garbage(200_000).await,
            _ => UNLIMITED,
        };
        self.keep_days = 2;
        for day in 1..=HEALING_DAYS {
            self.far.skip_days(1);
            let (outcome, result) = self.run().await;
            let bytes: u64 = self.far.files("packs").await.values().sum();
            let warning = backup_warning(&self.site).await;
            if let Some(id) = warning.as_deref().and_then(id_to_forget) {
                let forgotten = forget(&self.far, id).await;
                self.log.push(format!("forget {id}: {forgotten:?}"));
            }
            let violation = match outcome.backup_run {
                None => Violation::NoPointIsAddedAgain,
                Some(_) if bytes > allowed_bytes => Violation::GarbageStays,
                Some(_) if result.is_err() || warning.is_some() => Violation::WarningStays,
                Some(backup_run) => {
                    if let Err(why) = Box::pin(self.restore(backup_run.point)).await {
                        self.report(Violation::CheckIsWrong, why);
                    }
                    // The prunings since the comparison must have hurt no point.
                    self.far.assert_whole().await;
                    return;
                }
            };
            if day == HEALING_DAYS {
                self.report(violation, format!("{bytes} bytes, {warning:?}"));
            }
        }
    }

    /// Adds a pack of garbage, and a partly used pack whose live chunks do not fit into `free`
    /// bytes. Returns a size to which the target only shrinks when both packs are gone.
    async fn fill_with_garbage(&mut self, free: u64) -> u64 {
        // The garbage must not be part of the first whole point of a month.
        self.run().await.1.ok();
        self.put(5, 500_000).await;
        self.put(6, 600_000).await;
        self.run().await.1.ok();
        self.put(7, 900_000).await;
        self.run().await.1.ok();
        self.delete(6).await;
        self.delete(7).await;
        pass(12 * SECOND).await;
        self.leave_free(free);
        let bytes: u64 = self.far.files("packs").await.values().sum();
        bytes.saturating_sub(1_300_000)
    }

    async fn put(&mut self, key: u64, length: usize) {
        let seed = self.random.below(1 << 30);
        let name = key.to_string();
        self.site.clients[0]
            .send(Method::PUT, name.as_bytes(), content(seed, length).into())
            .await
            .unwrap();
        self.objects.insert(key, (seed, length));
    }

    async fn delete(&mut self, key: u64) {
        delete(&self.site, key).await;
        self.objects.remove(&key);
    }

    fn report(&mut self, violation: Violation, details: String) {
        self.violations.entry(violation).or_insert(details);
    }
}
