//! Locks that find their own deadlocks in tests.
//!
//! A deadlock needs an unlucky order of threads, but its cause shows in every run: a thread takes a
//! lock that it holds already, or two locks are taken in both orders. With debug assertions, these
//! locks record their order in a graph, and panic at the first cycle. That also works on the single
//! thread of the simulator. In a release build, they are the plain locks of `parking_lot`.
//!
//! Taking a *read* lock twice is a mistake too: the second attempt can queue behind a writer, which
//! waits for the first read lock.
//!
//! The check does not see async locks, channels, or the locks of libraries.
//!
//! Source: Molnar & van de Ven, "Runtime locking correctness validator" (lockdep), Linux, 2006.

pub mod watch;

pub use tracing_mutex::parkinglot::{MappedMutexGuard, Mutex, MutexGuard, RwLock, RwLockReadGuard};

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "cycle")]
    fn second_read_lock_panics() {
        let lock = RwLock::new(1);
        let _both = (lock.read(), lock.read());
    }

    #[test]
    #[should_panic(expected = "cycle")]
    fn inverted_order_panics() {
        let first = Mutex::new(1);
        let second = Mutex::new(2);
        drop((first.lock(), second.lock()));
        drop((second.lock(), first.lock()));
    }
}
