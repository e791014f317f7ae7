//! Fuzz targets for the records that arrive from other processes or are read from disk.

use domain::change::{
    BadCopy, Change, LateReplica, NewBody, Precondition, PutObject, Renewal, Session, ShardAt,
    WrittenChunk, WrittenShard, WrittenStripe, WrittenUnits,
};
use domain::policy::{Redundancy, StoragePolicy};
use domain::record::{
    BodyKind, BodyRow, BucketRow, ChunkRef, ChunkRow, ClusterRow, Extent, HoldingRow, LeaseRow,
    ObjectName, ObjectRow, Paused, RepairCause, RepairRow, RepairSettings, ScanRow, StripeExtent,
    StripeRow, TotalsRow,
};
use domain::registry::{LossCause, NodeLabels, NodeRow};
use domain::secret::{CredentialRow, CredentialState, Sealed, UrlKeyRow};
use domain::stripe::{StripeRef, Unit};
use domain::{
    BucketName, ChunkId, ClassId, Crc32c, Incarnation, LogPosition, NodeId, ObjectKey, Scheme,
    StripeId, codec,
};
use meta::{Batch, Command, consistency};
use testkit::fuzz::damage;
use testkit::fuzz_target;
use testkit::mem_tables::MemTables;

use crate::backups::backup;

/// Decoding arbitrary bytes as a row must not panic, or produce a value much larger than its input.
#[test]
fn rows() {
    fuzz_target!(|input: &[u8]| {
        let bytes = [&[codec::FORMAT], input].concat();
        drop(codec::decode::<BucketRow>(&bytes));
        drop(codec::decode::<ObjectRow>(&bytes));
        drop(codec::decode::<BodyRow>(&bytes));
        drop(codec::decode::<StripeRow>(&bytes));
        drop(codec::decode::<StripeExtent>(&bytes));
        drop(domain::fallback::CodedExtent::decode(&bytes));
        drop(codec::decode::<ChunkRow>(&bytes));
        drop(codec::decode::<NodeRow>(&bytes));
        drop(codec::decode::<LeaseRow>(&bytes));
        drop(codec::decode::<ClusterRow>(&bytes));
        drop(codec::decode::<RepairRow>(&bytes));
        drop(codec::decode::<HoldingRow>(&bytes));
        drop(codec::decode::<ScanRow>(&bytes));
        drop(codec::decode::<TotalsRow>(&bytes));
        drop(codec::decode::<UrlKeyRow>(&bytes));
        drop(codec::decode::<CredentialRow>(&bytes));
        if let Ok(extent) = codec::decode::<Extent>(&bytes) {
            assert!(extent.chunks.len() <= bytes.len());
        }
        if let Ok(Ok(name)) =
            codec::decode::<ObjectName>(&bytes).map(|name| BucketName::parse(name.bucket.as_str()))
        {
            assert!(!name.as_str().contains('/'));
        }
    });
}

/// Arbitrary bytes are either decoded as a metadata request or rejected.
#[test]
fn requests() {
    fuzz_target!(|input: &[u8]| {
        let bytes = [&[codec::FORMAT], input].concat();
        drop(codec::decode::<api::rpc::MetaRequest>(&bytes));
        drop(codec::decode::<api::rpc::MetaReply>(&bytes));
    });
}

/// Any batch that can be decoded is applied without a panic, and leaves the tables consistent.
#[test]
fn commands() {
    let samples: Vec<Vec<u8>> = samples()
        .into_iter()
        .map(|command| batch(vec![command]))
        .collect();
    fuzz_target!(|input: &[u8]| {
        let mut tables = MemTables::default();
        let mut index = 0;
        let mut apply = |bytes: &[u8]| {
            let Ok(batch) = Batch::decode(bytes) else {
                return;
            };
            index += 1;
            // A feature level from a later release stops a coordinator on purpose. Any other error
            // would be damage, and nothing here damages the tables.
            if let Err(error) = meta::apply(&mut tables, (1, index), &batch) {
                let is_later = error.to_string().contains("upgrade this coordinator");
                assert!(is_later, "{batch:?}: {error}");
            }
        };
        samples.iter().take(4).for_each(|sample| apply(sample));
        for piece in input.chunks(9) {
            let sample = &samples[usize::from(piece[0]) % samples.len()];
            apply(&damage(sample, &piece[1..]));
        }
        let found = consistency::check(&tables).expect("storage is sound");
        assert!(found.is_empty(), "{found:?}");
    });
}

