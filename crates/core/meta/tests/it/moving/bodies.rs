//! Remote bodies: how they are created, shared, fetched and given up.

use domain::author::{Author, Principal};
use domain::change::moving::MoveStep;
use domain::change::{Change, NewBody, Outcome, PutPart, Refusal, WrittenUnits};
use domain::compression::{Codec, Compressed, CompressedLength, Encoding};
use domain::encryption::{Cipher, Envelope, Parent};
use domain::feed::{Action, Rule};
use domain::moving::{Amount, Loss, MoveRefusal, NewRemoteBody};
use domain::record::BodyKind;
use domain::{LogPosition, Scheme};
use meta::forks::Phase;
use meta::{Table, Tables, compression, moving, query};

use super::{Store, is_invalid, original, refused, remote};
use crate::history::WEEK;
use crate::state_machine::{CLASS, append, begin, name, put, whole, written};
use crate::{forks, uploads};

fn with_history() -> Store {
    let mut store = Store::moving();
    store.cluster.act(Action::Limit {
        rule: Rule {
            max_changes: 100,
            ..WEEK
        },
        max_bytes: None,
        is_now: false,
    });
    store
}

fn stage(store: &mut Store, body: LogPosition, index: u16, letters: &[u8]) -> LogPosition {
    let step = MoveStep::StagePart {
        body,
        index,
        content: whole(written(letters)),
        digest: "digest".into(),
    };
    match store.step(step) {
        Ok(Outcome::Body(part)) => part,
        other => panic!("{other:?}"),
    }
}

fn envelope(is_kms: bool, salt: u8) -> Envelope {
    Envelope {
        cipher: Cipher::AesGcmPackets,
        parent: Parent::Named {
            name: "default".into(),
            version: 1,
            is_kms,
        },
        salt: [salt; 32],
        plain_bytes: 2,
    }
}

#[test]
fn a_fetch_changes_no_version_and_no_feed() {
    let mut store = with_history();
    let body = store.import(&original("k", "1", 2));
    store
        .cluster
        .change(put("copy", NewBody::Share(body), 2))
        .unwrap();
    forks::begin(&mut store.cluster, "fork", false);
    assert_eq!(forks::finish(&mut store.cluster, "fork"), Phase::Done);
    store.cluster.tag("k");
    assert_eq!(store.state().remote, Amount::of(2));

    let seen_by_clients = |store: &Store| {
        let tables = [Table::Objects, Table::Changes, Table::Feeds, Table::Usage];
        tables.map(|table| store.cluster.tables.scan(table, &[], &[], usize::MAX))
    };
    let before = seen_by_clients(&store);
    store.fetch(body, b"ab").unwrap();
    assert_eq!(seen_by_clients(&store), before);

    assert_eq!(store.cluster.letters("k").unwrap(), b"ab");
    assert_eq!(store.cluster.letters("copy").unwrap(), b"ab");
    assert_eq!(store.state().remote, Amount::default());
    assert_eq!(store.state().fetched, Amount::of(2));
    assert_eq!(store.fetch(body, b"cd"), refused(MoveRefusal::NotRemote));
}

#[test]
fn a_long_fetch_brings_its_extents_and_its_compression() {
    let mut store = Store::moving();
    let body = store.import(&original("k", "1", 9));
    let Ok(Outcome::Body(long)) = store.cluster.change(begin()) else {
        panic!("no body was begun");
    };
    store
        .cluster
        .change(append(long, 0, written(b"ab")))
        .unwrap();

    let compressed = Some(Compressed {
        codec: Codec::ZstdFrames,
        original_bytes: 9,
        length: CompressedLength(3),
    });
    let last = WrittenUnits::Chunks(written(b"c"));
    let content = NewBody::Finish { body: long, last }.encoded(Encoding {
        compressed,
        envelope: None,
    });
    store.step(MoveStep::Complete { body, content }).unwrap();

    let tables = &store.cluster.tables;
    assert_eq!(store.cluster.letters("k").unwrap(), b"abc");
    assert_eq!(
        query::encoding(tables, body).unwrap().compressed,
        compressed
    );
    assert_eq!(compression::totals(tables).unwrap().original_bytes, 9);
    assert_eq!(query::body(tables, long), Ok(None));
}

