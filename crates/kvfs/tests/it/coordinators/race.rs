//! Fifty conditional writers race for one key, again and again. Each race must have exactly one
//! winner.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::{Native, NativeError};
use harness::report::number;
use harness::{RoleCluster, Scale, Shape, USUAL, scenario};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use testkit::entropy::split_mix;
use tokio::sync::Barrier;
use tokio::task::JoinSet;

const WRITERS: usize = 50;
const BUCKET: &str = "race";

#[test]
#[ignore = "soak test"]
fn one_conditional_s3_put_wins_soak() {
    scenario::run(&[], run(Scale::Soak));
}

/// Lets fifty writers create one key through three gateways. Fifty others then try to replace the
/// winner's object.
async fn run(scale: Scale) -> Result<()> {
    let home = tempfile::tempdir()?;
    let mut group = RoleCluster::of(Shape { edges: 3, ..USUAL })
        .start(home.path())
        .await?;
    let key = group.access_key().await?;
    let natives = group.natives.iter();
    group.natives = natives.map(|native| native.over_s3(key.clone())).collect();
    group.natives[0].create_bucket(BUCKET).await?;
    compete(group, scale).await
}

async fn compete(mut group: RoleCluster, scale: Scale) -> Result<()> {
    let rounds = if scale.is_small() { 20 } else { 200 };
    let mut random = 11;
    let mut kills = 0;
    let mut winners = vec![0; group.natives.len()];
    for round in 0..rounds {
        let key = format!("round-{round:03}");
        let killing = round % 10 == 5;
        let leader = group.until_led().await?;
        let only_new = (header::IF_NONE_MATCH, HeaderValue::from_static("*"));
        let (start, mut writers) = line_up(&group.natives, &key, &only_new);
        start.wait().await;
        if killing {
            // waits: for a random moment of the race. Whichever it is, the race must have one
            // winner.
            tokio::time::sleep(Duration::from_millis(split_mix(&mut random) % 20)).await;
            group.kill_coord(leader).await?;
            kills += 1;
        }
        let mut won = Vec::new();
        while let Some(writer) = writers.join_next().await {
            let (edge, writer, did) = writer?;
            if did.with_context(|| format!("writer {writer} in {key}"))? {
                won.push((edge, writer));
            }
        }
        ensure!(won.len() == 1, "{key} has {} winners: {won:?}", won.len());
        check(&group, &key, won[0].1)
            .await
            .with_context(|| key.clone())?;
        winners[won[0].0] += 1;
        if killing {
            group.restart_coord(leader).await?;
        }

        // Now all of them want to replace what they have read.
        let found = group.natives[0].head(BUCKET, key.as_bytes()).await?;
        let etag = found.get(header::ETAG).context("it has an ETag")?;
        let unchanged = (header::IF_MATCH, etag.clone());
        let (start, mut writers) = line_up(&group.natives, &key, &unchanged);
        start.wait().await;
        let mut replaced = 0;
        while let Some(writer) = writers.join_next().await {
            replaced += usize::from(writer?.2?);
        }
        ensure!(replaced == 1, "{key} was replaced {replaced} times");
    }

    number("rounds of 50 writers, each with one winner", rounds);
    number("of them with the leader killed meanwhile", kills);
    number("winners by gateway", format!("{winners:?}"));
    Ok(())
}

type Writers = JoinSet<(usize, usize, Result<bool>)>;

/// A header with a condition.
type Condition = (HeaderName, HeaderValue);

/// Spreads the writers over the gateways, and lets them wait at one barrier.
fn line_up(natives: &[Native], key: &str, when: &Condition) -> (Arc<Barrier>, Writers) {
    let start = Arc::new(Barrier::new(WRITERS + 1));
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let edge = writer % natives.len();
        let (native, start, key) = (natives[edge].clone(), start.clone(), key.to_string());
        let when = when.clone();
        writers.spawn(async move {
            start.wait().await;
            (edge, writer, write(&native, &key, writer, when).await)
        });
    }
    (start, writers)
}

/// Attempts of a writer, as SDKs make them.
const ATTEMPTS: u32 = 10;

/// Returns whether this writer won. Any result but success or 412 is an error. A request without a
/// response, or with a 5xx, is repeated with the same id.
async fn write(native: &Native, key: &str, writer: usize, when: Condition) -> Result<bool> {
    let mut headers = HeaderMap::new();
    let id = format!("{key}-{writer}-{}", when.0);
    headers.insert("amz-sdk-invocation-id", id.parse()?);
    headers.insert(when.0.clone(), when.1);
    // The second winner must not write what the first one has written: the ETag would be the
    // same, and a third one could win.
    let again = if when.0 == header::IF_MATCH {
        " again"
    } else {
        ""
    };
    let bytes = Bytes::from(format!("writer {writer:02}{again}"));
    let mut attempt = 1;
    loop {
        let body = futures_util::stream::iter([Ok::<_, std::io::Error>(bytes.clone())]);
        let length = Some(bytes.len() as u64);
        let put = native.upload(BUCKET, key.as_bytes(), length, headers.clone(), body);
        match put.await {
            Ok(_) => return Ok(true),
            Err(NativeError::Refused {
                status: StatusCode::PRECONDITION_FAILED,
                ..
            }) => return Ok(false),
            Err(NativeError::Refused { status, .. })
                if status.is_server_error() && attempt < ATTEMPTS => {}
            Err(NativeError::Unreachable { .. }) if attempt < ATTEMPTS => {}
            Err(error) => return Err(error.into()),
        }
        attempt += 1;
        // waits: as a client does before a retry
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Checks at each gateway that the winner's contents are there.
async fn check(group: &RoleCluster, key: &str, winner: usize) -> Result<()> {
    for native in &group.natives {
        let mut download = native.get(BUCKET, key.as_bytes(), HeaderMap::new()).await?;
        let mut bytes = Vec::new();
        while let Some(piece) = download.next().await? {
            bytes.extend_from_slice(&piece);
        }
        let expected = format!("writer {winner:02}");
        ensure!(
            bytes == expected.as_bytes(),
            "{} is there, {expected} won",
            String::from_utf8_lossy(&bytes)
        );
    }
    Ok(())
}
