//! The steps of a delete: its conditions, its delete marker, the trash, and reclaiming the files.

use domain::change::{Change, NewBody, Outcome, Refusal, WrittenUnits};
use domain::stripe::Unit;
use domain::version::{Lock, VersionId, Versioning};
use domain::{LogPosition, NodeId};
use meta::{Command, Reply, consistency, query};

use crate::state_machine::{
    CLASS, Cluster, append, begin, chunk_of, incarnation, name, put, whole, written, written_by,
};
use crate::stripes::{put_stripes, stripe};
use crate::uploads::new_cluster;
use crate::versions::{delete, deletion, put_version, set_versioning};

#[test]
fn conditional_delete_removes_only_the_expected_version() {
    let mut start = new_cluster();
    start
        .change(put_version("k", b'a', Lock::default()))
        .unwrap();
    let (at, _) = query::object(&start.tables, &name("k")).unwrap().unwrap();
    let other_etag = Refusal::Precondition {
        etag: Some("a".into()),
    };

    #[rustfmt::skip]
    let cases = [
        // position      ETag  refusal
        (at,             "a",  None),
        (at,             "b",  Some(other_etag)),
        (LogPosition(1), "a",  Some(Refusal::Changed)),
    ];
    for (seen, etag, refusal) in cases {
        for version in [None, Some(VersionId::Null)] {
            let mut cluster = start.clone();
            let mut request = deletion("k", version);
            request.seen = Some(seen);
            request.when.if_match = Some(vec![etag.into()]);

            assert_eq!(delete(&mut cluster, request).err(), refusal, "{version:?}");
            assert_eq!(cluster.letters("k").is_some(), refusal.is_some());
        }
    }
}

#[test]
fn delete_marker_keeps_its_attributes() {
    let mut cluster = new_cluster();
    set_versioning(&mut cluster, Versioning::Suspended);
    let change = Change::DeleteVersions {
        bucket: name("k").bucket,
        deletions: vec![deletion("k", None)],
        attributes: b"owner".into(),
    };
    cluster.change(change).unwrap();

    let marker = query::version(&cluster.tables, &name("k"), Some(VersionId::Null));
    assert_eq!(marker.unwrap().unwrap().row.info.attributes, b"owner");
}

#[test]
fn trash_is_emptied_one_extent_at_a_time() {
    for extents in [0, 1, 3] {
        let mut cluster = Cluster::new();
        let Ok(Outcome::Body(body)) = cluster.change(begin()) else {
            panic!("no body")
        };
        for extent in 0..extents {
            cluster.change(append(body, extent, written(b"a"))).unwrap();
        }
        let last = WrittenUnits::Chunks(Vec::new());
        let finish = put("k", NewBody::Finish { body, last }, extents as usize);
        cluster.change(finish).unwrap();
        delete(&mut cluster, deletion("k", None)).unwrap();
        cluster.pass_watermarks();

        let since = query::trash(&cluster.tables, 1).unwrap()[0].since;
        let step = Command::EmptyTrash { since, body };
        for _ in 1..extents {
            assert_eq!(cluster.run(step.clone()), Reply::More);
        }
        assert_eq!(cluster.run(step), Reply::Done);
        assert!(query::body(&cluster.tables, body).unwrap().is_none());
        assert_eq!(consistency::check(&cluster.tables), Ok(Vec::new()));
    }
}

#[test]
fn trash_is_divided_by_the_references_of_the_extent_that_is_removed_next() {
    let mut cluster = Cluster::new();
    let Ok(Outcome::Body(body)) = cluster.change(begin()) else {
        panic!("no body")
    };
    cluster.change(append(body, 0, written(b"abcde"))).unwrap();
    cluster.change(append(body, 1, written(b"f"))).unwrap();
    let last = WrittenUnits::Chunks(Vec::new());
    let finish = put("k", NewBody::Finish { body, last }, 6);
    cluster.change(finish).unwrap();
    delete(&mut cluster, deletion("k", None)).unwrap();
    let stripes = [b"ghij", b"klmn", b"opqr"].map(|letters| stripe(letters, [1, 2, 3, 4]));
    put_stripes(&mut cluster, "k", stripes.to_vec()).unwrap();
    delete(&mut cluster, deletion("k", None)).unwrap();
    cluster.pass_watermarks();

    let trash = query::trash(&cluster.tables, 9).unwrap();
    let within = |cluster: &Cluster| {
        [3, 4, 7, 8].map(|max| query::trash_within(&cluster.tables, &trash, max).unwrap())
    };
    assert_eq!(within(&cluster), [1, 2, 2, 2], "one chunk, three stripes");
    let since = trash[0].since;
    assert_eq!(
        cluster.run(Command::EmptyTrash { since, body }),
        Reply::More
    );
    assert_eq!(within(&cluster), [1, 1, 1, 2], "five chunks, three stripes");
}

#[test]
fn reclaim_stops_after_1024_files_and_reports_its_progress() {
    let mut cluster = Cluster::new();
    cluster.run(Command::AddNode {
        addr: "dn5:8080".into(),
    });
    cluster.run(Command::RecordIncarnation {
        node: NodeId(5),
        incarnation: incarnation(5),
    });
    let chunks = (0..210).map(|letter| written_by(letter, &[1, 2, 3, 4, 5]));
    cluster
        .change(put("k", whole(chunks.collect()), 210))
        .unwrap();
    delete(&mut cluster, deletion("k", None)).unwrap();
    cluster.empty_trash();

    let units = (0..210).map(|letter| (CLASS, Unit::Chunk(chunk_of(letter).id)));
    let Reply::Reclaimed { done, files, .. } = cluster.reclaim(units.collect(), true) else {
        panic!("nothing was released")
    };
    assert_eq!((done, files.len()), (205, 205 * 5));
}
