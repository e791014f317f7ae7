//! The conditions under which an original may be deleted at the source.

use domain::author::{Author, Principal};
use domain::change::moving::{Adoption, MoveStep};
use domain::change::{BadCopy, Change, NewBody, Refusal};
use domain::hold::{Hold, HoldCause};
use domain::moving::freeing::Verdict::{Degraded, Free, Remote, Safe, Unknown, Unsaved};
use domain::moving::freeing::{EndCheck, Freeing, Halt, SourceRules};
use domain::moving::{Loss, MoveRefusal, SourceVersion, Stall};
use domain::record::RepairCause;
use domain::version::{VersionId, Versioning};
use domain::{Incarnation, LogPosition, NodeId};
use meta::{Command, moving, query};

use super::{Store, TARGET, original, refused, remote, target};
use crate::state_machine::{chunk_of, late, name, put, whole, written_by};
use crate::versions::{deletion, set_versioning};

/// Returns a store that may free its one version.
fn freeable() -> (Store, SourceVersion) {
    let mut store = Store::moving();
    let version = original("k", "1", 2);
    let body = store.import(&version);
    store.fetch(body, b"ab").unwrap();
    store.allow();
    store.save();
    assert_eq!(store.verdict(&version), Free);
    (store, version)
}

/// Begins a new generation of the metadata, and ends its hold.
fn recover(store: &mut Store) {
    let cluster = &mut store.cluster;
    cluster.index += 1;
    let hold = Hold::new(HoldCause::ClusterRecovery, 0);
    meta::restore(&mut cluster.tables, cluster.index, hold).unwrap();
    cluster.renew_as_new_gateway();
    cluster.run(Command::HoldDeletes { reason: None });
}

#[test]
fn an_original_is_freed_only_after_its_fetch_its_permission_and_a_backup_of_both() {
    let mut store = Store::moving();
    let version = original("k", "1", 2);
    assert_eq!(store.verdict(&version), Unknown);
    let body = store.import(&version);
    store.save();
    assert_eq!(store.verdict(&version), Remote);

    store.fetch(body, b"ab").unwrap();
    assert_eq!(store.verdict(&version), Unsaved);
    store.save();
    assert_eq!(store.verdict(&version), Safe);

    store.allow();
    assert_eq!(store.verdict(&version), Safe);
    store.save();
    assert_eq!(store.verdict(&version), Free);
}

#[test]
fn nothing_is_freed_under_a_hold_or_after_a_recovery() {
    let (mut store, version) = freeable();
    let cause = HoldCause::LostChanges;
    store.cluster.run(Command::PlaceHold { cause });
    assert_eq!(store.state().freeing, Freeing::OnHold);
    assert_eq!(store.verdict(&version), Safe);
    store.cluster.run(Command::HoldDeletes { reason: None });
    assert_eq!(store.verdict(&version), Free);

    recover(&mut store);
    store.save();
    assert_eq!(store.state().freeing, Freeing::Restored);
    assert_eq!(store.verdict(&version), Safe);
    let old_plan = MoveStep::AllowFreeing {
        generation: 1,
        rules: SourceRules::default(),
    };
    assert_eq!(store.step(old_plan), Err(Refusal::Changed));

    store.allow();
    store.save();
    assert_eq!(store.verdict(&version), Free);
}

#[test]
fn a_version_that_differs_from_its_record_is_unknown() {
    let (store, version) = freeable();
    let changes: [fn(&mut SourceVersion); 6] = [
        |version| version.key.push_str("/below"),
        |version| version.id = None,
        |version| version.etag.push('0'),
        |version| version.size += 1,
        |version| version.modified_ms += 1,
        |version| version.is_marker = true,
    ];
    for change in changes {
        let mut other = version.clone();
        change(&mut other);
        assert_eq!(store.verdict(&other), Unknown, "{other:?}");
    }
}

#[test]
fn a_late_write_a_new_rule_and_a_new_address_each_withdraw_the_permission() {
    let late_write = Halt::SourceChanged { key: "k".into() };
    let rules = SourceRules {
        replicates_deletes: true,
        ..SourceRules::default()
    };
    for halt in [late_write, Halt::SourceRules, Halt::AddressChanged] {
        let (mut store, version) = freeable();
        match &halt {
            Halt::SourceChanged { .. } => _ = store.step(MoveStep::Halt(halt.clone())),
            Halt::SourceRules => _ = store.step(MoveStep::NoteRules(rules)),
            _ => _ = store.configure(TARGET, target("s3+http://replica", &[])),
        }
        assert_eq!(store.state().freeing, Freeing::Halted(halt));
        assert_eq!(store.verdict(&version), Safe);
    }

    let allow = MoveStep::AllowFreeing {
        generation: 1,
        rules,
    };
    assert_eq!(
        Store::moving().step(allow),
        refused(MoveRefusal::SourceRules)
    );
}

