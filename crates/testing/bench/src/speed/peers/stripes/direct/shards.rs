//! Encodes short objects, and writes their shards into the segments of a stopped server.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, bail};
use bootstrap::RealDisk;
use bytes::Bytes;
use dn::error::DiskError;
use dn::segments::{SegmentSizes, Segments};
use domain::change::{NewBody, Precondition, PutObject, WrittenShard, WrittenStripe, WrittenUnits};
use domain::layout::Layout;
use domain::placement::topology::PlacementRequest;
use domain::record::ObjectName;
use domain::stripe::{StripeRef, Unit};
use domain::{
    BucketName, ChunkId, ClassId, Crc32c, Incarnation, NodeId, ObjectKey, Scheme, StripeId,
};
use erasure::Codec;
use platform::Disk;

use crate::speed::peers::connection::{mark, random_object};
use crate::speed::peers::load::{BUCKET, key};
use crate::speed::peers::stripes::model::STRIPES_PER_OBJECT;

/// Length of a shard. A gateway writes no shorter ones.
const SHARD: usize = 64;

const DATA_SHARDS: usize = 4;
const PARITY_SHARDS: usize = 2;
const SHARDS: usize = DATA_SHARDS + PARITY_SHARDS;

/// Number of an object's bytes in each stripe.
const PAYLOAD: usize = DATA_SHARDS * SHARD;

/// Length of an object.
pub const SHORT_OBJECT: u64 = STRIPES_PER_OBJECT * PAYLOAD as u64;

/// Number of an object's bytes in each column.
const COLUMN_PART: usize = STRIPES_PER_OBJECT as usize * SHARD;

/// The shards that are still to be written to each disk.
type Pending = BTreeMap<NodeId, Vec<(ChunkId, Bytes)>>;

/// The disks of a stopped server. All methods block, and need the context of a runtime.
pub struct Disks {
    nodes: BTreeMap<NodeId, (Incarnation, Arc<Segments>)>,
    layout: Layout,
    scheme: Scheme,
    codec: Codec,
}

