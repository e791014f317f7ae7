//! Three coordinators on one thread, each with its own disk, and with network links that can be
//! cut.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use consensus::{
    ConsensusError, Formation, FormationConfig, Group, ProposeError, Settings, Timers, Transport,
    Unreachable,
};
use futures_util::FutureExt;
use platform::disk::Disk;
use platform::sync::Mutex;
use testkit::clock::SimClock;
use testkit::entropy::SeededEntropy;
use testkit::sim_disk::SimDisk;

use crate::common::*;

/// The coordinators by address, and the faults of the network between them.
#[derive(Clone, Default)]
pub struct TestCluster {
    inner: Arc<Mutex<Inner>>,
    timers: Timers,
    /// If set, entries are purged at this age, and not because of their number.
    log_keep: Option<Duration>,
}

#[derive(Default)]
struct Inner {
    formations: BTreeMap<String, Formation>,
    /// The links that are cut, as pairs of sender and receiver.
    cut: BTreeSet<(String, String)>,
    /// Callers of these members disconnect at once, unless there is a response already.
    hasty: BTreeSet<String>,
    /// Messages to and from these members are lost, and their senders notice nothing.
    silent: BTreeSet<String>,
    /// The requests of these members are lost for good. Their responses arrive.
    muted: BTreeSet<String>,
    /// Time that a request and its response spend on the network.
    round_trip: Duration,
    /// Number of sent messages, by kind.
    sent: BTreeMap<&'static str, u64>,
}

/// The transport of one coordinator.
struct Links {
    cluster: TestCluster,
    own: String,
}

#[async_trait]
impl Transport for Links {
    async fn call(
        &self,
        address: &str,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Unreachable> {
        let lost = |why: &str| Unreachable {
            to: address.into(),
            why: why.into(),
        };

        let (there, back) = (
            (self.own.clone(), address.to_string()),
            (address.to_string(), self.own.clone()),
        );
        let (formation, hasty, silent) = {
            let mut inner = self.cluster.inner.lock();
            *inner.sent.entry(consensus::name_of(&request)).or_default() += 1;
            if inner.cut.contains(&there) || inner.muted.contains(&self.own) {
                return Err(lost("cut"));
            }
            (
                inner
                    .formations
                    .get(address)
                    .cloned()
                    .ok_or_else(|| lost("no response"))?,
                inner.hasty.contains(address),
                inner.silent.contains(address) || inner.silent.contains(&self.own),
            )
        };

        if silent {
            // waits: like a sender whose message was lost.
            tokio::time::sleep(timeout).await;
            return Err(lost("silent"));
        }
        if hasty {
            return formation
                .handle(request)
                .now_or_never()
                .ok_or_else(|| lost("hung up on"));
        }

        let exchange = async {
            self.cluster.travel().await;
            let response = formation.handle(request).await;
            self.cluster.travel().await;
            response
        };
        let response = tokio::time::timeout(timeout, exchange)
            .await
            .map_err(|_| lost("silent"))?;
        if self.cluster.inner.lock().cut.contains(&back) {
            Err(lost("cut on the way back"))
        } else {
            Ok(response)
        }
    }
}

pub fn address(nth: u32) -> String {
    format!("coord{nth}:9000")
}

impl TestCluster {
    /// Returns a cluster whose coordinators will start with `timers`.
    pub fn with_timers(timers: Timers) -> Self {
        Self {
            timers,
            ..Self::default()
        }
    }

    /// Returns a cluster whose coordinators purge entries at this age, however many there are.
    pub fn keeping_log_for(log_keep: Duration) -> Self {
        Self {
            log_keep: Some(log_keep),
            ..Self::default()
        }
    }

    /// Delays all further requests and responses by half of `round_trip` each.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.inner.lock().round_trip = round_trip;
    }

    async fn travel(&self) {
        let one_way = self.inner.lock().round_trip / 2;
        if !one_way.is_zero() {
            // waits: the delay of the network, in paused time.
            tokio::time::sleep(one_way).await;
        }
    }

    /// Starts coordinator `nth` on `disk`, told of the peers with these numbers.
    pub async fn start(
        &self,
        nth: u32,
        disk: &SimDisk,
        peers: &[u32],
    ) -> Result<Formation, ConsensusError> {
        self.start_at_level(nth, disk, peers, meta::LEVEL).await
    }