#[test]
fn a_drill_keeps_its_warning_whatever_happens_to_the_source() {
    let (mut store, _) = freeable();
    recover(&mut store);
    let late_write = Halt::SourceChanged { key: "k".into() };
    store.step(MoveStep::Halt(late_write)).unwrap();
    store.configure(TARGET, target("s3+http://other", &[]));
    assert_eq!(store.state().freeing, Freeing::Restored);
}

#[test]
fn the_delete_of_an_unreadable_copy_does_not_free_its_original() {
    let (mut store, version) = freeable();
    for node in 1..=4 {
        let copy = BadCopy {
            node: NodeId(node),
            incarnation: Incarnation(u64::from(node) * 1000),
            shard: 0,
            cause: RepairCause::Absent,
        };
        store.cluster.report(chunk_of(b'a').id, copy);
    }
    let halted = Freeing::Halted(Halt::LostChunks);
    assert_eq!(store.state().freeing, halted);

    // A permission from before the delete does not cover it either.
    store.allow();
    store.cluster.delete("k").unwrap();
    store.empty_trash();
    store.save();
    assert_eq!(store.state().freeing, halted);
    assert_eq!(store.verdict(&version), Safe);

    store.allow();
    store.save();
    assert_eq!(store.verdict(&version), Free);
}

/// Returns a store that has the permission to free its one version, with the remote body of that.
fn unfetched() -> (Store, SourceVersion, LogPosition) {
    let mut store = Store::moving();
    let version = original("k", "1", 2);
    let body = store.import(&version);
    store.allow();
    (store, version, body)
}

fn lose(store: &mut Store, body: LogPosition) {
    let loss = Some(Loss::Missing);
    store.step(MoveStep::NoteLoss { body, loss }).unwrap();
}

#[test]
fn an_original_that_was_given_up_as_lost_stays_until_it_is_imported_again() {
    for is_reported_late in [false, true] {
        let (mut store, version, body) = unfetched();
        if !is_reported_late {
            lose(&mut store, body);
        }
        store.cluster.delete("k").unwrap();
        if is_reported_late {
            lose(&mut store, body);
        }
        let found = MoveStep::NoteLoss { body, loss: None };
        assert_eq!(store.step(found), refused(MoveRefusal::NotRemote));
        store.empty_trash();
        store.save();
        assert_eq!(store.verdict(&version), Unknown, "{is_reported_late}");

        let body = store.import(&version);
        store.fetch(body, b"ab").unwrap();
        store.save();
        assert_eq!(store.verdict(&version), Free);
    }
}

#[test]
fn a_lost_original_stays_whichever_version_of_its_body_is_given_up() {
    for is_copy_given_up in [false, true] {
        let (mut store, version, body) = unfetched();
        let copy = put("copy", NewBody::Share(body), 2);
        store.cluster.change(copy).unwrap();
        if is_copy_given_up {
            store.cluster.delete("k").unwrap();
            lose(&mut store, body);
            store.cluster.delete("copy").unwrap();
        } else {
            lose(&mut store, body);
            store.cluster.delete("k").unwrap();
            store.fetch(body, b"ab").unwrap();
        }
        store.empty_trash();
        store.save();
        assert_eq!(store.verdict(&version), Unknown, "{is_copy_given_up}");
    }
}

#[test]
fn a_lost_body_in_the_trash_does_not_undo_a_later_import() {
    let (mut store, version, body) = unfetched();
    lose(&mut store, body);
    store.cluster.delete("k").unwrap();
    let body = store.import(&version);
    store.fetch(body, b"ab").unwrap();
    store.empty_trash();
    store.save();
    assert_eq!(store.verdict(&version), Free);
}

#[test]
fn a_loss_that_has_ended_does_not_keep_an_original() {
    let (mut store, version, body) = unfetched();
    lose(&mut store, body);
    store.step(MoveStep::NoteLoss { body, loss: None }).unwrap();
    store.cluster.delete("k").unwrap();
    store.empty_trash();
    store.save();
    assert_eq!(store.verdict(&version), Free);
}

#[test]
fn a_repeated_permission_gives_a_waiting_fetch_more_space() {
    let mut store = Store::moving();
    let mut space_after_permission = |stall: Option<Stall>| {
        store.step(MoveStep::NoteStall(stall)).unwrap();
        store.allow();
        moving::initial_space(&store.cluster.tables).unwrap()[0].1
    };
    let full = Some(Stall::NoSpace { bytes: 1 });
    assert_eq!(space_after_permission(full.clone()), 100);
    assert_eq!(space_after_permission(None), 100);
    assert_eq!(space_after_permission(full), 50);
}

