//! The fixture for the tests of moves, in which the bucket `b` takes over the versions of another
//! store (the *source*). A *remote body* is content that is still in its *original* there.

mod bodies;
mod freeing;
mod sources;

use domain::LogPosition;
use domain::change::moving::{MoveChange, MoveStep};
use domain::change::{Change, NewBody, Outcome, Refusal};
use domain::config::SealedValue;
use domain::level::LEVEL;
use domain::moving::freeing::{SourceRules, Verdict, VerdictQuery};
use domain::moving::{MoveRefusal, MoveState, NewRemoteBody, RemotePart, SourceVersion};
use meta::{Command, Reply, consistency, moving, query};

use crate::backups::backup;
use crate::state_machine::{Cluster, name, put, whole, written};

const TARGET: &str = "iam//target/minio";
const URL: &str = "s3+http://minio:9000";

/// Returns the document of a target for these accounts.
fn target(url: &str, accounts: &[&str]) -> Vec<u8> {
    let target = serde_json::json!({ "name": "minio", "url": url, "accounts": accounts });
    let document = serde_json::json!({ "target": target, "has_token": true });
    document.to_string().into_bytes()
}

/// Returns a version of the source.
fn original(key: &str, id: &str, size: u64) -> SourceVersion {
    SourceVersion {
        key: key.into(),
        id: Some(id.into()),
        etag: format!("etag-of-{id}"),
        size,
        modified_ms: 1000,
        is_marker: false,
    }
}

/// Returns a remote body with parts of these lengths. Each part has its length as its attributes.
fn remote(version: &SourceVersion, parts: &[u8]) -> NewRemoteBody {
    let part = |size: &u8| RemotePart {
        size: u64::from(*size),
        attributes: vec![*size],
    };
    NewRemoteBody {
        version: version.clone(),
        parts: parts.iter().map(part).collect(),
        envelope: None,
    }
}

fn refused<T>(refusal: MoveRefusal) -> Result<T, Refusal> {
    Err(Refusal::Move(refusal))
}

fn is_invalid<T>(result: &Result<T, Refusal>) -> bool {
    matches!(result, Err(Refusal::Move(MoveRefusal::Invalid(_))))
}

/// A store with the bucket `b`, and the target `minio`.
struct Store {
    cluster: Cluster,
}

impl Store {
    fn before_the_move() -> Self {
        let mut cluster = Cluster::new();
        cluster.renew_as_new_gateway();
        cluster.run(Command::raise_level_to(LEVEL));
        cluster.review();

        let mut store = Self { cluster };
        store.create_bucket();
        assert_eq!(store.configure(TARGET, target(URL, &[])), Reply::Done);
        store
    }

    fn moving() -> Self {
        let mut store = Self::before_the_move();
        store.begin("minio").unwrap();
        store
    }

    fn create_bucket(&mut self) {
        let bucket = name("k").bucket;
        self.cluster
            .change(Change::CreateBucket { bucket })
            .unwrap();
    }

    fn configure(&mut self, path: &str, document: Vec<u8>) -> Reply {
        let row = query::cluster(&self.cluster.tables).unwrap().unwrap();
        let value = SealedValue {
            document,
            secret: None,
        };
        self.cluster.run(Command::SetConfig {
            seen: row.keys_revision,
            rows: vec![(path.into(), value)],
        })
    }

    fn begin(&mut self, source: &str) -> Result<Outcome, Refusal> {
        self.step(MoveStep::Begin {
            source: source.into(),
            space: vec![(domain::NodeId(1), 100)],
        })
    }

    /// Takes a step, and checks the tables.
    fn step(&mut self, step: MoveStep) -> Result<Outcome, Refusal> {
        let bucket = name("k").bucket;
        let outcome = self
            .cluster
            .change(Change::Move(MoveChange { bucket, step }));
        self.check();
        outcome
    }

    /// Puts a version with a remote body, and returns the id of that body.
    fn put_remote(&mut self, new: NewRemoteBody) -> Result<LogPosition, Refusal> {
        let key = new.version.key.clone();
        let size = new.version.size as usize;
        let outcome = self
            .cluster
            .change(put(&key, NewBody::Remote(Box::new(new)), size));
        self.check();
        outcome.map(|_| self.body_of(&key))
    }

    fn import(&mut self, version: &SourceVersion) -> LogPosition {
        self.put_remote(remote(version, &[])).unwrap()
    }

    fn fetch(&mut self, body: LogPosition, letters: &[u8]) -> Result<Outcome, Refusal> {
        let content = whole(written(letters));
        self.step(MoveStep::Complete { body, content })
    }

    fn allow(&mut self) {
        let row = query::cluster(&self.cluster.tables).unwrap().unwrap();
        let step = MoveStep::AllowFreeing {
            generation: row.generation,
            rules: SourceRules::default(),
        };
        self.step(step).unwrap();
    }

    /// Writes a backup of the metadata to the disks.
    fn save(&mut self) {
        let change = backup(self.cluster.index, b"z");
        let Ok(Outcome::Body(body)) = self.cluster.change(change) else {
            panic!("the backup was refused");
        };
        self.cluster.run(Command::ConfirmBackup { body, nodes: 3 });
    }

    fn verdicts(&self, versions: &[&SourceVersion], down: &[u32]) -> Vec<Verdict> {
        let tables = &self.cluster.tables;
        let wanted = VerdictQuery {
            bucket: name("k").bucket,
            versions: versions.iter().copied().cloned().collect(),
            down: down.iter().copied().map(domain::NodeId).collect(),
        };
        let layout = query::layout(tables).unwrap();
        moving::verdicts(tables, &layout, &wanted).unwrap().verdicts
    }

    fn verdict(&self, version: &SourceVersion) -> Verdict {
        self.verdicts(&[version], &[])[0]
    }

    fn state(&self) -> MoveState {
        moving::states(&self.cluster.tables).unwrap().remove(0)
    }

    fn body_of(&self, key: &str) -> LogPosition {
        let found = query::object(&self.cluster.tables, &name(key)).unwrap();
        found.unwrap().1.body
    }

    fn empty_trash(&mut self) {
        // The parts of a body reach the trash only when that body leaves it.
        for _ in 0..2 {
            self.cluster.empty_trash();
        }
        self.check();
    }

    fn check(&self) {
        assert_eq!(consistency::check(&self.cluster.tables), Ok(Vec::new()));
    }
}
