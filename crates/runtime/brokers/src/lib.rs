//! Clients that publish events to Kafka and to brokers that speak AMQP 0-9-1.
//!
//! Each target that has events gets one task, which owns its connections. A call to
//! [`Publisher::publish`] only queues a job for that task and waits for the result. So cancelling a
//! call never leaves half a frame on a connection, and concurrent calls share their round trips.
//!
//! A task connects only for a job, and closes its connections after 30 s without one. It ends when
//! it has nothing more to remember, or when its target changes.

mod amqp;
mod dial;
mod jobs;
mod kafka;
#[cfg(test)]
mod mock;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use api::broker::{Broker, BrokerAddress, Message, PublishError, Publisher};
use async_trait::async_trait;
use client::Connector;
use platform::sync::Mutex;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};

use self::dial::{Dialer, Tcp};
use self::jobs::{Job, Jobs, TIMEOUT, before, late};

/// The clients of all targets of a gateway. Dropping it closes their connections.
pub struct Brokers {
    ca: Option<PathBuf>,
    network: Arc<dyn Connector>,
    clients: Mutex<BTreeMap<String, Client>>,
}

/// The task of one target. Dropping it stops the task.
struct Client {
    broker: Broker,
    queue: mpsc::Sender<Job>,
    task: AbortHandle,
}

impl Drop for Client {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Brokers {
    /// Creates clients whose TLS trusts the authorities in `ca`, or else those of the system. A
    /// target's own CA replaces both. This neither connects nor reads a file.
    pub fn new(ca: Option<PathBuf>) -> Self {
        Self::on(Arc::new(Tcp), ca)
    }

    fn on(network: Arc<dyn Connector>, ca: Option<PathBuf>) -> Self {
        Self {
            ca,
            network,
            clients: Mutex::default(),
        }
    }

    /// Returns the queue of the target's task, and starts that task if necessary.
    fn queue(&self, target: &str, broker: &Broker) -> mpsc::Sender<Job> {
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(target)
            && client.broker == *broker
            && !client.queue.is_closed()
        {
            return client.queue.clone();
        }

        let (queue, jobs) = Jobs::channel();
        let dialer = self.dialer(broker);
        let task = match broker.address.clone() {
            BrokerAddress::Kafka(address) => tokio::spawn(kafka::run(dialer, address, jobs)),
            BrokerAddress::Amqp(address) => tokio::spawn(amqp::run(dialer, address, jobs)),
        };
        let client = Client {
            broker: broker.clone(),
            queue: queue.clone(),
            task: task.abort_handle(),
        };
        clients.retain(|_, client| !client.task.is_finished());
        clients.insert(target.to_owned(), client);
        queue
    }

    fn dialer(&self, broker: &Broker) -> Dialer {
        Dialer {
            network: self.network.clone(),
            broker: broker.clone(),
            usual_ca: self.ca.clone(),
        }
    }
}

#[async_trait]
impl Publisher for Brokers {
    async fn publish(
        &self,
        target: &str,
        broker: &Broker,
        message: Message,
    ) -> Result<(), PublishError> {
        let (mut job, result) = Job::new(message);
        let (deadline, timeout_error) = (job.deadline, job.timeout_error.clone());
        let published = async {
            // An idle task can close its queue at any moment. The next attempt starts a new task.
            while let Err(returned) = self.queue(target, broker).send(job).await {
                job = returned.0;
            }
            let stopped = "the target changed while the event was being sent";
            result
                .await
                .map_err(|_| PublishError::Failed(stopped.to_owned()))?
        };
        let result = timeout_at(deadline, published).await;
        result.map_err(|_| {
            let known = timeout_error.get().cloned();
            known.unwrap_or_else(|| PublishError::Failed(late()))
        })?
    }

    async fn test(&self, broker: &Broker) -> Result<(), String> {
        let deadline = Instant::now() + TIMEOUT;
        let dialer = self.dialer(broker);
        match &broker.address {
            BrokerAddress::Kafka(address) => before(deadline, kafka::test(&dialer, address)).await,
            BrokerAddress::Amqp(address) => before(deadline, amqp::test(&dialer, address)).await,
        }
    }
}
