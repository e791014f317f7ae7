//! With equal settings, an upload, a replica and a compressing rewrite store a body alike.

use admin_api::buckets::storage_policy::RewriteState;
use domain::compression::{CompressionMode, Encoding};
use domain::id::hex;
use domain::policy::Redundancy;
use domain::record::ObjectName;
use domain::stripe::ClassUnit;
use domain::{BucketName, ObjectKey};
use meta::query;
use proptest::prelude::*;
use sim::cluster::on_one_thread;
use simtest::checks;

use super::{Site, Sites};
use crate::support::{content, leader, stripes, until};

const HEADERS: &str = "x-amz-object-lock-legal-hold:ON x-amz-tagging:a=b";

/// How the content of a part shrinks.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    /// To a few hundred bytes, which is too short for a stripe.
    Repeated,
    /// To about a third.
    Log,
    /// Hardly at all.
    Noise,
    /// Only after its first half.
    NoiseThenLog,
}

#[derive(Clone, Copy, Debug)]
struct Part {
    kind: Kind,
    seed: u64,
    length: usize,
}

/// The encoding of an object, and the hashes of its chunks or stripes.
type Stored = (Encoding, Vec<ClassUnit>);

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 32, ..ProptestConfig::with_cases(12) })]

    #[test]
    fn an_upload_a_replica_and_a_rewrite_store_a_body_alike(
        keep in prop::sample::select(vec![Redundancy::Copies(2), stripes("2+1")]),
        parts in prop::collection::vec(any_part(), 1..4),
    ) {
        on_one_thread(compare(keep, &parts));
    }
}

#[test]
fn a_rewrite_compresses_only_the_parts_that_shrink() {
    let part = |kind, length| Part {
        kind,
        seed: 1,
        length,
    };
    let parts = [
        part(Kind::Log, 300_000),
        part(Kind::Noise, 70_000),
        part(Kind::Repeated, 140_000),
        part(Kind::Log, 100),
    ];
    let (encoding, _) = on_one_thread(compare(stripes("2+1"), &parts));
    let length = encoding.compressed.unwrap().length.0;
    assert!((70_100..300_000).contains(&length), "{length}");
}

fn any_part() -> impl Strategy<Value = Part> {
    let kinds = vec![Kind::Repeated, Kind::Log, Kind::Noise, Kind::NoiseThenLog];
    let length = prop_oneof![1 => 1..6000_usize, 3 => 6000..300_000_usize];
    (prop::sample::select(kinds), 0..4_u64, length).prop_map(|(kind, seed, length)| Part {
        kind,
        seed,
        length,
    })
}

/// Stores an object in all three ways, and returns the common result.
async fn compare(keep: Redundancy, parts: &[Part]) -> Stored {
    let sites = Sites::pair(false).await;
    let first = &sites.all[0];
    let second = &sites.all[1];
    first.store_as(keep, CompressionMode::Off).await;
    second.store_as(keep, CompressionMode::On).await;

    first.write("old", parts).await;
    sites.settle().await;
    assert_eq!(first.stored("old").await.0, Encoding::default());
    let seen = first.describe().await;

    first.store_as(keep, CompressionMode::On).await;
    first.compress().await;
    assert_eq!(first.describe().await, seen);
    sites.compare().await.unwrap();

    first.write("new", parts).await;
    let uploaded = first.stored("new").await;
    assert_eq!(first.stored("old").await, uploaded, "the rewrite");
    assert_eq!(second.stored("old").await, uploaded, "the replica");
    uploaded
}

impl Part {
    fn text(&self) -> String {
        let random = content(self.seed, self.length);
        let printable = |byte: &u8| char::from(b' ' + byte % 95);
        let line = |id: &[u8]| format!("{} was served from the cache\n", hex(id));
        let mut text = match self.kind {
            Kind::Repeated | Kind::Log => String::new(),
            Kind::Noise => random.iter().map(printable).collect(),
            Kind::NoiseThenLog => random[..self.length / 2].iter().map(printable).collect(),
        };
        if self.kind == Kind::Repeated {
            text = "a".repeat(self.length);
        } else {
            text.extend(random.chunks(10).map(line));
        }
        text.truncate(self.length);
        text
    }
}

impl Site {
    async fn write(&self, key: &str, parts: &[Part]) {
        let texts: Vec<_> = parts.iter().map(Part::text).collect();
        let texts: Vec<_> = texts.iter().map(String::as_str).collect();
        match texts[..] {
            [text] => self.ok(&format!("PUT /docs/{key} {HEADERS}"), text).await,
            _ => self.upload(key, HEADERS, &texts).await,
        };
    }

    async fn compress(&self) {
        let bucket = BucketName::parse("docs").unwrap();
        let leader = leader(&self.cluster).await;
        leader.start_compressing_rewrite(&bucket).await.unwrap();
        until("the rewrite is done", async || {
            let objects = self.cluster.objects().unwrap();
            objects.rewrite_buckets().await.unwrap();
            let report = leader.rewrite(&bucket, None).await.unwrap();
            assert_eq!(report.failed, 0, "{report:?}");
            report.state == RewriteState::Done
        })
        .await;
    }

    async fn stored(&self, key: &str) -> Stored {
        let name = ObjectName {
            bucket: BucketName::parse("docs").unwrap(),
            key: ObjectKey::parse(key.as_bytes()).unwrap(),
        };
        let tables = checks::tables(&self.cluster).await.unwrap();
        let (_, row) = query::object(&tables, &name).unwrap().unwrap();
        let encoding = query::encoding(&tables, row.body).unwrap();
        (encoding, query::units_of_body(&tables, row.body).unwrap())
    }
}
