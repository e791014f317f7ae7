//! Tests of individual rules of the state machine, and the fixture that the other tests share.
//!
//! Each gateway has a *lease* with a *low watermark*, the oldest log index that it relies on.
//! Unreferenced chunks (garbage) can be reclaimed once all watermarks have passed an empty log
//! entry, the *barrier*.

use domain::author::Author;
use domain::change::{
    BadCopy, Change, ChangeOptions, LateReplica, NewBody, Outcome, Precondition, PutObject,
    Refusal, Renewal, Session, ShardAt, WrittenChunk, WrittenUnits,
};
use domain::located::LocatedExtent;
use domain::record::{BodyKind, ChunkRef, ObjectName, RepairCause, ReplicaState, ScanRow};
use domain::stripe::{ClassUnit, Unit};
use domain::{BucketName, ChunkId, ClassId, Crc32c, Incarnation, LogPosition, NodeId, ObjectKey};
use meta::query::TrashedBody;
use meta::{Batch, Command, MAX_UNITS, Reply, Table, Tables, consistency, query};
use testkit::mem_tables::MemTables;

pub(crate) const CLASS: ClassId = ClassId(0);

/// A state machine in memory, with a log index that grows.
#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) tables: MemTables,
    pub(crate) index: u64,
    pub(crate) ticks_ms: u64,
    pub(crate) lease: LogPosition,
    pub(crate) request: u64,
    /// The author of the next changes.
    pub(crate) author: Option<Author>,
}

impl Cluster {
    /// Creates a cluster with four registered nodes, three copies of each chunk, and one lease.
    pub(crate) fn new() -> Self {
        let mut cluster = Self {
            tables: MemTables::default(),
            index: 0,
            ticks_ms: 0,
            lease: LogPosition::default(),
            request: 0,
            author: None,
        };

        cluster.run(Command::InitCluster { cluster_id: 7 });
        for number in 1..=4 {
            cluster.run(Command::AddNode {
                addr: format!("dn{number}:8080"),
            });
            cluster.run(Command::RecordIncarnation {
                node: NodeId(number),
                incarnation: incarnation(number),
            });
        }

        cluster.lease = cluster.open_lease();
        cluster
    }

    pub(crate) fn run(&mut self, command: Command) -> Reply {
        self.index += 1;
        let batch = Batch {
            now_ms: self.index * 10,
            ticks_ms: self.ticks_ms,
            expected_term: None,
            commands: vec![command],
        };
        let batch = Batch::decode(&batch.encode()).expect("what is logged reads back");
        meta::apply(&mut self.tables, (1, self.index), &batch)
            .expect("storage is sound")
            .remove(0)
    }

