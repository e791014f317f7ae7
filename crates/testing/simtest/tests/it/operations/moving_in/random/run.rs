//! The phases and the steps of one random move.

use std::time::Duration;

use admin_api::repair::DataState;
use admin_api::status::ClusterStatus;
use admin_api::status::data_health::HealthCode;
use admin_api::status::warning::WarningCode;
use domain::moving::MoveState;
use domain::moving::freeing::Freeing;
use offsite::BackupRunReport;
use recovery::command::Outcome;
use sim::random::Random;
use simtest::site::Shape;
use tokio::time::Instant;
use transfer::Options;

use super::{Counts, Event};
use crate::operations::backups::other_site::OtherSite;
use crate::operations::moving_in::disasters::{RESUME, missing_at_source};
use crate::operations::moving_in::journal::Journal;
use crate::operations::moving_in::model::{Model, Object};
use crate::operations::moving_in::world::{ADDRESS, SPACE_NOTICED_AFTER, World, lazy};
use crate::operations::moving_in::{BUCKETS, PLAIN, THREE_DISKS, VERSIONED};
use crate::support::{SECOND, pass};

const STEPS: u64 = 8;

const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// The lengths of objects, before each one is made unique.
const LENGTHS: [usize; 5] = [100, 100, 3000, 3000, 20_000];

/// The spaces for the fetch, in each of which the next length fits.
const SPACES: [u64; 4] = [0, 1000, 10_000, 30_000];

/// The length of an object that fits into none of them, so the move lasts for all steps.
const LARGEST: usize = 70_000;

/// One random move.
struct Run {
    world: World,
    random: Random,
    counts: Counts,
    /// The number of objects so far.
    objects: usize,
    /// The position of the current space in [`SPACES`].
    space: usize,
    replicates: bool,
    /// The number of freed versions when all versions were last read.
    checked_freed: usize,
}

/// A restore point, with what the store had at that time.
struct Point {
    far: OtherSite,
    run: BackupRunReport,
    model: Model,
    freed: usize,
}

/// Runs the move of a seed, and returns its events.
pub(super) async fn run(seed: u64, journal: Journal) -> Counts {
    // Three servers take five times as long as one. Without log replicas, a recovery after a power
    // failure loses the last seconds.
    let coded = Shape {
        scheme: Some("2+1"),
        ..THREE_DISKS
    };
    let (shape, has_log_replicas) = match seed % 6 {
        0 => (THREE_DISKS, false),
        1 => (coded, true),
        2 => (Shape::of(&[1]), false),
        3 => (THREE_DISKS, true),
        4 => (coded, false),
        _ => (Shape::of(&[1, 1, 1]), true),
    };
    let mut run = Run {
        world: Box::pin(World::start(journal, seed, shape, has_log_replicas)).await,
        random: Random::new(seed),
        counts: Counts::new(),
        objects: 0,
        space: 0,
        replicates: false,
        checked_freed: 0,
    };

    Box::pin(run.import()).await;
    Box::pin(run.take_steps()).await;
    Box::pin(run.follow_advice()).await;
    Box::pin(run.end_move()).await;
    run.counts
}

impl Run {
    /// Imports while the source is in use, and switches the clients to the store.
    async fn import(&mut self) {
        let largest = Object::of(LARGEST);
        self.world.source.write(PLAIN, "largest", Some(largest));
        for _ in 0..18 {
            self.change_source();
        }
        if self.random.chance(300) {
            self.add_space();
        }

        if self.random.chance(250) {
            let server = self.any_server();
            let delay = self.up_to_ms(200);
            let world = &self.world;
            let crash = async {
                pass(delay).await;
                world.crash(server, true, SECOND).await;
            };
            let (reports, ()) = tokio::join!(world.try_import(ADDRESS, lazy()), crash);
            let is_interrupted = !reports.iter().all(transfer::Report::is_equal);
            self.add(Event::CrashDuringImport, u64::from(is_interrupted));
        }
        self.world.import(lazy()).await;

        pass(self.up_to_ms(4000)).await;
        for _ in 0..self.random.below(5) {
            self.change_source();
            self.count(Event::ChangeAtSource);
        }
        pass(self.up_to_ms(4000)).await;
        self.world.switch().await;
        let comparison = Options {
            only_compares: true,
            ..lazy()
        };
        self.world.import(comparison).await;
        self.world
            .until_all("nothing is lost", |state| state.lost.count == 0)
            .await;

        self.world.keep_history(PLAIN).await;
        self.replicates = self.random.chance(300);
        if self.replicates {
            self.world.replicate().await;
        }
    }

