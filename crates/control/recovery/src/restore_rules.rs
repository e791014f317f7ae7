//! The rules of a restore into running servers (ADR 194).
//!
//! The servers switch to the restored metadata by a two-phase commit. The *restoring server* writes
//! the metadata of a new generation aside, and asks each other server of its plan for a
//! [`Promise`]. A server that has promised stops serving, also across restarts. When all have
//! stopped, the restoring server commits by renaming a directory, and restarts.
//!
//! The restoring server keeps no record of an attempt that has not committed (presumed abort). So a
//! stopped server learns the [`PromiseOutcome`] from gossip alone.
//!
//! **Guarantee:** no server of the plan serves the old state after any server has served the new
//! one. **Limit:** while the restoring server is down, the others stay stopped until an operator
//! declares it lost.
//!
//! Source: Mohan, Lindsay & Obermarck, "Transaction Management in the R* Distributed Database
//! Management System", 1986.

use std::collections::BTreeSet;

use admin_api::recovery::restore::{Blocker, RestoreOptions, RestoreRecord, RestoreSituation};
use membership::generations::{Lineage, Promise};
use membership::gossip::Gossip;

/// What has become of the restore for which a server has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PromiseOutcome {
    /// The restored metadata is in use, so the server joins it.
    Committed,
    /// The restore will never commit, so the server continues as before.
    Aborted,
    /// Both are possible, so the server stays stopped.
    Unknown,
}

/// Returns the outcome that the messages of `others` prove. The process that has received them
/// must have started after the promise, so that none of them is older than the job.
pub fn outcome(promise: &Promise, others: &[Gossip]) -> PromiseOutcome {
    let has_committed = |other: &Gossip| {
        let lineage = Lineage::of(other);
        lineage.has_metadata && lineage.generation == promise.generation
    };
    // A restoring server with any other generation may have committed, and may have been
    // recovered or erased since.
    let has_aborted = |other: &Gossip| {
        let report = other.report.as_ref();
        other.profile.name == promise.server
            && Lineage::of(other).generation == promise.replaced
            && report.is_some_and(|report| report.switching.as_ref() != Some(&promise.job))
    };
    if others.iter().any(has_committed) {
        PromiseOutcome::Committed
    } else if others.iter().any(has_aborted) {
        PromiseOutcome::Aborted
    } else {
        PromiseOutcome::Unknown
    }
}

/// What the server that a command has reached knows about its store.
#[derive(Clone, Debug, Default)]
pub struct StoreFacts {
    /// The id of the cluster, if this server or any of its peers belongs to one.
    pub cluster_id: Option<String>,
    /// Whether this server is empty, and waits for a restore.
    pub awaits_restore: bool,
    /// A responding server that is switching to restored metadata. It may be this server.
    pub switching_server: Option<String>,
    /// The restoring server for which this server has stopped.
    pub awaited_restoring_server: Option<String>,
    /// The restoring server whose generation this server has joined, if this server has no copy of
    /// the metadata. In a large cluster, most servers never get one.
    pub joined_restoring_server: Option<String>,
    /// Whether this server has met a later generation, and does not ignore it.
    pub has_later_generation: bool,
    /// A server that has newer metadata than this server can read. It may be this server, while it
    /// opens its tables.
    pub server_with_newer_metadata: Option<String>,
    /// The record of the last restore, in the metadata that this server can read.
    pub record: Option<RestoreRecord>,
    /// Whether that metadata still lacks its data.
    pub lacks_data: bool,
}

