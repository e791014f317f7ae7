//! Aborts unfinished bodies.
//!
//! A long upload commits its *body*, the list of its chunks, to the metadata in several steps. If
//! the upload is interrupted, the body must be aborted. Otherwise it keeps its chunks, and counts
//! against the limit of 1,024 unfinished bodies for the gateway's *lease* (its renewable session
//! with the coordinators). The metadata may be unavailable at that moment. So when [`Building`] is
//! dropped, it sends the body to [`abort_unfinished`]. This task tries at once, and again after
//! each renewal of the lease, because the metadata is available then.
//!
//! It may also be unknown whether the body was created. The request is then repeated with its old
//! number. If it was executed before, the coordinator returns the recorded response with the id of
//! the body.

use std::collections::VecDeque;
use std::sync::Arc;

use api::{MetaError, Metadata};
use domain::LogPosition;
use domain::change::{Change, Outcome};
use tokio::sync::mpsc;

use crate::lease::{ChangeNumber, LeaseKeeper, WatermarkGuard};

/// Maximum number of bodies that wait to be aborted. Further ones stay until the gateway's lease
/// ends, which removes them.
pub(crate) const MAX_UNFINISHED: usize = 4096;

/// An unfinished body. It is aborted when this is dropped, unless it was finished.
pub(crate) struct Building {
    /// `None` once the body is finished.
    unfinished: Option<Unfinished>,
    sender: mpsc::Sender<Unfinished>,
}

/// A body that must be aborted.
pub(crate) struct Unfinished {
    guard: Arc<WatermarkGuard>,
    body: Begun,
}

enum Begun {
    /// The request that creates the body has no response yet. The coordinator keeps that response
    /// as long as the request number is in use.
    Perhaps(Arc<ChangeNumber>, Box<Change>),
    /// The body has this id.
    Yes(LogPosition),
}

impl Building {
    /// Prepares for the body that `begin` creates when it is sent as `request`.
    pub fn new(
        guard: Arc<WatermarkGuard>,
        request: Arc<ChangeNumber>,
        begin: Change,
        sender: mpsc::Sender<Unfinished>,
    ) -> Self {
        Self {
            unfinished: Some(Unfinished {
                guard,
                body: Begun::Perhaps(request, Box::new(begin)),
            }),
            sender,
        }
    }

    /// Records the id of the body.
    pub fn begun(&mut self, body: LogPosition) {
        if let Some(unfinished) = &mut self.unfinished {
            unfinished.body = Begun::Yes(body);
        }
    }

    /// Records that an object refers to the body.
    pub fn finish(mut self) {
        self.unfinished = None;
    }
}

impl Drop for Building {
    fn drop(&mut self) {
        let Some(unfinished) = self.unfinished.take() else {
            return;
        };
        // The chunks of the upload will never be committed, so garbage collection no longer has to
        // wait for them.
        unfinished.guard.release_watermark();
        if self.sender.try_send(unfinished).is_err() {
            tracing::debug!("too many broken uploads to remember; one goes with its lease");
        }
    }
}

impl Unfinished {
    /// Aborts the body. After an error the caller must try again.
    async fn abort(&mut self, meta: &dyn Metadata) -> Result<(), MetaError> {
        if let Begun::Perhaps(request, begin) = &self.body {
            match meta
                .change(request.session(), Change::clone(begin))
                .await
                .map(|changed| changed.outcome)
            {
                Ok(Ok(Outcome::Body(body))) => self.body = Begun::Yes(body),
                // The request was refused, or its lease has ended and removed the body.
                Ok(_) => return Ok(()),
                Err(error) => return Err(error),
            }
        }

        let Begun::Yes(body) = self.body else {
            return Ok(());
        };
        let request = self.guard.request();
        // If this is refused, the body does not exist any longer.
        meta.change(request.session(), Change::Abort { body })
            .await
            .map(drop)
    }
}

/// Aborts unfinished bodies. Never returns.
pub(crate) async fn abort_unfinished(
    meta: Arc<dyn Metadata>,
    keeper: LeaseKeeper,
    mut unfinished: mpsc::Receiver<Unfinished>,
) {
    let mut renewals = keeper.renewals();
    let mut waiting = VecDeque::new();
    loop {
        tokio::select! {
            biased;
            next = unfinished.recv(), if waiting.len() < MAX_UNFINISHED => match next {
                Some(next) => waiting.push_front(next),
                None => return,
            },
            renewed = renewals.changed() => if renewed.is_err() {
                return;
            },
        }
        let mut refused = VecDeque::new();
        while let Some(mut next) = waiting.pop_front() {
            match next.abort(&*meta).await {
                Ok(()) => {}
                // The metadata is full, and has refused this request. Try the other bodies anyway,
                // because aborting them frees space.
                Err(MetaError::Full { .. }) => refused.push_back(next),
                // Stop for now, because the requests for the other bodies would get no response
                // either.
                Err(_) => {
                    waiting.push_front(next);
                    break;
                }
            }
        }
        waiting.append(&mut refused);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use domain::ClassId;
    use domain::record::BodyKind;
    use tokio::time::timeout;

    use super::*;
    use crate::fake_metadata::{FakeMetadata, Fault};

    /// A coordinator with a full disk refuses to create a body, but it can still abort others,
    /// which frees rows.
    #[tokio::test(start_paused = true)]
    async fn full_coordinator_aborts_the_bodies_that_it_can() {
        let meta = Arc::new(FakeMetadata::default());
        *meta.fault.lock() = Fault::Unavailable;
        let keeper = LeaseKeeper::new();
        keeper.set_lease(LogPosition::new(1, 0));
        let (sender, receiver) = mpsc::channel(MAX_UNFINISHED);
        let building = || {
            let guard = Arc::new(keeper.begin().unwrap());
            let request = Arc::new(guard.request());
            let begin = Change::BeginBody {
                class: ClassId(0),
                kind: BodyKind::Chunks,
            };
            Building::new(guard, request, begin, sender.clone())
        };

        let body = LogPosition::new(7, 0);
        let mut begun = building();
        begun.begun(body);
        drop(begun);
        drop(building());

        let mut background = pin!(async {
            tokio::join!(
                keeper.keep(meta.clone(), "test".into(), domain::level::MINIMUM_LEVEL),
                abort_unfinished(meta.clone(), keeper.clone(), receiver),
            )
        });

        // waits: the clock is paused; both bodies are tried without success.
        let tried = timeout(Duration::from_secs(1), background.as_mut()).await;
        assert!(tried.is_err());
        *meta.fault.lock() = Fault::Full;
        // waits: the clock is paused; the lease is renewed meanwhile.
        let renewed = timeout(Duration::from_secs(20), background).await;
        assert!(renewed.is_err());
        assert_eq!(*meta.changes.lock(), [Change::Abort { body }]);
    }
}
