//! Tests the commands for data nodes and their directories (disks): what each does, and what it
//! refuses.

use domain::change::{Change, Precondition, Session};
use domain::hold::{Hold, HoldCause};
use domain::record::{ObjectName, RepairCause};
use domain::registry::{LossCause, NodeLabels, NodeRow, RegressionCounter};
use domain::repair::Rank;
use domain::{BucketName, Incarnation, NodeId, ObjectKey};
use meta::{Blocker, Command, Reply, consistency, query};
use proptest::prelude::*;

use super::state_machine::{Cluster, chunk_of, incarnation, late};

fn addr(number: u32) -> String {
    format!("dn{number}:8080")
}

fn row(cluster: &Cluster, number: u32) -> NodeRow {
    let nodes = query::nodes(&cluster.tables).unwrap();
    nodes
        .into_iter()
        .find(|(id, _)| *id == NodeId(number))
        .expect("a registered node")
        .1
}

fn epoch(cluster: &Cluster) -> u64 {
    query::cluster(&cluster.tables).unwrap().unwrap().epoch
}

pub fn refused(reply: Reply, with: &str) {
    assert!(
        matches!(&reply, Reply::Refused(why) if why.contains(with)),
        "{reply:?}, expected {with:?}"
    );
}

/// Returns the number of these chunks with a good copy on node `number`.
fn held(cluster: &Cluster, letters: &[u8], number: u32) -> usize {
    let chunks = letters.iter().map(|&letter| chunk_of(letter).id);
    chunks
        .filter(|chunk| cluster.held(*chunk).contains(&number))
        .count()
}

#[test]
fn labels_stay_with_a_node() {
    let mut cluster = Cluster::new();
    let label = |labels| Command::LabelNode {
        addr: addr(1),
        labels,
    };

    let all = NodeLabels {
        class: Some("ssd".into()),
        domain: Some("rack-1".into()),
        weight: Some(3),
    };

    let before = epoch(&cluster);
    assert_eq!(cluster.run(label(all.clone())), Reply::Node(NodeId(1)));
    assert!(epoch(&cluster) > before, "placement may look at labels");
    assert_eq!(
        cluster.run(label(NodeLabels {
            weight: Some(4),
            ..NodeLabels::default()
        })),
        Reply::Node(NodeId(1))
    );
    let labelled = row(&cluster, 1);
    assert_eq!(
        (labelled.class.0, labelled.domain.as_str(), labelled.weight),
        (1, "rack-1", 4)
    );

    let before = epoch(&cluster);
    assert_eq!(
        cluster.run(Command::AddNode { addr: addr(1) }),
        Reply::Node(NodeId(1)),
        "added again"
    );
    cluster.run(label(NodeLabels {
        domain: Some("rack-1".into()),
        ..NodeLabels::default()
    }));
    assert_eq!(
        (row(&cluster, 1), epoch(&cluster)),
        (labelled, before),
        "nothing changed"
    );

    cluster.run(Command::LabelNode {
        addr: addr(2),
        labels: NodeLabels {
            class: Some("hdd".into()),
            ..all.clone()
        },
    });

    cluster.run(label(NodeLabels {
        class: Some(String::new()),
        ..NodeLabels::default()
    }));
    assert_eq!((row(&cluster, 1).class.0, row(&cluster, 2).class.0), (0, 2));
    assert_eq!(
        query::cluster(&cluster.tables).unwrap().unwrap().classes,
        ["", "ssd", "hdd"]
    );

    refused(
        cluster.run(label(NodeLabels {
            weight: Some(0),
            ..NodeLabels::default()
        })),
        "weight of 0",
    );
    refused(
        cluster.run(label(NodeLabels {
            domain: Some("a b".into()),
            ..NodeLabels::default()
        })),
        "not a label",
    );
    assert!(matches!(
        cluster.run(Command::LabelNode {
            addr: addr(9),
            labels: all
        }),
        Reply::NoSuch(_)
    ));
}