/// Decides whether a command begins a restore. It never does so while the record of an earlier
/// restore may exist where this server cannot see it.
pub fn situation(store: StoreFacts, options: &RestoreOptions) -> RestoreSituation {
    let wait = |reason: String| RestoreSituation::Wait { reason };
    if let Some(server) = store.switching_server {
        return RestoreSituation::Switching { server };
    }
    let joined = store
        .joined_restoring_server
        .filter(|_| store.server_with_newer_metadata.is_none());
    let awaited = store.awaited_restoring_server.or(joined);
    if let Some(server) = awaited.filter(|server| !options.lost.contains(server)) {
        return wait(format!(
            "this server waits for {server}, which has begun a restore. If {server} is gone for \
             good, add `--lost {server}`"
        ));
    }
    if store.has_later_generation {
        return wait(
            "the store was recovered or restored on another server. If this lasts, `kvfs status` \
             has the next step"
                .into(),
        );
    }
    match store.record.filter(|record| record.is_repeated_by(options)) {
        Some(record) if store.lacks_data => return RestoreSituation::Incomplete(record),
        Some(record) => return RestoreSituation::Complete(record),
        None => {}
    }
    if let Some(server) = store.server_with_newer_metadata {
        return wait(format!(
            "this server cannot read the newest metadata yet. If this lasts, run the command on \
             {server}"
        ));
    }
    if store.cluster_id.is_none() && !store.awaits_restore {
        return wait(
            "this server is empty, and is about to create or join a store. To restore a backup \
             there, start it with KVFS_AWAIT_RESTORE=true"
                .into(),
        );
    }
    RestoreSituation::New {
        cluster_id: store.cluster_id,
    }
}

/// The servers of a plan.
#[derive(Clone, Debug, Default)]
pub struct PlannedServers {
    /// Whether they belong to a store, which the restore would replace.
    pub has_store: bool,
    /// Whether that store is not the one of the backup.
    pub is_other_store: bool,
    /// The servers of the store that do not respond.
    pub absent: BTreeSet<String>,
    /// The servers of release 0.9.0, which cannot finish the restore of a file.
    pub not_upgraded: BTreeSet<String>,
    /// The addresses in `KVFS_JOIN` with neither a server of the plan nor one of another store.
    pub silent_addresses: BTreeSet<String>,
}

/// Returns the reasons why these servers must not switch.
pub fn blockers(servers: &PlannedServers, options: &RestoreOptions) -> Vec<Blocker> {
    let unforceable = |text: String| Blocker {
        text,
        is_forceable: false,
    };
    if servers.is_other_store {
        return vec![unforceable(
            "these servers belong to another store than the backup. To restore the backup, start \
             servers that have empty data directories and empty disks, with \
             KVFS_AWAIT_RESTORE=true"
                .into(),
        )];
    }
    if options.is_file && !servers.has_store {
        return vec![unforceable(
            "a backup file has only the metadata, and these servers have no disk of the store. \
             Start the servers with the disks of the store, or name a backup target after --from"
                .into(),
        )];
    }

    let mut blockers = Vec::new();
    if servers.has_store && !options.rollback {
        blockers.push(unforceable(
            "these servers already have a store. To set it back to the restore point, and to give \
             up all later changes, add --rollback"
                .into(),
        ));
    }
    if options.is_file && !servers.not_upgraded.is_empty() {
        let names = Vec::from_iter(servers.not_upgraded.iter().map(String::as_str)).join(", ");
        blockers.push(unforceable(format!(
            "a backup file needs this release on all servers: upgrade {names}, or stop the servers \
             and use `kvfs meta restore`"
        )));
    }
    let is_lost = |name: &str| options.lost.iter().any(|lost| lost == name);
    if !servers.absent.iter().all(|name| is_lost(name)) {
        let names = Vec::from_iter(servers.absent.iter().map(String::as_str)).join(",");
        blockers.push(unforceable(format!(
            "a server that does not respond could go on serving the current state: start {names}. \
             If that is impossible for good, add `--lost {names}`"
        )));
    }

    // A new server that misses the plan only goes on waiting, which endangers nothing.
    for address in servers
        .silent_addresses
        .iter()
        .filter(|_| !servers.has_store)
    {
        let host = address.split(['.', ':']).next().unwrap_or_default();
        if !is_lost(address) && !is_lost(host) {
            blockers.push(Blocker {
                text: format!(
                    "no waiting server responds at {address} from KVFS_JOIN, and only the servers \
                     of this plan join the restored store. Start that server with \
                     KVFS_AWAIT_RESTORE=true, or add `--lost {address}`"
                ),
                is_forceable: true,
            });
        }
    }
    blockers
}