#[test]
fn a_copy_needs_all_its_replicas_on_disks_that_respond() {
    let mut store = Store::moving();
    let version = original("k", "1", 1);
    let body = store.import(&version);
    let content = whole(vec![written_by(b'a', &[1, 2])]);
    store.step(MoveStep::Complete { body, content }).unwrap();
    store.allow();
    store.save();
    assert_eq!(store.verdict(&version), Degraded);

    let late = vec![late(chunk_of(b'a').id, NodeId(3), Incarnation(3000))];
    store.cluster.change(Change::Confirm { late }).unwrap();
    assert_eq!(store.verdicts(&[&version], &[4]), [Free]);
    assert_eq!(store.verdicts(&[&version], &[2]), [Degraded]);

    // Once the copy is gone, its bytes could be on any disk.
    store.cluster.delete("k").unwrap();
    assert_eq!(store.verdicts(&[&version], &[4]), [Degraded]);
    assert_eq!(store.verdict(&version), Free);
}

#[test]
fn a_deleted_original_stays_for_copies_and_for_running_downloads() {
    let mut store = Store::moving();
    let version = original("k", "1", 2);
    let body = store.import(&version);
    store.allow();
    store
        .cluster
        .change(put("copy", NewBody::Share(body), 2))
        .unwrap();
    store.cluster.delete("k").unwrap();
    store.empty_trash();
    store.save();
    assert_eq!(store.verdict(&version), Remote);

    store.cluster.delete("copy").unwrap();
    let lease = store.cluster.lease;
    store.cluster.renew(lease, store.cluster.index, &[body]);
    assert_eq!(query::trash(&store.cluster.tables, 10), Ok(Vec::new()));
    store.save();
    assert_eq!(store.verdict(&version), Remote);

    store.empty_trash();
    assert_eq!(store.verdict(&version), Unsaved);
    store.save();
    assert_eq!(store.verdict(&version), Free);
}

#[test]
fn a_second_write_of_the_same_bytes_stays_for_the_bodies_of_the_first() {
    let mut store = Store::moving();
    let first = original("k", "null", 2);
    let shared = store.import(&first);
    store
        .cluster
        .change(put("copy", NewBody::Share(shared), 2))
        .unwrap();

    let second = SourceVersion {
        modified_ms: 2000,
        ..first
    };
    let body = store.import(&second);
    store.fetch(body, b"ab").unwrap();
    store.allow();
    store.save();
    assert_eq!(store.verdict(&second), Remote);
}

#[test]
fn the_versions_of_a_key_go_oldest_first() {
    let mut store = Store::moving();
    set_versioning(&mut store.cluster, Versioning::Enabled);
    let versions = ["1", "2", "3"].map(|id| original("k", id, 1));
    let bodies = versions.clone().map(|version| store.import(&version));
    store.fetch(bodies[0], b"a").unwrap();
    store.fetch(bodies[2], b"c").unwrap();
    let other = original("other", "1", 1);
    let body = store.import(&other);
    store.fetch(body, b"d").unwrap();
    store.allow();
    store.save();

    let [first, second, third] = &versions;
    let found = store.verdicts(&[first, second, third, &other], &[]);
    assert_eq!(found, [Free, Remote, Safe, Free]);
    let never_imported = original("k", "0", 1);
    assert_eq!(
        store.verdicts(&[&never_imported, first], &[]),
        [Unknown, Safe]
    );
}

#[test]
fn an_earlier_copy_is_adopted_only_if_it_is_still_there() {
    let mut store = Store::moving();
    store.cluster.put("k", b"ab").unwrap();
    store.import(&original("remote", "1", 2));
    let adoption = |key: &str, id: &str, copy_etag: &str| Adoption {
        version: original(key, id, 2),
        copy_id: None,
        copy_etag: copy_etag.into(),
    };
    let adoptions = vec![
        adoption("k", "1", "2"),
        adoption("k", "2", "replaced"),
        adoption("deleted", "1", "2"),
        adoption("remote", "2", "2"),
    ];
    store.step(MoveStep::Adopt(adoptions.clone())).unwrap();
    store.save();

    let versions = Vec::from_iter(adoptions.iter().map(|adoption| &adoption.version));
    assert_eq!(
        store.verdicts(&versions, &[]),
        [Safe, Unknown, Unknown, Unknown]
    );
    assert_eq!(store.verdicts(&versions[..1], &[1]), [Degraded]);
}

