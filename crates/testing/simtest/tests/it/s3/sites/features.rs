//! Two or three sites replicate while all features are in use, and while disasters strike.
//!
//! Each site draws its own [settings]. Random steps then act as [clients] and as the operator, who
//! runs lifecycle rules, rewrites and [resyncs], and who deals with [disasters]. In the end, an
//! [intruder] takes over one site. A resync sends a target site whatever it lacks, and a rollback
//! restores a site from an older backup. The test checks these properties:
//!
//! 1. With default rules, an object stops being current at a site only through a client's write or
//!    delete, or through that site's own expiration. A version disappears only through a client or
//!    a rule of that site.
//! 2. After a restore, the other sites change nothing until the operator has made one of the
//!    [choices]. A resync that was requested before the restore is no choice.
//! 3. What a client has removed does not come back unasked, except in a new or restored store. A
//!    new store does not serve the objects that their sender has expired.
//! 4. After a resync, a client reads the same current objects at the target. Each other key is
//!    listed as failed, or counted as a difference.
//! 5. Whatever the intruder does, the other sites keep their locked versions, and all buckets that
//!    were not paired with the intruder's site for replication.
//!
//! The links hold every request between the sites until the test delivers it. The test lists the
//! versions of a site after each such request and after each step, so the [oracle] knows the cause
//! of every change without looking into the stores.
//!
//! `REPLICATION_SEEDS=0..200` chooses the seeds. A failure prints the steps of its seed.

mod choices;
mod clients;
mod disasters;
mod intruder;
mod oracle;
mod resyncs;
mod settings;
mod view;
mod violation;

use std::collections::{BTreeMap, VecDeque};
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use sim::cluster::on_one_thread;
use sim::random::Random;
use tokio::time::Instant;

use self::disasters::{Backup, Point};
use self::oracle::{Cause, Oracle};
use self::settings::Settings;
use self::violation::Kind;
use super::Sites;
use super::links::Fault;
use crate::support::{MS, pass};

const STEPS: usize = 70;

/// The first steps only write, so that the first backups and disasters find some data.
const FIRST_WRITES: usize = 5;

#[derive(Clone, Copy, Debug)]
enum Step {
    Write,
    Delete,
    RemoveVersion,
    Undelete,
    Purge,
    ChangeAttribute,
    Undo,
    ApplyLifecycle,
    ChangeLifecycle,
    Rewrite,
    BreakLink,
    MendLinks,
    Resync,
    FailResync,
    BackUp,
    LoseDisks,
    Recover,
    Restore(Point),
    Choose,
    ReplaceStore,
    RecreateBucket,
}

/// How often each step is drawn, relative to the others.
const WEIGHTS: [(Step, usize); 22] = [
    (Step::Write, 24),
    (Step::Delete, 8),
    (Step::RemoveVersion, 7),
    (Step::Undelete, 5),
    (Step::Purge, 2),
    (Step::ChangeAttribute, 5),
    (Step::Undo, 3),
    (Step::ApplyLifecycle, 12),
    (Step::ChangeLifecycle, 2),
    (Step::Rewrite, 2),
    (Step::BreakLink, 4),
    (Step::MendLinks, 4),
    (Step::Resync, 3),
    (Step::FailResync, 1),
    (Step::BackUp, 3),
    (Step::LoseDisks, 2),
    (Step::Recover, 3),
    (Step::Restore(Point::Newest), 1),
    (Step::Restore(Point::Earlier), 2),
    (Step::Choose, 6),
    (Step::ReplaceStore, 1),
    (Step::RecreateBucket, 1),
];

#[test]
fn sites_protect_each_other() {
    let seeds = std::env::var("REPLICATION_SEEDS").unwrap_or("0..4".into());
    let (first, end) = seeds.split_once("..").expect("REPLICATION_SEEDS=FROM..TO");
    let mut found: BTreeMap<Kind, Vec<u64>> = BTreeMap::new();
    for seed in first.parse::<u64>().unwrap()..end.parse().unwrap() {
        let oracle = on_one_thread(run(seed));
        println!("seed {seed}: {:?}", oracle.journal.kinds);
        if !oracle.journal.kinds.is_empty() {
            let steps = oracle.journal.lines.join("\n");
            println!("REPLICATION_SEEDS={seed}..{}\n{steps}\n", seed + 1);
        }
        for kind in oracle.journal.kinds {
            found.entry(kind).or_default().push(seed);
        }
    }
    assert!(found.is_empty(), "violations, with their seeds: {found:?}");
}

/// Runs one seed to its end, even after a violation. Every third seed has three sites.
async fn run(seed: u64) -> Oracle {
    let count = if seed % 3 == 2 { 3 } else { 2 };
    let mut random = Random::new(seed);
    let has_lock = random.chance(600);
    let settings = (0..count).map(|nth| Settings::draw(&mut random, nth, has_lock));
    let oracle = Oracle::new(settings.collect());
    // All senders sign as Ann, and a bucket can be paired with only one source for each user.
    let has_whole_sites = count == 2 && random.chance(400);
    let mut program = Program {
        has_whole_sites,
        sites: Sites::start(seed, count, 1).await,
        random,
        oracle,
        backups: BTreeMap::new(),
        paused: Vec::new(),
        writes: 0,
    };

    let ended = AssertUnwindSafe(Box::pin(program.run()))
        .catch_unwind()
        .await;
    if ended.is_err() {
        let text = "see the message of the panic above".to_string();
        program.oracle.journal.report(Kind::Panic, text);
    }
    program.oracle
}