#[test]
fn classes_have_an_end() {
    let mut cluster = Cluster::new();
    for number in 1..256 {
        let labels = NodeLabels {
            class: Some(format!("c{number}")),
            ..NodeLabels::default()
        };
        assert_eq!(
            cluster.run(Command::LabelNode {
                addr: addr(1),
                labels
            }),
            Reply::Node(NodeId(1))
        );
    }

    assert_eq!(row(&cluster, 1).class.0, 255);
    let labels = NodeLabels {
        class: Some("one-more".into()),
        ..NodeLabels::default()
    };

    refused(
        cluster.run(Command::LabelNode {
            addr: addr(1),
            labels,
        }),
        "256 storage classes",
    );
}

#[test]
fn a_node_that_moves_keeps_its_name() {
    let mut cluster = Cluster::new();
    let relocate = |from: &str, to: &str| Command::MoveNode {
        addr: from.into(),
        to: to.into(),
    };

    assert_eq!(
        cluster.run(relocate("dn1:8080", "10.0.0.1:80")),
        Reply::Node(NodeId(1))
    );
    let moved = row(&cluster, 1);
    assert_eq!(
        (moved.name.as_str(), moved.addr.as_str()),
        ("dn1:8080", "10.0.0.1:80")
    );
    assert_eq!(
        moved.incarnation,
        Some(incarnation(1)),
        "it is the same directory"
    );
    refused(
        cluster.run(relocate("dn2:8080", "10.0.0.1:80")),
        "is the address of",
    );
    refused(cluster.run(relocate("dn2:8080", "dn1:8080")), "still names");
    refused(
        cluster.run(Command::AddNode { addr: addr(1) }),
        "still names",
    );
    assert_eq!(
        cluster.run(relocate("10.0.0.1:80", "dn1:8080")),
        Reply::Node(NodeId(1)),
        "and back"
    );
    assert!(matches!(
        cluster.run(relocate("10.0.0.1:80", "x:1")),
        Reply::NoSuch(_)
    ));
}

#[test]
fn enough_nodes_always_remain() {
    let mut cluster = Cluster::new();
    let remove = |number, copies| Command::RemoveNode {
        addr: addr(number),
        copies,
    };

    assert!(matches!(
        cluster.run(remove(4, 4)),
        Reply::Blocked(Blocker::TooFewNodesForCopies {
            remaining: 3,
            copies: 4,
            ..
        })
    ));
    // The chunk has copies on the first three nodes. The fourth node can be removed at once, and
    // the others only once they are empty.
    cluster.put("k", b"a").unwrap();
    assert_eq!(cluster.run(remove(4, 1)), Reply::Done);
    assert_eq!(
        cluster.run(Command::AddNode { addr: addr(5) }),
        Reply::Node(NodeId(5))
    );
    assert_eq!(
        cluster.run(remove(5, 1)),
        Reply::Done,
        "one that was never stamped goes too"
    );
    cluster.run(Command::AddNode { addr: addr(6) });
    assert!(matches!(
        cluster.run(remove(1, 1)),
        Reply::Blocked(Blocker::NodeNotEmpty { files: 1, .. })
    ));
    assert_eq!(cluster.run(remove(6, 3)), Reply::Done);
    assert_eq!(cluster.run(remove(6, 3)), Reply::Done, "gone already");
    let name = ObjectName {
        bucket: BucketName::parse("b").unwrap(),
        key: ObjectKey::parse(b"k").unwrap(),
    };

    cluster
        .change(Change::DeleteObject {
            name,
            when: Precondition::default(),
        })
        .unwrap();
    cluster.empty_trash();
    cluster.collect(true);
    assert_eq!(
        cluster.run(remove(1, 1)),
        Reply::Done,
        "the three copies that an object once got do not matter"
    );
}

