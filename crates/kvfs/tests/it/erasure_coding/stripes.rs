//! Large objects in stripes, after the loss of as many shards as their scheme tolerates, and of one
//! more.

use anyhow::{Context, Result, ensure};
use client::NativeError;
use harness::content::Content;
use harness::report::number;
use harness::striped::{self, Sampler, choices};
use harness::{RoleCluster, Scale, scenario};
use http::StatusCode;

/// Memory limit for the gateway, in KiB.
const MOST_MEMORY_KIB: u64 = 96 << 10;

#[test]
#[ignore = "soak test"]
fn objects_survive_the_loss_of_m_shards_soak() {
    scenario::run(&[], run(Scale::Soak));
}

/// Runs the cases one after the other, so that only one gateway's memory is measured.
async fn run(scale: Scale) -> Result<()> {
    for (scheme, k, m) in [("4+2", 4, 2), ("10+4", 10, 4)] {
        one(scheme, k, m, scale)
            .await
            .with_context(|| scheme.to_string())?;
    }
    Ok(())
}

async fn one(scheme: &str, k: usize, m: usize, scale: Scale) -> Result<()> {
    let home = tempfile::tempdir()?;
    let cluster = striped::start(home.path(), k + m, scheme).await?;
    let content = Content {
        seed: 50 + k as u64,
        size: if scale.is_small() { 64 << 20 } else { 1 << 30 },
    };

    striped::put(&cluster, "large", scheme, content).await?;
    striped::read(&cluster, "large", content).await?;
    let stripes = striped::stripes(&cluster, "large").await?;
    number(
        &format!("{scheme}: bytes, stripes"),
        format!("{}, {}", content.size, stripes.len()),
    );

    let first: Vec<u8> = content
        .pieces()
        .take(16 << 20 >> 16)
        .flatten()
        .take(stripes[0].data_len as usize)
        .collect();
    let mut all = choices(k + m, m);
    if scale.is_small() {
        let step = all.len().div_ceil(20);
        all = all.into_iter().step_by(step).collect();
    }

    for lost in &all {
        let _away = striped::lose(&cluster, &stripes[0], lost)?;
        let mut download = striped::get(&cluster, "large", Some(0..stripes[0].data_len)).await?;
        let mut found = Vec::with_capacity(first.len());
        while let Some(piece) = download.next().await? {
            found.extend_from_slice(&piece);
        }
        ensure!(found == first, "without shards {lost:?} other bytes came");
    }

    number(
        &format!("{scheme}: ways to lose {m} of {} read back equal", k + m),
        all.len(),
    );

    let mut lots = Sampler(0xEC);
    let lost = stripes
        .iter()
        .map(|stripe| striped::lose(&cluster, stripe, &lots.draw(k + m, m)))
        .collect::<Result<Vec<_>>>()?;
    striped::read(&cluster, "large", content)
        .await
        .with_context(|| format!("without {m} shards of each stripe"))?;
    drop(lost);
    number(
        &format!("{scheme}: {m} shards gone of each stripe"),
        "the object is equal",
    );

    one_too_many(&cluster, scheme, k, m).await?;
    let memory = cluster.edge().memory_kib("VmHWM")?;
    number(
        &format!("{scheme}: the most that the gateway had resident"),
        format!("{:.1} MiB", memory as f64 / 1024.0),
    );
    // The limit does not apply to a debug build, whose code is twice as large and takes that much
    // more memory.
    ensure!(
        cfg!(debug_assertions) || memory <= MOST_MEMORY_KIB,
        "the gateway used {memory} KiB, and {MOST_MEMORY_KIB} are allowed"
    );
    Ok(())
}

/// Checks that a read with only K − 1 shards fails, either before the response or in the middle of
/// it, and never returns wrong bytes.
///
/// This uses an object of its own. The other object is still being repaired, and a repair could
/// restore a shard that is removed here.
async fn one_too_many(cluster: &RoleCluster, scheme: &str, k: usize, m: usize) -> Result<()> {
    let content = Content {
        seed: 70 + k as u64,
        size: 64 << 20,
    };
    striped::put(cluster, "too many", scheme, content).await?;
    let stripes = striped::stripes(cluster, "too many").await?;
    let lost: Vec<usize> = Sampler(7).draw(k + m, m + 1);
    {
        let _away = striped::lose(cluster, &stripes[0], &lost)?;
        let error = striped::get(cluster, "too many", None)
            .await
            .err()
            .context("an object without its first stripe was sent")?;
        let refused = error.downcast_ref::<NativeError>();
        let right = matches!(
            refused,
            Some(NativeError::Refused {
                status: StatusCode::SERVICE_UNAVAILABLE,
                ..
            })
        );
        ensure!(right, "expected 503: {error:#}");
        number(
            &format!("with {} shards of the first stripe left", k - 1),
            "503",
        );
    }

    let middle = stripes.len() / 2;
    let _away = striped::lose(cluster, &stripes[middle], &lost)?;
    let outcome = content
        .same(striped::get(cluster, "too many", None).await?)
        .await;
    ensure!(
        outcome.is_err(),
        "an object without a stripe in the middle ended well: {outcome:?}"
    );
    number(
        &format!("with {} shards of stripe {middle} left", k - 1),
        "equal up to there, and broken off",
    );
    Ok(())
}
