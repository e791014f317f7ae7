//! Writes a backup of the metadata to data nodes, in the same form as the content of an object.
//! Such content is called a *body*, and its list of chunks is recorded in parts, the *extents*.
//!
//! The stream of the backup is cut into *backup segments*. Each segment is encrypted, stored as a
//! chunk on the nodes that placement chooses, and recorded as an extent of a body. The last segment
//! completes the body.
//!
//! Like a gateway, the leader writes under a *lease*, a renewable permission to commit. The lease
//! has a *low watermark*, the log index at which its unfinished work began. A delete waits until
//! all low watermarks have passed it, so it cannot remove a chunk that is written but not yet
//! recorded:
//!
//! ```text
//! open lease        its low watermark protects the first segment
//! store segment 0   begin body, append, renew the lease
//! store segment 1               append, renew the lease
//! store segment 2   complete the backup
//! ```
//!
//! Once a chunk has a record, it no longer needs the lease's protection. So each renewal raises the
//! low watermark, and a long backup delays deletes only by the time of one segment. If the leader
//! fails, its lease expires, and the unfinished body goes to the trash.
//!
//! A backup of several segments ends with one more chunk, its *index*, which lists the segments.
//! Each data node keeps a list of the backups. That list only names the index, so it does not grow
//! with the store.
//!
//! Writing a backup needs the memory of one segment, which is 8 MiB, and four times as much with
//! encryption.

use std::sync::Arc;
use std::time::Duration;

use api::pass::Share;
use api::{ChunkStore, MetaError};
use bootstrap::BackupKey;
use bootstrap::backup_key::{BackupSegmentId, OVERHEAD_BYTES};
use bytes::Bytes;
use consensus::snapshot::SpooledStream;
use datapath::{Connect, LateAck, Nodes, WriteRequest};
use domain::backup::BackupInfo;
use domain::change::{
    Change, NewBody, Outcome, PutBackup, Renewal, Session, WrittenChunk, WrittenUnits,
};
use domain::record::{BodyKind, ChunkRef};
use domain::redundancy::count_disks;
use domain::registry::{NodeRow, NodeState};
use domain::view::{ClusterView, Health, NodeView};
use domain::{ChunkId, ClassId, Crc32c, LogPosition, NodeId, codec, quorum};
use meta::{Command, Reply, Tables, query};
use platform::disk;
use platform::pages::Gathered;
use platform::sync::watch;
use tokio::sync::mpsc;

use super::dependencies::{RestoreSecrets, check_secret};
use crate::core::Core;
use crate::lease::open_lease;

/// Bytes of the stream in one backup segment. An encrypted segment then has 8 MiB, a compromise
/// between the number of chunks and the memory for each.
pub(super) const SEGMENT_BYTES: usize = (8 << 20) - OVERHEAD_BYTES;

/// The share of the time in which a long backup stores segments. It pauses for the rest.
const WORK_TIME_SHARE: Share = Share::percent(20);

/// Number of segments before the first pause, so that the backup of a small store never pauses.
const SEGMENTS_BEFORE_FIRST_PAUSE: u32 = 8;

/// Maximum pause between two segments. The lease is renewed only when a segment is recorded, so it
/// could expire during a long pause.
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// Version of this program, as recorded in backups.
pub(crate) const PROGRAM_VERSION: &str = env!("CARGO_PKG_VERSION");

/// Number of copies of each backup segment, unless the store's erasure code needs more.
const COPIES: u8 = 3;

/// A full backup of up to this many bytes is cheap, so a new one is written in each interval, even
/// if little has changed.
pub(super) const SMALL_BACKUP_BYTES: u64 = 1 << 20;

/// Returns the number of copies of each backup segment. `None` if too few nodes accept chunks right
/// now.
///
/// Objects are useless without their metadata. So with the store's erasure code, a segment gets as
/// many copies as a small object, and survives as many lost disks.
pub(crate) fn copies(tables: &dyn Tables) -> Result<Option<u8>, MetaError> {
    let nodes = query::nodes(tables)?;
    if needed_nodes(&nodes).is_none() {
        return Ok(None);
    }
    let expected = expected_nodes(&nodes);
    let view = |(id, row): (NodeId, NodeRow)| NodeView::of(id, row, Health::Up, 0);
    let disks = count_disks(&Vec::from_iter(nodes.into_iter().map(view)));
    let scheme = query::store_redundancy(tables)?.and_then(|setting| setting.scheme(&disks));
    let wanted = scheme.map_or(COPIES, |scheme| scheme.small_copies().max(COPIES));
    Ok(Some(expected.min(wanted.into()) as u8))
}

