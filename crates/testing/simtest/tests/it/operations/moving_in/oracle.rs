//! Judges each request that reaches the source of a move, and panics at one that could lose data.
//!
//! It shares no code with the store's own verdicts. It knows what the operator has allowed, and
//! looks at the *remote bodies* in the leader's tables, which are the contents that only the source
//! has. A delete that it accepts can still be wrong, so the tests also read all versions later.

use std::collections::BTreeMap;

use api::moving::HEADER_READER;
use consensus::Snapshot;
use domain::LogPosition;
use domain::moving::RemoteBody;
use http::Method;
use http::request::Parts;
use platform::sync::Mutex;
use sim::cluster::Cluster;
use sim::process_id::ProcessId;

use super::journal::Journal;

pub struct Oracle {
    pub journal: Journal,
    cluster: Cluster,
    /// The number of servers. Any further machine has a copy of the store, for a drill.
    servers: usize,
    /// The generation of the metadata for which the operator has allowed deletes.
    allowed_generation: Mutex<Option<u64>>,
    /// By the ETag of an original, the last generation and log index at which it was seen to be
    /// needed.
    needed_at: Mutex<BTreeMap<String, (u64, u64)>>,
}

/// A request to delete a version that the source has.
pub struct Delete<'a> {
    /// The sender, unless that is an import.
    pub from: Option<ProcessId>,
    /// The version, for messages.
    pub name: &'a str,
    pub etag: &'a str,
    pub is_imported: bool,
    pub is_locked: bool,
    pub is_oldest: bool,
    /// Whether the request would add a delete marker.
    pub lacks_id: bool,
}

impl Oracle {
    pub fn new(journal: Journal, cluster: Cluster, servers: usize) -> Self {
        Self {
            journal,
            cluster,
            servers,
            allowed_generation: Mutex::default(),
            needed_at: Mutex::default(),
        }
    }

    /// Records that the operator allows deletes in this generation of the metadata.
    pub fn allow(&self, generation: u64) {
        *self.allowed_generation.lock() = Some(generation);
    }

    /// Returns the tables of the leader, if there is one.
    pub fn tables(&self) -> Option<Snapshot> {
        self.leader()?.stale_read().ok()
    }

    pub fn leader(&self) -> Option<consensus::Group> {
        let group = |nth: usize| self.cluster.handle(ProcessId::Server(nth))?.group();
        let mut groups = (0..self.servers).filter_map(group);
        groups.find(|group| group.leads_a_majority())
    }

    /// Checks what must hold for every request.
    pub fn check_request(&self, from: Option<ProcessId>, head: &Parts, has_key: bool) {
        let has = |name: &str| head.headers.contains_key(name);
        let is_read = head.method == Method::GET || head.method == Method::HEAD;
        let is_delete = head.method == Method::DELETE && has_key;
        #[rustfmt::skip]
        let faults = [
            (!is_read && !is_delete,                    "it writes to the source"),
            (from.is_some() && !has(HEADER_READER),     "it does not name the store"),
            (has("x-amz-bypass-governance-retention"),  "it bypasses locks"),
        ];
        self.refuse(&format!("{} {}", head.method, head.uri), &faults);
    }

    /// Records how far the log is while the store still needs the original that is being read.
    pub fn note_download(&self, etag: &str) {
        if let Some(tables) = self.tables().filter(|tables| needs(tables, etag)) {
            let position = (generation(&tables), tables.index());
            self.needed_at.lock().insert(etag.to_string(), position);
        }
    }

    /// Checks that the source may lose a version.
    pub fn check_delete(&self, delete: &Delete<'_>) {
        let request = format!("the delete of {} by {:?}", delete.name, delete.from);
        let allowed = *self.allowed_generation.lock();
        let is_from_store =
            matches!(delete.from, Some(ProcessId::Server(nth)) if nth < self.servers);
        #[rustfmt::skip]
        let faults = [
            (!is_from_store,       "it comes from an import or a drill"),
            (allowed.is_none(),    "the operator has not allowed it"),
            (!delete.is_imported,  "no import has seen this version"),
            (delete.is_locked,     "the version is locked"),
            (!delete.is_oldest,    "the key has an older version"),
            (delete.lacks_id,      "it has no version id"),
        ];
        self.refuse(&request, &faults);

        // A gateway may use a verdict for some seconds, also during an election.
        let Some(tables) = self.tables() else {
            return;
        };
        let cluster = meta::query::cluster(&tables).unwrap().unwrap();
        let saved = meta::backups::newest_restorable(&tables).unwrap();
        let saved_index = saved.map_or(0, |backup| backup.index);
        let needed_at = self.needed_at.lock().get(delete.etag).copied();
        let is_unsaved = needed_at.is_some_and(|(generation, index)| {
            generation == cluster.generation && saved_index <= index
        });
        #[rustfmt::skip]
        let faults = [
            (allowed != Some(cluster.generation),  "the permission is for another generation"),
            (cluster.hold_deletes.is_some(),       "deletes are on hold"),
            (needs(&tables, delete.etag),          "only the source has these bytes"),
            (is_unsaved,                           "the metadata backup lacks the fetch"),
        ];
        self.refuse(&request, &faults);
    }

    fn refuse(&self, request: &str, faults: &[(bool, &str)]) {
        if let Some((_, why)) = faults.iter().find(|fault| fault.0) {
            self.journal.note(format!("WRONG: {request}: {why}"));
            panic!("{request} is wrong, because {why}");
        }
    }
}

/// Returns the remote bodies that a version or a history has. With `for_lease`, it leaves out those
/// whose fetch another lease has claimed.
pub fn remote_bodies(tables: &Snapshot, for_lease: Option<LogPosition>) -> Vec<RemoteBody> {
    let mut bodies = Vec::new();
    for (bucket, _) in meta::moving::all(tables).unwrap() {
        let mut after = None;
        loop {
            let page = meta::moving::remote_bodies(tables, &bucket, after, for_lease).unwrap();
            bodies.extend(page.bodies);
            after = page.next;
            if after.is_none() {
                break;
            }
        }
    }
    bodies
}

fn needs(tables: &Snapshot, etag: &str) -> bool {
    let bodies = remote_bodies(tables, None);
    bodies.iter().any(|body| body.version.etag == etag)
}

fn generation(tables: &Snapshot) -> u64 {
    let cluster = meta::query::cluster(tables).unwrap();
    cluster.map_or(0, |cluster| cluster.generation)
}
