//! Metadata in memory with a *move*, in which a bucket takes over the versions of another store,
//! its *source*. A *remote body* is content whose bytes are still there.

use domain::change::moving::{MoveChange, MoveStep};
use domain::change::{
    Change, NewBody, Precondition, PutObject, Session, WrittenChunk, WrittenUnits,
};
use domain::config::{SealedValue, TARGETS};
use domain::moving::freeing::SourceRules;
use domain::moving::{Loss, MoveState, NewRemoteBody, SourceVersion};
use domain::record::{ChunkRef, ObjectName};
use domain::{BucketName, ChunkId, ClassId, Crc32c, Incarnation, LogPosition, NodeId, ObjectKey};
use meta::mem_tables::MemTables;
use meta::{Batch, Command, Reply, query};

/// The content of every object.
const CONTENT: &[u8] = b"cat";

const NODES: [u32; 3] = [1, 2, 3];

/// A store whose bucket `photos` moves in from the target `source`. Each method panics if the state
/// machine refuses its change.
#[derive(Clone)]
pub struct MovingStore {
    /// The metadata.
    pub tables: MemTables,
    index: u64,
    lease: LogPosition,
}

impl MovingStore {
    /// Begins the move into an empty bucket.
    pub fn begin() -> Self {
        let mut store = Self {
            tables: MemTables::default(),
            index: 0,
            lease: LogPosition::default(),
        };
        store.run(Command::InitCluster { cluster_id: 7 });
        for node in NODES {
            let addr = format!("dn{node}:8080");
            store.run(Command::AddNode { addr });
            store.run(Command::RecordIncarnation {
                node: NodeId(node),
                incarnation: Incarnation(node.into()),
            });
        }
        let holder = domain::level::holder("edge");
        let Reply::Lease(lease) = store.run(Command::OpenLease { holder, known: 0 }) else {
            panic!("the lease was refused");
        };
        store.lease = lease;
        store.run(Command::raise_level_to(meta::LEVEL));

        let target = br#"{"target": {"url": "s3+http://minio:9000", "accounts": []}}"#;
        let value = SealedValue {
            document: target.to_vec(),
            secret: None,
        };
        let seen = store.cluster().keys_revision;
        let rows = vec![(format!("{TARGETS}source"), value)];
        assert_eq!(store.run(Command::SetConfig { seen, rows }), Reply::Done);

        let bucket = Self::bucket();
        store.change(Change::CreateBucket { bucket });
        store.step(MoveStep::Begin {
            source: "source".into(),
            space: Vec::new(),
        });
        store
    }

    /// Returns the name of the bucket.
    pub fn bucket() -> BucketName {
        BucketName::parse("photos").expect("the name is valid")
    }

    /// Returns the state of the move.
    pub fn state(&self) -> MoveState {
        let mut states = meta::moving::states(&self.tables).expect("the tables are sound");
        states.remove(0)
    }

    /// Creates an object of three bytes with a remote body, and returns the id of that body.
    pub fn import(&mut self, key: &str) -> LogPosition {
        let version = SourceVersion {
            key: key.into(),
            id: None,
            etag: "etag".into(),
            size: CONTENT.len() as u64,
            modified_ms: 1000,
            is_marker: false,
        };
        let remote = NewRemoteBody {
            version,
            parts: Vec::new(),
            envelope: None,
        };
        self.put(key, NewBody::Remote(Box::new(remote)))
    }

    /// Writes an object of three bytes, and returns the id of its body.
    pub fn put(&mut self, key: &str, body: NewBody) -> LogPosition {
        let name = Self::name(key);
        self.change(Change::PutObject(PutObject {
            name: name.clone(),
            make_bucket: false,
            when: Precondition::default(),
            body,
            size: CONTENT.len() as u64,
            etag: "etag".into(),
            content_type: "text/plain".into(),
            user_metadata: Vec::new(),
        }));
        let found = query::object(&self.tables, &name).expect("the tables are sound");
        found.expect("the object was written").1.body
    }

    /// Deletes an object.
    pub fn delete(&mut self, key: &str) {
        self.change(Change::DeleteObject {
            name: Self::name(key),
            when: Precondition::default(),
        });
    }

    /// Gives a remote body its bytes.
    pub fn fetch(&mut self, body: LogPosition) {
        let written = WrittenChunk {
            chunk: ChunkRef {
                id: ChunkId::of(CONTENT),
                length: CONTENT.len() as u32,
                crc: Crc32c::of(CONTENT),
            },
            responses: NODES
                .iter()
                .map(|&node| (NodeId(node), Incarnation(node.into())))
                .collect(),
            quorum: 2,
            copies: 3,
        };
        let content = NewBody::Whole {
            class: ClassId(0),
            units: WrittenUnits::Chunks(vec![written]),
        };
        self.step(MoveStep::Complete { body, content });
    }

    /// Records that the source lacks the bytes of a remote body.
    pub fn lose(&mut self, body: LogPosition) {
        let loss = Some(Loss::Missing);
        self.step(MoveStep::NoteLoss { body, loss });
    }

    /// Lets the store delete at the source, which marks the bucket as moved in.
    pub fn allow_freeing(&mut self) {
        self.step(MoveStep::AllowFreeing {
            generation: self.cluster().generation,
            rules: SourceRules::default(),
        });
    }

    fn name(key: &str) -> ObjectName {
        ObjectName {
            bucket: Self::bucket(),
            key: ObjectKey::parse(key.as_bytes()).expect("the key is valid"),
        }
    }

    fn cluster(&self) -> domain::record::ClusterRow {
        let row = query::cluster(&self.tables).expect("the tables are sound");
        row.expect("the cluster is initialized")
    }

    fn step(&mut self, step: MoveStep) {
        let bucket = Self::bucket();
        self.change(Change::Move(MoveChange { bucket, step }));
    }

    fn change(&mut self, change: Change) {
        let session = Session {
            lease: self.lease,
            request: self.index,
            lowest: self.index,
        };
        let reply = self.run(Command::Change { session, change });
        assert!(matches!(reply, Reply::Changed(Ok(_))), "{reply:?}");
    }

    fn run(&mut self, command: Command) -> Reply {
        self.index += 1;
        let batch = Batch {
            now_ms: self.index * 10,
            ticks_ms: 0,
            expected_term: None,
            commands: vec![command],
        };
        let replies = meta::apply(&mut self.tables, (1, self.index), &batch);
        replies.expect("the tables are sound").remove(0)
    }
}