fn batch(commands: Vec<Command>) -> Vec<u8> {
    Batch {
        now_ms: 1,
        ticks_ms: 1,
        expected_term: None,
        commands,
    }
    .encode()
}

#[expect(clippy::too_many_lines, reason = "one arm for each command")]
fn samples() -> Vec<Command> {
    let lease = LogPosition::new(4, 0);
    let session = Session {
        lease,
        request: 1,
        lowest: 1,
    };

    let name = ObjectName {
        bucket: BucketName::parse("b").unwrap(),
        key: ObjectKey::parse(b"k").unwrap(),
    };

    let chunk = ChunkRef {
        id: ChunkId::of(b"hello"),
        length: 5,
        crc: Crc32c::of(b"hello"),
    };

    let written = WrittenChunk {
        chunk,
        responses: vec![(NodeId(1), Incarnation(1))],
        quorum: 1,
        copies: 1,
    };

    let class = ClassId(0);
    let put = Change::PutObject(PutObject {
        name: name.clone(),
        make_bucket: true,
        when: Precondition::default(),
        body: NewBody::Whole {
            class,
            units: WrittenUnits::Chunks(vec![written.clone()]),
        },
        size: 5,
        etag: "x".into(),
        content_type: "y".into(),
        user_metadata: vec![("a".into(), "b".into())],
    });

    let scheme: Scheme = "1+1".parse().unwrap();
    let shard = |bytes: &[u8], node| WrittenShard {
        id: ChunkId::of(bytes),
        crc: Crc32c::of(bytes),
        responses: vec![(NodeId(node), Incarnation(1))],
    };

    let shards = vec![shard(b"hello", 1), shard(b"world", 2)];
    let id = StripeId::of(scheme, shards.iter().map(|shard| &shard.id));
    let stripe = WrittenStripe {
        stripe: StripeRef { id, length: 5 },
        shard_bytes: 5,
        shards,
    };

    let at = ShardAt {
        class,
        unit: Unit::Stripe(id),
        index: 1,
    };

    let put_stripe = Change::PutObject(PutObject {
        name: name.clone(),
        make_bucket: true,
        when: Precondition::default(),
        body: NewBody::Whole {
            class,
            units: WrittenUnits::Stripes(scheme, vec![stripe.clone()]),
        },
        size: 5,
        etag: "x".into(),
        content_type: "y".into(),
        user_metadata: vec![],
    });

    let late = vec![LateReplica {
        shard: at,
        node: NodeId(1),
        incarnation: Incarnation(1),
    }];
    let copy = BadCopy {
        shard: 1,
        node: NodeId(2),
        incarnation: Incarnation(1),
        cause: RepairCause::Absent,
    };

    let labels = NodeLabels {
        class: Some("ssd".into()),
        domain: Some("r1".into()),
        weight: Some(2),
    };

    let secret = Sealed(vec![1, 2, 3]);
    let policy = StoragePolicy {
        keep: Redundancy::Stripes(scheme),
        write_quorum: Some(1),
        read_quorum: None,
    };

    let copies = NewBody::Whole {
        class,
        units: WrittenUnits::Copies(scheme, vec![written.clone()]),
    };
    let convert = Command::Change {
        session: Session {
            request: 2,
            ..session
        },
        change: Change::Convert {
            body: LogPosition::new(5, 0),
            extent: 0,
            stripes: vec![stripe.clone()],
        },
    };
    let change = |change| Command::Change { session, change };
    vec![
        Command::InitCluster { cluster_id: 1 },
        Command::AddNode {
            addr: "dn1:1".into(),
        },
        Command::RecordIncarnation {
            node: NodeId(1),
            incarnation: Incarnation(1),
        },
        Command::OpenLease {
            holder: "e".into(),
            known: 1,
        },
        change(put),
        change(Change::DeleteObject {
            name,
            when: Precondition::default(),
        }),
        change(Change::BeginBody {
            class,
            kind: BodyKind::Chunks,
        }),
        change(Change::Append {
            body: LogPosition::new(5, 0),
            extent: 0,
            units: WrittenUnits::Chunks(vec![written]),
        }),
        change(Change::Abort {
            body: LogPosition::new(5, 0),
        }),
        Command::AddNode {
            addr: "dn2:1".into(),
        },
        Command::RecordIncarnation {
            node: NodeId(2),
            incarnation: Incarnation(1),
        },
        change(put_stripe),
        change(Change::BeginBody {
            class,
            kind: BodyKind::Stripes(scheme),
        }),
        change(Change::Append {
            body: LogPosition::new(5, 0),
            extent: 0,
            units: WrittenUnits::Stripes(scheme, vec![stripe]),
        }),
        change(Change::Confirm { late }),
        change(Change::Report {
            class,
            unit: Unit::Stripe(id),
            seen: 9,
            copies: vec![copy],
        }),
        Command::Reclaim {
            seen: 9,
            barrier: 9,
            units: vec![
                (class, Unit::Stripe(id)),
                (class, Unit::Chunk(ChunkId::of(b"hello"))),
            ],
        },
        Command::Review {
            units: vec![(class, Unit::Stripe(id))],
            scan: Some(ScanRow::default()),
        },
        Command::SaveScrub {
            scan: ScanRow::default(),
        },
        Command::SetRepair {
            settings: RepairSettings {
                paused: Paused::Most,
                rate: Some(9),
            },
        },
        Command::DrainNode {
            addr: "dn1:1".into(),
            drain: true,
            copies: 1,
        },
        Command::RenewLease {
            lease,
            renewal: Renewal {
                number: 1,
                low_watermark: 3,
                lowest: 2,
                bodies: vec![LogPosition::new(5, 0)],
            },
        },
        Command::ExpireLease { lease, after_ms: 1 },
        Command::CloseLease { lease },
        Command::Barrier,
        Command::EmptyTrash {
            since: LogPosition::new(6, 0),
            body: LogPosition::new(5, 0),
        },
        Command::HoldDeletes { reason: None },
        Command::RemoveNode {
            addr: "dn1:1".into(),
            copies: 1,
        },
        Command::RecordRegressionCounter {
            node: NodeId(1),
            incarnation: Incarnation(1),
            boot: 2,
            shown: 0,
            next: 9,
        },
        Command::LoseNode {
            node: NodeId(1),
            incarnation: Incarnation(1),
            cause: LossCause::Empty,
        },
        Command::ReturnNode {
            node: NodeId(1),
            incarnation: Incarnation(1),
        },
        Command::ReplaceNode {
            node: NodeId(1),
            incarnation: Incarnation(2),
        },
        Command::LabelNode {
            addr: "dn1:1".into(),
            labels,
        },
        Command::MoveNode {
            addr: "dn1:1".into(),
            to: "dn1:2".into(),
        },
        Command::SeedUrlKey {
            kid: "v1".into(),
            secret: secret.clone(),
        },
        Command::PutUrlKey {
            kid: "v2".into(),
            secret: secret.clone(),
            primary: true,
        },
        Command::ResealUrlKey {
            kid: "v2".into(),
            was: secret.clone(),
            secret: secret.clone(),
        },
        Command::RemoveUrlKey { kid: "v1".into() },
        Command::PutCredential {
            access_key: "AKIA1".into(),
            secret,
            user: "u".into(),
            state: CredentialState::Active,
        },
        Command::SetBucketPolicy {
            bucket: BucketName::parse("b").unwrap(),
            policy,
        },
        Command::RemoveCredential {
            access_key: "AKIA1".into(),
        },
        change(backup(9, b"a")),
        Command::ConfirmBackup {
            body: LogPosition::new(5, 0),
            nodes: 2,
        },
        change(crate::state_machine::put("k", copies, 5)),
        convert,
        Command::DropCopies { until: 9 },
        Command::SaveHashCursor {
            at: Some(Default::default()),
        },
        Command::SaveRestoreTest { row: None },
        Command::Offsite {
            name: "far".into(),
            step: meta::offsite::OffsiteChange::Add {
                token_hash: "00".into(),
                key_id: "01".into(),
            },
        },
        Command::Offsite {
            name: "far".into(),
            step: meta::offsite::OffsiteChange::Begin(7),
        },
    ]
}