/// Returns the number of nodes that must store each backup segment. `None` if fewer accept chunks
/// right now.
pub(crate) fn needed_nodes(nodes: &[(NodeId, NodeRow)]) -> Option<u8> {
    let ready = nodes.iter().filter(|(_, row)| row.site().is_some()).count();
    let needed = write_quorum(expected_nodes(nodes));
    (ready >= usize::from(needed)).then_some(needed)
}

fn expected_nodes(nodes: &[(NodeId, NodeRow)]) -> usize {
    let is_expected = |(_, row): &&(_, NodeRow)| row.state == NodeState::In && row.lost.is_none();
    nodes.iter().filter(is_expected).count()
}

/// Copies beyond [`COPIES`] do not raise the quorum, so that backups continue while many disks are
/// down.
fn write_quorum(copies: usize) -> u8 {
    quorum::default_write(copies.min(COPIES.into()) as u8)
}

/// Maximum number of late responses that wait to be recorded with the next segment. A put returns
/// as soon as it has its write quorum, and the slower nodes respond after that.
const MAX_LATE_RESPONSES: usize = 16;

/// How long the end of a backup waits for the remaining late responses. It exceeds the 2 s after
/// which a put without progress fails.
const LATE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Writes a backup with `copies` copies of each segment. Returns its body.
pub(crate) async fn write(core: &Core, copies: u8) -> Result<LogPosition, MetaError> {
    let begun = core.clock.monotonic();
    let written_ms = core.clock.wall_ms();
    // Read the encryption keys before taking the snapshot. If they change in between, this backup
    // records the digest of the old keys, so it counts as outdated and is replaced.
    let dependencies = RestoreSecrets::read(core, &core.read().await?)?;
    let stream = core.group.backup(written_ms).await;
    let stream = stream.map_err(|error| MetaError::Unavailable {
        reason: error.to_string(),
    })?;
    let header = stream.header();
    let info = BackupInfo {
        generation: header.generation,
        index: header.index(),
        written_ms,
        took_ms: 0,
        program: format!("{PROGRAM_VERSION} {}", dependencies.digest),
        bytes: 0,
        encrypted: dependencies.key.is_some(),
    };

    *core.backups.last_begun_index.lock() = Some(info.index);
    let mut upload = Upload::begin(core, copies).await?;
    let written = upload
        .run(Segments::new(stream), info, dependencies.key, begun)
        .await;
    upload.end(written).await
}

/// The stream of a backup, cut into segments.
struct Segments {
    stream: SpooledStream,
    /// The remainder of the last block, which did not fit into the previous segment.
    rest: Bytes,
}

impl Segments {
    fn new(stream: SpooledStream) -> Self {
        Self {
            stream,
            rest: Bytes::new(),
        }
    }

    /// Returns the next segment, and whether it is the last one.
    async fn next(&mut self) -> Result<(Bytes, bool), MetaError> {
        let mut segment = Gathered::new(SEGMENT_BYTES);
        loop {
            segment.push(
                &self
                    .rest
                    .split_to(self.rest.len().min(SEGMENT_BYTES - segment.len())),
            );
            // Any remaining byte shows that this is not the last segment.
            if !self.rest.is_empty() {
                return Ok((segment.finish(), false));
            }
            match self.stream.next_block().await.map_err(to_meta_failure)? {
                Some(block) => self.rest = block,
                None => return Ok((segment.finish(), true)),
            }
        }
    }
}

/// A connector that lets backups use the reserved space of the disks, which uploads may not use.
struct BackupConnector(Arc<dyn Connect>);

impl Connect for BackupConnector {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        self.0.connect_for_backups(node)
    }
}

/// The writing of a full backup, or of backup segments of the log, under one lease.
pub(super) struct Upload<'a> {
    core: &'a Core,
    copies: u8,
    /// Whether deletes were on hold when the upload began.
    is_on_hold: bool,
    nodes: Nodes,
    view: watch::Sender<Arc<ClusterView>>,
    lease: LogPosition,
    /// Sequence number of the last request under the lease, and of the lease's last renewal.
    request: u64,
    /// Responses of nodes that were slower than the others.
    late: mpsc::Receiver<LateAck>,
    /// The sender for `late`. `None` after the last segment.
    late_sender: Option<mpsc::Sender<LateAck>>,
}