#[cfg(test)]
mod tests {
    use super::*;
    use membership::{Profile, Report};

    /// Parses a server from a word: its name and its generation, then `+` if it has metadata, `j`
    /// if it is switching for the job of the promise, and `k` for another job.
    fn server(word: &str) -> Gossip {
        let lineage = Lineage {
            generation: word[1..2].parse().unwrap(),
            has_metadata: word.contains('+'),
            ..Lineage::default()
        };
        let job = word.chars().find(|letter| "jk".contains(*letter));
        Gossip {
            profile: Profile {
                name: word[..1].into(),
                ..Profile::default()
            },
            report: Some(Report {
                lineage: Some(lineage),
                switching: job.map(String::from),
                ..Report::default()
            }),
            ..Gossip::default()
        }
    }

    fn options(at: &str, flags: &str, lost: &str) -> RestoreOptions {
        RestoreOptions {
            target: "target".into(),
            at: Some(at.into()),
            rollback: flags.contains("rollback"),
            force: flags.contains("force"),
            lost: lost.split_whitespace().map(String::from).collect(),
            is_file: flags.contains("file"),
            dry_run: false,
        }
    }

    #[test]
    fn stopped_server_serves_again_only_if_the_restore_cannot_commit() {
        use PromiseOutcome::{Aborted, Committed, Unknown};
        #[rustfmt::skip]
        let cases = [
            // case                                 replaced others     outcome
            ("the restoring server is at work",     1,       "a1+j c1+", Unknown),
            ("it is down",                          1,       "c1+",      Unknown),
            ("it has committed",                    1,       "a7+",      Committed),
            ("only a server that joined responds",  1,       "c7+",      Committed),
            ("a server is still joining",           1,       "c7",       Unknown),
            ("it has restarted before the commit",  1,       "a1+",      Aborted),
            ("it has begun another job",            1,       "a1+k",     Aborted),
            ("it was erased",                       1,       "a0",       Unknown),
            ("it was recovered since",              1,       "a9+",      Unknown),
            ("an old copy of it runs too",          1,       "a1+ c7+",  Committed),
            ("a new server has restarted",          0,       "a0",       Aborted),
            ("a drill meets the real servers",      0,       "a1+ a0j",  Unknown),
        ];
        for (case, replaced, others, expected) in cases {
            let promise = Promise {
                server: "a".into(),
                job: "j".into(),
                replaced,
                generation: 7,
            };
            let others = Vec::from_iter(others.split(' ').map(server));
            assert_eq!(outcome(&promise, &others), expected, "{case}");
        }
    }

