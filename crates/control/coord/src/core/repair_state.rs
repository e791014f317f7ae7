//! What the leader remembers about repairs, for its next pass over the repair queue and for `kvfs
//! status`.
//!
//! The queue of repairs is in the tables, so a new leader can do without any of this state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use admin_api::recovery::meta_admin::DamagedObject;
use admin_api::status::RepairReport;
use domain::NodeId;
use domain::chunk_health::ChunkHealth;
use domain::stripe::Unit;

/// The numbers of further failures (*margins*) that would make the chunks and stripes in the repair
/// queue unreadable. Copies on the nodes in `unreachable` are treated as already gone.
#[derive(Clone)]
pub(crate) struct QueueMargin {
    pub unreachable: BTreeSet<NodeId>,
    pub epoch: u64,
    pub margins: BTreeSet<ChunkHealth>,
}

/// The state of the repair.
#[derive(Default)]
pub(crate) struct Repair {
    pub report: RepairReport,
    /// The chunk or stripe whose error the report shows.
    pub failed_unit: Option<Unit>,
    /// Nodes that refused a file, and the monotonic time at which they did.
    pub refused: BTreeMap<NodeId, Duration>,
    /// Nodes that could not fetch a file from others, and the monotonic time at which they tried.
    pub relayed: BTreeMap<NodeId, Duration>,
    /// The nodes for which a repair last had to wait, because they could not accept a file.
    pub awaited: BTreeSet<NodeId>,
    /// Bytes that were copied, with the monotonic time.
    recent: VecDeque<(Duration, u64)>,
    /// Monotonic time from which chunks may be rebalanced. `None` before the repair loop has seen
    /// the nodes.
    pub moves_from: Option<Duration>,
}

/// Time over which the speed of repairs is averaged.
const SPEED_OVER: Duration = Duration::from_secs(30);

impl Repair {
    /// Counts new replicas.
    pub fn copied(&mut self, now: Duration, replicas: u64, bytes: u64) {
        self.report.add(replicas, bytes);
        self.recent.push_back((now, bytes));
        self.speed(now);
    }

    /// Returns the recent speed of repairs in bytes per second.
    pub fn speed(&mut self, now: Duration) -> u64 {
        let is_old = |(then, _): &(Duration, u64)| now.saturating_sub(*then) > SPEED_OVER;
        while self.recent.front().is_some_and(is_old) {
            self.recent.pop_front();
        }
        let Some((first, _)) = self.recent.front() else {
            return 0;
        };
        let bytes: u64 = self.recent.iter().map(|(_, bytes)| bytes).sum();
        let seconds = now.saturating_sub(*first).as_secs().max(1);
        bytes / seconds
    }
}

/// Objects that cannot be read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Damaged {
    /// Number of chunks and stripes that could not be read when the search began.
    pub units: u64,
    /// The number of unreadable objects.
    pub count: u64,
    /// The first of these objects, ordered by bucket and key.
    pub names: Vec<DamagedObject>,
    /// The buckets that contain these objects. A long list is cut short.
    pub buckets: std::collections::BTreeSet<domain::BucketName>,
}
