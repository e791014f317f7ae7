//! The accidents with snapshots, and their circumstances.

use sim::random::Random;

/// The accidents of the random plans. The seeds take turns among these.
const ACCIDENTS: [Accident; 13] = [
    Accident::Leader,
    Accident::BeforeGrowth { servers: 1 },
    Accident::RepeatedTerm { servers: 2 },
    Accident::LeaderWithoutThird,
    Accident::Follower,
    Accident::RepeatedTerm { servers: 3 },
    Accident::BeforeGrowth { servers: 2 },
    Accident::BeforeShrinking,
    Accident::LaggingMajority,
    Accident::Leader,
    Accident::BeforeGrowth { servers: 1 },
    Accident::Removed { servers: 3 },
    Accident::Removed { servers: 1 },
];

/// Which server is set back, and what the others do. Unless a variant says otherwise, the store has
/// three servers, and the victim leads at the time of the snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accident {
    /// The leader is set back among healthy servers.
    Leader,
    /// A follower is set back among healthy servers.
    Follower,
    /// The store has grown to three servers since the snapshot of its only voter.
    BeforeGrowth {
        /// The number of servers at the time of the snapshot.
        servers: usize,
    },
    /// One follower has been off since before the snapshot, and the other has all changes.
    LeaderWithoutThird,
    /// The victim leads the same term twice, while the server that knows the first time is off.
    RepeatedTerm {
        /// The number of servers.
        servers: usize,
    },
    /// The victim forms a majority with a server that lags, while the third server is off.
    LaggingMajority,
    /// A follower was removed since the snapshot, so that two servers with one voter are left.
    BeforeShrinking,
    /// The victim was removed from a store of three servers since the snapshot.
    Removed {
        /// The number of servers at the time of the snapshot.
        servers: usize,
    },
}

/// The contents of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Snapshot {
    /// Only the data directory, which has the metadata.
    DataDirectory,
    /// All disks, as after a power failure.
    Disks,
    /// All disks, the memory and the clock.
    Memory,
}

/// An accident and its circumstances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// What happens.
    pub accident: Accident,
    /// What is set back.
    pub snapshot: Snapshot,
    /// Minimum time for which the store continues after the snapshot.
    pub age_seconds: u64,
    /// Whether a restart of the leader begins a further term before the two sides meet.
    pub has_election: bool,
    /// Whether the victim takes over after that election, so that the next leader does not know
    /// what the victim has acknowledged.
    pub leads_again: bool,
    /// Time for which the victim is off before it is set back.
    pub downtime_seconds: u64,
    /// Time after the regression in which the victim cannot reach the others.
    pub link_delay_seconds: u64,
    /// Whether clients write through the victim during that time. If the store gets two
    /// histories, this also makes the second one longer than the first.
    pub writes_alone: bool,
    /// Whether the victim restarts once more before it reaches the others.
    pub restarts: bool,
    /// Whether the members keep only a few applied entries in their logs.
    pub purges: bool,
    /// Whether the clock of a snapshot with memory stays behind, instead of being corrected.
    pub keeps_clock: bool,
}

impl Accident {
    /// Returns whether a majority acknowledges changes while every server that knows better is off.
    /// No protocol can prevent that.
    pub(super) fn has_two_histories(self) -> bool {
        matches!(self, Self::RepeatedTerm { .. } | Self::LaggingMajority)
    }

    /// Returns the number of servers at the time of the snapshot.
    pub(super) fn servers(self) -> usize {
        match self {
            Self::BeforeGrowth { servers }
            | Self::RepeatedTerm { servers }
            | Self::Removed { servers } => servers,
            _ => 3,
        }
    }

    /// Returns whether the victim is the only voter in its snapshot.
    pub(super) fn has_sole_voter(self) -> bool {
        self.servers() < 3
    }
}

impl Plan {
    /// Returns a plan with the usual circumstances: the snapshot is old enough for the regression
    /// counters of the disks to notice it, and the victim's link comes up two seconds late.
    pub fn new(accident: Accident, snapshot: Snapshot) -> Self {
        Self {
            accident,
            snapshot,
            age_seconds: 25,
            has_election: false,
            leads_again: false,
            downtime_seconds: 4,
            link_delay_seconds: 2,
            writes_alone: false,
            restarts: false,
            purges: false,
            keeps_clock: false,
        }
    }

    /// Returns the number of applied entries that the members keep. An idle store writes more in
    /// the time after the snapshot, so with [`Self::purges`], the leader lacks the victim's
    /// entries.
    pub(super) fn kept_entries(&self) -> u64 {
        if self.purges {
            (self.age_seconds / 6).max(4)
        } else {
            u64::MAX
        }
    }

    /// Returns the random plan of a seed.
    pub fn of_seed(seed: u64) -> Self {
        use Snapshot::{DataDirectory, Disks, Memory};
        let mut random = Random::new(seed);
        let accident = ACCIDENTS[(seed % ACCIDENTS.len() as u64) as usize];
        let snapshots: &[Snapshot] = match accident {
            // With its memory, the victim would need no election. That is `LaggingMajority`.
            Accident::RepeatedTerm { servers: 3 } => &[Disks],
            // Intact data disks would stop the second history.
            _ if accident.has_two_histories() => &[Disks, Memory],
            Accident::Leader | Accident::LeaderWithoutThird | Accident::BeforeShrinking => {
                &[DataDirectory, Disks, Memory, Memory, Memory, Memory]
            }
            _ => &[DataDirectory, Disks, Disks, Memory, Memory],
        };
        // Two histories are hardest to tell apart after an election, if the second is longer.
        let bias = if accident.has_two_histories() { 300 } else { 0 };
        Self {
            accident,
            snapshot: *random.pick(snapshots),
            age_seconds: *random.pick(&[3, 25, 25]),
            has_election: random.chance(500 + bias),
            downtime_seconds: *random.pick(&[0, 4, 4]),
            link_delay_seconds: *random.pick(&[0, 0, 2, 2, 2, 8, 8, 40]),
            writes_alone: random.chance(600 + bias),
            restarts: random.chance(250),
            purges: random.chance(150),
            keeps_clock: random.chance(500),
            leads_again: random.chance(500),
        }
    }
}
