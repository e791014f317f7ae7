//! Collects the facts for [the estimate of a rewrite](domain::rewrite_space). A rewrite stores the
//! existing objects of a bucket again, with the redundancy that the bucket's storage policy now
//! asks for. Only a gateway knows which redundancy that is.

use admin_api::AdminError;
use admin_api::buckets::usage::{BucketUsage, UsageQuery};
use admin_api::endpoints::requests::Nothing;
use admin_api::endpoints::{FOOTPRINT, STATUS, USAGE};
use admin_api::status::NodeInfo;
use admin_api::status::space::{Footprint, RewritePlan, StoredKind, WhichRewrite};
use api::Query;
use domain::capacity::Disk;
use domain::form::{Form, Rule};
use domain::policy::{Redundancy, StoragePolicy};
use domain::redundancy::COPIED_BYTES;
use domain::registry::NodeState;
use domain::rewrite_space::{Bucket, Estimate, Shrinkage, Surroundings};
use domain::version::{Entry, ListRequest, Listed};
use domain::{BucketName, Scheme};
use objects::{ObjectError, Objects};

use crate::context::{Call, Outcome};

/// Maximum number of unfinished multipart uploads that the plan of a rewrite names.
const MAX_NAMED: usize = 10;

/// Maximum number of unfinished uploads that a plan examines. Each takes two metadata reads.
const MAX_EXAMINED: usize = 200;

/// The contents and the disks of the store.
pub struct Contents {
    pub footprint: Footprint,
    buckets: Vec<(BucketName, BucketUsage)>,
    /// The disks that are not being drained.
    disks: Vec<NodeInfo>,
    /// The bytes that compression saves in the whole store.
    saved_bytes: u64,
}

pub async fn plan(call: Call, which: WhichRewrite, _: Nothing) -> Outcome<RewritePlan> {
    let objects = &call.named_keys.objects;
    let contents = Contents::read(&call).await?;
    let unavailable = |error: ObjectError| AdminError::Unavailable(error.to_string());
    let shrinkage = contents.shrinkage(objects, &which).await;
    let shrinkage = shrinkage.map_err(unavailable)?;

    // Nobody knows in which buckets compression saves space, so estimate both extremes.
    let saved_bytes = contents.saved_bytes.saturating_add(shrinkage.saved_bytes());
    let largest = contents.estimate(objects, &which, None);
    let smallest = contents.estimate_with(objects, &which, None, saved_bytes);
    let lacking = [&largest, &smallest].map(|estimate| contents.lacking_bytes(estimate));

    let uploads = contents.striped_uploads(objects, &which).await;
    let gained_bytes = if which.compress {
        let rest = contents.estimate_with(objects, &which, None, shrinkage.saved_bytes());
        rest.gained_bytes() + contents.space(shrinkage.saved_bytes())
    } else {
        largest.gained_bytes()
    };
    Ok(RewritePlan {
        gained_bytes,
        lacking_bytes: lacking[0].min(lacking[1]),
        possibly_lacking_bytes: lacking[0].max(lacking[1]),
        compressible_bytes: shrinkage.original_bytes,
        backup_bytes: largest.backup_bytes(shrinkage),
        striped_uploads: uploads.map_err(unavailable)?,
    })
}

impl Contents {
    pub async fn read(call: &Call) -> Result<Self, AdminError> {
        let footprint = call.admin.fetch(&FOOTPRINT).await?;
        let status = call.admin.fetch(&STATUS).await?;
        let saved_bytes = status.compression.saved_bytes();
        let mut disks = status.nodes;
        disks.retain(|disk| disk.state == NodeState::In);
        let mut buckets = Vec::new();
        let mut query = UsageQuery::default();
        loop {
            let page = call.admin.query(&USAGE, &query).await?;
            // A bucket with an invalid name cannot be rewritten.
            let named = |usage: BucketUsage| Some((BucketName::parse(&usage.bucket).ok()?, usage));
            buckets.extend(page.buckets.into_iter().filter_map(named));
            query.after = page.next;
            if query.after.is_none() {
                return Ok(Self {
                    footprint,
                    buckets,
                    disks,
                    saved_bytes,
                });
            }
        }
    }

    /// Estimates a rewrite. Buckets without a storage policy get the erasure coding scheme
    /// `offered`, if there is one.
    pub fn estimate(
        &self,
        objects: &Objects,
        which: &WhichRewrite,
        offered: Option<Scheme>,
    ) -> Estimate {
        self.estimate_with(objects, which, offered, 0)
    }

