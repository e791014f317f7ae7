//! Surplus replicas are removed from their record, but never a replica that is still needed.

use domain::change::{Change, Precondition, WrittenChunk};
use domain::registry::LossCause;
use domain::stripe::Unit;
use domain::{ChunkId, NodeId};
use meta::Blocker;
use meta::query::FileUse;
use meta::{Command, Reply, consistency, query};

use crate::state_machine::{
    CLASS, Cluster, chunk_of, incarnation, late, name, put, reclaimed, whole, written_by,
};
use crate::stripes::{put_stripes, stripe};

fn assert_sound(cluster: &Cluster) {
    assert_eq!(
        consistency::check(&cluster.tables).unwrap(),
        Vec::<String>::new()
    );
}

#[test]
fn replica_is_reclaimed_when_all_wanted_nodes_have_one() {
    let mut cluster = Cluster::new();
    let id = chunk_of(b'm').id;
    let names: Vec<_> = (1..=4).map(|n| format!("dn{n}:8080")).collect();
    let order = domain::placement::order(&id.to_hex(), &names);
    let order: Vec<u32> = order.iter().map(|&place| place as u32 + 1).collect();
    let written = written_by(b'm', &[order[0], order[1], order[3]]);
    cluster.change(put("k", whole(vec![written]), 1)).unwrap();
    let unit = Unit::Chunk(id);
    assert_eq!(reclaimed(cluster.reclaim(vec![(CLASS, unit)], true)), []);

    let moved = late(id, NodeId(order[2]), incarnation(order[2]));
    cluster
        .change(Change::Confirm { late: vec![moved] })
        .unwrap();
    let early = cluster.reclaim(vec![(CLASS, unit)], false);
    assert!(matches!(early, Reply::Refused(_)), "{early:?}");
    let files = reclaimed(cluster.reclaim(vec![(CLASS, unit)], true));
    assert_eq!(files, [(NodeId(order[3]), id)]);
    assert_eq!(reclaimed(cluster.reclaim(vec![(CLASS, unit)], true)), []);
    let left = query::files_on(&cluster.tables, NodeId(order[3])).unwrap();
    assert_eq!(left.files, 0);
    assert_sound(&cluster);
}

/// The leader has verified the copies that would remain with the old set of nodes. With the new
/// set, other, unverified copies might remain, so the command must do nothing.
#[test]
fn reclaim_that_was_planned_before_a_change_of_the_nodes_does_nothing() {
    let mut cluster = Cluster::new();
    let id = chunk_of(b'm').id;
    let written = WrittenChunk {
        copies: 3,
        ..written_by(b'm', &[1, 2, 3, 4])
    };
    cluster.change(put("k", whole(vec![written]), 1)).unwrap();
    let seen = cluster.index;
    let drain = Command::DrainNode {
        addr: "dn1:8080".into(),
        drain: true,
        copies: 3,
    };
    assert_eq!(cluster.run(drain), Reply::Node(NodeId(1)));
    cluster.run(Command::Barrier);
    let barrier = cluster.index;
    cluster.pass_watermarks();

    let units = vec![(CLASS, Unit::Chunk(id))];
    let early = Command::Reclaim {
        seen,
        barrier,
        units: units.clone(),
    };
    assert_eq!(reclaimed(cluster.run(early)), []);
    assert_eq!(reclaimed(cluster.reclaim(units, true)), [(NodeId(1), id)]);
    assert_sound(&cluster);
}

/// The leader does not verify the copies of garbage. So if the chunk is used again, the command
/// that was to reclaim it must not remove any copy as surplus.
#[test]
fn chunk_that_is_used_again_keeps_all_copies() {
    let mut cluster = Cluster::new();
    let id = chunk_of(b'm').id;
    let on_all = written_by(b'm', &[1, 2, 3, 4]);
    cluster.change(put("k", whole(vec![on_all]), 1)).unwrap();
    let remove = Change::DeleteObject {
        name: name("k"),
        when: Precondition::default(),
    };
    cluster.change(remove).unwrap();
    cluster.empty_trash();
    let seen = cluster.index;
    cluster.run(Command::Barrier);
    let barrier = cluster.index;

    let on_some = written_by(b'm', &[1, 2]);
    cluster.change(put("k", whole(vec![on_some]), 1)).unwrap();
    cluster.pass_watermarks();
    let units = vec![(CLASS, Unit::Chunk(id))];
    let reclaim = Command::Reclaim {
        seen,
        barrier,
        units: units.clone(),
    };
    assert_eq!(reclaimed(cluster.run(reclaim)), []);
    assert_eq!(reclaimed(cluster.reclaim(units, true)).len(), 1);
    assert_sound(&cluster);
}

