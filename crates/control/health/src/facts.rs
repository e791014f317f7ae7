//! What coordinators, servers and gateways report about a store.
//!
//! Facts are numbers, names and enums. The only text in them is the error of a lower layer or of
//! another process, which the status shows as it is. A *unit* is a chunk or a stripe.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::buckets::history::CursorInfo;
use admin_api::keys::kms::NamedKeys;
use admin_api::recovery::restore::RestoreRecord;
use admin_api::status::space::SpaceReport;
use admin_api::status::warning::Notices;
use admin_api::status::{CoordInfo, OffsiteInfo};
use domain::feed::{FeedRow, Reader};
use domain::hold::Hold;
use domain::member::Address;
use domain::moving::Amount;
use domain::sizing::limits::Size;
use domain::{NodeId, Scheme};
use membership::Roster;
use membership::losses::Losses;

use crate::problem::moves::LostObject;
use crate::problem::{Absence, DiskBlocker, Merge, Problem};
use crate::text::deployment::Deployment;

/// The facts for one status.
pub struct Facts {
    /// Whether the store runs as servers or as separate roles.
    pub deployment: Deployment,
    /// The number of copies that a new chunk gets right now.
    pub copies: u8,
    /// The numbers of objects, units and disks.
    pub size: Size,
    /// Whether the last backup of the metadata has failed, and too few disks are up for the next.
    pub lacks_disks_for_backups: bool,
    /// `None` on a coordinator that does not lead.
    pub leader: Option<LeaderFacts>,
    /// `None` for the separate roles, and on a coordinator that does not lead.
    pub servers: Option<ServerFacts>,
}

/// The facts about the stored data, apart from the counts of units.
#[derive(Default)]
pub struct DataFacts {
    /// Whether all copies of some unit may be on disks that do not respond.
    pub may_be_unreadable: bool,
    /// Whether the failure of a single disk can destroy some unit.
    pub depends_on_one_disk: bool,
    /// The number of files on disks that do not respond.
    pub unreachable_files: u64,
    /// Whether so many disks do not respond that their data is not rebuilt automatically.
    pub is_half_unreachable: bool,
    /// Whether a disk was used with newer metadata than the store has now.
    pub is_outdated: bool,
    /// Whether the placement of all units was recomputed after the last change of the disks.
    pub is_planned: bool,
    /// The disks whose files were not compared with the metadata since their start. A disk that is
    /// still listing its files has its progress in percent.
    pub unchecked: Vec<(Address, Option<u8>)>,
    /// The disks whose last comparison has failed, each with the error.
    pub failed_checks: Vec<(Address, String)>,
    /// The hold on deletes.
    pub hold: Option<Hold>,
    /// Whether the chunks have yet to be copied back after a restore.
    pub needs_data_restore: bool,
    /// The disks that belong to another cluster.
    pub foreign: Vec<Address>,
    /// The contents that are only in the stores from which their buckets move in, their *sources*.
    pub remote: Amount,
    /// The part of `remote` that those sources lack.
    pub lost_at_sources: Amount,
}

/// The facts that only the leading coordinator knows.
#[derive(Default)]
pub struct LeaderFacts {
    /// The members of the Raft group.
    pub members: Vec<MemberFacts>,
    /// The backups of the metadata that the store keeps for itself.
    pub backups: BackupFacts,
    /// The state of a restore from another site.
    pub restore: RestoreFacts,
    /// The backups at other sites.
    pub offsite: Vec<OffsiteFacts>,
    /// The state of the disks, and of the work that waits for them.
    pub disks: DiskFacts,
    /// The open feeds of all buckets.
    pub feeds: Vec<FeedFacts>,
    /// The space that the histories of buckets compete for.
    pub history_space: HistorySpace,
    /// One example for each of the first moving buckets whose source lacks objects.
    pub lost_at_sources: Vec<LostObject>,
}

/// A member of the Raft group.
pub struct MemberFacts {
    /// Its address, which is empty for a single coordinator.
    pub address: Address,
    /// The reason why it takes no part in the group, if so.
    pub absence: Option<Absence>,
    /// Whether its tables differ from those of another member.
    pub differs: bool,
    /// Whether it leads, and refuses uploads because its disk is full.
    pub refuses_uploads: bool,
    /// Whether its disk has less free space than the reserve.
    pub is_below_reserve: bool,
}

/// The backups of the metadata on the disks and in files, and what a restore would need.
#[derive(Default)]
pub struct BackupFacts {
    /// The error of the last backup, if it has failed.
    pub error: Option<String>,
    /// Whether a backup that is still in use has lost a chunk.
    pub is_damaged: bool,
    /// The interval between backups to the disks. Zero if they are switched off.
    pub interval: Duration,
    /// The time since the newest backup or, without one, since this coordinator became the leader.
    pub age: Duration,
    /// Whether a secret or key was changed after the newest backup to the disks.
    pub predates_secret: bool,
    /// Whether no operator has confirmed a copy of the generated cluster secret.
    pub is_secret_unconfirmed: bool,
    /// The error of the last restore test, if it has failed.
    pub restore_test_error: Option<String>,
    /// The log index and the time of each backup with changes that the last restore has left out.
    pub omitted: Vec<(u64, u64)>,
    /// The encryption keys that a recovery has lost.
    pub lost_keys: Vec<String>,
}

