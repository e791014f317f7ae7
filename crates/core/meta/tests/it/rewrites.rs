//! The rules for a rewrite that compresses existing objects.

use domain::LogPosition;
use domain::change::rewrite::{Rewrite, RewriteStep, RewrittenVersion};
use domain::change::{Change, Outcome, Refusal};
use domain::compression::{Codec, Compressed, CompressedLength, Encoding};
use domain::level::{COMPRESSING_REWRITE_LEVEL, SCALE_LEVEL, holder};
use meta::{Command, Reply, compression, consistency, query, rewrites};

use crate::authors::{author_of, user};
use crate::state_machine::{Cluster, name, whole, written};

fn start() -> Command {
    let bucket = name("k").bucket;
    Command::StartCompressingRewrite { bucket }
}

/// Returns a cluster with a gateway of this version, and the object `k` of four bytes.
fn upgraded() -> Cluster {
    let mut cluster = Cluster::new();
    let lease = cluster.lease;
    cluster.run(Command::CloseLease { lease });
    let open = Command::OpenLease {
        holder: holder("edge"),
        known: cluster.index,
    };
    let Reply::Lease(lease) = cluster.run(open) else {
        panic!("the lease was refused");
    };
    cluster.lease = lease;
    cluster.put("k", b"aaaa").unwrap();
    cluster
}

fn change(cluster: &Cluster, step: RewriteStep) -> Change {
    let bucket = name("k").bucket;
    let row = rewrites::of_bucket(&cluster.tables, &bucket).unwrap();
    let id = row.unwrap().id;
    Change::Rewrite(Rewrite { bucket, id, step })
}

/// Returns the step that stages `letters` as the compressed form of `size` bytes.
fn stage(letters: &[u8], size: u64) -> RewriteStep {
    let compressed = Compressed {
        codec: Codec::ZstdFrames,
        original_bytes: size,
        length: CompressedLength(letters.len() as u64),
    };
    let body = whole(written(letters)).encoded(Encoding {
        compressed: Some(compressed),
        envelope: None,
    });
    RewriteStep::Stage { body, size }
}

/// Stages a body, and points `k` at it.
fn replace(cluster: &mut Cluster, stage: RewriteStep) -> Result<LogPosition, Refusal> {
    let stage = change(cluster, stage);
    let Outcome::Body(body) = cluster.change(stage)? else {
        panic!("no body was staged");
    };
    let (at, row) = query::object(&cluster.tables, &name("k")).unwrap().unwrap();
    let of = RewrittenVersion {
        name: name("k"),
        at,
        body: row.body,
    };
    let bodies = vec![(0, body)];
    let swap = change(cluster, RewriteStep::Swap { of, bodies });
    cluster.change(swap).map(|_| body)
}

#[test]
fn a_compressing_rewrite_needs_new_gateways_and_coordinators() {
    let mut old = Cluster::new();
    old.put("k", b"aaaa").unwrap();
    assert!(matches!(old.run(start()), Reply::Refused(_)));
    assert!(rewrites::all(&old.tables).unwrap().is_empty());

    let mut cluster = upgraded();
    cluster.run(start());
    assert_eq!(start().level(), COMPRESSING_REWRITE_LEVEL);
    let compressed = change(&cluster, stage(b"z", 4));
    assert_eq!(compressed.level(), COMPRESSING_REWRITE_LEVEL);
    let body = whole(written(b"aaaa"));
    let plain = change(&cluster, RewriteStep::Stage { body, size: 4 });
    assert_eq!(plain.level(), SCALE_LEVEL);

    // The next rewrite does not inherit the mark.
    assert_eq!(rewrites::compressing(&cluster.tables).unwrap().len(), 1);
    let bucket = name("k").bucket;
    cluster.run(Command::SetRewrite {
        bucket,
        is_on: true,
    });
    assert!(rewrites::compressing(&cluster.tables).unwrap().is_empty());
}

#[test]
fn a_compressed_body_replaces_only_a_plain_one_of_its_original_length() {
    let mut cluster = upgraded();
    cluster.run(start());
    assert_eq!(replace(&mut cluster, stage(b"z", 5)), Err(Refusal::Changed));

    let body = replace(&mut cluster, stage(b"xy", 4)).unwrap();
    let encoding = compression::encoding(&cluster.tables, body).unwrap();
    assert_eq!(encoding.original_bytes(), Some(4));

    // The body can be neither compressed twice nor decompressed.
    assert_eq!(replace(&mut cluster, stage(b"z", 2)), Err(Refusal::Changed));
    assert_eq!(replace(&mut cluster, stage(b"z", 4)), Err(Refusal::Changed));
    let body = whole(written(b"aaaa"));
    let plain = RewriteStep::Stage { body, size: 4 };
    assert_eq!(replace(&mut cluster, plain), Err(Refusal::Changed));

    assert_eq!(cluster.letters("k").unwrap(), b"xy");
    cluster.empty_trash();
    let problems = consistency::check(&cluster.tables).unwrap();
    assert!(problems.is_empty(), "{problems:?}");
}

#[test]
fn a_rewritten_version_keeps_its_author() {
    let mut cluster = upgraded();
    cluster.author = Some(user("ann"));
    cluster.put("k", b"aaaa").unwrap();
    cluster.author = None;
    cluster.run(start());
    replace(&mut cluster, stage(b"z", 4)).unwrap();
    assert_eq!(cluster.letters("k").unwrap(), b"z");
    assert_eq!(author_of(&cluster, "b", "k"), Some(user("ann")));
}
