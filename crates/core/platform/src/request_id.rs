//! The id of the current request. It appears in the logs of every process that handles the request.
//!
//! The server generates an id, or uses the id in the request, and runs the handler in its
//! [`scope`]. Clients add [`current`] to the requests that they send. The id belongs to the future:
//! it is thread-local state that is set whenever the future is polled. A spawned task is another
//! future, so its id must be passed on with [`carry`].

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

thread_local! {
    static CURRENT: RefCell<Option<Arc<str>>> = const { RefCell::new(None) };
}

/// Returns the id of the current request.
pub fn current() -> Option<Arc<str>> {
    CURRENT.with_borrow(Clone::clone)
}

/// Runs `work` with the request id `id`.
pub fn scope<F: Future>(id: Option<Arc<str>>, work: F) -> Scoped<F> {
    Scoped {
        id,
        work: Box::pin(work),
    }
}

/// Runs `work` with the id of the current request. Use it around futures that are spawned.
pub fn carry<F: Future>(work: F) -> Scoped<F> {
    scope(current(), work)
}

/// A future with a request id.
pub struct Scoped<F> {
    id: Option<Arc<str>>,
    work: Pin<Box<F>>,
}

impl<F: Future> Future for Scoped<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let outside = CURRENT.replace(self.id.clone());
        let _guard = PreviousIdGuard(outside);
        self.work.as_mut().poll(context)
    }
}

/// Puts the previous id back when it is dropped, also after a panic.
struct PreviousIdGuard(Option<Arc<str>>);

impl Drop for PreviousIdGuard {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    fn run<F: Future>(work: F) -> F::Output {
        let mut work = Box::pin(work);
        match work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => output,
            Poll::Pending => panic!("nothing here waits"),
        }
    }

    #[test]
    fn request_id_is_scoped_and_can_be_passed_on() {
        assert_eq!(current(), None);
        let mut carried = None;
        run(scope(Some("a".into()), async {
            carried = Some(carry(async { current() }));
            let other = run(scope(Some("b".into()), async { current() }));
            assert_eq!(
                (current().as_deref(), other.as_deref()),
                (Some("a"), Some("b"))
            );
        }));
        assert_eq!(current(), None);
        assert_eq!(carried.and_then(run).as_deref(), Some("a"));
    }

    #[test]
    fn panic_clears_the_request_id() {
        let panicked = std::panic::catch_unwind(|| {
            run(scope(Some("a".into()), async { panic!("on purpose") }))
        });
        assert!(panicked.is_err());
        assert_eq!(current(), None);
    }
}