impl<'a> Upload<'a> {
    pub(super) async fn begin(core: &'a Core, copies: u8) -> Result<Self, MetaError> {
        let tables = core.read().await?;
        check_secret(core, &tables)?;
        let is_on_hold = query::cluster(&tables)?.is_some_and(|row| row.hold_deletes.is_some());
        drop(tables);

        let (view, views) = watch::channel(core.view.get());
        let (late_sender, late) = mpsc::channel(MAX_LATE_RESPONSES);
        Ok(Self {
            core,
            copies,
            is_on_hold,
            nodes: Nodes::new(views, Arc::new(BackupConnector(core.connect.clone()))),
            view,
            lease: open_lease(core).await?,
            request: 0,
            late,
            late_sender: Some(late_sender),
        })
    }

    /// Writes all segments. Returns the body.
    async fn run(
        &mut self,
        mut segments: Segments,
        mut info: BackupInfo,
        key: Option<BackupKey>,
        mut begun: Duration,
    ) -> Result<LogPosition, MetaError> {
        let (mut body, mut size, mut stored_chunks) = (None, 0, Vec::new());
        let mut index: Option<Vec<u8>> = None;
        for number in 0.. {
            let step_begun = self.core.clock.monotonic();
            let (written, is_last) = match index.take() {
                // The index is not encrypted, because it contains only chunk ids, which the nodes
                // know anyway.
                Some(index) => (self.store(index.into(), None).await?, true),
                None => {
                    let (segment, is_last) = segments.next().await?;
                    info.bytes += segment.len() as u64;
                    let cluster_id = self.core.view.get().cluster_id;
                    let segment_id = BackupSegmentId::new(cluster_id, &info, number, is_last);
                    let written = self
                        .store(segment, key.clone().zip(Some(segment_id)))
                        .await?;
                    stored_chunks.push(written.chunk);
                    if is_last && number > 0 {
                        index = Some(codec::encode(&stored_chunks));
                    }
                    (written, is_last && index.is_none())
                }
            };
            size += u64::from(written.chunk.length);
            let units = WrittenUnits::Chunks(vec![written]);

            if is_last {
                info.took_ms = self
                    .core
                    .clock
                    .monotonic()
                    .saturating_sub(begun)
                    .as_millis() as u64;
                let class = ClassId::default();
                let body = match body {
                    Some(body) => NewBody::Finish { body, last: units },
                    None => NewBody::Whole { class, units },
                };
                let put = PutBackup { info, body, size };
                return self.commit_body_change(Change::PutBackup(put)).await;
            }

            let id = match body {
                Some(id) => id,
                None => {
                    let (class, kind) = (ClassId::default(), BodyKind::Chunks);
                    self.commit_body_change(Change::BeginBody { class, kind })
                        .await?
                }
            };
            body = Some(id);
            let append = Change::Append {
                body: id,
                extent: number,
                units,
            };
            self.change(append).await?;

            if number >= SEGMENTS_BEFORE_FIRST_PAUSE {
                let work_time = self.core.clock.monotonic().saturating_sub(step_begun);
                let pause = WORK_TIME_SHARE.rest_after(work_time).min(MAX_PAUSE);
                tokio::time::sleep(pause).await;
                // Exclude the pause from the backup's duration, which determines the time until the
                // next backup.
                begun += pause;
            }
        }
        Err(to_meta_failure("the backup has too many segments"))
    }