    #[test]
    fn repeated_command_never_begins_a_second_restore() {
        #[rustfmt::skip]
        let cases = [
            // case                              store                     at        lost expected
            ("new servers",                      "waiting",                "2h ago", "",  "New"),
            ("an empty server without setting",  "",                       "2h ago", "",  "Wait"),
            ("a first rollback",                 "store",                  "2h ago", "",  "New"),
            ("an interrupted command",           "store record lacking",   "2h ago", "",  "Inc"),
            ("a finished command",               "store record",           "2h ago", "",  "Comp"),
            ("another point before the data",    "store record lacking",   "1h ago", "",  "New"),
            ("another point afterwards",         "store record",           "1h ago", "",  "New"),
            ("during the switch",                "store switching",        "2h ago", "a", "Switch"),
            ("on a stopped server",              "store awaited",          "2h ago", "",  "Wait"),
            ("its restoring server is lost",     "store awaited",          "2h ago", "a", "New"),
            ("an old record beside a switch",    "store record awaited",   "2h ago", "",  "Wait"),
            ("on a server of the old state",     "store later",            "2h ago", "",  "Wait"),
            ("on a server without the tables",   "store better",           "2h ago", "",  "Wait"),
            ("on a server that lags",            "store record better",    "2h ago", "",  "Comp"),
        ];
        for (case, words, at, lost, expected) in cases {
            let has = |word: &str| words.contains(word);
            let server_if = |word: &str| has(word).then(|| "a".to_string());
            let record = RestoreRecord {
                target: "target".into(),
                at: Some("2h ago".into()),
                ..RestoreRecord::default()
            };
            let store = StoreFacts {
                cluster_id: server_if("store"),
                awaits_restore: has("waiting"),
                switching_server: server_if("switching"),
                awaited_restoring_server: server_if("awaited"),
                joined_restoring_server: server_if("joined"),
                has_later_generation: has("later"),
                server_with_newer_metadata: server_if("better"),
                record: has("record").then_some(record),
                lacks_data: has("lacking"),
            };
            let found = format!("{:?}", situation(store, &options(at, "rollback", lost)));
            assert!(found.starts_with(expected), "{case}: {found}");
        }
    }

    #[test]
    fn server_without_metadata_advises_lost_only_if_no_other_server_has_it() {
        for (server_with_newer_metadata, advice) in
            [(Some("b"), "run the command on b"), (None, "--lost a")]
        {
            let store = StoreFacts {
                awaits_restore: true,
                joined_restoring_server: Some("a".into()),
                server_with_newer_metadata: server_with_newer_metadata.map(String::from),
                ..StoreFacts::default()
            };
            let found = format!("{:?}", situation(store, &options("2h ago", "", "")));
            assert!(found.contains(advice), "{found}");
        }
    }

    #[test]
    fn force_replaces_neither_the_rollback_flag_nor_a_server() {
        #[rustfmt::skip]
        let cases = [
            // case                      servers          flags             lost  allowed
            ("new servers",              "",              "",               "",   true),
            ("a store",                  "store",         "",               "",   false),
            ("a store, by force",        "store",         "force",          "",   false),
            ("a rollback",               "store",         "rollback",       "",   true),
            ("another store",            "store other",   "rollback force", "",   false),
            ("an absent server",         "store absent",  "rollback force", "",   false),
            ("another server is lost",   "store absent",  "rollback",       "b",  false),
            ("a lost server",            "store absent",  "rollback",       "c",  true),
            ("a new server is late",     "silent",        "",               "",   false),
            ("it is not needed",         "silent",        "",               "c",  true),
            ("it is left out by force",  "silent",        "force",          "",   true),
            ("a file for new servers",   "",              "file force",     "",   false),
            ("a file for a store",       "store",         "file force",     "",   false),
            ("a file during an upgrade", "store mixed",   "file rollback",  "",   false),
            ("a point, likewise",        "store mixed",   "rollback",       "",   true),
            ("a rollback to a file",     "store",         "file rollback",  "",   true),
            ("an outdated address",      "store silent",  "rollback",       "",   true),
        ];
        for (case, words, flags, lost, is_allowed) in cases {
            let set_if = |word: &str, name: &str| {
                BTreeSet::from_iter(words.contains(word).then(|| name.to_string()))
            };
            let servers = PlannedServers {
                has_store: words.contains("store"),
                is_other_store: words.contains("other"),
                absent: set_if("absent", "c"),
                not_upgraded: set_if("mixed", "b"),
                silent_addresses: set_if("silent", "c.example.com:9002"),
            };
            let options = options("", flags, lost);
            let plan = admin_api::recovery::restore::RestorePlan {
                blockers: blockers(&servers, &options),
                ..Default::default()
            };
            assert_eq!(plan.is_allowed(options.force), is_allowed, "{case}");
        }
    }
}
