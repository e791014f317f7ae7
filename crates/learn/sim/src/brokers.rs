//! The stand-in for message brokers, so that a simulation opens no real connection to one.

use std::sync::Arc;

use api::broker::{Broker, Message, PublishError, Publisher};
use async_trait::async_trait;
use platform::sync::Mutex;

/// The brokers that all processes of a simulation reach. There are none until a test supplies them.
#[derive(Default)]
pub struct SimBrokers(Mutex<Option<Arc<dyn Publisher>>>);

impl SimBrokers {
    /// Lets `publisher` handle all calls from now on.
    pub fn set(&self, publisher: Arc<dyn Publisher>) {
        *self.0.lock() = Some(publisher);
    }

    fn get(&self) -> Result<Arc<dyn Publisher>, String> {
        let publisher = self.0.lock().clone();
        publisher.ok_or_else(|| "the simulated network has no broker".to_owned())
    }
}

#[async_trait]
impl Publisher for SimBrokers {
    async fn publish(
        &self,
        target: &str,
        broker: &Broker,
        message: Message,
    ) -> Result<(), PublishError> {
        let publisher = self.get().map_err(PublishError::Failed)?;
        publisher.publish(target, broker, message).await
    }

    async fn test(&self, broker: &Broker) -> Result<(), String> {
        self.get()?.test(broker).await
    }
}