impl Disks {
    pub fn open(mounts: &[PathBuf], layout: Layout) -> Result<Self> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let mut nodes = BTreeMap::new();
        for mount in mounts {
            let root = mount.join("kvfs");
            let identity = dn::directory::open(disk.clone(), &root)?.identity();
            let identity = identity.with_context(|| format!("{root:?} has no disk header"))?;
            let (dir, salt) = (
                root.join("segments"),
                UNIX_EPOCH.elapsed()?.as_nanos() as u64,
            );
            let segments = Segments::new(disk.clone(), dir, salt, SegmentSizes::default());
            let started = segments.start();
            started.map_err(|error| anyhow!("opening the segments of {root:?}: {error:?}"))?;
            nodes.insert(identity.node, (identity.incarnation, Arc::new(segments)));
        }
        Ok(Self {
            nodes,
            layout,
            scheme: Scheme::new(DATA_SHARDS as u64, PARITY_SHARDS as u64)?,
            codec: Codec::new(DATA_SHARDS, PARITY_SHARDS)?,
        })
    }

    /// Stores the shards of these objects durably, and returns the puts that commit them.
    pub fn write(&self, objects: Range<u64>) -> Result<Vec<PutObject>> {
        let mut pending = Pending::new();
        let mut columns = columns(&self.codec, objects.clone())?;
        let puts = objects.map(|object| self.put(object, &mut columns, &mut pending));
        let puts: Vec<PutObject> = puts.collect::<Result<_>>()?;

        // Queue all shards of a disk at once, so that each sync covers a full batch.
        let (sender, errors) = mpsc::channel();
        for (node, shards) in pending {
            let segments = &self.nodes[&node].1;
            for (id, bytes) in shards {
                let sender = sender.clone();
                let done = move |outcome: Result<(), DiskError>| {
                    if let Err(error) = outcome {
                        // Only the first error is received.
                        let _ = sender.send(error);
                    }
                };
                segments.begin_put(id, &bytes, Box::new(done));
            }
        }
        // The channel closes when the last shard has been written.
        drop(sender);
        if let Ok(error) = errors.recv() {
            bail!("writing a shard: {error:?}");
        }
        Ok(puts)
    }

    /// Closes the last segments, as a server does when it stops.
    pub fn close(self) {
        for (_, segments) in self.nodes.into_values() {
            while Arc::strong_count(&segments) > 1 {
                // waits: for the job that prepares the next segment
                std::thread::sleep(Duration::from_millis(10));
            }
            segments.close();
        }
    }

    fn put(&self, object: u64, columns: &mut [Bytes], pending: &mut Pending) -> Result<PutObject> {
        let mut stripes = Vec::with_capacity(STRIPES_PER_OBJECT as usize);
        for _ in 0..STRIPES_PER_OBJECT {
            stripes.push(self.stripe(columns, pending)?);
        }
        let units = WrittenUnits::Stripes(self.scheme, stripes);
        Ok(PutObject {
            name: ObjectName {
                bucket: BucketName::parse(&BUCKET[1..])?,
                key: ObjectKey::parse(key(SHORT_OBJECT, object).as_bytes())?,
            },
            make_bucket: false,
            when: Precondition::default(),
            body: NewBody::Whole {
                class: ClassId::default(),
                units,
            },
            size: SHORT_OBJECT,
            // No phase compares this ETag with the content.
            etag: format!("{object:032x}"),
            content_type: String::new(),
            user_metadata: Vec::new(),
        })
    }

    /// Takes the next stripe from the columns, and adds each shard to those of the disk that
    /// placement chooses.
    fn stripe(&self, columns: &mut [Bytes], pending: &mut Pending) -> Result<WrittenStripe> {
        let mut ids = Vec::with_capacity(SHARDS);
        for column in &*columns {
            ids.push(ChunkId::of(&column[..SHARD]));
        }
        let id = StripeId::of(self.scheme, &ids);
        let request = PlacementRequest {
            class: ClassId::default(),
            copies: SHARDS,
        };
        let order = self.layout.order(&Unit::Stripe(id), request);

        let mut shards = Vec::with_capacity(SHARDS);
        for (nth, id) in ids.into_iter().enumerate() {
            let node = *order.get(nth).context("too few disks accept shards")?;
            let (incarnation, _) = self.nodes.get(&node).context("a disk is missing")?;
            let bytes = columns[nth].split_to(SHARD);
            shards.push(WrittenShard {
                id,
                crc: Crc32c::of(&bytes),
                responses: vec![(node, *incarnation)],
            });
            pending.entry(node).or_default().push((id, bytes));
        }
        Ok(WrittenStripe {
            stripe: StripeRef {
                id,
                length: PAYLOAD as u32,
            },
            shard_bytes: SHARD as u32,
            shards,
        })
    }
}

/// Returns the shards of these objects in columns: the first has the first shard of every stripe,
/// and so on. The code treats each byte position separately, so one call encodes all stripes.
fn columns(codec: &Codec, objects: Range<u64>) -> Result<Vec<Bytes>> {
    let length = (objects.end - objects.start) as usize * COLUMN_PART;
    let mut bytes = random_object(objects.start, DATA_SHARDS * length);
    for (nth, object) in objects.enumerate() {
        let start = mark(object, 0);
        bytes[nth * COLUMN_PART..][..start.len()].copy_from_slice(&start);
    }
    let mut bytes = Bytes::from(bytes);
    let mut columns: Vec<Bytes> = (0..DATA_SHARDS).map(|_| bytes.split_to(length)).collect();
    let mut parity = vec![vec![0_u8; length]; PARITY_SHARDS];
    codec.encode(&columns[..], &mut parity[..])?;
    columns.extend(parity.into_iter().map(Bytes::from));
    Ok(columns)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn columns_consist_of_valid_stripes_with_unique_shards() {
        let codec = Codec::new(DATA_SHARDS, PARITY_SHARDS).unwrap();
        let mut unique = BTreeSet::new();
        for objects in [0..3_u64, 3..5] {
            let mut rest = columns(&codec, objects.clone()).unwrap();
            for object in objects {
                assert!(rest[0].starts_with(&mark(object, 0)));
                for _ in 0..STRIPES_PER_OBJECT {
                    let shards = rest.iter_mut().map(|column| column.split_to(SHARD));
                    let shards: Vec<Bytes> = shards.collect();
                    let (data, parity) = shards.split_at(DATA_SHARDS);
                    assert!(codec.verify(data, parity).unwrap());
                    unique.extend(shards);
                }
            }
        }
        assert_eq!(unique.len(), 5 * STRIPES_PER_OBJECT as usize * SHARDS);
    }
}