/// A node stores equal shards as one file, which stays as long as any of these shards needs it.
#[test]
fn file_of_equal_shards_stays() {
    let mut cluster = Cluster::new();
    let first = stripe(b"aaaa", [1, 2, 3, 4]);
    let unit = Unit::Stripe(first.stripe.id);
    put_stripes(&mut cluster, "one", vec![first]).unwrap();
    put_stripes(&mut cluster, "two", vec![stripe(b"aaaa", [2, 3, 4, 1])]).unwrap();

    let Reply::Reclaimed { changed, files, .. } = cluster.reclaim(vec![(CLASS, unit)], true) else {
        panic!("refused")
    };
    assert_eq!((changed, files), (1, Vec::<(NodeId, ChunkId)>::new()));
    let file = chunk_of(b'a').id;
    let layout = query::layout(&cluster.tables).unwrap();
    for node in (1..=4).map(NodeId) {
        let found = query::use_of(&cluster.tables, &layout, node, &file).unwrap();
        assert_eq!(found, FileUse::Recorded);
    }
    assert_sound(&cluster);
}

/// A node can be drained even if fewer nodes remain than an existing object has copies.
#[test]
fn drained_node_becomes_empty_with_fewer_nodes_than_copies() {
    let mut cluster = Cluster::new();
    let id = chunk_of(b'm').id;
    let written = WrittenChunk {
        copies: 4,
        ..written_by(b'm', &[1, 2, 3, 4])
    };
    cluster.change(put("k", whole(vec![written]), 1)).unwrap();
    let drain = Command::DrainNode {
        addr: "dn4:8080".into(),
        drain: true,
        copies: 3,
    };
    assert_eq!(cluster.run(drain), Reply::Node(NodeId(4)));

    let unit = (CLASS, Unit::Chunk(id));
    assert_eq!(
        reclaimed(cluster.reclaim(vec![unit], true)),
        [(NodeId(4), id)]
    );
    let remove = Command::RemoveNode {
        addr: "dn4:8080".into(),
        copies: 3,
    };
    assert_eq!(cluster.run(remove), Reply::Done);
    cluster.review();
    assert_eq!(cluster.queued(), (1, 0), "it still lacks the fourth copy");
    assert_sound(&cluster);
}

/// A dead node can be removed without adding a replacement, if the other nodes have all chunks.
#[test]
fn dead_node_can_be_removed_from_a_small_cluster() {
    let mut cluster = Cluster::new();
    let written = WrittenChunk {
        copies: 4,
        ..written_by(b'm', &[1, 2, 3, 4])
    };
    cluster.change(put("k", whole(vec![written]), 1)).unwrap();
    cluster.run(Command::LoseNode {
        node: NodeId(4),
        incarnation: incarnation(4),
        cause: LossCause::Silent,
    });
    let remove = || Command::RemoveNode {
        addr: "dn4:8080".into(),
        copies: 3,
    };
    cluster.review();
    assert!(matches!(
        cluster.run(remove()),
        Reply::Blocked(Blocker::RepairsPending { files: 1, .. })
    ));

    cluster.run(Command::DrainNode {
        addr: "dn4:8080".into(),
        drain: true,
        copies: 3,
    });
    cluster.review();
    assert_eq!(cluster.run(remove()), Reply::Done);
    assert_sound(&cluster);
}

/// A lost node still counts as a member. Otherwise the drain would lower the required number of
/// copies, and could leave a single good copy.
#[test]
fn drained_node_keeps_its_files_while_another_is_lost() {
    let mut cluster = Cluster::new();
    let id = chunk_of(b'm').id;
    cluster
        .change(put("k", whole(vec![written_by(b'm', &[1, 2, 4])]), 1))
        .unwrap();
    for node in [1, 2] {
        cluster.run(Command::LoseNode {
            node: NodeId(node),
            incarnation: incarnation(node),
            cause: LossCause::Silent,
        });
    }
    let drain = Command::DrainNode {
        addr: "dn4:8080".into(),
        drain: true,
        copies: 1,
    };
    assert_eq!(cluster.run(drain), Reply::Node(NodeId(4)));
    let confirm = vec![late(id, NodeId(3), incarnation(3))];
    cluster.change(Change::Confirm { late: confirm }).unwrap();
    assert_eq!(
        reclaimed(cluster.reclaim(vec![(CLASS, Unit::Chunk(id))], true)),
        [],
        "one good copy would be left"
    );
    assert_sound(&cluster);
}