    /// Stores a backup segment on the nodes. With `sealing`, which is a key and the segment's id,
    /// encrypts the segment first.
    pub(super) async fn store(
        &self,
        segment: Bytes,
        sealing: Option<(BackupKey, BackupSegmentId)>,
    ) -> Result<WrittenChunk, MetaError> {
        let entropy = self.core.entropy.clone();
        // Run this as a separate job, because it takes some milliseconds in which this thread could
        // not serve requests.
        let prepare = move || {
            let bytes = match sealing {
                Some((key, segment_id)) => key.seal(&*entropy, segment_id, &segment).into(),
                None => segment,
            };
            let chunk = ChunkRef {
                id: ChunkId::of(&bytes),
                length: bytes.len() as u32,
                crc: Crc32c::of(&bytes),
            };
            Ok((bytes, chunk))
        };
        let prepared = disk::run(&**self.core.group.disk(), prepare).await;
        let (bytes, chunk) = prepared.map_err(to_meta_failure)?;

        // The view learns of a new disk later than the tables do. A write that cannot reach its
        // quorum would only leave a file without a record on the other disks.
        let view = self.core.view.get();
        let quorum = write_quorum(self.copies.into());
        if view.order(&chunk.id).len() < usize::from(quorum) {
            let reason = format!("too few disks accept chunks yet; a backup needs {quorum}");
            return Err(MetaError::Unavailable { reason });
        }
        if self.is_on_hold {
            self.core.backups.own_segments.lock().insert(chunk.id);
        }

        self.view.send_replace(view);
        let request = WriteRequest {
            chunk,
            class: ClassId::default(),
            bytes,
            copies: self.copies,
            quorum,
            domains: quorum,
            reservation: Arc::new(()),
            hold: Arc::new(()),
        };
        let late = self.late_sender.as_ref();
        let late =
            late.ok_or_else(|| to_meta_failure("the backup continues after its last segment"))?;
        let written = self.nodes.write(request, late).await;
        let name = |node: NodeId| {
            self.core
                .disk_name(node)
                .unwrap_or_else(|| node.to_string())
        };
        written.map_err(|error| MetaError::Unavailable {
            reason: error.describe(&name),
        })
    }

    /// Makes a change that begins or completes a body, and returns the body.
    pub(super) async fn commit_body_change(
        &mut self,
        change: Change,
    ) -> Result<LogPosition, MetaError> {
        match self.change(change).await? {
            Outcome::Body(body) => Ok(body),
            other => Err(to_meta_failure(format!(
                "unexpected response to a body: {other:?}"
            ))),
        }
    }

    /// Commits `change`, records the copies from late responses, and renews the lease, all in one
    /// log entry.
    async fn change(&mut self, change: Change) -> Result<Outcome, MetaError> {
        let mut late = Vec::new();
        while let Ok(response) = self.late.try_recv() {
            late.push(response.replica);
        }

        // The low watermark can advance, because this change records everything that was stored so
        // far.
        let low_watermark = self.core.group.applied().get();
        let changes = [change, Change::Confirm { late }];
        let mut commands: Vec<_> = changes.into_iter().map(|one| self.request(one)).collect();
        commands.push(Command::RenewLease {
            lease: self.lease,
            renewal: Renewal {
                number: self.request,
                low_watermark,
                lowest: self.request,
                bodies: Vec::new(),
            },
        });

        let replies = self.core.propose_all_in_term(commands).await?;
        match replies.into_iter().next() {
            Some(Reply::Changed(Ok(outcome))) => Ok(outcome),
            Some(Reply::Changed(Err(refusal))) => Err(MetaError::Unavailable {
                reason: refusal.to_string(),
            }),
            // This can be the stored reason why the metadata is outdated, which has an address.
            Some(Reply::Refused(reason)) => Err(MetaError::Unavailable {
                reason: domain::sentences::name_disks(&reason, &self.core.disk_names()),
            }),
            other => Err(to_meta_failure(format!(
                "unexpected response to a change: {other:?}"
            ))),
        }
    }

    fn request(&mut self, change: Change) -> Command {
        self.request += 1;
        let session = Session {
            lease: self.lease,
            request: self.request,
            lowest: self.request,
        };
        Command::Change { session, change }
    }

    /// Closes the lease after the work that had this `outcome`.
    pub(super) async fn end<T>(self, outcome: Result<T, MetaError>) -> Result<T, MetaError> {
        if outcome.is_ok() {
            self.finish().await?;
        } else {
            // If this fails, the lease expires by itself.
            let close = Command::CloseLease { lease: self.lease };
            let _ = self.core.propose_in_term(close).await;
        }
        outcome
    }

    /// Waits for the last late responses, confirms them, and closes the lease.
    async fn finish(mut self) -> Result<(), MetaError> {
        // Drop this sender, so that the channel closes when the last unfinished put ends.
        self.late_sender = None;
        let mut late = Vec::new();
        let responses = async {
            while let Some(response) = self.late.recv().await {
                late.push(response.replica);
            }
        };
        // After a timeout, repair creates the copies that are still missing.
        let _ = tokio::time::timeout(LATE_RESPONSE_TIMEOUT, responses).await;

        let lease = self.lease;
        let confirm = self.request(Change::Confirm { late });
        let commands = vec![confirm, Command::CloseLease { lease }];
        self.core.propose_all_in_term(commands).await.map(drop)
    }
}

pub(crate) fn to_meta_failure(error: impl ToString) -> MetaError {
    MetaError::Failed {
        reason: error.to_string(),
    }
}
