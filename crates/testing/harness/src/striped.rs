//! A gateway, a coordinator and data nodes that keep objects in stripes, and ways to lose shards of
//! them.

use std::path::{Path, PathBuf};

use admin_api::diagnostics::StripeRecord;
use admin_api::endpoints::STATUS;
use anyhow::{Context, Result, ensure};
use client::Download;
use client::HttpRequest;
use client::native::PutResponse;
use domain::record::ObjectName;
use domain::{BucketName, ObjectKey};
use http::{HeaderMap, HeaderValue, Method, header};

use crate::content::Content;
use crate::{Role, RoleCluster, Shape, eventually};

/// The bucket that objects are in.
pub const BUCKET: &str = "striped";

/// Starts a cluster with one file for each chunk, so that single ones can be taken away. Checks
/// that the gateway writes whole stripes of `scheme`.
pub async fn start(dir: &Path, nodes: usize, scheme: &str) -> Result<RoleCluster> {
    start_with(dir, nodes, scheme, &[]).await
}

/// Does the same as [`start`] with settings of the coordinator.
pub async fn start_with(
    dir: &Path,
    nodes: usize,
    scheme: &str,
    settings: &[(&str, &str)],
) -> Result<RoleCluster> {
    let shape = Shape {
        coords: 1,
        edges: 1,
        nodes,
    };
    let builder = RoleCluster::of(shape).variables(Role::Node, &[("DN_SEGMENTS", "0")]);
    let cluster = builder.variables(Role::Coord, settings).start(dir).await?;
    let first = Content {
        seed: 0,
        size: 65_537,
    };
    eventually("the gateway writes whole stripes", || async {
        let put = put(&cluster, "first", scheme, first).await?;
        ensure!(durable(&put) == [put.stripes[0].shards.len()], "{put:?}");
        Ok(())
    })
    .await?;
    Ok(cluster)
}

/// Puts an object in stripes of `scheme`. If `scheme` is empty, stores it as copies, and waits
/// until all three are durable.
pub async fn put(
    cluster: &RoleCluster,
    key: &str,
    scheme: &str,
    content: Content,
) -> Result<PutResponse> {
    let mut headers = HeaderMap::new();
    match scheme {
        "" => headers.insert(api::routes::HEADER_W, HeaderValue::from_static("3")),
        scheme => headers.insert(api::routes::HEADER_EC, HeaderValue::from_str(scheme)?),
    };

    Ok(cluster
        .native()
        .put(
            BUCKET,
            key.as_bytes(),
            Some(content.size),
            headers,
            content.body(),
        )
        .await?)
}

/// Asks for an object, or for these bytes of it.
pub async fn get(
    cluster: &RoleCluster,
    key: &str,
    range: Option<std::ops::Range<u64>>,
) -> Result<Download> {
    let mut headers = HeaderMap::new();
    if let Some(range) = range {
        let value = format!("bytes={}-{}", range.start, range.end - 1);
        headers.insert(header::RANGE, HeaderValue::from_str(&value)?);
    }
    Ok(cluster
        .native()
        .get(BUCKET, key.as_bytes(), headers)
        .await?)
}

/// Reads an object and compares it.
pub async fn read(cluster: &RoleCluster, key: &str, content: Content) -> Result<()> {
    ensure!(
        content.same(get(cluster, key, None).await?).await?,
        "{key}: other bytes came than were put"
    );
    Ok(())
}

/// The gateway's metrics.
pub async fn metrics(cluster: &RoleCluster) -> Result<String> {
    let request = HttpRequest::new(Method::GET, "/metrics");
    let reply = cluster
        .http()
        .send(&cluster.edge().address, &request)
        .await?;
    Ok(String::from_utf8_lossy(&reply.body).into_owned())
}

/// Returns the records of an object's stripes.
pub async fn stripes(cluster: &RoleCluster, key: &str) -> Result<Vec<StripeRecord>> {
    let name = ObjectName {
        bucket: BucketName::parse(BUCKET)?,
        key: ObjectKey::parse(key.as_bytes())?,
    };
    let record = cluster.admin().inspect(&name).await?;
    ensure!(!record.more, "{key} has more stripes than the record shows");
    Ok(record.stripes)
}

/// Returns the number of stripes and chunks that the metadata lists as degraded, except those with
/// a copy on a node that does not respond right now.
pub async fn degraded(cluster: &RoleCluster) -> Result<u64> {
    let status = cluster.admin().fetch(&STATUS).await?;
    Ok(status.degraded - status.unreachable)
}