/// The state of a restore from another site.
#[derive(Default)]
pub struct RestoreFacts {
    /// Whether the chunks have yet to be copied back.
    pub needs_data_restore: bool,
    /// Whether notifications, replication and lifecycle rules are paused.
    pub is_paused: bool,
    /// `None` after a restore into a stopped coordinator or server, which leaves no record.
    pub record: Option<RestoreRecord>,
    /// Whether the store refuses replicas until its operator resumes it.
    pub suspends_replicas: bool,
    /// Whether the store had other sites when it was restored.
    pub had_sites: bool,
    /// Whether the store refuses replicas, and has or had other sites.
    pub has_sites: bool,
}

/// A backup at another site.
pub struct OffsiteFacts {
    /// Its name and its ages.
    pub info: OffsiteInfo,
    /// The time since it was registered.
    pub age_seconds: u64,
    /// The interval between its runs, if it has announced one.
    pub interval_seconds: Option<u64>,
    /// Whether it runs continuously, and not once a day.
    pub is_continuous: bool,
}

/// The state of the disks, and of the repairs that wait for them.
#[derive(Default)]
pub struct DiskFacts {
    /// The machines whose disks are not all in one failure domain.
    pub shared_hosts: Vec<SharedHost>,
    /// The disks that are up, and accept no new data.
    pub full: BTreeSet<NodeId>,
    /// The disks that are being drained, and still have files.
    pub draining: BTreeSet<NodeId>,
    /// The disks that a repair has last waited for. Empty if any of them can take files again.
    pub awaited: Vec<(Address, DiskBlocker)>,
    /// Whether the store may have fewer disks than copies, because it has begun with few disks.
    pub begins_small: bool,
}

/// A machine whose disks are not all in one failure domain.
pub struct SharedHost {
    /// The name or the address of the machine.
    pub host: String,
    /// One of its disks.
    pub first_disk: Address,
    /// The failure domain that all of them should have.
    pub domain: String,
}

/// The ordered list of a bucket's changes, and its readers.
pub struct FeedFacts {
    /// The name of the bucket.
    pub bucket: String,
    /// The limits and the size of the feed.
    pub row: FeedRow,
    /// Its webhooks, brokers, mirrors, replication rules and snapshots.
    pub readers: Vec<ReaderFacts>,
}

/// A reader of a feed.
pub struct ReaderFacts {
    /// Its kind.
    pub kind: Reader,
    /// Its name and its position.
    pub info: CursorInfo,
    /// The time since it has last missed a change.
    pub missed_age_ms: u64,
    /// The error of a replication rule, and the number of seconds for which it has failed.
    pub failure: Option<(String, u64)>,
}

/// The totals from which the space of the histories is estimated.
#[derive(Default)]
pub struct HistorySpace {
    /// The bytes of all current objects.
    pub logical_bytes: u64,
    /// The sum of the bytes by which each history is larger than its bucket.
    pub excess_bytes: u128,
    /// The bytes of all chunks before compression, each counted once.
    pub unique_bytes: u128,
    /// The bytes of all copies and shards on the disks.
    pub stored_bytes: u64,
    /// The free space on all file systems. `None` before any disk has responded.
    pub free_bytes: Option<u128>,
}

/// The facts that the leader's server knows from gossip and from its settings.
pub struct ServerFacts {
    /// The last round of gossip.
    pub roster: Roster,
    /// The input of the failure forecasts.
    pub losses: Losses,
    /// The members of the Raft group.
    pub members: Vec<CoordInfo>,
    /// The number of voters that the settings ask for.
    pub wanted_voters: usize,
    /// How much more data fits. `None` while the leader is starting.
    pub space: Option<SpaceReport>,
    /// The disks that are down, and for which the repair delay has run out.
    pub overdue: BTreeSet<NodeId>,
    /// The redundancy of new and of stored objects.
    pub redundancy: RedundancyFacts,
    /// The warnings and notes that each server has sent about itself. They are sentences, because
    /// the server can run another release.
    pub reported: Notices,
    /// The problems of the whole cluster that this server has observed.
    pub observed: Vec<Problem>,
}

/// The redundancy of new and of stored objects.
#[derive(Default)]
pub struct RedundancyFacts {
    /// The erasure code of buckets that have no storage policy of their own.
    pub scheme: Option<Scheme>,
    /// Maximum number of copies that a bucket wants.
    pub copies: usize,
    /// The fewest copies with which an upload to a bucket without a storage policy succeeds.
    pub write_quorum: u8,
    /// The erasure codes that the settings and the buckets ask for.
    pub schemes: Vec<Scheme>,
    /// The erasure code of the widest stored stripes, if the store may have chosen that code by
    /// itself.
    pub stored: Option<Scheme>,
    /// The number of disks that the widest stripe needs.
    pub fewest_disks: usize,
    /// The bytes of objects in those stripes.
    pub widest_bytes: u64,
    /// The number of complete units that would not survive the loss of one failure domain, and have
    /// yet to be moved.
    pub poorly_spread: u64,
}

/// The facts that only a gateway knows.
#[derive(Default)]
pub struct GatewayFacts {
    /// The KMS keys. The leader cannot try to decrypt them, because it may have no master key.
    pub keys: Option<NamedKeys>,
    /// The buckets at other sites into which several buckets are replicated.
    pub merges: Vec<Merge>,
}
