//! A proxy that delays all bytes, as a long link does.

use std::time::Duration;

use anyhow::Result;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

const READ_BYTES: usize = 256 << 10;

/// Maximum number of reads that are on their way in one direction of a connection.
const IN_FLIGHT: usize = 256;

/// Returns an address that leads to `target` with this round trip, until the runtime ends.
pub async fn to(target: String, round_trip: Duration) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let Ok(far) = TcpStream::connect(&target).await else {
                continue;
            };
            near.set_nodelay(true).and(far.set_nodelay(true)).ok();
            let (near, far) = (near.into_split(), far.into_split());
            carry(near.0, far.1, round_trip / 2);
            carry(far.0, near.1, round_trip / 2);
        }
    });
    Ok(address)
}

fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    let (sent, mut arriving) = tokio::sync::mpsc::channel(IN_FLIGHT);
    tokio::spawn(async move {
        loop {
            let mut bytes = Vec::with_capacity(READ_BYTES);
            let is_open = from.read_buf(&mut bytes).await.is_ok_and(|count| count > 0);
            if !is_open || sent.send((Instant::now() + delay, bytes)).await.is_err() {
                return;
            }
        }
    });
    tokio::spawn(async move {
        while let Some((at, bytes)) = arriving.recv().await {
            if !delay.is_zero() {
                tokio::time::sleep_until(at).await;
            }
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
}
