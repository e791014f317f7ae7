//! Which requests use the read cache of a real server.

use anyhow::{Context, Result, ensure};
use harness::Servers;
use http::{HeaderMap, Method, header};

use super::contents::{put, target};
use crate::support::noise;

const LENGTH: usize = 3 << 20;

#[tokio::test]
async fn repeated_gets_hit_the_cache_unless_they_forbid_it_or_memory_is_small() -> Result<()> {
    for (memory, hit_bytes) in [("512MiB", LENGTH), ("256MiB", 0)] {
        let mut servers = Servers::new(1, 1)?;
        servers.set("KVFS_MEMORY", memory);
        servers.start().await?;
        put(&servers[0], 0..1).await?;
        let s3 = servers[0].s3();

        // The second content replaces the first one while that is in the cache.
        for seed in [1, 2] {
            let body = noise(LENGTH, seed);
            s3.send_request(Method::PUT, target("large"), HeaderMap::new(), body.clone())
                .await?;
            for directives in ["", "", "", "", "no-cache", "max-age=0, No-Cache"] {
                let mut headers = HeaderMap::new();
                if !directives.is_empty() {
                    headers.insert(header::CACHE_CONTROL, directives.parse()?);
                }
                let (_, found) = s3
                    .send_request(Method::GET, target("large"), headers, "")
                    .await?;
                ensure!(found == body, "a get returned other bytes");
            }
        }
        let metrics = servers[0].metrics().await?;
        let hits = metrics
            .lines()
            .find_map(|line| line.strip_prefix("kvfs_read_cache_hit_bytes_total{} "));
        let hits: usize = hits.context("no metric of the cache")?.parse()?;
        ensure!(hits == 2 * hit_bytes, "{hits} bytes of hits with {memory}");
    }
    Ok(())
}