#[test]
fn the_originals_of_a_removed_bucket_are_never_freed() {
    let (mut store, version) = freeable();
    store.cluster.delete("k").unwrap();
    let bucket = name("k").bucket;
    store
        .cluster
        .change(Change::DeleteBucket { bucket })
        .unwrap();
    assert!(!store.state().has_bucket);
    assert_eq!(store.state().freeing, Freeing::NotAllowed);

    store.create_bucket();
    store.allow();
    store.save();
    assert_eq!(store.verdict(&version), Unknown);
    store.import(&version);
    assert_eq!(store.verdict(&version), Remote);
}

#[test]
fn an_import_neither_deletes_nor_repeats_what_has_moved_in() {
    let (mut store, version) = freeable();
    store.cluster.author = Some(Author::Import(Principal::Administrator));
    assert_eq!(store.cluster.delete("k"), refused(MoveRefusal::MovedIn));
    let by_id = deletion("k", Some(VersionId::Null));
    let deleted = crate::versions::delete(&mut store.cluster, by_id);
    assert_eq!(deleted, refused(MoveRefusal::MovedIn));

    store.cluster.author = None;
    store.cluster.delete("k").unwrap();
    let again = store.put_remote(remote(&version, &[]));
    assert_eq!(again, refused(MoveRefusal::MovedIn));
    let late_write = original("k", "2", 2);
    store.import(&late_write);
    assert_eq!(store.verdict(&late_write), Remote);
}

#[test]
fn an_original_whose_copy_an_import_has_removed_stays_until_it_is_recorded_again() {
    let mut store = Store::moving();
    set_versioning(&mut store.cluster, Versioning::Enabled);
    store.cluster.author = Some(Author::Import(Principal::Administrator));
    let [kept, removed] = ["1", "2"].map(|id| original("k", id, 2));
    for version in [&kept, &removed] {
        let body = store.import(version);
        store.fetch(body, b"ab").unwrap();
    }
    let newest = query::version(&store.cluster.tables, &name("k"), None);
    let newest = newest.unwrap().unwrap();
    let by_id = deletion("k", Some(newest.row.id(newest.at)));
    crate::versions::delete(&mut store.cluster, by_id).unwrap();

    // The import's next round finds the other copy.
    let adoption = Adoption {
        version: kept.clone(),
        copy_id: None,
        copy_etag: "2".into(),
    };
    store.step(MoveStep::Adopt(vec![adoption])).unwrap();
    store.allow();
    store.empty_trash();
    store.save();
    assert_eq!(store.verdicts(&[&kept, &removed], &[]), [Free, Unknown]);

    store.import(&removed);
    assert_eq!(store.verdict(&removed), Remote);
}

#[test]
fn an_import_that_replaces_a_copy_records_only_the_new_original() {
    let mut store = Store::moving();
    store.cluster.author = Some(Author::Import(Principal::Administrator));
    let [old, new] = ["1", "2"].map(|id| original("k", id, 2));
    store.import(&old);
    store.import(&new);
    assert_eq!(store.verdicts(&[&old, &new], &[]), [Unknown, Remote]);
}

#[test]
fn a_rollback_can_keep_the_marks_of_the_same_buckets() {
    let mut store = Store::moving();
    let mut restored = store.cluster.tables.clone();
    store.allow();
    let marks = moving::moved_in(&store.cluster.tables).unwrap();
    assert_eq!(marks.len(), 1);

    let of_later_bucket = (marks[0].0.clone(), marks[0].1 + 1);
    moving::mark_moved_in(&mut restored, &[of_later_bucket]).unwrap();
    assert_eq!(moving::moved_in(&restored), Ok(Vec::new()));
    moving::mark_moved_in(&mut restored, &marks).unwrap();
    assert_eq!(moving::moved_in(&restored), Ok(marks));
}

#[test]
fn each_new_generation_must_compare_its_remote_bodies_with_the_source() {
    let mut store = Store::moving();
    store.import(&original("k", "1", 2));
    assert!(!store.state().needs_comparison);

    recover(&mut store);
    let compared = |generation| MoveStep::NoteCompared { generation };
    assert_eq!(store.step(compared(1)), Err(Refusal::Changed));
    assert!(store.state().needs_comparison);
    store.step(compared(2)).unwrap();
    assert!(!store.state().needs_comparison);
}

#[test]
fn a_move_has_an_end_check_only_while_it_has_no_remote_body() {
    let (mut store, _) = freeable();
    let end = MoveStep::NoteEnd(EndCheck::default());
    store.step(end.clone()).unwrap();
    assert!(store.state().end.is_some());

    store.import(&original("late", "1", 2));
    assert_eq!(store.state().end, None);
    assert_eq!(store.step(end), refused(MoveRefusal::NotFetched));
}