    fn change_source(&mut self) {
        let bucket = *self.random.pick(&BUCKETS);
        let key = *self.random.pick(&KEYS);
        let source = self.world.source.clone();
        let exists = source.model().current(bucket, key).is_some();
        match self.random.below(12) {
            0 | 1 if exists => source.write(bucket, key, None),
            2 => source.remove_newest(bucket, key),
            3 => source.write(bucket, key, Some(Object::of(0))),
            _ => {
                let object = Object {
                    parts: *self.random.pick(&[0, 0, 2, 3]),
                    is_locked: bucket == VERSIONED && self.random.chance(100),
                    ..self.new_object()
                };
                source.write(bucket, key, Some(object));
            }
        }
    }

    async fn take_steps(&mut self) {
        for (_, object) in self.world.model.objects() {
            self.add(Event::Encryption, u64::from(object.encryption.is_some()));
            self.add(Event::Multipart, u64::from(object.parts > 0));
            self.add(Event::Lock, u64::from(object.is_locked));
        }

        // These events take long, so each occurs at most once.
        let allows_at = self.draw_step(850, STEPS / 2);
        let recovers_at = self.draw_step(350, STEPS);
        let drills_at = self.draw_step(200, STEPS);
        let backs_up_at = self.draw_step(350, STEPS / 2);
        let rolls_back_at = STEPS / 2 + self.random.below(STEPS / 2);
        let mut point = None;

        for step in 0..STEPS {
            self.world.note(format!("step {step}"));
            if allows_at == Some(step) {
                self.world.allow_freeing().await;
            }
            if backs_up_at == Some(step) {
                point = Some(Box::pin(self.back_up()).await);
            }
            for _ in 0..2 {
                Box::pin(self.use_store()).await;
            }
            Box::pin(self.disturb()).await;

            if drills_at == Some(step) && self.world.site.machines.len() == 1 {
                let moves = Box::pin(self.world.drill()).await;
                let was_allowed = moves.iter().any(|state| state.freeing == Freeing::Restored);
                self.add(Event::Drill, u64::from(was_allowed));
            }
            if recovers_at == Some(step) {
                Box::pin(self.recover()).await;
            }
            if let Some(point) = point.take_if(|_| step == rolls_back_at) {
                Box::pin(self.roll_back(point)).await;
            }
            Box::pin(self.check()).await;
        }

        if self.is_moving() {
            self.add(Event::FreedDuringFetch, self.world.source.freed() as u64);
        }
    }

    /// Lets a client change the store.
    async fn use_store(&mut self) {
        self.world.server = self.any_server();
        let bucket = *self.random.pick(&BUCKETS);
        let key = *self.random.pick(&KEYS);
        let current = self.world.model.current(bucket, key).cloned();
        let versions = self.world.model.versions(VERSIONED, key).len();
        let replaced = Vec::from_iter(self.world.model.replaced.keys().cloned());
        let (from, object) = self.random.pick(&self.world.model.objects()).clone();
        let is_same = current.iter().any(|old| old.bytes == object.bytes);
        let has_fork = self.world.model.buckets.len() > BUCKETS.len();

        let (event, is_done) = match self.random.below(12) {
            0 | 1 if !is_same => {
                let copying = self.world.copy(&from, bucket, key, object);
                (Event::Copy, Box::pin(copying).await)
            }
            2 | 3 if current.is_some() => {
                let deleting = self.world.delete(bucket, key);
                (Event::Delete, Box::pin(deleting).await)
            }
            4 if versions > 0 => {
                let nth = self.random.below(versions as u64) as usize;
                let deleting = self.world.delete_version(VERSIONED, key, nth);
                (Event::DeleteOfVersion, Box::pin(deleting).await)
            }
            5..=7 if !replaced.is_empty() => {
                let key = self.random.pick(&replaced).clone();
                let is_done = Box::pin(self.world.undo(&key)).await;
                (Event::Undo, is_done)
            }
            8 if !has_fork => {
                Box::pin(self.world.fork("fork")).await;
                (Event::Fork, true)
            }
            _ => {
                let object = self.new_object();
                let is_done = Box::pin(self.world.put(bucket, key, object)).await;
                (Event::Overwrite, is_done && current.is_some())
            }
        };
        if is_done {
            self.count(event);
        }
    }