#[test]
fn staged_parts_outlast_their_lease_and_keep_the_attributes_of_the_import() {
    let mut store = Store::moving();
    let body = store
        .put_remote(remote(&original("k", "1", 3), &[2, 1]))
        .unwrap();
    let parts_of = |store: &Store| {
        let tables = &store.cluster.tables;
        let row = query::body(tables, body).unwrap().unwrap();
        let parts = query::parts_of_body(tables, body, &row).unwrap();
        let seen = Vec::from_iter(parts.into_iter().map(|part| (part.size, part.attributes)));
        (row.kind, seen)
    };
    let (_, before) = parts_of(&store);
    assert_eq!(before, [(2_u64, vec![2_u8]), (1, vec![1])]);
    assert!(is_invalid(&store.fetch(body, b"abc")));

    let replaced = stage(&mut store, body, 0, b"xx");
    let join = |parts: Vec<LogPosition>| MoveStep::JoinParts { body, parts };
    assert!(is_invalid(&store.step(join(vec![replaced]))));

    store.cluster.renew_as_new_gateway();
    let second = stage(&mut store, body, 1, b"c");
    let first = stage(&mut store, body, 0, b"ab");
    assert_eq!(
        store.step(join(vec![replaced, second])),
        Err(Refusal::Changed)
    );
    store.step(join(vec![first, second])).unwrap();

    assert_eq!(parts_of(&store), (BodyKind::Parts, before));
    store.empty_trash();
    assert_eq!(store.cluster.tables.count(Table::Bodies), Ok(3));
    assert_eq!(store.cluster.tables.count(Table::Parts), Ok(0));
}

#[test]
fn a_deleted_remote_body_takes_its_staged_parts_along() {
    let mut store = Store::moving();
    let body = store
        .put_remote(remote(&original("k", "1", 3), &[2, 1]))
        .unwrap();
    let part = stage(&mut store, body, 0, b"ab");
    store.cluster.delete("k").unwrap();

    let parts = vec![part];
    let join = MoveStep::JoinParts { body, parts };
    assert_eq!(store.step(join), refused(MoveRefusal::NotRemote));
    store.empty_trash();
    for table in [Table::Bodies, Table::Extents, Table::Parts] {
        assert_eq!(store.cluster.tables.count(table), Ok(0), "{table:?}");
    }
    assert_eq!(store.state().remote, Amount::default());
}

#[test]
fn a_fetch_needs_the_recorded_encryption_and_length_and_real_stripes() {
    let mut store = Store::moving();
    store.configure("kms/default/1", b"{}".to_vec());
    let encrypted = NewRemoteBody {
        envelope: Some(envelope(false, 1)),
        ..remote(&original("k", "1", 2), &[])
    };
    let body = store.put_remote(encrypted).unwrap();
    let complete = |envelope: Envelope| {
        // The ciphertext has a tag of 16 bytes.
        let content = whole(written(&[7; 18])).in_envelope(Some(envelope));
        MoveStep::Complete { body, content }
    };
    assert!(is_invalid(&store.fetch(body, b"ab")));
    assert!(is_invalid(&store.step(complete(envelope(true, 2)))));
    store.step(complete(envelope(false, 2))).unwrap();
    let stored = query::envelope(&store.cluster.tables, body);
    assert_eq!(stored, Ok(Some(envelope(false, 2))));

    let body = store.import(&original("plain", "1", 2));
    let too_short = store.fetch(body, b"a");
    assert!(matches!(too_short, Err(Refusal::BodyDiffers { .. })));
    let copies = NewBody::Whole {
        class: CLASS,
        units: WrittenUnits::Copies(Scheme::new(2, 1).unwrap(), written(b"ab")),
    };
    for content in [copies, NewBody::Share(store.body_of("k"))] {
        assert!(is_invalid(
            &store.step(MoveStep::Complete { body, content })
        ));
    }
}

