//! Loops that a process cannot do without.
//!
//! A panic ends only its own task. If that task keeps a gateway's session with the coordinators
//! alive, or repairs chunks, the process would continue and look healthy. So each such loop runs in
//! [`essential`], and a server ends the process when one of them panics. Its supervisor then starts
//! it again. The watchdog does the same for a loop that is stuck.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::OnceLock;

static ON_PANIC: OnceLock<fn(&str)> = OnceLock::new();

/// Sets the function that is called with the name of a loop that has panicked. Only the first call
/// in a process has an effect.
pub fn on_panic(handler: fn(&str)) {
    ON_PANIC.get_or_init(|| handler);
}

/// Runs `work`. If it panics, calls the function of [`on_panic`], and then continues the panic.
pub fn essential<F: Future>(name: &'static str, work: F) -> impl Future<Output = F::Output> {
    let mut work = Box::pin(crate::workers::watched(name, work));
    std::future::poll_fn(move |context| {
        catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context))).unwrap_or_else(|panic| {
            if let Some(handler) = ON_PANIC.get() {
                handler(name);
            }
            resume_unwind(panic)
        })
    })
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use crate::sync::Mutex;

    use super::*;

    #[test]
    fn only_a_panic_is_reported() {
        static REPORTED: Mutex<Vec<String>> = Mutex::new(Vec::new());
        on_panic(|name| REPORTED.lock().push(name.into()));
        let run = |name, panics: bool| {
            let work = std::pin::pin!(essential(name, async move { assert!(!panics) }));
            work.poll(&mut Context::from_waker(Waker::noop()))
        };

        assert_eq!(run("audits", false), Poll::Ready(()));
        assert!(catch_unwind(|| run("repairs", true)).is_err());
        assert_eq!(*REPORTED.lock(), ["repairs"]);
    }
}