    /// Like [`TestCluster::start`], for a version that knows commands up to `level`.
    pub async fn start_at_level(
        &self,
        nth: u32,
        disk: &SimDisk,
        peers: &[u32],
        level: u32,
    ) -> Result<Formation, ConsensusError> {
        disk.create_dir_all("/kvfs".as_ref())
            .and_then(|()| disk.sync_dir("/".as_ref()))
            .expect("a sound disk");
        let mut settings = sim_settings();
        if let Some(log_keep) = self.log_keep {
            (settings.log_keep, settings.log_keep_entries) = (log_keep, u64::MAX);
        }
        let config = FormationConfig {
            settings: Settings {
                level,
                timers: self.timers,
                compare_every: Duration::from_secs(120),
                ..settings
            },
            own: address(nth),
            advise: |situation, _| format!("{situation:?}"),
            peers: peers.iter().map(|nth| address(*nth)).collect(),
            transport: Arc::new(Links {
                cluster: self.clone(),
                own: address(nth),
            }),
            disk: Arc::new(disk.clone()),
            clock: Arc::new(SimClock::new(1_700_000_000_000)),
            entropy: Arc::new(SeededEntropy::new(u64::from(nth))),
        };

        let formation = Formation::start(config).await?;
        self.inner
            .lock()
            .formations
            .insert(address(nth), formation.clone());
        Ok(formation)
    }

    /// Three coordinators that have initialized their group, and their disks.
    pub async fn initialized(&self) -> Vec<(SimDisk, Formation)> {
        let mut cluster = Vec::new();
        for nth in 1..=3 {
            let disk = SimDisk::new(u64::from(nth));
            let formation = self.start(nth, &disk, &[1, 2, 3]).await.unwrap();
            cluster.push((disk, formation));
        }
        for (_, formation) in &cluster {
            formation.joined().await.unwrap();
        }
        cluster
    }

    /// Kills coordinator `nth`, and drops its unsynced writes. Its disk can then be used again.
    pub async fn kill(&self, nth: u32, disk: &SimDisk) {
        let formation = self.inner.lock().formations.remove(&address(nth));
        disk.crash();
        if let Some(formation) = formation {
            // Its disk no longer responds: this only ends its tasks.
            formation.shutdown().await.ok();
        }
        disk.restart();
    }

    /// Cuts all links between `nth` and the others.
    pub fn cut_off(&self, nth: u32) {
        self.split(&[nth]);
    }

    /// Cuts all links between the members of `side` and the others.
    pub fn split(&self, side: &[u32]) {
        let mut inner = self.inner.lock();
        for other in (1..=9).filter(|other| !side.contains(other)) {
            for nth in side {
                inner.cut.insert((address(*nth), address(other)));
                inner.cut.insert((address(other), address(*nth)));
            }
        }
    }

    /// Makes callers of member `nth` disconnect before it responds.
    pub fn hang_up_on(&self, nth: u32) {
        self.inner.lock().hasty.insert(address(nth));
    }

    /// Loses all messages to and from member `nth`. Their senders wait for a response.
    pub fn silence(&self, nth: u32) {
        self.inner.lock().silent.insert(address(nth));
    }

    /// Loses all further requests of member `nth`, also after [`Self::mend`].
    pub fn mute(&self, nth: u32) {
        self.inner.lock().muted.insert(address(nth));
    }

    /// Returns how many messages of this kind were sent (see [`consensus::name_of`]).
    pub fn sent(&self, kind: &str) -> u64 {
        self.inner.lock().sent.get(kind).copied().unwrap_or(0)
    }

    /// Removes all network faults, except those of [`Self::mute`].
    pub fn mend(&self) {
        let mut inner = self.inner.lock();
        inner.cut.clear();
        inner.hasty.clear();
        inner.silent.clear();
    }
}

/// Waits until one of these leads, and returns which one.
pub async fn leader(groups: &[&Group]) -> usize {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    loop {
        for (nth, group) in groups.iter().enumerate() {
            if group.leadership().mine && group.read().await.is_ok() {
                return nth;
            }
        }
        assert!(tokio::time::Instant::now() < deadline, "there is no leader");
        // waits: between two looks, with a deadline.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Proposes a command that leaves a row with this name, until the current leader acknowledges it.
/// If a response was lost, the row may exist twice, so its name contains the number of the attempt.
pub async fn insist(groups: &[&Group], name: &str) -> String {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    for attempt in 0.. {
        let leader = leader(groups).await;
        let marked = format!("{name}.{attempt}");
        match propose(groups[leader], &marked).await {
            Ok(_) => return marked,
            Err(ProposeError::Unavailable(_) | ProposeError::OutcomeUnknown(_)) => {}
            Err(error) => panic!("{error}"),
        }
        assert!(
            tokio::time::Instant::now() < deadline,
            "no proposal is acknowledged"
        );
    }

    unreachable!("the loop has no end")
}
