//! A network in memory, on which a test plays the broker step by step, with a paused clock.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::broker::{Broker, Message, Publisher};
use async_trait::async_trait;
use client::{Connector, Stream};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::Brokers;

pub const PASSWORD: &str = "s3cr3t";

/// Longer than every timeout of the clients.
pub const FOREVER: Duration = Duration::from_secs(3600);

pub type Call = JoinHandle<Result<(), String>>;

/// Refuses connections to the host `down`, and hands all others to the test.
struct Network(mpsc::Sender<(String, DuplexStream)>);

#[async_trait]
impl Connector for Network {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        if address.starts_with("down:") {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let (near, far) = duplex(64 << 10);
        self.0.try_send((address.to_owned(), far)).unwrap();
        Ok(Box::new(near))
    }
}

/// The clients, one target, and the connections that the clients have opened.
pub struct Rig {
    pub brokers: Arc<Brokers>,
    pub broker: Broker,
    connections: mpsc::Receiver<(String, DuplexStream)>,
}

impl Rig {
    pub fn new(url: &str) -> Self {
        Self::trusting(url, None)
    }

    pub fn with_login(url: &str) -> Self {
        let mut rig = Self::new(url.split("?sasl").next().unwrap());
        rig.broker = Broker::parse(url, Some(&format!("ann:{PASSWORD}"))).unwrap();
        rig
    }

    pub fn trusting(url: &str, usual_ca: Option<PathBuf>) -> Self {
        let (sender, connections) = mpsc::channel(64);
        Self {
            brokers: Arc::new(Brokers::on(Arc::new(Network(sender)), usual_ca)),
            broker: Broker::parse(url, None).unwrap(),
            connections,
        }
    }

    /// Starts to publish the [`message`] of a key.
    pub fn publish(&self, key: &str) -> Call {
        self.publish_message(message(key))
    }

    pub fn publish_message(&self, message: Message) -> Call {
        let brokers = self.brokers.clone();
        let broker = self.broker.clone();
        tokio::spawn(async move {
            let published = brokers.publish("target", &broker, message).await;
            published.map_err(|error| error.to_string())
        })
    }

    pub fn test(&self) -> Call {
        let brokers = self.brokers.clone();
        let broker = self.broker.clone();
        tokio::spawn(async move { brokers.test(&broker).await })
    }

    /// Waits for the next connection, which must go to `address`.
    pub async fn accept(&mut self, address: &str) -> DuplexStream {
        let accepted = timeout(FOREVER, self.connections.recv()).await;
        let (dialed, stream) = accepted.expect("a connection").unwrap();
        assert_eq!(dialed, address);
        stream
    }

    pub async fn assert_no_connection(&mut self) {
        assert!(timeout(FOREVER, self.connections.recv()).await.is_err());
    }
}

pub fn message(key: &str) -> Message {
    Message {
        bucket: "photos".to_owned(),
        key: key.into(),
        event_name: "s3:ObjectCreated:Put".to_owned(),
        body: format!("{{{key}}}").into(),
    }
}

/// Checks that a call fails with an error that contains `expected`, and that is safe to show.
pub async fn assert_fails(call: Call, expected: &str) {
    let error = call.await.unwrap().unwrap_err();
    assert!(error.contains(expected), "{error}");
    assert!(!error.contains(PASSWORD), "{error}");
    assert!(!error.contains(char::is_control), "{error:?}");
    assert!(error.chars().count() < 500, "{error}");
}

pub async fn assert_succeeds(call: Call) {
    assert_eq!(call.await.unwrap(), Ok(()));
}

/// Keeps the paused clock from advancing by itself, until the result is dropped. Tokio does not
/// know the thread of an AMQP connection, and would skip to the next deadline while that works.
pub fn hold_clock() -> std::sync::mpsc::Sender<()> {
    let (held, released) = std::sync::mpsc::channel();
    tokio::task::spawn_blocking(move || released.recv());
    held
}

/// Lets all other tasks run until they wait.
pub async fn settle() {
    // waits: the clock is paused, so it advances only when no task can run.
    tokio::time::sleep(Duration::from_millis(1)).await;
}