    /// Does the same, if compression saves `saved_bytes` in the buckets that change.
    fn estimate_with(
        &self,
        objects: &Objects,
        which: &WhichRewrite,
        offered: Option<Scheme>,
        saved_bytes: u64,
    ) -> Estimate {
        let mut chosen = Vec::new();
        let mut other_bytes = 0_u64;
        for (name, usage) in &self.buckets {
            let bytes = rewritten_bytes(usage);
            // A bucket with an invalid policy is not rewritten.
            let policy = objects.resolve_policy(name, Redundancy::AsConfigured, None);
            let Some(policy) = policy.ok().filter(|_| which.includes(name.as_str())) else {
                other_bytes = other_bytes.saturating_add(bytes);
                continue;
            };
            let offered = offered.filter(|_| objects.policy(name) == StoragePolicy::default());
            let rule = offered.map_or(policy.rule(), |scheme| Rule {
                long: Form::Stripes(scheme),
                small_bytes: COPIED_BYTES,
            });
            chosen.push(Bucket { bytes, rule });
        }
        let stored: Vec<_> = self.footprint.kinds.iter().map(StoredKind::parse).collect();
        let surroundings = Surroundings {
            other_bytes,
            shared_bytes: self.footprint.shared_bytes,
            saved_bytes,
        };
        Estimate::new(&stored, &chosen, surroundings)
    }

    /// Estimates what a rewrite would compress.
    async fn shrinkage(
        &self,
        objects: &Objects,
        which: &WhichRewrite,
    ) -> Result<Shrinkage, ObjectError> {
        if !which.compress {
            return Ok(Shrinkage::default());
        }
        let mut buckets = Vec::new();
        for (name, usage) in &self.buckets {
            if which.includes(name.as_str()) {
                buckets.push((name.clone(), rewritten_bytes(usage)));
            }
        }
        let found = objects.sample_shrinkage(&buckets).await?;
        Ok(found.at_most(self.data_bytes()))
    }

    /// Returns the bytes of all chunks and stripes, without replicas and parity.
    fn data_bytes(&self) -> u64 {
        self.footprint.small_bytes + self.footprint.large_bytes
    }

    /// Returns the space that `bytes` take on the disks with the store's average redundancy.
    fn space(&self, bytes: u64) -> u64 {
        let cost = self.footprint.stored_bytes as f64 / self.data_bytes().max(1) as f64;
        (bytes as f64 * cost) as u64
    }

    pub fn lacking_bytes(&self, estimate: &Estimate) -> u64 {
        let disks: Vec<_> = self.disks.iter().map(NodeInfo::capacity).collect();
        // A new leader may not have probed the disks yet. Their free space is then unknown, so
        // report no shortage.
        if disks.iter().all(|disk| disk.writable_bytes.is_none()) {
            return 0;
        }
        let with_reserve: Vec<_> = self.disks.iter().map(with_half_of_reserve).collect();
        estimate.lacking_bytes(&disks, &with_reserve, self.footprint.garbage_bytes)
    }

    /// Names the unfinished multipart uploads whose oldest part is erasure-coded.
    async fn striped_uploads(
        &self,
        objects: &Objects,
        which: &WhichRewrite,
    ) -> Result<Vec<String>, ObjectError> {
        let mut names = Vec::new();
        let mut limit = MAX_EXAMINED;
        for (bucket, usage) in &self.buckets {
            if limit == 0 || usage.upload_bytes == 0 || !which.includes(bucket.as_str()) {
                continue;
            }
            let list = ListRequest {
                what: Listed::Uploads,
                prefix: Vec::new(),
                delimiter: Vec::new(),
                after: Vec::new(),
                after_place: None,
                limit,
            };
            let page = objects.query(Query::browse(bucket.clone(), list)).await?;
            limit = limit.saturating_sub(page.entries.len());
            for entry in page.entries {
                let Entry::Upload { key, id, .. } = entry else {
                    continue;
                };
                let parts = objects.query(Query::parts(id)).await?;
                // Prefer the oldest long part, because the last part of an upload may be too short
                // for stripes.
                let oldest = parts
                    .iter()
                    .map(|(_, part)| (part.size <= COPIED_BYTES, part.body));
                if let Some((_, body)) = oldest.min()
                    && let found = objects.query(Query::redundancy(body)).await?
                    && let Some(scheme) = found.schemes.first()
                {
                    names.push(format!(
                        "{bucket}/{} ({scheme})",
                        String::from_utf8_lossy(&key)
                    ));
                }
                if names.len() == MAX_NAMED {
                    return Ok(names);
                }
            }
        }
        Ok(names)
    }
}

/// Returns the size of the versions that a rewrite of a bucket checks, including its history.
fn rewritten_bytes(usage: &BucketUsage) -> u64 {
    let versions = usage.bytes.saturating_sub(usage.upload_bytes);
    versions.saturating_add(usage.history_bytes.unwrap_or(0))
}

/// Returns a disk with the free space that a rewrite may use. That includes half of the disk's
/// *reserve*, the free space that uploads may not use.
///
/// The leader reports only the part of the reserve that is still free. If some of the reserve is
/// already in use, this function overestimates the usable space. A rewrite that does not fit then
/// starts and waits for space, instead of being refused.
fn with_half_of_reserve(node: &NodeInfo) -> Disk {
    let mut disk = node.capacity();
    if let (Some(writable_bytes), Some(free_bytes)) = (&mut disk.writable_bytes, node.free_bytes) {
        *writable_bytes += free_bytes.saturating_sub(*writable_bytes) / 2;
    }
    disk
}