/// Waits until all chunks have enough good copies.
pub async fn until_nothing_is_degraded(cluster: &RoleCluster) -> Result<()> {
    cluster
        .operator()
        .until("nothing is degraded", |status| status.degraded == 0)
        .await
        .map(drop)
}

/// Number of the node at an address.
pub fn node_at(cluster: &RoleCluster, address: &str) -> Result<usize> {
    let found = cluster.node_addrs.iter().position(|known| known == address);
    found.with_context(|| format!("no node listens at {address}"))
}

/// Moves the files of these shards of a stripe aside, until the result is dropped.
pub fn lose(cluster: &RoleCluster, stripe: &StripeRecord, shards: &[usize]) -> Result<Away> {
    let mut away = Away(Vec::new());
    for shard in shards.iter().map(|shard| &stripe.shards[*shard]) {
        for address in &shard.replicas {
            let node = node_at(cluster, address)?;
            let (bucket, rest) = shard.chunk_id.split_at(2);
            let home = cluster.node_dir(node);
            let home = home.join("chunks").join(bucket).join(rest);
            let place = cluster.dir.join(format!("away-{node}-{}", shard.chunk_id));
            std::fs::rename(&home, &place)
                .with_context(|| format!("taking {} away", home.display()))?;
            away.0.push((home, place));
        }
    }

    Ok(away)
}

/// Returns the lengths of all chunk files on all nodes together.
pub fn bytes_on_disk(cluster: &RoleCluster) -> Result<u64> {
    let mut bytes = 0;
    for nth in 0..cluster.node_addrs.len() {
        for bucket in std::fs::read_dir(cluster.node_dir(nth).join("chunks"))? {
            for file in std::fs::read_dir(bucket?.path())? {
                bytes += file?.metadata()?.len();
            }
        }
    }
    Ok(bytes)
}

/// Files that were moved aside. They are moved back when this is dropped.
pub struct Away(Vec<(PathBuf, PathBuf)>);

impl Drop for Away {
    fn drop(&mut self) {
        for (home, place) in &self.0 {
            if let Err(error) = std::fs::rename(place, home) {
                eprintln!("{} did not come back: {error}", home.display());
            }
        }
    }
}

/// Returns for each stripe how many of its shards were durable when the put was acknowledged.
pub fn durable(put: &PutResponse) -> Vec<usize> {
    let count = |stripe: &client::native::PutStripe| {
        stripe
            .shards
            .iter()
            .filter(|shard| !shard.replicas.is_empty())
            .count()
    };
    put.stripes.iter().map(count).collect()
}

/// Returns all combinations of `few` numbers from `0..all`, in order.
pub fn choices(all: usize, few: usize) -> Vec<Vec<usize>> {
    let mut found = Vec::new();
    let mut choice: Vec<usize> = (0..few).collect();
    loop {
        found.push(choice.clone());
        let Some(place) = (0..few)
            .rev()
            .find(|place| choice[*place] < all - few + place)
        else {
            return found;
        };
        choice[place] += 1;
        for later in place + 1..few {
            choice[later] = choice[later - 1] + 1;
        }
    }
}

/// Draws random combinations of `few` numbers from `0..all`. The field is the seed.
pub struct Sampler(pub u64);

impl Sampler {
    /// Returns the next combination, sorted.
    pub fn draw(&mut self, all: usize, few: usize) -> Vec<usize> {
        let mut left: Vec<usize> = (0..all).collect();
        let mut choice: Vec<usize> = (0..few)
            .map(|_| left.swap_remove(self.below(left.len())))
            .collect();
        choice.sort_unstable();
        choice
    }

    fn below(&mut self, bound: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_choices() {
        assert_eq!(
            choices(4, 2),
            [[0, 1], [0, 2], [0, 3], [1, 2], [1, 3], [2, 3]]
        );
        assert_eq!(
            (
                choices(6, 2).len(),
                choices(14, 4).len(),
                choices(3, 3).len()
            ),
            (15, 1001, 1)
        );
        let mut lots = Sampler(1);
        let mut drawn: Vec<_> = (0..1000).map(|_| lots.draw(6, 2)).collect();
        drawn.sort();
        drawn.dedup();
        assert_eq!(drawn, choices(6, 2));
    }
}
