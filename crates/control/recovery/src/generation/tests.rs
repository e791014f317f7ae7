//! The table of what each source records on each host.

use super::HostKind::{Running, Stopped};
use super::*;
use crate::source::Source::{Disks, File, RestorePoint, Survivor};

/// The source has generation 1, and a running server replaces generation 2. `words` change that:
/// `new` for new machines, `moved` for a store without any original disk, `paused` for the hold of
/// a restore in the source, `descendant` for a source that descends from generation 2, and
/// `key-file` for a store without a cluster secret.
fn records(host: HostKind, source: Source, words: &str) -> Records {
    let has = |wanted: &str| words.split(' ').any(|word| word == wanted);
    let replaced = ReplacedGeneration {
        generation: 2,
        succession: Succession {
            cutoff_ms: 50,
            disks: Vec::new(),
        },
        discarded_history_end: has("histories").then_some(9),
        settled: Vec::new(),
    };
    let facts = Facts {
        replaced: (host == Running && !has("new")).then_some(replaced),
        restore: (host == Running && source.is_restore()).then(RestoreRecord::default),
        is_newest_point: has("newest"),
        reuses_original_disks: !has("new") && !has("moved"),
        has_no_cluster_secret: has("key-file"),
        ..Facts::new(source, host)
    };
    let cause = if has("paused") {
        HoldCause::ClusterRestore { point_ms: 10 }
    } else {
        HoldCause::LostChanges
    };
    let found = SourceMetadata {
        generation: 1,
        written_ms: 40,
        hold: Some(Hold::new(cause, 20)),
        succeeded_generations: BTreeSet::from_iter(has("descendant").then_some(2)),
    };
    decide(&facts, &found, 100)
}

/// Returns a word for each record.
fn describe(records: &Records) -> String {
    let mut words = vec![match records.hold.cause {
        HoldCause::ClusterRecovery => "recovery".to_string(),
        HoldCause::ClusterRestore { point_ms } => format!("restore@{point_ms}"),
        HoldCause::BackupRestore { point_ms } => format!("backup@{point_ms}"),
        HoldCause::MetadataRestore { backup_ms } => format!("metadata@{backup_ms}"),
        HoldCause::SurvivorRecovery => "survivor".into(),
        _ => "other".into(),
    }];
    match records.lost_keys {
        LostKeys::Keep => {}
        LostKeys::RemoveThoseOfKeyFile => words.push("remove".into()),
        LostKeys::Retire => words.push("retire".into()),
    }
    for (generation, succession) in &records.successions {
        let is_apart = *succession == Succession::ON_NEW_MACHINES;
        words.push(format!(
            "{}{generation}",
            if is_apart { "apart" } else { "after" }
        ));
    }
    if let Some(pause) = records.pause {
        words.push(
            if pause.is_rollback() {
                "rollback"
            } else {
                "pause"
            }
            .into(),
        );
    }
    match records.restore_record {
        RecordChange::Keep => {}
        RecordChange::Write(_) => words.push("record".into()),
        RecordChange::MarkRecovered => words.push("mark".into()),
    }
    words.join(" ")
}

#[test]
fn each_source_and_host_records_what_its_procedure_needs() {
    #[rustfmt::skip]
    let cases = [
        // host   source        facts         hold, lost keys, successions, pause, record
        (Running, Disks,        "",           "recovery retire after2"),
        (Running, Survivor,     "",           "recovery retire after2"),
        (Running, Disks,        "descendant", "recovery retire after2"),
        (Running, Disks,        "paused",     "restore@10 retire after2 mark"),
        (Running, Survivor,     "paused",     "restore@10 retire after2 mark"),
        (Running, RestorePoint, "newest",     "restore@40 retire after2 rollback record"),
        (Running, RestorePoint, "paused",     "restore@40 retire after2 rollback record"),
        (Running, RestorePoint, "descendant", "restore@40 retire rollback record"),
        (Running, RestorePoint, "moved",      "restore@40 retire after2 apart1 rollback record"),
        (Running, RestorePoint, "new newest", "restore@40 retire apart1 pause record"),
        (Running, RestorePoint, "new",        "restore@40 retire apart1 rollback record"),
        (Running, File,         "",           "restore@40 retire after2 rollback record"),
        (Stopped, Disks,        "",           "metadata@40"),
        (Stopped, Disks,        "key-file",   "metadata@40 remove"),
        (Stopped, Disks,        "paused",     "restore@10 mark"),
        (Stopped, Survivor,     "",           "survivor"),
        (Stopped, Survivor,     "paused",     "restore@10 mark"),
        (Stopped, RestorePoint, "new newest", "backup@40 apart1 pause"),
        (Stopped, RestorePoint, "new",        "backup@40 apart1 rollback"),
        (Stopped, File,         "",           "metadata@40"),
        (Stopped, File,         "paused",     "metadata@40"),
    ];
    for (host, source, words, expected) in cases {
        let found = records(host, source, words);
        assert_eq!(describe(&found), expected, "{host:?} {source:?} {words}");
        assert_eq!(found.refuses_unknown_revocations, host == Stopped);
    }
}

#[test]
fn history_that_is_given_up_counts_as_dealt_with() {
    let discarded = |words| records(Running, Disks, words).discarded_history;
    assert_eq!(discarded("histories"), Some((2, 9)));
    assert_eq!(discarded(""), None);
}
