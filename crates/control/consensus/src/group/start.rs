//! Starts a group: opens its files, gives them to Raft, and spawns its loops.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use platform::background::essential;
use platform::clock::Clock;
use platform::disk::Disk;
use platform::sync::{Mutex, watch};
use platform::workers::blocking;
use tokio::sync::{Notify, mpsc};

use super::checkpoints::Checkpoints;
use super::compaction::Compaction;
use super::comparison::Comparison;
use super::entries::Entries;
use super::opening::{self, open_files};
use super::proposals::{self, Proposal};
use super::retention::share_replicated_index;
use super::sole_voter::SoleVoter;
use super::{ALONE, Group, Inner, Member, withdrawal};
use crate::ballast::Ballast;
use crate::error::ConsensusError;
use crate::failure::Failure;
use crate::failure_tracking_disk::FailureTrackingDisk;
use crate::identity::Identity;
use crate::log::Log;
use crate::log::store::LogStore;
use crate::progress::DiskProgress;
use crate::raft::divergence::Evidence;
use crate::raft::leadership::{Leadership, Ticks, follow};
use crate::raft::machine::{Applying, Machine, Raft};
use crate::raft::network::Network;
use crate::raft::peer::Peer;
use crate::raft::regression::{Followers, RegressionMarker};
use crate::raft::running::stop_on_failure;
use crate::raft::stall::StallCheck;
use crate::raft::transfer::{Receiver, Sender};
use crate::settings::Settings;
use crate::snapshot::Spools;
use crate::tables::Store;

impl Group {
    pub(super) async fn start(
        settings: Settings,
        member: Member,
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
    ) -> Result<Group, ConsensusError> {
        let failure = Failure::new(&settings.dir, disk.clone());
        let progress = DiskProgress::default();
        let tracked = FailureTrackingDisk::over(disk.clone(), failure.clone(), progress.clone());
        let (lock, log, store) = open(&settings, &member, &tracked, &failure).await?;
        store.marks.begin(settings.compare_every);
        let evidence = Arc::new(Evidence::new(&settings.dir, member.identity.key));
        let applied = Arc::new(Notify::new());
        let applying = Applying::default();
        let machine = Machine::new(
            store.clone(),
            disk.clone(),
            settings.clone(),
            failure.clone(),
            applied.clone(),
            applying.clone(),
            evidence.clone(),
        )
        .installing_on(tracked.clone());
        let log_store = LogStore::new(log.clone(), failure.clone());
        let Identity { key, node, .. } = member.identity;
        let spools = Spools::new(&settings, disk.clone(), progress.table_writes.clone());
        let sender = Arc::new(Sender::new(
            store.clone(),
            log.clone(),
            disk.clone(),
            evidence,
            spools.clone(),
        ));
        let followers = Arc::new(Followers::default());
        let network = Network {
            transport: member.transport.clone(),
            sender: sender.clone(),
            log: log.clone(),
            store: store.clone(),
            followers: followers.clone(),
            key,
            me: node,
        };

        let regression =
            blocking(|| RegressionMarker::read(disk.clone(), clock.clone(), &settings.dir));
        let config = opening::config(&settings, regression.reason().is_none())?;
        let first_own_index = log.bounds().last.map_or(0, |last| last.index + 1);
        let raft = Raft::new(node, Arc::new(config), network, log_store, machine).await;
        let raft = raft.map_err(ConsensusError::raft("starting"))?;
        let (proposals, queue) = mpsc::channel(proposals::QUEUE);
        let (seen, leadership) = watch::channel(Leadership::default());
        let comparison = Arc::new(Comparison {
            store: store.clone(),
            disk: disk.clone(),
            dir: settings.dir.clone(),
            failure: failure.clone(),
            range_bytes: settings.compare_bytes,
            preload_bytes: settings.preload_bytes,
            passes: spools.passes.clone(),
            own: Mutex::default(),
            reports: Mutex::default(),
        });
        let inner = Inner {
            receiver: Receiver::new(&settings.dir, disk.clone(), failure.clone(), key),
            ballast: Ballast::new(
                &settings.dir,
                settings.ballast_bytes,
                settings.reserve_bytes,
            ),
            tasks: Mutex::default(),
            lock: Mutex::new(Some(lock)),
            initialized: AtomicBool::new(true),
            hangs: Arc::new(watch::Sender::new(false)),
            requests_fail_at: Arc::new(Mutex::new(tokio::time::Instant::now())),
            file_sizes: watch::Sender::default(),
            regression,
            followers,
            proposals,
            taking_in: tokio::sync::Mutex::default(),
            sole_voter: SoleVoter::default(),
            confirmed: Mutex::default(),
            leader_contact: Mutex::default(),
            newer_only_voter: Mutex::default(),
            comparison,
            spools,
            read_rounds: Arc::default(),
            raft,
            store,
            log,
            first_own_index,
            disk,
            failure,
            settings,
            member,
            leadership,
        };

        inner.spawn_checks(applying, progress);
        inner.spawn_upkeep(sender, applied, tracked);
        inner.spawn_proposals(queue, seen, clock);
        let inner = Arc::new(inner);
        inner.spawn_comparisons_of_histories();
        Ok(Group { inner })
    }
}

