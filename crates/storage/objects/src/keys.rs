//! Keeps keys up to date that the coordinators store: URL keys and access keys.

use std::sync::Arc;
use std::time::Duration;

use api::MetaError;
use domain::view::ClusterView;
use tokio::sync::watch;

/// Interval between requests for the keys, if the view reports no change.
const POLL_EVERY: Duration = Duration::from_secs(30);

/// Interval after an error, and until there is a first key that is needed.
const RETRY_EVERY: Duration = Duration::from_millis(200);

/// Fetches keys whenever `view` reports a change, and at regular intervals, until the last receiver
/// is dropped. If `needs_one`, an empty answer is replaced soon, and never used.
pub fn follow_keys<T, A>(
    mut view: watch::Receiver<Arc<ClusterView>>,
    needs_one: bool,
    fetch: impl Fn() -> A + Send + 'static,
) -> watch::Receiver<Arc<Vec<T>>>
where
    T: Send + Sync + 'static,
    A: Future<Output = Result<Vec<T>, MetaError>> + Send,
{
    let (sender, receiver) = watch::channel(Arc::new(Vec::new()));
    let follow = async move {
        while !sender.is_closed() {
            let asked_at = view.borrow().keys_revision;
            let wait = match fetch().await {
                Ok(keys) if keys.is_empty() && needs_one => RETRY_EVERY,
                Ok(keys) => {
                    sender.send_replace(Arc::new(keys));
                    POLL_EVERY
                }
                Err(error) => {
                    tracing::debug!(%error, "failed to fetch the keys, will retry");
                    RETRY_EVERY
                }
            };

            let changed = view.wait_for(|view| view.keys_revision != asked_at);
            // If the sender of the view is gone, there are no more changes. Wait for the next poll.
            let no_sender = matches!(tokio::time::timeout(wait, changed).await, Ok(Err(_)));
            if no_sender {
                tokio::time::sleep(wait).await;
            }
        }
    };
    tokio::spawn(api::background::essential("keys", follow));
    receiver
}
