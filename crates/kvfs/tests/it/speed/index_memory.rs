//! The memory of a data node that has received millions of chunks since its start.

use anyhow::{Result, ensure};
use api::ChunkStore;
use bytes::Bytes;
use domain::{ChunkId, Crc32c, NodeId};
use futures_util::{StreamExt, TryStreamExt, stream};
use harness::report::at_most;
use harness::{CLUSTER_SECRET, Scale, free_port, scenario};

use crate::faults::full_file_system::{connect, until_response};

#[test]
#[ignore = "soak test"]
fn index_of_millions_of_chunks_fits_its_limit_soak() {
    scenario::run(&[], run(Scale::Soak));
}

async fn run(scale: Scale) -> Result<()> {
    let (chunks, most_mib) = if scale.is_small() {
        (100_000, 32)
    } else {
        (5_000_000, 500)
    };
    let home = tempfile::tempdir()?;
    let address = format!("127.0.0.1:{}", free_port()?);
    let variables = [
        ("KVFS_CLUSTER_SECRET", CLUSTER_SECRET),
        ("KVFS_LOG", "warn"),
        ("DN_ID", "dn"),
        ("DN_ADDR", &address),
        ("DN_DATA_DIR", "dn"),
    ];
    let launch = harness::launch(home.path(), "dn", &["dn"], &variables)?;
    let node = harness::start_by(&[], launch, |_| Ok(())).await?;
    let store = connect(&address)?.with_frames();
    until_response(|| store.format(7, 1, NodeId(1))).await??;

    let puts = stream::iter(0..chunks).map(async |nth: u64| {
        let bytes = Bytes::from(nth.to_le_bytes().repeat(32));
        let (id, crc) = (ChunkId::of(&bytes), Crc32c::of(&bytes));
        anyhow::Ok(until_response(|| store.put(id, crc, bytes.clone())).await??)
    });
    puts.buffer_unordered(200)
        .map_ok(drop)
        .try_collect::<()>()
        .await?;
    let stored = until_response(|| store.status()).await??.chunks;
    ensure!(stored == chunks, "the node has {stored} chunks");
    let name = format!("memory with {chunks} chunks");
    at_most(&name, node.memory_kib("RssAnon")? >> 10, most_mib, "MiB")
}