#[test]
fn copies_in_a_lost_directory_do_not_count() {
    let mut cluster = Cluster::new();
    let letters: Vec<u8> = (0..40).collect();
    cluster.put("k", &letters).unwrap();
    let lose = Command::LoseNode {
        node: NodeId(1),
        incarnation: incarnation(1),
        cause: LossCause::Empty,
    };

    let other = Command::LoseNode {
        node: NodeId(1),
        incarnation: Incarnation(5),
        cause: LossCause::Empty,
    };

    assert_eq!(cluster.run(other), Reply::Done);
    assert_eq!(
        row(&cluster, 1).lost,
        None,
        "an incarnation that is not registered cannot be lost"
    );
    assert_eq!(cluster.run(lose.clone()), Reply::Done);
    let lost = row(&cluster, 1);
    assert_eq!(lost.incarnation, None, "its responses count no more");
    assert_eq!(
        lost.lost.map(|loss| (loss.was, loss.cause)),
        Some((incarnation(1), LossCause::Empty))
    );
    assert_eq!(cluster.run(lose), Reply::Done);
    assert!(
        cluster.put("k2", &[3]).is_ok(),
        "the other two make a quorum"
    );
    assert_eq!(
        cluster.run(Command::RecordIncarnation {
            node: NodeId(1),
            incarnation: Incarnation(8),
        }),
        Reply::Blocked(Blocker::AlreadyFormatted { node: NodeId(1) })
    );

    assert_eq!(held(&cluster, &letters, 1), 0, "its copies do not count");
    cluster.review();
    assert_eq!(cluster.queued(), (40, 0));
    let queue = query::repair_page(&cluster.tables, None, 99).unwrap().rows;
    assert!(
        queue
            .iter()
            .all(|queued| (queued.rank, queued.entry.cause) == (Rank::Reduced, RepairCause::Nodes))
    );
    assert_eq!(
        consistency::check(&cluster.tables).unwrap(),
        Vec::<String>::new()
    );

    refused(
        cluster.run(Command::ReplaceNode {
            node: NodeId(1),
            incarnation: incarnation(1),
        }),
        "is lost",
    );
    assert_eq!(
        cluster.run(Command::ReplaceNode {
            node: NodeId(1),
            incarnation: Incarnation(8)
        }),
        Reply::Done
    );
    let anew = row(&cluster, 1);
    assert_eq!(
        (anew.incarnation, anew.lost, anew.boot),
        (Some(Incarnation(8)), None, 0)
    );
    assert_eq!(held(&cluster, &letters, 1), 0, "it contains no chunks");
    let again = vec![late(chunk_of(7).id, NodeId(1), Incarnation(8))];
    cluster.change(Change::Confirm { late: again }).unwrap();
    assert_eq!(held(&cluster, &letters, 1), 1, "until a copy is written");
}

/// A node that was unreachable for too long returns with the same directory. Nothing was copied
/// meanwhile, and nothing needs to be copied now.
#[test]
fn copies_of_a_returned_node_count_again() {
    let mut cluster = Cluster::new();
    let letters: Vec<u8> = (0..5).collect();
    cluster.put("k", &letters).unwrap();
    let lose = |cause| Command::LoseNode {
        node: NodeId(1),
        incarnation: incarnation(1),
        cause,
    };
    let back = |number| Command::ReturnNode {
        node: NodeId(1),
        incarnation: incarnation(number),
    };

    refused(cluster.run(back(1)), "is not lost");
    cluster.run(lose(LossCause::Silent));
    cluster.review();
    assert_eq!(cluster.queued().0, 5);
    refused(cluster.run(back(2)), "is not lost");
    assert_eq!(cluster.run(back(1)), Reply::Done);
    assert_eq!(held(&cluster, &letters, 1), 5);
    cluster.review();
    assert_eq!(cluster.queued().0, 0);

    cluster.run(lose(LossCause::OlderBoot { found: 1, known: 2 }));
    refused(cluster.run(back(1)), "is not lost");
    assert_eq!(
        consistency::check(&cluster.tables).unwrap(),
        Vec::<String>::new()
    );
}

