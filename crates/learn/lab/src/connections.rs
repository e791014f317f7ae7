//! Connections from clients to the simulated processes. Those to a gateway are recorded.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use client::{Connector, Stream};
use percent_encoding::percent_decode_str;
use platform::sync::Mutex;
use sim::cluster::Cluster;
use sim::process_id::ProcessId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split};

/// Buffer of a connection in bytes.
const PIPE_BYTES: usize = 64 << 10;

/// Simulated travel time of a message between a client and a gateway.
const MESSAGE_TIME: Duration = Duration::from_millis(1);

/// Connects to the cluster, once a script has created it.
#[derive(Clone)]
pub struct RecordingConnector(pub Arc<Mutex<Option<Cluster>>>);

#[async_trait]
impl Connector for RecordingConnector {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        let cluster = self
            .0
            .lock()
            .clone()
            .ok_or(io::ErrorKind::ConnectionRefused)?;
        let server = cluster.connector().connect(address).await?;
        let mut gateways = (0..cluster.options().gateways).map(ProcessId::Gateway);
        let Some(gateway) = gateways.find(|gateway| gateway.address() == address) else {
            return Ok(server);
        };

        let (client_end, near) = duplex(PIPE_BYTES);
        let (from_client, to_client) = split(near);
        let (from_server, to_server) = split(server);
        let tap = Tap { cluster, gateway };
        tokio::spawn(tap.clone().forward(from_client, to_server));
        tokio::spawn(tap.forward(from_server, to_client));
        Ok(Box::new(client_end))
    }
}

/// Watches a connection to a gateway.
#[derive(Clone)]
struct Tap {
    cluster: Cluster,
    gateway: ProcessId,
}

impl Tap {
    async fn forward(
        self,
        mut reader: impl AsyncRead + Unpin,
        mut writer: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(PIPE_BYTES);
        while reader.read_buf(&mut bytes).await? > 0 {
            self.record(&bytes).await;
            writer.write_all(&bytes).await?;
            bytes.clear();
        }
        writer.shutdown().await
    }

    /// Records the request or response that begins with these bytes, and waits for its simulated
    /// travel time.
    async fn record(&self, bytes: &[u8]) {
        let line = bytes
            .split(|byte| *byte == b'\r')
            .next()
            .unwrap_or_default();
        let words: Vec<_> = str::from_utf8(line)
            .unwrap_or_default()
            .splitn(3, ' ')
            .collect();
        let gateway = self.gateway.to_string();
        let (ends, what) = match words[..] {
            [method, target, "HTTP/1.1"] => (
                ("client", &*gateway),
                format!("{method} {}", key_of(target)),
            ),
            ["HTTP/1.1", status, _] if status != "100" => ((&*gateway, "client"), status.into()),
            _ => return,
        };

        self.cluster
            .options()
            .recorder
            .sent(ends, (&what, None), MESSAGE_TIME, false);
        tokio::time::sleep(MESSAGE_TIME).await;
        while !self.cluster.network().until_runs(self.gateway).await {}
    }
}

/// Returns the key of the object at `path`.
fn key_of(path: &str) -> String {
    let path = path.split('?').next().unwrap_or_default();
    let key = path.rsplit('/').next().unwrap_or_default();
    percent_decode_str(key).decode_utf8_lossy().into_owned()
}
