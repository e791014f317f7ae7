//! Turns what happens in a simulation into words for people who watch it.

use std::borrow::Cow;

use domain::change::{Change, NewBody, Put, WrittenUnits};
use domain::record::ObjectName;
use domain::view::{ClusterView, Health};
use domain::{ChunkId, Incarnation, NodeId};

use crate::directory::Directory;
use crate::process_id::ProcessId;
use crate::recorder::{self, Recorder, StoredFile, StoredUnit, What};

/// Records the logs and roles of all coordinators.
pub fn record_logs(directory: &Directory, recorder: &Recorder) {
    if !recorder.is_on() {
        return;
    }
    for (who, group) in directory.groups() {
        let (mut status, leadership) = (group.status(), group.leadership());
        if leadership.mine {
            // A leader learns of a newer term a moment before it steps down. Record the term in
            // which it leads, or it would appear as the leader of the newer term.
            status.term = leadership.term;
        }
        recorder.log(who, status, leadership.mine);
    }
}

/// Records the nodes as the gateways know them.
pub fn record_view(directory: &Directory, view: &ClusterView, recorder: &Recorder) {
    let mut registry = directory.registry.lock();
    for node in &view.nodes {
        let Some(nth) = directory.number_of(&node.name) else {
            continue;
        };
        let name = ProcessId::Node(nth).to_string();
        let is_known = registry.contains_key(&node.id);
        let health = match (node.incarnation, node.health) {
            (None, _) if is_known => "lost",
            (None, _) => continue,
            (_, Health::Up) => "up",
            (_, Health::Suspect) => "silent",
            (_, Health::Down) => "down",
        };
        recorder.health(&name, health, &node.domain);
        registry.insert(node.id, name);
    }
}

/// Records the object that a committed change has stored or deleted.
pub fn record_change(directory: &Directory, change: &Change, recorder: &Recorder) {
    match change {
        Change::DeleteObject { name, .. } => recorder.note(What::Deleted {
            name: text_of(name),
        }),
        Change::Put(Put { object: put, .. }) | Change::PutObject(put) => {
            let (NewBody::Whole { units, .. } | NewBody::Finish { last: units, .. }) = &put.body
            else {
                return;
            };
            recorder.note(What::Object {
                name: text_of(&put.name),
                units: stored(directory, units),
            });
        }
        _ => {}
    }
}

fn stored(directory: &Directory, units: &WrittenUnits) -> Vec<StoredUnit> {
    let registry = directory.registry.lock();
    let file = |id: ChunkId, responses: &[(NodeId, Incarnation)]| StoredFile {
        chunk: recorder::short(id),
        nodes: responses
            .iter()
            .filter_map(|(node, _)| registry.get(node).cloned())
            .collect(),
    };
    match units {
        WrittenUnits::Chunks(chunks) | WrittenUnits::Copies(_, chunks) => chunks
            .iter()
            .map(|written| StoredUnit {
                needed: 1,
                files: vec![file(written.chunk.id, &written.responses)],
            })
            .collect(),
        WrittenUnits::Stripes(scheme, stripes) => stripes
            .iter()
            .map(|stripe| StoredUnit {
                needed: scheme.data(),
                files: stripe
                    .shards
                    .iter()
                    .map(|shard| file(shard.id, &shard.responses))
                    .collect(),
            })
            .collect(),
    }
}

/// Returns a change in a few words.
pub fn name_of(change: &Change) -> Cow<'static, str> {
    match change {
        Change::Put(Put { object: put, .. }) | Change::PutObject(put) => {
            format!("put {}", text_of(&put.name)).into()
        }
        Change::DeleteObject { name, .. } => format!("delete {}", text_of(name)).into(),
        Change::CreateBucket { .. } => "create a bucket".into(),
        Change::DeleteBucket { .. } | Change::DeleteBucketAndUploads { .. } => {
            "delete a bucket".into()
        }
        Change::BeginBody { .. } | Change::Append { .. } => "part of an upload".into(),
        Change::Abort { .. } => "end an upload".into(),
        Change::Confirm { .. } => "more copies".into(),
        Change::Report { .. } => "a copy is bad".into(),
        Change::PutBackup(_) | Change::PutBackupLog { .. } => "a backup".into(),
        Change::Convert { .. } => "convert to stripes".into(),
        Change::Rewrite(_) => "a rewrite".into(),
        Change::Move(_) => "a step of a move".into(),
        Change::CopyOntoItself { put, .. } => format!("put {}", text_of(&put.put.name)).into(),
        Change::Dated { .. } => "an imported version".into(),
        Change::Replica(_) => "a version from another site".into(),
        Change::Site(_) => "a decision of this site".into(),
        Change::Feed(_) => "a change with its feed".into(),
        Change::SetBucket { .. } => "set up a bucket".into(),
        Change::PutVersion(put) => format!("put {}", text_of(&put.put.name)).into(),
        Change::SetVersion(set) => format!("describe {}", text_of(&set.name)).into(),
        Change::Guarded { change, .. } => name_of(&change.unguarded()),
        Change::DeleteVersions { .. } => "delete versions".into(),
        Change::BeginUpload { .. } | Change::PutPart(_) | Change::AbortUpload { .. } => {
            "a multipart upload".into()
        }
    }
}

/// Returns the key of an object as text.
pub fn text_of(name: &ObjectName) -> String {
    String::from_utf8_lossy(name.key.as_bytes()).into_owned()
}