/// After a node was lost, other copies are created. Then nothing refers to the lost directory.
#[test]
fn repaired_chunks_forget_the_lost_directory() {
    let mut cluster = Cluster::new();
    cluster.put("k", b"a").unwrap();
    cluster.run(Command::LoseNode {
        node: NodeId(1),
        incarnation: incarnation(1),
        cause: LossCause::Silent,
    });
    let files = |cluster: &Cluster| query::files_on(&cluster.tables, NodeId(1)).unwrap().files;
    assert_eq!(files(&cluster), 1);
    let copy = vec![late(chunk_of(b'a').id, NodeId(4), incarnation(4))];
    cluster.change(Change::Confirm { late: copy }).unwrap();
    assert_eq!(files(&cluster), 0);
    assert_eq!(cluster.queued().0, 0);
    assert_eq!(
        consistency::check(&cluster.tables).unwrap(),
        Vec::<String>::new()
    );
}

#[test]
fn regression_counter_is_recorded_once() {
    let mut cluster = Cluster::new();
    let before = epoch(&cluster);
    let set_regression_counter = |boot, shown, next| Command::RecordRegressionCounter {
        node: NodeId(1),
        incarnation: incarnation(1),
        boot,
        shown,
        next,
    };

    assert_eq!(cluster.run(set_regression_counter(3, 0, 30)), Reply::Done);
    assert!(
        matches!(
            cluster.run(set_regression_counter(3, 0, 40)),
            Reply::Refused(_)
        ),
        "another leader was faster"
    );
    assert!(
        matches!(
            cluster.run(set_regression_counter(3, 30, 20)),
            Reply::Refused(_)
        ),
        "witnesses grow"
    );
    assert_eq!(
        cluster.run(set_regression_counter(3, 30, 30)),
        Reply::Done,
        "it is stored"
    );
    assert_eq!(
        row(&cluster, 1).regression_counter,
        RegressionCounter {
            before: 30,
            last: 30,
            adopt: false
        }
    );
    assert_eq!(cluster.run(set_regression_counter(2, 30, 40)), Reply::Done);

    let kept = row(&cluster, 1);
    assert_eq!(
        (kept.boot, kept.regression_counter),
        (
            3,
            RegressionCounter {
                before: 30,
                last: 40,
                adopt: false
            }
        )
    );
    assert_eq!(epoch(&cluster), before, "the layout is as it was");
    let other = Command::RecordRegressionCounter {
        node: NodeId(1),
        incarnation: Incarnation(5),
        boot: 9,
        shown: 40,
        next: 99,
    };

    assert!(matches!(cluster.run(other), Reply::NoSuch(_)));
    assert_eq!(row(&cluster, 1), kept);
}

#[test]
fn outdated_metadata_accept_no_change_until_restored() {
    let mut cluster = Cluster::new();
    cluster.run(Command::MarkOutdated {
        reason: "newer metadata exist".into(),
    });

    let lease = match cluster.run(Command::OpenLease {
        holder: "edge".into(),
        known: 0,
    }) {
        Reply::Lease(lease) => lease,
        other => panic!("{other:?}"),
    };

    let session = Session {
        lease,
        request: 1,
        lowest: 1,
    };

    let change = || Command::Change {
        session,
        change: Change::CreateBucket {
            bucket: BucketName::parse("b").unwrap(),
        },
    };

    assert_eq!(
        cluster.run(change()),
        Reply::Refused("newer metadata exist".into())
    );
    let release = Command::HoldDeletes { reason: None };
    assert_eq!(
        cluster.run(release.clone()),
        Reply::Refused("newer metadata exist".into())
    );

    let restored = meta::restore(
        &mut cluster.tables,
        1 << 36,
        Hold::new(HoldCause::MetadataRestore { backup_ms: 0 }, 0),
    )
    .unwrap();
    assert_eq!(restored.cluster.outdated, None);
    assert!(
        row(&cluster, 1).regression_counter.adopt,
        "nodes may show newer witnesses now"
    );
    assert_eq!(cluster.run(release), Reply::Done);
}