/// Returns the lock of the directory, the log and the tables.
async fn open(
    settings: &Settings,
    member: &Member,
    disk: &Arc<dyn Disk>,
    failure: &Failure,
) -> Result<(Box<dyn Send + Sync>, Arc<Log>, Arc<Store>), ConsensusError> {
    // Refuse to open after a failed sync, because the page cache may show data that never reached
    // the disk.
    failure.check_marker()?;
    failure.check_damage_marker()?;

    let files = open_files(settings, disk, failure).await;
    let files = match files {
        Ok(files) if member.identity.key.cluster == 0 => {
            opening::refuse_member(&files.2, ALONE).map(|()| files)
        }
        Ok((lock, log, store)) => {
            let evidence = Evidence::new(&settings.dir, member.identity.key);
            let files = disk.clone();
            platform::disk::run(&**disk, move || {
                evidence.replay(&log, &store, &*files)?;
                Ok((lock, log, store))
            })
            .await
        }
        Err(error) => Err(error),
    };
    files.or_else(|error| {
        // If a sync has failed, report that failure, because it explains more than the current
        // error.
        failure.check_poisoned()?;
        let doing = format!("opening {}", settings.dir.display());
        Err(ConsensusError::storage(doing)(error))
    })
}

impl Inner {
    /// Returns a function that connects to the member with an id and an address.
    fn peers(&self) -> impl Fn(u64, String) -> Peer + Send + Sync + use<> {
        let Identity { key, node, .. } = self.member.identity;
        let transport = self.member.transport.clone();
        let followers = self.followers.clone();
        move |id, address| Peer {
            transport: transport.clone(),
            followers: followers.clone(),
            key,
            me: node,
            id,
            address,
        }
    }

    /// Spawns the loops that detect diverging tables, a hanging disk and a failed disk.
    fn spawn_checks(&self, applying: Applying, disk: DiskProgress) {
        let comparison = self.comparison.clone();
        let hashes = comparison.run(self.proposals.clone(), self.leadership.clone());
        self.spawn("hashes", hashes);
        self.spawn(
            "reports",
            self.comparison
                .clone()
                .collect(self.raft.clone(), self.peers()),
        );

        let stalls = StallCheck {
            raft: self.raft.clone(),
            log: self.log.clone(),
            applying,
            rows: self.store.progress.clone(),
            disk,
            hangs: self.hangs.clone(),
            requests_fail_at: self.requests_fail_at.clone(),
        };
        self.spawn("stall check", stalls.run());
        self.spawn(
            "failures",
            stop_on_failure(self.raft.clone(), self.failure.clone()),
        );
    }

    /// Spawns the loops that expel a member which was set back to an older copy.
    fn spawn_comparisons_of_histories(self: &Arc<Self>) {
        let withdrawals = withdrawal::run(Arc::downgrade(self), self.followers.clone());
        self.spawn("withdrawals", withdrawals);
        let interval = 2 * self.settings.timers.election_max;
        let search = withdrawal::look_for_only_voters(Arc::downgrade(self), interval);
        self.spawn("only voters", search);
    }

    /// Spawns the loops that keep the log and the tables short.
    fn spawn_upkeep(&self, sender: Arc<Sender>, applied: Arc<Notify>, tracked: Arc<dyn Disk>) {
        let checkpoints = Checkpoints {
            store: self.store.clone(),
            log: self.log.clone(),
            disk: self.disk.clone(),
            raft: self.raft.clone(),
            sender,
            settings: self.settings.clone(),
            applied,
            past: VecDeque::new(),
        };

        let compaction = Compaction {
            store: self.store.clone(),
            disk: self.disk.clone(),
            tracked,
            settings: self.settings.clone(),
        };
        let (raft, log) = (self.raft.clone(), self.log.clone());
        let retention = share_replicated_index(raft, log, self.settings.log_keep, self.peers());
        self.spawn("retention", retention);
        self.spawn("checkpoints", checkpoints.run());
        self.spawn("compaction", compaction.run());
    }

    /// Spawns the loops that follow the leadership, and turn proposals into entries.
    fn spawn_proposals(
        &self,
        queue: mpsc::Receiver<Proposal>,
        seen: watch::Sender<Leadership>,
        clock: Arc<dyn Clock>,
    ) {
        let ticks = Arc::new(Ticks::default());
        let entries = Entries {
            raft: self.raft.clone(),
            store: self.store.clone(),
            clock: clock.clone(),
            ticks: ticks.clone(),
            failure: self.failure.clone(),
            leadership: self.leadership.clone(),
        };
        self.spawn("proposals", proposals::run(queue, Arc::new(entries)));

        let store = self.store.clone();
        let began = move |term| drop(ticks.now(term, &store, clock.as_ref()));
        self.spawn(
            "leadership",
            follow(self.raft.clone(), seen, self.hangs.subscribe(), began),
        );
    }

    fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.tasks.lock().push(tokio::spawn(essential(name, work)));
    }
}
