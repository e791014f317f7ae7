//! A server is set back to a snapshot of its virtual machine, and meets the other servers again.
//!
//! A [`Plan`] describes the accident. A run builds a store, takes the snapshot, lets the store
//! continue, and sets the *victim* back. It then reports each [`Promise`] that the store breaks.
//!
//! # Snapshots with memory
//!
//! A process cannot be copied, but a simulation can be repeated. So such a plan runs twice. The
//! first run continues after the snapshot, and saves the disks of the other servers. The second run
//! stops at the snapshot, and restarts the other servers with those disks. The victim then has
//! exactly the memory of the snapshot. If it leads, it uses log ids again without an election.
//!
//! Limit: the other servers lose their own memory at that moment, as if they had been killed.

mod checks;
mod clients;
mod plan;
mod timeline;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consensus::Group;
use sim::agreement::{Expected, withdrawal_of};
use sim::cluster::on_one_thread;
use sim::process_id::ProcessId::Server;

use self::clients::Ledger;
pub use self::plan::{Accident, Plan, Snapshot};
use crate::notes::Notes;
use crate::site::Site;

/// A property that the store must have after a regression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// No server denies an acknowledged object, or serves a deleted one. A sole voter is exempt
    /// until it can have heard from the others.
    RightResponses,
    /// The members that take part have applied equal entries, and have equal tables.
    EqualMetadata,
    /// If the store has two histories, each server serves that of the leader, or nothing.
    FollowsLeader,
    /// A server that was not set back does not withdraw, unless the store has two histories.
    HealthyStay,
    /// A healthy majority accepts writes, and its metadata is not marked as outdated.
    HealthyWrite,
    /// The victim becomes a voter again, and its metadata needs no command.
    Rejoins,
    /// The acknowledged objects that the leader lacks are in a file with lost changes.
    SavesChanges,
    /// The status names the victim.
    StatusTells,
    /// The victim's disks wait for `kvfs cluster replace`, after which the store is safe.
    DisksAreReplaced,
}

/// The state of one run.
struct Run<'a> {
    site: Site,
    plan: Plan,
    notes: &'a mut Notes,
    /// The server that is set back.
    victim: usize,
    /// The server that is off when the victim returns.
    absent: Option<usize>,
    ledger: Ledger,
    /// The first violation of each promise.
    broken: BTreeMap<Promise, String>,
    /// The last note about the role of each member.
    roles: BTreeMap<usize, String>,
}

/// Runs a plan, and describes each promise that it breaks.
pub(crate) fn run(seed: u64, plan: Plan, notes: &mut Notes) -> Result<(), String> {
    let result = if plan.snapshot == Snapshot::Memory {
        run_twice(seed, plan, notes)
    } else {
        on_one_thread(Box::pin(async {
            let mut run = Run::prepare(seed, plan, notes).await?;
            let image = run.site.files(run.victim).image();
            run.continue_after_snapshot().await?;
            run.restore_disks(&image);
            run.judge().await
        }))
    };
    result.map_err(|error| format!("{plan:?}\n{error}"))
}

fn run_twice(seed: u64, plan: Plan, notes: &mut Notes) -> Result<(), String> {
    let (snapshot, others) = on_one_thread(Box::pin(async {
        let mut run = Run::prepare(seed, plan, notes).await?;
        let snapshot = run.victim_state()?;
        run.continue_after_snapshot().await?;
        Ok::<_, String>((snapshot, run.into_others()))
    }))?;
    on_one_thread(Box::pin(async {
        let mut run = Run::prepare(seed, plan, notes).await?;
        if run.victim_state()? != snapshot {
            return Err("the second run has not reached the same snapshot as the first".into());
        }
        run.resume_among(others);
        run.judge().await
    }))
}

impl Run<'_> {
    /// Lets the victim meet the others, and checks all promises that apply to the accident.
    async fn judge(&mut self) -> Result<(), String> {
        let result = if self.plan.accident.has_two_histories() {
            Box::pin(self.check_two_histories()).await
        } else {
            Box::pin(self.check_one_history()).await
        };
        if result.is_ok() && self.broken.is_empty() {
            return Ok(());
        }

        // The simulator's own check would replace this report by a panic.
        self.site.cluster.agreement().expect(Expected::SplitBrain);
        let broken = self.broken.iter();
        let lines = broken.map(|(promise, how)| format!("broken {promise:?}: {how}"));
        Err(Vec::from_iter(lines.chain(result.err())).join("\n"))
    }

    fn report(&mut self, promise: Promise, how: String) {
        if !self.broken.contains_key(&promise) {
            self.note(format!("{promise:?} is broken"));
            self.broken.insert(promise, how);
        }
    }

    fn group(&self, server: usize) -> Option<Group> {
        self.site.cluster.handle(Server(server))?.group()
    }

    /// Returns the running servers other than the victim.
    fn others(&self) -> Vec<usize> {
        let mut others = self.site.running();
        others.retain(|server| *server != self.victim);
        others
    }

    /// Returns the members that run and have not withdrawn.
    fn participants(&self) -> BTreeMap<usize, Group> {
        let running = self.site.running().into_iter();
        running
            .filter_map(|server| Some((server, self.group(server)?)))
            .filter(|(_, group)| withdrawal_of(group).is_none())
            .collect()
    }

    /// Returns the leader, if the participants have exactly one.
    fn leader(&self) -> Option<usize> {
        let participants = self.participants().into_keys();
        let leaders = BTreeSet::from_iter(participants.filter(|nth| self.site.leads(*nth)));
        leaders.first().copied().filter(|_| leaders.len() == 1)
    }

    /// Lets time pass, and then notes the members whose roles have changed.
    async fn pass(&mut self, time: Duration) {
        tokio::time::sleep(time).await;
        for server in self.site.running() {
            let Some(group) = self.group(server) else {
                continue;
            };
            let (leadership, status) = (group.leadership(), group.status());
            let role = format!(
                "{} is member {} in term {}, with leader {:?} and withdrawal {:?}",
                Server(server),
                group.node(),
                leadership.term,
                leadership.leader.map(|(node, _)| node),
                withdrawal_of(&group)
            );
            if self.roles.insert(server, role.clone()).as_ref() != Some(&role) {
                let (applied, last) = (status.applied, status.last_log);
                self.note(format!("{role}; it has applied {applied} of {last}"));
            }
        }
    }

    fn note(&mut self, what: String) {
        let seconds = self.site.cluster.clock().monotonic().as_secs_f32();
        tracing::info!("{seconds:.1} s: {what}");
        self.notes.add(format!("{seconds:.1} s: {what}"));
    }
}

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}