proptest! {
    /// After losing, returning and replacing nodes in any order, only copies in the nodes' current
    /// directories are valid, and the tables are consistent.
    #[test]
    fn only_copies_in_present_directories_count(
        ops in proptest::collection::vec((1u32..5, 0u8..5), 1..30),
    ) {
        let mut cluster = Cluster::new();
        let letters: Vec<u8> = (0..12).collect();
        cluster.put("k", &letters).unwrap();
        let mut drawn = 100;
        for (number, op) in ops {
            let node = NodeId(number);
            let known = row(&cluster, number);
            match (op, known.incarnation, known.lost) {
                (0, Some(incarnation), _) => {
                    cluster.run(Command::LoseNode {
                        node,
                        incarnation,
                        cause: LossCause::Silent,
                    });
                }
                (1, ..) => {
                    drawn += 1;
                    cluster.run(Command::ReplaceNode {
                        node,
                        incarnation: Incarnation(drawn),
                    });
                }
                (2, Some(incarnation), _) => {
                    let again = letters
                        .iter()
                        .map(|&letter| late(chunk_of(letter).id, node, incarnation))
                        .collect();
                    cluster.change(Change::Confirm { late: again }).unwrap();
                }
                (3, _, Some(loss)) => {
                    cluster.run(Command::ReturnNode {
                        node,
                        incarnation: loss.was,
                    });
                }
                _ => cluster.review(),
            }
            let layout = query::layout(&cluster.tables).unwrap();
            let page = query::unit_page(&cluster.tables, None, 99).unwrap();
            for (_, unit) in page.rows {
                for (_, _, copy) in unit.replicas().filter(|(_, _, copy)| layout.counts(copy)) {
                    prop_assert_eq!(
                        row(&cluster, copy.node.0).incarnation,
                        Some(copy.incarnation)
                    );
                }
            }
            prop_assert_eq!(consistency::check(&cluster.tables).unwrap(), Vec::<String>::new());
        }

        cluster.review();
        prop_assert_eq!(consistency::check(&cluster.tables).unwrap(), Vec::<String>::new());
    }
}

#[test]
fn a_found_node_exchanges_its_address_or_replaces_an_empty_entry() {
    let mut cluster = Cluster::new();
    cluster.run(Command::RaiseLevelTo { level: 4 });
    let found = |node, addr: &str| Command::FoundNode {
        node: NodeId(node),
        addr: addr.into(),
    };

    cluster.run(found(1, &addr(2)));
    assert_eq!(
        (row(&cluster, 1).addr, row(&cluster, 2).addr),
        (addr(2), addr(1))
    );
    assert_eq!(row(&cluster, 1).name, addr(1));

    // The settings have registered the new address as another node.
    let add = |addr: String| Command::AddNode { addr };
    let Reply::Node(empty) = cluster.run(add("new:1".into())) else {
        panic!("refused")
    };
    cluster.run(found(2, "new:1"));
    assert_eq!(row(&cluster, 2).addr, "new:1");
    assert!(matches!(
        cluster.run(found(empty.0, "x:1")),
        Reply::NoSuch(_)
    ));

    // Node 1 keeps its old address as its placement name, but a new node can still use that
    // address.
    let Reply::Node(new) = cluster.run(add(addr(1))) else {
        panic!("refused")
    };
    assert_eq!(row(&cluster, new.0).addr, addr(1));
    assert_ne!(row(&cluster, new.0).name, row(&cluster, 1).name);
}

#[test]
fn a_node_that_copies_name_cannot_be_removed() {
    let mut cluster = Cluster::new();
    cluster.put("k", b"a").unwrap();
    let remove = |n| Command::RemoveNode {
        addr: format!("dn{n}:8080"),
        copies: 1,
    };

    assert!(matches!(
        cluster.run(remove(1)),
        Reply::Blocked(Blocker::NodeNotEmpty { files: 1, .. })
    ));
    assert_eq!(cluster.run(remove(4)), Reply::Done);
    let again = Command::RecordIncarnation {
        node: NodeId(1),
        incarnation: Incarnation(5),
    };

    assert!(
        matches!(
            cluster.run(again),
            Reply::Blocked(Blocker::AlreadyFormatted { .. })
        ),
        "a stamped node keeps its stamp"
    );
}