    pub(crate) fn open_lease(&mut self) -> LogPosition {
        match self.run(Command::OpenLease {
            holder: "edge".into(),
            known: self.index,
        }) {
            Reply::Lease(lease) => lease,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn change(&mut self, change: Change) -> Result<Outcome, Refusal> {
        self.request += 1;
        self.change_as(self.request, change)
    }

    pub(crate) fn change_as(&mut self, request: u64, change: Change) -> Result<Outcome, Refusal> {
        let session = Session {
            lease: self.lease,
            request,
            lowest: request.saturating_sub(3),
        };
        let command = match self.author.clone() {
            None => Command::Change { session, change },
            author => Command::ChangeWith {
                session,
                change,
                options: ChangeOptions { keys: None, author },
            },
        };
        match self.run(command) {
            Reply::Changed(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn put(&mut self, key: &str, letters: &[u8]) -> Result<Outcome, Refusal> {
        self.change(put(key, whole(written(letters)), letters.len()))
    }

    pub(crate) fn letters(&self, key: &str) -> Option<Vec<u8>> {
        let (_, row) = query::object(&self.tables, &name(key)).unwrap()?;
        let body = query::body(&self.tables, row.body)
            .unwrap()
            .expect("an object has a body");
        let mut letters = Vec::new();
        for extent in 0..body.extents {
            let layout = query::layout(&self.tables).unwrap();
            let chunks = query::extent(&self.tables, &layout, row.body, extent)
                .unwrap()
                .expect("a body has its extents");
            let LocatedExtent::Chunks(chunks) = chunks else {
                panic!("{chunks:?}")
            };
            letters.extend(chunks.iter().map(|at| {
                assert!(!at.nodes.is_empty(), "a committed chunk is somewhere");
                (0..=255)
                    .find(|&letter| chunk_of(letter).id == at.chunk.id)
                    .expect("a known chunk")
            }));
        }

        Some(letters)
    }

    pub(crate) fn empty_trash(&mut self) {
        self.pass_watermarks();
        while let Some(TrashedBody { since, body }) = query::trash(&self.tables, 1).unwrap().pop() {
            self.run(Command::EmptyTrash { since, body });
        }
    }

    /// Renews every lease with the newest log index as its low watermark.
    pub(crate) fn pass_watermarks(&mut self) {
        for (lease, _) in query::leases(&self.tables).unwrap() {
            self.renew(lease, self.index, &[]);
        }
    }

    /// Renews a lease.
    pub(crate) fn renew(
        &mut self,
        lease: LogPosition,
        low_watermark: u64,
        bodies: &[LogPosition],
    ) -> Reply {
        let renewal = Renewal {
            number: self.index,
            low_watermark,
            lowest: 0,
            bodies: bodies.to_vec(),
        };
        self.run(Command::RenewLease { lease, renewal })
    }

    /// Reports a bad copy that was looked up just now.
    pub(crate) fn report(&mut self, chunk: ChunkId, copy: BadCopy) {
        let report = Change::Report {
            class: CLASS,
            unit: Unit::Chunk(chunk),
            seen: self.index,
            copies: vec![copy],
        };
        self.change(report).unwrap();
    }

    /// Reclaims all current garbage. `watermark_passes` says whether the low watermarks pass the
    /// barrier first.
    pub(crate) fn collect(&mut self, watermark_passes: bool) -> Reply {
        let garbage = query::garbage_page(&self.tables, u64::MAX >> 16, None, 100).unwrap();
        let units = garbage
            .rows
            .iter()
            .map(|row| (row.class, row.unit))
            .collect();
        self.reclaim(units, watermark_passes)
    }

    /// Reclaims the garbage and the surplus replicas among these chunks and stripes.
    pub(crate) fn reclaim(&mut self, units: Vec<ClassUnit>, watermark_passes: bool) -> Reply {
        let seen = self.index;
        self.run(Command::Barrier);
        let barrier = self.index;
        if watermark_passes {
            self.pass_watermarks();
        }
        self.run(Command::Reclaim {
            seen,
            barrier,
            units,
        })
    }

    /// Recomputes the repair plans of all records, as the coordinator does after a change of the
    /// nodes.
    pub(crate) fn review(&mut self) {
        let page = query::unit_page(&self.tables, None, 1000).unwrap();
        let mut units: Vec<_> = page.rows.into_iter().map(|(at, _)| at).collect();
        let stripes = query::unit_page(&self.tables, page.next.as_deref(), 1000).unwrap();
        units.extend(stripes.rows.into_iter().map(|(at, _)| at));
        let epoch = query::cluster(&self.tables).unwrap().unwrap().epoch;
        let scan = ScanRow {
            epoch,
            complete: true,
            ..ScanRow::default()
        };
        for units in units.chunks(MAX_UNITS) {
            let reply = self.run(Command::Review {
                units: units.to_vec(),
                scan: None,
            });
            assert_eq!(reply, Reply::Done);
        }
        let units = Vec::new();
        self.run(Command::Review {
            units,
            scan: Some(scan),
        });
    }

    /// Returns the number of chunks and stripes that lack something, and of those that are only in
    /// the wrong place.
    pub(crate) fn queued(&self) -> (u64, u64) {
        let totals = meta::totals::totals(&self.tables).unwrap();
        let count = |wrong_place: bool| {
            let units = totals.units.iter().filter(|(chunk_health, _)| {
                chunk_health
                    .rank
                    .is_some_and(|rank| rank.is_incomplete() != wrong_place)
            });
            units.map(|(_, count)| count.chunks + count.stripes).sum()
        };
        (count(false), count(true))
    }

    /// Returns the nodes with a valid replica of a chunk.
    pub(crate) fn held(&self, chunk: ChunkId) -> Vec<u32> {
        let layout = query::layout(&self.tables).unwrap();
        let row = query::unit(&self.tables, (CLASS, Unit::Chunk(chunk))).unwrap();
        let row = row.expect("the chunk has a record");
        let good = row.replicas().filter(|(_, _, copy)| layout.counts(copy));
        good.map(|(_, _, copy)| copy.node.0).collect()
    }
}

/// Returns the files that the reply allows to be deleted.
pub(crate) fn reclaimed(reply: Reply) -> Vec<(NodeId, ChunkId)> {
    match reply {
        Reply::Reclaimed { files, .. } => files,
        other => panic!("{other:?}"),
    }
}

pub(crate) fn whole(chunks: Vec<WrittenChunk>) -> NewBody {
    NewBody::Whole {
        class: CLASS,
        units: WrittenUnits::Chunks(chunks),
    }
}

pub(crate) fn begin() -> Change {
    Change::BeginBody {
        class: CLASS,
        kind: BodyKind::Chunks,
    }
}

pub(crate) fn append(body: LogPosition, extent: u32, chunks: Vec<WrittenChunk>) -> Change {
    Change::Append {
        body,
        extent,
        units: WrittenUnits::Chunks(chunks),
    }
}

/// A replica of a chunk that is confirmed later.
pub(crate) fn late(id: ChunkId, node: NodeId, incarnation: Incarnation) -> LateReplica {
    LateReplica {
        shard: ShardAt {
            class: CLASS,
            unit: Unit::Chunk(id),
            index: 0,
        },
        node,
        incarnation,
    }
}

pub(crate) fn incarnation(node: u32) -> Incarnation {
    Incarnation(u64::from(node) * 1000)
}

pub(crate) fn name(key: &str) -> ObjectName {
    ObjectName {
        bucket: BucketName::parse("b").unwrap(),
        key: ObjectKey::parse(key.as_bytes()).unwrap(),
    }
}

/// Returns a chunk of one byte, so that a size in bytes equals a number of chunks.
pub(crate) fn chunk_of(letter: u8) -> ChunkRef {
    ChunkRef {
        id: ChunkId::of(&[letter]),
        length: 1,
        crc: Crc32c::of(&[letter]),
    }
}

pub(crate) fn written_by(letter: u8, nodes: &[u32]) -> WrittenChunk {
    let responses = nodes
        .iter()
        .map(|&node| (NodeId(node), incarnation(node)))
        .collect();
    WrittenChunk {
        chunk: chunk_of(letter),
        responses,
        quorum: 2,
        copies: 3,
    }
}

pub(crate) fn written(letters: &[u8]) -> Vec<WrittenChunk> {
    letters
        .iter()
        .map(|&letter| written_by(letter, &[1, 2, 3]))
        .collect()
}

pub(crate) fn put(key: &str, body: NewBody, size: usize) -> Change {
    Change::PutObject(PutObject {
        name: name(key),
        make_bucket: true,
        when: Precondition::default(),
        body,
        size: size as u64,
        etag: format!("{size}"),
        content_type: "text/plain".into(),
        user_metadata: vec![],
    })
}

#[test]
fn totals_are_stored_even_if_all_objects_are_empty() {
    let mut cluster = Cluster::new();
    cluster.put("k", b"").unwrap();
    let row = cluster.tables.get(Table::Cluster, meta::keys::TOTALS);
    assert!(row.unwrap().is_some(), "each entry would scan all objects");
}

#[test]
fn duplicate_request_is_applied_once() {
    let mut cluster = Cluster::new();
    let first = cluster.put("k", b"ab");
    let again = cluster.change_as(cluster.request, put("k", whole(written(b"ab")), 2));
    assert_eq!(first, again);
    assert_eq!(
        query::object(&cluster.tables, &name("k"))
            .unwrap()
            .unwrap()
            .1
            .revision,
        1
    );

    for _ in 0..20 {
        cluster.put("other", b"c").unwrap();
    }
    let late = cluster.change_as(1, put("k", whole(written(b"zz")), 2));
    assert_eq!(
        late,
        Err(Refusal::Forgotten { request: 1 }),
        "a delayed copy of a request must not run again"
    );
    assert!(
        cluster.tables.count(Table::Sessions).unwrap() < 10,
        "replies do not pile up"
    );
}

#[test]
fn a_refused_change_leaves_nothing_but_its_reply() {
    let mut cluster = Cluster::new();
    cluster.put("k", b"ab").unwrap();
    let short = WrittenChunk {
        responses: vec![(NodeId(1), incarnation(1)), (NodeId(2), Incarnation(5))],
        ..written(b"x").remove(0)
    };

    let alien = WrittenChunk {
        responses: vec![(NodeId(9), incarnation(9)); 3],
        ..written(b"x").remove(0)
    };

    let twice = WrittenChunk {
        responses: vec![(NodeId(1), incarnation(1)); 2],
        ..written(b"x").remove(0)
    };

    let mut other_crc = written(b"a").remove(0);
    other_crc.chunk.crc = Crc32c(1);
    let gone = LogPosition(1 << 30);
    let refused: Vec<(&str, Change)> = vec![
        (
            "another incarnation does not count",
            put("n", whole(vec![short]), 1),
        ),
        (
            "an unknown node does not count",
            put("n", whole(vec![alien]), 1),
        ),
        (
            "one node twice counts once",
            put("n", whole(vec![twice]), 1),
        ),
        (
            "a known chunk with another checksum",
            put("n", whole(vec![other_crc]), 1),
        ),
        (
            "a size that is not the chunks'",
            put("n", whole(written(b"xy")), 3),
        ),
        (
            "a body that is not there",
            put(
                "n",
                NewBody::Finish {
                    body: gone,
                    last: WrittenUnits::Chunks(vec![]),
                },
                0,
            ),
        ),
        (
            "too many chunks",
            put("n", whole(written(&[7; 1025])), 1025),
        ),
        (
            "an extent of a body that is not there",
            append(gone, 0, vec![]),
        ),
        (
            "an abort of a body that is not there",
            Change::Abort { body: gone },
        ),
        (
            "a bucket that is there",
            Change::CreateBucket {
                bucket: name("k").bucket,
            },
        ),
        (
            "a bucket that is not empty",
            Change::DeleteBucket {
                bucket: name("k").bucket,
            },
        ),
        (
            "an object that is not there",
            Change::DeleteObject {
                name: name("n"),
                when: Precondition::default(),
            },
        ),
    ];
    for (case, change) in refused {
        let before = cluster.tables.clone();
        assert!(cluster.change(change).is_err(), "{case}");
        for table in Table::ALL
            .into_iter()
            .filter(|table| !matches!(table, Table::Sessions | Table::Leases))
        {
            let rows = |tables: &MemTables| tables.scan(table, &[], &[], usize::MAX).unwrap();
            assert_eq!(
                rows(&cluster.tables),
                rows(&before),
                "{case}: {}",
                table.name()
            );
        }
    }
}

#[test]
fn without_a_lease_nothing_is_changed() {
    let mut cluster = Cluster::new();
    cluster.run(Command::CloseLease {
        lease: cluster.lease,
    });
    assert_eq!(cluster.put("k", b"a"), Err(Refusal::LeaseGone));
    assert_eq!(cluster.renew(cluster.lease, 1, &[]), Reply::LeaseGone);
}

#[test]
fn expired_lease_aborts_its_uploads() {
    let mut cluster = Cluster::new();
    let Ok(Outcome::Body(body)) = cluster.change(begin()) else {
        panic!()
    };
    cluster.change(append(body, 0, written(b"abc"))).unwrap();
    let expire = Command::ExpireLease {
        lease: cluster.lease,
        after_ms: 60_000,
    };

    cluster.ticks_ms = 59_000;
    cluster.run(expire.clone());
    assert_eq!(query::leases(&cluster.tables).unwrap().len(), 1, "not yet");
    cluster.ticks_ms = 60_000;
    cluster.run(expire);
    assert_eq!(query::leases(&cluster.tables).unwrap(), []);
    let trash = query::trash(&cluster.tables, 9).unwrap();
    assert_eq!(
        trash.iter().map(|trashed| trashed.body).collect::<Vec<_>>(),
        [body]
    );
    assert_eq!(
        consistency::check(&cluster.tables).unwrap(),
        Vec::<String>::new()
    );
}

#[test]
fn a_chunk_is_forgotten_only_past_every_watermark_and_never_under_a_hold() {
    let mut cluster = Cluster::new();
    cluster.put("k", b"a").unwrap();
    cluster
        .change(Change::DeleteObject {
            name: name("k"),
            when: Precondition::default(),
        })
        .unwrap();
    cluster.empty_trash();
    assert!(
        matches!(cluster.collect(false), Reply::Refused(why) if why.contains("may still rely"))
    );
    cluster.run(Command::HoldDeletes {
        reason: Some("drill".into()),
    });
    assert!(matches!(cluster.collect(true), Reply::Refused(why) if why.contains("drill")));
    cluster.run(Command::HoldDeletes { reason: None });
    let a = chunk_of(b'a').id;
    assert_eq!(
        reclaimed(cluster.collect(true)),
        [1, 2, 3].map(|node| (NodeId(node), a))
    );
    assert_eq!(cluster.tables.count(Table::Chunks).unwrap(), 0);
}

#[test]
fn chunk_that_came_back_is_not_reclaimed_by_an_old_plan() {
    let mut cluster = Cluster::new();
    let remove = || Change::DeleteObject {
        name: name("k"),
        when: Precondition::default(),
    };

    cluster.put("k", b"a").unwrap();
    cluster.change(remove()).unwrap();
    cluster.empty_trash();
    let seen = cluster.index;
    cluster.put("k", b"a").unwrap();
    cluster.change(remove()).unwrap();
    cluster.empty_trash();
    cluster.pass_watermarks();
    let reclaim = Command::Reclaim {
        seen,
        barrier: 1,
        units: vec![(CLASS, Unit::Chunk(chunk_of(b'a').id))],
    };
    assert_eq!(reclaimed(cluster.run(reclaim)), []);
}

#[test]
fn queues_contain_misplaced_chunks() {
    let mut cluster = Cluster::new();
    let id = chunk_of(b'q').id;
    let names: Vec<_> = (1..=4).map(|n| format!("dn{n}:8080")).collect();
    let order: Vec<u32> = domain::placement::order(&id.to_hex(), &names)
        .iter()
        .map(|&i| i as u32 + 1)
        .collect();
    let queued = |cluster: &Cluster| {
        let (incomplete, misplaced) = cluster.queued();
        (incomplete > 0, misplaced > 0)
    };

    let put_on = |nodes: &[u32]| put("k", whole(vec![written_by(b'q', nodes)]), 1);

    cluster.change(put_on(&order[..2])).unwrap();
    assert_eq!(queued(&cluster), (true, false), "the third copy is missing");
    cluster
        .change(Change::Confirm {
            late: vec![late(id, NodeId(order[3]), incarnation(order[3]))],
        })
        .unwrap();
    assert_eq!(queued(&cluster), (false, true), "a stand-in has it");
    cluster
        .change(Change::Confirm {
            late: vec![late(id, NodeId(order[2]), Incarnation(3))],
        })
        .unwrap();
    assert_eq!(
        queued(&cluster),
        (false, true),
        "a wiped directory cannot vouch"
    );
    cluster
        .change(Change::Confirm {
            late: vec![late(id, NodeId(order[2]), incarnation(order[2]))],
        })
        .unwrap();
    assert_eq!(
        queued(&cluster),
        (false, true),
        "all are there, and one too many"
    );

    let (node, cause) = (NodeId(order[0]), RepairCause::Damaged);
    cluster.report(
        id,
        BadCopy {
            shard: 0,
            node,
            incarnation: incarnation(order[0]),
            cause,
        },
    );
    assert_eq!(queued(&cluster), (false, true), "three others are good");
    let row = query::chunk(&cluster.tables, CLASS, &id).unwrap().unwrap();
    assert_eq!(row.replicas.len(), 3, "the damaged one is not needed");

    let (node, cause) = (NodeId(order[1]), RepairCause::Damaged);
    let shard = 0;
    let incarnation = incarnation(order[1]);
    cluster.report(
        id,
        BadCopy {
            shard,
            node,
            incarnation,
            cause,
        },
    );
    assert!(queued(&cluster).0, "two are left");
    let row = query::chunk(&cluster.tables, CLASS, &id).unwrap().unwrap();
    assert!(matches!(
        row.replicas[0].state,
        ReplicaState::Missing { .. }
    ));
    let readers = query::extent(
        &cluster.tables,
        &query::layout(&cluster.tables).unwrap(),
        query::object(&cluster.tables, &name("k"))
            .unwrap()
            .unwrap()
            .1
            .body,
        0,
    );
    let Some(LocatedExtent::Chunks(readers)) = readers.unwrap() else {
        panic!("chunks")
    };
    assert_eq!(
        readers[0].nodes.last(),
        Some(&node),
        "the doubtful copy is asked last"
    );
}

#[test]
fn lists_page_through_keys_of_any_bytes() {
    let mut cluster = Cluster::new();
    for key in ["a", "a/", "a/b", "a\0", "a\0b", "b", "ab"] {
        cluster.put(key, b"x").unwrap();
    }
    let bucket = name("k").bucket;
    let keys = |prefix: &str, after: Option<&str>, limit| {
        let page = query::list(
            &cluster.tables,
            &bucket,
            prefix.as_bytes(),
            after.map(str::as_bytes),
            limit,
        )
        .unwrap();
        (
            page.0
                .iter()
                .map(|(name, _)| name.key.to_string())
                .collect::<Vec<_>>(),
            page.1,
        )
    };

    let all = ["a", "a\0", "a\0b", "a/", "a/b", "ab", "b"]
        .map(String::from)
        .to_vec();
    assert_eq!(keys("", None, 100), (all.clone(), false));
    assert_eq!(keys("a/", None, 100).0, ["a/", "a/b"]);
    assert_eq!(
        keys("a", Some("a\0"), 2),
        (vec!["a\0b".into(), "a/".into()], true)
    );
    assert_eq!(
        keys("a/", Some("b"), 2),
        (vec![], false),
        "after the prefix"
    );
    assert_eq!(keys("b", Some("a"), 2).0, ["b"], "before the prefix");
    let mut paged = Vec::new();
    while let (page, more) = keys("", paged.last().map(String::as_str), 2)
        && (more || !page.is_empty())
    {
        paged.extend(page);
    }

    assert_eq!(paged, all);
}

/// A command that a former leader has planned is refused, whatever it contains.
#[test]
fn plans_of_an_earlier_term_are_refused() {
    let mut cluster = Cluster::new();
    let run = |cluster: &mut Cluster, expected_term, term| {
        cluster.index += 1;
        let command = Command::HoldDeletes {
            reason: Some("planned".into()),
        };
        let batch = Batch {
            now_ms: 1,
            ticks_ms: 1,
            expected_term,
            commands: vec![command.clone(), command],
        };
        meta::apply(&mut cluster.tables, (term, cluster.index), &batch).unwrap()
    };

    let late = run(&mut cluster, Some(4), 5);
    assert!(
        late.len() == 2
            && late
                .iter()
                .all(|reply| matches!(reply, Reply::Refused(why) if why.contains("term 4")))
    );
    let held = |cluster: &Cluster| {
        meta::query::cluster(&cluster.tables)
            .unwrap()
            .unwrap()
            .hold_deletes
    };

    assert_eq!(held(&cluster), None);
    assert_eq!(run(&mut cluster, Some(5), 5), [Reply::Done, Reply::Done]);
    assert_eq!(held(&cluster).unwrap().to_string(), "planned");
}