#[test]
fn a_remote_body_must_be_readable_as_its_version() {
    let version = original("k", "1", 3);
    let mut without_move = Store::before_the_move();
    let outcome = without_move.put_remote(remote(&version, &[]));
    assert_eq!(outcome, refused(MoveRefusal::NoMove));

    let mut store = Store::moving();
    let mut without_etag = version.clone();
    without_etag.etag.clear();
    for (case, new) in [
        ("no ETag", remote(&without_etag, &[])),
        ("empty", remote(&original("k", "1", 0), &[])),
        ("an empty part", remote(&version, &[3, 0])),
        ("short parts", remote(&version, &[1, 1])),
        (
            "too long for one fetch",
            remote(&original("k", "1", 6 << 30), &[]),
        ),
    ] {
        assert!(is_invalid(&store.put_remote(new)), "{case}");
    }

    let of_other_key = NewBody::Remote(Box::new(remote(&version, &[])));
    assert!(is_invalid(&store.cluster.change(put(
        "other",
        of_other_key,
        3
    ))));
    assert_eq!(store.cluster.tables.count(Table::Bodies), Ok(0));
}

#[test]
fn a_remote_body_cannot_become_a_part() {
    let mut store = Store::moving();
    let body = store.import(&original("k", "1", 2));
    let part = PutPart {
        name: name("k"),
        upload: uploads::begin(&mut store.cluster, "k"),
        number: 1,
        body: NewBody::Share(body),
        size: 2,
        etag: "2".into(),
        attributes: Vec::new(),
    };
    let outcome = store.cluster.change(Change::PutPart(part));
    assert_eq!(outcome, Err(Refusal::BodyKind { body }));
}

#[test]
fn a_claim_ends_with_its_lease() {
    let mut store = Store::moving();
    let bodies = ["a", "b"].map(|key| store.import(&original(key, "1", 1)));
    let first_lease = store.cluster.lease;
    let claimed = store.step(MoveStep::Claim(vec![bodies[0]]));
    assert_eq!(claimed, Ok(Outcome::Claimed(vec![bodies[0]])));

    let open = meta::Command::OpenLease {
        holder: domain::level::holder("other"),
        known: 0,
    };
    let meta::Reply::Lease(lease) = store.cluster.run(open) else {
        panic!("the lease was refused");
    };
    store.cluster.lease = lease;
    let offered = |store: &Store| {
        let bucket = name("k").bucket;
        let page = moving::remote_bodies(&store.cluster.tables, &bucket, None, Some(lease));
        Vec::from_iter(page.unwrap().bodies.iter().map(|body| body.id))
    };
    assert_eq!(offered(&store), [bodies[1]]);
    let claimed = store.step(MoveStep::Claim(bodies.to_vec()));
    assert_eq!(claimed, Ok(Outcome::Claimed(vec![bodies[1]])));

    store
        .cluster
        .run(meta::Command::CloseLease { lease: first_lease });
    assert_eq!(offered(&store), bodies);
}

#[test]
fn only_the_administrator_can_keep_a_remote_body_out_of_a_history() {
    let account = Principal::Account {
        name: "ann".into(),
        since: 0,
    };
    let lost = Some(Loss::Missing);
    #[rustfmt::skip]
    let cases = [
        // author                                   loss  is kept
        (Author::Import(Principal::Administrator),  None, false),
        (Author::Client(Principal::Administrator),  lost, false),
        (Author::Client(Principal::Administrator),  None, true),
        (Author::Import(account.clone()),           None, true),
        (Author::Client(account),                   lost, true),
    ];
    for (author, loss, is_kept) in cases {
        let mut store = with_history();
        let body = store.import(&original("k", "1", 2));
        store.step(MoveStep::NoteLoss { body, loss }).unwrap();
        let listed = moving::lost_bodies(&store.cluster.tables, &name("k").bucket, 10);
        assert_eq!(listed.unwrap().len(), usize::from(loss.is_some()));

        // The history keeps the body for this change of the tags too.
        store.cluster.tag("k");
        store.cluster.author = Some(author.clone());
        store.cluster.delete("k").unwrap();
        store.empty_trash();

        let state = store.state();
        assert_eq!(state.remote.count, u64::from(is_kept), "{author:?}");
        assert_eq!(state.lost.count, u64::from(is_kept && loss.is_some()));
    }
}
