//! A TCP proxy that injects network faults: it delays all data, or drops the data in one direction.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use platform::sync::RwLock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

/// What the proxy does with data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkFaults {
    /// The delay of each block of data.
    pub delay: Duration,
    /// Nothing reaches the server.
    pub lose_requests: bool,
    /// Nothing comes back from the server.
    pub lose_responses: bool,
}

/// A proxy in front of one server.
pub struct Proxy {
    /// Where it listens.
    pub address: String,
    weather: Arc<RwLock<LinkFaults>>,
}

impl Proxy {
    /// Listens on a free port of `host` and forwards connections to `target`.
    pub async fn start(host: &str, target: String) -> Result<Self> {
        let listener = TcpListener::bind((host, 0)).await?;
        let (address, weather) = (
            listener.local_addr()?.to_string(),
            Arc::<RwLock<LinkFaults>>::default(),
        );
        let shared = weather.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, target.clone(), shared.clone()));
            }
        });
        Ok(Self { address, weather })
    }

    /// Changes the faults. They also apply to existing connections.
    pub fn set(&self, weather: LinkFaults) {
        *self.weather.write() = weather;
    }
}

async fn forward(client: TcpStream, target: String, weather: Arc<RwLock<LinkFaults>>) {
    let Ok(server) = TcpStream::connect(&target).await else {
        return;
    };
    let ((from_client, to_client), (from_server, to_server)) =
        (client.into_split(), server.into_split());
    let requests = pump(from_client, to_server, weather.clone(), |weather| {
        weather.lose_requests
    });
    let responses = pump(from_server, to_client, weather, |weather| {
        weather.lose_responses
    });
    tokio::join!(requests, responses);
}

/// Forwards bytes until one side ends. Once some bytes were dropped, the rest of the stream is
/// dropped too, because a stream cannot have a gap.
async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    weather: Arc<RwLock<LinkFaults>>,
    loses: fn(&LinkFaults) -> bool,
) {
    let (mut buffer, mut broken) = (vec![0; 64 << 10], false);
    while let Ok(bytes) = from.read(&mut buffer).await {
        let now = *weather.read();
        broken |= loses(&now);
        if bytes == 0 {
            return;
        }
        if broken {
            continue;
        }
        if !now.delay.is_zero() {
            // waits: to inject the configured delay
            tokio::time::sleep(now.delay).await;
        }
        if to.write_all(&buffer[..bytes]).await.is_err() {
            return;
        }
    }
}