    /// Causes a short fault, or lets the move go on.
    async fn disturb(&mut self) {
        // A fault is most likely to do harm while fetches begin or end.
        if self.random.chance(400) {
            self.add_space();
        }
        pass(self.up_to_ms(4000)).await;

        let source = self.world.source.clone();
        match self.random.below(9) {
            0 | 1 => {
                let server = self.any_server();
                let loses_power = self.random.chance(500);
                self.count(if loses_power {
                    Event::PowerFailure
                } else {
                    Event::ServerCrash
                });
                let pause = self.up_to_ms(8000);
                self.world.crash(server, loses_power, pause).await;
            }
            2 => {
                self.count(Event::SourceCrash);
                source.crash();
                Box::pin(self.use_store()).await;
                Box::pin(self.world.check_all()).await;
                pass(self.up_to_ms(12_000)).await;
                source.start();
            }
            3 => {
                self.count(Event::SlowSource);
                let pause = self.up_to_ms(3000);
                self.world.note(format!("each download takes {pause:?}"));
                source.state().pause = pause;
            }
            // Not every read from the source can be verified, so nothing may read meanwhile.
            4 if !self.replicates => {
                self.world.note("the source damages its downloads");
                source.state().damages = true;
                self.add_space();
                pass(8 * SECOND).await;
                source.state().damages = false;
            }
            5 => {
                self.count(Event::FullDisks);
                let server = self.any_server();
                self.world.fill_disks(server);
                Box::pin(self.use_store()).await;
                pass(self.up_to_ms(12_000)).await;
                self.world.set_space(Some(SPACES[self.space]));
                pass(SPACE_NOTICED_AFTER).await;
            }
            _ => pass(self.up_to_ms(12_000)).await,
        }
    }

    async fn recover(&mut self) {
        // The metadata backup gets all writes of the clients, but may lack the last fetches.
        pass(13 * SECOND).await;
        self.add_space();
        pass(self.up_to_ms(8000)).await;
        self.count(Event::Recovery);
        let loses_power = self.random.chance(700);
        self.world.lose_metadata(loses_power).await;

        if self.random.chance(200) {
            self.world.source.crash();
        }
        let mut output = self.world.recover().await;
        if !self.world.source.is_up() {
            if self.is_moving() {
                assert_eq!(output.code, 4, "the hold has not waited for the source");
                self.world.check_hold().await;
                self.count(Event::RecoveryWithoutSource);
            }
            self.world.source.start();
            output = self.world.recover().await;
        }
        assert_eq!(output.code, 0, "the recovery has failed");
        self.world.until_serving().await;
        self.after_new_generation().await;
    }

    async fn back_up(&mut self) -> Point {
        let freed = self.world.source.freed();
        let far = self.world.add_backup().await;
        Point {
            run: self.world.back_up(&far).await,
            far,
            model: self.world.model.clone(),
            freed,
        }
    }

    /// Rolls the store back. If the source has lost what that point needs, the operator forces the
    /// rollback, finds that the hold stays, and returns to the latest point.
    async fn roll_back(&mut self, point: Point) {
        // The source must keep what the latest point needs.
        self.world.source.state().refuses_deletes = true;
        let far = &point.far;
        let latest = self.world.back_up(far).await;

        let report = self.world.roll_back(far, &point.run, false).await;
        if report.outcome == Outcome::Restored {
            self.count(Event::Rollback);
            self.world.model = point.model.clone();
        } else {
            let freed = (self.world.source.freed() - point.freed) as u64;
            let missing = missing_at_source(&report);
            assert!(
                (1..=freed).contains(&missing),
                "the plan misses {missing} objects, and {freed} were freed since the point"
            );
            self.count(Event::RollbackPastFreeing);
            self.world.restore(far, &point.run, true).await;
            self.world.expect(RESUME, 4, "restore later").await;
            self.world.check_hold().await;
            self.world.restore(far, &latest, false).await;
        }

        self.world.expect(RESUME, 0, "no longer on hold").await;
        self.world.source.state().refuses_deletes = false;
        self.after_new_generation().await;
    }

    async fn after_new_generation(&mut self) {
        Box::pin(self.world.check_all()).await;
        if self.random.chance(500) {
            self.world.allow_freeing().await;
        }
    }

    /// Checks the status, and reads all versions if any was freed, or else a range of one.
    async fn check(&mut self) {
        self.world.note_moves();
        check_status(&self.world.status().await);

        self.world.server = self.any_server();
        let freed = self.world.source.freed();
        if freed > self.checked_freed {
            self.checked_freed = freed;
            Box::pin(self.world.check_all()).await;
        } else {
            let (path, object) = self.random.pick(&self.world.model.objects()).clone();
            let start = self.random.below(object.bytes.len().max(1) as u64);
            self.world.check_read(&path, &object, start as usize).await;
        }
    }