struct Program {
    /// Whether the targets are whole sites, whose buckets must be paired.
    has_whole_sites: bool,
    sites: Sites,
    random: Random,
    oracle: Oracle,
    /// The last backup of each site.
    backups: BTreeMap<usize, Backup>,
    /// The sites that were restored, and whose operator has not resumed them yet.
    paused: Vec<usize>,
    /// The number of writes so far, which makes each content unique.
    writes: usize,
}

impl Program {
    async fn run(&mut self) {
        *self.sites.links.held.lock() = Some(VecDeque::new());
        for nth in self.all() {
            self.configure(nth).await;
        }
        self.pair_buckets().await;
        for _ in 0..FIRST_WRITES {
            self.take(Step::Write).await;
        }
        for nth in self.all() {
            self.back_up(nth).await;
        }

        let steps = WEIGHTS
            .iter()
            .flat_map(|(step, weight)| std::iter::repeat_n(*step, *weight));
        let steps = Vec::from_iter(steps);
        for _ in 0..STEPS {
            let step = *self.random.pick(&steps);
            self.take(step).await;
        }

        self.catch_up().await;
        for (from, to) in self.rules() {
            self.resync(from, to).await;
        }
        self.check_retentions().await;
        self.intrude().await;
    }

    /// Takes a step at a random site, and then lets a little time pass.
    async fn take(&mut self, step: Step) {
        let nth = self.random.below(self.sites.all.len() as u64) as usize;
        self.oracle.journal.note(format!("site {nth}: {step:?}"));
        match step {
            Step::Write => self.write(nth).await,
            Step::Delete => self.delete(nth).await,
            Step::RemoveVersion => self.remove_version(nth).await,
            Step::Undelete => self.undelete(nth).await,
            Step::Purge => self.purge(nth).await,
            Step::ChangeAttribute => self.change_attribute(nth).await,
            Step::Undo => self.undo(nth).await,
            Step::ApplyLifecycle => self.apply_lifecycle(nth).await,
            Step::ChangeLifecycle => self.change_lifecycle(nth).await,
            Step::Rewrite => self.rewrite(nth).await,
            Step::BreakLink => self.break_link(nth),
            Step::MendLinks => self.sites.links.mend(),
            Step::Resync => {
                let rules = self.rules();
                let (from, to) = *self.random.pick(&rules);
                self.resync(from, to).await;
            }
            Step::FailResync => {
                let rules = self.rules();
                let (from, to) = *self.random.pick(&rules);
                self.fail_resync(from, to).await;
            }
            Step::BackUp => self.back_up(nth).await,
            Step::LoseDisks => self.lose_disks(nth).await,
            Step::Recover => self.recover(nth).await,
            Step::Restore(point) => self.restore(nth, point).await,
            Step::Choose => {
                if let Some(&paused) = self.paused.first() {
                    self.choose(paused).await;
                }
            }
            Step::ReplaceStore => self.replace_store(nth).await,
            Step::RecreateBucket => self.recreate_bucket(nth).await,
        }
        let pause = self.random.below(500) as u32 * MS;
        self.deliver_for(pause).await;
        self.forget_finished_resyncs().await;
    }

    fn break_link(&mut self, nth: usize) {
        let other = self.other_than(nth);
        let fault = *self.random.pick(&[Fault::Cut, Fault::LosesResponses]);
        self.sites.links.fail(nth, other, fault);
        if self.random.chance(500) {
            self.sites.links.fail(other, nth, fault);
        }
        let faults = self.sites.links.state.lock().faults.clone();
        self.oracle.journal.note(format!("  {faults:?}"));
    }

    /// Lets time pass, and delivers the requests between the sites one by one.
    async fn deliver_for(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            let next = self.sites.links.held.lock().as_mut().unwrap().pop_front();
            let Some(request) = next else {
                pass(20 * MS).await;
                continue;
            };
            let (from, to, is_probe) = (request.from, request.to, request.is_probe);
            // If the operator has chosen to keep a rollback, the site writes versions on its own,
            // and then sends them.
            if self.oracle.keeping == Some(from) {
                self.observe(from, Cause::Maintenance).await;
            }
            request.deliver().await;
            if !is_probe {
                self.observe(to, Cause::Site(from)).await;
            }
        }
    }

    /// Shows the oracle what has changed at a site, and why.
    async fn observe(&mut self, nth: usize, cause: Cause) {
        let view = self.sites.all[nth].view("docs").await;
        self.oracle.observe(nth, cause, view);
    }

    fn all(&self) -> std::ops::Range<usize> {
        0..self.sites.all.len()
    }

    fn other_than(&mut self, nth: usize) -> usize {
        let count = self.sites.all.len();
        (nth + 1 + self.random.below(count as u64 - 1) as usize) % count
    }

    /// Returns the sender and the target of each replication rule.
    fn rules(&self) -> Vec<(usize, usize)> {
        let mut rules = Vec::new();
        for from in self.all() {
            if self.oracle.sites[from].settings.sends {
                rules.extend(self.all().filter(|to| *to != from).map(|to| (from, to)));
            }
        }
        rules
    }
}
