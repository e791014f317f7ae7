//! Sends a request through a pool of connections, and notices when the pool has lost it.
//!
//! Hyper passes a request to the task of its connection through a channel. If the server closes the
//! connection at that moment, the request can enter the channel just after the task has emptied it
//! for the last time. It is then neither sent nor failed, and the caller waits for its whole
//! timeout. This happens when a server is killed or closes an idle connection.

use std::error::Error;
use std::pin::pin;
use std::time::Duration;

use http::{Extensions, Request, Response};
use hyper::body::{Body, Incoming};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};

use crate::connect::{Connecting, Liveness};

/// An error of hyper, or a lost request.
pub type SendError = Box<dyn Error + Send + Sync>;

/// Time between two checks of the connection of an unanswered request.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Sends `request`, and returns the head of its response.
pub async fn send<B>(
    pool: &Client<Connecting, B>,
    mut request: Request<B>,
) -> Result<Response<Incoming>, SendError>
where
    B: Body<Data: Send, Error: Into<SendError>> + Send + Unpin + 'static,
{
    let connection = capture_connection(&mut request);
    Ok(unless_closed(&connection, pool.request(request)).await??)
}

async fn unless_closed<T>(
    connection: &CaptureConnection,
    response: impl Future<Output = T>,
) -> Result<T, SendError> {
    let mut response = pin!(response);
    let mut was_closed = false;
    loop {
        if let Ok(response) = tokio::time::timeout(CHECK_EVERY, &mut response).await {
            return Ok(response);
        }
        // After the first check, hyper still has time to report the cause, or to connect again.
        let is_closed = is_closed(connection);
        if was_closed && is_closed {
            return Err("the connection was closed without a response".into());
        }
        was_closed = is_closed;
    }
}

fn is_closed(connection: &CaptureConnection) -> bool {
    let mut extras = Extensions::new();
    if let Some(connected) = &*connection.connection_metadata() {
        connected.get_extras(&mut extras);
    }
    extras.get().is_some_and(Liveness::is_closed)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hyper_util::rt::TokioExecutor;

    use super::*;
    use crate::{Connector, Stream};

    /// A server that never answers, and closes each connection after ten and a half seconds.
    struct Closing;

    #[async_trait::async_trait]
    impl Connector for Closing {
        async fn connect(&self, _: &str) -> std::io::Result<Box<dyn Stream>> {
            let (here, there) = tokio::io::duplex(1024);
            tokio::spawn(async {
                // waits: the clock is paused
                tokio::time::sleep(Duration::from_millis(10_500)).await;
                drop(there);
            });
            Ok(Box::new(here))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lost_request_fails_soon_after_its_connection_is_closed() {
        let pool = Client::builder(TokioExecutor::new()).build(Connecting(Arc::new(Closing)));
        let mut request = Request::get("http://a/").body(String::new()).unwrap();
        let connection = capture_connection(&mut request);
        let lost = async {
            pool.request(request).await.unwrap_err();
            std::future::pending::<()>().await;
        };

        let begun = tokio::time::Instant::now();
        let ended = tokio::time::timeout(60 * CHECK_EVERY, unless_closed(&connection, lost));
        ended.await.unwrap().unwrap_err();
        assert_eq!(begun.elapsed().as_secs(), 12);
    }
}