    /// Does only what the warnings say, until the store needs the source no more.
    async fn follow_advice(&mut self) {
        self.world.note("the operator follows the advice");
        if self.random.chance(200) {
            self.world.source.crash();
        }

        let begun = Instant::now();
        let mut has_space = false;
        loop {
            let status = self.world.status().await;
            check_status(&status);
            if status.moves.iter().all(MoveState::is_finished) {
                return;
            }
            for warning in &status.warnings {
                let says = |part: &str| warning.text.contains(part);
                match warning.code {
                    WarningCode::MoveWaits if says("start the source") => self.world.source.start(),
                    WarningCode::MoveWaits if says("no further object fits") && !has_space => {
                        has_space = true;
                        self.world.set_space(None);
                    }
                    WarningCode::FreeingStopped
                        if says("--free-source") && self.world.source.is_up() =>
                    {
                        self.world.allow_freeing().await;
                    }
                    _ => {}
                }
            }
            let what = "the advice has led to the end of the move";
            self.world.keep_waiting(what, begun, 3 * SECOND).await;
        }
    }

    /// Frees all that can be freed, and checks that the store has everything without its source.
    async fn end_move(&mut self) {
        let world = &mut self.world;
        world.source.start();
        let moves = world.status().await.moves;
        if moves.iter().any(|state| state.freeing != Freeing::Allowed) {
            world.allow_freeing().await;
        }
        let is_empty = || world.source.has_only_locked_keys();
        world
            .until("all that is not locked is freed", is_empty)
            .await;
        world.source.retire();
        Box::pin(world.check_all()).await;
        if self.replicates {
            Box::pin(world.until_replicated()).await;
        }

        let in_history = Vec::from_iter(world.model.replaced.clone());
        for (key, object) in &in_history {
            // A write may fail while the source is down, but none of these needs the source.
            assert!(Box::pin(world.undo(key)).await, "the history lacks {key}");
            world
                .check_read(&format!("/{PLAIN}/{key}"), object, 0)
                .await;
        }

        world.check_metadata();
        world.expect("kvfs target remove source", 0, "").await;
        assert!(world.status().await.moves.is_empty());

        let freed = world.source.freed();
        let damaged = world.source.state().damaged_downloads;
        self.add(Event::Freed, freed as u64);
        self.add(Event::DamagedDownload, damaged);
        self.add(Event::History, in_history.len() as u64);
        self.add(Event::Replication, u64::from(self.replicates));
    }

    /// Returns an object whose length no earlier one has.
    fn new_object(&mut self) -> Object {
        self.objects += 1;
        let length = *self.random.pick(&LENGTHS) + self.objects;
        let encryptions = [None, None, None, Some("AES256"), Some("aws:kms")];
        Object {
            encryption: *self.random.pick(&encryptions),
            ..Object::of(length)
        }
    }

    /// Lets the fetch store longer objects, as far as [`SPACES`] goes.
    fn add_space(&mut self) {
        if self.space + 1 < SPACES.len() {
            self.space += 1;
            self.world.set_space(Some(SPACES[self.space]));
        }
    }

    /// Returns one of the first `steps` steps, with a probability of `per_mille` / 1000.
    fn draw_step(&mut self, per_mille: u64, steps: u64) -> Option<u64> {
        let step = self.random.below(steps);
        self.random.chance(per_mille).then_some(step)
    }

    fn up_to_ms(&mut self, limit: u64) -> Duration {
        Duration::from_millis(self.random.below(limit))
    }

    fn any_server(&mut self) -> usize {
        let servers = self.world.site.machines.len();
        self.random.below(servers as u64) as usize
    }

    fn is_moving(&self) -> bool {
        let moves = self.world.moves();
        moves.iter().any(|state| state.remote.count > 0)
    }

    /// Counts an event, unless all bytes were already here.
    fn count(&mut self, event: Event) {
        let count = u64::from(self.is_moving());
        self.add(event, count);
    }

    fn add(&mut self, event: Event, count: u64) {
        *self.counts.entry(event).or_default() += count;
    }
}

/// Checks that the status neither hides the move, nor raises a false alarm. Nobody writes to the
/// source after the last import.
fn check_status(status: &ClusterStatus) {
    let code = status.verdict.as_ref().map(|verdict| verdict.code);
    let is_called_safe = status.data.state == DataState::Safe
        || matches!(code, Some(HealthCode::Safe | HealthCode::Unprotected));
    assert_eq!(status.moves.len(), BUCKETS.len());
    for state in &status.moves {
        assert!(
            state.remote.count == 0 || !is_called_safe,
            "{code:?} with {state:?}"
        );
        let is_halted = matches!(state.freeing, Freeing::Halted(_));
        assert!(state.lost.count == 0 && !is_halted, "{state:?}");
    }
}
